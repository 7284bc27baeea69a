//! The oracle, which records everything that brokers and clients observe and detects contradictions.
//!
//! The first contradiction becomes the run's [`Violation`]. Checks that need the state of the nodes are in
//! [`super::checks`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coord::metadata::{MetadataImage, MetadataRecord, decode_entry};
use coord::names::ZNODES_TOPIC;
use coord::quorum::{CommittedEntry, LogPosition};
use coord::types::{BrokerId, LeaderEpoch};
use storage::{AbortedTransaction, LogOffsets, Offset, PartitionId, TopicIdPartition};

use super::compaction::{CompactionModel, find_lost_marker};
use super::history::Rewind;
use super::history::{AcknowledgedBatch, History};
use super::message::TRANSACTIONS_TOPIC;
use super::mirroring::pending_truncation;
use super::ownership::GroupModel;
use super::shard::{LogContent, StoredBatch};
use super::streams::RunningTasks;
use super::transactions::{TransactionId, Transactions};
use super::znodes::ZnodeHistory;

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The affected partition, or `None` for the whole cluster.
    pub partition: Option<TopicIdPartition>,
    pub text: String,
}

#[derive(Debug)]
pub(crate) struct Oracle {
    histories: BTreeMap<TopicIdPartition, History>,
    /// The metadata after the latest entry that any node has reported as committed.
    pub committed_image: MetadataImage,
    committed_index: u64,
    entries: BTreeMap<u64, (u64, Bytes)>,
    quorum_leaders: BTreeMap<u64, BrokerId>,
    /// The partition owners and offsets of each group with several members, by group id.
    groups: BTreeMap<&'static str, GroupModel>,

    /// Set if the data topics are tiered.
    pub tiering: Option<super::tiering::TieringProfile>,
    /// Set if the run has two clusters.
    pub mirroring: Option<super::mirroring::MirrorModel>,
    /// The manifests that the catalogs have committed.
    pub manifests: super::tiering::Manifests,
    /// Set before the faults that may destroy committed records of internal topics. Afterwards, only the
    /// bucket's invariants, the health check and the recovery from those faults are checked.
    pub checks_only_bucket: bool,
    /// The idempotent producers that have stopped and have no unacknowledged batches.
    pub idle_producers: BTreeSet<i64>,
    pub transactions: Transactions,
    /// The deliveries to the share group.
    pub queues: super::queues::Deliveries,
    /// The tasks that the members of the streams group run.
    pub streams: RunningTasks,
    pub znodes: ZnodeHistory,
    pub schemas: super::schemas::SchemaHistory,
    /// The virtual time.
    pub now_us: u64,
    /// The partitions whose electable replicas must be checked, with the offset to start from.
    pub pending_checks: BTreeMap<TopicIdPartition, Offset>,
    /// The first violation.
    pub violation: Option<Violation>,
    /// Event counters, which show what a run has exercised.
    pub counts: BTreeMap<&'static str, u64>,
}

impl Oracle {
    /// Creates an oracle whose metadata log starts with an empty image at index 1.
    pub(crate) fn new() -> Self {
        Oracle {
            histories: BTreeMap::new(),
            committed_image: MetadataImage::new(),
            committed_index: 1,
            entries: BTreeMap::new(),
            quorum_leaders: BTreeMap::new(),
            groups: BTreeMap::new(),
            transactions: Transactions::default(),
            tiering: None,
            mirroring: None,
            idle_producers: BTreeSet::new(),
            manifests: Default::default(),
            checks_only_bucket: false,
            queues: Default::default(),
            streams: RunningTasks::default(),
            znodes: ZnodeHistory::default(),
            schemas: Default::default(),
            now_us: 0,
            pending_checks: BTreeMap::new(),
            violation: None,
            counts: BTreeMap::new(),
        }
    }

    /// Records a violation, unless one is already recorded or `checks_only_bucket` is set.
    pub(crate) fn fail(&mut self, partition: Option<TopicIdPartition>, text: impl Into<String>) {
        if !self.checks_only_bucket {
            self.violation.get_or_insert(Violation { partition, text: text.into() });
        }
    }

    /// Like `fail`, but also records the violation when `checks_only_bucket` is set.
    pub(crate) fn fail_unconditionally(&mut self, text: String) {
        self.violation.get_or_insert(Violation { partition: None, text });
    }

    /// Adds `by` to the named counter.
    pub(crate) fn count(&mut self, name: &'static str, by: u64) {
        *self.counts.entry(name).or_default() += by;
    }

