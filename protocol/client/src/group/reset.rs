//! Resetting a group's offsets: first a plan, then a commit that requires an inactive group.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Client, ClientError, CommittedOffsets, GroupDescription, LogRange, OffsetSpec, Partial,
    PartitionsByBroker, TopicPartition, Transport,
};

const SAME_OFFSET: &str = "already at this offset";
const NO_OFFSET: &str = "no committed offset: unchanged";

/// Where to move committed offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResetTarget {
    /// To the log start offset.
    Earliest,
    /// To the high watermark.
    Latest,
    /// To the same offset in every partition.
    Offset(i64),
    /// To an offset for each partition.
    Offsets(BTreeMap<TopicPartition, i64>),
    /// Forward by this many offsets, or backward if negative.
    Shift(i64),
    /// To the first record at or after this time, in ms since the epoch.
    Timestamp(i64),
}

/// The planned reset of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionReset {
    /// The current committed offset.
    pub committed: Option<i64>,
    /// The partition's offsets, if its leader reported them.
    pub log: Option<LogRange>,
    /// The new offset, always within `log`. `None` leaves the partition unchanged.
    pub new: Option<i64>,
    /// An explanation for the operator, or empty.
    pub note: &'static str,
}

impl PartitionReset {
    /// The lag before the reset.
    pub fn lag(&self) -> Option<i64> {
        Some(self.log?.lag(Some(self.committed?)))
    }

    /// The lag at the new offset.
    pub fn new_lag(&self) -> Option<i64> {
        Some(self.log?.lag(Some(self.new?)))
    }

    fn unchanged(committed: Option<i64>, log: Option<LogRange>, note: &'static str) -> PartitionReset {
        PartitionReset { committed, log, new: None, note }
    }

    fn clamped(committed: Option<i64>, log: LogRange, requested: i64) -> PartitionReset {
        let (new, note) = match requested {
            _ if requested < log.start => (log.start, "below the log start offset: reset to earliest"),
            _ if requested > log.end => (log.end, "beyond the log end offset: reset to latest"),
            _ if committed == Some(requested) => (requested, SAME_OFFSET),
            _ => (requested, ""),
        };
        PartitionReset { committed, log: Some(log), new: Some(new), note }
    }
}

/// A planned offset reset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResetPlan {
    /// The plan for each partition.
    pub partitions: BTreeMap<TopicPartition, PartitionReset>,
    is_share: bool,
}

impl ResetPlan {
    /// Adapts the plan to a share group. A reset to its current start offset is a change, because later
    /// records lose their state.
    #[must_use]
    pub fn for_share_group(mut self) -> ResetPlan {
        for reset in self.partitions.values_mut() {
            reset.note = match reset.note {
                SAME_OFFSET => "same offset: later acknowledgements are discarded",
                NO_OFFSET => "no start offset: unchanged",
                note => note,
            };
        }
        ResetPlan { is_share: true, ..self }
    }

    /// The new offsets that have an effect.
    pub fn changes(&self) -> BTreeMap<TopicPartition, i64> {
        let changed =
            self.partitions.iter().filter(|(_, reset)| self.is_share || reset.new != reset.committed);
        changed.filter_map(|(partition, reset)| Some((partition.clone(), reset.new?))).collect()
    }
}

impl GroupDescription {
    /// Fails with [`ClientError::GroupActive`] if the group has members.
    pub fn require_inactive(&self) -> Result<(), ClientError> {
        if self.members.is_empty() {
            return Ok(());
        }
        let clients: BTreeSet<String> =
            self.members.iter().map(|member| format!("{} at {}", member.client_id, member.host())).collect();
        Err(ClientError::GroupActive {
            name: self.id.clone(),
            members: self.members.len(),
            clients: clients.into_iter().collect(),
        })
    }
}

