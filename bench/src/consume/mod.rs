//! `bench consume`: reads a topic at full speed, and measures the latency from each record's intended send
//! time to its arrival.
//!
//! | module | contents |
//! |---|---|
//! | `isolation` | isolation levels |
//! | `session` | incremental fetch sessions (KIP-227) |
//! | `partition_checker` | counting and verification of fetched batches |
//! | `sequence` | detection of gaps, duplicates and reordering |
//! | `verification` | counts of verification failures |
//! | `run` | one consumer: connections, leader changes, stop conditions |
//! | `share/` | consumers of a share group |

mod isolation;
mod partition_checker;
mod run;
mod sequence;
mod session;
mod share;
mod verification;

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_client::ClientError;

use crate::client::{Brokers, ConnectionSettings, Topic};
use crate::clock::{Clock, unix_ms};
use crate::error::BenchError;
use crate::executor;
use crate::load::{TargetArgs, WithLimitsArgs, measure_and_report};
use crate::report::{CONSUMER_LAG, MeasuredTime, OutputArgs, ProgressLine, Report};
use crate::runner::{IntervalSender, Runner, Worker};
use crate::stats::{Collector, INTERVAL_NS};
use crate::units;

pub(crate) use isolation::Isolation;
pub(crate) use run::{ConsumerSetup, ConsumerSummary, GroupConfig, ReadyConsumer, StopCondition};
pub(crate) use verification::Verification;

/// The starting position of consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum StartPosition {
    /// Start at the log end offset and measure end-to-end latency
    Tail,
    /// Start at the log start offset and read up to the current log end offset
    Beginning,
}

/// Options of `bench consume`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Starting position
    #[arg(long, value_enum, default_value = "tail")]
    from: StartPosition,
    /// Measurement time, excluding the warm-up [default: 10s with --from tail, until the log end with --from
    /// beginning]
    #[arg(long, value_parser = units::parse_duration)]
    duration: Option<Duration>,
    /// Warm-up time before measurement starts, rounded up to whole seconds
    #[arg(long, default_value = "0s", value_parser = units::parse_duration)]
    warmup: Duration,
    /// Number of consumers that share the partitions [default: one per core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    consumers: Option<u16>,
    /// Make every consumer read all partitions, as if each were in its own group
    #[arg(long, conflicts_with = "group")]
    fan_out: bool,
    /// Consume as members of this consumer group, which must have no other members. Starts at the committed
    /// offsets, or at --from where there are none. Offsets are committed every 5 seconds and at the end
    #[arg(long)]
    group: Option<String>,
    /// Fail if no broker responds for this long while reading to the log end; ignored with --duration
    #[arg(long, default_value = "60s", value_parser = units::parse_duration)]
    give_up_after: Duration,
    #[command(flatten)]
    fetch: FetchArgs,
    #[command(flatten)]
    queue: share::ShareArgs,
    #[command(flatten)]
    limits: WithLimitsArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Fetch and verification options.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Consumer")]
pub(crate) struct FetchArgs {
    /// Skip verification. By default, record checksums and sequence numbers and batch CRCs and offsets are
    /// checked, and the exit status is 1 if any record is lost, duplicated, out of order or corrupt
    #[arg(long)]
    pub no_verify: bool,
    /// Isolation level [default: read_uncommitted, or read_committed with --transactional]
    #[arg(long, value_enum)]
    pub isolation: Option<Isolation>,
    /// Maximum size of a fetch response
    #[arg(long, default_value = "16MiB", value_parser = units::parse_size)]
    pub fetch_max_bytes: usize,
    /// Maximum data per partition in a fetch response
    #[arg(long, default_value = "1MiB", value_parser = units::parse_size)]
    pub partition_max_bytes: usize,
    /// Minimum data the broker accumulates before it responds to a fetch
    #[arg(long, default_value = "1", value_parser = units::parse_size)]
    pub min_bytes: usize,
    /// Maximum time the broker waits for --min-bytes, in milliseconds
    #[arg(long, default_value_t = 500)]
    pub max_wait_ms: u32,
}

impl FetchArgs {
    /// Rejects fetch sizes above 256 MiB.
    pub(crate) fn validate(&self) -> Result<(), BenchError> {
        match self.fetch_max_bytes.max(self.partition_max_bytes) {
            bytes if bytes > 256 << 20 => Err(BenchError::Option(format!(
                "--fetch-max-bytes and --partition-max-bytes must be at most 256MiB, got {bytes}"
            ))),
            _ => Ok(()),
        }
    }

