//! The test harness: runs the broker binary on free ports in a temporary directory.

pub(crate) mod brokerctl;
pub(crate) mod cluster;
pub(crate) mod http;
pub(crate) mod service;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use protocol::messages::ListPartitionReassignmentsRequest;

use crate::client::Client;

/// The timeout of every wait in the tests. Reaching it means a failure.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// The maximum number of shards of a test broker. Without it, the memory setting would have to grow with the
/// machine's cores.
const SHARDS_MAX: usize = 2;

/// A command that runs the broker on free ports and on up to two of the allowed cores. All files go in `dir`,
/// which must be on a disk.
pub(crate) fn broker_command(dir: &Path) -> Command {
    broker_command_at(dir, "127.0.0.1:0")
}

/// Like [`broker_command`], with the address of the Kafka listener.
pub(crate) fn broker_command_at(dir: &Path, address: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_broker"));
    command.args(["--listen", address, "--admin", "127.0.0.1:0", "--memory", "512M"]);
    command.arg("--data-dir").arg(dir.join("data")).arg("--ready-file").arg(dir.join("ready.json"));
    let mut cores = broker_runtime::cores::allowed().expect("the affinity mask is readable");
    cores.truncate(SHARDS_MAX);
    command.env("BROKER_CORES", cores.iter().map(usize::to_string).collect::<Vec<_>>().join(","));
    // By default, startup writes 128 MiB of zeros per shard, and a new group waits for 3 s. Flags override
    // these variables.
    command.envs([("BROKER_JOURNAL_FILE_BYTES", "4MiB"), ("BROKER_GROUP_INITIAL_REBALANCE_DELAY_MS", "0")]);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Wraps `command` in a shell that first runs `ulimit` with `limit`, such as `-n 512`.
pub(crate) fn with_limit(command: &Command, limit: &str) -> Command {
    let mut limited = Command::new("sh");
    limited.args(["-c", &format!("ulimit {limit} && exec \"$0\" \"$@\"")]);
    limited.arg(command.get_program()).args(command.get_args()).stdout(Stdio::null()).stderr(Stdio::piped());
    limited.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    limited
}

/// A broker process, which is killed on drop.
pub(crate) struct RunningBroker {
    child: Child,
    /// The address of the Kafka listener.
    pub kafka: SocketAddr,
    /// The address of the admin HTTP port.
    pub admin: SocketAddr,
    /// Exists while the broker is ready.
    pub ready_file: PathBuf,
    dir: Option<tempfile::TempDir>,
}

impl RunningBroker {
    /// Starts a broker with extra flags in a new temporary directory, and waits until it is ready.
    pub(crate) fn start(flags: &[&str]) -> RunningBroker {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
        Self::start_in(dir, flags)
    }

    /// Starts a broker in an existing directory, and waits until it is ready.
    pub(crate) fn start_in(dir: tempfile::TempDir, flags: &[&str]) -> RunningBroker {
        let mut broker = Self::launch_in(dir, flags);
        broker.wait_until_ready();
        broker
    }

    /// Like [`RunningBroker::start_in`], but does not wait until it is ready.
    pub(crate) fn launch_in(dir: tempfile::TempDir, flags: &[&str]) -> RunningBroker {
        let mut broker = Self::launch_at(dir.path(), flags);
        broker.dir = Some(dir);
        broker
    }

    /// Starts a broker in a directory that the caller owns, without waiting until it is ready.
    pub(crate) fn launch_at(dir: &Path, flags: &[&str]) -> RunningBroker {
        Self::launch(broker_command(dir).args(flags), dir)
    }

    /// Runs a command made from [`broker_command`] for `dir`, and does not wait until it is ready.
    pub(crate) fn launch(command: &mut Command, dir: &Path) -> RunningBroker {
        let ready_file = dir.join("ready.json");
        let _ = std::fs::remove_file(&ready_file);
        let mut child = command.spawn().expect("the broker starts");
        if let Some(log) = child.stderr.take() {
            // The test runner captures this, and shows it if the test fails.
            let lines = BufReader::new(log).split(b'\n').map_while(Result::ok);
            std::thread::spawn(|| lines.for_each(|line| eprintln!("{}", String::from_utf8_lossy(&line))));
        }
        let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
        // Construct the value before the addresses are known, so that a broker that never becomes ready is
        // killed too.
        RunningBroker { child, kafka: unknown, admin: unknown, ready_file, dir: None }
    }

    /// Like `launch_at`, but appends the log to a file. Paths in `flags` are relative to `dir`.
    pub(crate) fn launch_logging(dir: &Path, flags: &[&str], log: &Path) -> RunningBroker {
        let log = std::fs::File::options().create(true).append(true).open(log).expect("a file for the log");
        Self::launch(broker_command(dir).args(flags).current_dir(dir).stderr(log), dir)
    }

    /// Waits for the ready file and reads the broker's addresses from it.
    pub(crate) fn wait_until_ready(&mut self) {
        wait_until(|| {
            if let Some(status) = self.child.try_wait().expect("the process status") {
                panic!("the broker has exited: {status}");
            }
            self.ready_file.exists()
        });
        let text = std::fs::read_to_string(&self.ready_file).expect("readable");
        let ready: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let address = |name: &str| ready[name].as_str().expect("text").parse().expect("an address");
        (self.kafka, self.admin) = (address("kafka"), address("admin"));
    }

    /// Waits until all shards have applied the metadata committed so far, as they must before the node
    /// relays a response of the active controller. A Metadata response shows only one shard's state.
    pub(crate) fn wait_for_metadata(&self) {
        let request = ListPartitionReassignmentsRequest::default();
        assert_eq!(Client::new(self).call(&request, 0, |response| response.error_code), 0);
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.child.try_wait().expect("the process status").is_some()
    }

    /// Sends SIGTERM, waits for the process to exit and returns its exit code.
    pub(crate) fn terminate(mut self) -> Option<i32> {
        self.stop()
    }

    /// Like [`RunningBroker::terminate`], but also returns the directory for a restart.
    pub(crate) fn terminate_keeping_data(mut self) -> (Option<i32>, tempfile::TempDir) {
        (self.stop(), self.dir.take().expect("the broker owns its directory"))
    }

    pub(crate) fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().expect("kill runs").success());
    }

    fn stop(&mut self) -> Option<i32> {
        self.signal("-TERM");
        let mut code = None;
        wait_until(|| {
            self.child.try_wait().expect("the process status").is_some_and(|status| {
                code = status.code();
                true
            })
        });
        code
    }

    /// Suspends the process with SIGSTOP. Its ports stay open, so the controller does not fence it
    /// immediately.
    pub(crate) fn suspend(&self) {
        self.signal("-STOP");
        // The signal reaches one thread first, and the others keep serving until that one is scheduled.
        wait_until(|| {
            let threads = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).expect("it exists");
            threads
                .flatten()
                .filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok())
                .all(|stat| stat.contains(") T ") || stat.contains("(iou-"))
        });
    }

    /// Resumes the process after [`Self::suspend`].
    pub(crate) fn resume(&self) {
        self.signal("-CONT");
    }

    /// Sends SIGKILL and returns the directory for a restart.
    pub(crate) fn kill(mut self) -> tempfile::TempDir {
        self.child.kill().expect("killed");
        self.child.wait().expect("gone");
        self.dir.take().expect("the broker owns its directory")
    }

    /// Scrapes the broker and returns the sum of a metric over all labels.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        metric_sum(&self.http_get("/metrics").1, name)
    }

    /// Sends a GET request to the admin port, and returns the status and the body.
    pub(crate) fn http_get(&self, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(self.admin).expect("connected");
        stream.set_read_timeout(Some(DEADLINE)).expect("set");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").expect("sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("a response");
        let (head, body) = text.split_once("\r\n\r\n").expect("a head");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        (status, body.to_owned())
    }

    /// The peak resident set size of the process (`VmHWM`).
    pub(crate) fn peak_resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).expect("it runs");
        status_bytes(&status, "VmHWM:").expect("Linux reports it")
    }

    /// The content of `/proc/PID/NAME` for each child process.
    fn worker_files(&self, name: &str) -> Vec<String> {
        let parent = format!("\nPPid:\t{}\n", self.child.id());
        let content = |process: std::fs::DirEntry| {
            let read = |name| std::fs::read_to_string(process.path().join(name)).ok();
            read("status").filter(|status| status.contains(&parent))?;
            read(name)
        };
        std::fs::read_dir("/proc").expect("mounted").flatten().filter_map(content).collect()
    }

    /// The resident memory of the child processes, without the program that they share with the broker.
    pub(crate) fn worker_bytes(&self) -> u64 {
        self.worker_files("status").iter().filter_map(|status| status_bytes(status, "RssAnon:")).sum()
    }

    /// The heap limits of the child processes in bytes, in ascending order.
    pub(crate) fn worker_heap_limits(&self) -> Vec<u64> {
        let limit =
            |limits: &String| limits.split_once("Max data size")?.1.split_whitespace().next()?.parse().ok();
        let mut limits: Vec<u64> = self.worker_files("limits").iter().filter_map(limit).collect();
        limits.sort_unstable();
        limits
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        let statm = std::fs::read_to_string(format!("/proc/{}/statm", self.child.id())).expect("it runs");
        statm.split_whitespace().nth(1).and_then(|pages| pages.parse::<u64>().ok()).expect("a number")
            * broker_runtime::memory::page_bytes()
    }
}

