//! `brokerctl migrate status`: how the topics and groups are in both clusters.

use std::io::Write;

use serde_json::json;

use super::groups::GroupSync;
use super::migration::Migration;
use super::plan::{Planned, TopicState};
use crate::client::{OffsetSpec, TopicPartition};
use crate::ctl::CtlError;
use crate::ctl::table::{cell, write_table};

/// Shows the selected topics, and the groups that have committed offsets of those that are being copied.
pub fn run(migration: &mut Migration<'_>, is_json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
    let planned = migration.plan()?;
    let mut rows = Vec::new();
    for topic in &planned {
        rows.push((topic, behind(migration, topic)?));
    }
    let copies: Vec<Planned> =
        planned.iter().filter(|topic| topic.state == TopicState::Copy).cloned().collect();
    let mut groups = Vec::new();
    if !copies.is_empty() {
        migration.put_on_board(&copies.iter().collect::<Vec<_>>())?;
        for (partition, end) in copy_ends(migration, &copies)? {
            migration.board.found(&partition, end);
        }
        let clients = (&mut migration.old, &mut migration.new);
        groups = GroupSync::default().sync(clients, &migration.board, migration.selection, false)?;
    }
    if is_json {
        let topics = rows.iter().map(|(topic, behind)| {
            json!({ "topic": topic.old.name, "state": state_names(&topic.state).0, "partitions": topic.old.partitions.len(), "behind": behind })
        });
        let groups = groups.iter().map(|group| {
            json!({
                "group": group.id, "partitions": group.partitions, "different": group.different,
                "used_in_old": group.is_used_in_old, "used_in_new": group.is_used_in_new,
            })
        });
        let value = json!({ "topics": topics.collect::<Vec<_>>(), "groups": groups.collect::<Vec<_>>() });
        return writeln!(out, "{value}").map_err(CtlError::stdout);
    }
    let cells = rows.iter().map(|(topic, behind)| {
        let partitions = topic.old.partitions.len().to_string();
        vec![topic.old.name.clone(), partitions, cell(*behind), state_names(&topic.state).1.to_owned()]
    });
    write_table(out, &["TOPIC", "PARTITIONS", "LAG", "STATE"], &cells.collect::<Vec<_>>())
        .map_err(CtlError::stdout)?;
    if groups.is_empty() {
        return Ok(());
    }
    writeln!(out).map_err(CtlError::stdout)?;
    let cells = groups.iter().map(|group| {
        let used = match (group.is_used_in_old, group.is_used_in_new) {
            (false, false) => "neither",
            (true, false) => "source",
            (false, true) => "target",
            (true, true) => "both",
        };
        vec![group.id.clone(), group.partitions.to_string(), group.different.to_string(), used.to_owned()]
    });
    write_table(out, &["GROUP", "PARTITIONS", "DIFFERING OFFSETS", "ACTIVE IN"], &cells.collect::<Vec<_>>())
        .map_err(CtlError::stdout)
}

/// The stable value of the JSON field `state`, and the table cell.
fn state_names(state: &TopicState) -> (&'static str, &'static str) {
    match state {
        TopicState::Missing => ("not begun", "not started"),
        TopicState::Copy => ("copying", "copying"),
        TopicState::Own | TopicState::Empty => ("switched, or never copied", "switched, or never copied"),
        TopicState::Other(_) => ("a copy of another topic", "copy of another topic"),
    }
}

/// Offsets that the copy lacks.
fn behind(migration: &mut Migration<'_>, topic: &Planned) -> Result<Option<i64>, CtlError> {
    if topic.state != TopicState::Copy {
        return Ok(None);
    }
    let partitions: Vec<TopicPartition> = topic.old.topic_partitions().collect();
    let ends = migration.old.offsets([&topic.old], &partitions, OffsetSpec::Latest)?;
    let copied: i64 =
        copy_ends(migration, std::slice::from_ref(topic))?.into_iter().map(|(_, end)| end).sum();
    Ok(Some((ends.values().sum::<i64>() - copied).max(0)))
}

fn copy_ends(
    migration: &mut Migration<'_>,
    copies: &[Planned],
) -> Result<Vec<(TopicPartition, i64)>, CtlError> {
    let names: Vec<&str> = copies.iter().map(|topic| topic.old.name.as_str()).collect();
    let topics = migration.new.topics_named(&names)?;
    let partitions: Vec<TopicPartition> =
        topics.values().flat_map(|topic| topic.topic_partitions()).collect();
    Ok(migration.new.offsets(topics.values(), &partitions, OffsetSpec::Latest)?.into_iter().collect())
}
