//! How far each copy has been verified, so that `finish` need not read everything again.
//!
//! Checkpoints are stored as the committed offsets of a group in the target cluster. They only save time:
//! without one, a partition is verified from its start. A failure to load or store them is therefore only a
//! warning.

use std::collections::BTreeMap;

use protocol::client::text::printable;
use protocol::records::BatchView;

use super::tracker::{PartitionProgress, ProgressTracker, StopReason};
use crate::client::{Client, ClientError, CommittedOffset, CommittedOffsets, TopicPartition};

/// The group whose offsets are the checkpoints.
pub(crate) const GROUP: &str = coord::mirror::CHECKPOINT_GROUP;

/// Identifies the last source batch that was verified. A log loses only its tail, so while this batch is
/// unchanged, all earlier ones are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The offset after the batch.
    pub end: i64,
    /// The epoch of the source leader that wrote the batch.
    leader_epoch: i32,
    /// Covers the batch's records, timestamps, producer id and sequence number.
    crc: u32,
}

impl Checkpoint {
    /// The checkpoint at the end of a source batch.
    pub(crate) fn after(batch: &BatchView<'_>) -> Checkpoint {
        Checkpoint { end: batch.next_offset(), leader_epoch: batch.leader_epoch(), crc: batch.crc() }
    }

    fn parse(committed: &CommittedOffset) -> Option<Checkpoint> {
        let (epoch, crc) = committed.metadata.strip_prefix("leader_epoch=")?.split_once(" crc=")?;
        let end = Some(committed.offset).filter(|end| *end > 0)?;
        Some(Checkpoint { end, leader_epoch: epoch.parse().ok()?, crc: crc.parse().ok()? })
    }

    fn to_committed(self) -> CommittedOffset {
        CommittedOffset {
            offset: self.end,
            metadata: format!("leader_epoch={} crc={}", self.leader_epoch, self.crc),
        }
    }
}

/// Loads and stores the checkpoints.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    stored: BTreeMap<TopicPartition, Checkpoint>,
    has_failed: bool,
}

impl Checkpoints {
    pub(crate) fn load(&mut self, target: &mut Client) -> BTreeMap<TopicPartition, Checkpoint> {
        let committed = target.committed(GROUP).inspect_err(|error| self.warn(error)).unwrap_or_default();
        let parsed = committed
            .into_iter()
            .filter_map(|(partition, stored)| Some((partition, Checkpoint::parse(&stored)?)));
        self.stored = parsed.collect();
        self.stored.clone()
    }

    /// Stores the checkpoints that have changed.
    pub(crate) fn store(&mut self, target: &mut Client, tracker: &ProgressTracker) {
        let changed: BTreeMap<TopicPartition, Checkpoint> = tracker
            .partitions()
            .iter()
            .filter(|(_, progress)| progress.is_active())
            .filter_map(|(partition, progress)| {
                Some((partition.clone(), progress.verification.checkpoint_to_store()?))
            })
            .filter(|(partition, checkpoint)| self.stored.get(partition) != Some(checkpoint))
            .collect();
        if changed.is_empty() {
            return;
        }
        let offsets: CommittedOffsets = changed
            .iter()
            .map(|(partition, checkpoint)| (partition.clone(), checkpoint.to_committed()))
            .collect();
        match target.commit_with_metadata(GROUP, None, &offsets) {
            Ok(()) => self.stored.extend(changed),
            Err(error) => self.warn(&error),
        }
    }

    fn warn(&mut self, error: &ClientError) {
        if !std::mem::replace(&mut self.has_failed, true) {
            let cause = error.to_string();
            notice!(
                "brokerctl: warning: cannot use the verification checkpoints, so 'migrate finish' may verify all records again: {}",
                printable(&cause)
            );
        }
    }
}

/// Removes the checkpoints of the partitions that have been switched.
pub(crate) fn remove_switched(target: &mut Client, tracker: &ProgressTracker) {
    let is_switched = |(_, progress): &(&TopicPartition, &PartitionProgress)| {
        progress.stop_reason == Some(StopReason::Switched)
    };
    let switched: Vec<_> =
        tracker.partitions().iter().filter(is_switched).map(|(partition, _)| partition.clone()).collect();
    // If there are none, or the principal may not delete them, there is nothing to report: they expire.
    if !switched.is_empty()
        && target.delete_offsets(GROUP, &switched).is_ok()
        && target.committed(GROUP).is_ok_and(|remaining| remaining.is_empty())
    {
        let _ = target.delete_group(GROUP);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_round_trips_and_other_offsets_are_not_checkpoints() {
        for seed in 1..1000_u32 {
            let crc = seed.wrapping_mul(2_654_435_761);
            let checkpoint = Checkpoint { end: i64::from(crc) + 1, leader_epoch: seed as i32 - 2, crc };
            let mut committed = checkpoint.to_committed();
            assert_eq!(Checkpoint::parse(&committed), Some(checkpoint));
            assert_eq!(Checkpoint::parse(&CommittedOffset { offset: i64::MIN, ..committed.clone() }), None);
            committed.metadata.insert(crc as usize % committed.metadata.len(), 'é');
            assert_eq!(Checkpoint::parse(&committed), None);
        }
    }
}
