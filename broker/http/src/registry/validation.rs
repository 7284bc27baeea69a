//! Checks the schemas of a produced batch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_engine::rejections::AppendFailure;
use broker_server::shard::http::BatchCheck;
use coord::config::SubjectStrategy;
use protocol::ErrorCode;
use protocol::records::{BatchView, Part, Record, RecordError, RecordErrors, RecordIter, SchemaId};
use schemas::registry::{Code, Error, Version, subject};

use crate::kafka::{Payload, PayloadError};
use crate::limits::LimitError;
use crate::schema_store::{Freshness, Operation, SchemaStore, group_by_id};
use crate::state::Admin;

const CHUNK_RECORDS: usize = 4096;

struct Validator<'a> {
    store: &'a SchemaStore,
    check: &'a BatchCheck,
    enforces_acls: bool,
    /// The syncs that remain to be tried before an id is rejected.
    syncs: std::array::IntoIter<Freshness, 2>,
}

pub(crate) fn overloaded(shortage: LimitError) -> AppendFailure {
    let code = match shortage {
        LimitError::Exhausted(_) => ErrorCode::NOT_ENOUGH_REPLICAS,
        LimitError::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
    };
    AppendFailure::with_message(code, format!("Cannot validate the batch: {shortage}."))
}

pub(crate) async fn check(admin: &Admin, check: &BatchCheck) -> Result<(), AppendFailure> {
    // The only error that every client simply retries.
    let retriable = |error: Error| AppendFailure::with_message(ErrorCode::NOT_ENOUGH_REPLICAS, error);
    admin.schemas.sync(Freshness::Recent).await.map_err(retriable)?;
    let batch = BatchView::parse(&check.records)?;
    let payload = Payload::decompress(&batch).map_err(|error| match error {
        PayloadError::Corrupt(error) => error.into(),
        PayloadError::Memory(shortage) => overloaded(shortage),
    })?;
    let mut validator = Validator {
        store: &admin.schemas,
        check,
        enforces_acls: admin.logins.policy().await.authorizer_config.is_some(),
        syncs: [Freshness::Current, Freshness::Proven].into_iter(),
    };
    let (mut records, mut record_errors) = (RecordIter::new(&batch, &payload).peekable(), Vec::new());
    while records.peek().is_some() && record_errors.len() < RecordErrors::MAX_LISTED {
        let chunk: Vec<Record<'_>> = records.by_ref().take(CHUNK_RECORDS).collect::<Result<_, _>>()?;
        let problems = chunk.iter().zip(validator.problems(&chunk).await.map_err(retriable)?);
        record_errors.extend(problems.filter_map(|(record, problem)| {
            Some(RecordError { batch_index: record.offset as i32, message: problem? })
        }));
    }
    record_errors.truncate(RecordErrors::MAX_LISTED);
    let Some(first) = record_errors.first() else { return Ok(()) };
    admin.invalid_batches.fetch_add(1, Ordering::Relaxed);
    Err(AppendFailure {
        code: ErrorCode::INVALID_RECORD,
        message: Some(first.message.clone()),
        record_errors,
    })
}

