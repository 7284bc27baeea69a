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

use super::batches::{Converted, NotCopied, convert};
use super::board::{Board, Copying, Ended};
use super::mismatch::{self, Mark, Mismatch};
use super::plan::recreated_text;
use super::sides::Side;
use super::verification::{Cluster, EMPTY_RESPONSES_MAX, Findings, Scope, VerifyError};
use crate::client::{
    ClientError, CopyBatches, CopyResult, FetchLimits, FetchOptions, FetchRound, OffsetSpec, TopicPartition,
    code_text, is_recreated,
};

const FETCH: FetchLimits =
    FetchLimits { partition_max_bytes: 4 << 20, max_bytes: 16 << 20, max_wait_ms: 500 };
/// The fetch wait with several leaders. It is short so that an idle leader does not delay the others.
const MAX_WAIT_AMONG_LEADERS_MS: i32 = 50;
/// The sleep after a failure, and while the worker has no partitions.
const PAUSE: Duration = Duration::from_millis(200);
/// The interval between empty appends that probe the target's log end offsets.
const QUESTIONS: Duration = Duration::from_secs(2);
/// How long a worker compares before it copies again.
const CHECK_SLICE: Duration = Duration::from_millis(100);
/// The maximum number of differences that are described individually.
const DIFFERENCES_MAX: usize = 20;

type Partitions = BTreeMap<TopicPartition, Copying>;

pub struct Worker<'a> {
    number: usize,
    board: &'a Board,
    old: Cluster,
    new: Cluster,
    rounds: usize,
    last_checked: Option<TopicPartition>,
    asked: Option<Instant>,
    /// The number of consecutive empty fetch responses below the last stable offset, by partition.
    empty: BTreeMap<TopicPartition, u32>,
}

