//! A consumer with `isolation.level=read_committed`. It starts at a random offset, and occasionally seeks to
//! another. The oracle filters aborted records from the responses as a real client would.

use std::collections::BTreeMap;

use storage::{Offset, TopicIdPartition};

use super::{ClientBase, ClientEnv};
use crate::message::{PartitionMetadata, Request, Response};
use crate::oracle::Oracle;

#[derive(Debug, Default)]
pub(crate) struct ReadCommittedConsumer {
    base: ClientBase<TopicIdPartition>,
    positions: BTreeMap<TopicIdPartition, Offset>,
}

impl ReadCommittedConsumer {
    pub(crate) fn new() -> Self {
        ReadCommittedConsumer::default()
    }

    pub(super) fn tick(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.base.refresh_metadata(env);
        self.base.needs_metadata |= !self.base.take_timed_out(env.now_us).is_empty();
        let partitions: Vec<PartitionMetadata> = self.base.metadata.data_partitions().cloned().collect();
        for partition in &partitions {
            if !self.base.in_flight.values().any(|(_, requested)| *requested == partition.id) {
                self.send_fetch(partition, env);
            }
        }
        env.now_us + env.random.between(20_000, 100_000)
    }

    fn send_fetch(&mut self, partition: &PartitionMetadata, env: &mut ClientEnv<'_>) {
        if !env.faults_ended && env.random.one_in(8) {
            self.positions.remove(&partition.id);
        }
        let end = env.oracle.history(partition.id).map_or(Offset::ZERO, |history| history.end());
        let random_offset = Offset(env.random.below(end.0 as u64 + 1) as i64);
        let position = *self.positions.entry(partition.id).or_insert(random_offset);
        let replica = env.random.pick(&partition.replicas).copied();
        let from = replica.filter(|_| env.random.one_in(2)).unwrap_or(partition.leader);
        if from.is_some() {
            let request = Request::FetchCommitted(partition.id, position, partition.leader_epoch);
            self.base.send(from, partition.id, request, env);
        } else {
            self.base.needs_metadata = true;
        }
    }

    pub(super) fn on_response(&mut self, correlation_id: u64, response: &Response, env: &mut ClientEnv<'_>) {
        let Some(id) = self.base.complete(correlation_id, response) else { return };
        let Some(position) = self.positions.get_mut(&id) else { return };
        match response {
            Response::FetchedCommitted(batches, aborted) => {
                env.oracle.check_committed_fetch(id, *position, batches, aborted);
                if let Some(last) = batches.last() {
                    *position = last.span.end_offset;
                }
            }
            // The random position may be below the log start offset.
            Response::OutOfRange(log_start) => *position = *log_start,
            _ => self.base.needs_metadata = true,
        }
    }

    pub(super) fn pending_work(&self, oracle: &Oracle) -> Option<String> {
        let is_behind = |(id, position): &(&TopicIdPartition, &Offset)| {
            oracle.history(**id).is_some_and(|history| **position < history.end())
        };
        let (id, position) = self.positions.iter().find(is_behind)?;
        Some(format!("a read_committed consumer has read {id} up to {position} only"))
    }
}
