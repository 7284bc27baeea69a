//! A cluster of broker processes on the local machine.

use std::fmt::Display;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use super::{RunningBroker, wait_until};

/// The name of a node's log file, next to its data directory.
const LOG_FILE: &str = "log";

/// How many lines of each node's log a failed test prints.
const LOG_LINES_SHOWN: usize = 40;

/// The cluster secret shared by all nodes.
pub(crate) const SECRET: &str = "the secret of a cluster in a test";

/// A cluster of nodes 1 to n, which are killed on drop. Each is a voter and, by default, also a broker.
pub(crate) struct RunningCluster {
    dir: tempfile::TempDir,
    voters: String,
    nodes: Vec<Option<RunningBroker>>,
    common_flags: Vec<String>,
    /// Indexed by node id minus one.
    per_node_flags: Vec<Vec<String>>,
}

/// Allocates free ports that are unique within this process. They are below the ephemeral range, which the
/// kernel uses for port 0 and for outgoing connections.
pub(crate) fn free_ports(count: usize) -> Vec<u16> {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 5_000;
    static ALLOCATED: AtomicU32 = AtomicU32::new(0);
    // Concurrent test processes start at different ports.
    let start = std::process::id() % COUNT * 997;
    let next = |_| (FIRST + (start + ALLOCATED.fetch_add(1, Ordering::Relaxed)) % COUNT) as u16;
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let ports: Vec<u16> = (0..COUNT).map(next).filter(is_free).take(count).collect();
    assert_eq!(ports.len(), count, "too few free ports");
    ports
}

/// The flags that every cluster node requires.
pub(crate) fn node_flags(id: impl Display, voters: &str, secret_file: &Path) -> Vec<String> {
    vec![
        format!("--node-id={id}"),
        format!("--set=controller_quorum_voters={voters}"),
        format!("--set=cluster_secret_file={}", secret_file.display()),
    ]
}

impl RunningCluster {
    /// Starts `count` nodes with extra settings, and waits until all are ready.
    pub(crate) fn start(count: usize, settings: &[&str]) -> RunningCluster {
        Self::start_each(settings, vec![Vec::new(); count])
    }

    /// Like `start`, for a test that terminates nodes 1 to 3 in that order. Node 3 then has no quorum to
    /// approve its controlled shutdown, so it gives up early. After a restart it has the default timeout.
    pub(crate) fn start_three_for_full_shutdown(settings: &[&str]) -> RunningCluster {
        let last = vec!["--set=shutdown_timeout_ms=500".to_owned()];
        let mut cluster = Self::start_each(settings, vec![Vec::new(), Vec::new(), last]);
        cluster.per_node_flags[2].clear();
        cluster
    }

    /// Starts one node per rack with extra settings, and waits until all are ready.
    pub(crate) fn start_in_racks(racks: &[&str], settings: &[&str]) -> RunningCluster {
        Self::start_each(
            settings,
            racks.iter().map(|rack| vec![format!("--set=broker_rack={rack}")]).collect(),
        )
    }

    /// Starts `count` controller-only nodes and waits until they are ready. `settings` also apply to nodes
    /// that join later.
    pub(crate) fn start_controllers(count: usize, settings: &[&str]) -> RunningCluster {
        Self::start_each(settings, vec![vec!["--set=process_roles=controller".to_owned()]; count])
    }

    fn start_each(settings: &[&str], per_node_flags: Vec<Vec<String>>) -> RunningCluster {
        let count = per_node_flags.len();
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
        std::fs::write(dir.path().join("secret"), SECRET).expect("written");
        let addresses = free_ports(count).into_iter().enumerate();
        let voters: Vec<String> =
            addresses.map(|(index, port)| format!("{}@127.0.0.1:{port}", index + 1)).collect();
        let common_flags = settings.iter().map(|setting| format!("--set={setting}")).collect();
        let mut cluster = RunningCluster {
            dir,
            voters: voters.join(","),
            nodes: (0..count).map(|_| None).collect(),
            common_flags,
            per_node_flags,
        };
        for id in 1..=count {
            cluster.launch(id);
        }
        (1..=count).for_each(|id| cluster.node_mut(id).wait_until_ready());
        cluster
    }

    /// Starts a broker-only node and waits until it is ready. The caller owns the process.
    pub(crate) fn join(&self, id: i32, settings: &[&str]) -> RunningBroker {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
        self.join_in(dir, id, settings)
    }

    /// Like `join`, but in an existing directory.
    pub(crate) fn join_in(&self, dir: tempfile::TempDir, id: i32, settings: &[&str]) -> RunningBroker {
        let settings = [&["process_roles=broker", "cluster_listen=127.0.0.1:0"], settings].concat();
        self.join_with(dir, id, &self.voters, &settings)
    }