impl<'a> Worker<'a> {
    pub fn new(number: usize, board: &'a Board, old: &Side, new: &Side) -> Worker<'a> {
        Worker {
            number,
            board,
            old: Cluster::new(old.client()),
            new: Cluster::new(new.client()),
            rounds: 0,
            last_checked: None,
            asked: None,
            empty: BTreeMap::new(),
        }
    }

    /// Copies until the tracker signals a stop.
    pub fn run(mut self) {
        while !self.board.is_stopped() {
            let own = self.board.of(self.number);
            if own.is_empty() {
                sleep(PAUSE);
                continue;
            }
            let outcome = self.round(&own).and_then(|()| match self.board.checks() {
                true => self.check(),
                false => Ok(()),
            });
            if let Err(error) = outcome {
                let trouble = error.to_string();
                own.keys().for_each(|partition| self.note_trouble(partition, &trouble));
                self.old.client.reset();
                self.new.client.reset();
                self.old.leaders.invalidate();
                self.new.leaders.invalidate();
            }
            if self.old.leaders.is_stale() || self.new.leaders.is_stale() {
                sleep(PAUSE);
            }
        }
    }

    fn note_trouble(&self, partition: &TopicPartition, trouble: &str) {
        self.board.update(partition, |copying| copying.note_trouble(trouble.to_owned()));
    }

    fn end(&self, partition: &TopicPartition, ended: Ended) {
        self.board.update(partition, |copying| copying.ended = Some(ended));
    }

    /// Stops copying a partition that differs from its source at `first..=last`, and records that in the
    /// target cluster.
    fn diverge(&mut self, partition: &TopicPartition, copying: &Copying, (first, last): (i64, i64)) {
        let (topic, mismatch) = (&partition.topic, Mismatch { partition: partition.partition, first, last });
        let ended = match mismatch::record(&mut self.new.client, topic, &copying.source, mismatch) {
            // Retention and compaction apply to a switched topic.
            Ok(Mark::None) => Ended::Switched,
            Ok(_) => Ended::Diverged(mismatch.message(topic)),
            Err(error) => Ended::Diverged(format!(
                "{}. The mismatch could not be recorded: {error}",
                mismatch.message(topic)
            )),
        };
        self.end(partition, ended);
    }

    /// Stops copying a topic's partitions if it is no longer marked as a valid copy of `source_id`. Returns
    /// whether they were stopped.
    fn end_if_unmarked(&mut self, topic: &str, source: &str) -> Result<bool, ClientError> {
        let ended = match Mark::read(&mut self.new.client, topic, source)? {
            Mark::Copy => return Ok(false),
            Mark::None => Ended::Switched,
            Mark::Diverged(mismatch) => Ended::Diverged(mismatch.message(topic)),
            Mark::Other(other) => Ended::Failed(format!("the target topic is now a copy of {other}")),
        };
        let own = self.board.of(self.number);
        own.keys()
            .filter(|partition| partition.topic == topic)
            .for_each(|partition| self.end(partition, ended.clone()));
        Ok(true)
    }

    /// Fetches once from each source leader and appends the batches to the target, or probes the target if
    /// that is due.
    fn round(&mut self, own: &Partitions) -> Result<(), ClientError> {
        let mut names: Vec<&str> = own.keys().map(|partition| partition.topic.as_str()).collect();
        names.dedup();
        self.old.client.refresh_leaders(&mut self.old.leaders, &names)?;
        self.new.client.refresh_leaders(&mut self.new.leaders, &names)?;
        if self.fail_recreated(own) || self.fail_denied(own) {
            return Ok(());
        }
        // Probe idle partitions periodically too, to detect that they are no longer copies.
        let is_time = self.asked.is_none_or(|asked| asked.elapsed() >= QUESTIONS);
        let is_asked = |copying: &Copying| copying.copied.is_none() || is_time;
        let questions = own.iter().filter(|(_, copying)| is_asked(copying));
        let questions = questions.map(|(partition, copying)| piece(partition, copying, Converted::default()));
        let questions: Vec<CopyBatches> = questions.collect();
        if !questions.is_empty() {
            self.asked = Some(Instant::now());
            return self.send(questions);
        }
        self.rounds += 1;
        // Rotate the order, so that the first partitions do not fill every response.
        let turned = own.iter().cycle().skip(self.rounds % own.len()).take(own.len());
        let positions = turned.map(|(partition, copying)| (partition.clone(), copying.position()));
        let options = FetchOptions {
            limits: fetch_limits(self.board, own),
            multi_leader_max_wait_ms: MAX_WAIT_AMONG_LEADERS_MS,
            isolation_level: READ_COMMITTED,
        };
        let mut round = FetchRound::new(&mut self.old.leaders, positions, options);
        for partition in round.offline() {
            self.note_trouble(partition, "no leader in the source cluster");
        }
        while !round.is_done() {
            let pieces = self.read(own, &mut round)?;
            self.send(pieces)?;
        }
        self.read_alone(own)
    }

    /// Stops copying partitions whose source topic was recreated, so that no copy mixes two topics. Returns
    /// whether there were any.
    fn fail_recreated(&self, own: &Partitions) -> bool {
        let mut found = false;
        for (partition, copying) in own {
            let current = self.old.leaders.topics().get(&partition.topic);
            if current.is_some_and(|current| is_recreated(copying.topic_id, current)) {
                self.end(partition, Ended::Diverged(recreated_text(&partition.topic)));
                found = true;
            }
        }
        found
    }

    /// Stops copying topics that the target cluster denies, which would otherwise look leaderless. Returns
    /// whether there were any.
    fn fail_denied(&mut self, own: &Partitions) -> bool {
        let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let mut denied: Vec<_> = own
            .keys()
            .map(|partition| &partition.topic)
            .filter(|name| !self.new.leaders.topics().contains_key(*name))
            .cloned()
            .collect();
        denied.dedup();
        denied
            .retain(|name| self.new.client.topic(name, false).is_err_and(|error| error.code() == Some(code)));
        let is_denied = |partition: &&TopicPartition| denied.contains(&partition.topic);
        for partition in own.keys().filter(is_denied) {
            let problem = format!(
                "cannot write to the target cluster: {}; copied ACLs also apply to this tool's user",
                code_text(code, None)
            );
            self.end(partition, Ended::Failed(problem));
        }
        !denied.is_empty()
    }

    /// Fetches from the next source leader, and converts the response into appends for the target.
    fn read(&mut self, own: &Partitions, round: &mut FetchRound) -> Result<Vec<CopyBatches>, ClientError> {
        let mut pieces = Vec::new();
        let (mut gone, mut replaced) = (Vec::new(), Vec::new());
        let (board, empty) = (self.board, &mut self.empty);
        self.old.client.fetch_next(&mut self.old.leaders, round, |partition, data| {
            let Some(copying) = own.get(partition) else { return };
            match ErrorCode(data.error_code) {
                ErrorCode::NONE => {}
                ErrorCode::OFFSET_OUT_OF_RANGE => return gone.push(partition.clone()),
                code => {
                    let trouble = format!("cannot fetch from the source cluster: {}", code_text(code, None));
                    return board.update(partition, |copying| copying.note_trouble(trouble));
                }
            }
            let (start, stable) = (data.log_start_offset.max(copying.start), data.last_stable_offset);
            board.update(partition, |copying| copying.looked(start, stable, data.high_watermark));
            match converted(copying, data) {
                Err(NotCopied::Amid { end, base_offset }) => {
                    replaced.push((partition.clone(), (base_offset, end - 1)))
                }
                Err(problem) => {
                    board.update(partition, |copying| {
                        copying.ended = Some(Ended::Failed(problem.to_string()))
                    });
                }
                Ok(converted)
                    if converted.bytes.is_empty() && start.min(converted.end) <= copying.told_start =>
                {
                    let count = empty.entry(partition.clone()).or_default();
                    *count = if copying.position() < stable { *count + 1 } else { 0 };
                }
                Ok(converted) => {
                    empty.remove(partition);
                    pieces.push(piece(partition, &Copying { start, ..copying.clone() }, converted));
                }
            }
        })?;
        for (partition, offsets) in replaced {
            self.diverge(&partition, &own[&partition], offsets);
        }
        self.look_for_start(own, &gone)?;
        Ok(pieces)
    }

    /// Fetches one partition that keeps returning no records, in a separate request. If that is empty too and
    /// the topic is compacted, compaction has removed the remaining records.
    fn read_alone(&mut self, own: &Partitions) -> Result<(), ClientError> {
        let stuck = self.empty.iter().find(|(_, count)| **count >= EMPTY_RESPONSES_MAX);
        let Some(partition) = stuck.map(|(partition, _)| partition.clone()) else { return Ok(()) };
        self.empty.remove(&partition);
        let Some(copying) = own.get(&partition) else { return Ok(()) };
        let fetched = self.old.fetch(&partition, copying.position(), FETCH, READ_COMMITTED)?;
        let empty = fetched.filter(|fetched| fetched.records.is_empty());
        match empty.map(|fetched| fetched.last_stable_offset) {
            // A slow read from tiered storage is empty too.
            Some(stable) if stable > copying.position() && !self.board.is_compacted(&partition.topic) => {
                let trouble = format!(
                    "the source cluster returns no records at offset {} of {partition}",
                    copying.position()
                );
                self.note_trouble(&partition, &trouble);
                Ok(())
            }
            Some(stable) if stable > copying.position() => {
                let copied = copying.copied.unwrap_or(0);
                let mut converted = Converted { end: stable, ..Converted::default() };
                protocol::records::fill_gap(copied, stable, &mut converted.bytes);
                self.send(vec![piece(&partition, copying, converted)])
            }
            _ => Ok(()),
        }
    }

    /// Refreshes the log start offsets after OFFSET_OUT_OF_RANGE, and detects a source that is now shorter
    /// than its copy.
    fn look_for_start(&mut self, own: &Partitions, gone: &[TopicPartition]) -> Result<(), ClientError> {
        if gone.is_empty() {
            return Ok(());
        }
        let topics = self.old.leaders.topics().values();
        let starts = self.old.client.offsets(topics.clone(), gone, OffsetSpec::Earliest)?;
        let ends = self.old.client.offsets(topics, gone, OffsetSpec::Latest)?;
        for partition in gone {
            let (Some(start), Some(end)) = (starts.get(partition), ends.get(partition)) else { continue };
            let copying = &own[partition];
            if let Some(copied) = copying.copied.filter(|copied| copied > end) {
                self.diverge(partition, copying, (*end, copied - 1));
            }
            // The source may also have been truncated, and have grown since the fetch.
            self.board.update(partition, |copying| {
                (copying.start, copying.unconfirmed_since) =
                    (copying.start.max(*start), Some(Instant::now()));
            });
        }
        Ok(())
    }

    /// Sends the appends to the target's leaders and records the results.
    fn send(&mut self, pieces: Vec<CopyBatches>) -> Result<(), ClientError> {
        let sent: BTreeMap<TopicPartition, (usize, i64)> = pieces
            .iter()
            .map(|piece| (piece.partition.clone(), (piece.records.len(), piece.log_start_offset)))
            .collect();
        let mut rejected = BTreeSet::new();
        self.new.client.copy_batches(&mut self.new.leaders, pieces, |partition, result| match result {
            Some(result) if result.code == ErrorCode::POLICY_VIOLATION => {
                rejected.insert(partition.topic.clone());
            }
            Some(result) => record_result(
                self.board,
                partition,
                sent.get(partition).copied().unwrap_or_default(),
                &result,
            ),
            None => self.board.update(partition, |copying| {
                copying.trouble = Some("no leader in the target cluster".to_owned());
            }),
        })?;
        for topic in rejected {
            let own = self.board.of(self.number);
            let Some((_, copying)) = own.iter().find(|(partition, _)| partition.topic == topic) else {
                continue;
            };
            if !self.end_if_unmarked(&topic, &copying.source)? {
                // One of the two brokers has not seen the latest config yet.
                self.new.leaders.invalidate();
            }
        }
        Ok(())
    }

    /// Verifies the partitions round-robin, one step each, so that one that always gets more records does not
    /// starve the others.
    fn check(&mut self) -> Result<(), ClientError> {
        let (own, began) = (self.board.of(self.number), Instant::now());
        let next = own.keys().position(|partition| Some(partition) > self.last_checked.as_ref()).unwrap_or(0);
        let in_turn = own.iter().cycle().skip(next).take(own.len());
        for (partition, copying) in
            in_turn.filter(|(_, copying)| copying.copied.is_some() && !copying.is_verified())
        {
            self.last_checked = Some(partition.clone());
            self.check_one(partition, copying)?;
            if began.elapsed() >= CHECK_SLICE {
                break;
            }
        }
        Ok(())
    }

    fn check_one(&mut self, partition: &TopicPartition, copying: &Copying) -> Result<(), ClientError> {
        let is_compacted = self.board.is_compacted(&partition.topic);
        let scope = Scope { partition, offsets: copying.offsets_to_check(), is_compacted };
        let mut verification = copying.verification.clone();
        let result = verification.step(&mut self.old, &mut self.new, &scope);
        match &result {
            Ok(findings) => {
                self.count(partition, findings);
                if let Some((first, last)) = findings.different.first().zip(findings.different.last()) {
                    self.diverge(partition, copying, (first.0, last.0));
                }
            }
            Err(VerifyError::Client(_)) => {}
            Err(error @ VerifyError::Unavailable { .. }) => {
                if verification.is_stalled() {
                    self.note_trouble(partition, &error.to_string());
                }
                self.old.leaders.invalidate();
            }
            Err(error) => {
                if !self.end_if_unmarked(&partition.topic, &copying.source)? {
                    self.end(partition, Ended::Failed(error.to_string()));
                }
            }
        }
        // Update the progress last, so that a partition with a mismatch never counts as verified.
        self.board.update(partition, |now| {
            now.verification = verification;
            if result.is_ok() && now.unconfirmed_since == copying.unconfirmed_since {
                now.unconfirmed_since = None;
            }
        });
        match result {
            Err(VerifyError::Client(error)) => Err(error),
            _ => Ok(()),
        }
    }

    fn count(&self, partition: &TopicPartition, findings: &Findings) {
        let mut counts = self.board.counts();
        counts.same += findings.same;
        counts.different += findings.different.len() as u64;
        let room = DIFFERENCES_MAX.saturating_sub(counts.differences.len());
        let described = findings
            .different
            .iter()
            .map(|(offset, what)| format!("{partition}: the record at offset {offset} {what}"));
        counts.differences.extend(described.take(room));
    }
}

/// A fetch waits for new records unless the worker has records left to copy or to compare.
fn fetch_limits(board: &Board, own: &Partitions) -> FetchLimits {
    let has_work = |copying: &Copying| !copying.is_caught_up() || (board.checks() && !copying.is_verified());
    if own.values().any(has_work) { FetchLimits { max_wait_ms: 0, ..FETCH } } else { FETCH }
}

/// Records the target's response to `bytes` of batches that were sent with the log start offset `start`.
fn record_result(
    board: &Board,
    partition: &TopicPartition,
    (bytes, start): (usize, i64),
    result: &CopyResult,
) {
    let error = || {
        format!("cannot write to the target cluster: {}", code_text(result.code, result.message.as_deref()))
    };
    match result.code {
        ErrorCode::NONE => {
            board.counts().bytes += bytes as u64;
            if bytes > 0 {
                board.note_deleted_before(partition, start);
            }
            board.found(partition, result.log_end_offset.unwrap_or(0));
            board.update(partition, |copying| {
                copying.told_start = copying.told_start.max(start);
                copying.trouble = None;
            });
        }
        // Another process is copying too, or a response was lost: resume at the target's log end offset.
        ErrorCode::OFFSET_OUT_OF_RANGE if result.log_end_offset.is_some() => {
            board.update(partition, |copying| copying.copied = result.log_end_offset);
        }
        _ if result.is_retriable() => board.update(partition, |copying| {
            copying.last_copied = copying.confirmed_end();
            copying.copied = None;
            copying.trouble = Some(error());
        }),
        _ => board.update(partition, |copying| copying.ended = Some(Ended::Failed(error()))),
    }
}

fn piece(partition: &TopicPartition, copying: &Copying, converted: Converted) -> CopyBatches {
    CopyBatches {
        partition: partition.clone(),
        source: copying.source.clone(),
        // The target's log start offset cannot exceed its log end offset.
        log_start_offset: copying.start.min(converted.end),
        records: converted.bytes,
    }
}

/// Converts a partition's fetch response into batches for the target.
fn converted(copying: &Copying, data: &PartitionData<'_>) -> Result<Converted, NotCopied> {
    let records = data.records.as_ref().map(|records| records.contiguous()).unwrap_or_default();
    let aborted = AbortedTransactions::of(data.aborted_transactions.as_deref());
    let (copied, position) = (copying.copied.unwrap_or(0), copying.position());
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

    use super::super::follow::Telling;
    use super::*;

    /// A tracker with one partition, whose source has the offsets `start..end`.
    fn board(start: i64, end: i64) -> (Board, TopicPartition) {
        let (board, partition) = (Board::default(), TopicPartition::new("t", 0));
        board.add([(partition.clone(), Copying::new(String::new(), Uuid::nil(), (start, end, end), 0))], 1);
        (board, partition)
    }

    #[test]
    fn a_fetch_waits_once_everything_is_copied_and_compared() {
        let (board, partition) = board(0, 10);
        let waits = || fetch_limits(&board, &board.of(0)).max_wait_ms > 0;
        board.found(&partition, 5);
        assert!(!waits(), "records are left to copy");
        board.found(&partition, 10);
        assert!(waits());
        board.begin_checks();
        assert!(!waits(), "records are left to compare");
        board.update(&partition, |copying| copying.verification.checked = 10);
        assert!(!waits(), "the source has not confirmed the checkpoint");
        board.update(&partition, |copying| copying.unconfirmed_since = None);
        assert!(waits());
    }

    #[test]
    fn records_that_were_deleted_before_they_were_copied_are_reported_once() {
        let (board, partition) = board(3, 20);
        let warnings = |code, sent, log_end_offset| {
            let result = CopyResult { code, message: None, log_end_offset: Some(log_end_offset) };
            record_result(&board, &partition, sent, &result);
            let mut out = Vec::new();
            Telling::new(&mut out, false).warn_of_deleted(&board).expect("written");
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
