//! Admission of transactional batches (KIP-890). A batch is appended only if the coordinator has its
//! partition in the transaction. Otherwise, an abort that overtakes the first batch would leave a hanging
//! transaction.
//!
//! A transaction's first batch in a partition waits for the coordinator's confirmation, and the producer's
//! further batches queue behind it in order. Once the transaction is open in the log, batches need no
//! confirmation. A marker written during the wait revokes the admission. The append job itself checks both
//! conditions, because it may have waited for journal capacity.
//!
//! A confirmation is valid only for the transactional id, epoch and protocol version in the request. A queued
//! batch that differs gets its own request.
//!
//! Batches that arrive in the same event loop iteration share one request per transaction, so the coordinator
//! writes one record for all new partitions.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use coord::planted::{Planted, PlantedBug};
use coord::transaction::Producer;
use futures::FutureExt;
use futures::future::join_all;
use protocol::ErrorCode;
use protocol::messages::AddPartitionsToTxnRequest;
use protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use storage::wake::yield_now;
use storage::{ProducerId, TopicIdPartition};
use tokio::sync::oneshot;

use super::host::TransactionHost;
use super::request::coordinator_of;
use super::{add, peers};
use crate::data::append_queue::AppendQueue;

const LOGGER: &str = "broker::transactions::admission";

/// The AddPartitionsToTxn version used between brokers.
const VERSION: i16 = 5;
/// The first transaction protocol version in which the leader adds partitions. In earlier ones, it only
/// verifies that the producer has added them.
const LEADER_ADDS_FROM: i16 = 2;

/// The reason why a batch was not admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotAdmitted {
    /// The coordinator is unavailable, or the transaction is ending. The client should retry.
    Later,
    /// The partition is not part of an open transaction of the producer.
    NotInTransaction,
    /// The producer is unknown to the coordinator or has a different epoch, or the request is invalid or
    /// exceeds a limit.
    Fenced(ErrorCode),
}

/// The transaction and partition of a batch that needs admission.
#[derive(Debug, Clone)]
pub struct Membership {
    pub transactional_id: String,
    pub producer: Producer,
    /// The client's transaction protocol version.
    pub version: i16,
    pub partition: TopicIdPartition,
}

impl Membership {
    fn is_in(&self, (transactional_id, producer, version): &Transaction) -> bool {
        (&self.transactional_id, self.producer, self.version) == (transactional_id, *producer, *version)
    }
}

type Job<H> = Box<dyn FnOnce(&Rc<H>, Result<(), NotAdmitted>)>;

/// A shard's batches that await admission, by partition and producer id.
pub struct Admissions<H> {
    waiting: RefCell<HashMap<(TopicIdPartition, i64), Waiting<H>>>,
    /// The requests of this event loop iteration, not yet sent to their coordinators.
    unasked: RefCell<Vec<Membership>>,
}

struct Waiting<H> {
    jobs: Vec<(Membership, Job<H>)>,
    is_withdrawn: bool,
}

impl<H> Waiting<H> {
    /// Returns the final verdict at append time: the coordinator's response, unless the admission was
    /// revoked.
    fn verdict(&self, said: Result<(), NotAdmitted>, planted: Planted) -> Result<(), NotAdmitted> {
        match self.is_withdrawn && !planted.has(PlantedBug::AdmissionNotChecked) {
            true => Err(NotAdmitted::Later),
            false => said,
        }
    }
}

impl<H> Default for Admissions<H> {
    fn default() -> Self {
        Admissions { waiting: RefCell::default(), unasked: RefCell::default() }
    }
}

impl<H> Admissions<H> {
    /// Revokes a producer's pending admission, because its marker is being written to the partition.
    pub fn withdraw(&self, partition: TopicIdPartition, producer_id: i64) {
        if let Some(waiting) = self.waiting.borrow_mut().get_mut(&(partition, producer_id)) {
            waiting.is_withdrawn = true;
        }
    }
}

