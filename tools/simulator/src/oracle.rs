//! Knows everything that anybody was ever told, and says when two things do not go together.
//!
//! The first contradiction is kept as the run's [`Violation`]; what is checked where nodes have to be looked at is in [`super::checks`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coord::metadata::{MetadataImage, MetadataRecord, decode_entry};
use coord::names::ZNODES_TOPIC;
use coord::quorum::{CommittedEntry, LogPosition};
use coord::types::{BrokerId, LeaderEpoch};
use storage::{AbortedTransaction, LogOffsets, Offset, PartitionId, TopicIdPartition};

use super::cleaning::{Cleaning, without_marker};
use super::history::{Acknowledged, History};
use super::message::TRANSACTIONS_TOPIC;
use super::shard::{Content, StoredBatch};
use super::sharing::Sharing;
use super::streams::RunningTasks;
use super::transactions::{TransactionId, Transactions};
use super::znodes::ZnodeHistory;

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Of which partition; `None` if it concerns the cluster.
    pub partition: Option<TopicIdPartition>,
    /// What is wrong.
    pub text: String,
}

/// See the module.
#[derive(Debug)]
pub struct Oracle {
    histories: BTreeMap<TopicIdPartition, History>,
    /// The metadata after the last entry that anybody knows to be committed.
    pub truth: MetadataImage,
    truth_index: u64,
    entries: BTreeMap<u64, (u64, Bytes)>,
    quorum_leaders: BTreeMap<u64, BrokerId>,
    /// The groups whose members share the partitions, by name.
    groups: BTreeMap<&'static str, Sharing>,

    /// Set if the other topics are tiered.
    pub tiering: Option<super::tiering::Variant>,
    /// What the catalogs have committed.
    pub manifests: super::tiering::Manifests,
    /// Set once an accident has lost committed records of internal topics.
    pub judges_only_bucket: bool,
    /// The idempotent producers that have ended.
    pub quiet_producers: BTreeSet<i64>,
    /// What is known of transactions.
    pub transactions: Transactions,
    /// What the share group has consumed.
    pub queues: super::queues::Deliveries,
    /// What the members of the streams group run.
    pub streams: RunningTasks,
    /// What is known of the tree of znodes.
    pub znodes: ZnodeHistory,
    /// What the schema registry has acknowledged.
    pub schemas: super::schemas::SchemaHistory,
    /// The virtual time.
    pub now_us: u64,
    /// Partitions whose candidates have to be looked at, and from which offset on.
    pub due: BTreeMap<TopicIdPartition, Offset>,
    /// The first thing that was wrong.
    pub violation: Option<Violation>,
    /// What has happened, how often: a run in which nothing happens proves nothing.
    pub counts: BTreeMap<&'static str, u64>,
}

impl Oracle {
    /// Before anything has happened; the quorum's journals begin with an empty image at index 1.
    pub fn new() -> Self {
        Oracle {
            histories: BTreeMap::new(),
            truth: MetadataImage::new(),
            truth_index: 1,
            entries: BTreeMap::new(),
            quorum_leaders: BTreeMap::new(),
            groups: BTreeMap::new(),
            transactions: Transactions::default(),
            tiering: None,
            quiet_producers: BTreeSet::new(),
            manifests: Default::default(),
            judges_only_bucket: false,
            queues: Default::default(),
            streams: RunningTasks::default(),
            znodes: ZnodeHistory::default(),
            schemas: Default::default(),
            now_us: 0,
            due: BTreeMap::new(),
            violation: None,
            counts: BTreeMap::new(),
        }
    }

    /// Notes that something is wrong, unless something has been before.
    pub fn fail(&mut self, partition: Option<TopicIdPartition>, text: impl Into<String>) {
        if !self.judges_only_bucket {
            self.violation.get_or_insert(Violation { partition, text: text.into() });
        }
    }

    /// The same for what must hold also after an accident.
    pub fn fail_bucket(&mut self, text: String) {
        self.violation.get_or_insert(Violation { partition: None, text });
    }

    /// Counts an event.
    pub fn count(&mut self, what: &'static str, by: u64) {
        *self.counts.entry(what).or_default() += by;
    }

    /// What is known of a partition.
    pub fn history(&self, id: TopicIdPartition) -> Option<&History> {
        self.histories.get(&id)
    }

