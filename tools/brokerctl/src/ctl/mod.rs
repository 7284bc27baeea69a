//! The `brokerctl` command line: manages topics, groups, configs and the cluster, and produces and consumes
//! records.
//!
//! | file | owns |
//! |---|---|
//! | `topic/`, `group/`, `txn/`, `partition/`, `broker/`, `cluster/` | the subcommands of these names |
//! | `quorum`, `disk`, `config`, `connection`, `records` | likewise |
//! | `log`, `rebuild` | `log verify` and `log repair`; `log rebuild` |
//! | `security/` | `user`, `acl` and `quota` |
//! | `schema/` | the schema registry, and records with schemas |
//! | `profile` | saved connection profiles |
//! | `produce/` | produces input lines as records |
//! | `consume/` | prints records, with manual assignment or as a group member |
//! | `format`, `encoding` | the specifiers of `consume --format`; text encodings of bytes |
//! | `migrate/` | topics and groups from another cluster |
//! | `mirror/` | copies of another cluster that the brokers keep, and switches between the two |
//! | `time` | parsing and formatting of timestamps |
//! | `table`, `progress` | tables, progress lines |
//! | `terminal`, `prompt` | terminal capabilities, confirmation prompts |
//! | `output` | keeps control characters and secrets out of the output |
//! | `dev`, `bundle` | a local development cluster; diagnostics for a bug report |
//! | `znodes` | the ZooKeeper-compatible znode tree |
//! | `generate/` | alert rules for Prometheus, and a dashboard for Grafana |
//! | `man` | manual pages |
//! | `signals` | graceful termination |
//! | `error` | errors, with their exit codes and hints |
//!
//! `log dump` is [`crate::log_dump`].

// First, so that the other modules see its macro.
#[macro_use]
mod output;

mod broker;
mod bundle;
mod cluster;
mod config;
mod connection;
mod consume;
mod dev;
mod disk;
mod encoding;
mod error;
mod format;
pub mod generate;
mod group;
mod log;
mod man;
mod migrate;
mod mirror;
mod partition;
mod produce;
mod profile;
mod progress;
mod prompt;
mod quorum;
mod rebuild;
mod records;
mod schema;
mod security;
mod signals;
mod table;
mod terminal;
mod time;
mod topic;
mod txn;
mod znodes;

#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand};
use client_security::ConnectArgs;
use protocol::escape::EscapingWriter;

use crate::client::Client;
use crate::log_dump::{self, LogDumpArgs};

pub use error::CtlError;

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the broker rejected the request, or the data is invalid
  2  invalid command line
  3  no broker is reachable, the connection was lost, or a partition has no leader
  4  the topic, partition, group, config or mirror does not exist
  5  I/O error on a file or the terminal";

/// Manage a cluster and its topics, groups and configs; produce and consume records
#[derive(Debug, Parser)]
#[command(name = "brokerctl", version, max_term_width = 110, after_help = EXIT_CODES)]
pub struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// Options of every subcommand.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// Print JSON instead of tables
    #[arg(long, global = true)]
    json: bool,
    /// Request timeout in seconds; also how long produce and consume wait for a partition leader
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout: u64,
    /// Whether a person sees the output, on a terminal that records could steer.
    #[arg(skip)]
    is_for_terminal: bool,
    /// Whether there is a person to be asked.
    #[arg(skip)]
    is_interactive: bool,
}