impl Validator<'_> {
    /// Returns the validation failure of each record, if any. An `Err` is transient.
    async fn problems(&mut self, records: &[Record<'_>]) -> Result<Vec<Option<String>>, Error> {
        let mut problems = vec![None; records.len()];
        for (part, strategy) in Part::BOTH.into_iter().zip(self.check.validation.strategies) {
            let Some(strategy) = strategy else { continue };
            for (id, (indexes, payloads)) in group_by_id(records, part) {
                let found = match self.payload_problems(part, strategy, id, payloads).await {
                    Err(error) if !error.code.is_transient() => vec![Some(error.message); indexes.len()],
                    found => found?,
                };
                for (index, problem) in
                    indexes.into_iter().zip(found).filter_map(|(index, problem)| Some((index, problem?)))
                {
                    problems[index] =
                        Some(format!("Schema validation of the {} failed: {problem}", part.name()));
                }
            }
        }
        Ok(problems)
    }

    async fn payload_problems(
        &mut self,
        part: Part,
        strategy: SubjectStrategy,
        id: Option<SchemaId>,
        payloads: Vec<Vec<u8>>,
    ) -> Result<Vec<Option<String>>, Error> {
        let id = id.ok_or_else(|| Code::SchemaNotFound.with_message("it has no schema id"))?;
        let version = loop {
            match self.live_version(part, strategy, id).await {
                Ok(version) => break version,
                Err(error) => match self.syncs.next().ok_or(error)? {
                    Freshness::Current => {
                        self.store.sync_or(&|| !self.store.versions(id, "").is_empty()).await?
                    }
                    freshness => self.store.sync(freshness).await?,
                },
            }
        };
        if !self.check.validation.checks_payload {
            return Ok(Vec::new());
        }
        let outputs = self.store.run_each(Operation::Validate, &version, payloads).await;
        let is_visible = self.is_visible(&version);
        let problem = |error: String| match is_visible {
            true => format!("it does not conform to schema {id}: {error}"),
            false => format!("it does not conform to schema {id}"),
        };
        let outputs = outputs.map_err(|error| self.redact(&version, error))?;
        Ok(outputs.into_iter().map(|output| Some(problem(output.err()?.to_string()))).collect())
    }

    /// Whether every producer of the topic may read a schema. Aliases and name strategies also lead to
    /// subjects with other ACLs.
    fn is_visible(&self, version: &Version) -> bool {
        let is_own = |subject: &str| subject::topic_of(subject) == &*self.check.topic;
        !self.enforces_acls
            || self
                .store
                .read(|state| state.with_guid(version.guid).any(|same| state.is_used_by(same, &is_own)))
    }

    /// The error of a parser may quote the schema.
    fn redact(&self, version: &Version, error: Error) -> Error {
        match error.code.is_transient() || self.is_visible(version) {
            true => error,
            false => error.code.with_message(format!("schema {} cannot be applied", version.id)),
        }
    }

    async fn live_version(
        &self,
        part: Part,
        strategy: SubjectStrategy,
        id: SchemaId,
    ) -> Result<Arc<Version>, Error> {
        let mut scopes = vec![self.resolved(&part.subject(&self.check.topic))];
        // With these strategies the subject depends on the schema, so it does not determine the context.
        if strategy != SubjectStrategy::Topic {
            self.store.read(|state| scopes.extend(state.contexts().map(|(_, prefix)| prefix.to_owned())));
        }
        first_found(&scopes, async |scope| self.live_version_in(scope, part, strategy, id).await).await
    }

    fn resolved(&self, subject: &str) -> String {
        self.store.read(|state| state.resolve_alias(subject))
    }

    /// `scope` selects the context of the id.
    async fn live_version_in(
        &self,
        scope: &str,
        part: Part,
        strategy: SubjectStrategy,
        id: SchemaId,
    ) -> Result<Arc<Version>, Error> {
        let (topic, versions) = (&self.check.topic, self.store.versions(id, scope));
        let first_version = versions
            .first()
            .ok_or_else(|| Code::SchemaNotFound.with_message(format!("schema {id} does not exist")))?;
        let (subjects, expected) = match strategy {
            SubjectStrategy::Topic => {
                (vec![part.subject(topic)], format!("subject '{}'", part.subject(topic)))
            }
            _ => {
                let prefix =
                    if strategy == SubjectStrategy::Record { String::new() } else { format!("{topic}-") };
                let inspected = async { self.store.inspect(&self.store.source(first_version)?, false).await };
                let names = inspected.await.map_err(|error| self.redact(first_version, error))?.record_names;
                (
                    names.iter().map(|name| format!("{prefix}{name}")).collect(),
                    format!("the subject {prefix}RECORD_NAME"),
                )
            }
        };
        // Another context must not be a way around the subject's compatibility level.
        let is_shadowed = |name| {
            self.store.read(|state| {
                state.versions_of(name, schemas::registry::DeletedFilter::Included).next().is_some()
            })
        };
        let found = versions.iter().find(|version| {
            let (_, name) = subject::split(&version.subject);
            !version.is_deleted
                && subjects.iter().any(|subject| {
                    self.resolved(subject) == *version.subject || subject == name && !is_shadowed(subject)
                })
        });
        found.cloned().ok_or_else(|| {
            Code::SchemaNotFound.with_message(format!("schema {id} is not a version of {expected}"))
        })
    }
}

/// Returns the first successful result. Otherwise returns a transient error, because that scope might have
/// succeeded, or else the error of the first scope.
async fn first_found<T>(scopes: &[String], find: impl AsyncFn(&str) -> Result<T, Error>) -> Result<T, Error> {
    let mut failure = None;
    for scope in scopes {
        match find(scope).await {
            Ok(found) => return Ok(found),
            Err(error) if failure.is_none() || error.code.is_transient() => failure = Some(error),
            Err(_) => {}
        }
    }
    Err(failure.expect("there is at least one scope"))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn an_id_is_rejected_only_if_every_context_is_known_to_lack_it() {
        let outcome = |scopes: &[&str]| {
            let scopes: Vec<_> = scopes.iter().map(|scope| scope.to_string()).collect();
            let find = async |scope: &str| match scope {
                "found" => Ok(()),
                "busy" => Err(Code::Overloaded.with_message(scope)),
                _ => Err(Code::SchemaNotFound.with_message(scope)),
            };
            first_found(&scopes, find).now_or_never().unwrap().map_err(|error| error.message)
        };
        assert_eq!(outcome(&["a", "b"]), Err("a".to_owned()));
        assert_eq!(outcome(&["a", "busy", "b"]), Err("busy".to_owned()));
        assert_eq!(outcome(&["busy", "a"]), Err("busy".to_owned()));
        assert_eq!(outcome(&["a", "busy", "found"]), Ok(()));
    }
}
