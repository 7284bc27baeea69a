//! One worker: fetches its partitions from the source cluster and appends the batches to their copies, until it is stopped.
//!
//! The client routes the requests and tracks stale leaders. The worker does not use the client's `Consumer`, because it copies
//! batches without decoding them, takes its fetch offsets from the target's log end offsets, and retries failed requests to
//! either cluster indefinitely.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::client::isolation::{AbortedTransactions, READ_COMMITTED};
use protocol::error::ErrorCode;
use protocol::messages::fetch::PartitionData;

use super::batches::{Converted, convert};
use super::board::{Board, Copying, Ended};
use super::compare::{Answers, compare};
use super::sides::Side;
use crate::client::{
    Client, ClientError, CopyBatches, CopyResult, FetchLimits, FetchOptions, FetchRound, LeaderCache,
    OffsetSpec, TopicPartition, code_text, is_recreated,
};

const FETCH: FetchLimits =
    FetchLimits { partition_max_bytes: 4 << 20, max_bytes: 16 << 20, max_wait_ms: 500 };
/// With several leaders, none may keep the others waiting for long.
const MAX_WAIT_AMONG_LEADERS_MS: i32 = 50;
/// After a failure, and while there is nothing to do.
const PAUSE: Duration = Duration::from_millis(200);
/// Between two questions where a copy ends.
const QUESTIONS: Duration = Duration::from_secs(2);
/// After so many empty answers in a row where something should be, a partition is asked for alone.
const EMPTY_ANSWERS_MAX: u32 = 5;
/// Differences that are told one by one.
const DIFFERENCES_MAX: usize = 20;

type Partitions = BTreeMap<TopicPartition, Copying>;

/// A worker.
pub struct Worker<'a> {
    number: usize,
    board: &'a Board,
    old: Client,
    new: Client,
    old_leaders: LeaderCache,
    new_leaders: LeaderCache,
    rounds: usize,
    asked: Option<Instant>,
    /// Answers without a batch, in a row, although there should be some.
    empty: BTreeMap<TopicPartition, u32>,
}

