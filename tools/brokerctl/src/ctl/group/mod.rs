//! `brokerctl group`.
//!
//! | file | owns |
//! |---|---|
//! | `show` | `group list`, `group describe`: states, members, lag |
//! | `delete` | `group delete` |
//! | `delete_offsets` | `group delete-offsets` |
//! | `redrive/` | `group redrive` |
//! | `share` | the check for a share group |
//! | `reset` | `group reset` |
//! | `offsets_file` | the parser for `group reset --from-file` |

mod delete;
mod delete_offsets;
mod offsets_file;
mod redrive;
mod reset;
mod share;
mod show;

use std::collections::BTreeSet;
use std::io::Write;
use std::str::FromStr;

use clap::Subcommand;

pub(crate) use self::share::find_share_group;
use super::{CtlError, GlobalArgs};
use crate::client::{Client, ClientError, Topic, TopicPartition, select_partitions};

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List groups with their types and states
    List(show::ListArgs),
    /// Show a group's members, assignments, offsets and lag, and a share group's configs
    Describe(show::DescribeArgs),
    /// Reset a group's committed offsets or start offsets, to reprocess or skip records
    Reset(reset::ResetArgs),
    /// Delete groups, or their committed offsets for some topics
    Delete(delete::DeleteArgs),
    /// Delete a group's offsets for some topics, after a preview
    DeleteOffsets(delete_offsets::DeleteOffsetsArgs),
    /// Send a share group's dead letters back to their source partitions
    Redrive(redrive::RedriveArgs),
}

pub(crate) fn run(command: &GroupCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    match command {
        GroupCommand::List(args) => show::list(&mut client, args, global.json, out),
        GroupCommand::Describe(args) => show::describe(&mut client, args, global.json, out),
        GroupCommand::Reset(args) => reset::run(&mut client, args, global.json, out),
        GroupCommand::Delete(args) => delete::run(&mut client, args, global.json, out),
        GroupCommand::DeleteOffsets(args) => delete_offsets::run(&mut client, args, global.json, out),
        GroupCommand::Redrive(args) => redrive::run(&mut client, args, global.json, out),
    }
}

/// A topic with an optional partition list, such as `orders` or `orders:0,3`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopicSelector {
    pub topic: String,
    /// An empty list selects all partitions.
    pub partitions: Vec<i32>,
}

impl TopicSelector {
    /// The selected topics and partitions, without duplicates. All must exist.
    pub(crate) fn resolve(
        client: &mut Client,
        selectors: &[TopicSelector],
    ) -> Result<(Vec<Topic>, Vec<TopicPartition>), ClientError> {
        let mut topics: Vec<Topic> = Vec::new();
        let mut partitions = BTreeSet::new();
        for selector in selectors {
            let topic = client.topic(&selector.topic, false)?;
            partitions.extend(select_partitions(&topic, &selector.partitions)?);
            if !topics.iter().any(|existing| existing.name == topic.name) {
                topics.push(topic);
            }
        }
        Ok((topics, partitions.into_iter().collect()))
    }
}

impl FromStr for TopicSelector {
    type Err = String;

    fn from_str(text: &str) -> Result<TopicSelector, String> {
        // Topic names cannot contain a colon.
        let (topic, partitions) = match text.split_once(':') {
            Some((topic, partitions)) => (topic, partitions.split(',').map(str::parse).collect()),
            None => (text, Ok(Vec::new())),
        };
        match partitions {
            Ok(partitions) if !topic.is_empty() => Ok(TopicSelector { topic: topic.to_owned(), partitions }),
            _ => Err(format!("expected TOPIC or TOPIC:PARTITIONS, such as orders:0,3; got '{text}'")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_is_a_topic_with_optional_partitions() {
        let selector = |topic: &str, partitions: &[i32]| {
            Ok(TopicSelector { topic: topic.to_owned(), partitions: partitions.to_vec() })
        };
        assert_eq!("orders".parse(), selector("orders", &[]));
        assert_eq!("orders:0,3".parse(), selector("orders", &[0, 3]));
        for bad in ["", ":1", "orders:", "orders:x"] {
            assert!(bad.parse::<TopicSelector>().is_err(), "{bad} was accepted");
        }
    }
}
