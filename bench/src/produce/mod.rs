//! `bench produce`: sends records on a schedule, and measures latency from each record's intended send time.
//!
//! | module | contents |
//! |---|---|
//! | `accumulator` | the batching and retry state of a partition |
//! | `frame` | request encoding |
//! | `worker` | a producer's partitions, response handling and statistics |
//! | `sender` | one connection |
//! | `run` | a producer's lifecycle: connections, metadata refreshes, the drain |
//! | `participant` | the producers and consumers of one run |
//! | `sustained` | whether the target rate was sustained |
//! | `transactions` | transactional producers |

mod accumulator;
mod frame;
mod participant;
mod run;
mod sender;
mod sustained;
mod transactions;
mod worker;

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use protocol::client::parse_acks;
use protocol::compression::Compression;
use uuid::Uuid;

use crate::client::{Brokers, Topic, ensure_topic};
use crate::clock::unix_ms;
use crate::consume::{
    ConsumerSetup, ConsumerSummary, FetchArgs, Isolation, StartPosition, StopCondition, consumer_report,
};
use crate::error::BenchError;
use crate::executor;
use crate::load::{TargetArgs, WithLimitsArgs, measure_and_report};
use crate::payload::{FillerKind, SizeDistribution};
use crate::report::{
    CONSUMER_LAG, Latency, MeasuredTime, OutputArgs, ProgressLine, Report, TransactionReport,
};
use crate::runner::{RunOutcome, Runner};
use crate::stats::INTERVAL_NS;
use crate::units::{self, Rate};

use participant::{CONSUMER_ROLE, PRODUCER_ROLE, Participant, ParticipantSummary, RunningGuard};
use run::{ProducerSetup, ProducerSummary};
use sustained::LoadStats;
use transactions::{TransactionArgs, TransactionStats};

