//! `brokerctl topic alter|delete`.

use std::io::Write;

use clap::Args;
use protocol::client::text::printable;
use protocol::error::ErrorCode;
use serde_json::json;

use super::{expand_patterns, parse_entry};
use crate::client::{Client, ConfigChange, ConfigOperation, ConfigResource, OffsetSpec, ResourceKind};
use crate::ctl::CtlError;
use crate::ctl::table::count_text;
use coord::mirror::Pattern;

/// Options of `topic alter`.
#[derive(Debug, Args)]
pub(crate) struct AlterArgs {
    /// Topic name, or a pattern such as 'orders-*' or '/orders-[0-9]+/'
    #[arg(value_parser = Pattern::parse)]
    name: Pattern,
    #[command(flatten)]
    changes: ChangeArgs,
    /// Validate the change without applying it
    #[arg(long)]
    check: bool,
}

/// The changes to apply. At least one is required.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct ChangeArgs {
    /// Increase the partition count to this number; this changes which partition a key maps to
    #[arg(long, short, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Set a topic config, such as retention.ms=3600000 (repeatable)
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_entry)]
    set: Vec<(String, String)>,
    /// Remove a topic config, reverting to the broker default (repeatable)
    #[arg(long, short, value_name = "NAME")]
    unset: Vec<String>,
}

pub(crate) fn alter(
    client: &mut Client,
    args: &AlterArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let names = expand_patterns(client, std::slice::from_ref(&args.name))?;
    names.iter().try_for_each(|name| alter_one(client, name, args, json, out))
}

fn alter_one(
    client: &mut Client,
    name: &str,
    args: &AlterArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let topic = client.topic(name, false)?;
    let resource = ConfigResource { kind: ResourceKind::Topic, name: name.to_owned() };
    let set = args.changes.set.iter().map(|(name, value)| ConfigChange {
        name: name.clone(),
        operation: ConfigOperation::Set,
        value: value.clone(),
    });
    let unset = args.changes.unset.iter().map(|name| ConfigChange {
        name: name.clone(),
        operation: ConfigOperation::Unset,
        value: String::new(),
    });
    let changes: Vec<ConfigChange> = set.chain(unset).collect();
    // Validate all changes before applying any.
    let passes: &[bool] = if args.check { &[true] } else { &[true, false] };
    for validate_only in passes {
        if !changes.is_empty() {
            client.alter_configs(&resource, &changes, *validate_only)?;
        }
        if let Some(count) = args.changes.partitions {
            client.create_partitions(name, count, *validate_only)?;
        }
    }
    if json {
        let value = json!({
            "name": name, "altered": !args.check, "partitions": args.changes.partitions.unwrap_or(topic.partitions.len() as i32),
        });
        return writeln!(out, "{value}").map_err(CtlError::stdout);
    }
    let mut descriptions = Vec::new();
    if let Some(count) = args.changes.partitions {
        descriptions.push(format!("set the partition count to {count} (from {})", topic.partitions.len()));
    }
    descriptions.extend(args.changes.set.iter().map(|(name, value)| format!("set {name}={value}")));
    descriptions.extend(args.changes.unset.iter().map(|name| format!("unset {name}")));
    let verb = if args.check { "would " } else { "" };
    let line = format!("{name}: {verb}{}", descriptions.join(", "));
    writeln!(out, "{}", printable(&line)).map_err(CtlError::stdout)
}

/// Builds the confirmation prompt for deleting the topics, including their record count.
pub(crate) fn delete_prompt(client: &mut Client, names: &[String]) -> Result<String, CtlError> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let topics = client.topics_named(&names)?;
    let partitions: Vec<_> = topics.values().flat_map(|topic| topic.topic_partitions()).collect();
    let starts = client.offsets(topics.values(), &partitions, OffsetSpec::Earliest)?;
    let ends = client.offsets(topics.values(), &partitions, OffsetSpec::Latest)?;
    let records: i64 = ends.iter().map(|(partition, end)| end - starts.get(partition).unwrap_or(end)).sum();
    let subject = match names[..] {
        [name] => format!("topic {name}"),
        _ => format!("{} ({})", count_text(names.len(), "topic"), names.join(", ")),
    };
    let records = count_text(usize::try_from(records).unwrap_or(0), "record");
    Ok(match partitions.len() - ends.len() {
        0 => format!("Delete {subject} with {records}?"),
        offline => format!(
            "Delete {subject} with at least {records} ({} not counted)?",
            count_text(offline, "offline partition")
        ),
    })
}

pub(crate) fn delete(
    client: &mut Client,
    names: &[String],
    if_exists: bool,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut failure = None;
    for (name, result) in client.delete_topics(&names)? {
        let missing =
            result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        if let Err(error) = result
            && !(missing && if_exists)
        {
            failure = Some((name, missing, error));
            continue;
        }
        let line = match json {
            true => json!({ "name": name, "deleted": !missing }).to_string(),
            false => format!("{}: {}", printable(&name), if missing { "does not exist" } else { "deleted" }),
        };
        writeln!(out, "{line}").map_err(CtlError::stdout)?;
    }
    match failure {
        None => Ok(()),
        Some((name, true, _)) => Err(client.no_such_topic(&name).into()),
        Some((_, false, error)) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fake_broker::{FakeBroker, Log};

    use super::*;

    #[test]
    fn the_confirmation_does_not_present_an_offline_partition_as_empty() {
        let broker = FakeBroker::start();
        broker.add_partition("t", Log { end: 100, ..Log::default() });
        let mut client = Client::new(vec![broker.address.clone()], Duration::from_secs(30));
        let mut prompt = || delete_prompt(&mut client, &["t".to_owned()]).expect("reachable");
        assert_eq!(prompt(), "Delete topic t with 100 records?");
        broker.set_online("t", 0, false);
        assert_eq!(prompt(), "Delete topic t with at least 0 records (1 offline partition not counted)?");
    }
}
