//! `brokerctl topic create|clone`.

use std::io::Write;

use clap::Args;
use protocol::client::text::printable;
use protocol::error::ErrorCode;
use protocol::uuid_text;
use serde_json::json;

use super::parse_entry;
use crate::client::{Client, CreatedTopic, NewTopic};
use crate::ctl::CtlError;

/// Options of `topic create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Topic name
    name: String,
    /// Number of partitions [default: the broker's num.partitions]
    #[arg(long, short, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas per partition [default: the broker's default.replication.factor]
    #[arg(long, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic config, such as retention.ms=3600000 (repeatable)
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_entry)]
    config: Vec<(String, String)>,
    /// Succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating the topic
    #[arg(long)]
    check: bool,
}

pub(crate) fn clone(
    client: &mut Client,
    source: &str,
    name: &str,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let id = protocol::uuid_text(client.clone_topic(source, name)?);
    match json {
        true => writeln!(out, "{}", json!({ "name": name, "id": id, "source": source })),
        false => writeln!(out, "cloned topic {source} to {name}"),
    }
    .map_err(CtlError::stdout)
}

pub(crate) fn run(
    client: &mut Client,
    args: &CreateArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let topic = NewTopic {
        name: args.name.clone(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        configs: args.config.clone(),
    };
    let (result, existed) = match client.create_topic(&topic, args.check) {
        Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
            (CreatedTopic::default(), true)
        }
        created => (created?, false),
    };
    if json {
        let value = json!({
            "name": args.name, "id": uuid_text(result.id), "created": !existed && !args.check,
            "partitions": result.partitions, "replication_factor": result.replication_factor,
        });
        writeln!(out, "{value}").map_err(CtlError::stdout)
    } else {
        let outcome = match (existed, args.check) {
            (true, _) => "already exists",
            (false, true) => "would be created",
            (false, false) => "created",
        };
        writeln!(out, "{}: {outcome}", printable(&args.name)).map_err(CtlError::stdout)
    }
}
