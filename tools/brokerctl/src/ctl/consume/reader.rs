//! Fetches from the leaders of partitions and prints what comes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use protocol::client::isolation::AbortedTransactions;
use protocol::error::ErrorCode;
use protocol::messages::fetch::PartitionData;
use protocol::records::{RecordIter, decompress, iter_batches};

use super::ConsumeArgs;
use super::leaders::Search;
use super::printer::Printer;
use crate::client::{Client, FetchLimits, Topic, TopicPartition, check};
use crate::ctl::CtlError;
use crate::ctl::progress::Progress;

/// Largest part of one partition in an answer; a batch that is larger comes all the same (KIP-74).
const PARTITION_MAX_BYTES: i32 = 1 << 20;
const MAX_BYTES: i32 = 32 << 20;
/// How long the broker waits for data when there is none.
const MAX_WAIT_MS: i32 = 500;
/// With several leaders, none may keep the others waiting for long.
const MAX_WAIT_AMONG_LEADERS_MS: i32 = 20;
const MOST_DECOMPRESSED_BYTES: usize = 1 << 30;

/// Where a partition is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The next offset.
    pub next: i64,
    /// Where reading stops, unless it follows.
    pub end: i64,
}

/// Partitions that are being read.
pub struct Reader<'a> {
    /// What was asked for.
    pub args: &'a ConsumeArgs,
    printer: Printer<'a>,
    /// The topics that are read.
    pub topics: BTreeMap<String, Topic>,
    /// Where each partition is read.
    pub positions: BTreeMap<TopicPartition, Position>,
    /// Partitions that cannot be read yet.
    pub search: Search,
    left: Option<u64>,
    /// Offsets between the beginnings and the ends of all partitions.
    pub offsets_in_all: i64,
    progress: Progress,
}

