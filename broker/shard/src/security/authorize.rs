//! What a session may do. What is refused goes to the log under the target `audit`; what is allowed does at the level debug.

use std::sync::Arc;

use broker_log::Level;

use coord::security::acl::CLUSTER_NAME;
use coord::security::authorizer::{allows_any, decide};
use coord::security::{Allowed, Operation, Question, ResourceType, Rights, Rules, Verdict};

use super::Session;

/// The authorizer of a broker, for one question or several of the same moment.
#[derive(Clone, Copy)]
pub struct Authority<'a> {
    /// The rules; none if everybody may do everything.
    pub rules: Option<&'a Arc<Rules>>,
    /// The access control lists.
    pub acls: &'a coord::security::Acls,
    /// Who asks.
    pub session: &'a Session,
}

impl<'a> Authority<'a> {
    /// The rules that hold for the session; none if it may do everything.
    fn rules(&self) -> Option<&'a Arc<Rules>> {
        self.rules.filter(|_| !self.session.is_node)
    }

    /// What the session may do; none if that is everything.
    pub fn rights(&self) -> Option<Rights<'a>> {
        let (acls, asker) = (self.acls, self.session.asker());
        self.rules().map(|rules| Rights { acls, rules, asker })
    }

    /// Whether something may be done to a resource; `request` is what wants to do it.
    pub fn allows(
        &self,
        request: &str,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let Some(rules) = self.rules() else { return true };
        let question = Question { operation, resource_type, name };
        let verdict = decide(self.acls, rules, self.session.asker(), question);
        self.note(request, question, verdict);
        verdict.is_allowed()
    }

    /// The same for a client that was `allowed` something before.
    pub fn still_allows(
        &self,
        allowed: &mut Allowed,
        request: &str,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let Some(rules) = self.rules() else { return true };
        let decide = || self.allows(request, operation, resource_type, name);
        if broker_log::enabled!(target: "audit", Level::DEBUG) {
            // All that is allowed goes to the log, too.
            return decide();
        }
        let question = Question { operation, resource_type, name };
        allowed.or_decide(self.acls, rules, self.session.asker(), question, decide)
    }

    /// The same for what leaves out silently what is refused, as a list of all topics does.
    pub fn shows(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.rights().is_none_or(|rights| rights.include(operation, resource_type, name))
    }

    /// Whether something may be done to any resource of the type, existing or not.
    pub fn allows_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        let Some(rules) = self.rules() else { return true };
        allows_any(self.acls, rules, self.session.asker(), operation, resource_type)
    }

    /// What may be done to a resource, as bits with Kafka's numbers (KIP-430).
    pub fn operations(&self, resource_type: ResourceType, name: &str) -> i32 {
        let allowed = resource_type
            .operations()
            .iter()
            .filter(|operation| self.shows(**operation, resource_type, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.wire())
    }

    /// What may be done to the cluster.
    pub fn cluster_operations(&self) -> i32 {
        self.operations(ResourceType::Cluster, CLUSTER_NAME)
    }

    fn note(&self, request: &str, question: Question<'_>, verdict: Verdict<'_>) {
        let Session { principal, client_address, listener, .. } = self.session;
        let Question { operation, resource_type, name } = question;
        let rule = || match verdict {
            Verdict::SuperUser => "super.users".to_owned(),
            Verdict::Entry(entry) => format!(
                "{} {} for {} from {} on {} {} {}",
                entry.permission,
                entry.operation,
                entry.principal,
                entry.host,
                entry.resource_type,
                entry.pattern_type,
                entry.resource_name
            ),
            Verdict::NoEntryForAsker => "no ACL for this principal".to_owned(),
            Verdict::NoEntry { .. } => "no ACL for this resource".to_owned(),
        };
        if verdict.is_allowed() {
            broker_log::debug!(target: "audit", %principal, %client_address, %listener, request, %operation, %resource_type, name, rule = rule(), "allowed");
        } else {
            broker_log::info!(target: "audit", %principal, %client_address, %listener, request, %operation, %resource_type, name, rule = rule(), "denied");
        }
    }
}
