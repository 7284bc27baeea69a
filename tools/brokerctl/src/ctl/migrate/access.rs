//! Compares the ACLs, quotas and users of both clusters, adds what the target lacks, and reports what it did
//! not accept. Nothing is removed or replaced in the target cluster.

use std::collections::BTreeSet;

use coord::CoordError;
use coord::mirror::acls::{self, Acls, PLACEHOLDER, Transfer};
use coord::security::acl::AclBinding;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use kafka_client::{check, code_text};
use protocol::ErrorCode;

use crate::client::{AclFilter, ClientError};
use crate::ctl::CtlError;
use crate::ctl::migrate::migration::Migration;
use crate::ctl::migrate::names_text;
use crate::ctl::table::count_text;

const REMEDY: &str =
    "fix the causes in the warnings, or set up access in the target cluster yourself and use --no-access";

/// The result of a copy, or of a dry run.
#[derive(Default)]
pub(crate) struct Report {
    /// Messages for the operator.
    pub notes: Vec<String>,
    /// The topics on which the target cluster may allow what the source's ACLs forbid.
    pub exposed: Vec<String>,
    is_incomplete: bool,
}

impl Report {
    /// Fails if a topic is exposed. This is a precondition for copying records.
    pub(crate) fn require_protected(&self) -> Result<(), CtlError> {
        if self.exposed.is_empty() {
            return Ok(());
        }
        let names: Vec<&str> = self.exposed.iter().map(String::as_str).collect();
        let topics = names_text(&names, "topic", "topics");
        Err(CtlError::Rejected(format!(
            "{topics} would be less protected in the target cluster, because ACLs are missing there; {REMEDY}"
        )))
    }

    /// Fails if an ACL or a quota is missing. This is a precondition for the cutover.
    pub(crate) fn require_complete(&self) -> Result<(), CtlError> {
        match self.is_incomplete {
            true => {
                Err(CtlError::Rejected(format!("ACLs or quotas are missing in the target cluster; {REMEDY}")))
            }
            false => Ok(()),
        }
    }

    fn omit(&mut self, subject: &str, reason: &str) {
        self.notes.push(format!("warning: cannot copy {subject}: {reason}"));
        self.is_incomplete = true;
    }
}

/// `topics` are those whose records are copied. A dry run applies the checks of this release's broker in
/// place of the target's.
pub(crate) fn copy(migration: &mut Migration<'_>, topics: &[&str], is_dry_run: bool) -> Report {
    let mut step = Step { migration, is_dry_run, report: Report::default() };
    if step.migration.selection.no_access {
        return step.report;
    }
    if let Err(error) = step.quotas() {
        step.report.omit("quotas", &error.to_string());
    }
    if let Err(error) = step.users() {
        step.report.notes.push(format!("warning: users were not compared: {error}"));
    }
    // Last, because they also restrict this tool.
    step.acls(topics);
    step.report
}

struct Step<'m, 'a> {
    migration: &'m mut Migration<'a>,
    is_dry_run: bool,
    report: Report,
}

impl Step<'_, '_> {
    fn acls(&mut self, topics: &[&str]) {
        let source: Acls = match self.migration.source.acls(&AclFilter::default()) {
            Ok(source) => source.into_iter().collect(),
            Err(ClientError::Unsupported { .. }) => return,
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => return,
            Err(error) => {
                self.report.exposed = topics.iter().map(|topic| (*topic).to_owned()).collect();
                return self.report.omit("ACLs", &format!("source cluster: {error}"));
            }
        };
        let desired = if self.migration.selection.includes_all_access() {
            source.clone()
        } else {
            let is_skipped = |acl: &&AclBinding| !topics.iter().any(|topic| acls::covers_topic(acl, topic));
            self.note_skipped(source.iter().filter(is_skipped).count(), "ACL");
            acls::narrowed(&source, topics)
        };
        if desired.is_empty() {
            return;
        }
        let mut transfer = Transfer { desired, ..Transfer::default() };
        if let Err(error) = self.create_acls(&mut transfer, &source) {
            self.report.omit("ACLs", &format!("target cluster: {error}"));
        }
        for (acl, reason) in &transfer.omitted {
            self.report.omit(&format!("the ACL {}", acls::text(acl)), reason);
        }
        let exposed = topics.iter().filter(|topic| transfer.exposes(topic));
        self.report.exposed = exposed.map(|topic| (*topic).to_owned()).collect();
    }

