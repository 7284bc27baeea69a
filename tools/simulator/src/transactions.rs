//! The invariants of transactions: the logs must agree with each other and with the responses that producers
//! received.
//!
//! The state is derived from the batches that replicas expose as committed. Each record identifies its
//! transaction, so that torn and merged transactions are detected.

use std::collections::{BTreeMap, BTreeSet};

use coord::coordinator::CoordinatorRecord;
use coord::group::GroupRecord;
use coord::transaction::state::LAST_EPOCH;
use coord::transaction::{Producer, Transaction, TransactionRecord, TransactionState};
use protocol::client::isolation;
use protocol::messages::fetch;
use protocol::records::{EndTxnMarker, RecordIter};
use storage::{AbortedTransaction, Offset, TopicIdPartition};

use super::shard::StoredBatch;

/// The group id of a transactor is this prefix followed by its number.
pub(crate) const GROUP_PREFIX: &str = "copiers-";

/// The instances of transactors that start together have numbers in one range of this size.
pub(crate) const INSTANCES_PER_GENERATION: u32 = 1_000;

/// Identifies one transaction within a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransactionId {
    /// The client's number among the transactors.
    pub transactor: u32,
    /// The client's instance.
    pub instance: u32,
    /// The transaction's sequence number within the instance.
    pub number: u32,
}

/// The unit of work of a transaction: a range of input offsets. Its output records and its offset commit all
/// carry this value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Work {
    pub transaction: TransactionId,
    /// The first input offset.
    pub from: i64,
    /// The exclusive end of the input range.
    pub to: i64,
}

impl Work {
    /// Encodes the work as a record value or as offset metadata.
    pub(crate) fn encode(&self) -> String {
        let TransactionId { transactor, instance, number } = self.transaction;
        format!("{transactor}/{instance}/{number} {}..{}", self.from, self.to)
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let (id, input) = text.split_once(' ')?;
        let mut numbers = id.split('/').map(|number| number.parse().ok());
        let mut next = || numbers.next().flatten();
        let transaction = TransactionId { transactor: next()?, instance: next()?, number: next()? };
        let (from, to) = input.split_once("..")?;
        Some(Work { transaction, from: from.parse().ok()?, to: to.parse().ok()? })
    }

    /// Decodes the work from a batch's first record. The flag is true if that record is an offset commit.
    pub(crate) fn from_batch(batch: &StoredBatch) -> Option<(Self, bool)> {
        let view = batch.view();
        let record = RecordIter::new(&view, view.payload()).next()?.ok()?;
        let value = record.value?;
        if let Some(work) = std::str::from_utf8(value).ok().and_then(Work::decode) {
            return Some((work, false));
        }
        match GroupRecord::decode(record.key?, Some(value)).ok()? {
            GroupRecord::OffsetCommit(_, Some(offset)) => Some((Work::decode(&offset.metadata)?, true)),
            _ => None,
        }
    }
}

/// A transaction that has records in a partition but no marker yet.
#[derive(Debug)]
struct OpenTransaction {
    start: Offset,
    producer: Producer,
    end: Offset,
    /// `None` while a mirror has copied only batches that compaction has emptied.
    work: Option<Work>,
    /// Whether the transaction commits the group's offset in this partition.
    has_offset: bool,
    batches: Vec<Offset>,
    /// Whether all its records may have been deleted from a copy, whose replicas then forget it.
    may_be_forgotten: bool,
}

#[derive(Debug, Default)]
struct PartitionTransactions {
    /// By producer id.
    open: BTreeMap<i64, OpenTransaction>,
    /// The end offset of each batch, and the last stable offset at that high watermark.
    stable_offsets: Vec<(Offset, Offset)>,
    /// Whether each transactional batch was committed or aborted, by base offset.
    outcomes: BTreeMap<Offset, bool>,
}

#[derive(Debug, Default)]
struct TransactionStatus {
    /// The outcome according to the markers.
    is_committed: Option<bool>,
    /// The outcome that was reported to the producer.
    reported: Option<bool>,
    /// The partitions and base offsets of the acknowledged batches.
    written: Vec<(TopicIdPartition, Offset)>,
}