/// Runs `job` with the admission verdict once it is known and the journal has capacity, and returns the job's
/// result. Jobs for the same producer and partition run in order.
pub fn run<H: TransactionHost, R: 'static, F>(
    host: &Rc<H>,
    batch: Membership,
    job: F,
) -> impl Future<Output = R> + use<H, R, F>
where
    F: FnOnce(&Rc<H>, Result<(), NotAdmitted>) -> R + 'static,
{
    let (answer, answered) = oneshot::channel();
    let job = move |host: &Rc<H>, verdict| drop(answer.send(job(host, verdict)));
    enter(host, batch, Box::new(job));
    async move { answered.await.expect("every job runs") }
}

fn enter<H: TransactionHost>(host: &Rc<H>, batch: Membership, job: Job<H>) {
    let mut waiting = host.transactions().admissions.waiting.borrow_mut();
    let key = (batch.partition, batch.producer.id);
    if let Some(others) = waiting.get_mut(&key) {
        return others.jobs.push((batch, job));
    }
    if is_open(&**host, &batch) {
        drop(waiting);
        return AppendQueue::run(host, move |host| {
            // The transaction may have ended while the job waited for capacity.
            let verdict = if is_open(&**host, &batch) { Ok(()) } else { Err(NotAdmitted::Later) };
            job(host, verdict);
        });
    }
    waiting.insert(key, Waiting { jobs: vec![(batch.clone(), job)], is_withdrawn: false });
    drop(waiting);
    let unasked = &host.transactions().admissions.unasked;
    let is_first = unasked.borrow().is_empty();
    unasked.borrow_mut().push(batch);
    if is_first {
        host.spawn(admit_all(Rc::clone(host)).boxed_local());
    }
}

/// Returns whether the transaction is already open in the log.
fn is_open<H: TransactionHost>(host: &H, batch: &Membership) -> bool {
    let open = host.store().partition(&batch.partition).and_then(|log| {
        let open = log.open_transaction(ProducerId(batch.producer.id))?;
        Some(open.producer_epoch)
    });
    open == Some(batch.producer.epoch)
}

/// The transactional id, the producer and the client's transaction protocol version.
type Transaction = (String, Producer, i16);

/// Sends the admission requests of one event loop iteration to their coordinators.
async fn admit_all<H: TransactionHost>(host: Rc<H>) {
    yield_now().await;
    let mut questions: BTreeMap<_, Vec<TopicIdPartition>> = BTreeMap::new();
    for batch in host.transactions().admissions.unasked.take() {
        let Membership { transactional_id, producer, version, partition } = batch;
        // Verify each partition separately, because the client may have added only some.
        let alone = (version < LEADER_ADDS_FROM).then_some(partition);
        let transaction: Transaction = (transactional_id, producer, version);
        questions.entry((transaction, alone)).or_default().push(partition);
    }
    let questions = questions.into_iter();
    join_all(questions.map(|((transaction, _), partitions)| admit(&host, transaction, partitions))).await;
}

async fn admit<H: TransactionHost>(
    host: &Rc<H>,
    transaction: Transaction,
    partitions: Vec<TopicIdPartition>,
) {
    let verdict = ask(host, &transaction, &partitions).await;
    let producer = transaction.1;
    AppendQueue::run(host, move |host| {
        for partition in partitions {
            let waiting = &host.transactions().admissions.waiting;
            let waiting = waiting.borrow_mut().remove(&(partition, producer.id));
            let waiting = waiting.expect("only this job removes the entry");
            let verdict = waiting.verdict(verdict, host.replicas().planted());
            let mut jobs = waiting.jobs.into_iter().peekable();
            while let Some((_, job)) = jobs.next_if(|(batch, _)| batch.is_in(&transaction)) {
                job(host, verdict);
            }
            jobs.for_each(|(batch, job)| enter(host, batch, job));
        }
    });
}

