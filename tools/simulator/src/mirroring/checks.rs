//! The invariants across both clusters. Each check returns a description of the violation.

use std::collections::BTreeMap;

use coord::metadata::mirror::{PartitionState, Phase, Switch};
use coord::mirror::ProducerIdMap;
use storage::{Offset, PartitionId, TopicIdPartition};

use super::logs::{Record, batch_at, conflicts, difference, is_copied_from, records};
use super::model::{CommittedBatch, GroupPartition};
use super::{TOPICS, TRANSACTORS};
use crate::history::History;
use crate::oracle::{Oracle, Violation};
use crate::shard::StoredBatch;
use crate::transactions::Work;

/// The oracle of the cluster that is checked, and that of the other.
#[derive(Clone, Copy)]
pub(super) struct Clusters<'a> {
    pub own: &'a Oracle,
    pub other: &'a Oracle,
}

pub(super) type Checked = Result<(), Violation>;

fn ensure(holds: bool, id: TopicIdPartition, text: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(Violation { partition: Some(id), text: text() }) }
}

fn end(oracle: &Oracle, id: TopicIdPartition) -> Offset {
    oracle.history(id).map_or(Offset::ZERO, History::end)
}

impl<'a> Clusters<'a> {
    /// The other cluster's id of a partition.
    pub(super) fn other_id(self, id: TopicIdPartition) -> Option<TopicIdPartition> {
        let topic = self.other.committed_image.topic(self.own.topic_name(id))?;
        Some(TopicIdPartition::new(topic.id, id.partition))
    }