    /// Whether a replica may lack committed records because they are in the bucket.
    pub fn is_tiered(&self, id: TopicIdPartition) -> bool {
        self.tiering.is_some() && !is_internal(&self.truth, id)
    }

    /// The partition that has the tree of znodes.
    pub fn znodes_partition(&self) -> Option<TopicIdPartition> {
        Some(TopicIdPartition::new(self.truth.topic(ZNODES_TOPIC)?.id, PartitionId(0)))
    }

    // ---- the quorum

    /// A node takes an entry of the quorum's log for committed.
    pub fn entry_committed(&mut self, node: BrokerId, entry: &CommittedEntry) {
        let LogPosition { term, index } = entry.position;
        if let Some(known) = self.entries.get(&index) {
            if *known != (term, entry.data.clone()) {
                self.fail(
                    None,
                    format!("broker {node} has another metadata entry at index {index} than others"),
                );
            }
            return;
        }
        if index != self.truth_index + 1 {
            self.fail(None, format!("broker {node} jumps to index {index} of the metadata"));
            return;
        }
        self.entries.insert(index, (term, entry.data.clone()));
        self.truth_index = index;
        if entry.data.is_empty() {
            return;
        }
        let records = decode_entry(&entry.data).expect("entries are encoded here");
        for record in &records {
            if let Err(error) = self.truth.replay(record) {
                self.fail(None, error.to_string());
            }
            self.metadata_changed(record);
        }
    }

    fn metadata_changed(&mut self, record: &MetadataRecord) {
        self.count("metadata records", 1);
        let MetadataRecord::PartitionChange { topic_id, partition, state } = record else { return };
        let id = TopicIdPartition::new(*topic_id, *partition);
        self.due.insert(id, Offset::ZERO);
        self.count("partition changes", 1);
        let leads_out_of_sync = state.leader.is_some() && !state.in_sync_replicas.contains(&state.leader);
        let is_strange = |member: &BrokerId| !state.replicas.contains(member);
        if leads_out_of_sync || state.in_sync_replicas.iter().any(is_strange) {
            self.fail(Some(id), format!("a state that cannot be: {state:?}"));
        }
    }

    /// A node has replayed everything up to `index`.
    pub fn image_at(&mut self, node: BrokerId, index: u64, image: &MetadataImage) {
        if index == self.truth_index && *image != self.truth {
            self.fail(None, format!("broker {node} has another image at index {index} than others"));
        }
    }

    /// A node knows a leader of the quorum.
    pub fn quorum_leads(&mut self, term: u64, leader: BrokerId) {
        let known = *self.quorum_leaders.entry(term).or_insert(leader);
        if known != leader {
            self.fail(None, format!("term {term} of the quorum has two leaders: {known} and {leader}"));
        }
    }

    /// The index of the last entry that anybody knows to be committed.
    pub fn truth_index(&self) -> u64 {
        self.truth_index
    }

    // ---- partitions

    /// A process leads a partition: alone in its epoch, and with everything that was ever committed.
    pub fn leads(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        leader: (BrokerId, i64),
        content: &Content,
    ) {
        self.count("leaderships", 1);
        let history = self.histories.entry(id).or_default();
        let known = *history.leaders.entry(epoch).or_insert(leader);
        let lacking = history.lacking_in(epoch, content).map(|batch| batch.span);
        if known != leader {
            self.fail(Some(id), format!("epoch {epoch} has two leaders: {known:?} and {leader:?}"));
        }
        if let Some(span) = lacking {
            self.fail(Some(id), format!("broker {} leads epoch {epoch} without {span:?}", leader.0));
        }
    }

