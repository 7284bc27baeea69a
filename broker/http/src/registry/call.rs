//! The request context that all registry handlers share.

use std::sync::Arc;

use coord::security::{Operation, ResourceType};
use schemas::registry::{DeletedFilter, Error, Selector, Version, subject};
use serde_json::Value;

use crate::access::Caller;
use crate::http::{Query, Response};
use crate::state::Admin;

pub(crate) type HandlerResult = Result<Value, Response>;

impl From<Error> for Response {
    fn from(error: Error) -> Response {
        Response::confluent_error(error.code as u32, &error.message)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub admin: &'a Admin,
    pub caller: &'a Caller,
    pub query: &'a Query,
    /// The prefix of the context that the path names.
    pub context: &'a str,
}

impl Call<'_> {
    pub(crate) fn qualify(&self, name: &str) -> String {
        subject::qualify(name, self.context)
    }

    /// Resolves a name to its subject. An alias grants no access, and is followed only for a caller that may
    /// describe it.
    pub(crate) fn subject(&self, name: &str) -> String {
        let subject = self.qualify(name);
        if self.caller.may_describe_subject(&subject) {
            self.admin.schemas.read(|state| state.resolve_alias(&subject))
        } else {
            subject
        }
    }

    /// Requires a permission on the subject's topic.
    pub(crate) fn require(&self, operation: Operation, subject: &str) -> Result<(), Response> {
        self.caller.require(operation, ResourceType::Topic, subject::topic_of(subject))
    }

    pub(crate) fn deleted(&self) -> DeletedFilter {
        match (self.query.flag("deletedOnly"), self.query.flag("deleted")) {
            (true, _) => DeletedFilter::Only,
            (_, true) => DeletedFilter::Included,
            _ => DeletedFilter::Hidden,
        }
    }

    /// A version that the caller may read, directly or as a reference.
    pub(crate) fn version(
        &self,
        subject: &str,
        selector: Selector,
        deleted: DeletedFilter,
    ) -> Result<Arc<Version>, Response> {
        let found = self.admin.schemas.read(|state| state.version(subject, selector, deleted).cloned());
        if !found.as_ref().is_ok_and(|version| self.admin.schemas.is_readable(self.caller, version)) {
            self.require(Operation::Describe, subject)?;
        }
        Ok(found?)
    }

    /// The parameters `offset` and `limit`. A negative limit means unlimited.
    pub(crate) fn window(&self) -> Result<(usize, usize), Response> {
        let limit = self.query.number::<i64>("limit")?.and_then(|limit| usize::try_from(limit).ok());
        Ok((self.query.number("offset")?.unwrap_or(0), limit.unwrap_or(usize::MAX)))
    }

    /// Deduplicates a sorted list and returns the requested page.
    pub(crate) fn page(&self, mut items: Vec<Value>) -> HandlerResult {
        let (offset, limit) = self.window()?;
        items.dedup();
        Ok(items.into_iter().skip(offset).take(limit).collect())
    }
}

/// The latest version of a subject, or of its alias target, if the caller may read it.
pub fn latest_version(admin: &Admin, caller: &Caller, name: &str) -> Result<Arc<Version>, Response> {
    let call = Call { admin, caller, query: &Query::default(), context: "" };
    call.version(&call.subject(name), Selector::Latest, DeletedFilter::Hidden)
}