/// Options of `bench produce`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Target rate in records per second, such as 1000, 50k or 1M; 'max' sends full batches as fast as
    /// --max-in-flight allows
    #[arg(long, default_value = "100k", value_parser = units::parse_rate)]
    rate: Rate,
    /// Number of producers that share the rate, each with its own connections and, if idempotent, producer id
    /// [default: one per core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    producers: Option<u16>,
    /// Number of consumers that share the partitions during the run. They measure end-to-end latency and
    /// verify that every acknowledged record arrives exactly once, in order and intact
    #[arg(long, default_value_t = 0)]
    consumers: u16,
    /// Record value size in bytes, at least 24: 1KiB (fixed), 100..2KiB (uniform), lognormal:1KiB:0.5
    /// (median, sigma) or mix:100=9,10KiB=1 (weighted)
    #[arg(long, default_value = "100")]
    size: SizeDistribution,
    /// Content of record values
    #[arg(long, value_enum, default_value = "text")]
    payload: FillerKind,
    /// Number of distinct keys; with 0, records have no key and are partitioned round-robin
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=100_000_000))]
    keys: u64,
    /// Number of partitions if the topic has to be created
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    partitions: u32,
    /// Maximum record batch size before compression
    #[arg(long, default_value = "64KiB", value_parser = units::parse_size)]
    batch_bytes: usize,
    /// Maximum time a record waits for its batch to fill, in milliseconds
    #[arg(long, default_value_t = 1.0)]
    linger_ms: f64,
    /// Required acknowledgments: 0, 1 or all
    #[arg(long, default_value = "all", value_parser = parse_acks)]
    acks: i16,
    /// Compression type: none, gzip, snappy, lz4 or zstd
    #[arg(long, default_value_t = Compression::None)]
    compression: Compression,
    /// Use an idempotent producer
    #[arg(long)]
    idempotent: bool,
    /// Maximum in-flight requests per connection
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    max_in_flight: u16,
    /// Measurement time, excluding the warm-up
    #[arg(long, default_value = "10s", value_parser = units::parse_duration)]
    duration: Duration,
    /// Warm-up time before measurement starts, rounded up to whole seconds
    #[arg(long, default_value = "2s", value_parser = units::parse_duration)]
    warmup: Duration,
    /// Maximum time to wait for outstanding records at the end of the run
    #[arg(long, default_value = "10s", value_parser = units::parse_duration)]
    drain: Duration,
    /// Timeout of produce requests
    #[arg(long, default_value = "30s", value_parser = units::parse_duration)]
    request_timeout: Duration,
    #[command(flatten)]
    transactions: TransactionArgs,
    #[command(flatten)]
    fetch: FetchArgs,
    #[command(flatten)]
    limits: WithLimitsArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl ProduceArgs {
    fn validate(&self) -> Result<(), BenchError> {
        let reject = |text: String| Err(BenchError::Option(text));
        if self.batch_bytes > 512 << 20 {
            return reject(format!("--batch-bytes must be at most 512MiB, got {}", self.batch_bytes));
        }
        units::validate_duration(self.duration)?;
        if !(0.0..=60_000.0).contains(&self.linger_ms) {
            return reject(format!("--linger-ms must be between 0 and 60000, got {}", self.linger_ms));
        }
        let idempotence_options =
            [(self.transactions.transactional, "--transactional"), (self.idempotent, "--idempotent")];
        if let Some((_, option)) = idempotence_options.into_iter().find(|(is_set, _)| *is_set)
            && (self.acks != -1 || self.max_in_flight > 5)
        {
            return reject(format!("{option} requires --acks all and --max-in-flight of at most 5"));
        }
        self.fetch.validate()
    }

    /// The number of producers that share the rate.
    fn producers(&self) -> usize {
        // `measure` fills in the default before the run starts.
        self.producers.map_or(1, usize::from)
    }

    /// The number of records per schedule entry: those of a transaction, or one.
    fn records_per_entry(&self) -> f64 {
        if self.transactions.transactional { f64::from(self.transactions.transaction_records) } else { 1.0 }
    }

    /// The fetch options of the run's consumers, with the default isolation level applied.
    fn fetch(&self) -> FetchArgs {
        let default_isolation = if self.transactions.transactional {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        };
        FetchArgs { isolation: Some(self.fetch.isolation.unwrap_or(default_isolation)), ..self.fetch.clone() }
    }

    fn warmup_seconds(&self) -> u64 {
        units::ceil_seconds(self.warmup)
    }

    /// The warm-up plus the measurement time.
    fn end_ns(&self) -> u64 {
        self.warmup_seconds() * INTERVAL_NS + self.duration.as_nanos() as u64
    }

    fn settings(&self) -> std::collections::BTreeMap<&'static str, String> {
        let mut settings = self.target.settings();
        settings.extend([
            (
                "rate",
                match self.rate {
                    Rate::Max => "max".to_owned(),
                    Rate::PerSecond(rate) => rate.to_string(),
                },
            ),
            ("producers", self.producers().to_string()),
            ("consumers", self.consumers.to_string()),
            ("size", self.size.to_string()),
            ("payload", self.payload.name().to_owned()),
            ("keys", self.keys.to_string()),
            ("batch-bytes", self.batch_bytes.to_string()),
            ("linger-ms", self.linger_ms.to_string()),
            ("acks", if self.acks == -1 { "all".to_owned() } else { self.acks.to_string() }),
            ("compression", self.compression.to_string()),
            ("idempotent", self.idempotent.to_string()),
            ("max-in-flight", self.max_in_flight.to_string()),
            ("duration", format!("{:?}", self.duration)),
            ("warmup", format!("{:?}", self.warmup)),
        ]);
        settings.extend(self.transactions.settings());
        if self.consumers > 0 {
            settings.extend(self.fetch().settings());
        }
        settings
    }
}

pub(crate) fn run(args: &ProduceArgs) -> Result<(), BenchError> {
    args.validate()?;
    measure_and_report(&args.output, &args.limits, args.consumers > 0, || measure(args))
}

