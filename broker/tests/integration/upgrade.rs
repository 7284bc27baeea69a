//! Data directories of released versions open whole. `tests/data/` has one for each format version and way to end: killed, with the newest records in the
//! journal only, and stopped in good order.
//!
//! To make them for another version: two cores, small journal files, topics `orders` (4 partitions, 400 records each, `retention.ms=-1`), `latest` (compacted)
//! and `empty`, half a minute between the first 300 records of each partition and the rest, and a group `billing` that has read 1,000 of them.

use std::path::Path;
use std::process::Command;

use crate::harness::brokerctl::{brokerctl, json};
use crate::harness::{RunningBroker, wait_until};

/// Starts a broker on a copy of what `name` has.
fn start_on(name: &str) -> RunningBroker {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name);
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary folder on a disk");
    let unpacked = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(dir.path()).status();
    assert!(unpacked.expect("tar runs").success(), "{}", archive.display());
    // The group is as old as the archive.
    RunningBroker::start_in(
        dir,
        &["--set=offsets_retention_minutes=1000000000", "--set=journal_file_bytes=1M"],
    )
}

fn everything_is_there(broker: &RunningBroker) {
    for partition in 0..4 {
        let expected: String = (1..=400).map(|n| format!("{n} order of partition {partition}\n")).collect();
        let found = brokerctl(broker, &format!("consume orders --partition {partition}"), "");
        assert_eq!(found, expected, "partition {partition}");
    }
    let latest = brokerctl(broker, "consume latest --format %k=%s\\n", "");
    assert!(latest.ends_with("a=a2\nb=b2\nc=c2\n"), "{latest}");
    assert_eq!(brokerctl(broker, "consume empty", ""), "");
    let group = json(broker, "group describe billing");
    let partitions = group["partitions"].as_array().cloned().unwrap_or_default();
    let committed = partitions.iter().filter_map(|partition| partition["committed"].as_i64()).sum::<i64>();
    assert_eq!(committed, 1_000, "{group}");
}

fn opens_whole_and_goes_on(name: &str) {
    let broker = start_on(name);
    // Groups are loaded after the start.
    wait_until(|| json(&broker, "group list").as_array().is_some_and(|groups| !groups.is_empty()));
    everything_is_there(&broker);
    let (code, dir) = broker.terminate_keeping_data();
    assert_eq!(code, Some(0));
    let broker = RunningBroker::start_in(dir, &["--set=offsets_retention_minutes=1000000000"]);
    everything_is_there(&broker);
    brokerctl(&broker, "produce orders --partition 0", "one more\n");
    assert!(brokerctl(&broker, "consume orders --partition 0 --from 400", "").starts_with("one more"));
}

#[test]
fn a_directory_of_version_1_that_was_left_by_a_crash_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("version-1-killed.tar.gz");
}

#[test]
fn a_directory_of_version_1_that_was_stopped_cleanly_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("version-1-stopped.tar.gz");
}
