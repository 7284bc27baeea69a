//! `brokerctl topic restore`.

use std::io::Write;

use clap::Args;
use protocol::messages::RestoreTopicRequest;
use serde_json::json;

use crate::client::Client;
use crate::ctl::CtlError;
use crate::ctl::cluster::points::{missing_json, origin_json, origin_text, write_missing};
use crate::ctl::table::count_text;
use crate::ctl::time::parse_timestamp;

const NOTES: &str = "\
The topic gets the records, offsets and configs that it had in the restore point, and a new id. Group offsets are not restored. \
Points are kept for restore_point_retention_ms, by default an hour.";

/// Options of `topic restore`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct RestoreArgs {
    /// The topic's name in the restore point
    name: String,
    /// Use the newest point that has the topic and is not later than this, such as 2026-03-01T12:00:00Z or
    /// -10m [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp, allow_hyphen_values = true)]
    at: Option<i64>,
    /// Restore it under this name
    #[arg(long = "as", value_name = "NEW")]
    new_name: Option<String>,
    /// Use a point of this earlier owner of the backup; see 'cluster restore-points'
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Only show what would be restored
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn run(
    client: &mut Client,
    args: &RestoreArgs,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let name = args.new_name.as_deref().unwrap_or(&args.name);
    let restored = client.restore_topic(RestoreTopicRequest {
        source: args.name.as_str().into(),
        name: name.into(),
        cluster: args.cluster.as_deref().map(Into::into),
        time_ms: args.at.unwrap_or(i64::MAX),
        validate_only: args.dry_run,
        ..Default::default()
    })?;
    let written = if json {
        let id = (!args.dry_run).then(|| protocol::uuid_text(restored.id));
        let fields = json!({
            "name": name, "id": id, "source": args.name, "partitions": restored.partitions, "offsets": restored.offsets,
            "dry_run": args.dry_run, "missing": missing_json(&restored.missing),
        });
        writeln!(out, "{}", origin_json(&restored.origin, fields))
    } else {
        let verb = if args.dry_run { "would restore" } else { "restored" };
        let (partitions, offsets) =
            (count_text(restored.partitions, "partition"), count_text(restored.offsets as usize, "offset"));
        writeln!(out, "{verb} topic {name} ({partitions}, {offsets}) from {}", origin_text(&restored.origin))
            .and_then(|()| write_missing(&restored.missing, out))
    };
    written.map_err(CtlError::stdout)?;
    match restored.missing.len() {
        0 => Ok(()),
        count => Err(CtlError::Data(format!(
            "the restore point lacks {}; an earlier one (--at) may have them",
            count_text(count, "offset range")
        ))),
    }
}
