//! `brokerctl txn list|describe`.

use std::io::Write;

use clap::Args;
use protocol::client::text::printable;
use serde_json::{Value, json};

use crate::client::{Client, TransactionDescription};
use crate::ctl::CtlError;
use crate::ctl::table::{list_text, write_table};
use crate::ctl::time::utc_text;

/// Options of `txn list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Comma-separated states to list: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit,
    /// CompleteAbort
    #[arg(long, value_delimiter = ',')]
    state: Vec<String>,
    /// Comma-separated producer ids to list
    #[arg(long, value_delimiter = ',', value_name = "PRODUCER_ID")]
    producer: Vec<i64>,
}

/// Options of `txn describe`.
#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    /// Transactional ids
    #[arg(required = true, value_name = "TRANSACTIONAL_ID")]
    ids: Vec<String>,
}

pub(crate) fn list(
    client: &mut Client,
    args: &ListArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let listings = client.list_transactions(&args.state, &args.producer)?;
    if json {
        let rows = listings.iter().map(|listing| {
            json!({
                "transactional_id": listing.id, "producer_id": listing.producer_id, "state": listing.state,
                "coordinator": listing.coordinator,
            })
        });
        return writeln!(out, "{}", Value::from_iter(rows)).map_err(CtlError::stdout);
    }
    let rows = listings.into_iter().map(|listing| {
        vec![listing.id, listing.producer_id.to_string(), listing.state, listing.coordinator.to_string()]
    });
    let header = ["TRANSACTIONAL ID", "PRODUCER ID", "STATE", "COORDINATOR"];
    write_table(out, &header, &rows.collect::<Vec<_>>()).map_err(CtlError::stdout)
}

pub(crate) fn describe(
    client: &mut Client,
    args: &DescribeArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    for id in &args.ids {
        let txn = client.describe_transaction(id)?;
        match json {
            true => writeln!(out, "{}", to_json(&txn)),
            false => write(&txn, out),
        }
        .map_err(CtlError::stdout)?;
    }
    Ok(())
}

fn to_json(txn: &TransactionDescription) -> Value {
    let (producer_id, producer_epoch) = txn.producer;
    json!({
        "transactional_id": txn.id, "coordinator": txn.coordinator, "state": txn.state,
        "producer_id": producer_id, "producer_epoch": producer_epoch, "timeout_ms": txn.timeout_ms,
        "started_ms": txn.started_ms, "partitions": txn.partitions,
    })
}

fn write(txn: &TransactionDescription, out: &mut dyn Write) -> std::io::Result<()> {
    let (producer_id, producer_epoch) = txn.producer;
    let (id, state) = (printable(&txn.id), printable(&txn.state));
    let (coordinator, timeout) = (txn.coordinator, f64::from(txn.timeout_ms) / 1000.0);
    write!(
        out,
        "transactional id {id}   {state}   producer {producer_id}, epoch {producer_epoch}   coordinator {coordinator}"
    )?;
    match txn.started_ms {
        Some(started_ms) => writeln!(out, "   started {}   timeout {timeout} s", utc_text(started_ms))?,
        None => writeln!(out)?,
    }
    for (topic, partitions) in &txn.partitions {
        writeln!(out, "  {}:{}", printable(topic), list_text(partitions))?;
    }
    Ok(())
}