    fn create_acls(&mut self, transfer: &mut Transfer, source: &Acls) -> Result<(), ClientError> {
        let before: Acls = self.migration.target.acls(&AclFilter::default())?.into_iter().collect();
        transfer.target.clone_from(&before);
        let outcome = transfer.run(&mut |acls| {
            let created = match self.is_dry_run {
                true => as_response(acls.iter().try_for_each(coord::security::acl::check)),
                false => self.migration.target.add_acls(acls),
            };
            created.err().map(rejection).transpose()
        });
        let (copied, placeholders): (Vec<_>, Vec<_>) =
            transfer.target.difference(&before).partition(|acl| transfer.desired.contains(acl));
        self.note_copied(copied.len(), "ACL");
        let verb = if self.is_dry_run { "would add" } else { "added" };
        self.report.notes.extend(
            placeholders.into_iter().map(|acl| {
                format!("{verb} {}, so that the resource is not left without ACLs", acls::text(acl))
            }),
        );
        let is_target_only =
            |acl: &&AclBinding| !transfer.desired.contains(acl) && acl.principal != PLACEHOLDER;
        if let count @ 1.. = before.difference(source).filter(is_target_only).count() {
            self.report
                .notes
                .push(format!("kept {} that only the target cluster has", count_text(count, "ACL")));
        }
        outcome
    }

    fn quotas(&mut self) -> Result<(), ClientError> {
        let source = match self.migration.source.quotas() {
            // Quotas protect no data, so permission to list them is optional.
            Err(error)
                if matches!(error, ClientError::Unsupported { .. })
                    || error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) =>
            {
                self.report.notes.push(format!("warning: quotas were not compared: {error}"));
                return Ok(());
            }
            source => source?,
        };
        if source.is_empty() || !self.migration.selection.includes_all_access() {
            self.note_skipped(source.iter().map(|entry| entry.quotas.len()).sum(), "quota");
            return Ok(());
        }
        let (target, mut copied) = (self.migration.target.quotas()?, 0);
        for entry in source {
            let existing = target
                .iter()
                .find(|other| BTreeSet::from_iter(&other.entity) == BTreeSet::from_iter(&entry.entity));
            let is_set = |name: &str| {
                existing.is_some_and(|existing| existing.quotas.iter().any(|(key, _)| key == name))
            };
            for (name, value) in entry.quotas.iter().filter(|(name, _)| !is_set(name)) {
                let outcome = match self.is_dry_run {
                    true => as_response(check_quota(&entry.entity, name, *value)),
                    false => {
                        self.migration.target.alter_quotas(&entry.entity, &[(name.clone(), Some(*value))])
                    }
                };
                match outcome {
                    Ok(()) => copied += 1,
                    Err(error) => {
                        let subject = format!("the quota {name}={value} of {}", entity_text(&entry.entity));
                        self.report.omit(&subject, &rejection(error)?);
                    }
                }
            }
        }
        self.note_copied(copied, "quota");
        Ok(())
    }

    fn users(&mut self) -> Result<(), ClientError> {
        let source = self.migration.source.scram_users()?;
        let target: BTreeSet<_> =
            self.migration.target.scram_users()?.into_iter().map(|user| user.name).collect();
        let mut missing: Vec<_> =
            source.into_iter().map(|user| user.name).filter(|name| !target.contains(name)).collect();
        missing.sort();
        if !missing.is_empty() {
            self.report.notes.push(format!(
                "passwords cannot be copied; run 'brokerctl user set' in the target cluster for: {}",
                missing.join(", ")
            ));
        }
        Ok(())
    }

    fn note_copied(&mut self, count: usize, noun: &str) {
        if count > 0 {
            let verb = if self.is_dry_run { "would copy" } else { "copied" };
            self.report.notes.push(format!("{verb} {}", count_text(count, noun)));
        }
    }

    fn note_skipped(&mut self, count: usize, noun: &str) {
        if count > 0 {
            self.report.notes.push(format!(
                "skipped {} not specific to the selected topics; --all-access copies them",
                count_text(count, noun)
            ));
        }
    }
}

/// Returns the reason why an ACL or a quota was rejected, or the error itself if it is not specific to that
/// entry.
fn rejection(error: ClientError) -> Result<String, ClientError> {
    const GENERAL: [ErrorCode; 2] = [ErrorCode::CLUSTER_AUTHORIZATION_FAILED, ErrorCode::SECURITY_DISABLED];
    match error {
        ClientError::Rejected { code, message, .. } if !code.is_retriable() && !GENERAL.contains(&code) => {
            Ok(code_text(code, message.as_deref()))
        }
        error => Err(error),
    }
}

fn check_quota(entity: &[(String, Option<String>)], name: &str, value: f64) -> Result<(), CoordError> {
    let entity = QuotaEntity::from_parts(entity.iter().map(|(kind, name)| (kind.as_str(), name.as_deref())))?;
    let key = QuotaKey::from_name(name)
        .ok_or_else(|| CoordError::InvalidRequest(format!("Invalid configuration key {name}")))?;
    key.check(&entity, value)
}

fn as_response(checked: Result<(), CoordError>) -> Result<(), ClientError> {
    checked.or_else(|error| check(String::new, error.code().0, Some(&error.to_string())))
}

/// `user ann, client-id (default)`
fn entity_text(entity: &[(String, Option<String>)]) -> String {
    let parts =
        entity.iter().map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("(default)")));
    parts.collect::<Vec<_>>().join(", ")
}
