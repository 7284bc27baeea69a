//! `bench commits`: the members of a group commit offsets in a closed loop, with one commit in flight each.
//!
//! This module has the options and builds the report; `run` has the worker.

mod run;

use std::collections::BTreeMap;
use std::time::Duration;

use client_security::ConnectArgs;

use crate::client::{Brokers, ensure_topic};
use crate::clock::unix_ms;
use crate::error::BenchError;
use crate::executor;
use crate::load::{TargetArgs, WithLimitsArgs, measure_and_report};
use crate::report::{MeasuredTime, OutputArgs, ProgressLine, Report};
use crate::runner::Runner;
use crate::stats::INTERVAL_NS;
use crate::units;

use run::WorkerSetup;

/// Options of `bench commits`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CommitsArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// Topic to commit offsets for; created with one partition per member if it does not exist
    #[arg(long, default_value = "bench-commits")]
    topic: String,
    /// Consumer group id
    #[arg(long, default_value = "bench")]
    group: String,
    /// Number of group members, each with its own connection and one commit in flight
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    members: u16,
    /// Number of partitions per commit
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    partitions_per_commit: u16,
    /// CPU cores that generate the load, such as 1, 0-3 or 0,2 [default: the last core]
    #[arg(long, value_name = "CORES")]
    cores: Option<String>,
    /// Busy-poll instead of sleeping: removes the client's wake-up time from latencies, but uses 100% of each
    /// core
    #[arg(long)]
    spin: bool,
    /// Measurement time, excluding the warm-up
    #[arg(long, default_value = "10s", value_parser = units::parse_duration)]
    duration: Duration,
    /// Warm-up time before measurement starts, rounded up to whole seconds
    #[arg(long, default_value = "2s", value_parser = units::parse_duration)]
    warmup: Duration,
    /// Report the CPU time of these local processes as broker CPU time
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    broker_pid: Vec<u32>,
    #[command(flatten)]
    limits: WithLimitsArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl CommitsArgs {
    fn target(&self) -> TargetArgs {
        TargetArgs {
            connect: self.connect.clone(),
            topic: self.topic.clone(),
            connections: 1,
            cores: self.cores.clone(),
            spin: self.spin,
            broker_pid: self.broker_pid.clone(),
        }
    }

    fn warmup_seconds(&self) -> u64 {
        units::ceil_seconds(self.warmup)
    }

    /// The warm-up plus the measurement time.
    fn end_ns(&self) -> u64 {
        self.warmup_seconds() * INTERVAL_NS + self.duration.as_nanos() as u64
    }

    fn settings(&self) -> BTreeMap<&'static str, String> {
        let mut settings = self.target().settings();
        settings.remove("connections");
        settings.extend([
            ("group", self.group.clone()),
            ("members", self.members.to_string()),
            ("partitions-per-commit", self.partitions_per_commit.to_string()),
            ("duration", format!("{:?}", self.duration)),
            ("warmup", format!("{:?}", self.warmup)),
        ]);
        settings
    }
}

pub(crate) fn run(args: &CommitsArgs) -> Result<(), BenchError> {
    units::validate_duration(args.duration)?;
    measure_and_report(&args.output, &args.limits, false, || measure(args))
}

fn measure(args: &CommitsArgs) -> Result<Report, BenchError> {
    let brokers = Brokers::from_args(&args.connect)?;
    let (topic, connection_settings) =
        executor::run(ensure_topic(brokers.clone(), args.topic.clone(), u32::from(args.members)))??;
    let started_unix_ms = unix_ms();
    let target = args.target();
    let runner = Runner {
        cores: target.cores()?,
        spin: target.spin,
        warmup_seconds: args.warmup_seconds(),
        end_ns: args.end_ns(),
        quiet: args.output.quiet,
        progress_lines: &[ProgressLine { name: "", unit: "commits", latency: true }],
        idle_hint: None,
        broker_pids: &target.broker_pid,
    };
    let partitions = topic.partitions.len() as i32;
    let workers = runner.cores.len().min(usize::from(args.members));
    let setups =
        (0..workers).map(|index| WorkerSetup::new(args, &brokers, partitions, index, workers)).collect();
    let outcome = runner.run::<WorkerSetup>(setups)?;
    let collector = &outcome.collectors[0];
    let end_ns = outcome.summaries.iter().copied().fold(outcome.end_ns, u64::max);
    let time = MeasuredTime::between(args.warmup_seconds() * INTERVAL_NS, end_ns);
    let mut report = Report::new("commits", started_unix_ms, collector, time, true);
    report.unit = "commits";
    report.cpu = Some(outcome.cpu.with_unit_costs(report.records, 0));
    report.settings = args.settings();
    report.settings.extend(connection_settings);
    report.remarks.extend(outcome.interruption);
    if i32::from(args.partitions_per_commit) > partitions {
        report.settings.insert("partitions-per-commit", partitions.to_string());
        report.remarks.push(format!("partitions per commit limited to the topic's {partitions}"));
    }
    report.remarks.push(format!(
        "closed loop: {} members with one commit in flight each; latency is measured from request to response",
        args.members
    ));
    Ok(report)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use fake_broker::FakeBroker;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: CommitsArgs,
    }

    #[test]
    fn every_commit_of_a_slow_broker_counts_including_the_last() {
        let broker = FakeBroker::start().with_group_coordinator();
        broker.throttle(10_000);
        let line = format!(
            "bench --bootstrap {} --quiet --members 1 --partitions-per-commit 5 --warmup 0 --duration 1s",
            broker.address
        );
        let report = measure(&Cli::parse_from(line.split(' ')).args).expect("the run succeeds");
        let commits = u64::from(broker.commit_count());
        assert_eq!(
            (report.records, report.latency.as_ref().map(|latency| latency.count)),
            (commits, Some(commits))
        );
        assert!(report.drain_points.iter().map(|point| point.records).sum::<u64>() <= 1, "{report:?}");
        assert_eq!(report.cpu.map(|cpu| cpu.generator.seconds_per_gb), Some(0.0));
        assert_eq!(report.settings["partitions-per-commit"], "1");
    }
}
