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

mod feed;
mod frame;
mod lane;
mod parts;
mod run;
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
use crate::consume::{ConsumerEnd, ConsumerSetup, FetchArgs, Isolation, Start, Until, reading_report};
use crate::crew::{Crew, Outcome};
use crate::error::BenchError;
use crate::executor;
use crate::load::{TargetArgs, WithLimitsArgs, measure_and_report};
use crate::payload::{Filling, Sizes};
use crate::report::{CONSUMER_LAG, Latency, LiveLine, OutputArgs, Report, Transactions};
use crate::stats::INTERVAL_NS;
use crate::units::{self, Rate};

use parts::{Left, Part, PartEnd, READING, WRITING};
use run::{ProducerEnd, ProducerSetup};
use sustained::Load;
use transactions::{TransactionArgs, TransactionsEnd};

/// Options of `bench produce`.
#[derive(Debug, Clone, clap::Args)]
pub struct ProduceArgs {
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
    size: Sizes,
    /// Content of record values
    #[arg(long, value_enum, default_value = "text")]
    payload: Filling,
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
    fn check(&self) -> Result<(), BenchError> {
        let refuse = |text: String| Err(BenchError::Option(text));
        if self.batch_bytes > 512 << 20 {
            return refuse(format!("--batch-bytes must be at most 512MiB, got {}", self.batch_bytes));
        }
        units::check_measured(self.duration)?;
        if !(0.0..=60_000.0).contains(&self.linger_ms) {
            return refuse(format!("--linger-ms must be between 0 and 60000, got {}", self.linger_ms));
        }
        let needs_order =
            [(self.transactions.transactional, "--transactional"), (self.idempotent, "--idempotent")];
        if let Some((_, option)) = needs_order.into_iter().find(|(is_set, _)| *is_set)
            && (self.acks != -1 || self.max_in_flight > 5)
        {
            return refuse(format!("{option} requires --acks all and --max-in-flight of at most 5"));
        }
        self.fetch.check()
    }

    /// The number of producers that share the rate.
    fn producers(&self) -> usize {
        // `measure` fills in the default before the run starts.
        self.producers.map_or(1, usize::from)
    }

    /// The number of records per schedule entry: those of a transaction, or one.
    fn records_at_once(&self) -> f64 {
        if self.transactions.transactional { f64::from(self.transactions.transaction_records) } else { 1.0 }
    }

    /// The fetch options of the run's consumers, with the default isolation level applied.
    fn fetch(&self) -> FetchArgs {
        let usual = if self.transactions.transactional {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        };
        FetchArgs { isolation: Some(self.fetch.isolation.unwrap_or(usual)), ..self.fetch.clone() }
    }