impl<'a> Reader<'a> {
    /// A reader of no partitions of these topics yet.
    pub fn new(args: &'a ConsumeArgs, printer: Printer<'a>, topics: BTreeMap<String, Topic>) -> Reader<'a> {
        Reader {
            args,
            printer,
            topics,
            positions: BTreeMap::new(),
            search: Search::new(),
            left: args.count,
            offsets_in_all: 0,
            progress: Progress::new(!std::io::IsTerminal::is_terminal(&std::io::stdout())),
        }
    }

    /// Reads a partition too: from `next` on, or from where the options say.
    pub fn begin(&mut self, partition: TopicPartition, next: Option<i64>) {
        self.search.waiting.insert(partition, next);
    }

    /// The partitions that are read or will be.
    pub fn partitions(&self) -> BTreeSet<TopicPartition> {
        self.positions.keys().chain(self.search.waiting.keys()).cloned().collect()
    }

    /// Reads only those of `partitions` any more.
    pub fn keep(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.positions.retain(|partition, _| partitions.contains(partition));
        self.search.waiting.retain(|partition, _| partitions.contains(partition));
    }

    /// Whether as many records have been printed as wanted.
    pub fn is_sated(&self) -> bool {
        self.left == Some(0)
    }

    /// Whether nothing more is to be read.
    pub fn is_finished(&self) -> bool {
        let is_read = !self.positions.values().any(|position| self.is_unread(position));
        self.is_sated() || (is_read && self.search.waiting.is_empty() && !self.args.follow)
    }

    /// Whether a partition has something to give, now or later.
    pub fn is_unread(&self, position: &Position) -> bool {
        self.args.follow || position.next < position.end
    }

    /// Asks each leader once for the partitions that are not read to their ends, prints what comes, and flushes it.
    pub fn round(&mut self, client: &mut Client, out: &mut dyn Write) -> Result<(), CtlError> {
        let mut failure = self.place(client)?;
        let groups = self.by_leader();
        let max_wait_ms = if groups.len() > 1 { MAX_WAIT_AMONG_LEADERS_MS } else { MAX_WAIT_MS };
        let is_idle = groups.is_empty();
        for (leader, partitions) in groups {
            match self.fetch(client, leader, &partitions, max_wait_ms, out) {
                Err(CtlError::Client(error)) if error.is_retriable() => failure = Some(error),
                outcome => outcome?,
            }
            if self.is_sated() {
                break;
            }
        }
        out.flush().map_err(CtlError::stdout)?;
        self.progress.draw();
        if self.is_finished() { Ok(()) } else { self.look_for_leaders(client, failure, is_idle) }
    }

    /// The partitions that still have something to give, by leader; without those that have none.
    fn by_leader(&self) -> BTreeMap<i32, Vec<TopicPartition>> {
        let mut groups: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for (partition, _) in self.positions.iter().filter(|(_, position)| self.is_unread(position)) {
            if let Some(leader) = self.leader(partition) {
                groups.entry(leader).or_default().push(partition.clone());
            }
        }
        groups
    }

    fn fetch(
        &mut self,
        client: &mut Client,
        leader: i32,
        partitions: &[TopicPartition],
        max_wait_ms: i32,
        out: &mut dyn Write,
    ) -> Result<(), CtlError> {
        let positions: Vec<_> =
            partitions.iter().map(|partition| (partition.clone(), self.positions[partition].next)).collect();
        let limits =
            FetchLimits { partition_max_bytes: PARTITION_MAX_BYTES, max_bytes: MAX_BYTES, max_wait_ms };
        let mut out_of_range = Vec::new();
        let mut printed = Ok(());
        // Moved out for the call, because the callback borrows all of `self`.
        let topics = std::mem::take(&mut self.topics);
        let fetched = client.fetch(
            leader,
            &topics,
            &positions,
            limits,
            self.args.isolation.level(),
            |partition, data| {
                let Some(Position { next, .. }) = self.positions.get(partition).copied() else { return };
                // Retention may have deleted the records at a group's committed offset.
                if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE && self.args.group.is_some() {
                    out_of_range.push(partition.clone());
                } else if printed.is_ok() {
                    printed =
                        check(|| format!("fetching {partition} at offset {next}"), data.error_code, None)
                            .map_err(CtlError::from)
                            .and_then(|()| self.print(partition, data, out));
                }
            },
        );
        self.topics = topics;
        fetched?;
        printed?;
        self.reset(client, &out_of_range)
    }

    /// Goes on elsewhere in partitions whose records are gone.
    fn reset(&mut self, client: &mut Client, gone: &[TopicPartition]) -> Result<(), CtlError> {
        if gone.is_empty() {
            return Ok(());
        }
        let latest = client.offsets(self.topics.values(), gone, self.args.isolation.end())?;
        for (partition, offset) in self.args.from.resolve(client, self.topics.values(), gone, &latest)? {
            if let Some(position) = self.positions.get_mut(&partition) {
                eprintln!(
                    "brokerctl: offset {} of {partition} is out of range; resuming at offset {offset}",
                    position.next
                );
                position.next = offset;
            }
        }
        Ok(())
    }

    fn print(
        &mut self,
        partition: &TopicPartition,
        data: &PartitionData<'_>,
        out: &mut dyn Write,
    ) -> Result<(), CtlError> {
        let Some(Position { mut next, end }) = self.positions.get(partition).copied() else {
            return Ok(());
        };
        let bytes = data.records.as_ref().map(|records| records.contiguous()).unwrap_or_default();
        let damaged = |error| {
            CtlError::Data(format!(
                "{partition}: invalid record batch: {error}; inspect the broker's files with 'brokerctl log dump'"
            ))
        };
        let mut aborted = AbortedTransactions::of(data.aborted_transactions.as_deref());
        let outcome = (|| {
            for batch in iter_batches(&bytes).tolerate_cut_tail() {
                let batch = batch.map_err(damaged)?;
                batch.check_crc().map_err(damaged)?;
                if !aborted.has(&batch) && !batch.is_control() {
                    let payload = decompress(&batch, MOST_DECOMPRESSED_BYTES).map_err(damaged)?;
                    for record in RecordIter::new(&batch, &payload) {
                        let record = record.map_err(damaged)?;
                        if record.offset < next {
                            continue;
                        }
                        if !self.args.follow && record.offset >= end {
                            // Compaction leaves gaps: nothing has to lie right before the end.
                            next = end;
                            return Ok(());
                        }
                        if self.is_sated() {
                            return Ok(());
                        }
                        self.printer.print(partition, &record, out)?;
                        self.left = self.left.map(|left| left - 1);
                        self.progress.add(1, record.size as u64);
                        next = record.offset + 1;
                    }
                }
                next = next.max(batch.next_offset());
            }
            Ok(())
        })();
        if let Some(position) = self.positions.get_mut(partition) {
            position.next = next;
        }
        outcome
    }

    /// Says how much of all has been read, when that is known.
    pub fn show_share(&mut self) {
        let all = self.offsets_in_all;
        let left: i64 = self.positions.values().map(|position| (position.end - position.next).max(0)).sum();
        self.progress.set_share((all - left).max(0) as u64, all.max(0) as u64);
    }
}
