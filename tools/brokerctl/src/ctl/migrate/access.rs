//! Copies ACLs and quotas, and lists the users whose passwords have to be set again. Nothing is removed or replaced in the target cluster.

use std::collections::BTreeSet;

use coord::security::acl::{AclBinding, PatternType, Permission, ResourceType};
use protocol::ErrorCode;

use super::migration::Migration;
use super::plan::Planned;
use crate::client::{AclFilter, ClientError};
use crate::ctl::table::count_text;

const ACLS_PER_REQUEST: usize = 1_000;

/// Returns remarks for the operator. A failure is one of them, because the records can be migrated regardless.
pub fn copy(migration: &mut Migration<'_>, planned: &[Planned], is_dry_run: bool) -> Vec<String> {
    let mut step = Step { migration, is_dry_run, remarks: Vec::new() };
    if !step.migration.selection.no_access {
        let outcomes = [
            ("quotas were not copied", step.quotas()),
            ("users were not compared", step.users()),
            // Last, because they also restrict this tool.
            ("ACLs were not copied", step.acls(planned)),
        ];
        step.remarks.extend(
            outcomes
                .into_iter()
                .filter_map(|(what, outcome)| Some(format!("warning: {what}: {}", outcome.err()?))),
        );
    }
    step.remarks
}

struct Step<'m, 'a> {
    migration: &'m mut Migration<'a>,
    is_dry_run: bool,
    remarks: Vec<String>,
}

impl Step<'_, '_> {
    fn acls(&mut self, planned: &[Planned]) -> Result<(), ClientError> {
        let source = match self.migration.old.acls(&AclFilter::default()) {
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Vec::new(),
            source => source?,
        };
        if source.is_empty() {
            return Ok(());
        }
        let source: BTreeSet<_> = source.into_iter().collect();
        let target: BTreeSet<_> = self.migration.new.acls(&AclFilter::default())?.into_iter().collect();
        let is_selected = |acl: &AclBinding| {
            self.migration.selection.has_all_access()
                || planned.iter().any(|topic| is_about(acl, &topic.old.name))
        };
        let (mut missing, others): (Vec<_>, Vec<_>) =
            source.difference(&target).cloned().partition(is_selected);
        // An interrupted copy must not allow what the source denies.
        missing.sort_by_key(|acl| acl.permission != Permission::Deny);
        for permission in
            missing.chunk_by(|one, other| one.permission == other.permission).filter(|_| !self.is_dry_run)
        {
            permission.chunks(ACLS_PER_REQUEST).try_for_each(|acls| self.migration.new.add_acls(acls))?;
        }
        self.report(missing.len(), others.len(), "ACL");
        if let extra @ 1.. = target.difference(&source).count() {
            self.remarks.push(format!("kept {} that only the target cluster has", count_text(extra, "ACL")));
        }
        Ok(())
    }

    fn quotas(&mut self) -> Result<(), ClientError> {
        let (source, target) = (self.migration.old.quotas()?, self.migration.new.quotas()?);
        let (is_selected, mut count) = (self.migration.selection.has_all_access(), 0);
        for entry in source {
            let existing = target
                .iter()
                .find(|other| BTreeSet::from_iter(&other.entity) == BTreeSet::from_iter(&entry.entity));
            let is_set = |name: &str| {
                existing.is_some_and(|existing| existing.quotas.iter().any(|(known, _)| known == name))
            };
            let missing: Vec<_> = entry
                .quotas
                .into_iter()
                .filter(|(name, _)| !is_set(name))
                .map(|(name, value)| (name, Some(value)))
                .collect();
            if is_selected && !self.is_dry_run && !missing.is_empty() {
                self.migration.new.alter_quotas(&entry.entity, &missing)?;
            }
            count += missing.len();
        }
        if is_selected {
            self.report(count, 0, "quota")
        } else {
            self.report(0, count, "quota")
        }
        Ok(())
    }

    fn users(&mut self) -> Result<(), ClientError> {
        let source = self.migration.old.scram_users()?;
        let target: BTreeSet<_> =
            self.migration.new.scram_users()?.into_iter().map(|user| user.name).collect();
        let mut missing: Vec<_> =
            source.into_iter().map(|user| user.name).filter(|name| !target.contains(name)).collect();
        missing.sort();
        if !missing.is_empty() {
            self.remarks.push(format!(
                "passwords cannot be copied; run 'brokerctl user set' in the target cluster for: {}",
                missing.join(", ")
            ));
        }
        Ok(())
    }

    fn report(&mut self, copied: usize, skipped: usize, noun: &str) {
        if copied > 0 {
            self.remarks.push(format!(
                "{} {}",
                if self.is_dry_run { "would copy" } else { "copied" },
                count_text(copied, noun)
            ));
        }
        if skipped > 0 {
            self.remarks.push(format!(
                "skipped {} not specific to the selected topics; --all-access copies them",
                count_text(skipped, noun)
            ));
        }
    }
}

/// A wildcard counts only if it denies: it would also open the target's other topics.
fn is_about(acl: &AclBinding, topic: &str) -> bool {
    acl.resource_type == ResourceType::Topic
        && match acl.pattern_type {
            PatternType::Prefixed => topic.starts_with(&acl.resource_name),
            _ => acl.resource_name == topic || acl.resource_name == "*" && acl.permission == Permission::Deny,
        }
}