    fn other_history(self, id: TopicIdPartition) -> Option<&'a History> {
        self.other.history(self.other_id(id)?)
    }

    fn producer_ids(self) -> ProducerIdMap {
        let [other, own] =
            [self.other, self.own].map(|oracle| protocol::uuid_text(oracle.committed_image.cluster_id()));
        ProducerIdMap::new(&other, &own)
    }

    /// Checks that a batch continues a log that the source has had, or that local writes are allowed. Returns
    /// whether it is a copy.
    pub(super) fn check_batch(self, committed: &CommittedBatch) -> Result<bool, Violation> {
        let CommittedBatch { id, ref batch, ref previous, ref state, caught_up_ms } = *committed;
        let (view, span, source) = (batch.view(), batch.span, self.other_history(id));
        let is_compacted = self.own.history(id).is_some_and(|history| history.compaction.is_some());
        let source_start = source.map_or(Offset::ZERO, |source| source.requested_log_start);
        // In place of deleted records, a mirror aborts the transactions whose markers it may have missed.
        let is_gap_marker =
            |batch: &StoredBatch| batch.view().is_control() && batch.span.end_offset <= source_start;
        // Once the source has deleted an offset, nothing shows whether it had replaced its record.
        let previous = previous.as_ref().filter(|previous| previous.span.end_offset > source_start);
        if is_compacted
            && *state == Some(PartitionState::Copying)
            && self.own.phase().is_some_and(Phase::is_copying)
        {
            self.check_tombstones(id, batch)?;
        }
        if view.record_count() == 0 && !view.is_transactional() || is_gap_marker(batch) {
            let is_deleted = span.end_offset <= source_start;
            // A new leader seals its log with a placeholder in a failover, and a failback copies that.
            let is_sealed = |log| {
                let offsets = span.base_offset.max(source_start).0..span.end_offset.0;
                offsets
                    .map(|offset| batch_at(log, Offset(offset)))
                    .all(|it| it.is_some_and(|it| it.view().is_placeholder()))
            };
            let is_copying = matches!(self.own.phase(), Some(Phase::Mirroring | Phase::Paused))
                && !matches!(state, Some(PartitionState::Resyncing(_)));
            let is_seal = span.end_offset == span.base_offset.next() && !is_copying
                || source.into_iter().flat_map(History::versions).any(is_sealed);
            ensure(is_compacted || is_deleted || is_seal, id, || {
                format!("{span:?} is a gap where the source has records")
            })?;
            return Ok(false);
        }
        let mut logs: Vec<_> = source.into_iter().flat_map(History::versions).collect();
        logs.retain(|log| is_copied_from(batch, log, &self.producer_ids(), is_compacted));
        if logs.is_empty() {
            return self.check_local_write(committed).map(|()| false);
        }
        let is_open = state.as_ref().is_none_or(|state| matches!(state, PartitionState::Stopped(_)));
        ensure(!is_open, id, || format!("the copy {span:?} is committed after the partition has stopped"))?;
        let continues = logs.iter().any(|log| previous.is_none_or(|previous| !conflicts(previous, log)));
        ensure(continues, id, || format!("{span:?} is copied after records that the source has replaced"))?;
        let is_first = committed.previous.is_none() && *state == Some(PartitionState::Copying);
        ensure(!is_first || caught_up_ms.is_some(), id, || {
            format!("{span:?} is copied, but a later leader would not know the age of the copy")
        })?;
        Ok(true)
    }

    /// Checks that a copied batch omits no tombstone of a key that the copy has.
    fn check_tombstones(self, id: TopicIdPartition, batch: &StoredBatch) -> Checked {
        let (Some(own), Some(source)) = (self.own.history(id), self.other_history(id)) else { return Ok(()) };
        let (span, start) = (batch.span, own.requested_log_start.max(source.requested_log_start));
        let latest = |history: &'a History, key, end| {
            let plain = history.batches_from(start).iter().rev().filter(|it| !it.view().is_transactional());
            plain.flat_map(|it| records(it).filter(|it| it.key == key && it.offset < end).last()).next()
        };
        let omitted = source.batches_from(span.base_offset.max(start)).iter();
        let omitted = omitted.take_while(|it| it.span.base_offset < span.end_offset).flat_map(records);
        let mut tombstones =
            omitted.filter(|it| it.value.is_none() && !records(batch).any(|copy| copy == *it));
        let is_superseded = |tombstone: &Record<'_>| {
            let mut later = source.batches_from(tombstone.offset).iter().flat_map(records);
            later.any(|it| it.key == tombstone.key && it.offset > tombstone.offset)
        };
        let missed = tombstones.find(|it| {
            !is_superseded(it)
                && latest(own, it.key, span.base_offset)
                    .is_some_and(|it| it.value.is_some() && it.offset >= start)
        });
        ensure(missed.is_none(), id, || format!("the copy misses the tombstone {missed:?}"))
    }

    fn check_local_write(self, CommittedBatch { id, batch, state, .. }: &CommittedBatch) -> Checked {
        let is_marker = batch.view().is_control();
        let is_allowed = match state {
            // A leader may accept writes until it learns of the failback, which then saves them.
            None | Some(PartitionState::Resyncing(_) | PartitionState::Truncating(_)) => true,
            // So does a failover that interrupts the failback.
            Some(_) if self.own.phase().and_then(Phase::switch) == Some(Switch::Failover) => true,
            Some(_) => is_marker && self.own.phase().and_then(Phase::switch).is_some(),
        };
        ensure(is_allowed, *id, || {
            let source = self
                .other_history(*id)
                .and_then(|source| batch_at(&source.committed, batch.span.base_offset));
            let text = |batch: &StoredBatch| {
                let view = batch.view();
                format!(
                    "{:?} of producer {} with {} records",
                    batch.span,
                    view.producer_id(),
                    view.record_count()
                )
            };
            format!("a copy commits {}, but the source has {:?}", text(batch), source.map(text))
        })?;
        let promoted =
            self.other.mirror().filter(|other| other.status.phase.switch() == Some(Switch::Promote));
        let has_taken_over_since = |generation| {
            self.own.mirror().is_some_and(|own| {
                own.status.generation > generation
                    && own.status.phase.switch().is_some_and(|s| s != Switch::Canceled)
            })
        };
        // A follower may keep an unacknowledged batch of an earlier leader, and commit it once it leads.
        let final_end = promoted.and_then(|other| other.cut.as_ref()?.end(*id));
        let is_left_over = final_end.is_some_and(|end| batch.span.leader_epoch < end.leader_epoch);
        ensure(
            is_marker
                || is_left_over
                || promoted.is_none_or(|other| has_taken_over_since(other.status.generation)),
            *id,
            || format!("{:?} is committed after the other cluster was promoted", batch.span),
        )
    }

    /// Checks a group offset that the mirror has written.
    pub(super) fn check_copied_offset(self, key: &GroupPartition, offset: i64) -> Checked {
        let Some(topic) = self.own.committed_image.topic(&key.1) else { return Ok(()) };
        let id = TopicIdPartition::new(topic.id, PartitionId(key.2));
        let logs = self.own.history(id).into_iter().flat_map(History::versions);
        let end =
            logs.filter_map(|log| Some(log.last()?.span.end_offset)).fold(end(self.own, id), Offset::max);
        ensure(offset <= end.0, id, || format!("{key:?} gets offset {offset}, but the log ends at {end}"))?;
        // A failover does not wait for a coordinator without a leader, whose log may end with a copied offset.
        let is_failover = self.own.mirroring.as_ref().is_some_and(|model| model.has_failed_over);
        ensure(is_failover || self.own.is_copy(&key.1), id, || {
            format!("{key:?} gets offset {offset} although it is no copy")
        })?;
        // A failover also clamps the offsets that this cluster's clients committed before a failback.
        let committed = |oracle: &Oracle| oracle.mirroring.as_ref()?.max_offsets.get(key).copied();
        ensure(Some(offset) <= committed(self.other).max(committed(self.own)), id, || {
            format!("{key:?} gets offset {offset}, which exceeds all that were committed")
        })
    }

    /// Checks a partition that is about to accept writes.
    pub(super) fn check_stopped(self, id: TopicIdPartition) -> Checked {
        let switch = self.own.phase().and_then(Phase::switch);
        let start = self.own.history(id).map_or(Offset::ZERO, |history| history.requested_log_start);
        let open = self.own.transactions.first_open(id, start).filter(|_| switch != Some(Switch::Canceled));
        ensure(open.is_none(), id, || {
            format!("the copied transaction at {open:?} is open after the switch")
        })?;
        if switch == Some(Switch::Promote) { self.check_equal(id) } else { Ok(()) }
    }

    fn check_equal(self, id: TopicIdPartition) -> Checked {
        let difference =
            self.other_id(id).and_then(|other| difference([(self.own, id), (self.other, other)]));
        ensure(difference.is_none(), id, || difference.unwrap_or_default())
    }

    /// Checks after a consistent failover or a promotion that each of the source's transactions is whole, and
    /// that its output is committed if and only if its input is consumed.
    pub(super) fn check_exactly_once(self) -> Checked {
        let mut outcomes = BTreeMap::new();
        // A lost tail of the input makes committed offsets exceed its end, and the mirror clamps those.
        let input_end = self.own.mirrored_partitions().last().map_or(0, |id| end(self.own, *id).0);
        let has_lost_input = self.other.counts.contains_key("source tails lost");
        for id in self.own.mirrored_partitions() {
            let (Some(own), Some(other_id)) = (self.own.history(id), self.other_id(id)) else { continue };
            let source = self.other.history(other_id).into_iter();
            for batch in source.flat_map(|source| source.batches_from(source.requested_log_start)) {
                let Some((work, _)) = Work::from_batch(batch).filter(|_| batch.view().is_transactional())
                else {
                    continue;
                };
                let offset = batch.span.base_offset;
                let copy = batch_at(&own.committed, offset);
                let is_removed = offset < own.requested_log_start
                    || copy.map_or(own.compaction.is_some() && offset < own.end(), |copy| {
                        copy.view().record_count() == 0
                    });
                if is_removed || !self.other.transactions.is_local(work) {
                    continue;
                }
                let is_committed = copy.is_some_and(|copy| Work::from_batch(copy) == Some((work, false)))
                    && self.own.transactions.outcome(id, offset) == Some(true);
                let is_whole = *outcomes.entry(work.transaction).or_insert(is_committed) == is_committed;
                ensure(is_whole, id, || format!("the switch commits only part of {work:?}"))?;
                let position = self.own.transactions.position(work.transaction.transactor);
                let is_clamped = has_lost_input && position.max(work.to) >= input_end;
                let is_exact = match (is_committed, self.other.transactions.outcome(other_id, offset)) {
                    (true, Some(false)) => false,
                    (true, _) => work.to <= position || is_clamped,
                    (false, Some(true)) => work.to > position,
                    (false, _) => true,
                };
                ensure(is_exact, id, || {
                    format!(
                        "after the switch, {work:?} has is_committed = {is_committed}, and the group is at {position}"
                    )
                })?;
            }
        }
        Ok(())
    }

    /// Describes what the mirror has yet to copy from an idle source.
    pub(super) fn lag(self) -> Option<(Option<TopicIdPartition>, String)> {
        let Some(mirror) = self.own.mirror().filter(|mirror| mirror.status.phase == Phase::Mirroring) else {
            return Some((
                None,
                format!("the standby is {:?}, and the source {:?}", self.own.phase(), self.other.phase()),
            ));
        };
        if mirror.topics.len() != TOPICS.len() {
            return Some((
                None,
                format!("the mirror has {} topics: {:?}", mirror.topics.len(), mirror.problems),
            ));
        }
        let mut input_end = 0;
        for id in self.own.mirrored_partitions() {
            let (own, other) = (end(self.own, id), end(self.other, self.other_id(id)?));
            let state = mirror.partition(id).map(|partition| &partition.state);
            if own != other || state != Some(&PartitionState::Copying) {
                let problems = &mirror.problems;
                return Some((
                    Some(id),
                    format!("the mirror is {state:?} at {own} of {other}: {problems:?}"),
                ));
            }
            input_end = own.0;
        }
        (0..TRANSACTORS).find_map(|number| {
            let [own, other] = [self.own, self.other].map(|oracle| oracle.transactions.position(number));
            (other > 0 && own != other.min(input_end))
                .then(|| (None, format!("the group of transactor {number} is at {own} instead of {other}")))
        })
    }

    /// Checks that the logs of idle clusters are equal.
    pub(super) fn check_at_rest(self) -> Checked {
        self.own.mirrored_partitions().into_iter().try_for_each(|id| self.check_equal(id))
    }
}