#[derive(Debug)]
struct TransactorState {
    /// The history of the committed input position, oldest first.
    positions: Vec<i64>,
    /// Other valid positions to continue from, because the transactor may be unaware that its group was
    /// rewound.
    alternative_positions: BTreeSet<i64>,
    /// The log start offsets that the transactor has seen for its input.
    input_starts: BTreeSet<i64>,
    /// The latest producer id and epoch that InitProducerId returned. Earlier ones must not commit any more.
    latest_producer: Option<Producer>,
}

impl Default for TransactorState {
    fn default() -> Self {
        TransactorState {
            positions: vec![0],
            alternative_positions: BTreeSet::new(),
            input_starts: BTreeSet::new(),
            latest_producer: None,
        }
    }
}

impl TransactorState {
    fn position(&self) -> i64 {
        *self.positions.last().expect("the history is never empty")
    }
}

/// The oracle's model of all transactions.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    partitions: BTreeMap<TopicIdPartition, PartitionTransactions>,
    statuses: BTreeMap<TransactionId, TransactionStatus>,
    transactors: BTreeMap<u32, TransactorState>,
    /// The latest state of each transactional id in the committed part of `__transaction_state`.
    states: BTreeMap<String, Transaction>,
    /// With two clusters: the generations of transactors that have run here since this cluster took over.
    local_generations: Option<BTreeSet<u32>>,
}

impl Transactions {
    /// Checks and records the next committed batch of a partition.
    pub(crate) fn on_committed(&mut self, id: TopicIdPartition, batch: &StoredBatch) -> Result<(), String> {
        let view = batch.view();
        let partition = self.partitions.entry(id).or_default();
        let producer = Producer { id: view.producer_id(), epoch: view.producer_epoch() };
        let mut result = Ok(());
        if let Some(marker) = EndTxnMarker::read(&view) {
            if let Some(open) = partition.open.remove(&producer.id) {
                let outcomes = open.batches.iter().map(|offset| (*offset, marker.committed));
                partition.outcomes.extend(outcomes);
                result = self.on_marker(&open, marker);
            }
        } else if view.is_transactional() {
            let (work, has_offset) = match Work::from_batch(batch) {
                Some((work, has_offset)) => (Some(work), has_offset),
                None if self.local_generations.is_some() && view.record_count() == 0 => (None, false),
                None => return Err("a transactional batch of no known transaction".to_owned()),
            };
            let base_offset = batch.span.base_offset;
            // A batch that compaction has emptied does not identify its transaction.
            let is_replaced = |open: &OpenTransaction| {
                open.may_be_forgotten && open.work.zip(work).is_some_and(|(earlier, work)| earlier != work)
            };
            partition.open.retain(|id, open| *id != producer.id || !is_replaced(open));
            let open = partition.open.entry(producer.id).or_insert_with(|| OpenTransaction {
                start: base_offset,
                end: base_offset,
                producer,
                work,
                has_offset,
                batches: Vec::new(),
                may_be_forgotten: false,
            });
            open.batches.push(base_offset);
            open.end = batch.span.end_offset;
            open.has_offset |= has_offset;
            open.may_be_forgotten = false;
            open.work = open.work.or(work);
            if open.producer != producer || work.is_some() && open.work != work {
                result = Err(format!("{work:?} of {producer:?} is merged into {open:?}"));
            }
        } else if !view.has_producer_id() {
            self.apply_offset_commits(id, batch);
        }
        let partition = self.partitions.entry(id).or_default();
        let end = batch.span.end_offset;
        let first_open = partition.open.values().map(|open| open.start).min();
        partition.stable_offsets.push((end, first_open.unwrap_or(end)));
        result
    }