async fn ask<H: TransactionHost>(
    host: &Rc<H>,
    (transactional_id, producer, version): &Transaction,
    partitions: &[TopicIdPartition],
) -> Result<(), NotAdmitted> {
    let coordinator = coordinator_of(&**host, transactional_id).ok_or(NotAdmitted::Later)?;
    let image = host.image();
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        let topic = image.topic_by_id(partition.topic_id).ok_or(NotAdmitted::Later)?;
        topics.entry(topic.name.to_string()).or_default().push(partition.partition.0);
    }
    drop(image);
    let topics = topics.into_iter().map(|(name, partitions)| AddPartitionsToTxnTopic {
        name: name.into(),
        partitions,
        ..Default::default()
    });
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: transactional_id.as_str().into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        verify_only: *version < LEADER_ADDS_FROM,
        topics: topics.collect(),
        ..Default::default()
    };
    let request = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
    let code = match coordinator == host.broker_id() {
        true => code_of(add::add(host, &request).await),
        false => peers::ask(host, coordinator, &request, VERSION, code_of).await.unwrap_or_else(|error| {
            broker_log::debug!(node = coordinator.0, %error, "cannot reach the transaction coordinator");
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }),
    };
    verdict(code)
}

/// Returns the error code, which is the same for all partitions of a transaction.
fn code_of(response: AddPartitionsToTxnResponse<'_>) -> ErrorCode {
    let mut topics = response.results_by_transaction.iter().flat_map(|result| &result.topic_results);
    let row = topics.next().and_then(|topic| topic.results_by_partition.first());
    row.map_or(ErrorCode::COORDINATOR_NOT_AVAILABLE, |row| ErrorCode(row.partition_error_code))
}

fn verdict(code: ErrorCode) -> Result<(), NotAdmitted> {
    match code {
        ErrorCode::NONE => Ok(()),
        ErrorCode::INVALID_TXN_STATE => Err(NotAdmitted::NotInTransaction),
        ErrorCode::PRODUCER_FENCED => Err(NotAdmitted::Fenced(ErrorCode::INVALID_PRODUCER_EPOCH)),
        ErrorCode::INVALID_PRODUCER_ID_MAPPING | ErrorCode::INVALID_REQUEST | ErrorCode::POLICY_VIOLATION => {
            Err(NotAdmitted::Fenced(code))
        }
        // The coordinator is loading or unavailable, or the previous transaction's markers are still in
        // flight.
        _ => Err(NotAdmitted::Later),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_takes_the_coordinators_consent_back_for_its_producer_alone() {
        let admissions = Admissions::<()>::default();
        let partition = TopicIdPartition::new(uuid::Uuid::from_u128(1), storage::PartitionId(0));
        for producer_id in [1, 2] {
            let waiting = Waiting { jobs: Vec::new(), is_withdrawn: false };
            admissions.waiting.borrow_mut().insert((partition, producer_id), waiting);
        }
        admissions.withdraw(partition, 1);
        let verdict = |producer_id| {
            let waiting = admissions.waiting.borrow_mut().remove(&(partition, producer_id));
            waiting.expect("the admission is pending").verdict(Ok(()), Planted::default())
        };
        assert_eq!((verdict(1), verdict(2)), (Err(NotAdmitted::Later), Ok(())));
    }

    #[test]
    fn what_may_pass_is_tried_again_and_what_will_not_is_refused() {
        assert_eq!(verdict(ErrorCode::NONE), Ok(()));
        assert_eq!(verdict(ErrorCode::INVALID_TXN_STATE), Err(NotAdmitted::NotInTransaction));
        let fenced = NotAdmitted::Fenced(ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(verdict(ErrorCode::PRODUCER_FENCED), Err(fenced));
        for code in [
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ] {
            assert_eq!(verdict(code), Err(NotAdmitted::Later));
        }
        // An empty response counts as no response.
        assert_eq!(verdict(code_of(AddPartitionsToTxnResponse::default())), Err(NotAdmitted::Later));
    }
}