impl<T: Transport> Client<T> {
    /// Plans a reset of `partitions` without changing anything. A partition whose offsets cannot be looked up
    /// stays unchanged.
    pub async fn plan_reset(
        &self,
        leaders: &PartitionsByBroker,
        partitions: &[TopicPartition],
        committed: &CommittedOffsets,
        target: &ResetTarget,
    ) -> Partial<ResetPlan> {
        let mut logs = self.log_ranges(leaders).await;
        let at_timestamp = match target {
            ResetTarget::Timestamp(ms) => {
                logs.absorb(self.list_offsets(leaders, OffsetSpec::Timestamp(*ms)).await)
            }
            _ => BTreeMap::new(),
        };
        logs.map(|logs| {
            let resets = partitions.iter().map(|partition| {
                let committed = committed.get(partition).map(|committed| committed.offset);
                let (log, at_timestamp) =
                    (logs.get(partition).copied(), at_timestamp.get(partition).copied());
                (partition.clone(), plan_partition(partition, target, committed, log, at_timestamp))
            });
            ResetPlan { partitions: resets.collect(), is_share: false }
        })
    }

    /// Sets the offsets of a group of any type, after checking that it has no members. An unused id becomes a
    /// consumer group.
    ///
    /// # Errors
    /// [`ClientError::GroupActive`], or any error that prevents checking for members.
    pub async fn reset_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        // The empty group id can have offsets, but cannot be joined or described.
        if !group.is_empty()
            && let Some(description) = self.find_group(group).await?
        {
            description.require_inactive()?;
            if description.is_share() {
                return self.alter_share_offsets(group, offsets).await;
            }
        }
        if offsets.is_empty() {
            return Ok(());
        }
        self.commit(group, None, offsets).await
    }
}

fn plan_partition(
    partition: &TopicPartition,
    target: &ResetTarget,
    committed: Option<i64>,
    log: Option<LogRange>,
    at_timestamp: Option<i64>,
) -> PartitionReset {
    const UNAVAILABLE: &str = "leader unavailable: unchanged";
    let Some(range) = log else { return PartitionReset::unchanged(committed, log, UNAVAILABLE) };
    let requested = match target {
        ResetTarget::Earliest => Ok(range.start),
        ResetTarget::Latest => Ok(range.end),
        ResetTarget::Offset(offset) => Ok(*offset),
        ResetTarget::Offsets(offsets) => offsets.get(partition).copied().ok_or("no offset given: unchanged"),
        ResetTarget::Shift(by) => committed.map(|offset| offset.saturating_add(*by)).ok_or(NO_OFFSET),
        ResetTarget::Timestamp(_) if at_timestamp.is_some_and(|offset| offset < 0) => {
            let note = "all records are older: reset to latest";
            return PartitionReset { committed, log, new: Some(range.end), note };
        }
        // Treating a failed lookup as "no such record" would skip unread records.
        ResetTarget::Timestamp(_) => at_timestamp.ok_or(UNAVAILABLE),
    };
    match requested {
        Ok(offset) => PartitionReset::clamped(committed, range, offset),
        Err(note) => PartitionReset::unchanged(committed, log, note),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(target: &ResetTarget, committed: Option<i64>, at_timestamp: Option<i64>) -> PartitionReset {
        let log = Some(LogRange { start: 10, end: 100 });
        plan_partition(&TopicPartition::new("t", 0), target, committed, log, at_timestamp)
    }

    #[test]
    fn new_offsets_are_within_the_log() {
        for (target, at_timestamp, new) in [
            (ResetTarget::Earliest, None, 10),
            (ResetTarget::Latest, None, 100),
            (ResetTarget::Offset(70), None, 70),
            (ResetTarget::Offset(0), None, 10),
            (ResetTarget::Offset(i64::MAX), None, 100),
            (ResetTarget::Shift(-20), None, 30),
            (ResetTarget::Shift(i64::MIN), None, 10),
            (ResetTarget::Shift(i64::MAX), None, 100),
            (ResetTarget::Timestamp(1), Some(42), 42),
            (ResetTarget::Timestamp(1), Some(-1), 100),
        ] {
            assert_eq!(plan(&target, Some(50), at_timestamp).new, Some(new), "{target:?}");
        }
    }

    #[test]
    fn a_partition_without_a_committed_offset_can_be_set_but_not_shifted() {
        assert_eq!(plan(&ResetTarget::Shift(5), None, None).new, None);
        let set = plan(&ResetTarget::Offset(20), None, None);
        assert_eq!((set.new, set.note), (Some(20), ""));
        assert_eq!(plan(&ResetTarget::Offset(50), Some(50), None).note, "already at this offset");
    }

    #[test]
    fn a_failed_timestamp_lookup_does_not_skip_to_the_end() {
        assert_eq!(plan(&ResetTarget::Timestamp(1), Some(50), None).new, None);
    }
}