    pub(crate) fn history(&self, id: TopicIdPartition) -> Option<&History> {
        self.histories.get(&id)
    }

    pub(crate) fn history_mut(&mut self, id: TopicIdPartition) -> &mut History {
        self.histories.entry(id).or_default()
    }

    /// Whether a replica may lack committed records because they are in the bucket.
    pub(crate) fn is_tiered(&self, id: TopicIdPartition) -> bool {
        let topic = self.committed_image.topic_by_id(id.topic_id);
        self.tiering.is_some() && topic.is_none_or(|topic| topic.is_tiered())
    }

    /// The partition that stores the znode tree.
    pub(crate) fn znodes_partition(&self) -> Option<TopicIdPartition> {
        Some(TopicIdPartition::new(self.committed_image.topic(ZNODES_TOPIC)?.id, PartitionId(0)))
    }

    // ---- the quorum

    /// Checks an entry of the metadata log that a node reports as committed, and applies it if it is new.
    pub(crate) fn on_entry_committed(&mut self, node: BrokerId, entry: &CommittedEntry) {
        let LogPosition { term, index } = entry.position;
        if let Some(recorded) = self.entries.get(&index) {
            if *recorded != (term, entry.data.clone()) {
                self.fail(
                    None,
                    format!("broker {node} has a different metadata entry at index {index} than others"),
                );
            }
            return;
        }
        if index != self.committed_index + 1 {
            self.fail(None, format!("broker {node} jumps to index {index} of the metadata"));
            return;
        }
        self.entries.insert(index, (term, entry.data.clone()));
        self.committed_index = index;
        if entry.data.is_empty() {
            return;
        }
        let records = decode_entry(&entry.data).expect("a committed entry is well-formed");
        for record in &records {
            if let Err(error) = self.committed_image.replay(record) {
                self.fail(None, error.to_string());
            }
            self.on_metadata_record(record);
        }
        if self.mirroring.is_some() {
            self.on_mirror_records(&records);
        }
    }

    fn on_metadata_record(&mut self, record: &MetadataRecord) {
        self.count("metadata records", 1);
        let MetadataRecord::PartitionChange { topic_id, partition, state } = record else { return };
        let id = TopicIdPartition::new(*topic_id, *partition);
        self.pending_checks.insert(id, Offset::ZERO);
        self.count("partition changes", 1);
        let is_leader_outside_isr = state.leader.is_some() && !state.in_sync_replicas.contains(&state.leader);
        let is_not_replica = |member: &BrokerId| !state.replicas.contains(member);
        if is_leader_outside_isr || state.in_sync_replicas.iter().any(is_not_replica) {
            self.fail(Some(id), format!("invalid partition state: {state:?}"));
        }
    }

    /// Checks the image of a node that has replayed the metadata log up to `index`.
    pub(crate) fn check_image(&mut self, node: BrokerId, index: u64, image: &MetadataImage) {
        if index == self.committed_index && *image != self.committed_image {
            self.fail(None, format!("broker {node} has a different image at index {index} than others"));
        }
    }

    /// Checks that a quorum term has only one leader.
    pub(crate) fn on_quorum_leader(&mut self, term: u64, leader: BrokerId) {
        let recorded = *self.quorum_leaders.entry(term).or_insert(leader);
        if recorded != leader {
            self.fail(None, format!("term {term} of the quorum has two leaders: {recorded} and {leader}"));
        }
    }

    /// The index of the latest entry that any node has reported as committed.
    pub(crate) fn committed_index(&self) -> u64 {
        self.committed_index
    }

    // ---- partitions

    /// Checks that a new leader is the only one of its epoch, and has all records committed in earlier
    /// epochs.
    pub(crate) fn on_partition_leader(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        leader: (BrokerId, i64),
        content: &LogContent,
    ) {
        self.count("partition leaders elected", 1);
        let history = self.histories.entry(id).or_default();
        let recorded = *history.leaders.entry(epoch).or_insert(leader);
        let missing = history.first_missing_before_epoch(epoch, content).map(|batch| batch.span);
        if recorded != leader {
            self.fail(Some(id), format!("epoch {epoch} has two leaders: {recorded:?} and {leader:?}"));
        }
        if let Some(span) = missing {
            self.fail(Some(id), format!("broker {} leads epoch {epoch} without {span:?}", leader.0));
        }
    }

