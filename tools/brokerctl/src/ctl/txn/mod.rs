//! `brokerctl txn`.
//!
//! | file | owns |
//! |---|---|
//! | `show` | `txn list`, `txn describe`: the coordinators' view |
//! | `hanging` | `txn hanging`, `txn abort`: open transactions that no coordinator will complete |

mod hanging;
mod show;

use std::io::Write;

use clap::Subcommand;

use super::{CtlError, GlobalArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum TxnCommand {
    /// List transactional ids with their states
    List(show::ListArgs),
    /// Show a transactional id's producer, state and partitions
    Describe(show::DescribeArgs),
    /// Find open transactions that no coordinator knows, which block read_committed consumers indefinitely
    Hanging(hanging::HangingArgs),
    /// Abort a hanging transaction in one partition
    Abort(hanging::AbortArgs),
}

pub(crate) fn run(command: &TxnCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    match command {
        TxnCommand::List(args) => show::list(&mut client, args, global.json, out),
        TxnCommand::Describe(args) => show::describe(&mut client, args, global.json, out),
        TxnCommand::Hanging(args) => hanging::find(&mut client, args, global.json, out),
        TxnCommand::Abort(args) => hanging::abort(&mut client, args, global.json, out),
    }
}