    /// Starts a controller-only node and waits until it is ready. The node lists itself in
    /// `controller_quorum_voters`, but is not a voter yet.
    pub(crate) fn join_as_controller(&self, id: i32) -> RunningBroker {
        self.join_as_controller_with(id, &[])
    }

    /// Like `join_as_controller`, with extra settings.
    pub(crate) fn join_as_controller_with(&self, id: i32, settings: &[&str]) -> RunningBroker {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
        let voters = format!("{},{id}@127.0.0.1:{}", self.voters, free_ports(1)[0]);
        self.join_with(dir, id, &voters, &[&["process_roles=controller"], settings].concat())
    }

    fn join_with(&self, dir: tempfile::TempDir, id: i32, voters: &str, settings: &[&str]) -> RunningBroker {
        let mut flags = node_flags(id, voters, &self.secret_file());
        flags.extend(self.common_flags.iter().cloned());
        flags.extend(settings.iter().map(|setting| format!("--set={setting}")));
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        RunningBroker::start_in(dir, &flags)
    }

    /// The value of `controller_quorum_voters`.
    pub(crate) fn voters(&self) -> &str {
        &self.voters
    }

    pub(crate) fn secret_file(&self) -> PathBuf {
        self.dir.path().join("secret")
    }

    fn node_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Starts a stopped node without waiting until it is ready.
    pub(crate) fn launch(&mut self, id: usize) {
        let node_dir = self.node_dir(id);
        std::fs::create_dir_all(&node_dir).expect("made");
        let mut flags = node_flags(id, &self.voters, &self.secret_file());
        flags.extend(self.common_flags.iter().chain(&self.per_node_flags[id - 1]).cloned());
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        self.nodes[id - 1] = Some(RunningBroker::launch_logging(&node_dir, &flags, &node_dir.join(LOG_FILE)));
    }

    /// Starts a stopped node and waits until it is ready.
    pub(crate) fn restart(&mut self, id: usize) {
        self.launch(id);
        self.node_mut(id).wait_until_ready();
    }

    /// Waits until a launched node is ready.
    pub(crate) fn wait_until_ready(&mut self, id: usize) {
        self.node_mut(id).wait_until_ready();
    }

    /// Whether a running node is ready to serve clients.
    pub(crate) fn is_ready(&self, id: usize) -> bool {
        self.node(id).ready_file.exists()
    }

    pub(crate) fn data_dir(&self, id: usize) -> PathBuf {
        self.node_dir(id).join("data")
    }

    /// Deletes the data directory of a stopped node.
    pub(crate) fn wipe(&self, id: usize) {
        std::fs::remove_dir_all(self.data_dir(id)).expect("the directory exists");
    }

    /// Returns a node's log, including that of earlier runs.
    pub(crate) fn log(&self, id: usize) -> String {
        std::fs::read_to_string(self.node_dir(id).join(LOG_FILE)).unwrap_or_default()
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, id: usize) {
        drop(self.nodes[id - 1].take().expect("the node is running"));
    }

    /// Stops a node with SIGTERM and returns its exit code.
    pub(crate) fn terminate(&mut self, id: usize) -> Option<i32> {
        self.nodes[id - 1].take().expect("the node is running").terminate()
    }

    /// Panics if the node is not running.
    pub(crate) fn node(&self, id: usize) -> &RunningBroker {
        self.nodes[id - 1].as_ref().expect("the node is running")
    }

    fn node_mut(&mut self, id: usize) -> &mut RunningBroker {
        self.nodes[id - 1].as_mut().expect("the node is running")
    }

    /// The ids of the running nodes.
    pub(crate) fn running(&self) -> Vec<usize> {
        (1..=self.nodes.len()).filter(|id| self.nodes[id - 1].is_some()).collect()
    }

    /// Waits until all running nodes have applied the metadata committed so far. Needs a quorum.
    pub(crate) fn wait_for_metadata(&self) {
        self.nodes.iter().flatten().for_each(RunningBroker::wait_for_metadata);
    }

    /// Waits until `condition` has held on each running node in turn.
    pub(crate) fn wait_on_all_nodes(&self, mut condition: impl FnMut(&RunningBroker) -> bool) {
        for id in self.running() {
            wait_until(|| condition(self.node(id)));
        }
    }
}

impl Drop for RunningCluster {
    /// The logs are deleted with the directory, so a failed test prints their last lines.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for id in 1..=self.nodes.len() {
            let log = self.log(id);
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "log of node {id}:\n{}",
                lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
            );
        }
    }
}
