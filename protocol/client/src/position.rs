//! Positions in a partition as users specify them, and their offsets.

use std::collections::BTreeMap;

use crate::{Client, ClientError, OffsetSpec, Topic, TopicPartition, Transport};

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogPosition {
    /// An offset that the leader looks up.
    Spec(OffsetSpec),
    /// This offset.
    Offset(i64),
    /// This many offsets before the end, but not before the log start offset.
    BeforeEnd(i64),
}

impl<T: Transport> Client<T> {
    /// The offset of `position` in each of `partitions`, whose end offsets are in `ends`. A timestamp after
    /// all records is the end.
    pub async fn resolve_position<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a Topic>,
        partitions: &[TopicPartition],
        position: LogPosition,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let end = |partition: &TopicPartition| ends.get(partition).copied().unwrap_or_default();
        match position {
            LogPosition::Spec(OffsetSpec::Latest) => Ok(partitions
                .iter()
                .filter_map(|partition| Some((partition.clone(), *ends.get(partition)?)))
                .collect()),
            LogPosition::Spec(spec) => {
                let mut offsets = self.offsets(topics, partitions, spec).await?;
                for (partition, offset) in offsets.iter_mut().filter(|(_, offset)| **offset < 0) {
                    *offset = end(partition);
                }
                Ok(offsets)
            }
            LogPosition::Offset(offset) => {
                Ok(partitions.iter().map(|partition| (partition.clone(), offset)).collect())
            }
            LogPosition::BeforeEnd(count) => {
                let mut offsets = self.offsets(topics, partitions, OffsetSpec::Earliest).await?;
                for (partition, offset) in &mut offsets {
                    *offset = (*offset).max(end(partition).saturating_sub(count));
                }
                Ok(offsets)
            }
        }
    }
}
