//! Tests of a source that loses records after they were copied, and then appends different ones at the same
//! offsets.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use ::brokerctl::ctl::Cli;
use clap::Parser;

use super::bounds;
use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::cluster::{RunningCluster, free_ports};
use crate::harness::{RunningBroker, broker_command, wait_until};
use crate::transactions::producer::{Producer, Protocol, end_offsets};

/// A source cluster whose disk can be rolled back to a snapshot, and a target cluster.
struct Clusters {
    old: Option<RunningBroker>,
    new: RunningBroker,
    address: String,
    dir: tempfile::TempDir,
}

impl Clusters {
    /// `t-0` has 50 records that survive [`Clusters::lose_tail`], and 50 that do not.
    fn start(topic_options: &str) -> Clusters {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let mut clusters = Clusters { old: None, new: RunningBroker::start(&[]), address, dir };
        clusters.start_source(None);
        brokerctl(clusters.old(), &format!("topic create t{topic_options}"), "");
        clusters.produce(&numbers(1..=50));
        assert_eq!(clusters.old.take().expect("the source is running").terminate(), Some(0));
        let (data, snapshot) = (clusters.dir.path().join("data"), clusters.dir.path().join("snapshot"));
        copy_directory(&data, &snapshot);
        clusters.start_source(None);
        clusters.produce(&numbers(51..=100));
        clusters
    }

    /// Starts the source on `port`, or by default at `self.address`.
    fn start_source(&mut self, port: Option<u16>) {
        let address = port.map_or(self.address.clone(), |port| format!("127.0.0.1:{port}"));
        let template = broker_command(self.dir.path());
        let mut arguments: Vec<_> = template.get_args().collect();
        let listen = arguments.iter().position(|argument| *argument == "--listen").expect("an option");
        arguments[listen + 1] = address.as_ref();
        let mut command = Command::new(template.get_program());
        command.args(arguments).envs(template.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let mut broker = RunningBroker::launch(command.stderr(std::process::Stdio::piped()), self.dir.path());
        broker.wait_until_ready();
        self.old = Some(broker);
    }

    fn old(&self) -> &RunningBroker {
        self.old.as_ref().expect("the source is running")
    }

    fn produce(&self, lines: &str) {
        brokerctl(self.old(), "produce t --partition 0 --key k", lines);
    }

    /// Rolls the source back, so that it loses offsets 50 and later. A running migration cannot reach it
    /// until `while_hidden` has returned.
    fn lose_tail(&mut self, while_hidden: impl FnOnce(&Clusters)) {
        self.old = None;
        let data = self.dir.path().join("data");
        std::fs::remove_dir_all(&data).expect("removed");
        copy_directory(&self.dir.path().join("snapshot"), &data);
        self.start_source(Some(0));
        while_hidden(self);
        assert_eq!(self.old.take().expect("the source is running").terminate(), Some(0));
        self.start_source(None);
    }

    fn command_line(&self, step: &str) -> String {
        format!("migrate --from {} {step}", self.address).trim_end().to_owned()
    }

    fn migrate(&self, step: &str) -> String {
        brokerctl(&self.new, &self.command_line(step), "")
    }

    #[track_caller]
    fn assert_fails(&self, step: &str, text: &str) {
        let (code, message) = try_brokerctl(&self.new, &self.command_line(step), "").expect_err(step);
        assert!(code == 1 && message.contains(text), "{step}: {message}");
    }

    #[track_caller]
    fn assert_every_step_fails(&self, text: &str) {
        for step in ["finish --quiet 0", "--once", "--once --no-check", "--dry-run", "status", "verify"] {
            self.assert_fails(step, text);
        }
    }
}

/// Runs a command that fails. Returns its output and its error.
fn run_failing(target: SocketAddr, line: &str) -> (String, String) {
    let cli = Cli::parse_from(format!("brokerctl --bootstrap {target} {line}").split(' '));
    let mut out = Vec::new();
    let error = ::brokerctl::ctl::run(&cli, &mut std::io::empty(), &mut out).expect_err(line);
    (String::from_utf8(out).expect("text"), error.to_string())
}

fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp runs").success());
}

