//! What one cluster's oracle records about mirroring.
//!
//! A resync, or a source that loses its tail, discards committed records. The oracle then *rewinds* the
//! partition's history, and ignores the *outdated* replicas that have yet to truncate.

use std::collections::{BTreeMap, BTreeSet};

use coord::config::{MIRROR_ROLE, ROLE_COPY};
use coord::coordinator::CoordinatorRecord;
use coord::group::GroupRecord;
use coord::metadata::mirror::{
    Mirror, MirrorChange, MirrorRecord, PartitionState, Phase, Switch, Truncation,
};
use coord::metadata::{MetadataImage, MetadataRecord};
use coord::mirror::DIVERGED_SUFFIX;
use coord::types::BrokerId;
use protocol::records::{EndTxnMarker, RecordIter};
use storage::{LeaderEpoch, Offset, TopicIdPartition};

use super::logs::records;
use super::{MIRROR, MirroringProfile, TOPICS};
use crate::history::Rewind;
use crate::message::OFFSETS_TOPIC;
use crate::oracle::Oracle;
use crate::shard::{LogContent, StoredBatch};
use crate::transactions::Work;

/// A group, a topic and a partition.
pub(super) type GroupPartition = (String, String, i32);

#[derive(Debug)]
pub(crate) struct MirrorModel {
    pub profile: MirroringProfile,
    /// Whether this cluster creates the mirrored topics.
    pub is_first_source: bool,
    /// Idempotent producers with lower ids were retired.
    pub first_producer_id: i64,
    /// The groups and offsets of the clients' OffsetCommit requests.
    pub local_commits: BTreeSet<(String, i64)>,
    /// The highest offset that each group has committed.
    pub(super) max_offsets: BTreeMap<GroupPartition, i64>,
    /// The partitions with an unclean election whose leader has yet to start, and its epoch.
    pub(super) pending_losses: BTreeMap<TopicIdPartition, LeaderEpoch>,
    /// The phase after the previous metadata entry.
    phase: Option<Phase>,
    /// Whether this cluster's latest switch was a failover without a cut.
    pub(super) has_failed_over: bool,
    /// What has yet to be checked against the other cluster.
    pub(super) observations: Vec<Observation>,
}

#[derive(Debug)]
pub(super) enum Observation {
    Committed(Box<CommittedBatch>),
    /// An offset that no local client has committed.
    OffsetCopied(GroupPartition, i64),
    PartitionStopped(TopicIdPartition),
    /// The mirror has stopped, and its topics are writable.
    Stopped,
    Rewound,
}

/// A new batch of a mirrored topic, and the state in which it was committed.
#[derive(Debug)]
pub(super) struct CommittedBatch {
    pub id: TopicIdPartition,
    pub batch: StoredBatch,
    /// The latest earlier batch with records.
    pub previous: Option<StoredBatch>,
    /// `None` unless the topic is a copy.
    pub state: Option<PartitionState>,
    pub caught_up_ms: Option<i64>,
}

impl MirrorModel {
    pub(super) fn new(profile: MirroringProfile, is_first_source: bool) -> Self {
        MirrorModel {
            profile,
            is_first_source,
            first_producer_id: 0,
            local_commits: BTreeSet::new(),
            max_offsets: BTreeMap::new(),
            pending_losses: BTreeMap::new(),
            phase: None,
            has_failed_over: false,
            observations: Vec::new(),
        }
    }
}

/// The suffix that a partition's replicas are discarding.
pub(crate) fn pending_truncation(image: &MetadataImage, id: TopicIdPartition) -> Option<Truncation> {
    match image.mirrors().get(MIRROR)?.partition(id)?.state {
        PartitionState::Truncating(truncation) => Some(truncation),
        _ => None,
    }
}

impl Oracle {
    pub(super) fn model(&mut self) -> &mut MirrorModel {
        self.mirroring.as_mut().expect("the run has two clusters")
    }

    pub(super) fn mirror(&self) -> Option<&Mirror> {
        self.committed_image.mirrors().get(MIRROR).map(AsRef::as_ref)
    }

    pub(super) fn phase(&self) -> Option<Phase> {
        Some(self.mirror()?.status.phase)
    }

    pub(crate) fn is_copy(&self, topic: &str) -> bool {
        let role = self.committed_image.topic(topic).and_then(|topic| topic.configs.get(MIRROR_ROLE));
        role.is_some_and(|role| role == ROLE_COPY)
    }

    /// Whether any topic is a copy.
    pub(crate) fn is_standby(&self) -> bool {
        TOPICS.iter().any(|topic| self.is_copy(topic))
    }

