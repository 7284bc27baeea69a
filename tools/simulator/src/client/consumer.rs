//! A consumer that reads every data partition, from leaders and followers. It must see each record from its
//! start offset on exactly once and in order, unless the record was deleted or compacted away.
//!
//! It starts at the offset that ListOffsets returns. Like a real client, it validates its position with the
//! leader before it fetches in a new leader epoch (KIP-320). If the leader does not know the position's
//! epoch, or the epoch ended below the position, a real client would reset its offset and skip or reread
//! records. The simulation must not lose committed records, so either case is a violation.

use std::collections::BTreeMap;

use coord::types::LeaderEpoch;
use storage::{Offset, TopicIdPartition};

use super::{ClientBase, ClientEnv};
use crate::message::{OffsetSpec, PartitionMetadata, Request, Response};
use crate::oracle::Oracle;

/// The fetch position in one partition.
#[derive(Debug, Clone, Copy)]
struct Position {
    offset: Offset,
    /// The leader epoch of the preceding record, or the epoch that ListOffsets returned.
    epoch: LeaderEpoch,
    /// The leader epoch in which the position was last validated.
    validated_in: LeaderEpoch,
}

/// The partition of a request, and the leader epoch that was sent with it.
type RequestContext = (TopicIdPartition, LeaderEpoch);

#[derive(Debug)]
pub(crate) struct Consumer {
    base: ClientBase<RequestContext>,
    positions: BTreeMap<TopicIdPartition, Position>,
    /// The equivalent of `auto.offset.reset`.
    auto_offset_reset: OffsetSpec,
    interval_us: u64,
}

impl Consumer {
    /// Creates a consumer that polls about every `interval_us`. With `OffsetSpec::Latest`, it occasionally
    /// resets its positions.
    pub(crate) fn new(auto_offset_reset: OffsetSpec, interval_us: u64) -> Self {
        Consumer { base: ClientBase::default(), positions: BTreeMap::new(), auto_offset_reset, interval_us }
    }

    pub(super) fn tick(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.base.refresh_metadata(env);
        if !self.base.take_timed_out(env.now_us).is_empty() {
            self.base.needs_metadata = true;
        }
        if self.auto_offset_reset == OffsetSpec::Latest && !env.faults_ended && env.random.one_in(20) {
            self.base.in_flight.clear();
            self.positions.clear();
        }
        let partitions: Vec<_> = self.base.metadata.data_partitions().cloned().collect();
        for partition in &partitions {
            if !self.base.in_flight.values().any(|(_, (requested, _))| *requested == partition.id) {
                self.send_next(partition, env);
            }
        }
        env.now_us + env.random.between(self.interval_us / 2, self.interval_us * 2)
    }

    fn send_next(&mut self, partition: &PartitionMetadata, env: &mut ClientEnv<'_>) {
        let (id, leader_epoch) = (partition.id, partition.leader_epoch);
        let (broker, request) = match self.positions.get(&id) {
            None => (Some(partition.leader), Request::ListOffset(id, self.auto_offset_reset, leader_epoch)),
            Some(Position { epoch, validated_in, .. })
                if *epoch != LeaderEpoch::UNKNOWN && *validated_in < leader_epoch =>
            {
                (Some(partition.leader), Request::OffsetForLeaderEpoch(id, *epoch, leader_epoch))
            }
            Some(Position { offset, .. }) => {
                let replica = env.random.pick(&partition.replicas).copied();
                let from = if env.random.one_in(4) { replica } else { Some(partition.leader) };
                (from, Request::Fetch(id, *offset, leader_epoch))
            }
        };
        match broker.filter(|broker| broker.is_some()) {
            Some(broker) => drop(self.base.send(broker, (id, leader_epoch), request, env)),
            None => self.base.needs_metadata = true,
        }
    }

    pub(super) fn on_response(&mut self, correlation_id: u64, response: &Response, env: &mut ClientEnv<'_>) {
        let Some((id, leader_epoch)) = self.base.complete(correlation_id, response) else { return };
        if let Response::OffsetListed(Ok((offset, epoch))) = response {
            let position = Position { offset: *offset, epoch: *epoch, validated_in: LeaderEpoch::UNKNOWN };
            self.positions.insert(id, position);
            if self.auto_offset_reset == OffsetSpec::Earliest
                && *offset > Offset::ZERO
                && env.oracle.is_tiered(id)
            {
                env.oracle.check_out_of_range(id, Offset::ZERO, *offset);
            }
            return;
        }
        let Some(position) = self.positions.get_mut(&id) else {
            self.base.needs_metadata = true;
            return;
        };
        match response {
            Response::EpochEndOffset(Ok(end)) => {
                env.oracle.check_epoch_end(id, (position.offset, position.epoch), leader_epoch, *end);
                position.validated_in = leader_epoch;
            }
            Response::Fetched(Ok(batches)) => {
                env.oracle.check_fetch(id, position.offset, batches);
                if let Some(last) = batches.last() {
                    (position.offset, position.epoch) = (last.span.end_offset, last.span.leader_epoch);
                }
            }
            Response::OutOfRange(log_start) => {
                env.oracle.check_out_of_range(id, position.offset, *log_start);
                self.positions.remove(&id);
            }
            _ => self.base.needs_metadata = true,
        }
    }

    pub(super) fn pending_work(&self, oracle: &Oracle) -> Option<String> {
        let is_behind = |id: &TopicIdPartition| {
            let position = self.positions.get(id).map(|position| position.offset);
            oracle.history(*id).is_some_and(|history| position.is_none_or(|offset| offset < history.end()))
        };
        let mut partitions = self.base.metadata.data_partitions().map(|partition| partition.id);
        let id = partitions.find(is_behind)?;
        Some(format!("a consumer has read {id} up to {:?} only", self.positions.get(&id)))
    }
}
