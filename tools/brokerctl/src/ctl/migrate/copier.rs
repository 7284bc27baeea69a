//! One worker: fetches its partitions from the source cluster and appends the batches to their copies, until
//! it is stopped.
//!
//! The client routes the requests and tracks stale leaders. The worker does not use the client's `Consumer`,
//! because it copies batches without decoding them, takes its fetch offsets from the target's log end
//! offsets, and retries failed requests to either cluster indefinitely.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::client::isolation::{AbortedTransactions, READ_COMMITTED};
use protocol::error::ErrorCode;
use protocol::messages::fetch::PartitionData;

use super::batches::{ConvertError, ConvertedBatches, convert};
use super::endpoints::ClusterEndpoint;
use super::mismatch::{self, Mark, Mismatch};
use super::plan::recreated_text;
use super::tracker::{PartitionProgress, ProgressTracker, StopReason};
use super::verification::{ClusterClient, Findings, MAX_EMPTY_RESPONSES, Scope, VerifyError};
use crate::client::{
    ClientError, CopyBatches, CopyResult, FetchLimits, FetchOptions, FetchRound, OffsetSpec, TopicPartition,
    code_text, is_recreated,
};

const FETCH_LIMITS: FetchLimits =
    FetchLimits { partition_max_bytes: 4 << 20, max_bytes: 16 << 20, max_wait_ms: 500 };
/// The fetch wait with several leaders. It is short so that an idle leader does not delay the others.
const MULTI_LEADER_MAX_WAIT_MS: i32 = 50;
/// The sleep after a failure, and while the worker has no partitions.
const BACKOFF: Duration = Duration::from_millis(200);
/// The interval between empty appends that probe the target's log end offsets.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a worker compares before it copies again.
const VERIFY_TIME_SLICE: Duration = Duration::from_millis(100);
/// The maximum number of differences that are described individually.
const MAX_DIFFERENCES: usize = 20;

type Partitions = BTreeMap<TopicPartition, PartitionProgress>;

pub(crate) struct Worker<'a> {
    index: usize,
    tracker: &'a ProgressTracker,
    source: ClusterClient,
    target: ClusterClient,
    rounds: usize,
    last_verified: Option<TopicPartition>,
    last_probe: Option<Instant>,
    /// The number of consecutive empty fetch responses below the last stable offset, by partition.
    empty_responses: BTreeMap<TopicPartition, u32>,
}

