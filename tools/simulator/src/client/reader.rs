//! A consumer with `isolation.level=read_committed`. It starts at a random offset, filters aborted records
//! like a real client, and occasionally seeks to another random offset.

use std::collections::BTreeMap;

use storage::{Offset, TopicIdPartition};

use super::{Base, ClientEnv};
use crate::message::{PartitionMetadata, Request, Response};
use crate::oracle::Oracle;

#[derive(Debug, Default)]
pub struct Reader {
    base: Base<TopicIdPartition>,
    positions: BTreeMap<TopicIdPartition, Offset>,
}

impl Reader {
    pub fn new() -> Self {
        Reader::default()
    }

    pub(super) fn turn(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.base.refresh(env);
        self.base.wants_metadata |= !self.base.timed_out(env.now_us).is_empty();
        let partitions: Vec<PartitionMetadata> = self.base.metadata.data_partitions().cloned().collect();
        for partition in &partitions {
            if !self.base.asked.values().any(|(_, asked)| *asked == partition.id) {
                self.ask(partition, env);
            }
        }
        env.now_us + env.random.between(20_000, 100_000)
    }

    fn ask(&mut self, partition: &PartitionMetadata, env: &mut ClientEnv<'_>) {
        if !env.is_ending && env.random.one_in(8) {
            self.positions.remove(&partition.id);
        }
        let end = env.oracle.history(partition.id).map_or(Offset::ZERO, |history| history.end());
        let anywhere = Offset(env.random.below(end.0 as u64 + 1) as i64);
        let position = *self.positions.entry(partition.id).or_insert(anywhere);
        let any = env.random.pick(&partition.replicas).copied();
        let from = any.filter(|_| env.random.one_in(2)).unwrap_or(partition.leader);
        if from.is_some() {
            let request = Request::FetchCommitted(partition.id, position, partition.leader_epoch);
            self.base.ask(from, partition.id, request, env);
        } else {
            self.base.wants_metadata = true;
        }
    }

    pub(super) fn response(&mut self, number: u64, response: &Response, env: &mut ClientEnv<'_>) {
        let Some(id) = self.base.answered(number, response) else { return };
        let Some(position) = self.positions.get_mut(&id) else { return };
        match response {
            Response::FetchedCommitted(batches, aborted) => {
                env.oracle.read_committed(id, *position, batches, aborted);
                if let Some(last) = batches.last() {
                    *position = last.span.end_offset;
                }
            }
            // The random position may be below the log start offset.
            Response::OutOfRange(log_start) => *position = *log_start,
            _ => self.base.wants_metadata = true,
        }
    }

    pub(super) fn unfinished(&self, oracle: &Oracle) -> Option<String> {
        let is_behind = |(id, position): &(&TopicIdPartition, &Offset)| {
            oracle.history(**id).is_some_and(|history| **position < history.end())
        };
        let (id, position) = self.positions.iter().find(is_behind)?;
        Some(format!("a read_committed consumer has read {id} up to {position} only"))
    }
}
