//! Planted bugs, which verify that the simulator detects errors. Each one disables one correctness rule, for
//! example of replication, transactions or znodes. They are defined here because all crates with such rules
//! depend on this one.
//!
//! A bug can be planted only in a build with debug assertions, and no setting of the broker does it. In a
//! release build, [`Planted::has`] is `false` at compile time.

/// A deliberately disabled rule. The variants are grouped by subsystem, and the classification methods depend
/// on their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PlantedBug {
    /// A follower acknowledges records before it has synced them.
    AckBeforeSync,
    /// The high watermark is computed over the committed ISR, ignoring proposed members.
    HighWatermarkIgnoresPendingIsr,
    /// A new follower truncates to its high watermark (Kafka before KIP-101). The engine or the replica model
    /// triggers it, because the replica state machine does not do so by itself.
    TruncateToHighWatermark,
    /// A follower accepts batches from a former leader.
    StaleLeaderAccepted,
    /// The controller accepts an ISR change that was proposed for an outdated state.
    StaleIsrChangeAccepted,
    /// A replica joins the ISR as soon as it reaches the high watermark, which may be outdated on a new
    /// leader.
    IsrExpandedAtHighWatermark,
    /// Neither the leader nor the controller checks broker epochs, so a replica that has lost its disk keeps
    /// its status (KIP-903).
    BrokerEpochNotChecked,
    /// The leader counts its own records before they are synced.
    LeaderCountsUnsynced,
    /// The controller elects any replica as leader.
    UncleanElection,
    /// A follower acknowledges its durable end, even beyond the offset known to match the leader's log.
    AckBeyondMatch,
    /// A sync of records that have since been truncated is credited to the records that replaced them.
    StaleSyncAfterTruncation,
    /// A rejected ISR change is discarded, although a duplicate of it may still be accepted.
    RejectedIsrChangeDiscarded,
    /// A restarted replica follows the leader from stale metadata, although its log has a later epoch.
    RestartForgetsEpoch,
    /// A leader does not report its epoch before the first append in it, so consumers at the log end treat
    /// their positions as lost (KIP-320). Implemented in the simulator.
    EmptyEpochNotReported,
    /// The engine acknowledges a batch to the producer as soon as the leader has appended it.
    ProduceAckBeforeCommit,
    /// The engine sends frames that exceed the follower's limit.
    FrameTooLarge,
    /// The engine lets a coordinator serve requests without loading its partition.
    CoordinatorNotLoaded,
    /// A streams group grants a task that its previous owner has not revoked yet.
    TaskGrantedBeforeRevoked,
    /// A streams group grants a task that another member of the same process holds.
    TaskTwiceInProcess,
    /// A share consumer's acknowledgement is confirmed before it is durable.
    ShareAckBeforeDurable,
    /// A stale leader keeps its share partitions, and the coordinator accepts its writes.
    ShareWriterNotFenced,
    /// A new share-partition leader treats records that were acquired but not acknowledged as complete.
    ShareUnackedTreatedAsComplete,
    /// A share-partition state update omits the earlier updates, which compaction removes.
    ShareUpdateNotCumulative,
    /// A record is archived before its copy in the dead-letter topic is durable.
    ArchivedBeforeDeadLetter,
    /// Markers are sent before the transaction's outcome is committed.
    MarkerBeforePrepare,
    /// A transaction is completed as soon as one of its partitions has the marker.
    CompleteBeforeMarkers,
    /// A batch is appended although its transaction has ended since the coordinator verified it.
    StaleVerificationAccepted,
    /// The last stable offset passes a transaction whose marker is not committed.
    LsoPassesUncommittedMarker,
    /// A truncation that removes a marker does not reopen the transaction.
    TruncationForgetsTransactions,
    /// A checkpoint omits the open transactions.
    CheckpointForgetsTransactions,
    /// A read returns the aborted transactions of only one segment.
    AbortedSearchEndsEarly,
    /// Compaction removes a marker while records of its transaction remain.
    MarkerCleanedTooEarly,
    /// Compaction treats an aborted record as the latest of its key.
    AbortedRecordSupersedesKey,
    /// A partition accepts a marker from a fenced coordinator.
    FencedCoordinatorAccepted,
    /// A timed-out transaction is aborted without fencing its producer.
    TimeoutKeepsEpoch,
    /// A duplicate marker is rejected instead of acknowledged.
    DuplicateMarkerRejected,
    /// A new coordinator does not send the markers of transactions that its predecessor had prepared.
    PreparedNotResumed,
    /// Offsets of open transactions are visible before the commit.
    PendingOffsetsVisible,
    /// A transactional offset commit overrides a later one that was made before the transaction ended.
    OlderOffsetWins,
    /// A group coordinator ignores transaction markers while loading.
    LoadSkipsMarkers,
    /// A marker is acknowledged before it is committed.
    MarkerNotAwaited,
    /// A ZooKeeper client gets a response before the data that it wrote or read is committed.
    ZnodeResponseBeforeCommit,
    /// A client that changes a znode that it watches gets the response before the watch event.
    ResponseBeforeWatchEvent,
    /// A new leader does not give ZooKeeper sessions their whole timeout.
    SessionsNotRenewed,
    /// A session is reported as expired by a leader that may have been replaced.
    ExpiredWithoutCommit,
    /// A client that reconnects and restores its watches gets no events for the changes that it missed.
    MissedWatchEventsNotSent,
    /// A sequential znode is numbered by the current child count, instead of the number of children ever
    /// created.
    SequenceFromChildCount,
    /// The operations before the failed one in a `multi` take effect.
    MultiNotAtomic,
    /// Batches that are read from a segment are not checked against their checksums.
    ChecksumNotVerified,
    /// A repair leaves a gap where no replica responds, as if compaction had removed the records.
    UnavailableTreatedAsCompacted,
    /// A replica that has lost the end of its log stays an eligible leader.
    IncompleteStaysEligible,
    /// The controller trusts a broker whose data directory was restored from a backup.
    DiskRollbackNotDetected,
    /// The health check passes although replicas are out of sync.
    HealthIgnoresReplicas,
    /// A move to another directory switches to a copy that is not synced.
    MoveSwitchesBeforeSync,
    /// A move leaves the producer state behind.
    MoveForgetsProducers,
    /// A chunk has records of open transactions.
    UnstableRecordsUploaded,
    /// A chunk is added to the manifest although its upload has failed.
    AddedBeforeUploaded,
    /// The catalog accepts changes from a fenced writer.
    CatalogWriterNotFenced,
    /// Local retention deletes records that the manifest lacks.
    EvictedBeforeUpload,
    /// The local start is reported to consumers as the log start offset.
    EvictionMovesLogStart,
    /// A replica that starts at the tiered end gets no earlier producer state.
    ReplicaNotSeeded,
    /// The sweep treats an object that is about to be added as an orphan.
    SweepTakesCurrentWriter,
    /// The leader of a clone, or after an unclean election, does not compare its log with the catalog.
    UncleanLeaderSkipsCatalog,
    /// The local cleaner compacts a tiered log.
    TieredLogCompactedLocally,
    /// An object is deleted although a clone refers to it.
    CloneReferenceIgnored,
    /// An object is deleted although a restore point refers to it.
    RestorePointReferenceIgnored,
    /// A restore point captures the data logs before the committed consumer offsets.
    DataCapturedBeforeOffsets,
    /// While a restore point captures the logs, transaction coordinators hold back their markers but not
    /// their responses.
    OnlyMarkersPaused,
    /// A cluster continues to delete objects after another was restored from it.
    OldOwnerDeletes,
    /// A leader treats the offsets between an outdated manifest and its local start as deleted.
    CatalogGapTreatedAsDeleted,
    /// A cluster that was started from a copy of the disks does not check the leases in the bucket.
    ClusterCopyIgnoresLeases,
    /// Local retention deletes a segment without verifying its chunks.
    EvictedUnverified,
    /// The schema registry's log accepts a change that was decided on an outdated state.
    SchemaAppendUnchecked,
    /// A mirror copies the producer ids of transactions without translating them.
    ProducerIdsNotTranslated,
    /// A mirror continues to fetch without comparing its log with the source's.
    SourceLogNotVerified,
    /// A promotion ends at a cut after which the source may still accept writes.
    PromotedBeforeFinalCut,
    /// A mirror copies group offsets that exceed its high watermarks.
    CopiedOffsetsNotClamped,
    /// A failover leaves the copied transactions open.
    CopiedTransactionsLeftOpen,
    /// A consistent failover also aborts the transactions that its cut commits.
    CommittingTransactionsAborted,
    /// A mirror continues to copy a compacted partition although it may have missed tombstones.
    MissedTombstonesIgnored,
    /// A resync truncates a log without saving its suffix.
    SuffixNotSaved,
    /// A resync drops the whole chunk in which it truncates, if the leader has its records.
    KeptRecordsDroppedFromBucket,
}