    /// Checks and records the batches that a replica exposes below `high_watermark`. Those below `from` were
    /// checked earlier.
    pub(crate) fn on_high_watermark(
        &mut self,
        id: TopicIdPartition,
        (node, epoch): (BrokerId, LeaderEpoch),
        content: &LogContent,
        from: Offset,
        high_watermark: Offset,
    ) {
        let is_compacted = self
            .committed_image
            .topic_by_id(id.topic_id)
            .and_then(|topic| topic.configs.get(super::message::CLEANUP_POLICY))
            .is_some_and(|policy| policy == super::message::COMPACT);
        let is_at_local_start = self.is_tiered(id) && high_watermark <= content.start();
        let has_transaction_states = self
            .committed_image
            .topic_by_id(id.topic_id)
            .is_some_and(|topic| *topic.name == *TRANSACTIONS_TOPIC);
        let has_manifests = self
            .committed_image
            .topic(coord::names::REMOTE_LOGS_TOPIC)
            .is_some_and(|topic| topic.id == id.topic_id);
        let has_znodes = self.znodes_partition() == Some(id);
        let unsequenced: Vec<Offset> = (content.batches_from(from).iter())
            .filter(|batch| !self.has_current_producer(batch))
            .map(|batch| batch.span.base_offset)
            .collect();
        let history = self.histories.entry(id).or_default();
        let first_new = history.committed.len();
        if is_compacted && history.compaction.is_none() {
            history.compaction = Some(CompactionModel::default());
        }
        let mut problem = None;
        let exposed: Vec<&StoredBatch> = content
            .batches_from(from)
            .iter()
            .filter(|batch| batch.span.end_offset <= high_watermark)
            .collect();
        let exposed_end = exposed.last().map_or(from.max(content.start()), |batch| batch.span.end_offset);
        // After a restart, a leader's high watermark is its log start offset, which may be inside a batch.
        let is_at_log_start = high_watermark <= history.requested_log_start;
        let may_have_gaps = is_at_log_start || is_at_local_start || history.compaction.is_some();
        let is_misaligned = exposed_end != high_watermark && high_watermark > from && !may_have_gaps;
        if high_watermark > content.end() || is_misaligned {
            problem =
                Some(format!("broker {node}: high watermark {high_watermark} is not at a batch boundary"));
        }
        let mut added = 0;
        for batch in exposed {
            if batch.span.base_offset >= history.end() {
                if !unsequenced.contains(&batch.span.base_offset)
                    && let Err(text) = history.check_sequence(batch)
                {
                    problem = Some(format!("broker {node}: {text}"));
                }
                self.pending_checks
                    .entry(id)
                    .and_modify(|offset| *offset = (*offset).min(batch.span.base_offset))
                    .or_insert(batch.span.base_offset);
                if let Err(text) = self.transactions.on_committed(id, batch) {
                    problem = Some(text);
                }
                if has_transaction_states && let Err(text) = self.transactions.on_states_committed(batch) {
                    problem = Some(text);
                }
                let kept_end = |id| {
                    let truncation = pending_truncation(&self.committed_image, id)?;
                    (!truncation.restarts).then_some(truncation.stable_end)
                };
                if has_manifests && let Err(text) = self.manifests.on_committed(batch, kept_end) {
                    problem = Some(text);
                }
                if has_znodes && let Err(text) = self.znodes.on_committed(batch, self.now_us) {
                    problem = Some(text);
                }
                if let Some(compaction) = &mut history.compaction {
                    compaction.on_committed(batch);
                }
                history.committed.push(batch.clone());
                history.commit_epochs.push(epoch);
                history.committed_us.push(self.now_us);
                added += 1;
            } else if !history.contains(batch) {
                problem = Some(format!(
                    "broker {node} exposes {:?} where something else was committed",
                    batch.span
                ));
            }
        }
        self.count("batches committed", added);
        if self.mirroring.is_some() && added > 0 {
            self.observe_committed(id, first_new);
        }
        if let Some(text) = problem {
            self.fail(Some(id), text);
        }
    }

