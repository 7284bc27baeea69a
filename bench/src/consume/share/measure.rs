//! Creates the run's share group, runs its consumers, deletes it, and builds the report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use kafka_client::{ClientError, OffsetSpec, ShareFetchOptions, TopicPartition};

use super::worker::{Plan, ShareEnd, ShareWorker};
use crate::client::{Brokers, Topic};
use crate::clock::unix_ms;
use crate::consume::{ConsumeArgs, ConsumerEnd, Start, find, reading_report};
use crate::crew::Outcome;
use crate::error::BenchError;
use crate::report::{Latency, LiveLine, Report};
use crate::stats::{INTERVAL_NS, new_histogram};
use crate::{executor, terminal};

/// The options for share groups.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Share group")]
pub struct ShareArgs {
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

pub fn measure(args: &ConsumeArgs) -> Result<Report, BenchError> {
    let (brokers, cores) = (Brokers::find(&args.target.connect)?, args.target.cores()?);
    let (topic, reached) = executor::run(find(args.clone(), brokers.clone()))??;
    let started_unix_ms = unix_ms();
    let group =
        args.group.clone().unwrap_or_else(|| format!("bench-{started_unix_ms}-{}", std::process::id()));
    let ends = executor::run(create_group(brokers.clone(), group.clone(), topic.clone(), args.from))??;
    let plan = Arc::new(Plan {
        args: args.clone(),
        brokers,
        group,
        options: fetch_options(args),
        ends,
        ledger: Mutex::default(),
    });

    let consumers = args.consumers.map_or(cores.len(), usize::from);
    let worker = |index: usize| ShareWorker {
        plan: Arc::clone(&plan),
        consumers: (consumers - index).div_ceil(cores.len()),
    };
    let workers = (0..cores.len().min(consumers)).map(worker).collect();
    let sides = [LiveLine { name: "", unit: "rec", latency: args.from == Start::Tail }];
    let outcome = args.crew(cores, &sides).run::<ShareWorker>(workers);
    executor::run(delete_group(Arc::clone(&plan)))?;

    let mut report = report(&plan, outcome?, started_unix_ms);
    report.settings = args.settings();
    report.settings.remove("partition-max-bytes");
    report.settings.extend(reached);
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
    from: Start,
) -> Result<BTreeMap<TopicPartition, i64>, BenchError> {
    let client = brokers.client();
    if client.find_group(&group).await?.is_some() {
        return Err(BenchError::Option(format!(
            "--group: '{group}' exists, but --share requires a new group"
        )));
    }
    let partitions: Vec<_> = topic.topic_partitions().collect();
    client.require_leaders([&topic], &partitions).await?;
    let ends = client.offsets([&topic], &partitions, OffsetSpec::Latest).await?;
    let starts = match from {
        Start::Beginning => client.offsets([&topic], &partitions, OffsetSpec::Earliest).await?,
        Start::Tail => ends.clone(),
    };
    client
        .retry(async || client.alter_share_offsets(&group, &starts).await, ClientError::is_retriable)
        .await?;
    Ok(ends)
}

async fn delete_group(plan: Arc<Plan>) {
    if let Err(error) = plan.brokers.client().delete_group(&plan.group).await {
        terminal::tell(protocol::client::text::printable(&format!(
            "bench: share group '{}' remains: {error}",
            plan.group
        )));
    }
}

fn report(plan: &Plan, outcome: Outcome<ShareEnd>, started_unix_ms: u64) -> Report {
    let is_drained = outcome.ends.iter().any(|end| end.is_drained);
    let has_reconnected = outcome.ends.iter().any(|end| end.has_reconnected);
    // Each worker has measured the whole process.
    let cpu = outcome.ends.first().map(|end| end.cpu);
    let (mut consumed, mut acknowledgement) = (ConsumerEnd::default(), new_histogram());
    for end in outcome.ends {
        consumed.add(end.consumed);
        acknowledgement.add(&end.acknowledgement).expect("all histograms have the same bounds");
    }
    consumed.verification.is_unordered = true;
    let mut remarks = Vec::from_iter(outcome.interruption);
    match plan.ledger.lock().expect("no worker panics").missing() {
        missing @ 1.. if has_reconnected && !is_drained => {
            remarks.push(format!(
                "{missing} records are missing, but may have awaited redelivery after a reconnect"
            ));
        }
        missing => consumed.verification.settle_lost(missing),
    }
    let end_ns =
        if is_drained { consumed.last_arrival_ns } else { outcome.end_ns.max(consumed.last_arrival_ns) };
    let (warmup_ns, latency) = (plan.args.warmup_seconds() * INTERVAL_NS, plan.args.from == Start::Tail);
    let mut report =
        reading_report(&outcome.collectors[0], consumed, started_unix_ms, end_ns, warmup_ns, latency);
    report.cpu = cpu.map(|cpu| cpu.divided(report.records, report.payload_bytes));
    report.acknowledgement = Some(Latency::from(&acknowledgement));
    report.remarks.extend(remarks);
    if plan.args.fetch.no_verify {
        report.verification = None;
    }
    report
}
