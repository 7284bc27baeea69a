//! `brokerctl cluster restore-points` and `cluster verify`, and how a restore point and its gaps are shown.

use std::io::Write;
use std::time::{Duration, Instant};

use clap::Args;
use kafka_client::{MissingRecords, PointOrigin, RestorePoint};
use protocol::client::text::printable;
use protocol::messages::VerifyRestorePointRequest;
use serde_json::{Value, json};

use crate::ctl::table::{bytes_text, count_text, write_table};
use crate::ctl::time::{parse_timestamp, utc_text};
use crate::ctl::{CtlError, GlobalArgs};

const VERIFY_NOTES: &str = "\
A broker reads every object of the point and checks its checksums. Nothing is changed or taken over, so any cluster with the same \
remote_url and restore_point_key_file can do it. Exits with code 1 if a restore would lack records.";

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Options that select a restore point.
#[derive(Debug, Args)]
pub(crate) struct PointArgs {
    /// Use the newest point that is not later than this, such as 2026-03-01T12:00:00Z or -10m [default: the
    /// newest]
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp, allow_hyphen_values = true)]
    pub at: Option<i64>,
    /// The backup, if the bucket has several; see 'cluster restore-points'
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    pub backup: Option<u64>,
    /// The name or id of the cluster that wrote the point; see 'cluster restore-points'
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Also consider partial points, in which some partitions are older and transactions may be incomplete,
    /// and points that have lost a pack
    #[arg(long)]
    pub allow_partial: bool,
}

/// A hexadecimal id, as the bucket and these commands show them.
pub(crate) fn parse_id(id: &str) -> Result<u64, std::num::ParseIntError> {
    u64::from_str_radix(id.trim(), 16)
}

/// Options of `cluster verify`.
#[derive(Debug, Args)]
#[command(after_help = VERIFY_NOTES)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    point: PointArgs,
    /// Only check that the objects exist and have their sizes
    #[arg(long)]
    quick: bool,
    /// Also fail if the point is earlier than this, such as -1h
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp, allow_hyphen_values = true)]
    newer_than: Option<i64>,
}

/// `restore point TIME of backup ID`, and its cluster.
pub(crate) fn origin_text(origin: &PointOrigin) -> String {
    let point = format!("restore point {} of backup {:016x}", utc_text(origin.time_ms), origin.backup);
    match origin.name.is_empty() {
        true => point,
        false => format!("{point}, written by {} on {}", printable(&origin.name), printable(&origin.host)),
    }
}

/// Adds the origin's fields to the JSON object `object`.
pub(crate) fn origin_json(origin: &PointOrigin, mut object: Value) -> Value {
    let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    object["backup"] = json!(format!("{:016x}", origin.backup));
    object["time_ms"] = json!(origin.time_ms);
    object["cluster"] = json!({ "id": format!("{:016x}", origin.owner), "name": non_empty(&origin.name), "host": non_empty(&origin.host) });
    object
}

pub(crate) fn missing_json(missing: &[MissingRecords]) -> Value {
    let object = |missing: &MissingRecords| {
        let (partition, offsets) = missing.records.clone().unzip();
        json!({
            "topic": partition.as_ref().map(|id| &id.topic), "partition": partition.as_ref().map(|id| id.partition),
            "start_offset": offsets.as_ref().map(|offsets| offsets.start), "end_offset": offsets.map(|offsets| offsets.end),
            "cause": missing.cause,
        })
    };
    missing.iter().map(object).collect()
}

/// Writes one line per missing range.
pub(crate) fn write_missing(missing: &[MissingRecords], out: &mut dyn Write) -> std::io::Result<()> {
    missing.iter().try_for_each(|MissingRecords { records, cause }| {
        let description = match records {
            Some((partition, offsets)) => {
                format!("{partition}, offsets {} to {}", offsets.start, offsets.end - 1)
            }
            None => "possibly the newest records of any partition that one shard led".to_owned(),
        };
        writeln!(out, "missing: {} ({})", printable(&description), printable(cause))
    })
}

pub(crate) fn list(global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let points = global.client()?.restore_points()?;
    if global.json {
        let object = |point: &RestorePoint| {
            origin_json(&point.origin, json!({ "own": point.is_own, "complete": point.is_complete }))
        };
        return writeln!(out, "{}", Value::from_iter(points.iter().map(object))).map_err(CtlError::stdout);
    }
    let row = |RestorePoint { origin, is_own, is_complete }: &RestorePoint| {
        let or_dash = |text: &str| if text.is_empty() { "-".to_owned() } else { printable(text).to_string() };
        vec![
            format!("{:016x}", origin.backup),
            if *is_own { "this" } else { "other" }.to_owned(),
            utc_text(origin.time_ms),
            if *is_complete { "complete" } else { "partial" }.to_owned(),
            format!("{:016x}", origin.owner),
            or_dash(&origin.name),
            or_dash(&origin.host),
        ]
    };
    let header = ["BACKUP", "CLUSTER", "TIME", "STATE", "ID", "NAME", "HOST"];
    write_table(out, &header, &points.iter().map(row).collect::<Vec<_>>()).map_err(CtlError::stdout)
}

pub(crate) fn verify(args: &VerifyArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let request = VerifyRestorePointRequest {
        backup: args.point.backup.unwrap_or(0) as i64,
        cluster: args.point.cluster.as_deref().map(Into::into),
        time_ms: args.point.at.unwrap_or(i64::MAX),
        allow_partial: args.point.allow_partial,
        read_contents: !args.quick,
        ..Default::default()
    };
    let mut last_report = Instant::now();
    let verified = global.client()?.verify_restore_point(request, |read_bytes| {
        if global.is_for_terminal && last_report.elapsed() >= REPORT_INTERVAL {
            notice!("read {}", bytes_text(read_bytes));
            last_report = Instant::now();
        }
    })?;
    let (origin, missing) = (&verified.origin, &verified.missing);
    let outcome = match args.quick {
        _ if !missing.is_empty() => "damaged".to_owned(),
        true => "all objects exist".to_owned(),
        false => format!("intact; read {}", bytes_text(verified.read_bytes)),
    };
    match global.json {
        true => writeln!(
            out,
            "{}",
            origin_json(
                origin,
                json!({ "read_bytes": verified.read_bytes, "missing": missing_json(missing) })
            )
        ),
        false => {
            writeln!(out, "{}: {outcome}", origin_text(origin)).and_then(|()| write_missing(missing, out))
        }
    }
    .map_err(CtlError::stdout)?;
    match missing.len() {
        0 if args.newer_than.is_some_and(|earliest| origin.time_ms < earliest) => Err(CtlError::Data(
            "the point is older than --newer-than; see 'brokerctl cluster --check' on its cluster".to_owned(),
        )),
        0 => Ok(()),
        count => Err(CtlError::Data(format!(
            "a restore would lack {}; on the cluster that wrote the point, 'brokerctl log verify' repairs what it can",
            count_text(count, "offset range")
        ))),
    }
}
