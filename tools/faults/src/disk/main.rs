//! An in-memory file system that simulates power loss and a full disk.
//!
//! It is mounted with FUSE, as root, and unmounted when standard input is closed. Each input line is a
//! command, whose response is a line that starts with `done` or `failed`:
//!
//! - `off` cuts the power. Nothing more becomes durable and requests block, so that the process that uses the
//!   disk can be killed before it sees further results.
//! - `forget` waits until no file is open, discards all unsynced changes, and restores the power.
//! - `forget SEED` does the same, but a random part of the unsynced changes survives.
//! - `room BYTES` limits the free space, and `room all` restores the initial capacity.

#![deny(unsafe_code)]

mod content;
mod fuse;
mod tree;

use clap::Parser;
use fuse::{FuseHandler, SharedDisk};
use std::io::{self, BufRead, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tree::Disk;

/// How long to wait for the files of a killed process to be closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Mount an in-memory FUSE file system that simulates power loss and a full disk.
///
/// Requires root. Reads commands from standard input (off, `forget [SEED]`, room BYTES, room all) and
/// unmounts when it is closed.
#[derive(Parser)]
struct Arguments {
    /// Empty directory to mount the file system on.
    mount_point: PathBuf,
    /// Disk capacity, in bytes.
    #[arg(long, default_value_t = 64 << 30)]
    capacity: u64,
    /// Latency of an fsync, in microseconds.
    #[arg(long, default_value_t = 2000)]
    sync_us: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let disk = SharedDisk::new(Disk::new(arguments.capacity));
    let handler = FuseHandler::new(disk.clone(), Duration::from_micros(arguments.sync_us));
    let mut config = fuser::Config::default();
    config.mount_options = vec![fuser::MountOption::FSName("forgetful".to_owned())];
    let session = match fuser::spawn_mount(handler, &arguments.mount_point, &config) {
        Ok(session) => session,
        Err(error) => {
            eprintln!("cannot mount at {}: {error}", arguments.mount_point.display());
            return ExitCode::FAILURE;
        }
    };
    respond("done: mounted");
    for line in io::stdin().lock().lines() {
        let Ok(line) = line else { break };
        match execute(&line, &disk, arguments.capacity) {
            Ok(message) => respond(&format!("done: {message}")),
            Err(error) => respond(&format!("failed: {error}")),
        }
    }
    drop(session);
    ExitCode::SUCCESS
}

/// Prints a line. Errors are ignored: if the parent process has exited, standard input is closed too.
fn respond(line: &str) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

fn execute(line: &str, disk: &SharedDisk, capacity: u64) -> Result<String, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    match words[..] {
        ["off"] => {
            disk.power_off();
            Ok("off".to_owned())
        }
        ["forget"] => lose_unsynced(disk, || false),
        ["forget", seed] => {
            let mut state: u64 =
                seed.parse().map_err(|_| format!("seed must be an integer, got {seed:?}"))?;
            lose_unsynced(disk, || protocol_splitmix::next(&mut state) & 1 == 1)
        }
        ["room", "all"] => {
            disk.lock().set_capacity(capacity);
            Ok("capacity restored".to_owned())
        }
        ["room", bytes] => {
            let bytes: u64 = bytes.parse().map_err(|_| format!("size must be an integer, got {bytes:?}"))?;
            let mut disk = disk.lock();
            let used = disk.space().0 * content::BLOCK as u64;
            disk.set_capacity(used + bytes);
            Ok(format!("{used} bytes used, {bytes} bytes free"))
        }
        _ => Err(format!("unknown command {line:?}")),
    }
}

fn lose_unsynced(disk: &SharedDisk, survives: impl FnMut() -> bool) -> Result<String, String> {
    let (bytes, names) = disk.lock_unused(CLOSE_TIMEOUT)?.lose_unsynced(survives);
    Ok(format!("{bytes} bytes and {names} directory changes were unsynced"))
}