    /// Whether the isolation level is `read_committed`.
    pub(crate) fn is_read_committed(&self) -> bool {
        self.isolation == Some(Isolation::ReadCommitted)
    }

    /// The wire value of the isolation level.
    fn isolation_level(&self) -> i8 {
        self.isolation.unwrap_or(Isolation::ReadUncommitted).level()
    }

    /// The settings for the report.
    pub(crate) fn settings(&self) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("verify", (!self.no_verify).to_string()),
            ("fetch-max-bytes", self.fetch_max_bytes.to_string()),
            ("partition-max-bytes", self.partition_max_bytes.to_string()),
            ("min-bytes", self.min_bytes.to_string()),
            ("max-wait-ms", self.max_wait_ms.to_string()),
        ];
        if self.is_read_committed() {
            settings.push(("isolation", "read_committed".to_owned()));
        }
        settings
    }
}

/// The default `--duration` with `--from tail`.
const DEFAULT_DURATION: Duration = Duration::from_secs(10);
/// The effectively unlimited duration of a run that reads to the log end.
const NO_LIMIT: Duration = Duration::from_secs(7 * 86_400);

impl ConsumeArgs {
    fn validate(&self) -> Result<(), BenchError> {
        self.duration.map_or(Ok(()), units::validate_duration)?;
        self.fetch.validate()
    }

    fn warmup_seconds(&self) -> u64 {
        units::ceil_seconds(self.warmup)
    }

    /// The warm-up plus the maximum measurement time.
    fn end_ns(&self) -> u64 {
        let duration = self.duration.unwrap_or(match self.from {
            StartPosition::Tail => DEFAULT_DURATION,
            StartPosition::Beginning => NO_LIMIT,
        });
        self.warmup_seconds() * INTERVAL_NS + duration.as_nanos() as u64
    }

    fn runner<'a>(&'a self, cores: Vec<usize>, progress_lines: &'a [ProgressLine]) -> Runner<'a> {
        Runner {
            cores,
            spin: self.target.spin,
            warmup_seconds: self.warmup_seconds(),
            end_ns: self.end_ns(),
            quiet: self.output.quiet,
            progress_lines,
            idle_hint: (self.from == StartPosition::Tail).then(|| {
                format!(
                    "bench: no new records in '{}' so far; to read its existing records, use --from beginning",
                    self.target.topic
                )
            }),
            broker_pids: &self.target.broker_pid,
        }
    }

    fn settings(&self) -> BTreeMap<&'static str, String> {
        let mut settings = self.target.settings();
        settings.insert("from", format!("{:?}", self.from).to_lowercase());
        settings.extend(self.duration.map(|duration| ("duration", format!("{duration:?}"))));
        if self.from == StartPosition::Tail {
            settings.entry("duration").or_insert_with(|| format!("{DEFAULT_DURATION:?}"));
        }
        settings.insert("warmup", format!("{:?}", self.warmup));
        settings.extend(self.fan_out.then(|| ("fan-out", true.to_string())));
        settings.extend(self.fetch.settings());
        settings
    }
}

impl Worker for ConsumerSetup {
    type Ready = ReadyConsumer;
    type Summary = ConsumerSummary;

    async fn prepare(self) -> Result<ReadyConsumer, BenchError> {
        ConsumerSetup::prepare(self).await
    }

    async fn run(
        ready: ReadyConsumer,
        clock: Clock,
        intervals: IntervalSender,
    ) -> Result<ConsumerSummary, BenchError> {
        ready.run(clock, intervals).await
    }
}

pub(crate) fn run(args: &ConsumeArgs) -> Result<(), BenchError> {
    args.validate()?;
    let measure = if args.queue.share { share::measure } else { measure };
    measure_and_report(&args.output, &args.limits, false, || measure(args))
}

