//! The events that a shard emits. The process and the oracle handle them in order, once all tasks are
//! blocked.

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

use super::content::{LogContent, StoredBatch};
use crate::message::{Address, Message};
use crate::mirroring::{Call, Target};

/// The sender and the correlation id of a client request.
pub(crate) type ClientRequest = (Address, u64);

#[derive(Debug)]
pub(crate) enum Event {
    /// A share partition delivered records, or handled an acknowledgement or a disconnect.
    Share(crate::queues::ShareEvent),
    /// An outgoing message.
    Send(Address, Message),
    /// An outgoing call to the other cluster.
    Call(Target, Call),
    /// The store has opened. Carries the recovered logs, until `Machine::next_event` takes them.
    Opened(Vec<(TopicIdPartition, LogContent)>),
    /// A log was created, restored from the bucket, or restarted at its tiered end. Carries its content.
    Created(TopicIdPartition, LogContent),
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
    /// The shard has applied the metadata log up to the given index. Carries the resulting image.
    Applied(u64, Rc<MetadataImage>),
    /// A delayed registration of an earlier incarnation replaced the current registration, so the process
    /// must restart.
    RegistrationReplaced,
    /// A batch was appended, but may not be durable yet.
    Appended(TopicIdPartition, StoredBatch),
    /// The durable end advanced to this offset.
    Durable(TopicIdPartition, Offset),
    /// A prefix of the log was compacted to this content.
    Compacted(TopicIdPartition, LogContent),
    /// The committed content of a repaired or moved log, for the oracle to check. Compacted logs use
    /// `Compacted` instead.
    CommittedContent(TopicIdPartition, LogContent),
    /// A truncation has started. A crash may leave the log in its old or its new state.
    TruncationStarted(TopicIdPartition),
    /// A truncation is durable.
    Truncated {
        id: TopicIdPartition,
        /// The log was emptied and restarted at this offset.
        restart_at: Option<Offset>,
        /// The log was truncated to this offset.
        truncate_to: Option<Offset>,
    },
    /// A replica's high watermark advanced in this leader epoch.
    HighWatermark(TopicIdPartition, LeaderEpoch, Offset),
    /// A replica's role changed in this leader epoch.
    Role(TopicIdPartition, LeaderEpoch, Role),
    /// A read for a consumer has completed.
    Read {
        id: TopicIdPartition,
        request: ClientRequest,
        /// The fetch offset.
        from: Offset,
        /// The log's truncation count when the read started.
        truncations: u64,
        result: Result<Vec<StoredBatch>, ErrorCode>,
        /// The aborted transactions in the range, if requested.
        aborted: Option<Vec<AbortedTransaction>>,
    },
    /// The partition's coordinator cannot be loaded.
    LoadFailed(TopicIdPartition),
    /// Maintenance or DeleteRecords has run, so log start offsets may have advanced.
    LogStartsMayHaveAdvanced,
    /// The leader of this epoch has acknowledged the deletion of the records below this offset.
    DeletionAcknowledged(TopicIdPartition, LeaderEpoch, Offset),
    /// A fatal error, after which the process exits.
    Failed(String),
    /// An invariant is violated.
    Violation(Option<TopicIdPartition>, String),
    /// A trace line about a partition.
    Note(TopicIdPartition, String),
    /// A trace line about the cluster.
    ClusterNote(String),
    /// Increments the named counter.
    Count(&'static str),
}

impl Event {
    /// The event that makes the oracle check a log's content below its high watermark.
    pub(super) fn committed_content(log: &PartitionLog<SimDisk>, content: LogContent) -> Self {
        match log.config().cleanup_compact {
            true => Event::Compacted(log.id(), content),
            false => Event::CommittedContent(log.id(), content),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct EventQueue(RefCell<VecDeque<Event>>);

pub(crate) type Events = Rc<EventQueue>;

impl EventQueue {
    pub(crate) fn push(&self, event: Event) {
        self.0.borrow_mut().push_back(event);
    }

    pub(crate) fn pop(&self) -> Option<Event> {
        self.0.borrow_mut().pop_front()
    }

    /// If the process is about to exit, drops the read and load errors caused by the same failure.
    pub(crate) fn drop_secondary_errors(&self) {
        let mut events = self.0.borrow_mut();
        if events.iter().any(|event| matches!(event, Event::Failed(_) | Event::RegistrationReplaced)) {
            events
                .retain(|event| !matches!(event, Event::Read { result: Err(_), .. } | Event::LoadFailed(_)));
        }
    }
}