    /// A replica shows everything below `high_watermark`; what is below `from` it has shown before.
    pub fn shown(
        &mut self,
        id: TopicIdPartition,
        (node, epoch): (BrokerId, LeaderEpoch),
        content: &Content,
        from: Offset,
        high_watermark: Offset,
    ) {
        let is_compacted = self
            .truth
            .topic_by_id(id.topic_id)
            .is_some_and(|topic| topic.configs.contains_key(super::message::CLEANUP_POLICY));
        let is_at_local_start = self.is_tiered(id) && high_watermark <= content.start();
        let has_states =
            self.truth.topic_by_id(id.topic_id).is_some_and(|topic| *topic.name == *TRANSACTIONS_TOPIC);
        let has_manifests =
            self.truth.topic(coord::names::REMOTE_LOGS_TOPIC).is_some_and(|topic| topic.id == id.topic_id);
        let has_znodes = self.znodes_partition() == Some(id);
        let history = self.histories.entry(id).or_default();
        if is_compacted && history.cleaning.is_none() {
            history.cleaning = Some(Cleaning::default());
        }
        let mut problem = None;
        let shown: Vec<&StoredBatch> =
            content.from(from).iter().filter(|batch| batch.span.end_offset <= high_watermark).collect();
        let shown_end = shown.last().map_or(from.max(content.start()), |batch| batch.span.end_offset);
        // What a leader knows after a start is that everything below the log's start is committed, and that may lie amid a batch.
        let is_at_a_start = high_watermark <= history.deleted_below;
        let may_have_gaps = is_at_a_start || is_at_local_start || history.cleaning.is_some();
        let is_elsewhere = shown_end != high_watermark && high_watermark > from && !may_have_gaps;
        if high_watermark > content.end() || is_elsewhere {
            problem =
                Some(format!("broker {node}: high watermark {high_watermark} is not an end of its batches"));
        }
        let mut added = 0;
        for batch in shown {
            if batch.span.base_offset >= history.end() {
                if let Err(text) = history.follows(batch) {
                    problem = Some(format!("broker {node}: {text}"));
                }
                self.due
                    .entry(id)
                    .and_modify(|due| *due = (*due).min(batch.span.base_offset))
                    .or_insert(batch.span.base_offset);
                if let Err(text) = self.transactions.committed(id, batch) {
                    problem = Some(text);
                }
                if has_states && let Err(text) = self.transactions.states_committed(batch) {
                    problem = Some(text);
                }
                if has_manifests && let Err(text) = self.manifests.committed(batch) {
                    problem = Some(text);
                }
                if has_znodes && let Err(text) = self.znodes.committed(batch, self.now_us) {
                    problem = Some(text);
                }
                if let Some(cleaning) = &mut history.cleaning {
                    cleaning.committed(batch);
                }
                history.committed.push(batch.clone());
                history.committed_in.push(epoch);
                history.committed_us.push(self.now_us);
                added += 1;
            } else if !history.has(batch) {
                problem =
                    Some(format!("broker {node} shows {:?} where something else was committed", batch.span));
            }
        }
        self.count("batches committed", added);
        if let Some(text) = problem {
            self.fail(Some(id), text);
        }
    }

    /// A replica has compacted everything below an offset, and this is left.
    pub fn cleaned(&mut self, id: TopicIdPartition, node: BrokerId, left: &Content) {
        self.count("compactions", 1);
        self.due.insert(id, Offset::ZERO);
        let Some(history) = self.histories.get(&id) else { return };
        let expected = history.from(left.start()).iter();
        let expected: Vec<StoredBatch> =
            expected.take_while(|batch| batch.span.end_offset <= left.end()).cloned().collect();
        let batches = left.from(left.start());
        let lacking = history.cleaning.as_ref().and_then(|cleaning| cleaning.lacking(&expected, batches));
        let problem = match (lacking, without_marker(&expected, batches)) {
            (Some(batch), _) => format!("compaction removes {:?}, which counts", batch.span),
            (_, Some(batch)) => format!("compaction removes the end of the transaction of {:?}", batch.span),
            (None, None) => return,
        };
        self.fail(Some(id), format!("broker {node}: {problem}"));
    }

    /// A replica that was damaged holds this below its high watermark.
    pub fn repaired(&mut self, id: TopicIdPartition, node: BrokerId, content: &Content) {
        let Some(history) = self.histories.get(&id) else { return };
        let lacking = history.lacking(content, Offset::ZERO).map(|batch| batch.span);
        if let Some(span) = lacking.filter(|span| span.end_offset <= content.end()) {
            self.fail(Some(id), format!("broker {node} takes its log for intact, and lacks {span:?}"));
        }
    }

