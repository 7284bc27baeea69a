//! The broker process.

use std::process::ExitCode;

use broker::process::ports::PortTable;
use broker::process::{neighbours, server, signals};
use broker_config::sources::Merged;
use broker_config::sources::from_kafka::port_of;
use broker_config::{Flags, LogFormat, example, read};
use broker_engine::node::Error;
use broker_log::subscriber as logging;
use broker_runtime::{self as runtime, Allocator};
use clap::Parser;

const LOGGER: &str = "broker";

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    runtime::memory::tune_allocator();
    runtime::abort_on_panic();
    forbid_core_files();
    let flags = Flags::parse();
    match run(&flags) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("broker: {error}");
            ExitCode::FAILURE
        }
    }
}

/// A core file would hold keys, passwords and records.
fn forbid_core_files() {
    // SAFETY: the pointer is to a valid rlimit that the kernel reads. To lower a limit does not fail.
    unsafe { libc::setrlimit(libc::RLIMIT_CORE, &libc::rlimit { rlim_cur: 0, rlim_max: 0 }) };
    // The limit does not hold where a program collects core files: that one gets no memory. A kernel without this file writes none.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
}

fn run(flags: &Flags) -> Result<(), Error> {
    let loaded = read(flags.config.as_deref(), std::env::vars_os(), &flags.overrides())?;
    if flags.print_config {
        print!("{}", example::file(&loaded));
        return Ok(());
    }
    let zookeeper = loaded.from_kafka.zookeeper_connect().and_then(port_of);
    let elsewhere = loaded.from_kafka.zookeeper_connect().filter(|_| zookeeper.is_none()).map(str::to_owned);
    let notes = [loaded.from_kafka.notes(), loaded.security_warnings()].concat();
    let Merged { mut config, origins } = loaded.merged;
    if flags.check {
        if let Some(port) = zookeeper {
            neighbours::preview(&mut config, port);
        }
        server::check(&config)?;
        notes.iter().for_each(|note| println!("{note}"));
        print!("{}", PortTable::planned(&config));
        println!("The configuration is valid.");
        return Ok(());
    }
    logging::start(&config.log_filter, config.log_format == LogFormat::Json).map_err(Error::Unsuitable)?;
    notes.iter().for_each(|note| broker_log::warn!("{note}"));
    signals::block().map_err(|error| Error::system("cannot block signals", error))?;
    let neighbours = match zookeeper {
        Some(port) => neighbours::join(&mut config, port).map_err(Error::Unsuitable)?,
        None => None,
    };
    if let Some(connect) = elsewhere.filter(|_| config.controller_quorum_voters.is_empty()) {
        broker_log::warn!(
            { zookeeper.connect = connect },
            "running standalone; to form a cluster across machines, give all nodes controller.quorum.voters=ID@HOST:PORT,… and the same \
             cluster.secret.file=FILE (create it with: head -c 32 /dev/urandom | base64 > FILE)"
        );
    }
    server::run(Merged { config, origins }, neighbours)
}
