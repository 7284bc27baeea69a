//! Runs a producer's transactions sequentially: add partitions, produce, and commit or abort.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use kafka_client::ClientError;

use super::super::accumulator::{Batch, NextBatch};
use super::super::worker::{DispatchState, PartitionState, Worker};
use super::tracker::TransactionTracker;
use super::{TransactionArgs, is_aborted};
use crate::client::TransactionalProducer;
use crate::error::{BenchError, error_name};
use crate::signal::Signal;

/// The maximum delay before an interrupt is noticed.
const TICK: Duration = Duration::from_millis(100);

/// An index into the worker's partitions, and the number of records that a transaction writes to that
/// partition.
type Grant = (usize, u64);

/// The outcome and timestamps of a transaction, since the start of the run.
struct Timings {
    is_aborted: bool,
    start_ns: u64,
    written_ns: u64,
    end_txn_sent_ns: u64,
}

/// Runs transactions until the schedule ends. `wake` notifies the worker's senders of new records.
pub(crate) async fn run_transactions(
    worker: Rc<Worker>,
    mut producer: TransactionalProducer,
    args: TransactionArgs,
    wake: impl Fn(),
) {
    let tracker = worker.transactions.as_ref().expect("the worker writes in transactions");
    let timer = Signal::default();
    while !worker.is_stopped() {
        match tracker.next(&worker.pace.get(), worker.clock.now_ns()) {
            NextBatch::Ready(transaction) => {
                let result =
                    run_transaction(&worker, tracker, &mut producer, &transaction, &args, &wake).await;
                if let Err(error) = result {
                    return worker.fail(error);
                }
            }
            NextBatch::At(at) => timer.wait(Some(worker.clock.until(at).min(TICK))).await,
            NextBatch::Blocked | NextBatch::Finished => return,
        }
    }
}

async fn run_transaction(
    worker: &Worker,
    tracker: &TransactionTracker,
    producer: &mut TransactionalProducer,
    transaction: &Batch,
    args: &TransactionArgs,
    wake: impl Fn(),
) -> Result<(), BenchError> {
    let start_ns = worker.clock.now_ns();
    let is_aborted = is_aborted(transaction.first, args.abort_percent);
    let grants = worker.split_by_partition(tracker.records_of(transaction));
    let count_retry = |error: &ClientError| worker.interval().count_error(error_name(error), 1);
    producer
        .add_partitions(&worker.config.request.topic, &worker.partitions_of(&grants), count_retry)
        .await?;
    worker.grant(&grants, is_aborted);
    wake();
    tracker.all_acknowledged.wait(None).await;
    let written_ns = worker.clock.now_ns();
    let remaining = worker.clock.until(start_ns + args.transaction_duration.as_nanos() as u64);
    if !remaining.is_zero() {
        Signal::default().wait(Some(remaining)).await;
    }
    let timings = Timings { is_aborted, start_ns, written_ns, end_txn_sent_ns: worker.clock.now_ns() };
    producer.end(!is_aborted, count_retry).await?;
    worker.complete_transaction(tracker, transaction, &grants, &timings);
    worker.set_producer_epoch(producer.id_and_epoch());
    Ok(())
}

impl Worker {
    /// Divides a range of the producer's records among the partitions.
    fn split_by_partition(&self, records: Range<u64>) -> Vec<Grant> {
        let partitions = self.partitions.borrow();
        let count = |state: &PartitionState| {
            state.accumulator.slice.count_in(records.end) - state.accumulator.slice.count_in(records.start)
        };
        partitions.iter().map(count).enumerate().filter(|(_, count)| *count > 0).collect()
    }

    fn partitions_of(&self, grants: &[Grant]) -> Vec<i32> {
        let partitions = self.partitions.borrow();
        grants.iter().map(|(index, _)| partitions[*index].partition).collect()
    }

    /// Releases the records of a transaction for sending.
    fn grant(&self, grants: &[Grant], is_aborted: bool) {
        let (mut partitions, mut dispatch_states) =
            (self.partitions.borrow_mut(), self.dispatch_states.borrow_mut());
        for (index, records) in grants {
            let state = &mut partitions[*index];
            state.numbering.is_aborted = is_aborted;
            state.accumulator.grant(*records);
            dispatch_states[*index] = DispatchState::new(dispatch_states[*index].sender);
        }
    }

    /// Records the statistics of a transaction that has just ended.
    fn complete_transaction(
        &self,
        tracker: &TransactionTracker,
        transaction: &Batch,
        grants: &[Grant],
        timings: &Timings,
    ) {
        let now = self.clock.now_ns();
        let mut current = self.interval_at(now);
        self.record_completion(timings.start_ns, now);
        for (index, records) in grants {
            self.partitions.borrow_mut()[*index].numbering.complete(*records);
        }
        tracker.complete(transaction, &mut current);
        if !timings.is_aborted {
            self.record_latency(&mut current, tracker.start_ns(), now);
        }
        if current.start_ns >= self.config.warmup_ns {
            let mut stats = tracker.stats.borrow_mut();
            *if timings.is_aborted { &mut stats.aborted } else { &mut stats.committed } += 1;
            stats.produce_latency.saturating_record(timings.written_ns - timings.start_ns);
            stats.end_txn_latency.saturating_record(now - timings.end_txn_sent_ns);
        }
    }

    /// Sets the producer id and epoch for the next transaction. A change resets the sequence numbers.
    fn set_producer_epoch(&self, producer: (i64, i16)) {
        if self.producer.replace(Some(producer)) != Some(producer) {
            self.partitions.borrow_mut().iter_mut().for_each(|state| state.accumulator.reset_sequence());
        }
    }
}
