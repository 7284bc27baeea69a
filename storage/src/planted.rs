//! Bugs for the tests of the tests: each takes one rule out of replication, transactions or znodes, and a simulation that does not notice is worth nothing. They stand here because
//! everybody who has rules to leave out knows this crate.
//!
//! A bug can be planted only in a build with debug assertions, and no setting of the broker does it. In a release build,
//! [`Planted::has`] is `false` at compile time.

/// A rule that is left out. Those of replication come first, then those of streams and share groups, transactions, znodes, repair and moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PlantedBug {
    /// A follower acknowledges what it has not synced.
    AckBeforeSync,
    /// The high watermark is taken over the committed in-sync replicas, without those that are only proposed.
    CommitWithoutProposed,
    /// A new follower truncates to its high watermark (Kafka before KIP-101). For the shell around a replica to carry out: the core cannot.
    TruncateToHighWatermark,
    /// A follower takes batches of a leader that has been replaced.
    StaleLeaderAccepted,
    /// The controller takes in-sync replicas that were proposed for an earlier state.
    AlterWithoutCompareAndSet,
    /// A replica joins as soon as it has reached the high watermark, which a new leader does not know yet.
    JoinAtHighWatermark,
    /// Neither leader nor controller looks at a broker's epoch, so that a replica which has lost its disk counts as what it was (KIP-903).
    IncarnationNotChecked,
    /// The leader counts its own records before they are synced.
    LeaderCountsUnsynced,
    /// The controller makes any replica leader.
    UncleanElection,
    /// A follower acknowledges its synced end, proved equal to the leader's log or not.
    AckBeyondMatch,
    /// A sync of records that have been truncated since counts for those that took their place.
    SyncOfTruncatedCounts,
    /// A refused proposal is forgotten, though a copy of it may still be accepted.
    RefusedProposalForgotten,
    /// A replica that was restarted follows whomever old metadata names, though its log is of a later epoch.
    RestartForgetsEpoch,
    /// A leader does not know its epoch before something is appended in it, so that consumers at the end of the log take their positions for lost (KIP-320).
    /// For the shell around a replica to carry out.
    QuietEpochUnknown,
    /// The shell tells a producer that its batch is committed as soon as the leader has appended it.
    AnsweredBeforeCommit,
    /// The shell sends a follower larger frames than that one takes.
    FrameTooLarge,
    /// The shell lets a coordinator serve that has not loaded what its partition holds.
    LeadershipNotLoaded,
    /// A streams group grants a task that its previous owner has not revoked yet.
    TaskGrantedBeforeRevoked,
    /// A streams group grants a task that another member of the same process holds.
    TaskTwiceInProcess,
    /// An acknowledgement is confirmed before it is durable.
    ShareAckBeforeDurable,
    /// A stale leader keeps its share partitions, and the coordinator accepts its writes.
    ShareWriterNotFenced,
    /// A new leader takes records that were locked for finished.
    ShareHoleTakenForGap,
    /// An update lacks the earlier ones, which compaction removes.
    ShareUpdateNotCumulative,
    /// A record is archived although its dead letter is not durable.
    ArchivedBeforeDeadLetter,
    /// Partitions are told how a transaction ends before that is safe.
    MarkerBeforePrepare,
    /// A transaction counts as complete when the first of its partitions knows.
    CompleteBeforeMarkers,
    /// A batch is appended although its transaction has ended since the coordinator said yes.
    AdmissionNotChecked,
    /// The last stable offset passes a transaction whose marker is not committed.
    UnreplicatedMarkerCounts,
    /// A truncation that cuts off a marker does not open the transaction again.
    TruncationForgetsTransactions,
    /// A checkpoint does not say which transactions are open.
    CheckpointForgetsTransactions,
    /// Readers hear of the aborted transactions of one segment only.
    AbortedSearchEndsEarly,
    /// Compaction removes a marker while there are records of its transaction.
    MarkerCleanedTooEarly,
    /// Compaction takes an aborted record for the latest one of its key.
    AbortedKeysCount,
    /// A partition takes the marker of a coordinator that has been replaced.
    OldCoordinatorObeyed,
    /// A transaction that takes too long is aborted, and its producer not fenced.
    TimeoutKeepsEpoch,
    /// A marker that comes again is refused instead of being confirmed.
    RepeatedMarkerRefused,
    /// A new coordinator does not tell the partitions how transactions have ended that its predecessor had decided about.
    PreparedNotResumed,
    /// Offsets of open transactions count already.
    PendingOffsetsVisible,
    /// A transaction's offset counts although a later one was committed before the transaction ended.
    OlderOffsetWins,
    /// A coordinator of groups that loads does not hear how transactions have ended.
    LoadSkipsMarkers,
    /// A marker is confirmed before it is safe.
    MarkerNotAwaited,
    /// A client of ZooKeeper is answered before what it has written or read is safe.
    ZnodeAnsweredBeforeCommit,
    /// Who changes a znode that it watches hears the answer before the event.
    AnswerBeforeEvent,
    /// A new leader does not give sessions their whole timeout.
    SessionsNotRenewed,
    /// A session is called expired by a leader that may have been replaced.
    ExpiredWithoutCommit,
    /// A client that comes back with its watches is not told what has changed meanwhile.
    WatchesNotCompared,
    /// A sequential name counts the children that there are, not those that were ever created.
    NameByChildren,
    /// What comes before the failed operation of a `multi` takes effect.
    HalfMulti,
    /// Batches that are read from a segment are not checked against their checksums.
    ChecksumNotVerified,
    /// A repair leaves a gap where no replica answers, as if compaction had removed the records.
    UnavailableTakenForGap,
    /// A replica that has lost the end of its log stays an eligible leader.
    IncompleteStaysEligible,
    /// The controller trusts a broker whose data directory was restored from a backup.
    RestoreUnnoticed,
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
    /// The catalog takes the changes of a fenced writer.
    WriterNotChecked,
    /// Local retention deletes records that the manifest lacks.
    EvictedBeforeUpload,
    /// Consumers are told the local start as the log start offset.
    EvictionMovesLogStart,
    /// A replica that starts at the tiered end knows no earlier producers.
    ReplicaNotSeeded,
    /// The leader of a clone, or after an unclean election, does not compare its log with the catalog.
    UncleanLeaderSkipsOpen,
    /// The local cleaner compacts a tiered log.
    LocalCleanerOn,
    /// An object is deleted although a clone refers to it.
    CloneReferenceIgnored,
    /// An object is deleted although a restore point refers to it.
    PointReferenceIgnored,
    /// A restore point cuts the data before the committed offsets.
    DataCutBeforeOffsets,
    /// During the cuts, transaction coordinators hold back their markers but not their responses.
    OnlyCommitsPaused,
    /// A cluster goes on deleting objects after another was restored from it.
    OldOwnerDeletes,
    /// A leader takes the offsets between an outdated manifest and its local start for deleted.
    CatalogGapTakenForDeletion,
    /// A cluster that was started from a copy of the disks does not check the leases in the bucket.
    SnapshotDeletes,
    /// Local retention deletes a segment without looking at its chunks.
    EvictedUnverified,
    /// The schema registry's log accepts a change that was decided on an outdated state.
    SchemaAppendUnchecked,
}

