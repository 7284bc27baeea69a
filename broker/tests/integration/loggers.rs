//! Tests that logger names, in filters and in the output, are those of earlier releases, whichever crate
//! logs.

use std::collections::BTreeSet;
use std::net::TcpStream;

use crate::harness::{RunningBroker, wait_until};

const CONNECTION: &str = "broker::net::connection";

/// The log of a broker that has started, seen one connection close, and stopped.
fn log_with(filter: &str, format: &str) -> String {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on a disk");
    let path = dir.path().join("log");
    let flags = ["--log", filter, "--set", &format!("log_format={format}")];
    let mut broker = RunningBroker::launch_logging(dir.path(), &flags, &path);
    broker.wait_until_ready();
    drop(TcpStream::connect(broker.kafka).expect("the broker listens"));
    let log = || std::fs::read_to_string(&path).expect("a readable log");
    wait_until(|| log().contains(CONNECTION));
    assert_eq!(broker.terminate(), Some(0));
    log()
}

fn json_targets(filter: &str) -> BTreeSet<String> {
    let target = |line: &str| {
        let event: serde_json::Value = serde_json::from_str(line).expect("a JSON line");
        event["target"].as_str().expect("a target").to_owned()
    };
    log_with(filter, "json").lines().map(target).collect()
}

#[test]
fn the_filter_broker_covers_all_crates_and_shows_no_crate_name() {
    let targets = json_targets("off,broker=debug");
    for expected in [CONNECTION, "broker::data::logs", "broker::process::server"] {
        assert!(targets.contains(expected), "{expected} is not in {targets:?}");
    }
    assert!(targets.iter().all(|target| target.split("::").next() == Some("broker")), "{targets:?}");
}

#[test]
fn a_filter_selects_loggers_by_prefix_and_by_their_name_in_the_first_release() {
    let expected = ["broker::data::logs", CONNECTION].map(str::to_owned);
    assert_eq!(json_targets("off,broker::net=debug,broker::logs=info"), BTreeSet::from(expected));
}

#[test]
fn text_lines_show_the_logger_name() {
    let log = log_with("off,broker::net::connection=debug", "text");
    assert!(log.lines().all(|line| line.contains(" DEBUG broker::net::connection: ")), "{log}");
}
