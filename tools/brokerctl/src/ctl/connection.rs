//! `brokerctl connection`.

use std::borrow::Cow;
use std::io::{self, Write};
use std::time::Duration;

use clap::{Args, Subcommand};
use protocol::client::connections::{CONNECTIONS_MAX, ConnectionOrder};
use protocol::messages::describe_connections::DescribedConnection;

use super::output::safe_line;
use super::table::{bytes_text, cell, count_text, write_table};
use super::time::duration_text;
use super::{CtlError, GlobalArgs};
use crate::client::{ConnectionList, ConnectionQuery};

#[derive(Debug, Subcommand)]
pub(crate) enum ConnectionCommand {
    /// List the client connections of all brokers, with their users, traffic and topics
    List(ListArgs),
}

/// Options of `connection list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Only connections to this broker
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Only connections of this user
    #[arg(long)]
    user: Option<String>,
    /// Only connections with this client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Only connections that have produced to or consumed from this topic in the last 10 minutes
    #[arg(long)]
    topic: Option<String>,
    /// Only connections with this text in the address, principal, client id or software
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Sort by bytes, received, sent, throttled or age, largest first
    #[arg(long, value_name = "KEY", default_value = "bytes")]
    sort: ConnectionOrder,
    /// Maximum number of connections to list, up to 1000
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=CONNECTIONS_MAX as i64))]
    limit: u16,
}

pub(crate) fn run(
    command: &ConnectionCommand,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let ConnectionCommand::List(args) = command;
    let mut client = global.client()?;
    let cluster = client.describe_cluster()?;
    let brokers: Vec<_> = cluster.brokers.iter().map(|broker| (broker.id, broker.is_fenced)).collect();
    if let Some(id) = args.broker.filter(|id| brokers.iter().all(|(known, _)| known != id)) {
        return Err(CtlError::NotFound(format!("broker {id} does not exist")));
    }
    if let Some(topic) = &args.topic {
        // A misspelled name must not look like an unused topic.
        client.topic(topic, false)?;
    }
    let query = ConnectionQuery {
        broker: args.broker,
        user: args.user.as_deref(),
        client_id: args.client_id.as_deref(),
        topic: args.topic.as_deref(),
        search: args.search.as_deref(),
        order: args.sort,
        limit: args.limit.into(),
    };
    let list = client.connections(&brokers, query)?;
    match global.json {
        true => writeln!(out, "{}", list.to_json("connections")),
        false => write(&list, out),
    }
    .map_err(CtlError::stdout)
}

fn write(list: &ConnectionList, out: &mut dyn Write) -> io::Result<()> {
    let header = [
        "BROKER",
        "ADDRESS",
        "PRINCIPAL",
        "CLIENT ID",
        "SOFTWARE",
        "TLS",
        "AGE",
        "RECEIVED",
        "SENT",
        "THROTTLED",
        "PRODUCES",
        "CONSUMES",
    ];
    let rows: Vec<_> = list.connections.iter().map(|(broker, row)| cells(*broker, row)).collect();
    write_table(out, &header, &rows)?;
    if list.omitted() > 0 {
        let omitted = count_text(list.omitted(), "more connection");
        writeln!(out, "{omitted} not shown; add a filter or raise --limit")?;
    }
    for (id, reason) in &list.missing_brokers {
        writeln!(out, "the connections of broker {id} are missing: {}", safe_line(reason))?;
    }
    Ok(())
}

fn cells(broker: i32, row: &DescribedConnection<'_>) -> Vec<String> {
    let duration = |ms: i64| duration_text(Duration::from_millis(ms.unsigned_abs()));
    let topics = |names: &[Cow<'_, str>]| match (names.is_empty(), row.has_more_topics) {
        (true, false) => "-".to_owned(),
        (true, true) => "...".to_owned(),
        (false, has_more) => names.join(",") + if has_more { ",..." } else { "" },
    };
    let software = row.software_name.as_ref().zip(row.software_version.as_ref());
    let throttled = match row.throttled_ms {
        0 => "-".to_owned(),
        ms @ ..1000 => format!("{ms} ms"),
        ms => duration(ms),
    };
    vec![
        broker.to_string(),
        row.address.to_string(),
        row.principal.as_deref().unwrap_or("(unauthenticated)").to_owned(),
        cell(Some(&row.client_id).filter(|id| !id.is_empty())),
        cell(software.map(|(name, version)| format!("{name} {version}"))),
        cell(row.tls_version.as_ref()),
        duration(row.age_ms),
        bytes_text(row.received_bytes.unsigned_abs()),
        bytes_text(row.sent_bytes.unsigned_abs()),
        throttled + if row.is_throttled { " (now)" } else { "" },
        topics(&row.produced_topics),
        topics(&row.consumed_topics),
    ]
}