#[test]
fn finish_detects_replaced_records_and_the_remedy_keeps_both_versions() {
    let mut clusters = Clusters::start("");
    clusters.migrate("--once");
    clusters.lose_tail(|clusters| clusters.produce(&numbers(201..=250)));
    clusters.assert_fails("finish --quiet 0", "offsets 50 to 99 of t-0");
    clusters.new = RunningBroker::start_in(clusters.new.kill(), &[]);
    clusters.assert_every_step_fails("offsets 50 to 99 of t-0");

    let save = "consume t --partition 0 --from 50 --until 100 --json";
    let (remedy, _) = run_failing(clusters.new.kafka, &clusters.command_line("verify"));
    assert!(remedy.contains(save) && remedy.contains("topic delete t\n"), "{remedy}");
    let saved = brokerctl(&clusters.new, save, "");
    brokerctl(&clusters.new, "topic delete t --yes", "");
    clusters.migrate("--once");
    clusters.migrate("verify");
    clusters.migrate("finish --quiet 0");
    brokerctl(&clusters.new, "produce t --json-input", &saved);
    let expected = numbers(1..=50) + &numbers(201..=250) + &numbers(51..=100);
    assert_eq!(brokerctl(&clusters.new, "consume t", ""), expected);
    assert_eq!(json(&clusters.new, "group list"), serde_json::json!([]), "the checkpoints are removed");
}

#[test]
fn a_truncation_is_remembered_after_the_source_has_removed_the_evidence() {
    let mut clusters = Clusters::start("");
    clusters.migrate("--once --no-check");
    clusters.lose_tail(|_| {});
    clusters.assert_fails("--once --no-check", "offsets 50 to 99 of t-0");
    clusters.produce(&numbers(201..=250));
    brokerctl(clusters.old(), "records delete t --before 100 --execute", "");
    clusters.assert_every_step_fails("offsets 50 to 99 of t-0");
    assert_eq!(brokerctl(&clusters.new, "consume t", ""), numbers(1..=100));
}

#[test]
fn a_running_migration_detects_records_that_were_replaced_while_it_was_disconnected() {
    let mut clusters = Clusters::start("");
    let (target, line) = (clusters.new.kafka, clusters.command_line(""));
    let running = std::thread::spawn(move || run_failing(target, &line));
    wait_until(|| {
        let checkpoints = try_brokerctl(&clusters.new, "--json group describe __brokerctl_migrate", "");
        checkpoints.is_ok_and(|text| text.contains("\"t\""))
    });
    // A batch starts exactly at the copy's end offset, so the fetch alone cannot detect the divergence.
    clusters.lose_tail(|clusters| {
        clusters.produce(&numbers(201..=250));
        clusters.produce(&numbers(251..=260));
    });
    wait_until(|| running.is_finished());
    let (_, message) = running.join().expect("no panic");
    assert!(message.contains("offsets 50 to 99 of t-0"), "{message}");
    clusters.assert_every_step_fails("offsets 50 to 99 of t-0");
}

#[test]
fn finish_verifies_what_no_earlier_run_has_verified() {
    let mut clusters = Clusters::start("");
    clusters.migrate("--once --no-check");
    // Release 0.3.0 kept copying after a divergence, so its copy can end with many records that match.
    let tail = format!("{}\n", "x".repeat(1000)).repeat(1000);
    clusters.lose_tail(|clusters| clusters.produce(&numbers(201..=250)));
    clusters.produce(&tail);
    let records = brokerctl(clusters.old(), "consume t --from 100 --json", "");
    let source_config = super::effective_config(&clusters.new, "t", "migration.source");
    brokerctl(&clusters.new, "config unset topic t migration.source", "");
    brokerctl(&clusters.new, "produce t --json-input", &records);
    let source_config = source_config.as_str().expect("text");
    brokerctl(&clusters.new, &format!("config set topic t migration.source={source_config}"), "");
    assert_eq!(bounds(&clusters.new, "t"), [(0, 1100)]);
    clusters.assert_fails("finish --quiet 0", "offsets 50 to 99 of t-0");
}

#[test]
fn finish_without_a_check_still_compares_the_end_of_the_copy() {
    let mut clusters = Clusters::start("");
    clusters.migrate("--once --no-check");
    clusters.lose_tail(|clusters| clusters.produce(&numbers(201..=250)));
    clusters.assert_fails("finish --quiet 0 --no-check", "offsets 50 to 99 of t-0");
}

#[test]
fn aborted_records_that_replace_copied_ones_are_not_mistaken_for_compaction() {
    let mut clusters = Clusters::start(" --config cleanup.policy=compact");
    clusters.migrate("--once");
    clusters.lose_tail(|_| {});
    // Without committed records at offsets 50 to 99, the source looks as if it had been compacted.
    brokerctl(clusters.old(), "config set topic t cleanup.policy=delete", "");
    let client = &mut Client::new(clusters.old());
    let mut producer = Producer::init(client, Protocol::Old);
    for _ in 50..99 {
        wait_until(|| producer.write(client, 0, "aborted").is_none());
    }
    assert!(producer.end(client, false).is_none());
    wait_until(|| end_offsets(client, 0) == (100, 100));
    brokerctl(clusters.old(), "config set topic t cleanup.policy=compact", "");
    clusters.assert_fails("finish --quiet 0", "offsets 50 to 99 of t-0");
}

