//! `brokerctl cluster restore` and `cluster restore-points`.

use std::io::Write;
use std::time::{Duration, Instant};

use clap::Args;
use kafka_client::{ClientError, RestorePlan, RestorePoint, RestoreProgress};
use protocol::ErrorCode;
use protocol::client::text::printable;
use protocol::messages::RestoreClusterRequest;
use serde_json::json;

use crate::ctl::table::{bytes_text, count_text, write_table};
use crate::ctl::time::{moment, utc_text};
use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
Start all nodes of an empty cluster with the lost cluster's remote_url first. The restore runs on the nodes and survives their restarts; \
run the command again to follow it. The new cluster takes over the objects in the bucket, so for a drill, restore a copy of the bucket.";

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Options of `cluster restore`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub struct RestoreArgs {
    /// The bucket, as in the nodes' remote_url
    url: String,
    /// Restore the newest point that is not later than this, such as 2026-03-01T12:00:00Z or -10m [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    at: Option<i64>,
    /// The backup to restore, if the bucket has several; see 'cluster restore-points'
    #[arg(long, value_name = "ID", value_parser = |id: &str| u64::from_str_radix(id.trim(), 16))]
    backup: Option<u64>,
    /// Also consider partial points, in which some partitions are older and transactions may be incomplete
    #[arg(long)]
    allow_partial: bool,
    /// Restore although the original cluster wrote a point within the last two intervals
    #[arg(long)]
    force: bool,
    /// Only check that the point's objects exist, and show the topics that it does not cover; works on the running cluster too
    #[arg(long)]
    dry_run: bool,
}

pub fn run(args: &RestoreArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let plan = global.client()?.restore_cluster(&RestoreClusterRequest {
        url: Some(args.url.as_str().into()),
        backup: args.backup.unwrap_or(0) as i64,
        time_ms: args.at.unwrap_or(i64::MAX),
        allow_partial: args.allow_partial,
        force: args.force,
        validate_only: args.dry_run,
        ..Default::default()
    })?;
    if !global.json {
        write_plan(&plan, out).map_err(CtlError::stdout)?;
    }
    let is_skipped = |point: &RestorePoint| {
        point.backup == plan.backup && !point.is_complete && point.time_ms > plan.time_ms && args.at.is_none()
    };
    if let Some(newer) = global
        .client()
        .ok()
        .and_then(|mut client| client.restore_points().ok()?.into_iter().rfind(is_skipped))
    {
        eprintln!(
            "brokerctl: there are newer partial points, up to {}; see --allow-partial",
            utc_text(newer.time_ms)
        );
    }
    if !args.dry_run {
        follow(global)?;
    } else if !plan.has_all_chunks {
        eprintln!("brokerctl: warning: timed out checking that all chunks exist");
    }
    let result = json!({
        "backup": format!("{:016x}", plan.backup), "time_ms": plan.time_ms, "topics": plan.topics,
        "uncovered_topics": plan.uncovered, "partial_topics": plan.partial, "dry_run": args.dry_run,
    });
    match args.dry_run {
        _ if global.json => writeln!(out, "{result}"),
        true => writeln!(out, "nothing was changed"),
        false => writeln!(out, "the cluster is restored"),
    }
    .map_err(CtlError::stdout)
}

fn write_plan(plan: &RestorePlan, out: &mut dyn Write) -> std::io::Result<()> {
    writeln!(
        out,
        "restore point {} of backup {:016x}: {}",
        utc_text(plan.time_ms),
        plan.backup,
        count_text(plan.topics, "topic")
    )?;
    for name in &plan.uncovered {
        writeln!(out, "not covered: {} (its records were not uploaded)", printable(name))?;
    }
    for name in &plan.partial {
        writeln!(out, "partial: {} (some partitions are older than the point)", printable(name))?;
    }
    out.flush()
}

/// Reports the progress on standard error until the restore is complete. Nodes may restart meanwhile.
fn follow(global: &GlobalArgs) -> Result<(), CtlError> {
    let (mut heard, mut reported, mut last_line) = (Instant::now(), Instant::now(), String::new());
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let RestoreProgress { done_bytes, total_bytes, obstacle } = match global
            .client()
            .and_then(|mut client| Ok(client.restore_progress()?))
        {
            Ok(None) => return Ok(()),
            Ok(Some(progress)) => progress,
            Err(CtlError::Client(error)) if is_denial(&error) => {
                return Err(CtlError::Refused("the restore goes on, but the restored ACLs do not allow this user to follow it; run 'brokerctl cluster --wait' as an administrator".to_owned()));
            }
            Err(_) if heard.elapsed().as_secs() < global.timeout => continue,
            Err(error) => {
                return Err(CtlError::Refused(format!(
                    "{error}; the restore goes on, so run this command again"
                )));
            }
        };
        heard = Instant::now();
        let obstacle = obstacle.map(|text| format!("; retrying: {}", printable(&text))).unwrap_or_default();
        let line = format!("restored {} of {}{obstacle}", bytes_text(done_bytes), bytes_text(total_bytes));
        if line != last_line && reported.elapsed() >= REPORT_INTERVAL {
            eprintln!("{line}");
            (reported, last_line) = (heard, line);
        }
    }
}

fn is_denial(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
}

pub fn list_points(global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let points = global.client()?.restore_points()?;
    let id = |point: &RestorePoint| format!("{:016x}", point.backup);
    if global.json {
        let object = |point| json!({ "backup": id(point), "own": point.is_own, "time_ms": point.time_ms, "complete": point.is_complete });
        return writeln!(out, "{}", json!(points.iter().map(object).collect::<Vec<_>>()))
            .map_err(CtlError::stdout);
    }
    let row = |point: &RestorePoint| {
        let (cluster, state) = (
            if point.is_own { "this" } else { "other" },
            if point.is_complete { "complete" } else { "partial" },
        );
        vec![id(point), cluster.to_owned(), utc_text(point.time_ms), state.to_owned()]
    };
    write_table(out, &["BACKUP", "CLUSTER", "TIME", "STATE"], &points.iter().map(row).collect::<Vec<_>>())
        .map_err(CtlError::stdout)
}