impl<'a> Worker<'a> {
    pub(crate) fn new(
        index: usize,
        tracker: &'a ProgressTracker,
        source: &ClusterEndpoint,
        new: &ClusterEndpoint,
    ) -> Worker<'a> {
        Worker {
            index,
            tracker,
            source: ClusterClient::new(source.client()),
            target: ClusterClient::new(new.client()),
            rounds: 0,
            last_verified: None,
            last_probe: None,
            empty_responses: BTreeMap::new(),
        }
    }

    /// Copies until the tracker signals a stop.
    pub(crate) fn run(mut self) {
        while !self.tracker.is_stopped() {
            let assigned = self.tracker.assigned_to(self.index);
            if assigned.is_empty() {
                sleep(BACKOFF);
                continue;
            }
            let outcome = self.copy_round(&assigned).and_then(|()| match self.tracker.is_verifying() {
                true => self.verify(),
                false => Ok(()),
            });
            if let Err(error) = outcome {
                let message = error.to_string();
                assigned.keys().for_each(|partition| self.record_error(partition, &message));
                self.source.client.reset();
                self.target.client.reset();
                self.source.leaders.invalidate();
                self.target.leaders.invalidate();
            }
            if self.source.leaders.is_stale() || self.target.leaders.is_stale() {
                sleep(BACKOFF);
            }
        }
    }

    fn record_error(&self, partition: &TopicPartition, message: &str) {
        self.tracker.update(partition, |progress| progress.record_error(message.to_owned()));
    }

    fn stop_partition(&self, partition: &TopicPartition, reason: StopReason) {
        self.tracker.update(partition, |progress| progress.stop_reason = Some(reason));
    }

    /// Stops copying a partition that differs from its source at `first..=last`, and records that in the
    /// target cluster.
    fn mark_diverged(
        &mut self,
        partition: &TopicPartition,
        progress: &PartitionProgress,
        (first, last): (i64, i64),
    ) {
        let (topic, mismatch) = (&partition.topic, Mismatch { partition: partition.partition, first, last });
        let reason = match mismatch::record(&mut self.target.client, topic, &progress.source_id, mismatch) {
            // Retention and compaction apply to a switched topic.
            Ok(Mark::None) => StopReason::Switched,
            Ok(_) => StopReason::Diverged(mismatch.message(topic)),
            Err(error) => StopReason::Diverged(format!(
                "{}. The mismatch could not be recorded: {error}",
                mismatch.message(topic)
            )),
        };
        self.stop_partition(partition, reason);
    }

    /// Stops copying a topic's partitions if it is no longer marked as a valid copy of `source_id`. Returns
    /// whether they were stopped.
    fn stop_if_unmarked(&mut self, topic: &str, source_id: &str) -> Result<bool, ClientError> {
        let reason = match Mark::read(&mut self.target.client, topic, source_id)? {
            Mark::Copy => return Ok(false),
            Mark::None => StopReason::Switched,
            Mark::Diverged(mismatch) => StopReason::Diverged(mismatch.message(topic)),
            Mark::Other(other) => StopReason::Failed(format!("the target topic is now a copy of {other}")),
        };
        let assigned = self.tracker.assigned_to(self.index);
        assigned
            .keys()
            .filter(|partition| partition.topic == topic)
            .for_each(|partition| self.stop_partition(partition, reason.clone()));
        Ok(true)
    }

    /// Fetches once from each source leader and appends the batches to the target, or probes the target if
    /// that is due.
    fn copy_round(&mut self, assigned: &Partitions) -> Result<(), ClientError> {
        let mut names: Vec<&str> = assigned.keys().map(|partition| partition.topic.as_str()).collect();
        names.dedup();
        self.source.client.refresh_leaders(&mut self.source.leaders, &names)?;
        self.target.client.refresh_leaders(&mut self.target.leaders, &names)?;
        if self.fail_recreated(assigned) || self.fail_denied(assigned) {
            return Ok(());
        }
        // Probe idle partitions periodically too, to detect that they are no longer copies.
        let is_probe_due = self.last_probe.is_none_or(|last_probe| last_probe.elapsed() >= PROBE_INTERVAL);
        let needs_probe = |progress: &PartitionProgress| progress.target_end.is_none() || is_probe_due;
        let probes = assigned.iter().filter(|(_, progress)| needs_probe(progress));
        let probes = probes
            .map(|(partition, progress)| build_append(partition, progress, ConvertedBatches::default()));
        let probes: Vec<CopyBatches> = probes.collect();
        if !probes.is_empty() {
            self.last_probe = Some(Instant::now());
            return self.send(probes);
        }
        self.rounds += 1;
        // Rotate the order, so that the first partitions do not fill every response.
        let rotated = assigned.iter().cycle().skip(self.rounds % assigned.len()).take(assigned.len());
        let positions = rotated.map(|(partition, progress)| (partition.clone(), progress.position()));
        let options = FetchOptions {
            limits: fetch_limits(self.tracker, assigned),
            multi_leader_max_wait_ms: MULTI_LEADER_MAX_WAIT_MS,
            isolation_level: READ_COMMITTED,
        };
        let mut round = FetchRound::new(&mut self.source.leaders, positions, options);
        for partition in round.offline() {
            self.record_error(partition, "no leader in the source cluster");
        }
        while !round.is_done() {
            let appends = self.fetch(assigned, &mut round)?;
            self.send(appends)?;
        }
        self.fetch_stalled(assigned)
    }

    /// Stops copying partitions whose source topic was recreated, so that no copy mixes two topics. Returns
    /// whether there were any.
    fn fail_recreated(&self, assigned: &Partitions) -> bool {
        let mut found = false;
        for (partition, progress) in assigned {
            let current = self.source.leaders.topics().get(&partition.topic);
            if current.is_some_and(|current| is_recreated(progress.topic_id, current)) {
                self.stop_partition(partition, StopReason::Diverged(recreated_text(&partition.topic)));
                found = true;
            }
        }
        found
    }

    /// Stops copying topics that the target cluster denies, which would otherwise look leaderless. Returns
    /// whether there were any.
    fn fail_denied(&mut self, assigned: &Partitions) -> bool {
        let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let mut denied: Vec<_> = assigned
            .keys()
            .map(|partition| &partition.topic)
            .filter(|name| !self.target.leaders.topics().contains_key(*name))
            .cloned()
            .collect();
        denied.dedup();
        denied.retain(|name| {
            self.target.client.topic(name, false).is_err_and(|error| error.code() == Some(code))
        });
        let is_denied = |partition: &&TopicPartition| denied.contains(&partition.topic);
        for partition in assigned.keys().filter(is_denied) {
            let problem = format!(
                "cannot write to the target cluster: {}; copied ACLs also apply to this tool's user",
                code_text(code, None)
            );
            self.stop_partition(partition, StopReason::Failed(problem));
        }
        !denied.is_empty()
    }

    /// Fetches from the next source leader, and converts the response into appends for the target.
    fn fetch(
        &mut self,
        assigned: &Partitions,
        round: &mut FetchRound,
    ) -> Result<Vec<CopyBatches>, ClientError> {
        let mut appends = Vec::new();
        let (mut out_of_range, mut replaced) = (Vec::new(), Vec::new());
        let (tracker, empty_responses) = (self.tracker, &mut self.empty_responses);
        self.source.client.fetch_next(&mut self.source.leaders, round, |partition, data| {
            let Some(progress) = assigned.get(partition) else { return };
            match ErrorCode(data.error_code) {
                ErrorCode::NONE => {}
                ErrorCode::OFFSET_OUT_OF_RANGE => return out_of_range.push(partition.clone()),
                code => {
                    let message = format!("cannot fetch from the source cluster: {}", code_text(code, None));
                    return tracker.update(partition, |progress| progress.record_error(message));
                }
            }
            let (start, stable) = (data.log_start_offset.max(progress.start), data.last_stable_offset);
            tracker.update(partition, |progress| {
                progress.update_source_offsets(start, stable, data.high_watermark)
            });
            match convert_response(progress, data) {
                Err(ConvertError::EndInsideBatch { end, base_offset }) => {
                    replaced.push((partition.clone(), (base_offset, end - 1)))
                }
                Err(problem) => {
                    tracker.update(partition, |progress| {
                        progress.stop_reason = Some(StopReason::Failed(problem.to_string()))
                    });
                }
                Ok(converted)
                    if converted.bytes.is_empty()
                        && start.min(converted.end) <= progress.sent_start_offset =>
                {
                    let count = empty_responses.entry(partition.clone()).or_default();
                    *count = if progress.position() < stable { *count + 1 } else { 0 };
                }
                Ok(converted) => {
                    empty_responses.remove(partition);
                    appends.push(build_append(
                        partition,
                        &PartitionProgress { start, ..progress.clone() },
                        converted,
                    ));
                }
            }
        })?;
        for (partition, offsets) in replaced {
            self.mark_diverged(&partition, &assigned[&partition], offsets);
        }
        self.handle_out_of_range(assigned, &out_of_range)?;
        Ok(appends)
    }

    /// Fetches one partition that keeps returning no records, in a separate request. If that is empty too and
    /// the topic is compacted, compaction has removed the remaining records.
    fn fetch_stalled(&mut self, assigned: &Partitions) -> Result<(), ClientError> {
        let stuck = self.empty_responses.iter().find(|(_, count)| **count >= MAX_EMPTY_RESPONSES);
        let Some(partition) = stuck.map(|(partition, _)| partition.clone()) else { return Ok(()) };
        self.empty_responses.remove(&partition);
        let Some(progress) = assigned.get(&partition) else { return Ok(()) };
        let fetched = self.source.fetch(&partition, progress.position(), FETCH_LIMITS, READ_COMMITTED)?;
        let empty = fetched.filter(|fetched| fetched.records.is_empty());
        match empty.map(|fetched| fetched.last_stable_offset) {
            // A slow read from tiered storage is empty too.
            Some(stable) if stable > progress.position() && !self.tracker.is_compacted(&partition.topic) => {
                let message = format!(
                    "the source cluster returns no records at offset {} of {partition}",
                    progress.position()
                );
                self.record_error(&partition, &message);
                Ok(())
            }
            Some(stable) if stable > progress.position() => {
                let copied = progress.target_end.unwrap_or(0);
                let mut converted = ConvertedBatches { end: stable, ..ConvertedBatches::default() };
                protocol::records::fill_gap(copied, stable, &mut converted.bytes);
                self.send(vec![build_append(&partition, progress, converted)])
            }
            _ => Ok(()),
        }
    }

    /// Refreshes the log start offsets after OFFSET_OUT_OF_RANGE, and detects a source that is now shorter
    /// than its copy.
    fn handle_out_of_range(
        &mut self,
        assigned: &Partitions,
        out_of_range: &[TopicPartition],
    ) -> Result<(), ClientError> {
        if out_of_range.is_empty() {
            return Ok(());
        }
        let topics = self.source.leaders.topics().values();
        let starts = self.source.client.offsets(topics.clone(), out_of_range, OffsetSpec::Earliest)?;
        let ends = self.source.client.offsets(topics, out_of_range, OffsetSpec::Latest)?;
        for partition in out_of_range {
            let (Some(start), Some(end)) = (starts.get(partition), ends.get(partition)) else { continue };
            let progress = &assigned[partition];
            if let Some(copied) = progress.target_end.filter(|copied| copied > end) {
                self.mark_diverged(partition, progress, (*end, copied - 1));
            }
            // The source may also have been truncated, and have grown since the fetch.
            self.tracker.update(partition, |progress| {
                (progress.start, progress.unconfirmed_since) =
                    (progress.start.max(*start), Some(Instant::now()));
            });
        }
        Ok(())
    }

    /// Sends the appends to the target's leaders and records the results.
    fn send(&mut self, appends: Vec<CopyBatches>) -> Result<(), ClientError> {
        let sent: BTreeMap<TopicPartition, (usize, i64)> = appends
            .iter()
            .map(|append| (append.partition.clone(), (append.records.len(), append.log_start_offset)))
            .collect();
        let mut rejected = BTreeSet::new();
        self.target.client.copy_batches(
            &mut self.target.leaders,
            appends,
            |partition, result| match result {
                Some(result) if result.code == ErrorCode::POLICY_VIOLATION => {
                    rejected.insert(partition.topic.clone());
                }
                Some(result) => record_result(
                    self.tracker,
                    partition,
                    sent.get(partition).copied().unwrap_or_default(),
                    &result,
                ),
                None => self.tracker.update(partition, |progress| {
                    progress.last_error = Some("no leader in the target cluster".to_owned());
                }),
            },
        )?;
        for topic in rejected {
            let assigned = self.tracker.assigned_to(self.index);
            let Some((_, progress)) = assigned.iter().find(|(partition, _)| partition.topic == topic) else {
                continue;
            };
            if !self.stop_if_unmarked(&topic, &progress.source_id)? {
                // One of the two brokers has not seen the latest config yet.
                self.target.leaders.invalidate();
            }
        }
        Ok(())
    }

    /// Verifies the partitions round-robin, one step each, so that one that always gets more records does not
    /// starve the others.
    fn verify(&mut self) -> Result<(), ClientError> {
        let (assigned, started_at) = (self.tracker.assigned_to(self.index), Instant::now());
        let next =
            assigned.keys().position(|partition| Some(partition) > self.last_verified.as_ref()).unwrap_or(0);
        let rotated = assigned.iter().cycle().skip(next).take(assigned.len());
        for (partition, progress) in
            rotated.filter(|(_, progress)| progress.target_end.is_some() && !progress.is_verified())
        {
            self.last_verified = Some(partition.clone());
            self.verify_partition(partition, progress)?;
            if started_at.elapsed() >= VERIFY_TIME_SLICE {
                break;
            }
        }
        Ok(())
    }

    fn verify_partition(
        &mut self,
        partition: &TopicPartition,
        progress: &PartitionProgress,
    ) -> Result<(), ClientError> {
        let is_compacted = self.tracker.is_compacted(&partition.topic);
        let scope = Scope { partition, offsets: progress.offsets_to_check(), is_compacted };
        let mut verification = progress.verification.clone();
        let result = verification.step(&mut self.source, &mut self.target, &scope);
        match &result {
            Ok(findings) => {
                self.record_findings(partition, findings);
                if let Some((first, last)) = findings.different.first().zip(findings.different.last()) {
                    self.mark_diverged(partition, progress, (first.0, last.0));
                }
            }
            Err(VerifyError::Client(_)) => {}
            Err(error @ VerifyError::Unavailable { .. }) => {
                if verification.is_stalled() {
                    self.record_error(partition, &error.to_string());
                }
                self.source.leaders.invalidate();
            }
            Err(error) => {
                if !self.stop_if_unmarked(&partition.topic, &progress.source_id)? {
                    self.stop_partition(partition, StopReason::Failed(error.to_string()));
                }
            }
        }
        // Update the progress last, so that a partition with a mismatch never counts as verified.
        self.tracker.update(partition, |current| {
            current.verification = verification;
            if result.is_ok() && current.unconfirmed_since == progress.unconfirmed_since {
                current.unconfirmed_since = None;
            }
        });
        match result {
            Err(VerifyError::Client(error)) => Err(error),
            _ => Ok(()),
        }
    }

    fn record_findings(&self, partition: &TopicPartition, findings: &Findings) {
        let mut counts = self.tracker.counts();
        counts.identical += findings.identical;
        counts.different += findings.different.len() as u64;
        let available = MAX_DIFFERENCES.saturating_sub(counts.differences.len());
        let described = findings
            .different
            .iter()
            .map(|(offset, description)| format!("{partition}: the record at offset {offset} {description}"));
        counts.differences.extend(described.take(available));
    }
}

