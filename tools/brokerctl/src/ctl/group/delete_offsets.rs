//! `brokerctl group delete-offsets`.

use std::collections::BTreeMap;
use std::io::Write;

use clap::Args;
use serde_json::{Value, json};

use super::TopicSelector;
use crate::client::{Client, TopicPartition};
use crate::ctl::CtlError;
use crate::ctl::table::{cell, write_table};

/// Options of `group delete-offsets`.
#[derive(Debug, Args)]
pub(crate) struct DeleteOffsetsArgs {
    /// Group id
    group: String,
    /// Topic (repeatable); except in a share group, optionally with partitions, such as orders:0,3
    #[arg(long, short, required = true, value_name = "TOPIC[:PARTITIONS]")]
    topic: Vec<TopicSelector>,
    /// Show the offsets without deleting them (the default)
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Delete the offsets
    #[arg(long)]
    execute: bool,
}

/// The offsets that a group has in some partitions.
pub(crate) struct OffsetSelection<'a> {
    group: &'a str,
    pub is_share: bool,
    pub offsets: BTreeMap<TopicPartition, Option<i64>>,
}

impl<'a> OffsetSelection<'a> {
    /// Loads the group's offsets for `topics`, which may have been deleted.
    pub(crate) fn load(
        client: &mut Client,
        group: &'a str,
        topics: &[TopicSelector],
    ) -> Result<Self, CtlError> {
        // The empty group id can have offsets, but cannot be described.
        let is_share = !group.is_empty() && client.describe_group(group)?.is_share();
        if is_share && topics.iter().any(|selector| !selector.partitions.is_empty()) {
            return Err(CtlError::Usage(format!(
                "the offsets of share group '{group}' can only be deleted for whole topics"
            )));
        }
        let mut offsets: BTreeMap<_, _> = match is_share {
            true => client
                .share_offsets(group)?
                .0
                .into_iter()
                .map(|(partition, stored)| (partition, stored.start_offset))
                .collect(),
            false => client
                .committed(group)?
                .into_iter()
                .map(|(partition, stored)| (partition, Some(stored.offset)))
                .collect(),
        };
        offsets.retain(|partition, _| {
            topics.iter().any(|selector| {
                selector.topic == partition.topic
                    && (selector.partitions.is_empty() || selector.partitions.contains(&partition.partition))
            })
        });
        Ok(OffsetSelection { group, is_share, offsets })
    }

    pub(crate) fn delete(&self, client: &mut Client) -> Result<(), CtlError> {
        if self.offsets.is_empty() {
            return Ok(());
        }
        if !self.is_share {
            return Ok(client.delete_offsets(self.group, &Vec::from_iter(self.offsets.keys().cloned()))?);
        }
        let mut topics: Vec<&str> = self.offsets.keys().map(|partition| partition.topic.as_str()).collect();
        topics.dedup();
        Ok(client.delete_share_offsets(self.group, &topics)?)
    }
}

pub(crate) fn run(
    client: &mut Client,
    args: &DeleteOffsetsArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let selection = OffsetSelection::load(client, &args.group, &args.topic)?;
    if args.execute {
        selection.delete(client)?;
    }
    write(&selection, args.execute, json, out).map_err(CtlError::stdout)
}

fn write(
    selection: &OffsetSelection<'_>,
    executed: bool,
    json: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let offsets = selection.offsets.iter();
    if json {
        let rows = offsets
            .map(|(id, offset)| json!({ "topic": id.topic, "partition": id.partition, "offset": offset }));
        let rows = Value::from_iter(rows);
        return writeln!(
            out,
            "{}",
            json!({ "group": selection.group, "executed": executed, "partitions": rows })
        );
    }
    let rows: Vec<_> =
        offsets.map(|(id, offset)| vec![id.topic.clone(), id.partition.to_string(), cell(*offset)]).collect();
    if rows.is_empty() {
        return writeln!(out, "The group has no offsets for the selected partitions.");
    }
    let (heading, config) = match selection.is_share {
        true => ("START OFFSET", "share.auto.offset.reset"),
        false => ("COMMITTED OFFSET", "auto.offset.reset"),
    };
    write_table(out, &["TOPIC", "PARTITION", heading], &rows)?;
    writeln!(out, "Without these offsets, consumers start at {config}.")?;
    writeln!(out, "{}", if executed { "Done." } else { "No changes were made. Add --execute to apply them." })
}
