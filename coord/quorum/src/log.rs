//! The in-memory log that backs `raft`'s `Storage`: one snapshot and the entries after it.
//!
//! The metadata log is small: the snapshot is the cluster's metadata, and entries are dropped when the caller
//! takes a new snapshot.

use std::cell::Cell;

use bytes::Bytes;
use coord_base::types::BrokerId;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::journal::{self, EntryKind, JournalRecord, JournalSnapshot, LogEntry, RecoveredState};
use super::membership::Members;
use super::output::LogPosition;

/// Converts a node id to a `raft` id, which starts at 1.
pub(super) fn raft_id(id: BrokerId) -> u64 {
    u64::try_from(id.0).expect("a node's id is not negative") + 1
}

/// The inverse of [`raft_id`]; 0 maps to `BrokerId::NONE`.
pub(super) fn broker_id(raft_id: u64) -> BrokerId {
    match raft_id.checked_sub(1).map(i32::try_from) {
        Some(Ok(id)) => BrokerId(id),
        _ => BrokerId::NONE,
    }
}

pub(super) fn conf_state(members: &Members) -> ConfState {
    let ids = |list: &[BrokerId]| list.iter().map(|id| raft_id(*id)).collect::<Vec<_>>();
    ConfState::from((ids(&members.voters), ids(&members.learners)))
}

pub(super) fn members(conf_state: &ConfState) -> Members {
    let ids = |list: &[u64]| list.iter().map(|id| broker_id(*id)).collect();
    Members { voters: ids(conf_state.get_voters()), learners: ids(conf_state.get_learners()) }
}

pub(super) fn from_hard_state(state: &HardState) -> journal::HardState {
    journal::HardState { term: state.term, voted_for: broker_id(state.vote), commit: state.commit }
}

pub(super) fn to_raft_entry(entry: &LogEntry) -> Entry {
    let LogPosition { term, index } = entry.position;
    let mut raft_entry = Entry { term, index, ..Entry::default() };
    match entry.kind {
        EntryKind::Data => raft_entry.data = entry.data.clone(),
        // A membership change is stored in `context`, in this crate's encoding. This crate never reads
        // `raft`'s own encoding.
        EntryKind::MemberChange => {
            raft_entry.set_entry_type(EntryType::EntryConfChangeV2);
            raft_entry.context = entry.data.clone();
        }
    }
    raft_entry
}

pub(super) fn from_raft_entry(entry: &Entry) -> LogEntry {
    let position = LogPosition { term: entry.term, index: entry.index };
    match entry.get_entry_type() {
        EntryType::EntryNormal => LogEntry { position, kind: EntryKind::Data, data: entry.data.clone() },
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            LogEntry { position, kind: EntryKind::MemberChange, data: entry.context.clone() }
        }
    }
}

pub(super) fn to_raft_snapshot(snapshot: &JournalSnapshot) -> Snapshot {
    let mut raft_snapshot = Snapshot { data: snapshot.data.clone(), ..Snapshot::default() };
    let metadata = raft_snapshot.mut_metadata();
    metadata.index = snapshot.position.index;
    metadata.term = snapshot.position.term;
    metadata.set_conf_state(conf_state(&snapshot.members));
    raft_snapshot
}

pub(super) fn from_raft_snapshot(snapshot: &Snapshot) -> JournalSnapshot {
    let metadata = snapshot.get_metadata();
    JournalSnapshot {
        position: LogPosition { term: metadata.term, index: metadata.index },
        members: members(metadata.get_conf_state()),
        data: snapshot.data.clone(),
    }
}

#[derive(Debug)]
pub(super) struct Log {
    state: HardState,
    snapshot: JournalSnapshot,
    entries: Vec<Entry>,
    /// `raft` has requested a newer snapshot than the current one.
    wants_snapshot: Cell<bool>,
}

impl Log {
    pub(super) fn new(recovered: &RecoveredState) -> Self {
        let empty = JournalSnapshot {
            position: LogPosition { term: 0, index: 0 },
            members: Members::default(),
            data: Bytes::new(),
        };
        let snapshot = recovered.snapshot.clone().unwrap_or(empty);
        let entries: Vec<Entry> = recovered.entries.iter().map(to_raft_entry).collect();
        let hard_state = recovered.hard_state;
        let state = HardState {
            term: hard_state.term,
            vote: if hard_state.voted_for.is_some() { raft_id(hard_state.voted_for) } else { 0 },
            commit: hard_state.commit.min(snapshot.position.index + entries.len() as u64),
            ..HardState::default()
        };
        Log { state, snapshot, entries, wants_snapshot: Cell::new(false) }
    }

    pub(super) fn set_state(&mut self, state: HardState) {
        self.state = state;
    }

    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let retained_len =
            usize::try_from(first.index - self.snapshot.position.index - 1).expect("entries fit in memory");
        assert!(retained_len <= self.entries.len(), "an entry at {} leaves a gap", first.index);
        self.entries.truncate(retained_len);
        self.entries.extend_from_slice(entries);
    }

    /// Replaces the whole log with a snapshot received from another node.
    pub(super) fn restore(&mut self, snapshot: JournalSnapshot) {
        self.state.commit = self.state.commit.max(snapshot.position.index);
        self.entries.clear();
        self.snapshot = snapshot;
    }

    /// Replaces the entries that a local snapshot covers.
    pub(super) fn compact(&mut self, snapshot: JournalSnapshot) {
        let covered = snapshot.position.index - self.snapshot.position.index;
        self.entries.drain(..usize::try_from(covered).expect("entries fit in memory"));
        self.snapshot = snapshot;
    }

    /// Whether `raft` has requested a newer snapshot since the last call.
    pub(super) fn take_snapshot_request(&self) -> bool {
        self.wants_snapshot.take()
    }

    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.position.index
    }

    /// The whole state, as the records of a rewritten journal.
    pub(super) fn records(&self) -> Vec<JournalRecord> {
        let entries = self.entries.iter().map(|entry| JournalRecord::Entry(from_raft_entry(entry)));
        std::iter::once(JournalRecord::Snapshot(self.snapshot.clone()))
            .chain(entries)
            .chain([JournalRecord::HardState(from_hard_state(&self.state))])
            .collect()
    }

    fn last_entry_index(&self) -> u64 {
        self.snapshot.position.index + self.entries.len() as u64
    }

    fn entry_offset(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.snapshot.position.index + 1)?).ok()
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.state.clone(), conf_state(&self.snapshot.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let (Some(low), Some(high)) = (self.entry_offset(low), self.entry_offset(high)) else {
            return Err(StorageError::Compacted.into());
        };
        let requested = self.entries.get(low..high).ok_or(StorageError::Unavailable)?;
        let mut entries = requested.to_vec();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.snapshot.position.index {
            return Ok(self.snapshot.position.term);
        }
        let offset = self.entry_offset(index).ok_or(StorageError::Compacted)?;
        Ok(self.entries.get(offset).ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.snapshot.position.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_entry_index())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let Members { voters, learners } = &self.snapshot.members;
        // A node ignores a snapshot that does not list it as a member.
        let includes_receiver = voters.iter().chain(learners).any(|id| raft_id(*id) == to);
        if self.snapshot.position.index < request_index || !includes_receiver {
            self.wants_snapshot.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(to_raft_snapshot(&self.snapshot))
    }
}