#[test]
fn a_new_leader_epoch_reveals_a_rewritten_log_whose_end_is_identical() {
    let (mut old, new) = (RunningCluster::start(1, &[]), RunningBroker::start(&[]));
    let write = |broker: &RunningBroker, first: &str| {
        let record = |value: &str| {
            format!("{}\n", serde_json::json!({ "value": value, "timestamp": 4_000_000_000_000_i64 }))
        };
        brokerctl(broker, "cluster --wait 60", "");
        for lines in [record(first), record(&"x".repeat(1000)).repeat(1000), record("last")] {
            brokerctl(broker, "produce t --json-input", &lines);
        }
    };
    brokerctl(old.node(1), "topic create t --config message.timestamp.after.max.ms=9223372036854775807", "");
    assert_eq!(old.terminate(1), Some(0));
    let snapshot = old.data_dir(1).with_extension("snapshot");
    copy_directory(&old.data_dir(1), &snapshot);
    old.restart(1);
    write(old.node(1), "lost");
    brokerctl(&new, &format!("migrate --from {} --once", old.node(1).kafka), "");
    old.kill(1);
    old.wipe(1);
    copy_directory(&snapshot, &old.data_dir(1));
    // Each restart begins a leader epoch.
    old.restart(1);
    brokerctl(old.node(1), "cluster --wait 60", "");
    assert_eq!(old.terminate(1), Some(0));
    old.restart(1);
    write(old.node(1), "other");
    let finish = format!("migrate --from {} finish --quiet 0", old.node(1).kafka);
    let (_, message) = try_brokerctl(&new, &finish, "").expect_err("the first record differs");
    assert!(message.contains("offsets 0 to 0 of t-0"), "{message}");
}

#[test]
fn compaction_of_verified_records_is_not_a_mismatch() {
    let (old, new) = (RunningBroker::start(&["--set=log_cleaner_backoff_ms=50"]), RunningBroker::start(&[]));
    brokerctl(&old, "topic create t --config cleanup.policy=compact", "");
    brokerctl(&old, "produce t --key k", &numbers(1..=100));
    let migrate = format!("migrate --from {}", old.kafka);
    brokerctl(&new, &format!("{migrate} --once"), "");
    brokerctl(&old, "config set topic t max.compaction.lag.ms=1", "");
    brokerctl(&old, "produce t --key k", "101\n");
    wait_until(|| brokerctl(&old, "consume t", "").lines().count() <= 2);
    brokerctl(&new, &format!("{migrate} verify"), "");
    brokerctl(&new, &format!("{migrate} finish --quiet 0"), "");
    assert!(brokerctl(&new, "consume t", "").ends_with("101\n"));
}

#[test]
fn verify_lists_every_partition_that_differs() {
    let mut clusters = Clusters::start(" --partitions 3");
    brokerctl(clusters.old(), "produce t --partition 2", &numbers(1..=7));
    clusters.migrate("--once");
    clusters.lose_tail(|clusters| clusters.produce(&numbers(201..=210)));
    clusters.assert_fails("verify", "offsets 50 to 99 of t-0");
    clusters.assert_fails("verify", "offsets 0 to 6 of t-2");
}

#[test]
fn finish_reports_a_source_topic_that_is_deleted_while_it_waits() {
    let clusters = Clusters::start("");
    clusters.migrate("--once");
    clusters.produce("101\n");
    let (target, line) = (clusters.new.kafka, clusters.command_line("finish --quiet 50"));
    let finishing = std::thread::spawn(move || run_failing(target, &line));
    wait_until(|| bounds(&clusters.new, "t") == [(0, 101)]);
    brokerctl(clusters.old(), "topic delete t --yes", "");
    let (_, message) = finishing.join().expect("no panic");
    assert!(message.starts_with("1 topic was deleted (t)"), "{message}");
}

#[test]
fn a_recreated_source_topic_fails_every_step() {
    let clusters = Clusters::start("");
    clusters.migrate("--once");
    brokerctl(clusters.old(), "topic delete t --yes", "");
    brokerctl(clusters.old(), "topic create t", "");
    clusters.produce(&numbers(201..=300));
    clusters.assert_every_step_fails("recreated");
}
