//! A cut of the source that a mirror has yet to copy, and the conditions under which its logs can return to it.

use std::collections::{BTreeMap, BTreeSet};

use storage::{Offset, TopicIdPartition};

use super::{PartitionStatus, Selection};
use crate::metadata::mirror::{Cut, CutEnd, Mirror, PartitionState};

#[derive(Debug, Clone)]
pub struct PendingCut {
    /// Limited to the mirror's topics and groups.
    pub cut: Cut,
    /// The local high watermarks before the cut was taken. `None` if the logs will not return to the cut.
    copied_before: Option<BTreeMap<TopicIdPartition, Offset>>,
}

/// How far a mirror's logs have reached a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Reach {
    #[error("all partitions are copied")]
    Complete,
    /// A partition that is not verified lacks at least one offset.
    #[error("some partitions are not being copied")]
    Behind(i64),
    #[error("a partition is unavailable in the source")]
    Unavailable,
    #[error("a partition has diverged, is being resynced, or does not exist yet")]
    NotCopying,
    #[error("the source has replaced, compacted or deleted records before they were copied")]
    Outdated,
    #[error("a copy lacks records that were removed during a drill, or by a repair or rebuild")]
    Trimmed,
    #[error(
        "a copy is damaged, and 'brokerctl cluster --check' names it. If it is not repaired, run 'brokerctl log repair', and then 'brokerctl mirror resync'"
    )]
    Damaged,
}

impl PendingCut {
    /// `before` is the mirror before the cut was requested, and `now` the mirror with all its new topics.
    pub fn new(mut cut: Cut, before: &Mirror, now: &Mirror) -> PendingCut {
        let source_ids =
            |mirror: &Mirror| BTreeSet::from_iter(mirror.topics.values().map(|link| link.source_topic_id));
        let (mirrored, selection) = (source_ids(now), Selection::new(&now.status.definition).ok());
        let gone = source_ids(before).into_iter().filter(|id| !cut.ends.contains_key(id));
        let unselected = cut.ends.keys().copied().filter(|id| !mirrored.contains(id));
        cut.absent_topics = gone.chain(unselected).collect();
        cut.is_provisional = before.cut.is_none();
        cut.ends.retain(|id, _| mirrored.contains(id));
        cut.groups.retain_mut(|group| {
            group.offsets.retain(|offset| cut.ends.contains_key(&offset.id.topic_id));
            group.offsets.sort_by_key(|offset| offset.id);
            !group.offsets.is_empty() && selection.as_ref().is_some_and(|it| it.includes_group(&group.group))
        });
        cut.groups.sort_by(|a, b| a.group.cmp(&b.group));
        PendingCut { cut, copied_before: None }
    }

    /// Requires that the logs can return to the cut. `partitions` is their status before it was requested.
    pub fn after(self, partitions: &[PartitionStatus]) -> PendingCut {
        let copied = partitions.iter().map(|status| (status.id, status.high_watermark));
        PendingCut { copied_before: Some(copied.collect()), ..self }
    }

    /// Whether `stored` differs only in its time.
    pub fn has_state_of(&self, stored: &Cut) -> bool {
        let Cut { time_ms: _, ends, committing, groups, absent_topics, is_provisional } = &self.cut;
        (ends, committing, groups, absent_topics, *is_provisional)
            == (
                &stored.ends,
                &stored.committing,
                &stored.groups,
                &stored.absent_topics,
                stored.is_provisional,
            )
    }

    /// `partitions` is ordered by id.
    pub fn reach(&self, mirror: &Mirror, partitions: &[PartitionStatus]) -> Reach {
        let count = |source_id| self.cut.ends.get(&source_id).map_or(0, Vec::len);
        if mirror.topics.values().any(|link| link.partitions.len() < count(link.source_topic_id)) {
            return Reach::NotCopying;
        }
        let mut lag: i64 = 0;
        for (id, partition) in mirror.partitions() {
            let Some(end) = mirror.source_id(id).and_then(|id| self.cut.end(id)) else { continue };
            if end == CutEnd::UNKNOWN {
                return Reach::Unavailable;
            } else if partition.state != PartitionState::Copying {
                return Reach::NotCopying;
            }
            let status = PartitionStatus::find(partitions, id);
            let missing = status.map_or(end.offset.0, |status| end.offset - status.high_watermark);
            // In an earlier epoch, the source may have had other records at these offsets.
            let is_verified = |status: &&PartitionStatus| {
                status.verified_epoch >= Some(end.leader_epoch) || status.high_watermark == Offset::ZERO
            };
            let Some(status) = status.filter(is_verified).filter(|_| missing <= 0) else {
                lag = lag.saturating_add(missing.max(1));
                continue;
            };
            let is_replaced = partition.source_epoch_at(Offset(end.offset.0 - 1)) > Some(end.leader_epoch);
            if is_replaced || !self.can_return(status, end) {
                return Reach::Outdated;
            }
            // A promotion must lose nothing, whereas a failover takes what there is.
            if (status.is_trimmed || status.is_damaged) && self.copied_before.is_none() {
                return if status.is_damaged { Reach::Damaged } else { Reach::Trimmed };
            }
        }
        if lag == 0 { Reach::Complete } else { Reach::Behind(lag) }
    }

