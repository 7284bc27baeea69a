//! Tests of cluster mirroring, and their fixture: clusters of one node that keep their address across
//! restarts.

mod accidents;
mod commands;
mod compaction;
mod cuts;
mod deletions;
mod losses;
mod monitoring;
mod records;
mod resync;
mod source;
mod sync;

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::Value;

use crate::harness::brokerctl::{brokerctl, try_brokerctl};
use crate::harness::cluster::free_ports;
use crate::harness::{DEADLINE, RunningBroker, broker_command_at, wait_until};

/// The name of the mirror that the helpers use.
const MIRROR: &str = "dr";

/// A cluster of one node.
struct Site {
    broker: Option<RunningBroker>,
    address: String,
    flags: Vec<String>,
    dir: tempfile::TempDir,
}

impl Site {
    /// Starts a node with extra settings, each as `name=value`.
    fn start(settings: &[&str]) -> Site {
        let mut site = Site::launch(settings);
        site.wait_until_ready();
        site
    }

    /// Starts a source and a target.
    fn pair() -> (Site, Site) {
        let (mut source, mut target) = (Site::launch(&[]), Site::launch(&[]));
        source.wait_until_ready();
        target.wait_until_ready();
        (source, target)
    }

    fn launch(settings: &[&str]) -> Site {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
        let common = ["offsets_topic_num_partitions=2", "low_space_bytes=1MiB"];
        let is_overridden =
            |common: &&str| settings.iter().any(|other| other.split('=').next() == common.split('=').next());
        let settings =
            common.iter().copied().filter(|common| !is_overridden(common)).chain(settings.to_vec());
        let flags = settings.map(|setting| format!("--set={setting}")).collect();
        let mut site = Site { broker: None, address: format!("127.0.0.1:{}", free_ports(1)[0]), flags, dir };
        site.spawn();
        site
    }

    fn spawn(&mut self) {
        let mut command = broker_command_at(self.dir.path(), &self.address);
        self.broker = Some(RunningBroker::launch(command.args(&self.flags), self.dir.path()));
    }

    fn wait_until_ready(&mut self) {
        self.broker.as_mut().expect("the node is running").wait_until_ready();
    }

    /// Kills the node with SIGKILL, if it is running.
    fn kill(&mut self) {
        self.broker = None;
    }

    /// Kills the node if it is running, and starts it at the same address.
    fn restart(&mut self) {
        self.kill();
        self.spawn();
        self.wait_until_ready();
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Restarts the node, and copies its data directory while it is down.
    fn snapshot(&mut self) {
        self.kill();
        copy_dir(&self.data_dir(), &self.dir.path().join("snapshot"));
        self.restart();
    }

    /// Restarts the node from its snapshot, so that it loses all later records and metadata.
    fn roll_back(&mut self) {
        self.kill();
        fs::remove_dir_all(self.data_dir()).expect("removed");
        fs::rename(self.dir.path().join("snapshot"), self.data_dir()).expect("there is a snapshot");
        self.restart();
    }
}

impl Deref for Site {
    type Target = RunningBroker;

    fn deref(&self) -> &RunningBroker {
        self.broker.as_ref().expect("the node is running")
    }
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("created");
    for entry in fs::read_dir(from).expect("a directory").flatten() {
        let (kind, target) = (entry.file_type().expect("a type"), to.join(entry.file_name()));
        if kind.is_dir() {
            copy_dir(&entry.path(), &target);
        } else if kind.is_file() {
            fs::copy(entry.path(), target).expect("copied");
        }
    }
}

/// Runs `brokerctl`, and returns its output.
fn run(broker: &RunningBroker, line: &str) -> String {
    brokerctl(broker, line, "")
}

/// Runs a `brokerctl` command that fails, and returns its message.
#[track_caller]
fn error_of(broker: &RunningBroker, line: &str) -> String {
    try_brokerctl(broker, line, "").expect_err(line).1
}

/// Creates [`MIRROR`] in `target`, and returns the command's output.
fn create(target: &RunningBroker, source: &RunningBroker, options: &str) -> String {
    run(target, format!("mirror create {MIRROR} --from {} {options}", source.kafka).trim_end())
}

/// `mirror describe --json` of [`MIRROR`], or null if that fails.
fn describe(broker: &RunningBroker) -> Value {
    let text = try_brokerctl(broker, &format!("--json mirror describe {MIRROR}"), "");
    text.map_or(Value::Null, |text| serde_json::from_str(&text).expect("JSON"))
}

/// Waits until the description of [`MIRROR`] meets a condition, and returns it. A timeout shows the last one.
#[track_caller]
fn await_mirror(broker: &RunningBroker, condition: impl Fn(&Value) -> bool) -> Value {
    let (mut mirror, mut is_met, deadline) = (Value::Null, false, Instant::now() + DEADLINE * 3 / 4);
    wait_until(|| {
        mirror = describe(broker);
        is_met = condition(&mirror);
        is_met || Instant::now() > deadline
    });
    assert!(is_met, "timed out: {mirror}");
    mirror
}

#[track_caller]
fn await_state(broker: &RunningBroker, state: &str) -> Value {
    await_mirror(broker, |mirror| mirror["state"] == state)
}

/// Waits until [`MIRROR`] has a problem of this kind, and returns its message.
#[track_caller]
fn await_problem(broker: &RunningBroker, kind: &str) -> String {
    let find = |mirror: &Value| {
        let problem = mirror["problems"].as_array()?.iter().find(|problem| problem["kind"] == kind)?;
        problem["message"].as_str().map(str::to_owned)
    };
    find(&await_mirror(broker, |mirror| find(mirror).is_some())).expect("found")
}

/// Waits until the topic has the same log end offsets in both clusters.
#[track_caller]
fn await_copied(target: &RunningBroker, source: &RunningBroker, topic: &str) {
    let ends = |broker: &RunningBroker| -> Option<Vec<i64>> {
        let text = try_brokerctl(broker, &format!("--json topic describe {topic}"), "").ok()?;
        let described: Value = serde_json::from_str(&text).ok()?;
        described["partitions"].as_array()?.iter().map(|row| row["log_end_offset"].as_i64()).collect()
    };
    await_mirror(target, |_| ends(target).is_some_and(|copied| Some(copied) == ends(source)));
}

/// Waits until [`MIRROR`] has a cut that the source took after `since_ms`. An unchanged cut is not stored
/// again, so take the time before the last write.
#[track_caller]
fn await_cut(target: &RunningBroker, since_ms: i64) {
    await_mirror(target, |mirror| mirror["cut_time_ms"].as_i64() > Some(since_ms));
}

fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64
}

/// Whether the topic rejects a producer. Otherwise it gains the record `probe`.
fn is_read_only(broker: &RunningBroker, topic: &str) -> bool {
    let produced = try_brokerctl(broker, &format!("produce {topic}"), "probe\n");
    produced.is_err_and(|(_, message)| message.contains("POLICY_VIOLATION"))
}
