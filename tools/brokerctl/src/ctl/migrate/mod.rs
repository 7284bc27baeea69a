//! `brokerctl migrate`: migrates topics and groups from a source cluster to a target cluster while both are
//! in use.
//!
//! Records keep their offsets and timestamps, so committed offsets are valid in both clusters. A target topic
//! that is being migrated is called a *copy*. No state is kept outside the clusters: the copies' log end
//! offsets and their `migration.source` config determine where to resume. A migration can therefore be
//! stopped at any time and resumed from any machine.
//!
//! | file | owns |
//! |---|---|
//! | `endpoints`, `selection` | connection settings of both clusters; the topics and groups to migrate |
//! | `source_topics` | the source topics, including those that a listing omits |
//! | `plan` | the state of each target topic, and the creation of copies |
//! | `configs`, `group_configs` | the topic and group configs to copy |
//! | `migration` | the state that all subcommands share |
//! | `tracker` | per-partition progress |
//! | `copier` | the copy workers |
//! | `batches`, `compare` | conversion and comparison of record batches |
//! | `verification`, `checkpoints` | the verification of one partition, and its stored progress |
//! | `mismatch` | the mark of a copy that differs from its source |
//! | `groups` | committed offsets |
//! | `access` | ACLs, quotas and users |
//! | `follow`, `finish`, `status`, `verify` | `migrate` itself and its subcommands |
//! | `cutover` | the cutover state that errors of `finish` report |
//! | `source_changes` | changes to the source topics that fail `finish` |
//! | `skipped` | uncopied records in skipped topics |
//! | `eta` | the estimate of the remaining time |

mod access;
mod batches;
mod checkpoints;
mod compare;
mod configs;
mod copier;
mod cutover;
mod endpoints;
mod eta;
mod finish;
mod follow;
mod group_configs;
mod groups;
mod migration;
mod mismatch;
mod plan;
mod selection;
mod skipped;
mod source_changes;
mod source_topics;
mod status;
mod tracker;
mod verification;
mod verify;

use std::io::Write;

use clap::{Args, Subcommand};

use self::cutover::Cutover;
use self::migration::Migration;
use super::{CtlError, GlobalArgs};

/// The maximum number of names listed in a message.
const MAX_LISTED_NAMES: usize = 5;

const EXAMPLES: &str = "\
Examples:
  brokerctl migrate --from old:9092 --to new:9092 --dry-run
  brokerctl migrate --from old.properties --to new.properties --topic 'orders-*'
  brokerctl migrate status --from old:9092 --to new:9092
  brokerctl migrate finish --from old:9092 --to new:9092";

/// Options of `migrate`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct MigrateArgs {
    #[command(subcommand)]
    step: Option<Step>,
    #[command(flatten)]
    sides: endpoints::EndpointArgs,
    #[command(flatten)]
    selection: selection::SelectionArgs,
    #[command(flatten)]
    run: RunArgs,
    /// Number of parallel copy workers
    #[arg(long, global = true, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    workers: u16,
}

/// Options of `migrate` without a subcommand.
#[derive(Debug, Clone, Args)]
pub(crate) struct RunArgs {
    /// Show what would be copied without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Copy the existing records and exit, instead of following new ones
    #[arg(long)]
    once: bool,
    /// Compare only the last records of earlier runs, and leave the rest to finish
    #[arg(long)]
    no_check: bool,
    #[command(flatten)]
    prepare: PrepareArgs,
}

/// Options for creating the target topics.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PrepareArgs {
    /// Replication factor of the target topics [default: as in the source cluster, limited to the number of
    /// brokers]
    #[arg(long, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Also copy into topics that already exist in the target cluster, if they are empty
    #[arg(long)]
    into_empty: bool,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Show the progress of the migration
    Status,
    /// Compare all copied records with the source, and list the offsets that differ
    Verify,
    /// After producers have stopped, copy the remaining records and make the target topics writable
    Finish(finish::FinishArgs),
}

pub(crate) fn run(args: &MigrateArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let open = || Migration::open(&args.sides, &args.selection, global, args.workers.into());
    match &args.step {
        Some(Step::Status) => status::run(&mut open()?, global.json, out),
        Some(Step::Verify) => verify::run(&mut open()?, global.json, out),
        Some(Step::Finish(finish)) => {
            let mut cutover = Cutover::NotStarted;
            open()
                .and_then(|mut migration| finish::run(&mut migration, finish, &mut cutover, global.json, out))
                .map_err(|error| cutover.annotate(error))
        }
        None if args.run.dry_run => follow::dry_run(&mut open()?, &args.run, global.json, out),
        None => follow::run(&mut open()?, &args.run, global.json, out),
    }
}

/// Fails unless `count`, the total number of problems, is zero. `problems` may list only some of them.
fn fail_on_problems(problems: &[String], count: u64) -> Result<(), CtlError> {
    match count {
        0 => Ok(()),
        1 => Err(CtlError::Data(problems.concat())),
        _ => Err(CtlError::Data(format!("{count} problems, including:\n  {}", problems.join("\n  ")))),
    }
}

/// `2 topics are still receiving records (a, b)`
fn names_text(names: &[&str], singular: &str, plural: &str) -> String {
    let mut list = names.iter().take(MAX_LISTED_NAMES).copied().collect::<Vec<_>>().join(", ");
    if names.len() > MAX_LISTED_NAMES {
        list.push_str(", …");
    }
    format!("{} {} ({list})", names.len(), if names.len() == 1 { singular } else { plural })
}