impl PlantedBug {
    pub const ALL: [PlantedBug; 82] = [
        PlantedBug::AckBeforeSync,
        PlantedBug::HighWatermarkIgnoresPendingIsr,
        PlantedBug::TruncateToHighWatermark,
        PlantedBug::StaleLeaderAccepted,
        PlantedBug::StaleIsrChangeAccepted,
        PlantedBug::IsrExpandedAtHighWatermark,
        PlantedBug::BrokerEpochNotChecked,
        PlantedBug::LeaderCountsUnsynced,
        PlantedBug::UncleanElection,
        PlantedBug::AckBeyondMatch,
        PlantedBug::StaleSyncAfterTruncation,
        PlantedBug::RejectedIsrChangeDiscarded,
        PlantedBug::RestartForgetsEpoch,
        PlantedBug::EmptyEpochNotReported,
        PlantedBug::ProduceAckBeforeCommit,
        PlantedBug::FrameTooLarge,
        PlantedBug::CoordinatorNotLoaded,
        PlantedBug::TaskGrantedBeforeRevoked,
        PlantedBug::TaskTwiceInProcess,
        PlantedBug::ShareAckBeforeDurable,
        PlantedBug::ShareWriterNotFenced,
        PlantedBug::ShareUnackedTreatedAsComplete,
        PlantedBug::ShareUpdateNotCumulative,
        PlantedBug::ArchivedBeforeDeadLetter,
        PlantedBug::MarkerBeforePrepare,
        PlantedBug::CompleteBeforeMarkers,
        PlantedBug::StaleVerificationAccepted,
        PlantedBug::LsoPassesUncommittedMarker,
        PlantedBug::TruncationForgetsTransactions,
        PlantedBug::CheckpointForgetsTransactions,
        PlantedBug::AbortedSearchEndsEarly,
        PlantedBug::MarkerCleanedTooEarly,
        PlantedBug::AbortedRecordSupersedesKey,
        PlantedBug::FencedCoordinatorAccepted,
        PlantedBug::TimeoutKeepsEpoch,
        PlantedBug::DuplicateMarkerRejected,
        PlantedBug::PreparedNotResumed,
        PlantedBug::PendingOffsetsVisible,
        PlantedBug::OlderOffsetWins,
        PlantedBug::LoadSkipsMarkers,
        PlantedBug::MarkerNotAwaited,
        PlantedBug::ZnodeResponseBeforeCommit,
        PlantedBug::ResponseBeforeWatchEvent,
        PlantedBug::SessionsNotRenewed,
        PlantedBug::ExpiredWithoutCommit,
        PlantedBug::MissedWatchEventsNotSent,
        PlantedBug::SequenceFromChildCount,
        PlantedBug::MultiNotAtomic,
        PlantedBug::ChecksumNotVerified,
        PlantedBug::UnavailableTreatedAsCompacted,
        PlantedBug::IncompleteStaysEligible,
        PlantedBug::DiskRollbackNotDetected,
        PlantedBug::HealthIgnoresReplicas,
        PlantedBug::MoveSwitchesBeforeSync,
        PlantedBug::MoveForgetsProducers,
        PlantedBug::UnstableRecordsUploaded,
        PlantedBug::AddedBeforeUploaded,
        PlantedBug::CatalogWriterNotFenced,
        PlantedBug::EvictedBeforeUpload,
        PlantedBug::EvictionMovesLogStart,
        PlantedBug::ReplicaNotSeeded,
        PlantedBug::SweepTakesCurrentWriter,
        PlantedBug::UncleanLeaderSkipsCatalog,
        PlantedBug::TieredLogCompactedLocally,
        PlantedBug::CloneReferenceIgnored,
        PlantedBug::RestorePointReferenceIgnored,
        PlantedBug::DataCapturedBeforeOffsets,
        PlantedBug::OnlyMarkersPaused,
        PlantedBug::OldOwnerDeletes,
        PlantedBug::CatalogGapTreatedAsDeleted,
        PlantedBug::ClusterCopyIgnoresLeases,
        PlantedBug::EvictedUnverified,
        PlantedBug::SchemaAppendUnchecked,
        PlantedBug::ProducerIdsNotTranslated,
        PlantedBug::SourceLogNotVerified,
        PlantedBug::PromotedBeforeFinalCut,
        PlantedBug::CopiedOffsetsNotClamped,
        PlantedBug::CopiedTransactionsLeftOpen,
        PlantedBug::CommittingTransactionsAborted,
        PlantedBug::MissedTombstonesIgnored,
        PlantedBug::SuffixNotSaved,
        PlantedBug::KeptRecordsDroppedFromBucket,
    ];

