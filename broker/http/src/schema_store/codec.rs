//! Finds schemas by id, and runs operations with them on the workers.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::records::{Part, Record, SchemaId};
use schemas::registry::{Code, Error, Version};
use schemas::{SchemaError, Source};

use super::job::{self, Inspection, Operation, Output};
use super::store::{Freshness, SchemaStore};
use crate::access::Caller;
use crate::limits::{self, account};

/// The input size at which a job is closed. It keeps ordinary jobs far below the workers' limits.
const JOB_BYTES: usize = 256 << 10;
const DECODE_BATCH_SIZE: usize = 512;

/// A key or value that starts with a schema id.
#[derive(Clone)]
pub struct Decoded {
    /// The id in its first bytes.
    pub id: SchemaId,
    /// JSON text.
    pub json: Result<String, Error>,
}

/// A key or value with its schema id in front.
pub(crate) type Encoded = Output;

/// The indexes of records, and their payloads.
type Payloads = (Vec<usize>, Vec<Vec<u8>>);

/// Groups one part of `records` by its schema id. Nulls are omitted.
pub(crate) fn group_by_id(records: &[Record<'_>], part: Part) -> BTreeMap<Option<SchemaId>, Payloads> {
    let mut groups: BTreeMap<_, Payloads> = BTreeMap::new();
    for (index, record) in records.iter().enumerate().filter(|(_, record)| part.get(record).is_some()) {
        let (id, payload) = SchemaId::from_record(record, part).unzip();
        let (indexes, payloads) = groups.entry(id).or_default();
        indexes.push(index);
        payloads.push(payload.unwrap_or_default().into_owned());
    }
    groups
}

impl SchemaStore {
    /// The versions with this id in the local copy, without syncing. `subject` selects the context.
    pub fn versions(&self, id: SchemaId, subject: &str) -> Vec<Arc<Version>> {
        self.read(|state| match id {
            SchemaId::Number(id) => state.with_id(state.context_for(subject, id), id).cloned().collect(),
            SchemaId::Guid(guid) => state.with_guid(guid).cloned().collect(),
        })
    }

    /// Whether the caller may read a version, directly or as a reference.
    pub fn is_readable(&self, caller: &Caller, version: &Version) -> bool {
        self.read(|state| state.is_used_by(version, &|subject| caller.may_describe_subject(subject)))
    }

    fn readable(&self, caller: &Caller, id: SchemaId, subject: &str) -> Result<Arc<Version>, Error> {
        let mut versions = self.versions(id, subject);
        if versions.is_empty() {
            return Err(Code::SchemaNotFound.with_message(format!("Schema {id} not found")));
        }
        let subject_index = versions.iter().position(|version| *version.subject == *subject);
        versions.swap(0, subject_index.unwrap_or(0));
        let found = versions.into_iter().find(|version| self.is_readable(caller, version));
        found.ok_or_else(|| {
            Code::Forbidden.with_message(format!(
                "Schema {id} needs the permission DESCRIBE on the topic of one of its subjects"
            ))
        })
    }

    /// A version with this id that the caller may read. A stale copy or leader never makes an id unknown.
    pub async fn find(&self, caller: &Caller, id: SchemaId, subject: &str) -> Result<Arc<Version>, Error> {
        self.sync(Freshness::Recent).await?;
        // In another context, a schema that this node lacks may have the same id.
        let matches_subject = |version: &Arc<Version>| {
            let name = schemas::registry::subject::split(subject).1;
            name.is_empty() || schemas::registry::subject::split(&version.subject).1 == name
        };
        let find_match = || self.readable(caller, id, subject).ok().filter(matches_subject);
        if let Some(version) = find_match() {
            return Ok(version);
        }
        Box::pin(self.sync_or(&|| find_match().is_some())).await?;
        if let Ok(version) = self.readable(caller, id, subject) {
            return Ok(version);
        }
        Box::pin(self.sync(Freshness::Proven)).await?;
        let found = self.readable(caller, id, subject);
        if found.as_ref().is_err_and(|error| error.code == Code::Forbidden) {
            caller.log_denial(&format!("schema {id}"));
        }
        found
    }

    pub(crate) fn source(&self, version: &Version) -> Result<Source, Error> {
        self.read(|state| state.source(version.context(), &version.schema))
    }

    /// Runs an operation on a schema.
    pub fn run<'a>(
        &'a self,
        operation: Operation,
        source: &'a Source,
        input: Vec<u8>,
    ) -> LocalBoxFuture<'a, Result<String, Error>> {
        async move {
            let output = self.schema_workers.run(&operation, source, vec![input]).await?.remove(0)?;
            Ok(String::from_utf8(output).map_err(SchemaError::new)?)
        }
        .boxed_local()
    }

    pub(crate) async fn inspect(&self, source: &Source, normalize: bool) -> Result<Inspection, Error> {
        Ok(serde_json::from_slice(
            self.run(Operation::Inspect(normalize), source, Vec::new()).await?.as_bytes(),
        )
        .map_err(SchemaError::new)?)
    }

    /// Why `reader` cannot read the data of `writer`.
    pub async fn problems(&self, reader: &Source, writer: &Source) -> Result<Vec<String>, Error> {
        Ok(serde_json::from_slice(
            self.run(Operation::CheckReads, reader, job::to_json(writer)).await?.as_bytes(),
        )
        .map_err(SchemaError::new)?)
    }

    /// Runs an operation on each input.
    pub fn run_each<'a>(
        &'a self,
        operation: Operation,
        version: &'a Version,
        inputs: Vec<Vec<u8>>,
    ) -> LocalBoxFuture<'a, Result<Vec<Output>, Error>> {
        async move {
            let pool = if matches!(operation, Operation::Decode) {
                &self.schema_workers
            } else {
                &self.record_workers
            };
            let mut queued_bytes = inputs.iter().map(Vec::len).sum::<usize>();
            let mut memory = account::take(0)?;
            let (source, mut inputs, mut outputs) =
                (self.source(version)?, inputs.into_iter().peekable(), Vec::new());
            let mut output_bytes = 0;
            while inputs.peek().is_some() {
                let mut bytes = 0;
                let job_inputs = std::iter::from_fn(|| {
                    inputs.next_if(|_| bytes < JOB_BYTES).inspect(|input| bytes += input.len() + 32)
                });
                let job_inputs: Vec<_> = job_inputs.collect();
                queued_bytes -= job_inputs.iter().map(Vec::len).sum::<usize>();
                memory.resize(queued_bytes + output_bytes)?;
                let job_outputs = pool.run(&operation, &source, job_inputs).await?;
                output_bytes = limits::check_item(
                    output_bytes + job_outputs.iter().flatten().map(Vec::len).sum::<usize>(),
                )?;
                outputs.extend(job_outputs);
            }
            Ok(outputs)
        }
        .boxed_local()
    }

    /// Encodes JSON texts. `operation` is `Encode` or `EncodeStandard`.
    pub async fn encode(
        &self,
        version: &Version,
        operation: Operation,
        texts: Vec<Vec<u8>>,
    ) -> Result<Vec<Encoded>, Error> {
        let payloads = self.run_each(operation, version, texts).await?;
        Ok(payloads.into_iter().map(|payload| Ok(SchemaId::frame(version.id, &payload?))).collect())
    }

    /// Decodes the keys and values that have a schema id, for a non-empty prefix of `records` that fits into
    /// memory.
    pub async fn decode_prefix(
        &self,
        caller: &Caller,
        topic: &str,
        records: &[Record<'_>],
    ) -> Vec<[Option<Decoded>; 2]> {
        let is_too_large =
            |part: &Decoded| part.json.as_ref().is_err_and(|error| error.code == Code::TooLarge);
        let mut count = records.len().min(DECODE_BATCH_SIZE);
        loop {
            let decoded = self.decode(caller, topic, &records[..count]).await;
            if count <= 1 || !decoded.iter().flatten().flatten().any(is_too_large) {
                return decoded;
            }
            count = count.div_ceil(8);
        }
    }

    async fn decode(
        &self,
        caller: &Caller,
        topic: &str,
        records: &[Record<'_>],
    ) -> Vec<[Option<Decoded>; 2]> {
        let (mut decoded, mut synced) = (vec![[None, None]; records.len()], None);
        let mut memory = limits::MEMORY.empty(account::tenant());
        for part in Part::BOTH {
            let subject = part.subject(topic);
            for (id, (indexes, payloads)) in group_by_id(records, part) {
                // Small integers start with zeros too.
                let Some(id) = id.filter(|id| !matches!(id, SchemaId::Number(..1))) else { continue };
                if synced.is_none() && self.readable(caller, id, &subject).is_err() {
                    synced = Some(self.sync(Freshness::Current).await);
                }
                let outputs = match self.readable(caller, id, &subject) {
                    Ok(version) => self.run_each(Operation::Decode, &version, payloads).await,
                    Err(error) => Err(synced.clone().and_then(Result::err).unwrap_or(error)),
                };
                let outputs = outputs.and_then(|outputs| {
                    let bytes = memory.amount() + outputs.iter().flatten().map(Vec::len).sum::<usize>();
                    memory.resize(limits::check_item(bytes)?)?;
                    Ok(outputs)
                });
                for (position, index) in indexes.into_iter().enumerate() {
                    let json =
                        outputs.as_ref().map_err(Error::clone).and_then(|outputs| match &outputs[position] {
                            Ok(json) => Ok(String::from_utf8_lossy(json).into_owned()),
                            Err(error) => Err(Code::InvalidSchema
                                .with_message(format!("Cannot decode with schema {id}: {error}"))),
                        });
                    decoded[index][part as usize] = Some(Decoded { id, json });
                }
            }
        }
        decoded
    }
}