    /// Checks the batches that a replica has retained after compacting a prefix of its log.
    pub(crate) fn on_compacted(&mut self, id: TopicIdPartition, node: BrokerId, retained: &LogContent) {
        self.count("compactions", 1);
        self.pending_checks.insert(id, Offset::ZERO);
        let Some(history) = self.histories.get(&id) else { return };
        let expected = history.batches_from(retained.start()).iter();
        let expected: Vec<StoredBatch> =
            expected.take_while(|batch| batch.span.end_offset <= retained.end()).cloned().collect();
        let batches = retained.batches_from(retained.start());
        let missing =
            history.compaction.as_ref().and_then(|compaction| compaction.first_missing(&expected, batches));
        let problem = match (missing, find_lost_marker(&expected, batches)) {
            (Some(batch), _) => format!("compaction removes {:?}, which must be retained", batch.span),
            (_, Some(batch)) => {
                format!("compaction removes the marker of the transaction of {:?}", batch.span)
            }
            (None, None) => return,
        };
        self.fail(Some(id), format!("broker {node}: {problem}"));
    }

    /// Checks the content of a repaired or moved replica below its high watermark.
    pub(crate) fn check_committed_content(
        &mut self,
        id: TopicIdPartition,
        node: BrokerId,
        content: &LogContent,
    ) {
        let Some(history) = self.histories.get(&id) else { return };
        let missing = history.first_missing(content, Offset::ZERO).map(|batch| batch.span);
        if let Some(span) = missing.filter(|span| span.end_offset <= content.end()) {
            self.fail(Some(id), format!("broker {node} considers its log intact, but lacks {span:?}"));
        }
    }

    /// Checks the batches that a consumer fetched from `position`.
    pub(crate) fn check_fetch(&mut self, id: TopicIdPartition, position: Offset, batches: &[StoredBatch]) {
        let history = self.histories.entry(id).or_default();
        let expected = history.batches_from(position);
        let is_valid = match history.compaction.as_ref().zip(batches.last()) {
            Some((compaction, last)) => {
                let passed = &expected
                    [..expected.partition_point(|batch| batch.span.end_offset <= last.span.end_offset)];
                batches.iter().all(|batch| history.contains(batch))
                    && compaction.first_missing(passed, batches).is_none()
            }
            None => {
                // A read may skip a mirror's placeholders.
                let has_content = |batch: &&StoredBatch| !batch.view().is_placeholder();
                let mut expected = expected.iter().filter(has_content);
                batches.iter().filter(has_content).all(|batch| expected.next() == Some(batch))
            }
        };
        // A leader may have responded before it learned of a rewind.
        let is_outdated =
            |rewind: &Rewind| batches.iter().all(|batch| batch.span.leader_epoch < rewind.epoch);
        let is_valid = is_valid || history.rewinds.iter().any(is_outdated);
        self.count("batches read", batches.len() as u64);
        if !is_valid {
            let spans: Vec<_> = batches.iter().map(|batch| batch.span).collect();
            self.fail(
                Some(id),
                format!("a consumer at {position} reads {spans:?}, which is not what is committed there"),
            );
        }
    }

    /// Checks the batches and aborted transactions that a `read_committed` consumer fetched.
    pub(crate) fn check_committed_fetch(
        &mut self,
        id: TopicIdPartition,
        position: Offset,
        batches: &[StoredBatch],
        aborted: &[AbortedTransaction],
    ) {
        self.check_fetch(id, position, batches);
        self.count("aborted transactions fetched", aborted.len() as u64);
        // A follower that has yet to truncate knows other outcomes than the history.
        let mut rewinds = self.histories.get(&id).into_iter().flat_map(|history| &history.rewinds);
        let is_outdated = rewinds.any(|rewind| batches.iter().any(|batch| rewind.discards(batch)));
        if !is_outdated && let Err(text) = self.transactions.check_delivery(id, batches, aborted) {
            self.fail(Some(id), format!("fetch at {position}: {text}"));
        }
    }

    /// Checks that a replica's last stable offset is the start of the first open transaction, or else its
    /// high watermark.
    pub(crate) fn check_last_stable_offset(
        &mut self,
        id: TopicIdPartition,
        node: BrokerId,
        offsets: &LogOffsets,
        content: &LogContent,
    ) {
        let LogOffsets { high_watermark, last_stable_offset, log_start_offset, .. } = *offsets;
        let expected = self.transactions.last_stable_offset(id, high_watermark);
        // A replica that was added after a transaction's first records were deleted sees only the rest of it,
        // if any.
        let expected = expected.filter(|offset| *offset >= log_start_offset);
        // The same applies if its leader has compacted those records away.
        let has_start = |start| {
            content
                .batches_from(start)
                .first()
                .is_some_and(|first| first.span.base_offset == start && first.view().is_transactional())
        };
        if expected.is_some_and(|expected| {
            last_stable_offset < expected || last_stable_offset > expected && has_start(expected)
        }) {
            let text = format!(
                "broker {node}: the last stable offset is {last_stable_offset} instead of {expected:?}; {high_watermark} is committed"
            );
            self.fail(Some(id), text);
        }
    }

