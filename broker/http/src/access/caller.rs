//! An authenticated client and its permissions.

use std::cell::OnceCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use broker_server::access::http::Policy;
use broker_server::security::Session;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};

use crate::http::{Request, Response};
use hyper::Method;

/// One of the HTTP ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Port {
    Admin,
    Registry,
    Proxy,
}

impl Port {
    pub const ALL: [Port; 3] = [Port::Admin, Port::Registry, Port::Proxy];

    /// The client id in quotas and in the audit log.
    pub fn client_id(self) -> &'static str {
        ["console", "schema-registry", "http-proxy"][self as usize]
    }
}

/// The kinds of requests that are throttled separately, as the connections of Kafka clients are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Traffic {
    Produce,
    Consume,
    Other,
}

impl Traffic {
    pub fn of(request: &Request) -> Traffic {
        match (request.method.as_str(), &Request::segments(&request.path)[..]) {
            ("GET", ["v1", "topics", _, "records", ..] | ["kafka", .., "records"]) => Traffic::Consume,
            ("POST", [.., "records"] | ["topics", ..] | ["kafka", "topics", ..]) => Traffic::Produce,
            _ => Traffic::Other,
        }
    }
}

/// Logs a change when it is dropped, which also happens if the client disconnects.
pub struct ChangeLog<'a> {
    caller: &'a Caller,
    peer: SocketAddr,
    method: Method,
    path: String,
    query: String,
    object: Rc<OnceCell<String>>,
    status: u16,
}

impl ChangeLog<'_> {
    pub fn finish(mut self, response: &Response) {
        self.status = response.status;
    }
}

impl Drop for ChangeLog<'_> {
    fn drop(&mut self) {
        let ChangeLog { caller, peer, method, path, query, object, status } = &*self;
        let (principal, service) = (caller.name(), caller.port.client_id());
        // What users have named themselves is quoted.
        broker_log::info!(target: "audit", %principal, %peer, %method, ?path, ?query, status, object = object.get(), "{service} change request");
    }
}

#[derive(Clone)]
pub struct Caller {
    pub traffic: Traffic,
    pub session: Session,
    pub port: Port,
    /// `None` for the node itself, and for whoever has its permissions.
    pub policy: Option<Arc<Policy>>,
}

impl Caller {
    /// Whether the caller may do something. Nothing is logged, as for the entries of a list.
    pub fn may(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.policy
            .as_ref()
            .is_none_or(|policy| policy.authority(&self.session).shows(operation, resource_type, name))
    }

    pub fn may_on_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    pub fn sees_topic(&self, name: &str) -> bool {
        self.may(Operation::Describe, ResourceType::Topic, name)
    }

    pub fn sees_subject(&self, subject: &str) -> bool {
        self.sees_topic(schemas::registry::subject::topic_of(subject))
    }

    /// Like [`Caller::may`], with status 403 and an entry in the audit log.
    pub fn require(
        &self,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Result<(), Response> {
        let authority = self.policy.as_ref().map(|policy| policy.authority(&self.session));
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

    pub fn require_on_cluster(&self, operation: Operation) -> Result<(), Response> {
        self.require(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    pub fn is_super_user(&self) -> bool {
        self.policy.as_ref().is_none_or(|policy| policy.is_super_user(&self.session.principal))
    }

    /// For what no ACL can grant.
    pub fn require_super_user(&self) -> Result<(), Response> {
        if self.is_super_user() {
            return Ok(());
        }
        self.log_denial("super.users");
        Err(Response::error(403, format!("{} is not in super.users", self.name())))
    }

    /// Logs a denial that no single ACL has decided.
    pub fn log_denial(&self, name: &str) {
        let (principal, client_address) = (self.name(), self.session.client_address);
        broker_log::info!(target: "audit", %principal, %client_address, request = self.port.client_id(), name, "denied");
    }

    /// Begins the entry for a request that may change something.
    pub fn log_change(&self, request: &Request) -> ChangeLog<'_> {
        /// As in nginx.
        const CLIENT_DISCONNECTED: u16 = 499;
        ChangeLog {
            caller: self,
            peer: request.peer,
            method: request.method.clone(),
            path: request.path.join("/"),
            query: request.query.encoded(),
            object: Rc::clone(&request.object),
            status: CLIENT_DISCONNECTED,
        }
    }

    /// Logs a new schema in a produce request. On the other ports, the request itself is logged.
    pub fn log_registration(&self, subject: &str) {
        if self.port == Port::Proxy {
            let (principal, client_address) = (self.name(), self.session.client_address);
            broker_log::info!(target: "audit", %principal, %client_address, subject, "http-proxy schema registration");
        }
    }

    fn name(&self) -> &str {
        if self.policy.is_some() { self.session.principal.as_str() } else { "operator" }
    }
}