impl PlantedBug {
    /// All of them.
    pub const ALL: [PlantedBug; 72] = [
        PlantedBug::AckBeforeSync,
        PlantedBug::CommitWithoutProposed,
        PlantedBug::TruncateToHighWatermark,
        PlantedBug::StaleLeaderAccepted,
        PlantedBug::AlterWithoutCompareAndSet,
        PlantedBug::JoinAtHighWatermark,
        PlantedBug::IncarnationNotChecked,
        PlantedBug::LeaderCountsUnsynced,
        PlantedBug::UncleanElection,
        PlantedBug::AckBeyondMatch,
        PlantedBug::SyncOfTruncatedCounts,
        PlantedBug::RefusedProposalForgotten,
        PlantedBug::RestartForgetsEpoch,
        PlantedBug::QuietEpochUnknown,
        PlantedBug::AnsweredBeforeCommit,
        PlantedBug::FrameTooLarge,
        PlantedBug::LeadershipNotLoaded,
        PlantedBug::TaskGrantedBeforeRevoked,
        PlantedBug::TaskTwiceInProcess,
        PlantedBug::ShareAckBeforeDurable,
        PlantedBug::ShareWriterNotFenced,
        PlantedBug::ShareHoleTakenForGap,
        PlantedBug::ShareUpdateNotCumulative,
        PlantedBug::ArchivedBeforeDeadLetter,
        PlantedBug::MarkerBeforePrepare,
        PlantedBug::CompleteBeforeMarkers,
        PlantedBug::AdmissionNotChecked,
        PlantedBug::UnreplicatedMarkerCounts,
        PlantedBug::TruncationForgetsTransactions,
        PlantedBug::CheckpointForgetsTransactions,
        PlantedBug::AbortedSearchEndsEarly,
        PlantedBug::MarkerCleanedTooEarly,
        PlantedBug::AbortedKeysCount,
        PlantedBug::OldCoordinatorObeyed,
        PlantedBug::TimeoutKeepsEpoch,
        PlantedBug::RepeatedMarkerRefused,
        PlantedBug::PreparedNotResumed,
        PlantedBug::PendingOffsetsVisible,
        PlantedBug::OlderOffsetWins,
        PlantedBug::LoadSkipsMarkers,
        PlantedBug::MarkerNotAwaited,
        PlantedBug::ZnodeAnsweredBeforeCommit,
        PlantedBug::AnswerBeforeEvent,
        PlantedBug::SessionsNotRenewed,
        PlantedBug::ExpiredWithoutCommit,
        PlantedBug::WatchesNotCompared,
        PlantedBug::NameByChildren,
        PlantedBug::HalfMulti,
        PlantedBug::ChecksumNotVerified,
        PlantedBug::UnavailableTakenForGap,
        PlantedBug::IncompleteStaysEligible,
        PlantedBug::RestoreUnnoticed,
        PlantedBug::HealthIgnoresReplicas,
        PlantedBug::MoveSwitchesBeforeSync,
        PlantedBug::MoveForgetsProducers,
        PlantedBug::UnstableRecordsUploaded,
        PlantedBug::AddedBeforeUploaded,
        PlantedBug::WriterNotChecked,
        PlantedBug::EvictedBeforeUpload,
        PlantedBug::EvictionMovesLogStart,
        PlantedBug::ReplicaNotSeeded,
        PlantedBug::UncleanLeaderSkipsOpen,
        PlantedBug::LocalCleanerOn,
        PlantedBug::CloneReferenceIgnored,
        PlantedBug::PointReferenceIgnored,
        PlantedBug::DataCutBeforeOffsets,
        PlantedBug::OnlyCommitsPaused,
        PlantedBug::OldOwnerDeletes,
        PlantedBug::CatalogGapTakenForDeletion,
        PlantedBug::SnapshotDeletes,
        PlantedBug::EvictedUnverified,
        PlantedBug::SchemaAppendUnchecked,
    ];

