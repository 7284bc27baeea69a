//! One worker: reads its partitions from their leaders in the old cluster and appends what comes to their copies. It goes on whatever happens to either cluster, until it
//! is told to stop; where it goes on, the copies' ends tell.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::client::isolation::{AbortedTransactions, READ_COMMITTED};
use protocol::error::ErrorCode;
use protocol::messages::fetch::PartitionData;

use super::batches::{Converted, convert};
use super::board::{Board, Copying, Ended};
use super::compare::{Answers, compare};
use super::plan::is_recreated;
use super::sides::Side;
use crate::client::{
    Client, ClientError, CopyBatches, CopyResult, FetchLimits, OffsetSpec, Topic, TopicPartition, code_text,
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
    old_topics: BTreeMap<String, Topic>,
    new_topics: BTreeMap<String, Topic>,
    /// The topics have to be asked for again: somebody else leads, perhaps.
    is_stale: bool,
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
            old_topics: BTreeMap::new(),
            new_topics: BTreeMap::new(),
            is_stale: true,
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
                self.is_stale = true;
            }
            if self.is_stale {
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
        let names = || own.keys().map(|partition| partition.topic.as_str());
        if self.is_stale || names().any(|name| !self.old_topics.contains_key(name)) {
            let mut names: Vec<&str> = names().collect();
            names.dedup();
            self.old_topics = self.old.topics_named(&names)?;
            self.new_topics = self.new.topics_named(&names)?;
            self.is_stale = false;
        }
        if self.fail_recreated(own) {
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
        let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i64)>> = BTreeMap::new();
        for (partition, copying) in turned {
            match leader(&self.old_topics, partition) {
                Some(leader) => {
                    by_leader.entry(leader).or_default().push((partition.clone(), copying.position()));
                }
                None => {
                    self.note_trouble(partition, "no leader in the source cluster");
                    self.is_stale = true;
                }
            }
        }
        let is_among_others = by_leader.len() > 1;
        let is_busy = own.values().any(|copying| !copying.is_caught_up()) || self.board.checks();
        for (leader, wanted) in by_leader {
            let max_wait_ms = match (is_busy, is_among_others) {
                (true, _) => 0,
                (false, true) => MAX_WAIT_AMONG_LEADERS_MS,
                (false, false) => FETCH.max_wait_ms,
            };
            let pieces = self.read(own, leader, &wanted, FetchLimits { max_wait_ms, ..FETCH })?;
            self.send(pieces)?;
        }
        self.read_alone(own)
    }

    /// Stops copying partitions whose source topic was recreated, so that no copy mixes two topics. Returns whether there were any.
    fn fail_recreated(&self, own: &Partitions) -> bool {
        let mut found = false;
        for (partition, copying) in own {
            let current = self.old_topics.get(&partition.topic);
            if current.is_some_and(|current| is_recreated(copying.topic_id, current)) {
                let problem =
                    "the topic was recreated in the source cluster; delete its copy, and migrate it again";
                self.end(partition, Ended::Failed(problem.to_owned()));
                found = true;
            }
        }
        found
    }

    /// Reads partitions and makes of the answers what their copies get.
    fn read(
        &mut self,
        own: &Partitions,
        leader: i32,
        wanted: &[(TopicPartition, i64)],
        size: FetchLimits,
    ) -> Result<Vec<CopyBatches>, ClientError> {
        let mut pieces = Vec::new();
        let mut gone = Vec::new();
        let (board, empty, is_stale) = (self.board, &mut self.empty, &mut self.is_stale);
        self.old.fetch(leader, &self.old_topics, wanted, size, READ_COMMITTED, |partition, data| {
            let Some(copying) = own.get(partition) else { return };
            match ErrorCode(data.error_code) {
                ErrorCode::NONE => {}
                ErrorCode::OFFSET_OUT_OF_RANGE => return gone.push(partition.clone()),
                code => {
                    *is_stale = true;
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
        let (Some(copying), Some(leader)) = (own.get(&partition), leader(&self.old_topics, &partition))
        else {
            return Ok(());
        };
        let wanted = [(partition.clone(), copying.position())];
        let mut stable = None;
        let throttled_ms =
            self.old.fetch(leader, &self.old_topics, &wanted, FETCH, READ_COMMITTED, |_, data| {
                let is_empty = data.records.as_ref().is_none_or(|records| records.is_empty());
                if data.error_code == 0 && is_empty {
                    stable = Some(data.last_stable_offset);
                }
            })?;
        match stable.filter(|_| throttled_ms == 0) {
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
        let topics = self.old_topics.values();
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
        let mut by_leader: BTreeMap<i32, Vec<CopyBatches>> = BTreeMap::new();
        for piece in pieces {
            match leader(&self.new_topics, &piece.partition) {
                Some(leader) => by_leader.entry(leader).or_default().push(piece),
                None => {
                    self.note_trouble(&piece.partition, "no leader in the target cluster");
                    self.is_stale = true;
                }
            }
        }
        for (leader, pieces) in by_leader {
            let sent: BTreeMap<TopicPartition, (usize, i64)> = pieces
                .iter()
                .map(|piece| (piece.partition.clone(), (piece.records.len(), piece.log_start_offset)))
                .collect();
            for (partition, outcome) in self.new.copy_batches(leader, pieces)? {
                let sent = sent.get(&partition).copied().unwrap_or_default();
                self.sent(&partition, sent, outcome);
            }
        }
        Ok(())
    }

    fn sent(&mut self, partition: &TopicPartition, (bytes, start): (usize, i64), outcome: CopyResult) {
        let CopyResult { code, message, log_end_offset } = outcome;
        match code {
            ErrorCode::NONE => {
                self.board.counts().bytes += bytes as u64;
                self.board.found(partition, log_end_offset.unwrap_or(0));
                self.board.update(partition, |copying| {
                    copying.told_start = copying.told_start.max(start);
                    copying.trouble = None;
                });
            }
            // Somebody else copies, too, or an answer was lost: the copy's end tells where to go on.
            ErrorCode::OFFSET_OUT_OF_RANGE if log_end_offset.is_some() => {
                self.board.update(partition, |copying| copying.copied = log_end_offset);
            }
            ErrorCode::POLICY_VIOLATION => self.end(partition, Ended::Switched),
            code if code.is_retriable() || code == ErrorCode::KAFKA_STORAGE_ERROR => {
                let trouble =
                    format!("cannot write to the target cluster: {}", code_text(code, message.as_deref()));
                self.board.update(partition, |copying| {
                    copying.copied = None;
                    copying.trouble = Some(trouble);
                });
                self.is_stale = true;
            }
            code => {
                let problem =
                    format!("cannot write to the target cluster: {}", code_text(code, message.as_deref()));
                self.end(partition, Ended::Failed(problem));
            }
        }
    }

    /// Compares a piece of the partition of which most has not been compared. Any other order would stay with one that always gets more.
    fn check_one(&mut self) -> Result<(), ClientError> {
        let own = self.board.of(self.number);
        let unchecked = |copying: &Copying| copying.copied.map_or(0, |copied| copied - copying.checked);
        let most = own.iter().max_by_key(|(_, copying)| unchecked(copying));
        let Some((partition, copying)) = most.filter(|(_, copying)| unchecked(copying) > 0) else {
            return Ok(());
        };
        let leaders = (leader(&self.old_topics, partition), leader(&self.new_topics, partition));
        let ((Some(old), Some(new)), Some(copied)) = (leaders, copying.copied) else { return Ok(()) };
        let from = copying.checked.max(copying.start);
        if from >= copied {
            self.board.update(partition, |copying| copying.checked = copied);
            return Ok(());
        }
        let wanted = [(partition.clone(), from)];
        let size = FetchLimits { partition_max_bytes: FETCH.max_bytes, ..FETCH };
        let (mut original, mut aborted, mut copy) = (None, AbortedTransactions::default(), None);
        let mut throttled_ms = 0;
        let bytes = |data: &PartitionData<'_>| {
            let records = data.records.as_ref().map(|records| records.contiguous().into_owned());
            (data.error_code == 0).then(|| records.unwrap_or_default())
        };
        throttled_ms += self.old.fetch(old, &self.old_topics, &wanted, size, READ_COMMITTED, |_, data| {
            aborted = AbortedTransactions::of(data.aborted_transactions.as_deref());
            original = bytes(data);
        })?;
        throttled_ms += self
            .new
            .fetch(new, &self.new_topics, &wanted, size, READ_COMMITTED, |_, data| copy = bytes(data))?;
        let (Some(original), Some(copy)) = (original, copy) else {
            // Retention may have passed the place; the next round of copying tells.
            self.is_stale = true;
            return Ok(());
        };
        if throttled_ms > 0 && (original.is_empty() || copy.is_empty()) {
            // Over a quota answers are empty.
            return Ok(());
        }
        let is_compacted = self.board.is_compacted(&partition.topic);
        let answers = Answers { original: &original, aborted, copy: &copy };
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

fn leader(topics: &BTreeMap<String, Topic>, partition: &TopicPartition) -> Option<i32> {
    let found = topics.get(&partition.topic)?.partition(partition.partition)?;
    Some(found.leader).filter(|leader| *leader >= 0)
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