impl GlobalArgs {
    fn client(&self) -> Result<Client, CtlError> {
        let cluster = self.connect.cluster()?;
        // The cluster comes from the current profile rather than the command line, so show which one it is.
        if let Some(name) = cluster.current_profile.filter(|_| io::stderr().is_terminal()) {
            notice!("profile {name}: {}", cluster.bootstrap.join(","));
        }
        let client = Client::new(cluster.bootstrap, Duration::from_secs(self.timeout));
        Ok(client.with_connector(cluster.connector))
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create, list, describe, alter and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Manage consumer groups and share groups (queues): lag, offsets, dead letters
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List transactions and abort hanging ones
    #[command(subcommand)]
    Txn(txn::TxnCommand),
    /// List client connections
    #[command(subcommand)]
    Connection(connection::ConnectionCommand),
    /// Describe and alter topic, broker and group configs
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Delete the records before an offset or timestamp
    #[command(subcommand)]
    Records(records::RecordsCommand),
    /// Show brokers, the metadata quorum, unhealthy partitions and log directories
    Cluster(cluster::ClusterArgs),
    /// Reassign partitions and elect leaders
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Decommission and unregister brokers
    #[command(subcommand)]
    Broker(broker::BrokerCommand),
    /// Add and remove voters of the metadata quorum, or recover it
    #[command(subcommand)]
    Quorum(quorum::QuorumCommand),
    /// Show the data directories of the broker on this machine, and retry or replace a failed one
    #[command(subcommand)]
    Disk(disk::DiskCommand),
    /// Manage the schema registry: subjects, compatibility, import and export
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Manage SCRAM users
    #[command(subcommand)]
    User(security::user::UserCommand),
    /// Manage ACLs
    #[command(subcommand)]
    Acl(security::acl::AclCommand),
    /// Manage client quotas
    #[command(subcommand)]
    Quota(security::quota::QuotaCommand),
    /// Migrate topics and consumer groups from another cluster, such as Apache Kafka
    Migrate(Box<migrate::MigrateArgs>),
    /// Keep a live copy of another cluster, and switch to it: a standby, or a move from Apache Kafka
    #[command(subcommand)]
    Mirror(Box<mirror::MirrorCommand>),
    /// Read, write and import znodes on this broker or on a ZooKeeper server
    Znodes(znodes::ZnodesArgs),
    /// Run a local development cluster
    #[command(subcommand)]
    Dev(dev::DevCommand),
    /// Collect diagnostics for a bug report in one text file, with secrets redacted
    Bundle(bundle::BundleArgs),
    /// Manage connection profiles
    #[command(subcommand)]
    Profile(profile::ProfileCommand),
    /// Produce records, one per input line
    Produce(produce::ProduceArgs),
    /// Consume records, by default from the earliest offset to the current end
    Consume(consume::ConsumeArgs),
    /// Verify, repair and inspect partition logs
    #[command(subcommand)]
    Log(LogCommand),
    /// Generate Prometheus alert rules or a Grafana dashboard
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Generate man pages: 'brokerctl man | man -l -'
    Man(man::ManArgs),
    /// Generate a shell completion script: 'brokerctl completions bash > /etc/bash_completion.d/brokerctl'
    Completions {
        /// Target shell
        shell: clap_complete::Shell,
    },
}

impl Command {
    /// Whether the output is data that a file or a program must get byte for byte. On a terminal, `consume`
    /// escapes the records itself, and keeps the escape sequences of `--format`.
    fn writes_raw_data(&self, global: &GlobalArgs) -> bool {
        match self {
            Command::Consume(_) => !global.json,
            Command::Schema(schema::SchemaCommand::Get { .. }) => !global.json && !global.is_for_terminal,
            Command::User(security::user::UserCommand::Hash(_)) => !global.is_for_terminal,
            Command::Znodes(args) => args.writes_raw_data() && !global.is_for_terminal,
            _ => false,
        }
    }

