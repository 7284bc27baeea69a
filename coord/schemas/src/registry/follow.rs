//! Reads another registry's log, and decides the records that make this registry follow it.

use std::collections::{BTreeMap, BTreeSet};

use protocol::records::{RecordIter, decompress, iter_batches};
use serde_json::Value;

use super::changes::IDS_SKIPPED_PER_RESTORE;
use super::error::{Code, Error};
use super::record::Record;
use super::state::{Key, State};
use super::subject::context_of;

/// Bounds the memory of a compressed batch.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// The state of a registry whose log this broker, Confluent's registry, Karapace or Redpanda has written.
#[derive(Debug, Default)]
pub struct SourceLog {
    pub state: State,
    /// The number of records that had no effect.
    pub ignored: usize,
    /// The offsets and errors of invalid records, by key: a later record may still replace one.
    invalid: BTreeMap<[String; 4], (i64, String)>,
    /// The versions that were permanently deleted, with their ids.
    removed: BTreeSet<(Key, i32)>,
    /// The records that removed a config or a mode.
    cleared: Vec<Record>,
}

impl SourceLog {
    /// Replays one record of the log.
    pub fn replay(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        let fields: Value = serde_json::from_slice(key.unwrap_or_default()).unwrap_or_default();
        // Redpanda ignores a write that has lost a race for its offset.
        let is_lost = value.is_some() && fields["seq"].as_i64().is_some_and(|expected| expected != offset);
        if is_lost || !fields["keytype"].is_string() {
            self.ignored += 1;
            return;
        }
        let identity = ["keytype", "subject", "version", "context"].map(|field| fields[field].to_string());
        self.ignored += usize::from(self.invalid.remove(&identity).is_some());
        match Record::decode(key, value) {
            Ok(Some(record)) => {
                match &record {
                    Record::Remove(subject, number) => {
                        let key: Key = (subject.as_str().into(), *number);
                        self.removed
                            .extend(self.state.versions.get(&key).map(|version| (key.clone(), version.id)));
                    }
                    Record::Config(_, None) | Record::Mode(_, None) => self.cleared.push(record.clone()),
                    _ => {}
                }
                self.state.replay(record);
            }
            Err(error) if value.is_some() => drop(self.invalid.insert(identity, (offset, error.to_string()))),
            // An unknown key type, or the tombstone of an invalid key.
            _ => self.ignored += 1,
        }
    }

    /// Replays whole record batches. Fails if the state exceeds `memory_bytes_max`.
    pub fn replay_batches(&mut self, bytes: &[u8], memory_bytes_max: usize) -> Result<(), Error> {
        let corrupt =
            |error: &dyn std::fmt::Display| Code::Storage.with_message(format!("invalid batch: {error}"));
        for batch in iter_batches(bytes) {
            let batch = batch.and_then(|batch| batch.checked()).map_err(|error| corrupt(&error))?;
            if batch.is_control() {
                continue;
            }
            let payload = decompress(&batch, BATCH_BYTES_MAX).map_err(|error| corrupt(&error))?;
            for record in RecordIter::new(&batch, &payload) {
                let record = record.map_err(|error| corrupt(&error))?;
                self.replay(record.offset, record.key, record.value);
                if self.state.memory_bytes() > memory_bytes_max {
                    return Err(
                        Code::TooLarge.with_message("its schemas do not fit; raise the setting memory")
                    );
                }
            }
        }
        Ok(())
    }

    /// Fails if the log has an invalid record that no later one replaces.
    pub fn check(&self, name: &str) -> Result<(), String> {
        self.invalid.values().min().map_or(Ok(()), |(offset, error)| {
            Err(format!(
                "{name} at offset {offset}: {error}; delete it permanently in the source, or produce a tombstone for its key"
            ))
        })
    }

    /// Adds what only a `former` registry in the same cluster has.
    pub fn merge(&mut self, former: SourceLog) -> Result<(), Error> {
        let missing: Vec<_> = self.state.missing_entries_of(&former.state).export().collect();
        self.state.import(&missing)?.into_iter().for_each(|record| self.state.replay(record));
        self.state.replay(Record::Imported);
        self.removed.extend(former.removed);
        self.cleared.extend(former.cleared);
        Ok(())
    }

    /// For each context, the records that make `target` follow this log, or the conflict that prevents it. Only
    /// what the log has explicitly deleted is removed from `target`.
    pub fn changes_for(&self, target: &State) -> BTreeMap<String, Result<Vec<Record>, String>> {
        let mut changes: BTreeMap<String, Result<Vec<Record>, String>> = BTreeMap::new();
        let mut add = |scope: &str, record: Result<Option<Record>, String>| {
            let entry = changes.entry(context_of(scope).to_owned()).or_insert(Ok(Vec::new()));
            match (entry.as_mut(), record) {
                (Ok(records), Ok(record)) => records.extend(record),
                (Ok(_), Err(conflict)) => *entry = Err(conflict),
                (Err(_), _) => {}
            }
        };
        let id_of = |state: &State, key: &Key| state.versions.get(key).map(|version| version.id);
        let is_removed =
            |(key, id): &&(Key, i32)| id_of(target, key) == Some(*id) && id_of(&self.state, key) != Some(*id);
        let removed: BTreeSet<&Key> = self.removed.iter().filter(is_removed).map(|(key, _)| key).collect();
        let is_cleared = |record: &&Record| self.state.contains(record);
        let removals = removed.iter().map(|(subject, number)| Record::Remove(subject.to_string(), *number));
        let imported = self.state.is_imported.then_some(Record::Imported);
        // The highest ids come first, so that none is issued again after a removal.
        let (max_ids, rest): (Vec<_>, Vec<_>) =
            self.state.export().partition(|record| matches!(record, Record::MaxId(..)));
        let cleared = self.cleared.iter().filter(is_cleared).cloned();
        for record in max_ids.into_iter().chain(removals).chain(cleared).chain(rest).chain(imported) {
            let (scope, conflict) = match &record {
                Record::Schema(version) => {
                    let is_replaced = removed.contains(&(version.subject.clone(), version.number))
                        && target
                            .with_id(version.context(), version.id)
                            .all(|other| other.schema == version.schema);
                    (&*version.subject, target.conflict(version).filter(|_| !is_replaced))
                }
                Record::Remove(scope, _)
                | Record::Config(scope, _)
                | Record::Mode(scope, _)
                | Record::Context(scope, _)
                | Record::MaxId(scope, _) => (scope.as_str(), None),
                _ => ("", None),
            };
            let invalid = super::subject::check_scope(scope).err().map(|error| error.to_string());
            add(
                scope,
                conflict
                    .or(invalid)
                    .map_or_else(|| Ok((!target.contains(&record)).then(|| record.clone())), Err),
            );
        }
        changes
    }
}

impl State {
    /// Skips ids in `contexts` as a restore does: the source may have issued some that were not copied.
    pub fn skip_ids(&self, contexts: &[String]) -> Vec<Record> {
        let skip = |context: &String| {
            Record::MaxId(context.clone(), self.last_used_id(context).saturating_add(IDS_SKIPPED_PER_RESTORE))
        };
        contexts.iter().map(skip).collect()
    }
}
