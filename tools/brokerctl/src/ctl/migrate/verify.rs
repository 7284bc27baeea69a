//! `brokerctl migrate verify`: compares every copied record, and lists all partitions that differ, with the
//! commands that resolve it.

use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::client::text::printable;
use serde_json::json;

use super::migration::Migration;
use super::mismatch::{self, Mismatch};
use super::plan::{self, MIGRATION_SOURCE, PlannedTopic, TopicState};
use super::verification::{ClusterClient, Scope, Verification, VerifyError};
use crate::client::{OffsetSpec, TopicPartition};
use crate::ctl::CtlError;
use crate::ctl::table::count_text;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Compares the selected copies with their sources. Copies nothing, but records a mismatch.
pub(crate) fn run(migration: &mut Migration<'_>, is_json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
    let planned = migration.plan()?;
    if !planned.iter().any(|topic| topic.state.is_copy_of_source() || topic.problem().is_some()) {
        return Err(CtlError::NotFound("no migration is in progress for the selected topics".to_owned()));
    }
    let checkpoints = migration.checkpoints.load(&mut migration.target);
    let (mut source, mut target) = (
        ClusterClient::new(migration.source_endpoint.client()),
        ClusterClient::new(migration.target_endpoint.client()),
    );
    let (mut identical, mut rows, mut problems, mut remedies) = (0, Vec::new(), Vec::new(), Vec::new());
    for topic in &planned {
        if !topic.state.is_copy_of_source() {
            problems.extend(topic.problem());
            continue;
        }
        let name = &topic.source_topic.name;
        let is_compacted = plan::is_compacted(&mut migration.source, name)?;
        let mut mismatches = Vec::new();
        for partition in topic.source_topic.topic_partitions().take(topic.target_partitions) {
            let verification = Verification::new(checkpoints.get(&partition).copied());
            let Some(mismatch) =
                compare(&mut source, &mut target, &partition, verification, is_compacted, &mut identical)?
            else {
                continue;
            };
            mismatch::record(&mut migration.target, name, &topic.source_id, mismatch)?;
            rows.push(json!({
                "topic": name, "partition": mismatch.partition, "first_offset": mismatch.first, "last_offset": mismatch.last,
            }));
            mismatches.push(mismatch);
        }
        let is_identical_now = mismatches.is_empty();
        add_recorded(topic, &mut mismatches);
        if !mismatches.is_empty() {
            let offsets: Vec<String> =
                mismatches.iter().map(|mismatch| mismatch.offsets_text(name)).collect();
            problems.push(format!("the clusters differ at {}", offsets.join(", ")));
            let brokerctl = format!("  brokerctl --bootstrap {}", migration.target_endpoint.address());
            remedies.extend(remedy(name, &mismatches, is_compacted, &brokerctl));
            if is_identical_now {
                remedies.extend([
                    "The records that the source has now are identical. If it has recovered the lost ones, keep the copy instead:".to_owned(),
                    format!("{brokerctl} config set topic {name} {MIGRATION_SOURCE}={}", topic.source_id),
                ]);
            }
        }
    }
    if is_json {
        writeln!(out, "{}", json!({ "same": identical, "mismatches": rows, "remedy": remedies }))
    } else {
        writeln!(out, "checked: {} identical in both clusters", count_text(identical as usize, "record"))
            .and_then(|()| remedies.iter().try_for_each(|line| writeln!(out, "{}", printable(line))))
    }
    .map_err(CtlError::stdout)?;
    if problems.is_empty() { Ok(()) } else { Err(CtlError::Data(problems.join("; "))) }
}

/// Compares a whole partition, and adds the number of matching records to `identical`.
fn compare(
    source: &mut ClusterClient,
    target: &mut ClusterClient,
    partition: &TopicPartition,
    mut verification: Verification,
    is_compacted: bool,
    identical: &mut u64,
) -> Result<Option<Mismatch>, CtlError> {
    // In this order, because a running migration advances both.
    let copied = required_offset(target, partition, OffsetSpec::Latest)?;
    let end = required_offset(source, partition, OffsetSpec::Latest)?;
    let mut offsets = required_offset(source, partition, OffsetSpec::Earliest)?..copied.min(end);
    let mut range = (end < copied).then_some((end, copied - 1));
    let mut last_progress = Instant::now();
    while verification.checked.max(offsets.start) < offsets.end {
        match verification.step(source, target, &Scope { partition, offsets: offsets.clone(), is_compacted })
        {
            Ok(findings) => {
                last_progress = Instant::now();
                *identical += findings.identical;
                for (offset, _) in findings.different {
                    let (first, last) = range.unwrap_or((offset, offset));
                    range = Some((first.min(offset), last.max(offset)));
                }
            }
            Err(VerifyError::Unavailable { .. }) if last_progress.elapsed() < source.client.timeout() => {
                sleep(RETRY_BACKOFF);
                target.client.refresh_leaders(&mut target.leaders, &[&partition.topic])?;
                offsets.start = required_offset(source, partition, OffsetSpec::Earliest)?;
            }
            Err(VerifyError::Client(error)) => return Err(error.into()),
            Err(error) => return Err(CtlError::Data(format!("{partition}: {error}"))),
        }
    }
    Ok(range.map(|(first, last)| Mismatch { partition: partition.partition, first, last }))
}

fn required_offset(
    cluster: &mut ClusterClient,
    partition: &TopicPartition,
    spec: OffsetSpec,
) -> Result<i64, CtlError> {
    cluster.client.refresh_leaders(&mut cluster.leaders, &[&partition.topic])?;
    let offset = cluster.offset(partition, spec)?;
    offset.ok_or_else(|| CtlError::Unreachable(format!("cannot verify {partition}: it has no leader")))
}

/// Adds the mismatch that was recorded earlier, whose records the source may have deleted since.
fn add_recorded(topic: &PlannedTopic, mismatches: &mut Vec<Mismatch>) {
    let TopicState::Diverged(recorded) = topic.state else { return };
    match mismatches.iter_mut().find(|mismatch| mismatch.partition == recorded.partition) {
        Some(current) => {
            (current.first, current.last) =
                (current.first.min(recorded.first), current.last.max(recorded.last))
        }
        None => mismatches.push(recorded),
    }
}

/// The instructions to copy a topic again without losing the target's records.
fn remedy(name: &str, mismatches: &[Mismatch], is_compacted: bool, brokerctl: &str) -> Vec<String> {
    let mut lines = vec![format!(
        "Save the differing records of {name}, which may be their only copy, and delete the target topic:"
    )];
    for Mismatch { partition, first, last } in mismatches {
        // Compaction of the source hides where the lost records begin and end.
        let range = if is_compacted {
            String::new()
        } else {
            format!(" --from {first} --until {}", last.saturating_add(1))
        };
        lines.push(format!(
            "{brokerctl} consume {name} --partition {partition}{range} --json > {name}-{partition}.jsonl"
        ));
    }
    lines.push(format!("{brokerctl} topic delete {name}"));
    lines.push(format!("Then run 'brokerctl migrate' again. After 'finish', 'brokerctl produce {name} --json-input' appends the saved records."));
    lines
}