/// A fetch waits for new records unless the worker has records left to copy or to compare.
fn fetch_limits(tracker: &ProgressTracker, assigned: &Partitions) -> FetchLimits {
    let has_work = |progress: &PartitionProgress| {
        !progress.is_caught_up() || (tracker.is_verifying() && !progress.is_verified())
    };
    if assigned.values().any(has_work) {
        FetchLimits { max_wait_ms: 0, ..FETCH_LIMITS }
    } else {
        FETCH_LIMITS
    }
}

/// Records the target's response to `bytes` of batches that were sent with the log start offset `start`.
fn record_result(
    tracker: &ProgressTracker,
    partition: &TopicPartition,
    (bytes, start): (usize, i64),
    result: &CopyResult,
) {
    let error = || {
        format!("cannot write to the target cluster: {}", code_text(result.code, result.message.as_deref()))
    };
    match result.code {
        ErrorCode::NONE => {
            tracker.counts().bytes += bytes as u64;
            if bytes > 0 {
                tracker.record_deleted_before(partition, start);
            }
            tracker.set_target_end(partition, result.log_end_offset.unwrap_or(0));
            tracker.update(partition, |progress| {
                progress.sent_start_offset = progress.sent_start_offset.max(start);
                progress.last_error = None;
            });
        }
        // Another process is copying too, or a response was lost: resume at the target's log end offset.
        ErrorCode::OFFSET_OUT_OF_RANGE if result.log_end_offset.is_some() => {
            tracker.update(partition, |progress| progress.target_end = result.log_end_offset);
        }
        _ if result.is_retriable() => tracker.update(partition, |progress| {
            progress.last_target_end = progress.confirmed_end();
            progress.target_end = None;
            progress.last_error = Some(error());
        }),
        _ => tracker.update(partition, |progress| progress.stop_reason = Some(StopReason::Failed(error()))),
    }
}

