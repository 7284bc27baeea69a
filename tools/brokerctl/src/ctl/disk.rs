//! `brokerctl disk`: shows and edits the directory list in a broker's primary data directory.

use std::io::Write;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use broker_config::directories::{DirectoryList, DirectoryState, LIST_FILE, ListedDirectory, normalize};
use clap::{Args, Subcommand};
use serde_json::json;
use storage::data_dir;

use crate::ctl::table::write_table;
use crate::ctl::{CtlError, GlobalArgs};

/// Subcommands of `disk`.
#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// Show the additional directories, and why some are offline
    List {
        /// The broker's data_dir: the first entry of log.dirs
        data_dir: PathBuf,
    },
    /// Use a failed directory again, with its data, from the next start on. The broker must be stopped
    Retry(Target),
    /// Give up the data of an offline directory: its replicas start empty and copy from their leaders. The
    /// broker must be stopped
    Replace {
        #[command(flatten)]
        target: Target,
        /// Apply the change instead of only describing it
        #[arg(long)]
        execute: bool,
    },
}

/// One directory of a broker.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The broker's data_dir: the first entry of log.dirs
    data_dir: PathBuf,
    /// The directory, as `disk list` shows it
    directory: PathBuf,
}

pub(crate) fn run(command: &DiskCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let (target, state, text) = match command {
        DiskCommand::List { data_dir } => return show(&read(data_dir)?, global, out),
        DiskCommand::Retry(target) => {
            (target, Some(DirectoryState::Active), "The next start uses the directory again.")
        }
        DiskCommand::Replace { target, execute: false } => (
            target,
            None,
            "No changes were made. With --execute, the replicas in the directory start empty at the next start, and records that no other \
             broker has are lost.",
        ),
        DiskCommand::Replace { target, execute: true } => (
            target,
            Some(DirectoryState::Replaced),
            "The directory is replaced. Mount an empty disk there, or remove it from the configuration, and start the broker.\n\
             Partitions without another replica stay offline until 'brokerctl partition elect --unclean TOPIC', also those of internal topics.",
        ),
    };
    // Opening the directory would create it.
    read(&target.data_dir)?;
    let _lock = data_dir::open(&target.data_dir)
        .map_err(|error| CtlError::Rejected(format!("{error}; stop the broker first")))?;
    let (mut list, path) = (read(&target.data_dir)?, normalize(&target.directory));
    let reject =
        |reason: &str| CtlError::Rejected(format!("{} {reason}; see 'brokerctl disk list'", path.display()));
    let entry = list.by_path(&path).ok_or_else(|| reject("is not an additional directory of this broker"))?;
    match command {
        DiskCommand::Retry(_) if entry.state != DirectoryState::Failed => {
            return Err(reject("has not failed"));
        }
        _ if entry.problem.is_empty() => {
            return Err(reject("was online at the last start, so start the broker once without it"));
        }
        _ => {}
    }
    if let Some(state) = state {
        entry.state = state;
        write(&list, &target.data_dir)
            .map_err(|error| CtlError::Rejected(format!("cannot update the list of directories: {error}")))?;
    }
    match global.json {
        true => show(&list, global, out),
        false => writeln!(out, "{text}").map_err(CtlError::stdout),
    }
}

fn read(data_dir: &Path) -> Result<DirectoryList, CtlError> {
    let reject = |reason: String| CtlError::Rejected(format!("{}: {reason}", data_dir.display()));
    let list = DirectoryList::read(data_dir).map_err(|error| reject(error.to_string()))?;
    list.ok_or_else(|| {
        reject("not the data_dir of a broker that has had several data directories".to_owned())
    })
}

/// Keeps the file's owner.
fn write(list: &DirectoryList, data_dir: &Path) -> std::io::Result<()> {
    let owner = data_dir.join(LIST_FILE).metadata()?;
    list.write(data_dir)?;
    chown(data_dir.join(LIST_FILE), Some(owner.uid()), Some(owner.gid()))
}

fn show(list: &DirectoryList, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let row = |entry: &ListedDirectory| {
        let state = match entry.state {
            DirectoryState::Active if entry.problem.is_empty() => "online",
            DirectoryState::Active => "offline",
            DirectoryState::Failed => "failed",
            DirectoryState::Replaced => "replaced",
        };
        vec![
            entry.path.display().to_string(),
            protocol::uuid_text(entry.id),
            state.to_owned(),
            entry.problem.clone(),
        ]
    };
    let rows: Vec<Vec<String>> = list.directories.iter().map(row).collect();
    let object =
        |row: &Vec<String>| json!({ "path": row[0], "id": row[1], "state": row[2], "problem": row[3] });
    match global.json {
        true => writeln!(out, "{}", json!(rows.iter().map(object).collect::<Vec<_>>())),
        false => write_table(out, &["DIRECTORY", "ID", "STATE", "PROBLEM"], &rows),
    }
    .map_err(CtlError::stdout)
}