/// Runs the workload and builds its report.
fn measure(args: &ProduceArgs) -> Result<Report, BenchError> {
    let brokers = Brokers::from_args(&args.target.connect)?;
    let (topic, connection_settings) =
        executor::run(ensure_topic(brokers.clone(), args.target.topic.clone(), args.partitions))??;
    let cores = args.target.cores()?;
    let producers = args.producers.unwrap_or(cores.len().min(usize::from(u16::MAX)) as u16);
    let args = &ProduceArgs { producers: Some(producers), ..args.clone() };
    let started_unix_ms = unix_ms();
    let produce_line =
        ProgressLine { name: if args.consumers > 0 { "produce " } else { "" }, unit: "rec", latency: true };
    let consume_line = ProgressLine { name: "consume ", unit: "rec", latency: true };
    let progress_lines =
        if args.consumers > 0 { vec![produce_line, consume_line] } else { vec![produce_line] };
    let runner = Runner {
        cores,
        spin: args.target.spin,
        warmup_seconds: args.warmup_seconds(),
        end_ns: args.end_ns(),
        quiet: args.output.quiet,
        progress_lines: &progress_lines,
        idle_hint: None,
        broker_pids: &args.target.broker_pid,
    };
    let RunOutcome { collectors, summaries, cpu, end_ns, interruption } =
        runner.run(participants(args, &brokers, &topic))?;
    let mut producers = Vec::new();
    let mut consumed = ConsumerSummary::default();
    for summary in summaries {
        match summary {
            ParticipantSummary::Producer(summary) => producers.push(summary),
            ParticipantSummary::Consumer(summary) => consumed.merge(summary),
        }
    }
    let last_completion_ns =
        producers.iter().map(|summary| summary.last_completion_ns).max().unwrap_or_default();
    let warmup_ns = args.warmup_seconds() * INTERVAL_NS;
    let overlap_ns = producers.iter().map(|summary| summary.warmup_overlap_ns).sum::<u64>()
        / producers.len().max(1) as u64;
    let time =
        MeasuredTime::between(warmup_ns, last_completion_ns.max(end_ns)).with_warmup_overlap(overlap_ns);
    let mut report = Report::new("produce", started_unix_ms, &collectors[PRODUCER_ROLE], time, true);
    report.cpu = Some(cpu.with_unit_costs(report.records, report.payload_bytes));
    report.settings = args.settings();
    report.settings.extend(connection_settings);
    report.remarks.extend(interruption);
    report.settings.insert("partitions", topic.partitions.len().to_string());
    report.unfinished = producers.iter().map(|summary| summary.unfinished + summary.failed_records).sum();
    if report.latency_lower_bounds > 0 {
        report.remarks.push(format!(
            "{} of the latencies are lower bounds: these records were never acknowledged, so they are measured up to the end of the run",
            units::count(report.latency_lower_bounds as f64)
        ));
    }
    if args.consumers > 0 {
        let lost = acknowledged_and_not_read(&producers, &consumed.distinct);
        // Only a consumer that has reached the log end can distinguish a lost record from a late one.
        let is_conclusive = !consumed.stopped_early && args.acks != 0;
        let delay_ns = consumed.last_arrival_ns.saturating_sub(last_completion_ns);
        let end_ns = consumed.last_arrival_ns.max(end_ns);
        let mut end_to_end =
            consumer_report(&collectors[CONSUMER_ROLE], consumed, started_unix_ms, end_ns, warmup_ns, true);
        end_to_end.verification = end_to_end.verification.filter(|_| !args.fetch.no_verify);
        if let Some(verification) = &mut end_to_end.verification {
            let confirmed_lost = if is_conclusive { lost } else { lost.min(verification.lost) };
            verification.set_lost(confirmed_lost);
            end_to_end.unfinished = lost - confirmed_lost;
            if verification.duplicated > 0 && report.retried > 0 && !args.idempotent {
                end_to_end.remarks.push(
                    "duplicates may be caused by producer retries, because --idempotent is not set"
                        .to_owned(),
                );
            }
        }
        add_consumer_lag(&mut end_to_end, delay_ns, &args.fetch);
        report.end_to_end = Some(Box::new(end_to_end));
    }
    report.transactions = transaction_report(&producers, report.seconds);
    if report.transactions.is_some() {
        report
            .remarks
            .push("latency is measured from the scheduled start of a transaction to its commit".to_owned());
    }
    match args.rate {
        Rate::Max if args.transactions.transactional => report.remarks.push(
            "closed loop: each producer starts its next transaction when the previous one completes"
                .to_owned(),
        ),
        Rate::Max => report.remarks.push(format!(
            "closed loop: latency is measured from batch creation, with {} in-flight requests per connection",
            args.max_in_flight
        )),
        Rate::PerSecond(rate) => {
            report.target_rate = Some(rate);
            let failed_records = producers.iter().map(|summary| summary.failed_records).sum();
            let is_sustained =
                load_stats(args, &report, rate, topic.partitions.len(), failed_records).is_sustained();
            // Without acknowledgments, socket buffers can hide a backlog of several megabytes.
            let is_known = end_ns > warmup_ns && (args.acks != 0 || !is_sustained);
            report.sustained = is_known.then_some(is_sustained);
            if report.sustained == Some(false) {
                report.remarks.push(format!(
                    "NOT SUSTAINED: {} records were due but not written when the schedule ended; latency depends on the run's duration",
                    units::count((report.final_backlog + failed_records) as f64)
                ));
            }
        }
    }
    if args.acks == 0 {
        report.remarks.push(
            "--acks 0: a record counts when it is written to the socket, so the broker may be slower than these figures".to_owned(),
        );
    }
    if usize::from(args.consumers) > topic.partitions.len() {
        report.remarks.push(format!("consumers limited to {}, one per partition", topic.partitions.len()));
    }
    if topic.partitions.len() != args.partitions as usize {
        report.remarks.push(format!("the topic already existed with {} partitions", topic.partitions.len()));
    }
    Ok(report)
}