    /// A mirrored topic that the admin client has yet to tier. A copy does not inherit that setting.
    pub(crate) fn untiered_copy(&self) -> Option<&'static str> {
        let is_untiered =
            |name: &&str| self.committed_image.topic(name).is_some_and(|topic| !topic.is_tiered());
        self.mirroring.as_ref().and(self.tiering).and_then(|_| TOPICS.into_iter().find(is_untiered))
    }

    pub(super) fn topic_name(&self, id: TopicIdPartition) -> &str {
        self.committed_image.topic_by_id(id.topic_id).map_or("", |topic| &topic.name)
    }

    /// The partitions of the mirrored topics.
    pub(super) fn mirrored_partitions(&self) -> Vec<TopicIdPartition> {
        let topics = TOPICS.iter().filter_map(|name| self.committed_image.topic(name));
        let ids = topics.flat_map(|topic| topic.indexed_partitions().map(|(index, _)| (topic.id, index)));
        ids.map(|(topic_id, index)| TopicIdPartition::new(topic_id, index)).collect()
    }

    /// Whether a replica in `epoch` has yet to follow a rewind.
    pub(crate) fn is_outdated(&self, id: TopicIdPartition, epoch: LeaderEpoch, content: &LogContent) -> bool {
        let mut rewinds = self.history(id).into_iter().flat_map(|history| &history.rewinds);
        rewinds.any(|rewind| epoch < rewind.epoch || rewind.is_pending_in(content))
    }

    /// Whether a log that was read in the state of `image` may have records that are discarded now.
    pub(crate) fn is_rewound_since(&self, image: &MetadataImage, id: TopicIdPartition) -> bool {
        let epoch = image.partition(id).map(|state| state.leader_epoch);
        self.history(id)
            .is_some_and(|history| history.rewinds.iter().any(|rewind| Some(rewind.epoch) > epoch))
    }

    /// Whether a partition has lost the replica that a truncation or an unclean election had left as its only
    /// complete one.
    pub(crate) fn has_lost_sole_replica(&self) -> bool {
        self.mirrored_partitions().into_iter().any(|id| {
            let state = self.committed_image.partition(id).filter(|state| !state.leader.is_some());
            state.is_some_and(|state| state.complete_replicas().next().is_none())
                && (self.is_losing_tail(id) || self.history(id).is_some_and(|it| !it.rewinds.is_empty()))
        })
    }

    /// Checks that a replica in `epoch` serves no record that an earlier rewind has discarded.
    pub(crate) fn check_served(
        &mut self,
        id: TopicIdPartition,
        (node, epoch): (BrokerId, LeaderEpoch),
        batches: &[StoredBatch],
    ) {
        // Any other replica may have yet to truncate, and so may the leader while it is truncating.
        let is_in_sync =
            self.committed_image.partition(id).is_some_and(|it| it.in_sync_replicas.contains(&node));
        let Some(history) = self.history(id).filter(|_| is_in_sync && !self.is_truncating(id)) else {
            return;
        };
        let is_discarded = |batch: &&StoredBatch| {
            let mut rewinds = history.rewinds.iter().filter(|rewind| rewind.epoch <= epoch);
            rewinds.any(|rewind| rewind.discards(batch)) && !batch.view().is_placeholder()
        };
        if let Some(batch) = batches.iter().find(is_discarded) {
            self.fail(Some(id), format!("a replica in epoch {epoch} serves the discarded {:?}", batch.span));
        }
    }

    /// Whether the replicas are discarding a suffix of the partition.
    pub(crate) fn is_truncating(&self, id: TopicIdPartition) -> bool {
        pending_truncation(&self.committed_image, id).is_some()
    }

    /// Whether a resync may be about to make the leader's log the only copy, after verifying it. The followers
    /// of a compacted log then discard all of theirs.
    pub(crate) fn may_discard_followers(&self, id: TopicIdPartition) -> bool {
        let partition = self.mirror().and_then(|mirror| mirror.partition(id));
        partition.is_some_and(|partition| matches!(partition.state, PartitionState::Resyncing(_)))
            && self.history(id).is_some_and(|history| history.compaction.is_some())
    }

    /// Whether an unclean election has chosen a leader that has yet to start.
    pub(crate) fn is_losing_tail(&self, id: TopicIdPartition) -> bool {
        self.mirroring.as_ref().is_some_and(|model| model.pending_losses.contains_key(&id))
    }

    /// Whether a batch is from a producer of this cluster whose earlier batches no rewind has discarded.
    pub(crate) fn has_current_producer(&self, batch: &StoredBatch) -> bool {
        self.mirroring.as_ref().is_none_or(|model| match batch.view().is_transactional() {
            true => Work::from_batch(batch).is_some_and(|(work, _)| self.transactions.is_local(work)),
            false => batch.view().producer_id() >= model.first_producer_id,
        })
    }

    /// Follows the records of a metadata entry that has been applied.
    pub(crate) fn on_mirror_records(&mut self, records: &[MetadataRecord]) {
        for record in records {
            match record {
                MetadataRecord::Mirror(MirrorRecord { change: MirrorChange::Partition(id, new), .. }) => {
                    self.on_partition_state(*id, &new.state);
                }
                MetadataRecord::PartitionChange { topic_id, partition, state } => {
                    let id = TopicIdPartition::new(*topic_id, *partition);
                    if state.last_unclean_epoch == state.leader_epoch
                        && !self.is_copy(self.topic_name(id))
                        && self.history(id).is_some_and(|history| !history.is_rewound_in(state.leader_epoch))
                    {
                        self.model().pending_losses.entry(id).or_insert(state.leader_epoch);
                    }
                }
                _ => {}
            }
        }
        let phase = self.phase();
        if let Some(switch) = phase.and_then(Phase::switch).filter(|switch| *switch != Switch::Canceled) {
            self.model().has_failed_over = switch == Switch::Failover;
        }
        if std::mem::replace(&mut self.model().phase, phase) != phase
            && matches!(phase, Some(Phase::Stopped(_)))
        {
            self.model().observations.push(Observation::Stopped);
        }
    }

    fn on_partition_state(&mut self, id: TopicIdPartition, state: &PartitionState) {
        let epoch = self.committed_image.partition(id).map(|partition| partition.last_unclean_epoch);
        let epoch = epoch.unwrap_or(LeaderEpoch::UNKNOWN);
        match *state {
            PartitionState::Truncating(Truncation { end, restarts, .. })
                if !self.history_mut(id).is_rewound_in(epoch) =>
            {
                let from = if restarts { Offset::ZERO } else { end };
                // An unclean leader may resync before it starts to lead. The election has lost its missing tail.
                if let Some(offset) = self.first_unsaved(id, from).filter(|_| !self.is_losing_tail(id)) {
                    self.fail(Some(id), format!("the record at {offset} is discarded, and was not saved"));
                }
                self.count(if restarts { "mirrored logs restarted" } else { "mirrored logs truncated" }, 1);
                self.rewind(id, epoch, from);
                if restarts {
                    let history = self.history_mut(id);
                    history.start = end;
                    history.requested_log_start = end.max(history.requested_log_start);
                }
            }
            PartitionState::Diverged(_) => self.count("diverged partitions", 1),
            PartitionState::Stopped(_) => self.model().observations.push(Observation::PartitionStopped(id)),
            _ => {}
        }
    }

    /// The first record that a truncation at `from` discards or may abort, and that `NAME.diverged` lacks.
    fn first_unsaved(&self, id: TopicIdPartition, from: Offset) -> Option<Offset> {
        let history = self.history(id)?;
        let topic = self.committed_image.topic(&format!("{}{DIVERGED_SUFFIX}", self.topic_name(id)));
        let logs = topic.into_iter().flat_map(|topic| {
            topic
                .indexed_partitions()
                .filter_map(|(index, _)| self.history(TopicIdPartition::new(topic.id, index)))
        });
        let saved: BTreeSet<_> = (logs.flat_map(|log| &log.committed))
            .flat_map(|batch| super::logs::saved_records(batch, id.partition))
            .collect();
        // The producers whose next marker is a commit that is discarded.
        let mut uncommitted = BTreeSet::new();
        let mut unsaved = None;
        for batch in history.committed.iter().rev() {
            let (view, is_discarded) = (batch.view(), batch.span.end_offset > from);
            if let Some(marker) = EndTxnMarker::read(&view) {
                uncommitted.remove(&view.producer_id());
                uncommitted.extend((is_discarded && marker.committed).then_some(view.producer_id()));
            } else if is_discarded || view.is_transactional() && uncommitted.contains(&view.producer_id()) {
                let is_compacted = |record: &super::logs::Record<'_>| {
                    let compaction = history.compaction.as_ref();
                    compaction
                        .is_some_and(|model| model.may_remove(batch, record.offset, record.key, record.value))
                };
                let mut lost = records(batch).filter(|record| {
                    record.offset >= history.requested_log_start
                        && !is_compacted(record)
                        && !saved.contains(record)
                });
                unsaved = lost.next().map(|record| record.offset).or(unsaved);
            }
        }
        unsaved
    }

    /// Rewinds the history to the log of a new leader, if an unclean election has preceded it.
    pub(crate) fn follow_unclean_leader(&mut self, id: TopicIdPartition, epoch: LeaderEpoch, end: Offset) {
        if self.is_losing_tail(id) && self.model().pending_losses[&id] <= epoch {
            self.model().pending_losses.remove(&id);
            let is_lost = self.history_mut(id).end() > end;
            self.count("source tails lost", u64::from(is_lost));
            self.rewind(id, epoch, end);
        }
    }

    /// Discards the batches from `end` on, and rebuilds the state that is derived from the history.
    fn rewind(&mut self, id: TopicIdPartition, epoch: LeaderEpoch, end: Offset) {
        let history = self.history_mut(id);
        history.rewinds.push(Rewind { epoch, end, batches: history.committed.clone() });
        let kept = history.committed.len() - history.batches_from(end).len();
        history.committed.truncate(kept);
        history.commit_epochs.truncate(kept);
        history.committed_us.truncate(kept);
        history.acknowledged.clear();
        history.start = history.start.min(end);
        history.acknowledged_log_start = Offset::ZERO;
        if let Some(compaction) = &mut history.compaction {
            compaction.rewind(&history.committed, end);
        }
        let batches = history.committed.clone();
        let start = history.requested_log_start;
        self.transactions.rebuild(id, &batches, start);
        self.model().observations.push(Observation::Rewound);
    }

    /// Handles the high watermark of an outdated replica. A former leader may still commit, and serve a mirror.
    pub(crate) fn on_outdated_high_watermark(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        content: &LogContent,
        high_watermark: Offset,
    ) {
        let (committed, rewinds) =
            (content.within(content.start(), high_watermark), &mut self.history_mut(id).rewinds);
        if let Some(rewind) = rewinds.iter_mut().find(|rewind| epoch < rewind.epoch) {
            let end = rewind.batches.last().map_or(Offset::ZERO, |batch| batch.span.end_offset);
            rewind.batches.extend_from_slice(committed.batches_from(end));
        }
        let Some(last) = committed.batches_from(Offset::ZERO).last() else { return };
        if rewinds
            .iter()
            .any(|rewind| rewind.is_pending_in(content) && last.span.leader_epoch >= rewind.epoch)
        {
            self.fail(Some(id), format!("{:?} is committed after records that were discarded", last.span));
        }
    }

    /// Observes the batches of a history from the index `first` on, which were just committed.
    pub(crate) fn observe_committed(&mut self, id: TopicIdPartition, first: usize) {
        let (Some(history), name) = (self.history(id), self.topic_name(id)) else { return };
        if name == OFFSETS_TOPIC {
            let batches = history.committed[first..].to_vec();
            batches.iter().for_each(|batch| self.observe_offsets(batch));
        } else if TOPICS.contains(&name) {
            let state = self.mirror().and_then(|mirror| mirror.partition(id)).filter(|_| self.is_copy(name));
            let observe = |index: usize| {
                let mut earlier = history.committed[..index].iter().rev();
                Observation::Committed(Box::new(CommittedBatch {
                    id,
                    batch: history.committed[index].clone(),
                    previous: earlier.find(|batch| batch.view().record_count() > 0).cloned(),
                    state: state.map(|partition| partition.state.clone()),
                    caught_up_ms: state.and_then(|partition| partition.caught_up_ms),
                }))
            };
            let observations: Vec<_> = (first..history.committed.len()).map(observe).collect();
            self.model().observations.extend(observations);
        }
    }

    fn observe_offsets(&mut self, batch: &StoredBatch) {
        let (view, model) = (batch.view(), self.model());
        for record in RecordIter::new(&view, view.payload()).flatten().filter(|_| !view.is_control()) {
            let decoded = GroupRecord::decode(record.key.unwrap_or_default(), record.value);
            let Ok(GroupRecord::OffsetCommit(key, Some(value))) = decoded else { continue };
            let key = (key.group.to_string(), key.topic.to_string(), key.partition);
            if view.is_transactional() {
                // A coordinator that loads it writes it again, to add the topic id.
                model.local_commits.insert((key.0.clone(), value.offset));
            } else if !model.local_commits.contains(&(key.0.clone(), value.offset)) {
                model.observations.push(Observation::OffsetCopied(key.clone(), value.offset));
            }
            let max = model.max_offsets.entry(key).or_default();
            *max = value.offset.max(*max);
        }
    }
}