    /// Whether it is a rule of replication.
    pub fn is_of_replication(self) -> bool {
        self < PlantedBug::TaskGrantedBeforeRevoked
    }

    /// Whether it is a rule of streams groups.
    pub fn is_of_streams(self) -> bool {
        matches!(self, PlantedBug::TaskGrantedBeforeRevoked | PlantedBug::TaskTwiceInProcess)
    }

    /// Whether it is a rule of share groups.
    pub fn is_of_queues(self) -> bool {
        (PlantedBug::ShareAckBeforeDurable..PlantedBug::MarkerBeforePrepare).contains(&self)
    }

    /// Whether it is a rule of znodes.
    pub fn is_of_znodes(self) -> bool {
        (PlantedBug::ZnodeAnsweredBeforeCommit..PlantedBug::ChecksumNotVerified).contains(&self)
    }

    /// Whether it is a rule of repair, of the health check or of moves between directories.
    pub fn is_of_repair(self) -> bool {
        (PlantedBug::ChecksumNotVerified..PlantedBug::UnstableRecordsUploaded).contains(&self)
    }

    /// Whether it is a rule of tiered storage.
    pub fn is_of_tiering(self) -> bool {
        (PlantedBug::UnstableRecordsUploaded..PlantedBug::SchemaAppendUnchecked).contains(&self)
    }
}

/// At most one planted bug; none in a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Planted {
    bug: Option<PlantedBug>,
}

impl Planted {
    /// With this bug.
    ///
    /// # Panics
    /// In a build without debug assertions, where the bug would have no effect.
    pub fn bug(bug: PlantedBug) -> Self {
        let planted = Planted { bug: Some(bug) };
        assert!(planted.has(bug), "planted bugs need a build with debug assertions");
        planted
    }

    /// Whether it is this one.
    #[inline]
    pub fn has(self, bug: PlantedBug) -> bool {
        cfg!(debug_assertions) && self.bug == Some(bug)
    }
}