    /// Checks a committed batch of `__transaction_state`.
    pub(crate) fn on_states_committed(&mut self, batch: &StoredBatch) -> Result<(), String> {
        let view = batch.view();
        for record in RecordIter::new(&view, view.payload()).flatten() {
            let record = TransactionRecord::decode(record.key.unwrap_or_default(), record.value);
            let TransactionRecord { transactional_id, transaction } =
                record.map_err(|error| error.to_string())?;
            let Some(current) = transaction else { continue };
            if current.state <= TransactionState::Ongoing && current.producer.epoch > LAST_EPOCH {
                return Err(format!(
                    "{transactional_id} has the epoch that is reserved for markers: {current:?}"
                ));
            }
            // A prepared transaction is prepared again only when the coordinator retires its producer id
            // because a partition is ahead of the coordinator. That requires losing committed data, which
            // must not happen while this check applies.
            if let Some(before) = self.states.insert(transactional_id, current.clone())
                && before.state.prepared_outcome().is_some()
                && current.state.prepared_outcome().is_some()
                && (before.producer.id, before.started_ms) == (current.producer.id, current.started_ms)
            {
                return Err(format!("a transaction is decided twice: {before:?}, then {current:?}"));
            }
        }
        Ok(())
    }

    /// Applies the non-transactional offset commits of transactors' groups in a batch. They override the
    /// offsets of open transactions.
    fn apply_offset_commits(&mut self, id: TopicIdPartition, batch: &StoredBatch) {
        let view = batch.view();
        for record in RecordIter::new(&view, view.payload()).flatten() {
            let Some(Ok(GroupRecord::OffsetCommit(key, value))) =
                record.key.map(|key| GroupRecord::decode(key, record.value))
            else {
                continue;
            };
            let number = key.group.strip_prefix(GROUP_PREFIX).and_then(|number| number.parse().ok());
            // Only a consistent failover removes offsets.
            let Some(number) = number.filter(|_| value.is_some() || self.local_generations.is_some()) else {
                continue;
            };
            let transactor = self.transactors.entry(number).or_default();
            transactor.alternative_positions.insert(transactor.position());
            transactor.positions.push(value.map_or(0, |value| value.offset));
            for open in self.partitions.entry(id).or_default().open.values_mut() {
                if let Some(work) = open.work
                    && work.transaction.transactor == number
                    && std::mem::take(&mut open.has_offset)
                {
                    transactor.alternative_positions.insert(work.to);
                }
            }
        }
    }

    /// Checks a marker that ends a transaction in one of its partitions.
    fn on_marker(&mut self, open: &OpenTransaction, marker: EndTxnMarker) -> Result<(), String> {
        // A restore writes its markers before any producer initializes, even if they are exposed later.
        let (is_committed, is_restored) = (marker.committed, marker.coordinator_epoch == i32::MAX);
        let Some(work @ Work { transaction, from, to }) = open.work else { return Ok(()) };
        if !self.is_local(work) {
            // A failover may tear the transaction. `mirroring::checks` covers the switches that must not.
            let transactor = self.transactors.entry(transaction.transactor).or_default();
            transactor.positions.extend((is_committed && open.has_offset).then_some(to));
            return Ok(());
        }
        let status = self.statuses.entry(transaction).or_default();
        let recorded = *status.is_committed.get_or_insert(is_committed);
        if recorded != is_committed {
            return Err(format!("{work:?} is committed in one partition, and aborted in another"));
        }
        if status.reported.is_some_and(|reported| reported != is_committed) {
            return Err(format!("{work:?} has a different outcome than its producer received"));
        }
        if !is_committed {
            return Ok(());
        }
        let transactor = self.transactors.entry(transaction.transactor).or_default();
        if transactor.latest_producer.is_some_and(|latest_producer| open.producer < latest_producer)
            && !is_restored
        {
            return Err(format!(
                "{work:?} is committed for {:?} after {:?} was initialized",
                open.producer, transactor.latest_producer
            ));
        }
        if open.has_offset {
            let position = transactor.position();
            let skips = from > position && transactor.input_starts.contains(&from);
            if from != position && !skips && !transactor.alternative_positions.contains(&from) {
                return Err(format!("{work:?} is committed, but its input was processed up to {position}"));
            }
            transactor.alternative_positions.clear();
            transactor.positions.push(to);
        }
        Ok(())
    }