    /// Compaction may have removed a record of the cut in favor of a later one, unless the gap was copied before
    /// the cut was taken.
    fn can_return(&self, status: &PartitionStatus, end: CutEnd) -> bool {
        self.copied_before.as_ref().is_none_or(|copied| {
            let copied = copied.get(&status.id).copied().unwrap_or(Offset::ZERO);
            status.gap_end.min(end.offset) <= copied.max(end.log_start)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use storage::{LeaderEpoch, PartitionId};
    use uuid::Uuid;

    use super::*;
    use crate::metadata::mirror::{MirrorPartition, MirrorStatus, MirrorTopic, Phase, SourceEpoch};

    /// Mirrors the source's topics with these ids under the same ids. Epoch 4 starts at offset 20.
    fn mirror(topics: &[u128]) -> Mirror {
        let epoch = |(epoch, start)| SourceEpoch { epoch: LeaderEpoch(epoch), start: Offset(start) };
        let partition =
            MirrorPartition { source_epochs: [(3, 0), (4, 20)].map(epoch).into(), ..Default::default() };
        let link =
            |id| (id, Arc::new(MirrorTopic { source_topic_id: id, partitions: vec![partition.clone()] }));
        let status = MirrorStatus {
            definition: Default::default(),
            source_cluster_id: String::new(),
            producer_id_key: 1,
            phase: Phase::Mirroring,
            generation: 0,
            keeps_source: false,
            reverse: None,
        };
        let topics = topics.iter().copied().map(Uuid::from_u128).map(link).collect();
        Mirror {
            name: String::new(),
            status,
            topics,
            cut: None,
            compactable_ends: Arc::default(),
            copied: Arc::default(),
            problems: Vec::new(),
        }
    }

    fn cut(topics: &[u128], offset: i64) -> Cut {
        let end = CutEnd {
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(3),
            is_final: false,
            log_start: Offset::ZERO,
        };
        Cut { ends: topics.iter().map(|id| (Uuid::from_u128(*id), vec![end])).collect(), ..Cut::default() }
    }

    fn status(high_watermark: i64, verified_epoch: i32, gap_end: i64) -> [PartitionStatus; 1] {
        [PartitionStatus {
            id: TopicIdPartition::new(Uuid::from_u128(1), PartitionId(0)),
            log_start_offset: Offset::ZERO,
            high_watermark: Offset(high_watermark),
            source_end: None,
            verified_epoch: Some(LeaderEpoch(verified_epoch)),
            gap_end: Offset(gap_end),
            is_caught_up: true,
            is_overdue: false,
            is_trimmed: false,
            is_damaged: false,
            problem: None,
        }]
    }

    #[test]
    fn a_cut_is_reached_only_by_its_own_records() {
        let mirror = mirror(&[1]);
        let reach = |offset, now: [_; 1]| {
            PendingCut::new(cut(&[1], offset), &mirror, &mirror).after(&status(5, 3, 0)).reach(&mirror, &now)
        };
        assert_eq!(reach(10, status(10, 3, 5)), Reach::Complete);
        assert_eq!(reach(10, status(7, 3, 0)), Reach::Behind(3));
        assert_eq!(reach(10, status(10, 2, 0)), Reach::Behind(1), "the log is of an earlier leader");
        assert_eq!(reach(25, status(30, 4, 0)), Reach::Outdated, "a later leader has replaced records");
        assert_eq!(reach(10, status(30, 4, 8)), Reach::Outdated, "a later record may have superseded one");
    }

    #[test]
    fn the_first_cut_is_provisional_and_is_replaced_even_if_the_source_is_idle() {
        let without = mirror(&[1]);
        let first = PendingCut::new(cut(&[1], 10), &without, &without).cut;
        let held = Mirror { cut: Some(Arc::new(first.clone())), ..without };
        assert_eq!(held.usable_cut(), None);
        let second = PendingCut::new(cut(&[1], 10), &held, &held);
        assert!(!second.cut.is_provisional && !second.has_state_of(&first));
    }

    #[test]
    fn only_a_topic_that_was_linked_after_the_request_is_newer_than_the_cut() {
        let pending = PendingCut::new(cut(&[1, 4], 10), &mirror(&[1, 2]), &mirror(&[1, 2, 3]));
        assert_eq!(pending.cut.absent_topics, [2, 4].map(Uuid::from_u128));
        assert_eq!(Vec::from_iter(pending.cut.ends.into_keys()), [Uuid::from_u128(1)]);
    }
}
