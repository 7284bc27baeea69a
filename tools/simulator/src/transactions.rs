//! What is known of transactions: what the logs say of them, what their producers were told, and whether that goes together.
//!
//! Everything follows from what replicas show as committed. A transaction is known by what its records say of it, so that it is noticed when it is torn, or when two
//! become one.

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

/// Groups of transactors have this name, and their number behind it.
pub const GROUPS: &str = "copiers-";

/// One transaction: who writes it, and how many it has begun before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId {
    /// The client.
    pub transactor: u32,
    /// Its process.
    pub instance: u32,
    /// Counts its transactions.
    pub number: u32,
}

/// What belongs together: records that were made of input from one offset to another, and the group's offset that says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Work {
    /// By whom.
    pub transaction: TransactionId,
    /// The first offset of the input that it is made of.
    pub from: i64,
    /// The first one that it is not made of.
    pub to: i64,
}

impl Work {
    /// As the value of a record, or what is kept with an offset.
    pub fn encode(&self) -> String {
        let TransactionId { transactor, instance, number } = self.transaction;
        format!("{transactor}/{instance}/{number} {}..{}", self.from, self.to)
    }

    /// Reads what was written.
    pub fn decode(text: &str) -> Option<Self> {
        let (id, input) = text.split_once(' ')?;
        let mut numbers = id.split('/').map(|number| number.parse().ok());
        let mut next = || numbers.next().flatten();
        let transaction = TransactionId { transactor: next()?, instance: next()?, number: next()? };
        let (from, to) = input.split_once("..")?;
        Some(Work { transaction, from: from.parse().ok()?, to: to.parse().ok()? })
    }

