//! A load generator whose latency histograms are measured from each record's intended send time.

mod client;
mod clock;
mod commits;
mod compare;
mod consume;
mod cpu;
mod discard;
mod error;
mod executor;
mod input;
mod interrupt;
mod limits;
mod load;
mod member;
mod payload;
mod produce;
mod report;
mod runner;
mod schedule;
mod signal;
mod stats;
mod sys;
mod terminal;
mod timeline;
mod units;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use protocol::client::text::printable;

/// Load generator for Kafka-compatible brokers.
///
/// Measures throughput and latency, and can report them relative to the machine's hardware limits.
///
/// Ctrl-C stops a run early and reports the results so far. A second Ctrl-C, at least a second later, exits
/// immediately.
///
/// The exit status is 1 if the run could not be completed, records or commits failed permanently, nothing was
/// measured, or verification failed. It is 0 if the target rate was not sustained but every record was
/// eventually written.
#[derive(Debug, Parser)]
#[command(name = "bench", version, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measure offset commit throughput and latency of a consumer group
    Commits(Box<commits::CommitsArgs>),
    /// Compare two results saved with --json
    Compare(compare::CompareArgs),
    /// Consume a topic and measure throughput and end-to-end latency
    Consume(Box<consume::ConsumeArgs>),
    /// Run a server that acknowledges and discards all records, to measure the load generator itself
    Discard(discard::DiscardArgs),
    /// Produce at a target rate and measure latency from each record's scheduled send time
    Produce(Box<produce::ProduceArgs>),
    /// Measure this machine's hardware limits: loopback TCP, disk writes and reads, CRC-32C, TLS
    Limits {
        #[command(flatten)]
        args: limits::LimitsArgs,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
}

fn main() -> ExitCode {
    // Before any thread starts. A failure is reported when Kerberos is used.
    let _ = client_security::JvmOptions::from_environment().apply_krb5_conf();
    let command = Cli::try_parse().unwrap_or_else(|error| client_security::exit_with_usage(&error)).command;
    let warn_debug_build = cfg!(debug_assertions) && !matches!(command, Command::Compare(_));
    let result = match command {
        Command::Commits(args) => commits::run(&args),
        Command::Compare(args) => compare::run(&args),
        Command::Discard(args) => discard::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Produce(args) => produce::run(&args),
        Command::Limits { args, json } => limits::run(&args, json),
    };
    match result {
        Ok(()) => {
            if warn_debug_build {
                terminal::print_status(
                    "bench: a development build distorts results; use: cargo build --release",
                );
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            // The error may contain text from a broker.
            terminal::print_status(printable(&format!("bench: {error}")));
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_examples_of_the_documentation_are_accepted() {
        for line in [
            "bench limits --dir /tmp --json",
            "bench produce --rate 1M",
            "bench produce --rate 1k --size 1KiB --linger-ms 0 --partitions 1 --spin",
            "bench produce --rate max --size 1KiB --batch-bytes 1MiB --partitions 4 --with-limits --limits-dir /tmp",
            "bench produce --rate 50k --keys 1000 --compression zstd --idempotent --acks all --hgrm a.hgrm --html a.html",
            "bench produce --transactional --abort-percent 10 --consumers 1",
            "bench produce --transactional --producers 50 --rate max --consumers 1",
            "bench produce --transactional --transaction-records 100 --transaction-duration 100ms --abort-percent 10",
            "bench commits --members 50 --cores 1",
            "bench produce --rate 50k --producers 4 --consumers 2 --size lognormal:1KiB:0.5 --payload random --limits l.json",
            "bench consume --from beginning --no-verify --consumers 2 --connections 2 --json",
            "bench consume --from beginning --isolation read_committed",
            "bench consume --group readers --consumers 4 --from beginning",
            "bench compare a.json b.json --json",
            "bench produce --command-config client.properties --bootstrap localhost:9093",
            "bench discard --listen 127.0.0.1:0 --partitions 4",
        ] {
            Cli::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }
}
