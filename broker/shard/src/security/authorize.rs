//! Checks a session against the ACLs. Decisions are logged under the target `audit`: denials at info level,
//! grants at debug level.

use std::sync::Arc;

use broker_log::Level;

use coord::security::acl::CLUSTER_NAME;
use coord::security::authorizer::{allows_any, decide};
use coord::security::{
    AccessRequest, AccessRights, AuthorizationCache, AuthorizerConfig, Operation, ResourceType, Verdict,
};

use super::Session;

/// Authorizes the operations of one session against one snapshot of the ACLs.
#[derive(Clone, Copy)]
pub struct SessionAuthorizer<'a> {
    /// The authorizer settings; `None` if authorization is disabled.
    pub config: Option<&'a Arc<AuthorizerConfig>>,
    pub acls: &'a coord::security::Acls,
    pub session: &'a Session,
}

impl<'a> SessionAuthorizer<'a> {
    /// The config that applies to the session; `None` if it is unrestricted.
    fn effective_config(&self) -> Option<&'a Arc<AuthorizerConfig>> {
        self.config.filter(|_| !self.session.is_privileged)
    }

    /// The session's permissions; `None` if it is unrestricted.
    pub fn access_rights(&self) -> Option<AccessRights<'a>> {
        let (acls, requester) = (self.acls, self.session.requester());
        self.effective_config().map(|config| AccessRights { acls, config, requester })
    }

    /// Whether the operation is allowed on the resource. `request` names the request type in the audit log.
    pub fn allows(
        &self,
        request: &str,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let Some(config) = self.effective_config() else { return true };
        let action = AccessRequest { operation, resource_type, name };
        let verdict = decide(self.acls, config, self.session.requester(), action);
        self.audit(request, action, verdict);
        verdict.is_allowed()
    }

    /// Like `allows`, but first consults the client's `cache` of earlier grants.
    pub fn allows_cached(
        &self,
        cache: &mut AuthorizationCache,
        request: &str,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let Some(config) = self.effective_config() else { return true };
        let decide = || self.allows(request, operation, resource_type, name);
        if broker_log::enabled!(target: "audit", Level::DEBUG) {
            // Bypass the cache, so that every grant is logged.
            return decide();
        }
        let action = AccessRequest { operation, resource_type, name };
        cache.authorize(self.acls, config, self.session.requester(), action, decide)
    }

    /// Like `allows`, but without audit logging. For responses that silently omit denied resources, such as a
    /// list of all topics.
    pub fn allows_unaudited(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.access_rights().is_none_or(|access_rights| access_rights.allows(operation, resource_type, name))
    }

    /// Whether the operation is allowed on at least one resource of the type, existing or not.
    pub fn allows_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        let Some(config) = self.effective_config() else { return true };
        allows_any(self.acls, config, self.session.requester(), operation, resource_type)
    }

    /// The authorized operations on a resource, as a bit field indexed by Kafka's operation codes (KIP-430).
    pub fn authorized_operations(&self, resource_type: ResourceType, name: &str) -> i32 {
        let allowed = resource_type
            .operations()
            .iter()
            .filter(|operation| self.allows_unaudited(**operation, resource_type, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.wire())
    }

    pub fn cluster_authorized_operations(&self) -> i32 {
        self.authorized_operations(ResourceType::Cluster, CLUSTER_NAME)
    }

    fn audit(&self, request: &str, action: AccessRequest<'_>, verdict: Verdict<'_>) {
        let Session { principal, client_address, listener, .. } = self.session;
        let AccessRequest { operation, resource_type, name } = action;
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
            Verdict::NoMatchingEntry => "no ACL for this principal".to_owned(),
            Verdict::NoEntry { .. } => "no ACL for this resource".to_owned(),
        };
        if verdict.is_allowed() {
            broker_log::debug!(target: "audit", %principal, %client_address, %listener, request, %operation, %resource_type, name, rule = rule(), "allowed");
        } else {
            broker_log::info!(target: "audit", %principal, %client_address, %listener, request, %operation, %resource_type, name, rule = rule(), "denied");
        }
    }
}
