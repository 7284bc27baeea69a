//! Creates the run's share group, runs its consumers, deletes it, and builds the report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use kafka_client::{ClientError, OffsetSpec, ShareFetchOptions, TopicPartition};

use super::worker::{Plan, ShareSummary, ShareWorker};
use crate::client::{Brokers, Topic};
use crate::clock::unix_ms;
use crate::consume::{ConsumeArgs, ConsumerSummary, StartPosition, consumer_report, describe_topic};
use crate::error::BenchError;
use crate::report::{Latency, ProgressLine, Report};
use crate::runner::RunOutcome;
use crate::stats::{INTERVAL_NS, new_histogram};
use crate::{executor, terminal};

/// The options for share groups.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Share group")]
pub(crate) struct ShareArgs {
    /// Consume as members of a new share group, which --group may name and which is deleted at the end. Each
    /// fetch is accepted with a ShareAcknowledge request, and only confirmed records count. --from beginning
    /// always stops at the log end
    #[arg(long, conflicts_with_all = ["fan_out", "isolation", "connections", "partition_max_bytes"])]
    pub share: bool,
    /// Records to acquire per fetch, rounded up to the end of a batch
    #[arg(long, requires = "share", default_value_t = 500, value_parser = clap::value_parser!(i32).range(1..))]
    max_records: i32,
    /// Never exceed --max-records (share.acquire.mode=record_limit)
    #[arg(long, requires = "share")]
    record_limit: bool,
}

pub(crate) fn measure(args: &ConsumeArgs) -> Result<Report, BenchError> {
    let (brokers, cores) = (Brokers::from_args(&args.target.connect)?, args.target.cores()?);
    let (topic, connection_settings) = executor::run(describe_topic(args.clone(), brokers.clone()))??;
    let started_unix_ms = unix_ms();
    let group =
        args.group.clone().unwrap_or_else(|| format!("bench-{started_unix_ms}-{}", std::process::id()));
    let end_offsets = executor::run(create_group(brokers.clone(), group.clone(), topic.clone(), args.from))??;
    let plan = Arc::new(Plan {
        args: args.clone(),
        brokers,
        group,
        options: fetch_options(args),
        end_offsets,
        tracker: Mutex::default(),
    });

    let consumers = args.consumers.map_or(cores.len(), usize::from);
    let worker = |index: usize| ShareWorker {
        plan: Arc::clone(&plan),
        consumers: (consumers - index).div_ceil(cores.len()),
    };
    let workers = (0..cores.len().min(consumers)).map(worker).collect();
    let progress_lines = [ProgressLine { name: "", unit: "rec", latency: args.from == StartPosition::Tail }];
    let outcome = args.runner(cores, &progress_lines).run::<ShareWorker>(workers);
    executor::run(delete_group(Arc::clone(&plan)))?;

    let mut report = report(&plan, outcome?, started_unix_ms);
    report.settings = args.settings();
    report.settings.remove("partition-max-bytes");
    report.settings.extend(connection_settings);
    report.settings.extend([
        ("share", true.to_string()),
        ("max-records", args.queue.max_records.to_string()),
        ("record-limit", args.queue.record_limit.to_string()),
        ("consumers", consumers.to_string()),
        ("partitions", topic.partitions.len().to_string()),
    ]);
    if topic.partitions.iter().map(|partition| partition.leader).collect::<BTreeSet<_>>().len() > 1 {
        report.remarks.push(
            "a consumer with several leaders fetches from one at a time, which adds latency".to_owned(),
        );
    }
    Ok(report)
}

fn fetch_options(args: &ConsumeArgs) -> ShareFetchOptions {
    ShareFetchOptions {
        max_records: args.queue.max_records,
        record_limit: args.queue.record_limit,
        min_bytes: args.fetch.min_bytes.try_into().unwrap_or(i32::MAX),
        max_bytes: args.fetch.fetch_max_bytes.try_into().unwrap_or(i32::MAX),
        max_wait_ms: args.fetch.max_wait_ms.try_into().unwrap_or(i32::MAX),
    }
}

/// Returns the log end offsets.
async fn create_group(
    brokers: Brokers,
    group: String,
    topic: Topic,
    from: StartPosition,
) -> Result<BTreeMap<TopicPartition, i64>, BenchError> {
    let client = brokers.client();
    if client.find_group(&group).await?.is_some() {
        return Err(BenchError::Option(format!(
            "--group: '{group}' exists, but --share requires a new group"
        )));
    }
    let partitions: Vec<_> = topic.topic_partitions().collect();
    client.require_leaders([&topic], &partitions).await?;
    let end_offsets = client.offsets([&topic], &partitions, OffsetSpec::Latest).await?;
    let start_offsets = match from {
        StartPosition::Beginning => client.offsets([&topic], &partitions, OffsetSpec::Earliest).await?,
        StartPosition::Tail => end_offsets.clone(),
    };
    client
        .retry(async || client.alter_share_offsets(&group, &start_offsets).await, ClientError::is_retriable)
        .await?;
    Ok(end_offsets)
}

async fn delete_group(plan: Arc<Plan>) {
    if let Err(error) = plan.brokers.client().delete_group(&plan.group).await {
        terminal::print_status(protocol::client::text::printable(&format!(
            "bench: share group '{}' remains: {error}",
            plan.group
        )));
    }
}

fn report(plan: &Plan, outcome: RunOutcome<ShareSummary>, started_unix_ms: u64) -> Report {
    let is_drained = outcome.summaries.iter().any(|summary| summary.is_drained);
    let has_reconnected = outcome.summaries.iter().any(|summary| summary.has_reconnected);
    // Each worker has measured the whole process.
    let cpu = outcome.summaries.first().map(|summary| summary.cpu);
    let (mut consumed, mut acknowledgement) = (ConsumerSummary::default(), new_histogram());
    for summary in outcome.summaries {
        consumed.merge(summary.consumed);
        acknowledgement.add(&summary.acknowledgement).expect("all histograms have the same bounds");
    }
    consumed.verification.is_unordered = true;
    let mut remarks = Vec::from_iter(outcome.interruption);
    match plan.tracker.lock().expect("no worker panics").missing() {
        missing @ 1.. if has_reconnected && !is_drained => {
            remarks.push(format!(
                "{missing} records are missing, but may have awaited redelivery after a reconnect"
            ));
        }
        missing => consumed.verification.set_lost(missing),
    }
    let end_ns =
        if is_drained { consumed.last_arrival_ns } else { outcome.end_ns.max(consumed.last_arrival_ns) };
    let (warmup_ns, latency) =
        (plan.args.warmup_seconds() * INTERVAL_NS, plan.args.from == StartPosition::Tail);
    let mut report =
        consumer_report(&outcome.collectors[0], consumed, started_unix_ms, end_ns, warmup_ns, latency);
    report.cpu = cpu.map(|cpu| cpu.with_unit_costs(report.records, report.payload_bytes));
    report.acknowledgement = Some(Latency::from(&acknowledgement));
    report.remarks.extend(remarks);
    if plan.args.fetch.no_verify {
        report.verification = None;
    }
    report
}