    /// What the first record of a batch says, or what is kept with the offset that it commits (then true).
    pub fn of(batch: &StoredBatch) -> Option<(Self, bool)> {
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

/// A transaction that a partition has records of, and no marker.
#[derive(Debug)]
struct Open {
    start: Offset,
    producer: Producer,
    end: Offset,
    work: Work,
    /// Whether it commits the group's offset here.
    has_offset: bool,
    batches: Vec<Offset>,
}

/// Transactions of one partition.
#[derive(Debug, Default)]
struct OfPartition {
    /// By producer id.
    open: BTreeMap<i64, Open>,
    /// For each end of a batch, the last stable offset of a log that is committed up to there.
    stable: Vec<(Offset, Offset)>,
    /// Which batches of transactions were committed, and which aborted.
    outcomes: BTreeMap<Offset, bool>,
}

/// What is known of one transaction.
#[derive(Debug, Default)]
struct Fate {
    /// What markers say.
    is_committed: Option<bool>,
    /// What its producer was told.
    told: Option<bool>,
    /// Where its batches lie, as its producer was told.
    written: Vec<(TopicIdPartition, Offset)>,
}

/// What is known of one transactor.
#[derive(Debug)]
struct OfTransactor {
    /// How far its input is worked off, with everything that this was before.
    done: Vec<i64>,
    /// From where else it may go on, because somebody has set its group back and it may not know.
    alternatives: BTreeSet<i64>,
    /// Where its input has been found to begin.
    beginnings: BTreeSet<i64>,
    /// The latest producer that it has heard to be: nothing of an earlier one is committed any more.
    begun: Option<Producer>,
}

impl Default for OfTransactor {
    fn default() -> Self {
        OfTransactor {
            done: vec![0],
            alternatives: BTreeSet::new(),
            beginnings: BTreeSet::new(),
            begun: None,
        }
    }
}

impl OfTransactor {
    fn done(&self) -> i64 {
        *self.done.last().expect("it begins with one")
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Transactions {
    partitions: BTreeMap<TopicIdPartition, OfPartition>,
    fates: BTreeMap<TransactionId, Fate>,
    transactors: BTreeMap<u32, OfTransactor>,
    /// The latest committed state of each transactional id.
    states: BTreeMap<String, Transaction>,
}

impl Transactions {
    /// Somebody shows another batch of a partition as committed.
    pub fn committed(&mut self, id: TopicIdPartition, batch: &StoredBatch) -> Result<(), String> {
        let view = batch.view();
        let partition = self.partitions.entry(id).or_default();
        let producer = Producer { id: view.producer_id(), epoch: view.producer_epoch() };
        let mut result = Ok(());
        if let Some(marker) = EndTxnMarker::read(&view) {
            if let Some(open) = partition.open.remove(&producer.id) {
                let outcomes = open.batches.iter().map(|offset| (*offset, marker.committed));
                partition.outcomes.extend(outcomes);
                result = self.ended(&open, marker);
            }
        } else if view.is_transactional() {
            let (work, has_offset) = Work::of(batch).ok_or("a transaction of nobody")?;
            let base_offset = batch.span.base_offset;
            let open = partition.open.entry(producer.id).or_insert_with(|| Open {
                start: base_offset,
                end: base_offset,
                producer,
                work,
                has_offset,
                batches: Vec::new(),
            });
            open.batches.push(base_offset);
            open.end = batch.span.end_offset;
            open.has_offset |= has_offset;
            if (open.producer, open.work) != (producer, work) {
                result = Err(format!("{work:?} of {producer:?} is taken for a part of {open:?}"));
            }
        } else if !view.has_producer_id() {
            self.set_back(id, batch);
        }
        let partition = self.partitions.entry(id).or_default();
        let end = batch.span.end_offset;
        let first_open = partition.open.values().map(|open| open.start).min();
        partition.stable.push((end, first_open.unwrap_or(end)));
        result
    }

    /// A batch of `__transaction_state` is committed.
    pub fn states_committed(&mut self, batch: &StoredBatch) -> Result<(), String> {
        let view = batch.view();
        for record in RecordIter::new(&view, view.payload()).flatten() {
            let record = TransactionRecord::decode(record.key.unwrap_or_default(), record.value);
            let TransactionRecord { transactional_id, transaction } =
                record.map_err(|error| error.to_string())?;
            let Some(now) = transaction else { continue };
            if now.state <= TransactionState::Ongoing && now.producer.epoch > LAST_EPOCH {
                return Err(format!(
                    "{transactional_id} has the epoch that is reserved for markers: {now:?}"
                ));
            }
            // Nothing is lost here, so no partition gets ahead of the coordinator, which would make that retire the producer id.
            if let Some(before) = self.states.insert(transactional_id, now.clone())
                && before.state.prepared().is_some()
                && now.state.prepared().is_some()
                && (before.producer.id, before.started_ms) == (now.producer.id, now.started_ms)
            {
                return Err(format!("a transaction is decided twice: {before:?}, then {now:?}"));
            }
        }
        Ok(())
    }

    /// Coordinators of groups have written this. A transactor's group may have committed an offset outside of transactions: it takes the place of those of open ones.
    fn set_back(&mut self, id: TopicIdPartition, batch: &StoredBatch) {
        let view = batch.view();
        for record in RecordIter::new(&view, view.payload()).flatten() {
            let Some(Ok(GroupRecord::OffsetCommit(key, Some(value)))) =
                record.key.map(|key| GroupRecord::decode(key, record.value))
            else {
                continue;
            };
            let number = key.group.strip_prefix(GROUPS).and_then(|number| number.parse().ok());
            let Some(number) = number else { continue };
            let transactor = self.transactors.entry(number).or_default();
            transactor.alternatives.insert(transactor.done());
            transactor.done.push(value.offset);
            for open in self.partitions.entry(id).or_default().open.values_mut() {
                if open.work.transaction.transactor == number && std::mem::take(&mut open.has_offset) {
                    transactor.alternatives.insert(open.work.to);
                }
            }
        }
    }

    /// A marker has ended a transaction in one of its partitions.
    fn ended(&mut self, open: &Open, marker: EndTxnMarker) -> Result<(), String> {
        // A restore has written its markers before any producer began, however late they are shown.
        let (is_committed, is_restored) = (marker.committed, marker.coordinator_epoch == i32::MAX);
        let Work { transaction, from, to } = open.work;
        let fate = self.fates.entry(transaction).or_default();
        let known = *fate.is_committed.get_or_insert(is_committed);
        if known != is_committed {
            return Err(format!("{:?} is committed in one partition, and aborted in another", open.work));
        }
        if fate.told.is_some_and(|told| told != is_committed) {
            return Err(format!("{:?} has another outcome than its producer was told", open.work));
        }
        if !is_committed {
            return Ok(());
        }
        let transactor = self.transactors.entry(transaction.transactor).or_default();
        if transactor.begun.is_some_and(|begun| open.producer < begun) && !is_restored {
            return Err(format!(
                "{:?} is committed for {:?} after {:?} has begun",
                open.work, open.producer, transactor.begun
            ));
        }
        if open.has_offset {
            let done = transactor.done();
            let skips = from > done && transactor.beginnings.contains(&from);
            if from != done && !skips && !transactor.alternatives.contains(&from) {
                return Err(format!(
                    "{:?} is committed, and its input was worked off up to {done}",
                    open.work
                ));
            }
            transactor.alternatives.clear();
            transactor.done.push(to);
        }
        Ok(())
    }

    /// Whether the batch has records that are outside of transactions, or committed.
    pub fn counts(&self, id: TopicIdPartition, batch: &StoredBatch) -> bool {
        !batch.view().is_transactional()
            || self
                .partitions
                .get(&id)
                .is_some_and(|partition| partition.outcomes.get(&batch.span.base_offset) == Some(&true))
    }

    /// In a restored cluster: where the transactors of the lost one found their inputs to begin.
    pub fn inherit_inputs(&mut self, old: &Transactions) {
        for (number, transactor) in &old.transactors {
            self.transactors.entry(*number).or_default().beginnings = transactor.beginnings.clone();
        }
    }

    /// A restore writes no marker for a transaction whose records are all deleted.
    pub fn forget_deleted(&mut self, id: TopicIdPartition, start: Offset) {
        self.partitions.entry(id).or_default().open.retain(|_, open| open.end > start);
    }

    /// The last stable offset of a replica with this high watermark; none if that is no end of a batch.
    pub fn last_stable_offset(&self, id: TopicIdPartition, high_watermark: Offset) -> Option<Offset> {
        let stable = &self.partitions.get(&id)?.stable;
        let at = stable.binary_search_by_key(&high_watermark, |(end, _)| *end).ok()?;
        Some(stable[at].1)
    }

    /// Which batches a reader of committed records takes for such; `filter` is what it leaves out.
    pub fn delivered(
        &self,
        id: TopicIdPartition,
        batches: &[StoredBatch],
        aborted: &[AbortedTransaction],
    ) -> Result<(), String> {
        let named = aborted.iter().map(|aborted| fetch::AbortedTransaction {
            producer_id: aborted.producer_id.0,
            first_offset: aborted.first_offset.0,
            ..Default::default()
        });
        let named: Vec<_> = named.collect();
        let mut filter = isolation::AbortedTransactions::of(Some(&named));
        for batch in batches {
            let view = batch.view();
            let is_left_out = filter.has(&view);
            let is_of_transaction = view.is_transactional() && !view.is_control();
            let outcomes = self.partitions.get(&id).map(|partition| &partition.outcomes);
            let outcome = outcomes.and_then(|outcomes| outcomes.get(&batch.span.base_offset));
            let counts = !is_of_transaction || outcome == Some(&true);
            if is_left_out == counts || is_of_transaction && outcome.is_none() {
                let what = if is_left_out { "leaves out" } else { "delivers" };
                return Err(format!(
                    "a reader {what} {:?} of producer {}, whose transaction was committed: {outcome:?}; it was told of {aborted:?}",
                    batch.span,
                    view.producer_id()
                ));
            }
        }
        Ok(())
    }

    /// A transactor has heard what it is from now on, because it begins or begins anew.
    pub fn begun(&mut self, transactor: u32, producer: Producer) {
        let begun = &mut self.transactors.entry(transactor).or_default().begun;
        *begun = (*begun).max(Some(producer));
    }

    /// What there was to know of how far a transactor's input is worked off; for [`Transactions::position_found`].
    pub fn position_asked(&mut self, transactor: u32) -> usize {
        self.transactors.entry(transactor).or_default().done.len()
    }

    /// A transactor has found how far its input is worked off, and may write.
    pub fn position_found(&mut self, transactor: u32, asked: usize, found: i64) -> Result<(), String> {
        let done = &self.transactors.entry(transactor).or_default().done;
        match done[asked - 1..].contains(&found) {
            true => Ok(()),
            false => Err(format!(
                "copier {transactor} finds {found} as the committed offset; it was {:?} since it asked",
                &done[asked - 1..]
            )),
        }
    }

    /// A transactor has found that its input begins here.
    pub fn input_begins(&mut self, transactor: u32, at: i64) {
        self.transactors.entry(transactor).or_default().beginnings.insert(at);
    }

    /// A producer was told that a batch of its transaction lies there.
    pub fn written(&mut self, transaction: TransactionId, id: TopicIdPartition, offset: Offset) {
        self.fates.entry(transaction).or_default().written.push((id, offset));
    }

    /// A producer was told how its transaction has ended.
    pub fn told(&mut self, transaction: TransactionId, is_committed: bool) -> Result<(), String> {
        let fate = self.fates.entry(transaction).or_default();
        fate.told = Some(is_committed);
        match fate.is_committed {
            Some(known) if known != is_committed => {
                Err(format!("{transaction:?} has another outcome than its producer is told"))
            }
            _ => Ok(()),
        }
    }

    /// What is wrong at the end, when nothing is under way any more.
    pub fn check(&self) -> Result<(), (TopicIdPartition, String)> {
        for (transaction, fate) in self.fates.iter().filter(|(_, fate)| fate.told == Some(true)) {
            for (id, offset) in &fate.written {
                let outcome = self.partitions.get(id).and_then(|partition| partition.outcomes.get(offset));
                if outcome != Some(&true) {
                    let text = format!(
                        "{transaction:?} was committed, and what it has written at {offset} was not: {outcome:?}"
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
    fn work_is_read_as_it_was_written() {
        let transaction = TransactionId { transactor: 1, instance: 20, number: 3 };
        let work = Work { transaction, from: 7, to: 12 };
        assert_eq!(Work::decode(&work.encode()), Some(work));
        assert_eq!(Work::decode("1/2 3..4"), None);
    }
}