/// The measurements that decide whether `target_rate` was sustained.
fn load_stats(
    args: &ProduceArgs,
    report: &Report,
    target_rate: f64,
    partitions: usize,
    failed_records: u64,
) -> LoadStats {
    let producers = args.producers() as f64;
    // A full batch does not linger.
    let lingering =
        (target_rate * args.linger_ms / 1e3).min(producers * partitions as f64 * report.records_per_batch);
    LoadStats {
        target_rate,
        seconds: report.seconds - report.drain_seconds,
        initial_backlog: report.points.iter().rfind(|point| point.warmup).map_or(0, |point| point.backlog),
        final_backlog: report.final_backlog + failed_records,
        min_latency_seconds: report.latency.as_ref().map_or(0.0, |latency| latency.min_ns as f64 / 1e9),
        batched_records: lingering + producers * args.records_per_entry(),
    }
}

/// Reports how far the run's consumers were behind. Their last record arrived `delay_ns` after the last
/// acknowledgment.
fn add_consumer_lag(report: &mut Report, delay_ns: u64, fetch: &FetchArgs) {
    report.set_final_backlog(
        report.drain_points.iter().map(|point| point.records).sum::<u64>() + report.unfinished,
    );
    if report.unfinished > 0 {
        report.remarks.push(format!(
            "{CONSUMER_LAG}: {} records had not arrived when the consumers stopped, and are missing from the latencies",
            units::count(report.unfinished as f64)
        ));
    } else if delay_ns > u64::from(fetch.max_wait_ms) * 1_000_000 + INTERVAL_NS / 10 {
        report.remarks.push(format!(
            "{CONSUMER_LAG}: the last record arrived {} after the last acknowledgment",
            units::nanos(delay_ns)
        ));
    }
}

/// Creates the run's producers and consumers, in the order in which they are assigned to cores.
fn participants(args: &ProduceArgs, brokers: &Brokers, topic: &Topic) -> Vec<Participant> {
    let running = Arc::new(AtomicUsize::new(0));
    let producer = |index| {
        // The low 32 bits of a random UUID, so that collisions between the producers of a topic are unlikely.
        let source = Uuid::new_v4().as_u128() as u32;
        let setup = ProducerSetup::new(args, brokers, topic, index, source);
        Participant::Producer(Box::new(setup), RunningGuard::new(&running))
    };
    let consumers = usize::from(args.consumers).min(topic.partitions.len());
    let consumer = |index| {
        Participant::Consumer(Box::new(ConsumerSetup {
            target: args.target.clone(),
            brokers: brokers.clone(),
            fetch: args.fetch(),
            partitions: topic
                .partitions
                .iter()
                .skip(index)
                .step_by(consumers)
                .map(|info| info.index)
                .collect(),
            start: StartPosition::Tail,
            group: None,
            stop_condition: StopCondition::ProducersDone { running: Arc::clone(&running), drain: args.drain },
            warmup_ns: args.warmup_seconds() * INTERVAL_NS,
            latency: true,
        }))
    };
    (0..args.producers()).map(producer).chain((0..consumers).map(consumer)).collect()
}

/// Counts the acknowledged records that no consumer has received.
fn acknowledged_and_not_read(producers: &[ProducerSummary], distinct: &BTreeMap<(i32, u32), u64>) -> u64 {
    let unread_records = |summary: &ProducerSummary| -> u64 {
        let unread = |(partition, written): &(i32, u64)| {
            written.saturating_sub(distinct.get(&(*partition, summary.source)).copied().unwrap_or_default())
        };
        summary.written.iter().map(unread).sum()
    };
    producers.iter().map(unread_records).sum()
}

/// Merges the transaction statistics of all producers; `None` without transactions.
fn transaction_report(producers: &[ProducerSummary], seconds: f64) -> Option<TransactionReport> {
    let mut total: Option<TransactionStats> = None;
    for summary in producers.iter().filter_map(|producer| producer.transactions.as_ref()) {
        total.get_or_insert_default().merge(summary);
    }
    let TransactionStats { committed, aborted, produce_latency: writing, end_txn_latency: ending } = total?;
    Some(TransactionReport {
        committed,
        aborted,
        per_second: (committed + aborted) as f64 / seconds,
        writing: Latency::from(&writing),
        ending: Latency::from(&ending),
    })
}
