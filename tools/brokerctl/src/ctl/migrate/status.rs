//! `brokerctl migrate status`: the state of the topics and groups in both clusters.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::json;

use super::groups::GroupSync;
use super::migration::Migration;
use super::plan::{self, PlannedTopic, TopicState};
use crate::client::{OffsetSpec, TopicPartition};
use crate::ctl::CtlError;
use crate::ctl::table::{cell, write_table};

/// Shows the selected topics, and the groups that have committed offsets for the topics being copied.
pub(crate) fn run(migration: &mut Migration<'_>, is_json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
    let planned = migration.plan()?;
    show(migration, &planned, is_json, out)?;
    plan::require_no_problem(&planned)
}

fn show(
    migration: &mut Migration<'_>,
    planned: &[PlannedTopic],
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let mut rows = Vec::new();
    for topic in planned {
        rows.push((topic, topic_lag(migration, topic)?));
    }
    let copies: Vec<PlannedTopic> =
        planned.iter().filter(|topic| topic.state == TopicState::Copy).cloned().collect();
    let mut groups = Vec::new();
    if !copies.is_empty() {
        migration.track_topics(&copies.iter().collect::<Vec<_>>(), &BTreeMap::new())?;
        for (partition, end) in copy_ends(migration, &copies)? {
            migration.tracker.set_target_end(&partition, end);
        }
        let clients = (&mut migration.source, &mut migration.target);
        groups = GroupSync::default().sync(clients, &migration.tracker, migration.selection, false)?;
    }
    if is_json {
        let topics = rows.iter().map(|(topic, topic_lag)| {
            json!({ "topic": topic.source_topic.name, "state": state_names(&topic.state).0, "partitions": topic.source_topic.partitions.len(), "behind": topic_lag })
        });
        let groups = groups.iter().map(|group| {
            json!({
                "group": group.id, "partitions": group.partitions, "different": group.different,
                "used_in_old": group.is_active_in_source, "used_in_new": group.is_active_in_target,
            })
        });
        let value = json!({ "topics": topics.collect::<Vec<_>>(), "groups": groups.collect::<Vec<_>>() });
        return writeln!(out, "{value}").map_err(CtlError::stdout);
    }
    let cells = rows.iter().map(|(topic, topic_lag)| {
        let partitions = topic.source_topic.partitions.len().to_string();
        vec![
            topic.source_topic.name.clone(),
            partitions,
            cell(*topic_lag),
            state_names(&topic.state).1.to_owned(),
        ]
    });
    write_table(out, &["TOPIC", "PARTITIONS", "LAG", "STATE"], &cells.collect::<Vec<_>>())
        .map_err(CtlError::stdout)?;
    if groups.is_empty() {
        return Ok(());
    }
    writeln!(out).map_err(CtlError::stdout)?;
    let cells = groups.iter().map(|group| {
        let active_in = match (group.is_active_in_source, group.is_active_in_target) {
            (false, false) => "neither",
            (true, false) => "source",
            (false, true) => "target",
            (true, true) => "both",
        };
        vec![
            group.id.clone(),
            group.partitions.to_string(),
            group.different.to_string(),
            active_in.to_owned(),
        ]
    });
    write_table(out, &["GROUP", "PARTITIONS", "DIFFERING OFFSETS", "ACTIVE IN"], &cells.collect::<Vec<_>>())
        .map_err(CtlError::stdout)
}

/// The stable value of the JSON field `state`, and the table cell.
fn state_names(state: &TopicState) -> (&'static str, &'static str) {
    match state {
        TopicState::Missing => ("not begun", "not started"),
        TopicState::Copy => ("copying", "copying"),
        TopicState::Independent | TopicState::Empty => {
            ("switched, or never copied", "switched, or never copied")
        }
        TopicState::Diverged(_) => ("diverged", "differs from the source"),
        TopicState::Other(_) => ("a copy of another topic", "copy of another topic"),
    }
}

/// The number of offsets left to copy; `None` if the target topic is not a copy, or if a partition is
/// offline.
fn topic_lag(migration: &mut Migration<'_>, topic: &PlannedTopic) -> Result<Option<i64>, CtlError> {
    if topic.state != TopicState::Copy {
        return Ok(None);
    }
    let partitions: Vec<TopicPartition> = topic.source_topic.topic_partitions().collect();
    let ends = migration.source.offsets([&topic.source_topic], &partitions, OffsetSpec::Latest)?;
    let target = migration.target.topics_named(&[&topic.source_topic.name])?;
    let Some(target) = target.get(&topic.source_topic.name) else { return Ok(None) };
    let copied = migration.target.offsets(
        [target],
        &target.topic_partitions().collect::<Vec<_>>(),
        OffsetSpec::Latest,
    )?;
    Ok(lag(&partitions, &ends, target.partitions.len(), &copied))
}

/// The sum of the lags of `partitions`, of which the target has the first `target_partitions`.
fn lag(
    partitions: &[TopicPartition],
    ends: &BTreeMap<TopicPartition, i64>,
    target_partitions: usize,
    copied: &BTreeMap<TopicPartition, i64>,
) -> Option<i64> {
    let lag = |partition: &TopicPartition| {
        let exists = usize::try_from(partition.partition).is_ok_and(|index| index < target_partitions);
        let copied = if exists { *copied.get(partition)? } else { 0 };
        Some((ends.get(partition)? - copied).max(0))
    };
    partitions.iter().map(lag).sum()
}

fn copy_ends(
    migration: &mut Migration<'_>,
    copies: &[PlannedTopic],
) -> Result<Vec<(TopicPartition, i64)>, CtlError> {
    let names: Vec<&str> = copies.iter().map(|topic| topic.source_topic.name.as_str()).collect();
    let topics = migration.target.topics_named(&names)?;
    let partitions: Vec<TopicPartition> =
        topics.values().flat_map(|topic| topic.topic_partitions()).collect();
    Ok(migration.target.offsets(topics.values(), &partitions, OffsetSpec::Latest)?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_unknown_while_a_partition_is_offline() {
        let partitions = [TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
        let offsets = |offsets: &[i64]| partitions.iter().cloned().zip(offsets.iter().copied()).collect();
        assert_eq!(lag(&partitions, &offsets(&[10, 20]), 2, &offsets(&[9, 18])), Some(3));
        assert_eq!(lag(&partitions, &offsets(&[10, 20]), 1, &offsets(&[9])), Some(21), "a new partition");
        assert_eq!(lag(&partitions, &offsets(&[10, 20]), 2, &offsets(&[9])), None);
        assert_eq!(lag(&partitions, &offsets(&[10]), 2, &offsets(&[9, 18])), None);
    }
}
