//! What a shard tells of itself, in order: its process, and whoever checks, hear of it when its tasks have done what they can.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use coord::metadata::MetadataImage;
use coord::quorum::{CommittedEntry, LeaderChange, LogPosition};
use coord::replica::Role;
use coord::types::LeaderEpoch;
use protocol::ErrorCode;
use storage::disk::SimDisk;
use storage::{AbortedTransaction, Offset, PartitionLog, TopicIdPartition};

use super::content::{Content, StoredBatch};
use crate::message::{Address, Message};

/// A client's request: who has sent it, and its number.
pub type ClientRequest = (Address, u64);

/// Something that has happened.
#[derive(Debug)]
pub enum Event {
    /// Something has happened to the share group's records.
    Queue(crate::queues::Seen),
    /// A message is to be sent.
    Send(Address, Message),
    /// The store is open: what its logs hold.
    Opened(Vec<(TopicIdPartition, Content)>),
    /// A log has been made, with what it holds.
    Created(TopicIdPartition, Content),
    /// A log is about to be deleted.
    Deleted(TopicIdPartition),
    /// The node learned of a new leader or term of the quorum.
    QuorumLeader(LeaderChange),
    /// The node became the active controller.
    ControllerActivated,
    /// The node learned that an entry of the metadata log is committed.
    EntryCommitted(CommittedEntry),
    /// The node replaced its metadata log with the leader's snapshot.
    SnapshotRestored(LogPosition),
    /// The shard has applied the metadata log up to this index, which gave this image.
    Applied(u64, Rc<MetadataImage>),
    /// A delayed registration of an earlier process replaced this one's, so the process must restart.
    Replaced,
    /// A batch is in the journal's hands.
    Appended(TopicIdPartition, StoredBatch),
    /// Everything below is on disk.
    Durable(TopicIdPartition, Offset),
    /// Everything below an offset was compacted: what is left of it.
    Cleaned(TopicIdPartition, Content),
    /// The committed part of a repaired or moved log that is not compacted.
    Verified(TopicIdPartition, Content),
    /// A log is about to be cut: a crash leaves either of two logs.
    CutBegins(TopicIdPartition),
    /// A log has been cut, durably.
    Cut {
        /// Which.
        id: TopicIdPartition,
        /// It has dropped everything, and goes on here.
        restart_at: Option<Offset>,
        /// Its end was cut off here.
        truncate_to: Option<Offset>,
    },
    /// A replica shows everything below, in this epoch.
    HighWatermark(TopicIdPartition, LeaderEpoch, Offset),
    /// A replica has another role, in this epoch.
    Role(TopicIdPartition, LeaderEpoch, Role),
    /// What was to be read from an offset on.
    Read {
        /// Which log.
        id: TopicIdPartition,
        /// Who wants it.
        request: ClientRequest,
        /// From where on.
        from: Offset,
        /// How often the log had been cut when this was begun.
        cuts: u64,
        /// What was read.
        result: Result<Vec<StoredBatch>, ErrorCode>,
        /// Which transactions in it were aborted, if that was asked for.
        aborted: Option<Vec<AbortedTransaction>>,
    },
    /// The partition's coordinator cannot be loaded.
    NotLoaded(TopicIdPartition),
    /// Time was told, and retention looked after; or records were deleted.
    Trimmed,
    /// A client was told that the records below this offset are deleted.
    DeletionAcknowledged(TopicIdPartition, Offset),
    /// The process cannot go on.
    Failed(String),
    /// Something that must not happen.
    Broken(Option<TopicIdPartition>, String),
    /// For people who look at a partition.
    Note(TopicIdPartition, String),
    /// For the statistics.
    Count(&'static str),
}

impl Event {
    /// Has the oracle check what was read of a log below its high watermark.
    pub(super) fn committed_content(log: &PartitionLog<SimDisk>, content: Content) -> Self {
        match log.config().cleanup_compact {
            true => Event::Cleaned(log.id(), content),
            false => Event::Verified(log.id(), content),
        }
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct EventQueue(RefCell<VecDeque<Event>>);

/// Who adds to it holds it.
pub type Events = Rc<EventQueue>;

impl EventQueue {
    /// Something has happened.
    pub fn push(&self, event: Event) {
        self.0.borrow_mut().push_back(event);
    }

    /// The first thing that nobody has heard of.
    pub fn pop(&self) -> Option<Event> {
        self.0.borrow_mut().pop_front()
    }

    /// When the process ends, nobody hears what else did not work.
    pub fn drop_errors_of_a_failure(&self) {
        let mut events = self.0.borrow_mut();
        if events.iter().any(|event| matches!(event, Event::Failed(_) | Event::Replaced)) {
            events.retain(|event| !matches!(event, Event::Read { result: Err(_), .. } | Event::NotLoaded(_)));
        }
    }
}