    /// Whether a transaction has run in this cluster since it last took over.
    pub(crate) fn is_local(&self, work: Work) -> bool {
        let generation = work.transaction.instance / INSTANCES_PER_GENERATION;
        self.local_generations.as_ref().is_none_or(|generations| generations.contains(&generation))
    }

    /// Starts to check a generation of transactors, which must continue at their groups' offsets.
    pub(crate) fn add_local_generation(&mut self, generation: u32) {
        self.local_generations.get_or_insert_default().insert(generation);
        self.transactors.values_mut().for_each(|transactor| transactor.alternative_positions.clear());
    }

    /// Stops checking this cluster's transactions, because its topics have become copies.
    pub(crate) fn end_local_transactions(&mut self) {
        self.local_generations = Some(BTreeSet::new());
        self.statuses.clear();
    }

    /// Replaces a partition's state with that after `batches`, which were checked before.
    pub(crate) fn rebuild(&mut self, id: TopicIdPartition, batches: &[StoredBatch], log_start: Offset) {
        let mut rebuilt =
            Transactions { local_generations: Some(BTreeSet::new()), ..Transactions::default() };
        batches.iter().for_each(|batch| drop(rebuilt.on_committed(id, batch)));
        self.partitions.insert(id, rebuilt.partitions.remove(&id).unwrap_or_default());
        self.on_copy_trimmed(id, log_start);
    }

    /// Notes that a copy may have deleted its records before `log_start`.
    pub(crate) fn on_copy_trimmed(&mut self, id: TopicIdPartition, log_start: Offset) {
        let open = self.partitions.get_mut(&id).into_iter().flat_map(|partition| partition.open.values_mut());
        open.for_each(|open| open.may_be_forgotten |= open.end <= log_start);
    }

    /// Whether the transactional batch at `offset` was committed, or `None` if it has no marker.
    pub(crate) fn outcome(&self, id: TopicIdPartition, offset: Offset) -> Option<bool> {
        self.partitions.get(&id)?.outcomes.get(&offset).copied()
    }

    /// The start of the first open transaction with records from `from` on.
    pub(crate) fn first_open(&self, id: TopicIdPartition, from: Offset) -> Option<Offset> {
        self.partitions.get(&id)?.open.values().filter(|open| open.end > from).map(|open| open.start).min()
    }

    /// The committed input position of a transactor.
    pub(crate) fn position(&self, transactor: u32) -> i64 {
        self.transactors.get(&transactor).map_or(0, TransactorState::position)
    }

    /// Whether the batch is non-transactional or belongs to a committed transaction.
    pub(crate) fn is_visible(&self, id: TopicIdPartition, batch: &StoredBatch) -> bool {
        !batch.view().is_transactional() || self.outcome(id, batch.span.base_offset) == Some(true)
    }

    /// Copies the input start offsets from the model of the lost cluster to that of the restored one.
    pub(crate) fn inherit_inputs(&mut self, old: &Transactions) {
        for (number, transactor) in &old.transactors {
            self.transactors.entry(*number).or_default().input_starts = transactor.input_starts.clone();
        }
    }

    /// Drops the open transactions whose records are all deleted, because a restore writes no markers for
    /// them.
    pub(crate) fn drop_deleted(&mut self, id: TopicIdPartition, start: Offset) {
        self.partitions.entry(id).or_default().open.retain(|_, open| open.end > start);
    }

    /// The expected last stable offset at this high watermark, or `None` if that is not a batch boundary.
    pub(crate) fn last_stable_offset(&self, id: TopicIdPartition, high_watermark: Offset) -> Option<Offset> {
        let stable_offsets = &self.partitions.get(&id)?.stable_offsets;
        let index = stable_offsets.binary_search_by_key(&high_watermark, |(end, _)| *end).ok()?;
        Some(stable_offsets[index].1)
    }