    fn warmup_seconds(&self) -> u64 {
        units::whole_seconds(self.warmup)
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

pub fn run(args: &ProduceArgs) -> Result<(), BenchError> {
    args.check()?;
    measure_and_report(&args.output, &args.limits, args.consumers > 0, || measure(args))
}

/// Runs the workload and builds its report.
fn measure(args: &ProduceArgs) -> Result<Report, BenchError> {
    let brokers = Brokers::find(&args.target.connect)?;
    let (topic, reached) =
        executor::run(ensure_topic(brokers.clone(), args.target.topic.clone(), args.partitions))??;
    let cores = args.target.cores()?;
    let producers = args.producers.unwrap_or(cores.len().min(usize::from(u16::MAX)) as u16);
    let args = &ProduceArgs { producers: Some(producers), ..args.clone() };
    let started_unix_ms = unix_ms();
    let writing =
        LiveLine { name: if args.consumers > 0 { "produce " } else { "" }, unit: "rec", latency: true };
    let reading = LiveLine { name: "consume ", unit: "rec", latency: true };
    let sides = if args.consumers > 0 { vec![writing, reading] } else { vec![writing] };
    let crew = Crew {
        cores,
        spin: args.target.spin,
        warmup_seconds: args.warmup_seconds(),
        end_ns: args.end_ns(),
        quiet: args.output.quiet,
        sides: &sides,
        idle_hint: None,
        broker_pids: &args.target.broker_pid,
    };
    let Outcome { collectors, ends, cpu, end_ns, interruption } = crew.run(parts(args, &brokers, &topic))?;
    let mut producers = Vec::new();
    let mut reading = ConsumerEnd::default();
    for end in ends {
        match end {
            PartEnd::Producer(end) => producers.push(end),
            PartEnd::Consumer(end) => reading.add(end),
        }
    }
    let last_completion_ns = producers.iter().map(|end| end.last_completion_ns).max().unwrap_or_default();
    let warmup_ns = args.warmup_seconds() * INTERVAL_NS;
    let measured_ns = last_completion_ns.max(end_ns).saturating_sub(warmup_ns).max(1);
    let collector = &collectors[WRITING];
    let mut report =
        Report::new("produce", started_unix_ms, collector, measured_ns as f64 / INTERVAL_NS as f64, true);
    report.cpu = Some(cpu.divided(report.records, report.payload_bytes));
    report.settings = args.settings();
    report.settings.extend(reached);
    report.remarks.extend(interruption);
    report.settings.insert("partitions", topic.partitions.len().to_string());
    report.unfinished = producers.iter().map(|end| end.unfinished + end.gave_up).sum();
    if report.latency_lower_bounds > 0 {
        report.remarks.push(format!(
            "{} of the latencies are lower bounds: these records were never acknowledged, so they are measured up to the end of the run",
            units::count(report.latency_lower_bounds as f64)
        ));
    }
    if args.consumers > 0 {
        let lost = acknowledged_and_not_read(&producers, &reading.distinct);
        // Only a consumer that has reached the log end can distinguish a lost record from a late one.
        let is_conclusive = !reading.stopped_early && args.acks != 0;
        let delay_ns = reading.last_arrival_ns.saturating_sub(last_completion_ns);
        let end_ns = reading.last_arrival_ns.max(end_ns);
        let mut end_to_end =
            reading_report(&collectors[READING], reading, started_unix_ms, end_ns, warmup_ns, true);
        end_to_end.verification = end_to_end.verification.filter(|_| !args.fetch.no_verify);
        if let Some(verification) = &mut end_to_end.verification {
            let proven = if is_conclusive { lost } else { lost.min(verification.lost) };
            verification.settle_lost(proven);
            end_to_end.unfinished = lost - proven;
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
    report.transactions = transactions_of(&producers, report.seconds);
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
            let gave_up = producers.iter().map(|end| end.gave_up).sum();
            let is_sustained = load(args, &report, rate, topic.partitions.len(), gave_up).is_sustained();
            // Without acknowledgments, socket buffers can hide a backlog of several megabytes.
            let is_known = end_ns > warmup_ns && (args.acks != 0 || !is_sustained);
            report.sustained = is_known.then_some(is_sustained);
            if report.sustained == Some(false) {
                report.remarks.push(format!(
                    "NOT SUSTAINED: {} records were due but not written when the schedule ended; latency depends on the run's duration",
                    units::count((report.final_backlog + gave_up) as f64)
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
fn load(args: &ProduceArgs, report: &Report, target_rate: f64, partitions: usize, gave_up: u64) -> Load {
    let producers = args.producers() as f64;
    // A full batch does not linger.
    let lingering =
        (target_rate * args.linger_ms / 1e3).min(producers * partitions as f64 * report.records_per_batch);
    Load {
        target_rate,
        seconds: report.seconds - report.drain_seconds,
        initial_backlog: report.points.iter().rfind(|point| point.warmup).map_or(0, |point| point.backlog),
        final_backlog: report.final_backlog + gave_up,
        min_latency_seconds: report.latency.as_ref().map_or(0.0, |latency| latency.min_ns as f64 / 1e9),
        batched_records: lingering + producers * args.records_at_once(),
    }
}

/// Reports how far the run's consumers were behind. Their last record arrived `delay_ns` after the last
/// acknowledgment.
fn add_consumer_lag(reading: &mut Report, delay_ns: u64, fetch: &FetchArgs) {
    reading.set_final_backlog(
        reading.drain_points.iter().map(|point| point.records).sum::<u64>() + reading.unfinished,
    );
    if reading.unfinished > 0 {
        reading.remarks.push(format!(
            "{CONSUMER_LAG}: {} records had not arrived when the consumers stopped, and are missing from the latencies",
            units::count(reading.unfinished as f64)
        ));
    } else if delay_ns > u64::from(fetch.max_wait_ms) * 1_000_000 + INTERVAL_NS / 10 {
        reading.remarks.push(format!(
            "{CONSUMER_LAG}: the last record arrived {} after the last acknowledgment",
            units::nanos(delay_ns)
        ));
    }
}

/// Creates the run's producers and consumers, in the order in which they are assigned to cores.
fn parts(args: &ProduceArgs, brokers: &Brokers, topic: &Topic) -> Vec<Part> {
    let left = Arc::new(AtomicUsize::new(0));
    let producer = |number| {
        // The low 32 bits of a random UUID, so that collisions between the producers of a topic are unlikely.
        let source = Uuid::new_v4().as_u128() as u32;
        let setup = ProducerSetup::new(args, brokers, topic, number, source);
        Part::Producer(Box::new(setup), Left::new(&left))
    };
    let consumers = usize::from(args.consumers).min(topic.partitions.len());
    let consumer = |number| {
        Part::Consumer(Box::new(ConsumerSetup {
            target: args.target.clone(),
            brokers: brokers.clone(),
            fetch: args.fetch(),
            partitions: topic
                .partitions
                .iter()
                .skip(number)
                .step_by(consumers)
                .map(|info| info.index)
                .collect(),
            start: Start::Tail,
            group: None,
            until: Until::Producers { left: Arc::clone(&left), drain: args.drain },
            warmup_ns: args.warmup_seconds() * INTERVAL_NS,
            latency: true,
        }))
    };
    (0..args.producers()).map(producer).chain((0..consumers).map(consumer)).collect()
}

/// Counts the acknowledged records that no consumer has received.
fn acknowledged_and_not_read(producers: &[ProducerEnd], distinct: &BTreeMap<(i32, u32), u64>) -> u64 {
    let of_producer = |end: &ProducerEnd| -> u64 {
        let unread = |(partition, written): &(i32, u64)| {
            written.saturating_sub(distinct.get(&(*partition, end.source)).copied().unwrap_or_default())
        };
        end.written.iter().map(unread).sum()
    };
    producers.iter().map(of_producer).sum()
}

/// Merges the transaction statistics of all producers; `None` without transactions.
fn transactions_of(producers: &[ProducerEnd], seconds: f64) -> Option<Transactions> {
    let mut all: Option<TransactionsEnd> = None;
    for end in producers.iter().filter_map(|producer| producer.transactions.as_ref()) {
        all.get_or_insert_default().add(end);
    }
    let TransactionsEnd { committed, aborted, writing, ending } = all?;
    Some(Transactions {
        committed,
        aborted,
        per_second: (committed + aborted) as f64 / seconds,
        writing: Latency::from(&writing),
        ending: Latency::from(&ending),
    })
}