    /// The highest offset for DeleteRecords. Each non-transactional producer's last acknowledged batch must
    /// remain, so that its next sequence number can be validated.
    pub(crate) fn max_deletable_offset(&self, id: TopicIdPartition) -> Offset {
        let oldest = self.histories.get(&id).and_then(|history| history.last_acknowledged.values().min());
        oldest.copied().unwrap_or(Offset::ZERO)
    }

    /// Records a request to delete the records below `before`.
    pub(crate) fn on_delete_requested(&mut self, id: TopicIdPartition, before: Offset) {
        let requested_log_start = &mut self.histories.entry(id).or_default().requested_log_start;
        *requested_log_start = before.max(*requested_log_start);
        self.count("record deletions requested", 1);
    }

    /// Records the acknowledged deletion of the records below `before`.
    pub(crate) fn on_delete_acknowledged(&mut self, id: TopicIdPartition, before: Offset) {
        let start = &mut self.histories.entry(id).or_default().acknowledged_log_start;
        *start = before.max(*start);
        self.pending_checks.insert(id, Offset::ZERO);
        self.count("record deletions acknowledged", 1);
    }

    /// Checks that a replica's log start offset has not passed the requested deletions, unless the partition
    /// is tiered.
    pub(crate) fn check_log_start(&mut self, id: TopicIdPartition, node: BrokerId, start: Offset) {
        let requested_log_start =
            self.histories.get(&id).map_or(Offset::ZERO, |history| history.requested_log_start);
        if start > requested_log_start && !self.is_tiered(id) {
            let text = format!(
                "broker {node}: the log begins at {start}, but only records below {requested_log_start} may be deleted"
            );
            self.fail(Some(id), text);
        }
    }

    /// Checks an OffsetForLeaderEpoch response. An unknown epoch, or an end offset below the position, would
    /// make the consumer detect a truncation.
    pub(crate) fn check_epoch_end(
        &mut self,
        id: TopicIdPartition,
        (position, epoch): (Offset, LeaderEpoch),
        leader_epoch: LeaderEpoch,
        end: Option<(LeaderEpoch, Offset)>,
    ) {
        self.count("positions validated", 1);
        if end.is_none_or(|(_, end)| end < position) {
            let text = format!(
                "a consumer at {position} requests the end offset of epoch {epoch} from the leader of epoch {leader_epoch}, receives {end:?}, and detects a truncation"
            );
            self.fail(Some(id), text);
        }
    }

    /// Checks that an out-of-range error is explained by a deletion of records.
    pub(crate) fn check_out_of_range(&mut self, id: TopicIdPartition, position: Offset, start: Offset) {
        let history = self.histories.entry(id).or_default();
        let requested_log_start = history.requested_log_start;
        // Chunks omit the placeholders with which a mirror fills gaps.
        let mut skipped = history
            .batches_from(requested_log_start)
            .iter()
            .take_while(|batch| batch.span.base_offset < start);
        let skips_records = start > requested_log_start
            && (start > history.end() || skipped.any(|batch| !batch.view().is_placeholder()));
        self.count("positions out of range", 1);
        if position >= start || skips_records {
            let text = format!(
                "a consumer at {position} is out of range with log start {start}; only records below {requested_log_start} may be deleted"
            );
            self.fail(Some(id), text);
        }
    }

    /// Checks that an acknowledged batch is committed at the offset that its producer received.
    pub(crate) fn on_acknowledged(
        &mut self,
        id: TopicIdPartition,
        base_offset: Offset,
        sequence: (i64, i32),
        times_us: (u64, u64),
    ) {
        let history = self.histories.entry(id).or_default();
        let found = history.batches_from(base_offset).first();
        let is_committed = found.is_some_and(|batch| {
            let view = batch.view();
            batch.span.base_offset == base_offset && (view.producer_id(), view.base_sequence()) == sequence
        });
        let (invoked_us, returned_us) = times_us;
        let last = history.last_acknowledged.entry(sequence.0).or_default();
        *last = base_offset.max(*last);
        history.acknowledged.push(AcknowledgedBatch { invoked_us, returned_us, base_offset });
        self.count("batches acknowledged", 1);
        if !is_committed {
            let (producer, number) = sequence;
            self.fail(
                Some(id),
                format!("sequence {number} of producer {producer} is acknowledged at {base_offset}, and not committed there"),
            );
        }
    }

