//! The state and its indexes. Replay checks no preconditions, because compaction drops earlier records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::ids::Ids;
use super::record::Record;
use super::schema::{Version, object_bytes};
use super::settings::{Config, Mode};

/// A qualified subject and a version number.
pub(super) type Key = (Arc<str>, i32);
pub(super) type Index<T> = BTreeMap<(T, Key), Arc<Version>>;

/// The memory of a mode or a context, without its name.
pub(super) const SCOPE_BYTES: usize = 200;

/// All subjects and settings.
#[derive(Debug, Default)]
pub struct State {
    pub(super) versions: BTreeMap<Key, Arc<Version>>,
    pub(super) ids: Ids,
    pub(super) guids: Index<u128>,
    /// The index by [sketch](super::spellings) and id, built on first use.
    pub(super) sketches: OnceLock<Index<(u64, i32)>>,
    /// Pairs of a version and a version that references it.
    pub(super) referrers: Index<Key>,
    pub(super) configs: BTreeMap<String, Config>,
    pub(super) modes: BTreeMap<String, Mode>,
    pub(super) contexts: BTreeSet<String>,
    /// The memory of all contexts that have ever existed.
    pub(super) context_bytes: usize,
    /// The highest id of each context. An entry remains after its context is deleted.
    pub(super) max_ids: BTreeMap<String, i32>,
    pub(super) is_imported: bool,
    pub(super) restores: i32,
    pub(super) restores_with_skipped_ids: i32,
    memory_bytes: usize,
}

impl State {
    pub fn replay(&mut self, record: Record) {
        // `insert` accounts for the memory of a version itself, which saves a lookup of the replaced one.
        if !matches!(record, Record::Schema(_)) {
            self.memory_bytes = self.memory_bytes.saturating_add_signed(self.growth(&record));
        }
        match record {
            Record::Schema(version) => self.insert(version),
            Record::Remove(subject, number) => self.remove(&(subject.into(), number)),
            Record::DeleteSubject(subject, last) => {
                let subject: Arc<str> = subject.into();
                let versions = self.versions.range((subject.clone(), 0)..=(subject, last));
                let live: Vec<_> = versions
                    .map(|(_, version)| Arc::clone(version))
                    .filter(|version| !version.is_deleted)
                    .collect();
                for version in live {
                    self.insert(version.soft_deleted());
                }
            }
            Record::ClearSubject(scope) => {
                let deleted: Vec<_> =
                    self.in_scope(&scope).filter(|version| version.is_deleted).cloned().collect();
                deleted.iter().for_each(|version| {
                    self.replay(Record::Remove(version.subject.to_string(), version.number))
                });
            }
            Record::Config(scope, Some(config)) => drop(self.configs.insert(scope, config)),
            Record::Config(scope, None) => drop(self.configs.remove(&scope)),
            Record::Mode(scope, Some(mode)) => drop(self.modes.insert(scope, mode)),
            Record::Mode(scope, None) => drop(self.modes.remove(&scope)),
            Record::Context(prefix, true) => drop(self.contexts.insert(prefix)),
            Record::Context(prefix, false) => drop(self.contexts.remove(&prefix)),
            Record::MaxId(prefix, id) => self.raise_max_id(&prefix, id),
            Record::Imported => self.is_imported = true,
            Record::Restored(count) => self.restores = count,
            Record::IdsSkipped(count) => self.restores_with_skipped_ids = count,
            Record::Noop => {}
        }
    }

    /// An estimate of the memory in use.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// How a record would change [`State::memory_bytes`], apart from a new context.
    pub fn growth(&self, record: &Record) -> isize {
        let stored = |key: Key| self.versions.get(&key).map(|version| version.memory_bytes());
        let [after, before] = match record {
            Record::Schema(version) => {
                [Some(version.memory_bytes()), stored((version.subject.clone(), version.number))]
            }
            Record::Remove(subject, number) => [None, stored((subject.as_str().into(), *number))],
            Record::Config(scope, config) => [config.as_ref(), self.configs.get(scope)]
                .map(|config| Some(scope.len() + object_bytes(config?))),
            Record::Mode(scope, mode) => {
                [mode.as_ref(), self.modes.get(scope)].map(|mode| mode.map(|_| SCOPE_BYTES + scope.len()))
            }
            _ => [None, None],
        };
        after.unwrap_or(0) as isize - before.unwrap_or(0) as isize
    }

    fn raise_max_id(&mut self, context: &str, id: i32) {
        if self.max_ids.insert(context.to_owned(), id.max(self.max_id(context))).is_none() {
            let bytes = SCOPE_BYTES + 2 * context.len();
            self.memory_bytes += bytes;
            self.context_bytes += bytes;
        }
    }

    fn insert(&mut self, version: Arc<Version>) {
        let key = (version.subject.clone(), version.number);
        if let Some(replaced) = self.versions.insert(key.clone(), Arc::clone(&version)) {
            self.memory_bytes -= replaced.memory_bytes();
            self.unindex(&key, &replaced);
        }
        self.memory_bytes += version.memory_bytes();
        self.raise_max_id(version.context(), version.id);
        self.contexts.insert(version.context().to_owned());
        self.ids.insert(Arc::clone(&version));
        for (subject, number) in version.referenced_versions() {
            self.referrers.insert(((subject.into(), number), key.clone()), Arc::clone(&version));
        }
        if let Some(sketches) = self.sketches.get_mut() {
            sketches.insert((version.sketch_and_id(), key.clone()), Arc::clone(&version));
        }
        self.guids.insert((version.guid.as_u128(), key), version);
    }

    fn remove(&mut self, key: &Key) {
        if let Some(version) = self.versions.remove(key) {
            self.unindex(key, &version);
        }
    }

    fn unindex(&mut self, key: &Key, version: &Version) {
        self.ids.remove(version);
        if let Some(sketches) = self.sketches.get_mut() {
            sketches.remove(&(version.sketch_and_id(), key.clone()));
        }
        self.guids.remove(&(version.guid.as_u128(), key.clone()));
        for (subject, number) in version.referenced_versions() {
            self.referrers.remove(&((subject.into(), number), key.clone()));
        }
    }
}