fn measure(args: &ConsumeArgs) -> Result<Report, BenchError> {
    let brokers = Brokers::from_args(&args.target.connect)?;
    let (topic, connection_settings) = executor::run(describe_topic(args.clone(), brokers.clone()))??;
    let started_unix_ms = unix_ms();
    let latency = args.from == StartPosition::Tail;
    let cores = args.target.cores()?;
    let consumers = args.consumers.map_or(cores.len(), usize::from);
    let stride = if args.fan_out { 1 } else { consumers.min(topic.partitions.len()) };
    let consumers = if args.fan_out { consumers } else { stride };
    let progress_lines = [ProgressLine { name: "", unit: "rec", latency }];
    let runner = args.runner(cores, &progress_lines);
    let setup = |index| ConsumerSetup {
        target: args.target.clone(),
        brokers: brokers.clone(),
        fetch: args.fetch.clone(),
        partitions: topic
            .partitions
            .iter()
            .skip(index % stride)
            .step_by(stride)
            .map(|info| info.index)
            .collect(),
        start: args.from,
        group: args.group.as_ref().map(|group| GroupConfig { group: group.clone(), members: consumers }),
        stop_condition: if args.from == StartPosition::Beginning && args.duration.is_none() {
            StopCondition::LogEnd { give_up_after: args.give_up_after }
        } else {
            StopCondition::Time
        },
        warmup_ns: args.warmup_seconds() * INTERVAL_NS,
        latency,
    };
    let outcome = runner.run::<ConsumerSetup>((0..consumers).map(setup).collect())?;
    let mut summary = ConsumerSummary::default();
    outcome.summaries.into_iter().for_each(|other| summary.merge(other));
    let (last_arrival_ns, lag) = (summary.last_arrival_ns, summary.lag);
    let end_ns = match (args.from, args.duration, &outcome.interruption) {
        // A run that reads to the log end stops at its last record, not at the end of that interval.
        (StartPosition::Beginning, None, None) => last_arrival_ns,
        // The records of the last fetch count, so its time does too.
        _ => outcome.end_ns.max(last_arrival_ns),
    };
    let warmup_ns = args.warmup_seconds() * INTERVAL_NS;
    let mut report =
        consumer_report(&outcome.collectors[0], summary, started_unix_ms, end_ns, warmup_ns, latency);
    report.cpu = Some(outcome.cpu.with_unit_costs(report.records, report.payload_bytes));
    report.settings = args.settings();
    report.settings.extend(connection_settings);
    report.remarks.extend(outcome.interruption);
    report.set_final_backlog(lag);
    // A consumer that keeps up misses only what was produced since its last fetch.
    if latency && lag as f64 > (0.1 * report.records_per_second).max(report.records_per_batch) {
        report.remarks.push(format!(
            "{CONSUMER_LAG}: {} records were unread at the end of the run, and are missing from the latencies",
            units::count(lag as f64)
        ));
    }
    if report.records > 0 && end_ns - last_arrival_ns > INTERVAL_NS {
        let idle = units::nanos(end_ns - last_arrival_ns);
        report.remarks.push(format!("no records arrived in the last {idle}, which the rates include"));
    }
    report.settings.insert("consumers", consumers.to_string());
    report.settings.extend(args.group.clone().map(|group| ("group", group)));
    report.settings.insert("partitions", topic.partitions.len().to_string());
    if args.fetch.no_verify {
        report.verification = None;
    }
    Ok(report)
}

/// Builds the report of the consumers for the time between the warm-up and `end_ns`.
pub(crate) fn consumer_report(
    collector: &Collector,
    summary: ConsumerSummary,
    started_unix_ms: u64,
    end_ns: u64,
    warmup_ns: u64,
    latency: bool,
) -> Report {
    let time = MeasuredTime::between(warmup_ns, end_ns);
    let mut report = Report::new("consume", started_unix_ms, collector, time, latency);
    if summary.unstamped > 0 {
        report.remarks.push(format!(
            "{} records were not written by 'bench produce' and are excluded from verification and latency",
            summary.unstamped
        ));
    }
    report.verification = Some(summary.verification);
    report
}

