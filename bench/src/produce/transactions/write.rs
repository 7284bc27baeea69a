//! Runs a producer's transactions sequentially: add partitions, produce, and commit or abort.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use kafka_client::ClientError;

use super::super::feed::{Batch, Next};
use super::super::worker::{Place, Slot, Worker};
use super::ledger::Ledger;
use super::{TransactionArgs, is_aborted};
use crate::client::TransactionalProducer;
use crate::error::{BenchError, counted_name};
use crate::signal::Signal;

/// The maximum delay before an interrupt is noticed.
const TICK: Duration = Duration::from_millis(100);

/// An index into the worker's partitions, and the number of records that a transaction writes to that
/// partition.
type Grant = (usize, u64);

/// The outcome and timestamps of a transaction, since the start of the run.
struct Steps {
    is_aborted: bool,
    began_ns: u64,
    written_ns: u64,
    ending_ns: u64,
}

/// Runs transactions until the schedule ends. `wake` notifies the worker's senders of new records.
pub async fn write_all(
    worker: Rc<Worker>,
    mut producer: TransactionalProducer,
    args: TransactionArgs,
    wake: impl Fn(),
) {
    let ledger = worker.ledger.as_ref().expect("the worker writes in transactions");
    let pause = Signal::default();
    while !worker.is_stopped() {
        match ledger.next(&worker.pace.get(), worker.clock.now_ns()) {
            Next::Ready(transaction) => {
                let written = write_one(&worker, ledger, &mut producer, &transaction, &args, &wake).await;
                if let Err(error) = written {
                    return worker.fail(error);
                }
            }
            Next::At(at) => pause.wait(Some(worker.clock.until(at).min(TICK))).await,
            Next::Blocked | Next::Finished => return,
        }
    }
}

async fn write_one(
    worker: &Worker,
    ledger: &Ledger,
    producer: &mut TransactionalProducer,
    transaction: &Batch,
    args: &TransactionArgs,
    wake: impl Fn(),
) -> Result<(), BenchError> {
    let began_ns = worker.clock.now_ns();
    let is_aborted = is_aborted(transaction.first, args.abort_percent);
    let grants = worker.deal(ledger.records_of(transaction));
    let count_retry = |error: &ClientError| worker.interval().count_error(counted_name(error), 1);
    producer.add_partitions(&worker.plan.request.topic, &worker.partitions_of(&grants), count_retry).await?;
    worker.grant(&grants, is_aborted);
    wake();
    ledger.is_written.wait(None).await;
    let written_ns = worker.clock.now_ns();
    let open = worker.clock.until(began_ns + args.transaction_duration.as_nanos() as u64);
    if !open.is_zero() {
        Signal::default().wait(Some(open)).await;
    }
    let steps = Steps { is_aborted, began_ns, written_ns, ending_ns: worker.clock.now_ns() };
    producer.end(!is_aborted, count_retry).await?;
    worker.settle(ledger, transaction, &grants, &steps);
    worker.begin_epoch(producer.id_and_epoch());
    Ok(())
}

impl Worker {
    /// Divides a range of the producer's records among the partitions.
    fn deal(&self, records: Range<u64>) -> Vec<Grant> {
        let slots = self.slots.borrow();
        let count =
            |slot: &Slot| slot.feed.share.count_in(records.end) - slot.feed.share.count_in(records.start);
        slots.iter().map(count).enumerate().filter(|(_, count)| *count > 0).collect()
    }

    fn partitions_of(&self, grants: &[Grant]) -> Vec<i32> {
        let slots = self.slots.borrow();
        grants.iter().map(|(slot, _)| slots[*slot].partition).collect()
    }

    /// Releases the records of a transaction for sending.
    fn grant(&self, grants: &[Grant], is_aborted: bool) {
        let (mut slots, mut places) = (self.slots.borrow_mut(), self.places.borrow_mut());
        for (number, records) in grants {
            let slot = &mut slots[*number];
            slot.numbering.is_aborted = is_aborted;
            slot.feed.grant(*records);
            places[*number] = Place::new(places[*number].lane);
        }
    }

    /// Records the statistics of a transaction that has just ended.
    fn settle(&self, ledger: &Ledger, transaction: &Batch, grants: &[Grant], steps: &Steps) {
        let now = self.clock.now_ns();
        let mut current = self.interval_at(now);
        self.last_completion_ns.set(now);
        for (number, records) in grants {
            self.slots.borrow_mut()[*number].numbering.settle(*records);
        }
        ledger.settle(transaction, &mut current);
        if !steps.is_aborted {
            self.record_latency(&mut current, ledger.begun_ns(), now);
        }
        if current.start_ns >= self.plan.warmup_ns {
            let mut end = ledger.end.borrow_mut();
            *if steps.is_aborted { &mut end.aborted } else { &mut end.committed } += 1;
            end.writing.saturating_record(steps.written_ns - steps.began_ns);
            end.ending.saturating_record(now - steps.ending_ns);
        }
    }

    /// Sets the producer id and epoch for the next transaction. A change resets the sequence numbers.
    fn begin_epoch(&self, producer: (i64, i16)) {
        if self.producer.replace(Some(producer)) != Some(producer) {
            self.slots.borrow_mut().iter_mut().for_each(|slot| slot.feed.restart_sequence());
        }
    }
}