    /// A consumer has received batches; it had read up to `position`.
    pub fn read(&mut self, id: TopicIdPartition, position: Offset, batches: &[StoredBatch]) {
        let history = self.histories.entry(id).or_default();
        let expected = history.from(position);
        let is_known = match history.cleaning.as_ref().zip(batches.last()) {
            Some((cleaning, last)) => {
                let passed = &expected
                    [..expected.partition_point(|batch| batch.span.end_offset <= last.span.end_offset)];
                batches.iter().all(|batch| history.has(batch)) && cleaning.lacking(passed, batches).is_none()
            }
            None => batches.len() <= expected.len() && batches == &expected[..batches.len()],
        };
        self.count("batches read", batches.len() as u64);
        if !is_known {
            let spans: Vec<_> = batches.iter().map(|batch| batch.span).collect();
            self.fail(
                Some(id),
                format!("a consumer at {position} reads {spans:?}, which is not what is committed there"),
            );
        }
    }

    /// A reader of ended transactions has received batches, and was told which of them were aborted.
    pub fn read_committed(
        &mut self,
        id: TopicIdPartition,
        position: Offset,
        batches: &[StoredBatch],
        aborted: &[AbortedTransaction],
    ) {
        self.read(id, position, batches);
        self.count("aborted transactions told", aborted.len() as u64);
        if let Err(text) = self.transactions.delivered(id, batches, aborted) {
            self.fail(Some(id), format!("from {position} on {text}"));
        }
    }

