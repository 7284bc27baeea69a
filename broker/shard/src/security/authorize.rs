//! Checks a session against the ACLs. Decisions are logged under the target `audit`: denials at info level,
//! grants at debug level.

use std::sync::Arc;

use broker_log::Level;

use coord::security::acl::CLUSTER_NAME;
use coord::security::authorizer::{allows_any, decide};
use coord::security::{Allowed, Operation, Question, ResourceType, Rights, Rules, Verdict};

use super::Session;

/// Authorizes the operations of one session against one snapshot of the ACLs.
#[derive(Clone, Copy)]
pub struct Authority<'a> {
    /// The authorizer settings; `None` if authorization is disabled.
    pub rules: Option<&'a Arc<Rules>>,
    pub acls: &'a coord::security::Acls,
    pub session: &'a Session,
}

impl<'a> Authority<'a> {
    /// The rules that apply to the session; `None` if it is unrestricted.
    fn rules(&self) -> Option<&'a Arc<Rules>> {
        self.rules.filter(|_| !self.session.is_node)
    }

    /// The session's permissions; `None` if it is unrestricted.
    pub fn rights(&self) -> Option<Rights<'a>> {
        let (acls, asker) = (self.acls, self.session.asker());
        self.rules().map(|rules| Rights { acls, rules, asker })
    }

    /// Whether the operation is allowed on the resource. `request` names the request type in the audit log.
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

    /// Like `allows`, but first consults the client's `cache` of earlier grants.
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
            // Bypass the cache, so that every grant is logged.
            return decide();
        }
        let question = Question { operation, resource_type, name };
        allowed.or_decide(self.acls, rules, self.session.asker(), question, decide)
    }

    /// Like `allows`, but without audit logging. For responses that silently omit denied resources, such as a
    /// list of all topics.
    pub fn shows(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.rights().is_none_or(|rights| rights.include(operation, resource_type, name))
    }

    /// Whether the operation is allowed on at least one resource of the type, existing or not.
    pub fn allows_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        let Some(rules) = self.rules() else { return true };
        allows_any(self.acls, rules, self.session.asker(), operation, resource_type)
    }

    /// The authorized operations on a resource, as a bit field indexed by Kafka's operation codes (KIP-430).
    pub fn operations(&self, resource_type: ResourceType, name: &str) -> i32 {
        let allowed = resource_type
            .operations()
            .iter()
            .filter(|operation| self.shows(**operation, resource_type, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.wire())
    }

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