/// Returns the topic's metadata and the connection settings.
async fn describe_topic(
    args: ConsumeArgs,
    brokers: Brokers,
) -> Result<(Topic, ConnectionSettings), BenchError> {
    let client = brokers.client();
    match client.topic(&args.target.topic, false).await {
        Ok(topic) if !topic.partitions.is_empty() => Ok((topic, brokers.settings(&client).await?)),
        Ok(_) | Err(ClientError::NoSuchTopic { .. }) => {
            Err(BenchError::NoSuchTopic(args.target.topic.clone()))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::Parser;
    use fake_broker::{FakeBroker, Log};

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: ConsumeArgs,
    }

    fn consume(broker: &FakeBroker, options: &str) -> Report {
        consume_from(&broker.address, &format!("--from beginning {options}"))
    }

    pub(crate) fn consume_from(address: &str, options: &str) -> Report {
        try_consume(address, options).expect("the run succeeds")
    }

    fn try_consume(address: &str, options: &str) -> Result<Report, BenchError> {
        let common = ["bench", "--bootstrap", address, "--quiet"];
        let line =
            Cli::try_parse_from(common.into_iter().chain(options.split_whitespace())).expect("valid options");
        measure(&line.args)
    }

    #[test]
    fn produced_records_are_read_to_the_log_end_and_verified() {
        let broker = FakeBroker::start();
        crate::produce::tests::produce(
            &broker,
            "--rate 1k --partitions 3 --compression snappy --linger-ms 50 --producers 2",
        );
        for options in ["", "--consumers 2 --connections 2"] {
            let report = consume(&broker, options);
            assert_eq!((report.records, report.payload_bytes), (1000, 100_000), "{options}");
            let verification = report.verification.as_ref().expect("verified");
            assert_eq!((verification.checked, verification.is_ok()), (1000, true), "{verification:?}");
            report.verdict().expect("the run passes");
        }
        assert!(consume(&broker, "--no-verify").verification.is_none());
    }

    #[test]
    fn a_timed_run_never_exceeds_the_link_speed_and_reports_its_lag() {
        const BYTES_PER_SECOND: u32 = 20_000;
        let broker = FakeBroker::start();
        crate::produce::tests::produce(
            &broker,
            "--rate 1k --partitions 1 --batch-bytes 30000 --linger-ms 60000",
        );
        broker.throttle(BYTES_PER_SECOND);
        broker.limit_fetches(1);
        // The first response arrives after the end.
        let report = consume(&broker, "--duration 1s");
        assert!(
            report.records > 0 && report.wire_bytes_per_second <= f64::from(BYTES_PER_SECOND),
            "{report:?}"
        );
        assert_eq!(report.points.iter().map(|point| point.records).collect::<Vec<_>>(), [0]);
        assert!(report.final_backlog > 0 && report.records + report.final_backlog == 1000, "{report:?}");
    }

    #[test]
    fn reading_to_the_log_end_fails_if_no_broker_responds() {
        let broker = FakeBroker::start();
        crate::produce::tests::produce(&broker, "--rate 1k --partitions 1");
        broker.disconnect_on_fetch();
        let error = try_consume(&broker.address, "--from beginning --give-up-after 300ms")
            .expect_err("nothing can be read");
        assert!(matches!(&error, BenchError::Client(ClientError::Connection { .. })), "{error}");
    }

    #[test]
    fn list_offsets_is_retried_while_a_new_topic_propagates() {
        let broker = FakeBroker::start();
        crate::produce::tests::produce(&broker, "--rate 1k --partitions 1");
        broker.reject_list_offsets(2);
        assert_eq!(consume(&broker, "").records, 1000);
    }

    #[test]
    fn a_lost_or_duplicated_batch_fails_verification() {
        let broker = FakeBroker::start();
        crate::produce::tests::produce(&broker, "--rate 1k --partitions 1 --linger-ms 20");
        let original = broker.log("bench", 0).expect("the topic");
        for (index, expected) in [(3, (true, false)), (4, (false, true))] {
            let mut log = original.clone();
            if index == 3 {
                log.batches.remove(index);
            } else {
                let duplicate = log.batches[index].clone();
                log.batches.push(duplicate);
            }
            broker.replace_log("bench", 0, renumbered(log));
            let report = consume(&broker, "");
            let verification = report.verification.clone().expect("verified");
            assert_eq!((verification.lost > 0, verification.duplicated > 0), expected, "{verification:?}");
            let verdict = report.verdict().expect_err("the run fails").to_string();
            assert!(verdict.contains("verification failed"), "{verdict}");
        }
    }

    /// Reassigns consecutive offsets, as in the log of a broker that has silently lost or duplicated a batch.
    fn renumbered(mut log: Log) -> Log {
        log.end = 0;
        for bytes in &mut log.batches {
            protocol::records::assign(bytes, log.end, 0, None);
            log.end = protocol::records::BatchView::parse(bytes).expect("a batch").next_offset();
        }
        log
    }
}