    pub fn affects_replication(self) -> bool {
        self < PlantedBug::TaskGrantedBeforeRevoked
    }

    pub fn affects_streams(self) -> bool {
        matches!(self, PlantedBug::TaskGrantedBeforeRevoked | PlantedBug::TaskTwiceInProcess)
    }

    pub fn affects_share_groups(self) -> bool {
        (PlantedBug::ShareAckBeforeDurable..PlantedBug::MarkerBeforePrepare).contains(&self)
    }

    pub fn affects_znodes(self) -> bool {
        (PlantedBug::ZnodeResponseBeforeCommit..PlantedBug::ChecksumNotVerified).contains(&self)
    }

    /// Whether the bug is in repair, the health check or moves between directories.
    pub fn affects_repair(self) -> bool {
        (PlantedBug::ChecksumNotVerified..PlantedBug::UnstableRecordsUploaded).contains(&self)
    }

    pub fn affects_tiering(self) -> bool {
        (PlantedBug::UnstableRecordsUploaded..PlantedBug::SchemaAppendUnchecked).contains(&self)
    }

    pub fn affects_mirroring(self) -> bool {
        self > PlantedBug::SchemaAppendUnchecked
    }
}

/// At most one planted bug. Always empty in a real broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Planted {
    bug: Option<PlantedBug>,
}

impl Planted {
    /// Plants `bug`.
    ///
    /// # Panics
    /// In a build without debug assertions, where the bug would have no effect.
    pub fn bug(bug: PlantedBug) -> Self {
        let planted = Planted { bug: Some(bug) };
        assert!(planted.has(bug), "planted bugs need a build with debug assertions");
        planted
    }

    /// Whether `bug` is planted.
    #[inline]
    pub fn has(self, bug: PlantedBug) -> bool {
        cfg!(debug_assertions) && self.bug == Some(bug)
    }
}
