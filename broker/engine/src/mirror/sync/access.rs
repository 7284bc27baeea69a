//! Copies ACLs and quotas by the rules of `coord::mirror::access`, and lists the users that this cluster lacks.

use coord::metadata::Decision;
use coord::metadata::decide::mirrors::{AccessChange, copy_access, copying_mirror};
use coord::metadata::mirror::{AccessScope, ProblemKind};
use coord::mirror::access::{AclPlan, AclSource, entity_text, follow_acls, follow_quotas};
use coord::mirror::acls;
use coord::security::AclBinding;

use super::topics::Survey;
use super::{BoxedDecision, Pass, SyncChange};
use crate::mirror::MirrorHost;
use crate::mirror::source::SourceError;

/// Bounds the size of a metadata entry.
const CHANGES_PER_DECISION: usize = 10_000;
const LISTED_USERS_MAX: usize = 20;

impl<H: MirrorHost> Pass<'_, H> {
    /// `None` if the source has no authorizer, or if the mirror copies no ACLs.
    pub(super) async fn list_acls(&self) -> Result<Option<Vec<AclBinding>>, SourceError> {
        if self.definition.access == AccessScope::None {
            return Ok(None);
        }
        self.source.acls().await.map_err(|error| match error {
            SourceError::Rejected(code, text) => {
                let remedy = "Listing ACLs needs DESCRIBE on the source cluster; --no-access copies none";
                SourceError::Rejected(code, format!("{}. {remedy}", text.trim_end_matches('.')))
            }
            error => error,
        })
    }

    pub(super) fn acl_source(&self, acls: Vec<AclBinding>, survey: &Survey<'_>) -> AclSource {
        AclSource {
            acls: acls.into_iter().collect(),
            scope: self.definition.access,
            enforcement: self.host.local_rules().enforcement,
            topics: survey.linked.iter().chain(&survey.new).map(|topic| topic.source.name.clone()).collect(),
        }
    }

    /// Copies the ACLs, and removes the new topics that they do not protect from the survey.
    pub(super) async fn protect(&mut self, acls: Vec<AclBinding>, survey: &mut Survey<'_>) {
        let source = std::sync::Arc::new(self.acl_source(acls, survey));
        loop {
            let (name, source) = (self.name.to_owned(), std::sync::Arc::clone(&source));
            let decide: BoxedDecision<_> = Box::new(move |image, _| {
                let mut plan = follow_acls(image, Some(copying_mirror(image, &name)?), &source);
                let changes = plan.changes.drain(..plan.changes.len().min(CHANGES_PER_DECISION)).collect();
                let Decision { records, reply } = copy_access(image, &name, changes)?;
                Ok(Decision { records, reply: (plan, reply) })
            });
            let Some((plan, changes)) = self.commit("ACLs", decide).await else {
                return self.withhold(survey, "its ACLs are not copied yet");
            };
            self.audit(changes);
            if plan.changes.is_empty() {
                return self.withhold_exposed(plan, survey);
            }
        }
    }

    /// Skips all new topics.
    pub(super) fn withhold(&mut self, survey: &mut Survey<'_>, cause: &str) {
        survey.new.drain(..).for_each(|topic| self.skip(&topic.source.name, cause));
    }

    /// Skips the new topics that `plan` leaves exposed, and reports its other problems.
    pub(super) fn withhold_exposed(&mut self, mut plan: AclPlan, survey: &mut Survey<'_>) {
        survey.new.retain(|topic| {
            let name = &topic.source.name;
            plan.exposed.remove(name).map(|cause| self.skip(name, &cause)).is_none()
        });
        for (topic, cause) in plan.exposed {
            self.report(ProblemKind::Sync, &topic, format!("The copy of {topic} is exposed: {cause}."));
        }
        self.problems.extend(plan.problems);
    }

    pub(super) async fn follow_quotas(&mut self) -> Result<(), SourceError> {
        if matches!(self.definition.access, AccessScope::None | AccessScope::Topics) {
            return Ok(());
        }
        // Quotas protect no data, so the permission to list them is optional.
        let (listed, consequence) = (
            self.source.quotas().await,
            "Quotas are not copied, which needs DESCRIBE_CONFIGS on the source cluster",
        );
        let Some(quotas) = self.tolerate(listed, ProblemKind::Notice, consequence)? else { return Ok(()) };
        let name = self.name.to_owned();
        let decide: BoxedDecision<_> = Box::new(move |image, _| {
            let (mut changes, problems) = follow_quotas(image, copying_mirror(image, &name)?, &quotas);
            changes.truncate(CHANGES_PER_DECISION);
            let Decision { records, reply } = copy_access(image, &name, changes)?;
            Ok(Decision { records, reply: (reply, problems) })
        });
        if let Some((changes, problems)) = self.commit("quotas", decide).await {
            self.audit(changes);
            self.problems.extend(problems);
        }
        Ok(())
    }

    pub(super) async fn compare_users(&mut self) -> Result<(), SourceError> {
        if self.definition.access == AccessScope::None {
            return Ok(());
        }
        let listed = self.source.users().await;
        let mut users =
            self.tolerate(listed, ProblemKind::Notice, "Users are not compared")?.unwrap_or_default();
        let image = self.host.image();
        users.retain(|user| image.security().credentials.for_user(user).next().is_none());
        users.sort();
        if !users.is_empty() {
            let rest = if users.len() > LISTED_USERS_MAX { ", …" } else { "" };
            let names = users[..users.len().min(LISTED_USERS_MAX)].join(", ");
            let text = format!(
                "Passwords cannot be copied. Run 'brokerctl user set' in this cluster for: {names}{rest}"
            );
            self.report(ProblemKind::Notice, "", text);
        }
        Ok(())
    }

    fn audit(&self, changes: Vec<AccessChange>) {
        for change in changes {
            let change = match change {
                AccessChange::Acl(acl, is_added) => SyncChange {
                    operation: if is_added { "CreateAcls" } else { "DeleteAcls" },
                    resource_type: "acl",
                    resource: acls::text(&acl),
                    values: Vec::new(),
                },
                AccessChange::Quota(entity, key, value) => SyncChange {
                    operation: "AlterClientQuotas",
                    resource_type: "quota",
                    resource: entity_text(&entity),
                    values: vec![(key.name().to_owned(), value.map(|value| value.to_string()))],
                },
            };
            self.host.audit_mirror_change(self.name, change);
        }
    }
}
