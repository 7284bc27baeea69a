//! `brokerctl cluster restore`.

use std::io::Write;
use std::ops::Range;
use std::time::{Duration, Instant};

use clap::Args;
use kafka_client::{
    ClientError, DamageKind, MissingRecords, PointOrigin, RestorePlan, RestorePoint, RestoreProgress,
    TopicPartition,
};
use protocol::ErrorCode;
use protocol::client::text::printable;
use protocol::messages::{RestoreClusterRequest, VerifyRestorePointRequest};
use serde_json::json;

use super::points::{PointArgs, missing_json, origin_json, origin_text, write_missing};
use crate::ctl::table::{bytes_text, count_text};
use crate::ctl::time::utc_text;
use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
Start all nodes of an empty cluster with the lost cluster's remote_url first. The restore runs on the nodes and survives their restarts; \
run the command again to follow it. The new cluster takes over the objects in the bucket, so for a drill, use 'cluster verify' or \
restore a copy of the bucket. If objects are damaged, everything else is restored, and the command lists the offsets and exits with code 1.";

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Options of `cluster restore`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct RestoreArgs {
    /// The bucket, as in the nodes' remote_url
    url: String,
    #[command(flatten)]
    point: PointArgs,
    /// Restore although the original cluster wrote a point within the last two intervals
    #[arg(long)]
    force: bool,
    /// Only check that the point's objects exist, and show the topics that it does not cover; works on the
    /// running cluster too
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn run(args: &RestoreArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let plan = global.client()?.restore_cluster(&RestoreClusterRequest {
        url: Some(args.url.as_str().into()),
        backup: args.point.backup.unwrap_or(0) as i64,
        cluster: args.point.cluster.as_deref().map(Into::into),
        time_ms: args.point.at.unwrap_or(i64::MAX),
        allow_partial: args.point.allow_partial,
        force: args.force,
        validate_only: args.dry_run,
        ..Default::default()
    })?;
    if !global.json {
        write_plan(&plan, out).map_err(CtlError::stdout)?;
    }
    let is_skipped = |RestorePoint { origin, is_complete, .. }: &RestorePoint| {
        (origin.backup, origin.owner) == (plan.origin.backup, plan.origin.owner)
            && !is_complete
            && origin.time_ms > plan.origin.time_ms
            && args.point.at.is_none()
    };
    if let Some(newer) = global
        .client()
        .ok()
        .and_then(|mut client| client.restore_points().ok()?.into_iter().rfind(is_skipped))
    {
        notice!(
            "brokerctl: there are newer partial points, up to {}; see --allow-partial",
            utc_text(newer.origin.time_ms)
        );
    }
    if global.client().is_ok_and(|mut client| client.scram_users().is_ok_and(|users| !users.is_empty())) {
        notice!(
            "brokerctl: the point's users replace this cluster's, but the user who runs the restore keeps the current password; \
             if it was revoked, run 'brokerctl user set' or 'brokerctl user remove' afterward"
        );
    }
    let mut missing = Vec::new();
    if !args.dry_run {
        follow(global)?;
        missing = find_missing(&plan.origin, global).map_err(|cause| CtlError::WithOutcome {
            cause: Box::new(cause),
            outcome: "the restore has ended, but it is unknown whether records are missing; see 'brokerctl cluster verify'",
        })?;
    } else if !plan.has_all_chunks {
        notice!(
            "brokerctl: warning: timed out checking that all chunks exist; 'brokerctl cluster verify' has no time limit"
        );
    }
    let result = json!({
        "topics": plan.topics, "uncovered_topics": plan.uncovered_topics, "partial_topics": plan.partial_topics, "dry_run": args.dry_run,
        "missing": missing_json(&missing),
    });
    match args.dry_run {
        _ if global.json => writeln!(out, "{}", origin_json(&plan.origin, result)),
        true => writeln!(out, "nothing was changed"),
        false if missing.is_empty() => writeln!(out, "the cluster is restored"),
        false => write_missing(&missing, out),
    }
    .map_err(CtlError::stdout)?;
    match missing.len() {
        0 => Ok(()),
        count => Err(CtlError::Data(format!(
            "the cluster is running without {}; consumers stop there until the objects are back or 'brokerctl log repair' gives them up",
            count_text(count, "offset range")
        ))),
    }
}

/// The chunks that the point lacks, and the records that its packs have lost.
fn find_missing(origin: &PointOrigin, global: &GlobalArgs) -> Result<Vec<MissingRecords>, CtlError> {
    let mut client = global.client()?;
    let request = VerifyRestorePointRequest {
        backup: origin.backup as i64,
        cluster: Some(format!("{:016x}", origin.owner).into()),
        time_ms: origin.time_ms,
        allow_partial: true,
        ..Default::default()
    };
    let mut missing = match client.verify_restore_point(request, |_| ()) {
        // Release 0.3.0 does not tolerate damaged packs, and cannot list missing chunks.
        Err(ClientError::Unsupported { .. }) => return Ok(Vec::new()),
        verified => verified?.missing,
    };
    for broker in client.live_brokers()?.into_keys() {
        for replica in client.damaged_replicas(broker)? {
            for range in replica.ranges.iter().filter(|range| range.kind == DamageKind::Missing) {
                let offsets = range.start..range.end.unwrap_or(range.start);
                let is_known = |(partition, known): &(TopicPartition, Range<i64>)| {
                    *partition == replica.partition && known.start < offsets.end && offsets.start < known.end
                };
                if !missing.iter().flat_map(|known| &known.records).any(is_known) {
                    let cause = format!("a pack is damaged; see the log of broker {broker}");
                    missing
                        .push(MissingRecords { records: Some((replica.partition.clone(), offsets)), cause });
                }
            }
        }
    }
    Ok(missing)
}

fn write_plan(plan: &RestorePlan, out: &mut dyn Write) -> std::io::Result<()> {
    writeln!(out, "{}: {}", origin_text(&plan.origin), count_text(plan.topics, "topic"))?;
    for name in &plan.uncovered_topics {
        writeln!(out, "not covered: {} (its records were not uploaded)", printable(name))?;
    }
    for name in &plan.partial_topics {
        writeln!(out, "partial: {} (some partitions are older than the point)", printable(name))?;
    }
    out.flush()
}

/// Reports the progress on standard error until the restore is complete. Tolerates node restarts.
fn follow(global: &GlobalArgs) -> Result<(), CtlError> {
    let (mut last_response, mut last_report, mut last_line) = (Instant::now(), Instant::now(), String::new());
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let RestoreProgress { done_bytes, total_bytes, blocking_error: obstacle } = match global
            .client()
            .and_then(|mut client| Ok(client.restore_progress()?))
        {
            Ok(None) => return Ok(()),
            Ok(Some(progress)) => progress,
            Err(CtlError::Client(error)) if is_authorization_error(&error) => {
                return Err(CtlError::Rejected("the restore continues, but the restored ACLs do not allow this user to follow it; run 'brokerctl cluster --wait' as an administrator".to_owned()));
            }
            Err(_) if last_response.elapsed().as_secs() < global.timeout => continue,
            Err(error) => {
                return Err(CtlError::Rejected(format!(
                    "{error}; the restore continues, so run this command again"
                )));
            }
        };
        last_response = Instant::now();
        let obstacle = obstacle.map(|text| format!("; retrying: {}", printable(&text))).unwrap_or_default();
        let line = format!("restored {} of {}{obstacle}", bytes_text(done_bytes), bytes_text(total_bytes));
        if line != last_line && last_report.elapsed() >= REPORT_INTERVAL {
            notice!("{line}");
            (last_report, last_line) = (last_response, line);
        }
    }
}

fn is_authorization_error(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
}