impl<'a> Worker<'a> {
    /// The worker with this number.
    pub fn new(number: usize, board: &'a Board, old: &Side, new: &Side) -> Worker<'a> {
        Worker {
            number,
            board,
            old: old.client(),
            new: new.client(),
            old_leaders: LeaderCache::default(),
            new_leaders: LeaderCache::default(),
            rounds: 0,
            asked: None,
            empty: BTreeMap::new(),
        }
    }

    /// Copies until the board says stop.
    pub fn run(mut self) {
        while !self.board.is_stopped() {
            let own = self.board.of(self.number);
            if own.is_empty() {
                sleep(PAUSE);
                continue;
            }
            let outcome = self.round(&own).and_then(|()| match self.board.checks() {
                true => self.check_one(),
                false => Ok(()),
            });
            if let Err(error) = outcome {
                let trouble = error.to_string();
                own.keys().for_each(|partition| self.note_trouble(partition, &trouble));
                self.old.reset();
                self.new.reset();
                self.old_leaders.invalidate();
                self.new_leaders.invalidate();
            }
            if self.old_leaders.is_stale() || self.new_leaders.is_stale() {
                sleep(PAUSE);
            }
        }
    }

    fn note_trouble(&self, partition: &TopicPartition, trouble: &str) {
        self.board.update(partition, |copying| copying.trouble = Some(trouble.to_owned()));
    }

    fn end(&self, partition: &TopicPartition, ended: Ended) {
        self.board.update(partition, |copying| copying.ended = Some(ended));
    }

    /// Asks each leader once for the partitions that it leads, and copies what comes.
    fn round(&mut self, own: &Partitions) -> Result<(), ClientError> {
        let mut names: Vec<&str> = own.keys().map(|partition| partition.topic.as_str()).collect();
        names.dedup();
        self.old.refresh_leaders(&mut self.old_leaders, &names)?;
        self.new.refresh_leaders(&mut self.new_leaders, &names)?;
        if self.fail_recreated(own) || self.fail_denied(own) {
            return Ok(());
        }
        // Now and then also for copies that do not grow: whether they are copies still.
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
        // Otherwise those that come first would fill all answers.
        let turned = own.iter().cycle().skip(self.rounds % own.len()).take(own.len());
        let positions = turned.map(|(partition, copying)| (partition.clone(), copying.position()));
        let options = FetchOptions {
            limits: fetch_limits(self.board, own),
            multi_leader_max_wait_ms: MAX_WAIT_AMONG_LEADERS_MS,
            isolation_level: READ_COMMITTED,
        };
        let mut round = FetchRound::new(&mut self.old_leaders, positions, options);
        for partition in round.offline() {
            self.note_trouble(partition, "no leader in the source cluster");
        }
        while !round.is_done() {
            let pieces = self.read(own, &mut round)?;
            self.send(pieces)?;
        }
        self.read_alone(own)
    }

    /// Stops copying partitions whose source topic was recreated, so that no copy mixes two topics. Returns whether there were any.
    fn fail_recreated(&self, own: &Partitions) -> bool {
        let mut found = false;
        for (partition, copying) in own {
            let current = self.old_leaders.topics().get(&partition.topic);
            if current.is_some_and(|current| is_recreated(copying.topic_id, current)) {
                let problem =
                    "the topic was recreated in the source cluster; delete its copy, and migrate it again";
                self.end(partition, Ended::Failed(problem.to_owned()));
                found = true;
            }
        }
        found
    }

    /// Stops copying topics that the target cluster denies, which would otherwise look leaderless. Returns whether there were any.
    fn fail_denied(&mut self, own: &Partitions) -> bool {
        let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let mut denied: Vec<_> = own
            .keys()
            .map(|partition| &partition.topic)
            .filter(|name| !self.new_leaders.topics().contains_key(*name))
            .cloned()
            .collect();
        denied.dedup();
        denied.retain(|name| self.new.topic(name, false).is_err_and(|error| error.code() == Some(code)));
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

    /// Reads partitions and makes of the answers what their copies get.
    fn read(&mut self, own: &Partitions, round: &mut FetchRound) -> Result<Vec<CopyBatches>, ClientError> {
        let mut pieces = Vec::new();
        let mut gone = Vec::new();
        let (board, empty) = (self.board, &mut self.empty);
        self.old.fetch_next(&mut self.old_leaders, round, |partition, data| {
            let Some(copying) = own.get(partition) else { return };
            match ErrorCode(data.error_code) {
                ErrorCode::NONE => {}
                ErrorCode::OFFSET_OUT_OF_RANGE => return gone.push(partition.clone()),
                code => {
                    let trouble = format!("cannot fetch from the source cluster: {}", code_text(code, None));
                    return board.update(partition, |copying| copying.trouble = Some(trouble));
                }
            }
            let (start, stable) = (data.log_start_offset.max(copying.start), data.last_stable_offset);
            board.update(partition, |copying| copying.looked(start, stable, data.high_watermark));
            match converted(copying, data) {
                Err(problem) => {
                    board.update(partition, |copying| copying.ended = Some(Ended::Failed(problem)));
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
        self.look_for_start(own, &gone)?;
        Ok(pieces)
    }

    /// A partition that gives nothing although it should is read by itself. If it then has nothing, nothing is left in it of what it had there.
    fn read_alone(&mut self, own: &Partitions) -> Result<(), ClientError> {
        let stuck = self.empty.iter().find(|(_, count)| **count >= EMPTY_ANSWERS_MAX);
        let Some(partition) = stuck.map(|(partition, _)| partition.clone()) else { return Ok(()) };
        self.empty.remove(&partition);
        let Some(copying) = own.get(&partition) else { return Ok(()) };
        let fetched = self.old.fetch_partition(
            &mut self.old_leaders,
            &partition,
            copying.position(),
            FETCH,
            READ_COMMITTED,
        )?;
        let empty = fetched.filter(|fetched| fetched.records.is_empty() && !fetched.is_throttled);
        match empty.map(|fetched| fetched.last_stable_offset) {
            Some(stable) if stable > copying.position() => {
                let copied = copying.copied.unwrap_or(0);
                let mut converted = Converted { end: stable, ..Converted::default() };
                protocol::records::fill_gap(copied, stable, &mut converted.bytes);
                self.send(vec![piece(&partition, copying, converted)])
            }
            _ => Ok(()),
        }
    }

    /// Finds out where partitions begin whose records have been deleted since.
    fn look_for_start(&mut self, own: &Partitions, gone: &[TopicPartition]) -> Result<(), ClientError> {
        if gone.is_empty() {
            return Ok(());
        }
        let topics = self.old_leaders.topics().values();
        let starts = self.old.offsets(topics.clone(), gone, OffsetSpec::Earliest)?;
        let ends = self.old.offsets(topics, gone, OffsetSpec::Latest)?;
        for partition in gone {
            let (Some(start), Some(end)) = (starts.get(partition), ends.get(partition)) else { continue };
            let position = own.get(partition).map_or(0, Copying::position);
            if position > *end {
                let problem = format!(
                    "the target ends at offset {position} but the source at {end}: the source cluster lost records, or the topic was recreated"
                );
                self.end(partition, Ended::Failed(problem));
            }
            self.board.update(partition, |copying| copying.start = copying.start.max(*start));
        }
        Ok(())
    }

    /// Has pieces appended by the leaders of the copies.
    fn send(&mut self, pieces: Vec<CopyBatches>) -> Result<(), ClientError> {
        let sent: BTreeMap<TopicPartition, (usize, i64)> = pieces
            .iter()
            .map(|piece| (piece.partition.clone(), (piece.records.len(), piece.log_start_offset)))
            .collect();
        self.new.copy_batches(&mut self.new_leaders, pieces, |partition, result| match result {
            Some(result) => record_result(
                self.board,
                partition,
                sent.get(partition).copied().unwrap_or_default(),
                &result,
            ),
            None => self.board.update(partition, |copying| {
                copying.trouble = Some("no leader in the target cluster".to_owned());
            }),
        })
    }

    /// Compares a piece of the partition of which most has not been compared. Any other order would stay with one that always gets more.
    fn check_one(&mut self) -> Result<(), ClientError> {
        let own = self.board.of(self.number);
        let most = own.iter().max_by_key(|(_, copying)| copying.unchecked());
        let Some((partition, copying)) = most.filter(|(_, copying)| copying.unchecked() > 0) else {
            return Ok(());
        };
        let Some(copied) = copying.copied else { return Ok(()) };
        let from = copying.checked.max(copying.start);
        if from >= copied {
            self.board.update(partition, |copying| copying.checked = copied);
            return Ok(());
        }
        let limits = FetchLimits { partition_max_bytes: FETCH.max_bytes, ..FETCH };
        let original =
            self.old.fetch_partition(&mut self.old_leaders, partition, from, limits, READ_COMMITTED)?;
        let copy =
            self.new.fetch_partition(&mut self.new_leaders, partition, from, limits, READ_COMMITTED)?;
        // A leader may have moved, or retention may have passed the offset. The next round of copying finds out.
        let (Some(original), Some(copy)) = (original, copy) else { return Ok(()) };
        if (original.is_throttled || copy.is_throttled)
            && (original.records.is_empty() || copy.records.is_empty())
        {
            // Over a quota answers are empty.
            return Ok(());
        }
        let is_compacted = self.board.is_compacted(&partition.topic);
        let answers = Answers { original: &original.records, aborted: original.aborted, copy: &copy.records };
        match compare(answers, from, copied) {
            Ok(compared) => {
                let mut counts = self.board.counts();
                counts.same += compared.same;
                let extra = if is_compacted { &[][..] } else { &compared.extra[..] };
                let wrong = compared
                    .wrong
                    .iter()
                    .map(|offset| (offset, "is missing or different in the target cluster"));
                let extra = extra.iter().map(|offset| (offset, "exists only in the target cluster"));
                for (offset, what) in wrong.chain(extra) {
                    counts.different += 1;
                    if counts.differences.len() < DIFFERENCES_MAX {
                        counts.differences.push(format!("{partition}: the record at offset {offset} {what}"));
                    }
                }
                drop(counts);
                self.board.update(partition, |copying| copying.checked = compared.end.max(from));
            }
            Err(error) => {
                self.end(
                    partition,
                    Ended::Failed(format!("cannot verify records from offset {from}: {error}")),
                );
            }
        }
        Ok(())
    }
}

/// A fetch waits for new records unless the worker has records left to copy or to compare.
fn fetch_limits(board: &Board, own: &Partitions) -> FetchLimits {
    let has_work = |copying: &Copying| !copying.is_caught_up() || (board.checks() && copying.unchecked() > 0);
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
        ErrorCode::POLICY_VIOLATION => {
            board.update(partition, |copying| copying.ended = Some(Ended::Switched))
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
        // The copy cannot begin behind its own end.
        log_start_offset: copying.start.min(converted.end),
        records: converted.bytes,
    }
}

/// What the copy gets of an answer.
fn converted(copying: &Copying, data: &PartitionData<'_>) -> Result<Converted, String> {
    let records = data.records.as_ref().map(|records| records.contiguous()).unwrap_or_default();
    let aborted = AbortedTransactions::of(data.aborted_transactions.as_deref());
    let (copied, position) = (copying.copied.unwrap_or(0), copying.position());
    let mut converted = convert(&records, aborted, copied, position).map_err(|error| error.to_string())?;
    if records.is_empty() && position > copied && position >= data.last_stable_offset {
        // All before it has been deleted.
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

    /// A board with one partition, whose source has the offsets `start..end`.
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
        board.update(&partition, |copying| copying.checked = 10);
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
