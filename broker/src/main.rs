//! The broker process.

use std::io::{self, Write};
use std::process::ExitCode;

use broker::process::ports::PortTable;
use broker::process::preflight::{Preflight, Problems};
use broker::process::{fit_request_limit, local_cluster, server, signals};
use broker_config::sources::MergedConfig;
use broker_config::sources::from_kafka::{chroot_of, port_of};
use broker_config::{Flags, LogFormat, example, read, read_all};
use broker_engine::node::Error;
use broker_log::subscriber as logging;
use broker_runtime::{self as runtime, Allocator};
use protocol::escape::printable_lines;
use protocol::redact;

const LOGGER: &str = "broker";
const SHARED_MEMORY: &str = "/dev/shm";

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    runtime::memory::tune_allocator();
    runtime::abort_on_panic();
    disable_core_dumps();
    restrict_umask();
    let flags = Flags::from_args();
    match run(&flags) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("broker: {}", printable_lines(&redact::message(&error.to_string())));
            ExitCode::FAILURE
        }
    }
}

/// Disables core dumps, which would contain keys, passwords and records.
fn disable_core_dumps() {
    // SAFETY: the pointer is to a valid rlimit that the kernel only reads. Lowering a limit cannot fail.
    unsafe { libc::setrlimit(libc::RLIMIT_CORE, &libc::rlimit { rlim_cur: 0, rlim_max: 0 }) };
    // The limit is ignored if core dumps are piped to a program, so also exclude all memory from them. A
    // kernel without this file writes no core dumps.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
}

/// Removes other users' access to new files. Only the umask controls the mode of files that libraries create,
/// such as the objects of a `file://` bucket. The group bits are kept, because nodes and backups may share
/// files through the group.
fn restrict_umask() {
    const OTHERS: libc::mode_t = 0o007;
    // SAFETY: takes no pointers, and cannot fail.
    unsafe { libc::umask(libc::umask(OTHERS) | OTHERS) };
}

/// Writes to standard output. A reader that has exited, such as `head`, is no error.
fn print(text: &str) -> Result<(), Error> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Error::system("cannot write to standard output", error))
        }
        _ => Ok(()),
    }
}

fn run(flags: &Flags) -> Result<(), Error> {
    if flags.schema_worker {
        return broker_http::run_schema_worker()
            .map_err(|error| Error::system("the schema worker failed", error));
    }
    let (file, overrides) = (flags.config.as_deref(), flags.overrides());
    if flags.print_config {
        let mut loaded = read(file, std::env::vars_os(), &overrides)?;
        loaded.merged.config.hide_misplaced_secrets();
        return print(&example::render(&loaded));
    }
    let mut loaded = read_all(file, std::env::vars_os(), &overrides)?;
    let mut warnings = Vec::from_iter(loaded.data_dir_warning.take());
    if loaded.from_kafka.has_setting("socket_request_max_bytes") {
        warnings.extend(fit_request_limit(&mut loaded.merged.config));
    }
    let mut problems = Problems::default();
    for problem in &loaded.problems {
        problems.record::<()>(Err(problem));
    }
    let connect = loaded.from_kafka.zookeeper_connect();
    let local_zookeeper = connect.and_then(|connect| Some((port_of(connect)?, chroot_of(connect))));
    let remote_connect = connect.filter(|_| local_zookeeper.is_none());
    let notes = [loaded.from_kafka.notes(), loaded.security_warnings(), warnings].concat();
    let notes: Vec<String> = notes.iter().map(|note| redact::message(note)).collect();
    let MergedConfig { mut config, origins } = loaded.merged;
    config.hide_misplaced_secrets();
    if let Some(path) = &config.sasl_kerberos_config {
        // SAFETY: no other thread exists yet.
        unsafe { std::env::set_var("KRB5_CONFIG", path) };
    }
    // Kerberos logins write to the replay cache, and must work while the disk is full or read-only.
    if std::env::var_os("KRB5RCACHEDIR").is_none()
        && storage::disk::check_writable(SHARED_MEMORY.as_ref()).is_ok()
    {
        // SAFETY: as above.
        unsafe { std::env::set_var("KRB5RCACHEDIR", SHARED_MEMORY) };
    }
    let mut planned = MergedConfig { config: config.clone(), origins: origins.clone() };
    if let Some((port, chroot)) = local_zookeeper {
        problems.record(local_cluster::preview(&mut planned.config, port, chroot));
    }
    if flags.check {
        problems.record(logging::check_filter(&config.log_filter));
        notes.iter().try_for_each(|note| print(&format!("{note}\n")))?;
        Preflight::check(&planned, problems)?
            .iter()
            .try_for_each(|warning| print(&format!("{warning}\n")))?;
        return print(&format!("{}The configuration is valid.\n", PortTable::planned(&planned.config)));
    }
    problems.record(logging::start(&config.log_filter, config.log_format == LogFormat::Json));
    notes.iter().for_each(|note| broker_log::warn!("{note}"));
    signals::block().map_err(|error| Error::system("cannot block signals", error))?;
    let preflight = Preflight::new(&planned, problems)?;
    preflight.warnings.iter().for_each(|warning| broker_log::warn!("{warning}"));
    let membership = match local_zookeeper {
        Some((port, chroot)) => {
            local_cluster::join(&mut config, port, chroot).map_err(|error| Error::Other(error.to_string()))?
        }
        None => None,
    };
    if let Some(connect) = remote_connect.filter(|_| !config.is_clustered() && !config.cluster_standalone) {
        broker_log::warn!(
            { zookeeper.connect = redact::rejected(connect) },
            "running standalone; to form a cluster across machines, give all nodes controller.quorum.voters=ID@HOST:PORT,… and the same \
             cluster.secret.file=FILE (create it with: head -c 32 /dev/urandom | base64 > FILE)"
        );
    }
    server::run(MergedConfig { config, origins }, preflight, membership)
}