    /// Checks that a `read_committed` client, given `aborted`, filters exactly the aborted batches and gets
    /// none of an open transaction.
    pub(crate) fn check_delivery(
        &self,
        id: TopicIdPartition,
        batches: &[StoredBatch],
        aborted: &[AbortedTransaction],
    ) -> Result<(), String> {
        let entries = aborted.iter().map(|aborted| fetch::AbortedTransaction {
            producer_id: aborted.producer_id.0,
            first_offset: aborted.first_offset.0,
            ..Default::default()
        });
        let entries: Vec<_> = entries.collect();
        let mut filter = isolation::AbortedTransactions::new(Some(&entries));
        for batch in batches {
            let view = batch.view();
            let is_filtered = filter.is_aborted(&view);
            let is_transactional_data = view.is_transactional() && !view.is_control();
            let outcomes = self.partitions.get(&id).map(|partition| &partition.outcomes);
            let outcome = outcomes.and_then(|outcomes| outcomes.get(&batch.span.base_offset));
            let is_visible = !is_transactional_data || outcome == Some(&true);
            if is_filtered == is_visible || is_transactional_data && outcome.is_none() {
                let verb = if is_filtered { "skips" } else { "delivers" };
                return Err(format!(
                    "a reader {verb} {:?} of producer {}, whose transaction has is_committed = {outcome:?}; the response listed {aborted:?}",
                    batch.span,
                    view.producer_id()
                ));
            }
        }
        Ok(())
    }

    /// Records the producer id and epoch that InitProducerId returned to a transactor.
    pub(crate) fn on_initialized(&mut self, transactor: u32, producer: Producer) {
        let latest_producer = &mut self.transactors.entry(transactor).or_default().latest_producer;
        *latest_producer = (*latest_producer).max(Some(producer));
    }

    /// The current length of a transactor's position history, for [`Transactions::check_position`].
    pub(crate) fn position_history_len(&mut self, transactor: u32) -> usize {
        self.transactors.entry(transactor).or_default().positions.len()
    }

    /// Checks that a fetched input position was current at some time since the request was sent.
    pub(crate) fn check_position(
        &mut self,
        transactor: u32,
        history_len: usize,
        found: i64,
    ) -> Result<(), String> {
        let positions = &self.transactors.entry(transactor).or_default().positions;
        match positions[history_len - 1..].contains(&found) {
            true => Ok(()),
            false => Err(format!(
                "transactor {transactor} fetches {found} as the committed offset; it was {:?} since the request",
                &positions[history_len - 1..]
            )),
        }
    }

    /// Records the log start offset that a transactor has seen for its input.
    pub(crate) fn on_input_start(&mut self, transactor: u32, offset: i64) {
        self.transactors.entry(transactor).or_default().input_starts.insert(offset);
    }

    /// Records an acknowledged batch of a transaction.
    pub(crate) fn on_written(&mut self, transaction: TransactionId, id: TopicIdPartition, offset: Offset) {
        self.statuses.entry(transaction).or_default().written.push((id, offset));
    }

    /// Records the outcome that was reported to a producer, and checks it against the markers.
    pub(crate) fn on_outcome_reported(
        &mut self,
        transaction: TransactionId,
        is_committed: bool,
    ) -> Result<(), String> {
        let status = self.statuses.entry(transaction).or_default();
        status.reported = Some(is_committed);
        match status.is_committed {
            Some(recorded) if recorded != is_committed => {
                Err(format!("{transaction:?} has a different outcome than its producer received"))
            }
            _ => Ok(()),
        }
    }

    /// Checks at the end of a run that, for each transaction reported as committed, every acknowledged batch
    /// has a commit marker.
    pub(crate) fn check(&self) -> Result<(), (TopicIdPartition, String)> {
        for (transaction, status) in self.statuses.iter().filter(|(_, status)| status.reported == Some(true))
        {
            for (id, offset) in &status.written {
                let outcome = self.partitions.get(id).and_then(|partition| partition.outcomes.get(offset));
                if outcome != Some(&true) {
                    let text = format!(
                        "{transaction:?} was committed, but its batch at {offset} was not: {outcome:?}"
                    );
                    return Err((*id, text));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_round_trips_through_its_encoding() {
        let transaction = TransactionId { transactor: 1, instance: 20, number: 3 };
        let work = Work { transaction, from: 7, to: 12 };
        assert_eq!(Work::decode(&work.encode()), Some(work));
        assert_eq!(Work::decode("1/2 3..4"), None);
    }
}