    /// Whether a closed standard output can end the command before all its changes are made.
    fn prints_between_changes(&self) -> bool {
        use topic::TopicCommand::{Alter, Delete};
        matches!(
            self,
            Command::Migrate(_)
                | Command::Broker(_)
                | Command::Partition(partition::PartitionCommand::Move(_))
                | Command::Group(group::GroupCommand::Delete(_))
                | Command::Topic(Alter(_) | Delete { .. })
        ) || matches!(self, Command::Cluster(args) if args.is_rebalance())
            || matches!(self, Command::Mirror(command) if command.is_change())
    }
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    /// Print and verify segment and index files
    Dump(LogDumpArgs),
    /// Have brokers read their replicas and report damage
    Verify(log::VerifyArgs),
    /// Give up on damaged records that no replica has, so that the rest can be read
    Repair(log::RepairArgs),
    /// Recover missing tiered records from chunks in the bucket that their partition does not list
    Rebuild(rebuild::RebuildArgs),
}

/// Runs the command line of this process and returns its exit code.
pub fn main() -> ExitCode {
    let mut cli = Cli::try_parse().unwrap_or_else(|error| client_security::exit_with_usage(&error));
    let stdout = io::stdout();
    cli.global.is_for_terminal = stdout.is_terminal();
    cli.global.is_interactive = terminal::is_interactive();
    terminal::detect();
    let mut out = io::BufWriter::with_capacity(256 << 10, stdout.lock());
    let outcome =
        run(&cli, &mut io::stdin().lock(), &mut out).and_then(|()| out.flush().map_err(CtlError::stdout));
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        // The reader closed the pipe, as in 'brokerctl consume … | head', which is not a failure.
        Err(error) if error.is_stdout_closed() && !cli.command.prints_between_changes() => ExitCode::SUCCESS,
        Err(error) => {
            // Flush the output that preceded the error.
            let _ = out.flush();
            // The message can contain untrusted names and text from the broker.
            eprintln!("{} {}", terminal::error_prefix(), output::safe_line(&error.to_string()));
            if let Some(advice) = error.hint() {
                eprintln!("  hint: {advice}");
            }
            ExitCode::from(error.exit_code())
        }
    }
}

/// Runs one command, with `input` as standard input and `out` as standard output.
pub fn run(cli: &Cli, input: &mut dyn io::BufRead, out: &mut dyn Write) -> Result<(), CtlError> {
    match cli.command.writes_raw_data(&cli.global) {
        true => dispatch(cli, input, out),
        false => dispatch(cli, input, &mut EscapingWriter(out)),
    }
}

fn dispatch(cli: &Cli, input: &mut dyn io::BufRead, out: &mut dyn Write) -> Result<(), CtlError> {
    match &cli.command {
        Command::Topic(command) => topic::run(command, &cli.global, input, out),
        Command::Znodes(args) => znodes::run(args, &cli.global, input, out),
        Command::Dev(command) => dev::run(command, &cli.global, input, out),
        Command::Bundle(args) => bundle::run(args, &cli.global, out),
        Command::Migrate(args) => migrate::run(args, &cli.global, out),
        Command::Mirror(command) => mirror::run(command, &cli.global, out),
        Command::Produce(args) => produce::run(args, &cli.global, input, out),
        Command::Consume(args) => consume::run(args, &cli.global, out),
        Command::Group(command) => group::run(command, &cli.global, out),
        Command::Txn(command) => txn::run(command, &cli.global, out),
        Command::Connection(command) => connection::run(command, &cli.global, out),
        Command::Config(command) => config::run(command, &cli.global, out),
        Command::Records(command) => records::run(command, &cli.global, out),
        Command::Cluster(args) => cluster::run(args, &cli.global, out),
        Command::Partition(command) => partition::run(command, &cli.global, out),
        Command::Broker(command) => broker::run(command, &cli.global, out),
        Command::Disk(command) => disk::run(command, &cli.global, out),
        Command::Quorum(command) => quorum::run(command, &cli.global, out),
        Command::User(command) => security::user::run(command, &cli.global, input, out),
        Command::Schema(command) => schema::run(command, &cli.global, input, out),
        Command::Acl(command) => security::acl::run(command, &cli.global, out),
        Command::Quota(command) => security::quota::run(command, &cli.global, out),
        Command::Profile(command) => profile::run(command, &cli.global, out),
        Command::Generate(command) => generate::run(command, out),
        Command::Man(args) => man::run(args, Cli::command(), out),
        Command::Log(LogCommand::Verify(args)) => log::verify(args, &cli.global, out),
        Command::Log(LogCommand::Repair(args)) => log::repair(args, &cli.global, out),
        Command::Log(LogCommand::Rebuild(args)) => rebuild::run(args, &cli.global, out),
        Command::Log(LogCommand::Dump(args)) => {
            // The dump writes to standard output itself.
            let json = args.json || cli.global.json;
            Ok(log_dump::run(LogDumpArgs { json, ..args.clone() })?)
        }
        Command::Completions { shell } => {
            clap_complete::generate(*shell, &mut Cli::command(), "brokerctl", &mut &mut *out);
            Ok(())
        }
    }
}