    // ---- groups, transactions and final checks

    fn group(&mut self, group: &'static str) -> &mut GroupModel {
        self.groups.entry(group).or_default()
    }

    /// Replaces a member's partitions, and checks that no other member owns them.
    pub(crate) fn set_owned(
        &mut self,
        group: &'static str,
        member: usize,
        partitions: &BTreeSet<TopicIdPartition>,
    ) {
        if let Err((id, text)) = self.group(group).set_owned(member, partitions) {
            self.fail(Some(id), format!("{group}: {text}"));
        }
    }

    /// How many partitions have an owner in a group.
    pub(crate) fn owned_partition_count(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, GroupModel::owned_partition_count)
    }

    /// Allocates the next offset for the partition's owner to commit.
    pub(crate) fn offset_to_commit(&mut self, group: &'static str, id: TopicIdPartition) -> i64 {
        self.group(group).offset_to_commit(id)
    }

    /// Records an acknowledged offset commit of the partition's owner.
    pub(crate) fn on_offset_committed(&mut self, group: &'static str, id: TopicIdPartition, offset: i64) {
        self.group(group).on_offset_committed(id, offset);
        self.count("offsets committed by owners", 1);
    }

    /// Checks the offset that the partition's owner fetched.
    pub(crate) fn check_fetched_offset(&mut self, group: &'static str, id: TopicIdPartition, found: i64) {
        if let Err(text) = self.group(group).check_fetched_offset(id, found) {
            self.fail(Some(id), format!("{group}: {text}"));
        }
    }

    /// Checks the input position that a transactor fetched.
    pub(crate) fn check_position(&mut self, transactor: u32, history_len: usize, found: i64) {
        if let Err(text) = self.transactions.check_position(transactor, history_len, found) {
            self.fail(None, text);
        }
    }

    /// Checks and records an acknowledged transactional batch.
    pub(crate) fn on_transactional_write(
        &mut self,
        transaction: TransactionId,
        id: TopicIdPartition,
        offset: Offset,
        sequence: (i64, i32),
        times_us: (u64, u64),
    ) {
        self.on_acknowledged(id, offset, sequence, times_us);
        // A transactional producer does not need its last batch to be retained.
        self.histories.entry(id).or_default().last_acknowledged.remove(&sequence.0);
        self.transactions.on_written(transaction, id, offset);
    }

    /// Checks the outcome of a transaction that was reported to its producer.
    pub(crate) fn on_transaction_ended(&mut self, transaction: TransactionId, is_committed: bool) {
        self.count(if is_committed { "transactions committed" } else { "transactions aborted" }, 1);
        if let Err(text) = self.transactions.on_outcome_reported(transaction, is_committed) {
            self.fail(None, text);
        }
    }

    /// Checks at the end of a run that, for each transaction reported as committed, every acknowledged batch
    /// has a commit marker.
    pub(crate) fn check_transactions(&mut self) {
        if let Err((id, text)) = self.transactions.check() {
            self.fail(Some(id), text);
        }
    }

    /// Checks at the end of a run that each partition is linearizable: a batch created after another was
    /// acknowledged has a higher offset.
    pub(crate) fn check_linearizable(&mut self) {
        let mut problem = None;
        for (id, history) in &self.histories {
            let mut by_begin: Vec<&AcknowledgedBatch> = history.acknowledged.iter().collect();
            let mut by_end = by_begin.clone();
            by_begin.sort_by_key(|operation| operation.invoked_us);
            by_end.sort_by_key(|operation| operation.returned_us);
            let (mut done, mut last) = (0, Offset(-1));
            for operation in by_begin {
                while by_end.get(done).is_some_and(|earlier| earlier.returned_us < operation.invoked_us) {
                    last = last.max(by_end[done].base_offset);
                    done += 1;
                }
                if operation.base_offset <= last {
                    problem =
                        Some((*id, format!("{operation:?} precedes {last}, which was acknowledged earlier")));
                }
            }
            let distinct: BTreeSet<Offset> =
                history.acknowledged.iter().map(|operation| operation.base_offset).collect();
            if distinct.len() != history.acknowledged.len() {
                problem = Some((*id, "two batches were acknowledged at one offset".to_owned()));
            }
        }
        if let Some((id, text)) = problem {
            self.fail(Some(id), text);
        }
    }
}
