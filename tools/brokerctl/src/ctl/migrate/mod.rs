//! `brokerctl migrate`: moves topics and groups here from another cluster, while both are in use.
//!
//! Records keep their offsets and timestamps, so what groups have committed means the same in both clusters. Nothing is kept outside of the clusters: where to go on, the
//! copies tell, by their ends and by the config `migration.source`. So a migration can be stopped at any time, and gone on with from anywhere.
//!
//! | file | owns |
//! |---|---|
//! | `sides`, `selection` | the two clusters, and what is moved |
//! | `plan` | what has become of each topic, and how a copy is made |
//! | `configs` | which topic configs a copy gets |
//! | `migration` | what all steps have in common |
//! | `board` | how far each partition is |
//! | `copier` | a worker, of which there are some |
//! | `batches`, `compare` | record batches as copies get them; whether both have the same |
//! | `groups` | committed offsets |
//! | `follow`, `finish`, `status` | the steps that people take |
//! | `pace` | the time left |

mod batches;
mod board;
mod compare;
mod configs;
mod copier;
mod finish;
mod follow;
mod groups;
mod migration;
mod pace;
mod plan;
mod selection;
mod sides;
mod status;

use std::io::Write;

use clap::{Args, Subcommand};

use self::migration::Migration;
use super::{CtlError, GlobalArgs};

const EXAMPLES: &str = "\
Examples:
  brokerctl migrate --from old:9092 --to new:9092 --dry-run
  brokerctl migrate --from old.properties --to new.properties --topic 'orders-*'
  brokerctl migrate status --from old:9092 --to new:9092
  brokerctl migrate finish --from old:9092 --to new:9092";

/// Options of `migrate`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct MigrateArgs {
    #[command(subcommand)]
    step: Option<Step>,
    #[command(flatten)]
    sides: sides::SideArgs,
    #[command(flatten)]
    selection: selection::SelectionArgs,
    #[command(flatten)]
    run: RunArgs,
    /// Connections that copy at the same time
    #[arg(long, global = true, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    workers: u16,
}

/// Options of `migrate` without a step.
#[derive(Debug, Clone, Args)]
pub struct RunArgs {
    /// Only show what would be copied
    #[arg(long)]
    dry_run: bool,
    /// Copy what is there now and end, instead of following what comes in
    #[arg(long)]
    once: bool,
    /// Do not compare the records of both clusters when all are copied
    #[arg(long)]
    no_check: bool,
    #[command(flatten)]
    prepare: PrepareArgs,
}

/// How copies are made.
#[derive(Debug, Clone, Default, Args)]
pub struct PrepareArgs {
    /// How many replicas the copies get [default: as many as in the old cluster, if there are brokers for them]
    #[arg(long, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Copy also into topics that exist in the new cluster already, if they have no records
    #[arg(long)]
    into_empty: bool,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Show how far the copies are
    Status,
    /// Copy the rest when the producers have been stopped, and let the new topics take records
    Finish(finish::FinishArgs),
}

/// Runs `migrate`.
pub fn run(args: &MigrateArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut migration = Migration::open(&args.sides, &args.selection, global, args.workers.into())?;
    match &args.step {
        Some(Step::Status) => status::run(&mut migration, global.json, out),
        Some(Step::Finish(finish)) => finish::run(&mut migration, finish, global.json, out),
        None if args.run.dry_run => follow::dry_run(&mut migration, &args.run, global.json, out),
        None => follow::run(&mut migration, &args.run, global.json, out),
    }
}

/// Fails with these problems, if there are any; `count` says how many there are, and not all of them need be told.
fn failed(problems: &[String], count: u64) -> Result<(), CtlError> {
    match count {
        0 => Ok(()),
        1 => Err(CtlError::Data(problems.concat())),
        _ => Err(CtlError::Data(format!("{count} problems, among them:\n  {}", problems.join("\n  ")))),
    }
}