    /// A replica shows transactions that have ended below its high watermark, up to the first one that has not.
    pub fn stable(&mut self, id: TopicIdPartition, node: BrokerId, offsets: &LogOffsets, content: &Content) {
        let LogOffsets { high_watermark, last_stable_offset, log_start_offset, .. } = *offsets;
        let expected = self.transactions.last_stable_offset(id, high_watermark);
        // Of a transaction whose first records were deleted a replica that has come later knows what is left, or nothing.
        let expected = expected.filter(|offset| *offset >= log_start_offset);
        // Nor does it know the first records of a transaction that its leader has compacted away.
        let has_start = |start| {
            content
                .from(start)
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

    /// Up to where records may be deleted: of every producer the last batch that it knows of stays, by which its next ones are recognised.
    pub fn deletable(&self, id: TopicIdPartition) -> Offset {
        let lasts = self.histories.get(&id).and_then(|history| history.last_acknowledged.values().min());
        lasts.copied().unwrap_or(Offset::ZERO)
    }

    /// Somebody asks for everything below an offset to be deleted.
    pub fn deleting(&mut self, id: TopicIdPartition, before: Offset) {
        let deleted_below = &mut self.histories.entry(id).or_default().deleted_below;
        *deleted_below = before.max(*deleted_below);
        self.count("deletions of records", 1);
    }

    /// Somebody was told that everything below an offset is deleted.
    pub fn deleted(&mut self, id: TopicIdPartition, before: Offset) {
        let start = &mut self.histories.entry(id).or_default().acknowledged_start;
        *start = before.max(*start);
        self.due.insert(id, Offset::ZERO);
        self.count("deletions acknowledged", 1);
    }

    /// A broker's log begins here.
    pub fn log_begins(&mut self, id: TopicIdPartition, node: BrokerId, start: Offset) {
        let deleted_below = self.histories.get(&id).map_or(Offset::ZERO, |history| history.deleted_below);
        if start > deleted_below && !self.is_tiered(id) {
            let text = format!(
                "broker {node}: the log begins at {start}, and only what is below {deleted_below} may go"
            );
            self.fail(Some(id), text);
        }
    }

    /// A consumer has asked the leader of an epoch where that of its position ended, and takes its position for lost if that is earlier or not known.
    pub fn position_validated(
        &mut self,
        id: TopicIdPartition,
        (position, epoch): (Offset, LeaderEpoch),
        leader_epoch: LeaderEpoch,
        end: Option<(LeaderEpoch, Offset)>,
    ) {
        self.count("positions validated", 1);
        if end.is_none_or(|(_, end)| end < position) {
            let text = format!(
                "a consumer at {position} asks the leader of epoch {leader_epoch} where epoch {epoch} ended, is told {end:?}, and takes records for lost"
            );
            self.fail(Some(id), text);
        }
    }

    /// A consumer is told that its position lies before the log's start.
    pub fn out_of_range(&mut self, id: TopicIdPartition, position: Offset, start: Offset) {
        let deleted_below = self.histories.get(&id).map_or(Offset::ZERO, |history| history.deleted_below);
        self.count("positions out of range", 1);
        if position >= start || start > deleted_below {
            let text = format!(
                "a consumer at {position} is told that the log begins at {start}; everything below {deleted_below} may go"
            );
            self.fail(Some(id), text);
        }
    }

    /// A producer has heard that its batch is committed.
    pub fn acknowledged(
        &mut self,
        id: TopicIdPartition,
        base_offset: Offset,
        sequence: (i64, i32),
        times_us: (u64, u64),
    ) {
        let history = self.histories.entry(id).or_default();
        let found = history.from(base_offset).first();
        let is_there = found.is_some_and(|batch| {
            let view = batch.view();
            batch.span.base_offset == base_offset && (view.producer_id(), view.base_sequence()) == sequence
        });
        let (invoked_us, returned_us) = times_us;
        let last = history.last_acknowledged.entry(sequence.0).or_default();
        *last = base_offset.max(*last);
        history.acknowledged.push(Acknowledged { invoked_us, returned_us, base_offset });
        self.count("batches acknowledged", 1);
        if !is_there {
            let (producer, number) = sequence;
            self.fail(
                Some(id),
                format!("sequence {number} of producer {producer} is acknowledged at {base_offset}, and not committed there"),
            );
        }
    }

    // ---- groups whose members share the partitions

    fn group(&mut self, group: &'static str) -> &mut Sharing {
        self.groups.entry(group).or_default()
    }

    /// A member owns these from now on, and nothing else.
    pub fn owns(&mut self, group: &'static str, member: usize, partitions: &BTreeSet<TopicIdPartition>) {
        if let Err((id, text)) = self.group(group).owns(member, partitions) {
            self.fail(Some(id), format!("{group}: {text}"));
        }
    }

    /// How many partitions have an owner in a group.
    pub fn owned_partitions(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, Sharing::owned_partitions)
    }

    /// A number that the owner of a partition commits.
    pub fn offset_to_commit(&mut self, group: &'static str, id: TopicIdPartition) -> i64 {
        self.group(group).offset_to_commit(id)
    }

    /// The owner has heard that it is committed.
    pub fn offset_committed(&mut self, group: &'static str, id: TopicIdPartition, offset: i64) {
        self.group(group).offset_committed(id, offset);
        self.count("offsets committed by owners", 1);
    }

    /// The owner has looked for what is committed.
    pub fn offset_found(&mut self, group: &'static str, id: TopicIdPartition, found: i64) {
        if let Err(text) = self.group(group).offset_found(id, found) {
            self.fail(Some(id), format!("{group}: {text}"));
        }
    }

    /// A transactor has found how far its input is worked off.
    pub fn position_found(&mut self, transactor: u32, asked: usize, found: i64) {
        if let Err(text) = self.transactions.position_found(transactor, asked, found) {
            self.fail(None, text);
        }
    }

    /// A producer has heard that a batch of its transaction lies there.
    pub fn written_in_transaction(
        &mut self,
        transaction: TransactionId,
        id: TopicIdPartition,
        offset: Offset,
        sequence: (i64, i32),
        times_us: (u64, u64),
    ) {
        self.acknowledged(id, offset, sequence, times_us);
        // It can do without what lies before.
        self.histories.entry(id).or_default().last_acknowledged.remove(&sequence.0);
        self.transactions.written(transaction, id, offset);
    }

    /// A producer has heard how its transaction has ended.
    pub fn transaction_ended(&mut self, transaction: TransactionId, is_committed: bool) {
        self.count(if is_committed { "transactions committed" } else { "transactions aborted" }, 1);
        if let Err(text) = self.transactions.told(transaction, is_committed) {
            self.fail(None, text);
        }
    }

    /// Checks, at the end, that what producers were told of their transactions is so.
    pub fn check_transactions(&mut self) {
        if let Err((id, text)) = self.transactions.check() {
            self.fail(Some(id), text);
        }
    }

    /// Checks, at the end, that each partition could have taken its batches one by one: whoever began after another had its answer lies after it.
    pub fn check_linearizable(&mut self) {
        let mut problem = None;
        for (id, history) in &self.histories {
            let mut by_begin: Vec<&Acknowledged> = history.acknowledged.iter().collect();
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
                    problem = Some((
                        *id,
                        format!("{operation:?} lies before {last}, which was acknowledged earlier"),
                    ));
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

fn is_internal(image: &MetadataImage, id: TopicIdPartition) -> bool {
    image.topic_by_id(id.topic_id).is_some_and(|topic| topic.is_internal())
}
