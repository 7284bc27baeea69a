//! Records persistently that a copy differs from its source.
//!
//! The first mismatch is appended to the copy's `migration.source_id`. The topic then accepts neither
//! producers nor further copies, and every `migrate` step of every release rejects it. The mark outlives the
//! evidence, which retention may delete, and is deleted with the topic.

use std::fmt;

use super::plan::MIGRATION_SOURCE;
use crate::client::{Client, ClientError, ConfigChange, ConfigOperation, ConfigResource, ResourceKind};

const SEPARATOR: &str = " diverged ";

/// The range of offsets in which one partition differs between the clusters. Records inside the range may be
/// identical.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mismatch {
    pub partition: i32,
    /// The first offset that differs.
    pub first: i64,
    /// The last offset that differs.
    pub last: i64,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}-{}", self.partition, self.first, self.last)
    }
}

impl Mismatch {
    /// Parses the mismatch in `mark`, the `migration.source_id` of a copy of `source_id`.
    pub(crate) fn parse(mark: &str, source_id: &str) -> Option<Mismatch> {
        let (partition, offsets) = mark.strip_prefix(source_id)?.strip_prefix(SEPARATOR)?.split_once(':')?;
        let (first, last) = offsets.split_once('-')?;
        Some(Mismatch {
            partition: partition.parse().ok()?,
            first: first.parse().ok()?,
            last: last.parse().ok()?,
        })
    }

    /// `offsets 50 to 99 of orders-0`
    pub(crate) fn offsets_text(self, topic: &str) -> String {
        format!("offsets {} to {} of {topic}-{}", self.first, self.last, self.partition)
    }

    /// The error message for every subcommand except `verify`.
    pub(crate) fn message(self, topic: &str) -> String {
        format!(
            "the clusters differ at {}, probably because the source lost records after they were copied; the target may have their \
             only copy. Run 'brokerctl migrate verify --topic {topic}' with the same clusters to list all differences and the commands that resolve them",
            self.offsets_text(topic)
        )
    }
}

/// The parsed `migration.source_id` of a target topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mark {
    /// Not a copy: the topic accepts producers.
    None,
    /// A copy of the source topic.
    Copy,
    /// A copy that differs from the source topic.
    Diverged(Mismatch),
    /// A copy of another topic, with that topic's source id.
    Other(String),
}

impl Mark {
    /// Interprets the config's `value` relative to the source topic `source_id`.
    pub(crate) fn from_config(value: Option<&str>, source_id: &str) -> Mark {
        match value.unwrap_or_default() {
            "" => Mark::None,
            value if value == source_id => Mark::Copy,
            value => Mismatch::parse(value, source_id)
                .map_or_else(|| Mark::Other(value.to_owned()), Mark::Diverged),
        }
    }

    /// The current mark of `topic`.
    pub(crate) fn read(target: &mut Client, topic: &str, source_id: &str) -> Result<Mark, ClientError> {
        let mut values =
            target.retry(async |target| target.config_in_topics(&[topic], MIGRATION_SOURCE).await)?;
        let value = values.remove(topic).expect("a result for each requested topic")?;
        Ok(Mark::from_config(value.as_deref(), source_id))
    }
}

/// Stores `mismatch`, unless the topic has another one or is no longer a copy of `source_id`. Returns the
/// resulting mark.
pub(crate) fn record(
    target: &mut Client,
    topic: &str,
    source_id: &str,
    mismatch: Mismatch,
) -> Result<Mark, ClientError> {
    let mark = Mark::read(target, topic, source_id)?;
    // Marking a topic that has been switched would lock out its producers.
    if mark != Mark::Copy {
        return Ok(mark);
    }
    let resource = ConfigResource { kind: ResourceKind::Topic, name: topic.to_owned() };
    let value = format!("{source_id}{SEPARATOR}{mismatch}");
    let changes =
        [ConfigChange { name: MIGRATION_SOURCE.to_owned(), operation: ConfigOperation::Set, value }];
    target.retry(async |target| target.alter_configs(&resource, &changes, false).await)?;
    Ok(Mark::Diverged(mismatch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_round_trips_and_a_corrupt_one_is_not_a_valid_copy() {
        let mut seed = 59_u64;
        let mut next = || {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 1) as i64
        };
        for _ in 0..1000 {
            let mismatch = Mismatch { partition: (next() >> 32) as i32, first: next(), last: next() };
            let mut mark = format!("old/t{SEPARATOR}{mismatch}");
            assert_eq!(Mark::from_config(Some(&mark), "old/t"), Mark::Diverged(mismatch));
            assert_eq!(Mark::from_config(Some(&mark), "old/"), Mark::Other(mark.clone()));
            mark.insert((next() >> 32) as usize % mark.len(), 'é');
            assert_eq!(Mark::from_config(Some(&mark), "old/t"), Mark::Other(mark.clone()));
        }
    }
}
