//! The safety invariants and the final convergence check.

use std::collections::BTreeMap;

use coord_base::types::{BrokerId, LeaderEpoch};
use storage::Offset;

use super::controller::Controller;
use super::disk::{Batch, LogContent};
use super::world::Node;

/// The description of a violated invariant.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Violation(pub(super) String);

/// Every batch that any replica has exposed as committed, and the leader of every epoch.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    committed: Vec<Batch>,
    leaders: BTreeMap<LeaderEpoch, (BrokerId, i64)>,
}

impl Oracle {
    pub(super) fn committed_end(&self) -> Offset {
        self.committed.last().map_or(Offset::ZERO, |batch| batch.span.end_offset)
    }

    pub(super) fn committed_batch_count(&self) -> usize {
        self.committed.len()
    }

    /// Checks that the batches below a replica's high watermark equal those exposed before, and records the
    /// new ones.
    pub(super) fn record_high_watermark(
        &mut self,
        content: &LogContent,
        high_watermark: Offset,
    ) -> Result<(), Violation> {
        if high_watermark > content.end() {
            return Err(Violation(format!(
                "high watermark {high_watermark} is beyond the end {}",
                content.end()
            )));
        }
        let visible = content.batches.iter().filter(|batch| batch.span.end_offset <= high_watermark);
        for batch in visible {
            if batch.span.base_offset >= self.committed_end() {
                self.committed.push(*batch);
                continue;
            }
            let known =
                self.committed.binary_search_by_key(&batch.span.base_offset, |known| known.span.base_offset);
            match known {
                Ok(index) if self.committed[index] == *batch => {}
                _ => {
                    return Err(Violation(format!(
                        "{batch:?} is visible where a different batch was committed"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Checks that an epoch has only one leader, with one broker epoch.
    pub(super) fn record_leader(
        &mut self,
        epoch: LeaderEpoch,
        id: BrokerId,
        broker_epoch: i64,
    ) -> Result<(), Violation> {
        let leader = *self.leaders.entry(epoch).or_insert((id, broker_epoch));
        if leader == (id, broker_epoch) {
            Ok(())
        } else {
            Err(Violation(format!("epoch {epoch} has two leaders: {leader:?} and {id}")))
        }
    }

    /// Checks that every electable replica has every committed record from its log start offset on disk.
    pub(super) fn check_candidates(&self, controller: &Controller, nodes: &[Node]) -> Result<(), Violation> {
        let partition = &controller.partition;
        for id in partition.in_sync_replicas.iter().chain(&partition.eligible_leader_replicas) {
            let node = &nodes[id.0 as usize];
            if node.is_wiped {
                // The controller does not know about the wipe yet.
                continue;
            }
            self.check_complete(&node.disk.durable)
                .map_err(|missing| Violation(format!("candidate {id} lacks {missing:?}")))?;
        }
        Ok(())
    }

    fn check_complete(&self, content: &LogContent) -> Result<(), Batch> {
        let start = Offset(content.start);
        let from = self.committed.partition_point(|batch| batch.span.base_offset < start);
        let expected = &self.committed[from..];
        match expected.iter().enumerate().find(|(index, batch)| content.batches.get(*index) != Some(batch)) {
            Some((_, missing)) => Err(*missing),
            None => Ok(()),
        }
    }

    /// Checks that, once faults have ended, every replica is in sync and has the whole log and the final high
    /// watermark.
    pub(super) fn check_settled(&self, controller: &Controller, nodes: &[Node]) -> Result<(), Violation> {
        if controller.partition.in_sync_replicas.len() != nodes.len() {
            return Err(Violation(format!("the final ISR is incomplete: {:?}", controller.partition)));
        }
        for node in nodes {
            let replica =
                node.replica.as_ref().ok_or_else(|| Violation("a node is down after recovery".into()))?;
            let ends = (replica.log().end(), replica.log().durable_end(), replica.high_watermark());
            let end = self.committed_end();
            if ends != (end, end, end) {
                return Err(Violation(format!("node {} ends at {ends:?}, committed is {end}", node.id)));
            }
            self.check_complete(&node.disk.durable)
                .map_err(|missing| Violation(format!("node {} lacks {missing:?}", node.id)))?;
        }
        Ok(())
    }
}