fn build_append(
    partition: &TopicPartition,
    progress: &PartitionProgress,
    converted: ConvertedBatches,
) -> CopyBatches {
    CopyBatches {
        partition: partition.clone(),
        source: progress.source_id.clone(),
        // The target's log start offset cannot exceed its log end offset.
        log_start_offset: progress.start.min(converted.end),
        records: converted.bytes,
    }
}

/// Converts a partition's fetch response into batches for the target.
fn convert_response(
    progress: &PartitionProgress,
    data: &PartitionData<'_>,
) -> Result<ConvertedBatches, ConvertError> {
    let records = data.records.as_ref().map(|records| records.contiguous()).unwrap_or_default();
    let aborted = AbortedTransactions::new(data.aborted_transactions.as_deref());
    let (copied, position) = (progress.target_end.unwrap_or(0), progress.position());
    let mut converted = convert(&records, aborted, copied, position)?;
    if records.is_empty() && position > copied && position >= data.last_stable_offset {
        // The source has deleted all records below `position`.
        protocol::records::fill_gap(copied, position, &mut converted.bytes);
        converted.end = position;
    }
    Ok(converted)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::follow::Reporter;
    use super::*;

    /// A tracker with one partition, whose source has the offsets `start..end`.
    fn tracker(start: i64, end: i64) -> (ProgressTracker, TopicPartition) {
        let (tracker, partition) = (ProgressTracker::default(), TopicPartition::new("t", 0));
        tracker.add(
            [(partition.clone(), PartitionProgress::new(String::new(), Uuid::nil(), (start, end, end), 0))],
            1,
        );
        (tracker, partition)
    }

    #[test]
    fn a_fetch_waits_once_everything_is_copied_and_compared() {
        let (tracker, partition) = tracker(0, 10);
        let waits = || fetch_limits(&tracker, &tracker.assigned_to(0)).max_wait_ms > 0;
        tracker.set_target_end(&partition, 5);
        assert!(!waits(), "records are left to copy");
        tracker.set_target_end(&partition, 10);
        assert!(waits());
        tracker.start_verifying();
        assert!(!waits(), "records are left to compare");
        tracker.update(&partition, |progress| progress.verification.checked = 10);
        assert!(!waits(), "the source has not confirmed the checkpoint");
        tracker.update(&partition, |progress| progress.unconfirmed_since = None);
        assert!(waits());
    }

    #[test]
    fn records_that_were_deleted_before_they_were_copied_are_reported_once() {
        let (tracker, partition) = tracker(3, 20);
        let warnings = |code, sent, log_end_offset| {
            let result = CopyResult { code, message: None, log_end_offset: Some(log_end_offset) };
            record_result(&tracker, &partition, sent, &result);
            let mut out = Vec::new();
            Reporter::new(&mut out, false).warn_of_deleted(&tracker).expect("written");
            String::from_utf8(out).expect("text")
        };
        assert_eq!(warnings(ErrorCode::NONE, (0, 0), 0), "");
        assert_eq!(warnings(ErrorCode::NONE, (100, 3), 5), "", "deleted before the migration began");
        assert_eq!(warnings(ErrorCode::OFFSET_OUT_OF_RANGE, (100, 7), 8), "", "another process copied them");
        assert_eq!(
            warnings(ErrorCode::NONE, (100, 17), 18),
            "warning: t-0: offsets 8 to 16 were deleted in the source cluster before they were copied\n"
        );
        assert_eq!(warnings(ErrorCode::NONE, (100, 17), 20), "");
    }
}
