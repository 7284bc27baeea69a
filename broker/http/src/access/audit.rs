//! The audit log of HTTP requests. Changes are always written; rejections are rate-limited like other log
//! lines. A `change request` line describes the request. Its [audit records](broker_server::audit) come from
//! the Kafka requests that it makes, or from [`Caller::begin_change`] if it makes none.

use std::net::SocketAddr;
use std::rc::Rc;

use broker_server::audit::{Actor, Change, Outcome, Pending};
use hyper::Method;
use serde_json::{Value, json};

use super::caller::Caller;
use crate::http::{AuditNotes, Request, Response};

/// The nonstandard status that nginx logs for a client disconnect.
const CLIENT_DISCONNECTED: u16 = 499;
/// The query parameters that name a resource.
const RESOURCE_PARAMETERS: [&str; 3] = ["name", "id", "path"];

/// Logs a change when it is dropped, which also happens if the client disconnects.
pub struct ChangeLog<'a> {
    caller: &'a Caller,
    peer: SocketAddr,
    method: Method,
    path: String,
    query: String,
    notes: Rc<AuditNotes>,
    status: u16,
}

impl ChangeLog<'_> {
    pub fn finish(mut self, response: &Response) {
        self.status = response.status;
    }
}

impl Drop for ChangeLog<'_> {
    fn drop(&mut self) {
        let ChangeLog { caller, peer, method, path, query, notes, status } = &*self;
        let (principal, service, object) = (caller.name(), caller.port.client_id(), notes.object.get());
        // User-supplied text is quoted.
        if (400..CLIENT_DISCONNECTED).contains(status) || notes.is_logged_separately.get() {
            broker_log::info!(target: "audit", %principal, %peer, %method, ?path, ?query, status, object, "{service} change request");
        } else {
            broker_log::audit_change!(%principal, %peer, %method, ?path, ?query, status, object, "{service} change request");
        }
    }
}

impl Caller {
    /// Logs a denial that no single ACL has decided.
    pub fn log_denial(&self, name: &str) {
        let (principal, client_address) = (self.name(), self.session.client_address);
        broker_log::info!(target: "audit", %principal, %client_address, request = self.port.client_id(), name, "denied");
    }

    /// Begins the entry for a request that may change something.
    pub fn log_change(&self, request: &Request) -> ChangeLog<'_> {
        ChangeLog {
            caller: self,
            peer: request.peer,
            method: request.method.clone(),
            path: request.path.join("/"),
            query: request.query.encoded(),
            notes: Rc::clone(&request.audit),
            status: CLIENT_DISCONNECTED,
        }
    }

    /// Begins the audit record of a change that does not pass through a Kafka handler.
    pub fn begin_change(&self, operation: &'static str, change: Change) -> Pending {
        self.mark_audited();
        Pending::new(Actor::new(&self.session, self.port.client_id()), operation, vec![change])
    }

    /// Notes that the request has an audit record, or that a Kafka handler will write one.
    pub(crate) fn mark_audited(&self) {
        self.audited.get_or_init(|| ());
    }

    /// Records a change request that was rejected with `status` before it got a record, as by a permission
    /// check or a lookup of its resource.
    pub fn record_rejection(&self, request: &Request, status: u16) {
        if self.audited.get().is_some() {
            return;
        }
        let mut new = json!({ "method": request.method.as_str() });
        for parameter in RESOURCE_PARAMETERS {
            if let Some(value) = request.query.get(parameter) {
                new[parameter] = value.into();
            }
        }
        let change = Change::new("http-path", &format!("/{}", request.path.join("/")), &Value::Null, &new);
        let outcome = if status == 403 { Outcome::Denied } else { Outcome::Failed };
        self.begin_change("HttpRequest", change).finish(&outcome(status.to_string()));
    }

    /// Logs a version that is about to be added to a subject.
    pub fn log_registration(&self, subject: &str) {
        let (principal, client_address, service) =
            (self.name(), self.session.client_address, self.port.client_id());
        broker_log::audit_change!(%principal, %client_address, subject, "{service} schema registration");
    }

    /// Logs a login to the console.
    pub fn log_session(&self) {
        let (principal, client_address) = (self.name(), self.session.client_address);
        broker_log::info!(target: "audit", %principal, %client_address, "console session opened");
    }
}