/// A size in `/proc/PID/status`.
fn status_bytes(status: &str, field: &str) -> Option<u64> {
    Some(status.split_once(field)?.1.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

impl Drop for RunningBroker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits for a condition, and fails after [`DEADLINE`].
#[track_caller]
pub(crate) fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    // Many conditions run brokerctl, which would take the brokers' CPU time at a fixed short interval.
    let mut interval = Duration::from_millis(5);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for a condition");
        std::thread::sleep(interval);
        interval = (interval * 3 / 2).min(Duration::from_millis(100));
    }
}

/// Metrics that only brokers of a cluster export, some of them only while they lead a partition with
/// followers.
pub(crate) const CLUSTER_METRICS: [&str; 3] = [
    "broker_replication_follower_max_behind_ms",
    "broker_replication_follower_max_lag",
    "kafka_server_replicafetchermanager_max_lag",
];

/// A metric that only brokers with certificates export. The walkthrough of docs/security.md checks it.
pub(crate) const TLS_METRIC: &str = "broker_certificate_expiry_seconds";

/// Whether the metrics page declares the metric `name`.
pub(crate) fn has_metric(metrics: &str, name: &str) -> bool {
    metrics.lines().any(|line| line.starts_with(&format!("# TYPE {name} ")))
}

/// The sum of a metric over all labels.
pub(crate) fn metric_sum(metrics: &str, name: &str) -> f64 {
    let values = metrics
        .lines()
        .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])));
    values.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}
