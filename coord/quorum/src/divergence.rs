//! Detects a leader that lacks entries which this node has committed.
//!
//! Raft rules that out as long as no voter loses state. A voter that is rolled back to a backup has lost
//! state, and can then elect a leader together with a lagging voter. The `raft` crate assumes that committed
//! entries match, and would acknowledge them without comparing.

use std::cmp::Ordering;

use coord_base::splitmix::mix;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{GetEntriesContext, RaftLog};

use super::log::{Log, from_raft_entry};
use super::output::LogPosition;

/// An index at which the sender of `message`, a leader of this node's term or a later one, contradicts `log`.
pub(super) fn find_conflict(log: &RaftLog<Log>, message: &Message) -> Option<u64> {
    let conflict =
        |term: u64, index: u64| conflicts_with_committed(log, LogPosition { term, index }).then_some(index);
    // A rolled-back voter can also vote twice in one term, so equal positions do not prove equal entries.
    let differs = |remote: &Entry| {
        let local = entry_at(log, remote.index).filter(|local| local.term == remote.term)?;
        (from_raft_entry(&local) != from_raft_entry(remote)).then_some(local.index)
    };
    match message.get_msg_type() {
        MessageType::MsgHeartbeat => conflict(message.commit_term, message.commit),
        MessageType::MsgSnapshot => {
            let snapshot = message.get_snapshot().get_metadata();
            conflict(snapshot.term, snapshot.index)
        }
        MessageType::MsgAppend => {
            let previous_differs = || {
                let remote = LastNonEmptyEntry::decode(&message.context)?;
                let is_comparable = log.match_term(message.index, message.log_term);
                (is_comparable && LastNonEmptyEntry::find(log, message.index).contradicts(remote))
                    .then_some(message.index)
            };
            let entry_conflict = |entry: &Entry| conflict(entry.term, entry.index).or_else(|| differs(entry));
            conflict(message.log_term, message.index)
                .or_else(previous_differs)
                .or_else(|| message.get_entries().iter().find_map(entry_conflict))
        }
        _ => None,
    }
}

/// Whether a log with an entry at `remote` cannot also hold all entries that `log` has committed.
pub(super) fn conflicts_with_committed(log: &RaftLog<Log>, remote: LogPosition) -> bool {
    let snapshot_index = log.first_index() - 1;
    let local_term = log.term(remote.index.clamp(snapshot_index, log.committed)).unwrap_or(0);
    match remote.index {
        _ if remote.term == 0 || local_term == 0 => false,
        // Terms never decrease within a log.
        index if index < snapshot_index => remote.term > local_term,
        index if index > log.committed => remote.term < local_term,
        _ => remote.term != local_term,
    }
}

/// The last index that an append or a snapshot covers. A follower acknowledges no more than it was able to
/// compare.
pub(super) fn last_sent_index(message: &Message) -> Option<u64> {
    match message.get_msg_type() {
        MessageType::MsgAppend => Some(message.index + message.get_entries().len() as u64),
        MessageType::MsgSnapshot => Some(message.get_snapshot().get_metadata().index),
        _ => None,
    }
}

/// Whether a leader's message without a conflict shows that the leader has all entries that `log` has
/// committed.
pub(super) fn covers_committed(log: &RaftLog<Log>, message: &Message) -> bool {
    match message.get_msg_type() {
        MessageType::MsgHeartbeat => message.commit >= log.committed,
        MessageType::MsgAppend if !log.match_term(message.index, message.log_term) => false,
        _ => last_sent_index(message).is_some_and(|end| end >= log.committed),
    }
}

/// Adds the fields that [`find_conflict`] compares to a leader's message.
pub(super) fn add_verification_fields(log: &RaftLog<Log>, message: &mut Message) {
    match message.get_msg_type() {
        MessageType::MsgHeartbeat => message.commit_term = log.term(message.commit).unwrap_or(0),
        MessageType::MsgAppend => {
            message.context = LastNonEmptyEntry::find(log, message.index).encode().into()
        }
        _ => {}
    }
}

fn entry_at(log: &RaftLog<Log>, index: u64) -> Option<Entry> {
    if !(log.first_index()..=log.last_index()).contains(&index) {
        return None;
    }
    log.slice(index, index + 1, None, GetEntriesContext::empty(false)).ok()?.pop()
}

/// The last non-empty entry at or before some index. Empty entries are the same in every history.
#[derive(Debug, Clone, Copy)]
struct LastNonEmptyEntry {
    index: u64,
    /// `None` if the search reached the snapshot. The checksum algorithm is part of the protocol between
    /// nodes.
    checksum: Option<u64>,
}

impl LastNonEmptyEntry {
    fn find(log: &RaftLog<Log>, mut index: u64) -> LastNonEmptyEntry {
        while let Some(entry) = entry_at(log, index) {
            let data = from_raft_entry(&entry).data;
            if !data.is_empty() {
                let word = |bytes: &[u8]| bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
                let checksum = data.chunks(8).fold(data.len() as u64, |sum, bytes| mix(sum ^ word(bytes)));
                return LastNonEmptyEntry { index, checksum: Some(checksum) };
            }
            index -= 1;
        }
        LastNonEmptyEntry { index, checksum: None }
    }

    /// Whether two searches from the same index were made in different histories.
    fn contradicts(self, other: LastNonEmptyEntry) -> bool {
        match self.index.cmp(&other.index) {
            Ordering::Greater => self.checksum.is_some(),
            Ordering::Less => other.checksum.is_some(),
            Ordering::Equal => {
                self.checksum.zip(other.checksum).is_some_and(|(local, remote)| local != remote)
            }
        }
    }

    fn encode(self) -> Vec<u8> {
        std::iter::once(self.index).chain(self.checksum).flat_map(u64::to_be_bytes).collect()
    }

    /// `None` for the empty context of releases before 0.4.0.
    fn decode(context: &[u8]) -> Option<LastNonEmptyEntry> {
        let (index, checksum) = context.split_first_chunk()?;
        Some(LastNonEmptyEntry {
            index: u64::from_be_bytes(*index),
            checksum: checksum.try_into().ok().map(u64::from_be_bytes),
        })
    }
}
