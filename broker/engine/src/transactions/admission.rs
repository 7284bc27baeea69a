//! Admission: no batch of a transaction is appended to a partition that the transaction's coordinator does not know of (KIP-890). Else an abort that overtakes the
//! first batch would leave a transaction that nobody ends.
//!
//! The first batch of a transaction in a partition waits until the coordinator has said yes, and what comes from the same producer waits behind it, in order. Later
//! batches need nothing: the log knows the open transaction. A marker that is written meanwhile withdraws the admission. Both are looked at in the job that appends,
//! because jobs may wait for room.
//!
//! The coordinator's answer holds only for the transactional id, epoch and protocol version that it was asked about. A waiting batch that differs is asked
//! about in its turn.
//!
//! What a request, or several, bring in one turn is asked once for each transaction: one record of the coordinator then tells of all new partitions.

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

/// The version of AddPartitionsToTxn that brokers speak.
const VERSION: i16 = 5;
/// Since this version of the transaction protocol it is the leader that adds a partition to a transaction; before, it asks whether the producer has.
const LEADER_ADDS_FROM: i16 = 2;

/// Why a batch is not appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotAdmitted {
    /// The coordinator could not be asked, or the transaction ends just now: the batch is to be sent again.
    Later,
    /// The partition is in no open transaction of the producer.
    NotInTransaction,
    /// The coordinator knows the producer under another epoch or not at all, or the request is invalid or exceeds a limit.
    Fenced(ErrorCode),
}

/// The transaction that a batch belongs to.
#[derive(Debug, Clone)]
pub struct Membership {
    /// Its transactional id.
    pub transactional_id: String,
    /// Its producer.
    pub producer: Producer,
    /// The protocol's version that the client speaks.
    pub version: i16,
    /// Where the batch goes.
    pub partition: TopicIdPartition,
}

impl Membership {
    fn is_in(&self, (transactional_id, producer, version): &Transaction) -> bool {
        (&self.transactional_id, self.producer, self.version) == (transactional_id, *producer, *version)
    }
}

type Job<H> = Box<dyn FnOnce(&Rc<H>, Result<(), NotAdmitted>)>;

/// Batches of one shard that wait for their admission, by partition and producer id.
pub struct Admissions<H> {
    waiting: RefCell<HashMap<(TopicIdPartition, i64), Waiting<H>>>,
    /// Those of this turn, whose coordinators have not been asked.
    unasked: RefCell<Vec<Membership>>,
}

struct Waiting<H> {
    jobs: Vec<(Membership, Job<H>)>,
    is_withdrawn: bool,
}

impl<H> Waiting<H> {
    /// What counts of the coordinator's answer when the batches are about to be appended.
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
    /// A marker of the producer is written to the partition: what the coordinator has said before counts no more.
    pub fn withdraw(&self, partition: TopicIdPartition, producer_id: i64) {
        if let Some(waiting) = self.waiting.borrow_mut().get_mut(&(partition, producer_id)) {
            waiting.is_withdrawn = true;
        }
    }
}

/// Runs `job`, which appends a batch if it is admitted, as soon as that is known and there is room; answers with what it returns. Jobs of one producer for one
/// partition run in order.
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
            // It may have ended while this waited for room.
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

/// Whether the log has a batch of the transaction already.
fn is_open<H: TransactionHost>(host: &H, batch: &Membership) -> bool {
    let open = host.store().partition(&batch.partition).and_then(|log| {
        let open = log.open_transaction(ProducerId(batch.producer.id))?;
        Some(open.producer_epoch)
    });
    open == Some(batch.producer.epoch)
}

/// A transaction: its transactional id, its producer, and the protocol's version that the client speaks.
type Transaction = (String, Producer, i16);

/// Has the coordinators say what becomes of all that has come in one turn.
async fn admit_all<H: TransactionHost>(host: Rc<H>) {
    yield_now().await;
    let mut questions: BTreeMap<_, Vec<TopicIdPartition>> = BTreeMap::new();
    for batch in host.transactions().admissions.unasked.take() {
        let Membership { transactional_id, producer, version, partition } = batch;
        // Whether a client has added one partition says nothing of the others.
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
            let waiting = waiting.expect("only this removes it");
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

/// The answer, which is the same for all partitions of a transaction.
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
        // Loading, gone, or markers have been under way for long.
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
            waiting.expect("it waits").verdict(Ok(()), Planted::default())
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
        // An answer without a row is none.
        assert_eq!(verdict(code_of(AddPartitionsToTxnResponse::default())), Err(NotAdmitted::Later));
    }
}
