//! `brokerctl consume`: prints records, with manual partition assignment or as a group member.
//!
//! | file | owns |
//! |---|---|
//! | this | options, and manual assignment |
//! | `position` | the syntax of `--from` and `--until` |
//! | `reader` | handling of consumer events |
//! | `printer` | record formatting |
//! | `group` | group membership: rebalances, commits, leaving |
//! | `share` | consuming from a share group |

mod group;
mod position;
mod printer;
mod reader;
mod share;

use std::collections::BTreeMap;
use std::io::Write;

use clap::ValueEnum;

pub(crate) use self::position::parse_position;
use self::printer::Printer;
use self::reader::Reader;
use super::encoding::Encoding;
use super::format::{FORMAT_HELP, Format, unescape};
use super::signals::stop_on_signals;
use super::{CtlError, GlobalArgs};
use crate::client::{Acknowledgement, Client, Consumer, ConsumerConfig, LogPosition, select_partitions};

const NOT_FOR_SHARE_GROUPS: [&str; 6] = ["group", "no_commit", "partition", "from", "until", "isolation"];

/// Options of `consume`.
#[derive(Debug, clap::Args)]
#[command(after_help = FORMAT_HELP)]
pub(crate) struct ConsumeArgs {
    /// Topics to consume
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Comma-separated partitions to consume [default: all]
    #[arg(long, short, value_delimiter = ',', conflicts_with = "group")]
    partition: Vec<i32>,
    /// Consume as a member of this group: resume from its committed offsets, commit printed records, and
    /// leave on exit
    #[arg(long, short, value_name = "GROUP")]
    group: Option<String>,
    /// With --group, do not commit offsets
    #[arg(long, requires = "group")]
    no_commit: bool,
    /// Consume from a queue as a member of this share group, and accept each record after printing it;
    /// without --follow, stop when no more records are available
    #[arg(long, value_name = "GROUP", conflicts_with_all = NOT_FOR_SHARE_GROUPS)]
    share: Option<String>,
    /// With --share, release the printed records on exit instead; this counts toward their delivery limit
    #[arg(long, requires = "share", conflicts_with_all = NOT_FOR_SHARE_GROUPS, conflicts_with_all = ["reject", "follow"])]
    release: bool,
    /// With --share, reject the printed records instead: they become dead letters, or are dropped if the
    /// group has no topic for them
    #[arg(long, requires = "share", conflicts_with_all = NOT_FOR_SHARE_GROUPS)]
    reject: bool,
    /// Start position: earliest, latest, an offset, -N (the last N offsets of each partition) or @TIME (a
    /// date, or Unix time in milliseconds); with --group, applies only to partitions without a committed
    /// offset
    #[arg(
        long,
        short = 'o',
        value_name = "POSITION",
        default_value = "earliest",
        value_parser = parse_position,
        allow_hyphen_values = true
    )]
    from: LogPosition,
    /// Stop before this offset or @TIME [default: the end offset when consuming starts]
    #[arg(long, value_name = "POSITION", value_parser = parse_position, conflicts_with = "follow", allow_hyphen_values = true)]
    until: Option<LogPosition>,
    /// Stop after this many records
    #[arg(long, short)]
    count: Option<u64>,
    /// Isolation level for transactional records
    #[arg(long, value_enum, default_value_t)]
    isolation: Isolation,
    /// Keep waiting for new records instead of stopping at the end
    #[arg(long, short)]
    follow: bool,
    /// With --follow, stop when no record has arrived for this many milliseconds
    #[arg(long, value_name = "MS", requires = "follow", conflicts_with = "share")]
    idle_timeout_ms: Option<u64>,
    /// Output format of each record (see the format specifiers below)
    #[arg(long, value_parser = Format::parse, default_value = "%s\\n")]
    format: Format,
    /// Encoding of keys
    #[arg(long, value_enum, default_value_t, value_name = "TYPE")]
    key_type: Encoding,
    /// Encoding of values
    #[arg(long, value_enum, default_value_t, value_name = "TYPE")]
    value_type: Encoding,
    /// Text to print for a null key or value
    #[arg(long, value_parser = unescape, default_value = "", value_name = "TEXT")]
    null: std::vec::Vec<u8>,
    /// Client id, which quotas and the connection list use
    #[arg(long, value_name = "ID", default_value = "brokerctl")]
    client_id: String,
}

/// Kafka's `isolation.level`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Isolation {
    /// All records, including those of aborted and open transactions
    #[default]
    #[value(name = "read_uncommitted", aliases = ["read-uncommitted", "uncommitted"])]
    ReadUncommitted,
    /// Committed and non-transactional records, up to the last stable offset
    #[value(name = "read_committed", aliases = ["read-committed", "committed"])]
    ReadCommitted,
}

impl ConsumeArgs {
    fn acknowledgement(&self) -> Acknowledgement {
        match (self.release, self.reject) {
            (true, _) => Acknowledgement::Release,
            (_, true) => Acknowledgement::Reject,
            _ => Acknowledgement::Accept,
        }
    }

    fn consumer_config(&self) -> ConsumerConfig {
        ConsumerConfig {
            from: self.from,
            until: self.until,
            follow: self.follow,
            max_records: self.count,
            read_committed: self.isolation == Isolation::ReadCommitted,
            // Retention may have deleted the records at a group's committed offset.
            reset_out_of_range: self.group.is_some(),
            // A group member gets new partitions from its coordinator.
            assign_new_partitions: self.follow && self.partition.is_empty() && self.group.is_none(),
        }
    }
}

pub(crate) fn run(args: &ConsumeArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    if args.topics.len() > 1 && !args.partition.is_empty() {
        return Err(CtlError::Usage("--partition requires a single topic".to_owned()));
    }
    let mut client = global.client()?.with_client_id(&args.client_id);
    let mut topics = BTreeMap::new();
    for name in &args.topics {
        topics.insert(name.clone(), client.topic(name, false)?);
    }
    let printer = Printer::new(args, global)?;
    if let Some(group) = &args.share {
        return share::read(args, group, &topics, printer, &mut client, out);
    }
    let consumer = Consumer::new(topics, args.consumer_config());
    let reader = Reader::new(consumer, printer);
    match &args.group {
        Some(id) => {
            let stop = stop_on_signals()?;
            group::read(args, id, reader, &mut client, &stop, out)
        }
        None => read(args, reader, &mut client, out),
    }
}

fn read(
    args: &ConsumeArgs,
    mut reader: Reader<'_>,
    client: &mut Client,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let mut partitions = Vec::new();
    for topic in reader.consumer.topics().values() {
        partitions.extend(select_partitions(topic, &args.partition)?);
    }
    partitions.into_iter().for_each(|partition| reader.consumer.assign(partition, None));
    while !reader.consumer.is_finished() && !reader.is_idle(args.idle_timeout_ms) {
        reader.poll(client, out)?;
        if !args.follow {
            reader.update_progress();
        }
    }
    Ok(())
}
