//! Helpers that run `brokerctl` command lines in the test process.

use brokerctl::ctl::{Cli, run};
use clap::Parser;
use serde_json::Value;

use super::RunningBroker;

/// Runs a command line with `input` as stdin. Returns its output, or the exit code and the error message.
pub(crate) fn try_brokerctl(broker: &RunningBroker, line: &str, input: &str) -> Result<String, (u8, String)> {
    let bootstrap = broker.kafka.to_string();
    let words = ["brokerctl", "--bootstrap", &bootstrap].into_iter().chain(line.split(' '));
    let cli = Cli::try_parse_from(words).map_err(|error| (2, error.to_string()))?;
    let mut out = Vec::new();
    run(&cli, &mut input.as_bytes(), &mut out).map_err(|error| (error.exit_code(), error.to_string()))?;
    Ok(String::from_utf8(out).expect("the tests print text"))
}

/// Like `try_brokerctl`, but panics on failure.
pub(crate) fn brokerctl(broker: &RunningBroker, line: &str, input: &str) -> String {
    try_brokerctl(broker, line, input).unwrap_or_else(|error| panic!("{line}: {error:?}"))
}

/// Runs a command line with `--json` and parses its output.
pub(crate) fn json(broker: &RunningBroker, line: &str) -> Value {
    serde_json::from_str(&brokerctl(broker, &format!("--json {line}"), "")).expect("JSON")
}

/// Node ids of the quorum's members: voters and observers.
pub(crate) fn quorum(broker: &RunningBroker) -> (Vec<i64>, Vec<i64>) {
    let description = json(broker, "cluster");
    let members = description["quorum"]["members"].as_array().cloned().unwrap_or_default();
    let (voters, observers): (Vec<Value>, Vec<Value>) =
        members.into_iter().partition(|member| member["voter"] == true);
    let ids = |members: Vec<Value>| members.iter().filter_map(|member| member["id"].as_i64()).collect();
    (ids(voters), ids(observers))
}

/// The replicas of each partition, and whether all of them are in sync.
pub(crate) fn replicas(broker: &RunningBroker, topic: &str) -> (Vec<Vec<i64>>, bool) {
    let described = json(broker, &format!("topic describe {topic}"));
    let ids = |list: &Value| -> Vec<i64> {
        list.as_array().expect("a list").iter().filter_map(Value::as_i64).collect()
    };
    let partitions = described["partitions"].as_array().expect("a list");
    let all_in_sync = partitions
        .iter()
        .all(|partition| ids(&partition["replicas"]).len() == ids(&partition["in_sync_replicas"]).len());
    (partitions.iter().map(|partition| ids(&partition["replicas"])).collect(), all_in_sync)
}

/// The number of replicas of each partition of a topic.
pub(crate) fn replica_counts(broker: &RunningBroker, topic: &str) -> Vec<usize> {
    replicas(broker, topic).0.iter().map(Vec::len).collect()
}

/// Returns the numbers in `range`, one per line.
pub(crate) fn numbers(range: std::ops::RangeInclusive<u32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}
