//! An authenticated client and its permissions.

use std::sync::{Arc, OnceLock};

use broker_server::access::http::Policy;
use broker_server::security::Session;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};

use crate::http::{Request, Response};

/// One of the HTTP ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Port {
    /// Metrics, health checks and the console.
    Admin,
    /// The schema registry.
    Registry,
    /// The HTTP proxy.
    Proxy,
}

impl Port {
    /// All ports, in the order of their numeric values.
    pub const ALL: [Port; 3] = [Port::Admin, Port::Registry, Port::Proxy];

    /// The client id in quotas and in the audit log.
    pub fn client_id(self) -> &'static str {
        ["console", "schema-registry", "http-proxy"][self as usize]
    }
}

/// The kinds of requests that are throttled separately, as the connections of Kafka clients are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum TrafficClass {
    Produce,
    Consume,
    Other,
}

impl TrafficClass {
    pub(crate) fn from_request(request: &Request) -> TrafficClass {
        match (request.method.as_str(), &Request::segments(&request.path)[..]) {
            ("GET", ["v1", "topics", _, "records", ..] | ["kafka", .., "records"]) => TrafficClass::Consume,
            ("POST", [.., "records"] | ["topics", ..] | ["kafka", "topics", ..]) => TrafficClass::Produce,
            _ => TrafficClass::Other,
        }
    }
}

/// The authenticated client of a request.
#[derive(Clone)]
pub struct Caller {
    pub(crate) traffic: TrafficClass,
    /// The client's principal and address.
    pub session: Session,
    pub(crate) port: Port,
    /// `None` for the node itself and for the operator, who has the node's permissions.
    pub policy: Option<Arc<Policy>>,
    /// Set once the request has reached code that writes its audit record.
    pub(crate) audited: OnceLock<()>,
}

impl Caller {
    /// Whether ACLs allow the operation. Denials are not logged, so this is suitable for filtering lists.
    pub fn may(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.policy.as_ref().is_none_or(|policy| {
            policy.authorizer(&self.session).allows_unaudited(operation, resource_type, name)
        })
    }

    /// [`Caller::may`] for the cluster resource.
    pub fn may_on_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the caller may describe the topic.
    pub fn may_describe_topic(&self, name: &str) -> bool {
        self.may(Operation::Describe, ResourceType::Topic, name)
    }

    /// Whether the caller may describe the subject's topic.
    pub fn may_describe_subject(&self, subject: &str) -> bool {
        self.may_describe_topic(schemas::registry::subject::topic_of(subject))
    }

    /// Like [`Caller::may`], but a denial returns status 403 and is written to the audit log.
    pub fn require(
        &self,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Result<(), Response> {
        let authority = self.policy.as_ref().map(|policy| policy.authorizer(&self.session));
        if authority
            .is_none_or(|authority| authority.allows(self.port.client_id(), operation, resource_type, name))
        {
            return Ok(());
        }
        Err(Response::error(
            403,
            format!("{} lacks the permission {operation} on {resource_type} {name:.300}", self.name()),
        ))
    }

    /// [`Caller::require`] for the cluster resource.
    pub fn require_on_cluster(&self, operation: Operation) -> Result<(), Response> {
        self.require(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the caller is exempt from ACLs.
    pub fn is_super_user(&self) -> bool {
        self.policy.as_ref().is_none_or(|policy| policy.is_super_user(&self.session.principal))
    }

    /// Guards operations that no ACL can grant.
    pub fn require_super_user(&self) -> Result<(), Response> {
        if self.is_super_user() {
            return Ok(());
        }
        self.log_denial("super.users");
        Err(Response::error(403, format!("{} is not in super.users", self.name())))
    }

    pub(super) fn name(&self) -> &str {
        if self.policy.is_some() { self.session.principal.as_str() } else { "operator" }
    }
}
