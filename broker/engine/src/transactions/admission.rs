//! Admission of transactional batches (KIP-890). A batch is appended only if the coordinator has added the
//! batch's partition to the transaction. Otherwise, an abort that overtakes the first batch would leave a
//! hanging transaction.
//!
//! A transaction's first batch in a partition waits for the coordinator's confirmation, and the producer's
//! further batches queue behind it in order. Once the transaction is open in the log, batches need no
//! confirmation. A marker written during the wait revokes the admission. The append job itself checks both
//! conditions, because it may have waited for journal capacity.
//!
//! While the coordinator moves or loads, the leader retries instead of the client. librdkafka does not discard
//! a batch that gets a retriable error during an abort, so the abort would block until its timeout.
//!
//! A confirmation is valid only for the transactional id, epoch and protocol version in the request. A queued
//! batch that differs in any of these gets its own request, unless the coordinator is unavailable.
//!
//! From transaction protocol version 2 on, batches that arrive in the same event loop iteration share one
//! request per transaction, so the coordinator writes one record for all new partitions.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use coord::planted::{Planted, PlantedBug};
use coord::transaction::Producer;
use coord::types::BrokerId;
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
const IMPLICIT_ADD_VERSION: i16 = 2;
/// For how long a batch waits for an unavailable coordinator.
const COORDINATOR_TIMEOUT_MS: i64 = 2_000;
/// The first backoff, which doubles up to `CHECK_INTERVAL`.
const RETRY_BACKOFF: Duration = Duration::from_millis(5);
/// How often a waiting batch checks for a new coordinator or leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a batch was not admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdmissionError {
    /// The coordinator is unavailable, or the transaction is ending. The client should retry.
    Retriable,
    /// This broker has lost the partition's leadership while the coordinator was unavailable.
    NotLeader,
    /// The partition is not part of an open transaction of the producer.
    NotInTransaction,
    /// The producer is unknown to the coordinator or has a different epoch, or the request is invalid or
    /// exceeds a limit.
    Rejected(ErrorCode),
}

/// The transaction and partition of a batch that needs admission.
#[derive(Debug, Clone)]
pub struct AdmissionRequest {
    pub transactional_id: String,
    pub producer: Producer,
    /// The client's transaction protocol version.
    pub version: i16,
    pub partition: TopicIdPartition,
}

impl AdmissionRequest {
    fn belongs_to(&self, (transactional_id, producer, version): &TransactionKey) -> bool {
        (&self.transactional_id, self.producer, self.version) == (transactional_id, *producer, *version)
    }
}

type Job<H> = Box<dyn FnOnce(&Rc<H>, Result<(), AdmissionError>)>;

/// A shard's batches that await admission, by partition and producer id.
pub struct Admissions<H> {
    pending: RefCell<HashMap<(TopicIdPartition, i64), PendingAdmission<H>>>,
    /// The requests of this event loop iteration, not yet sent to their coordinators.
    unsent: RefCell<Vec<AdmissionRequest>>,
}

struct PendingAdmission<H> {
    jobs: Vec<(AdmissionRequest, Job<H>)>,
    is_revoked: bool,
}

impl<H> PendingAdmission<H> {
    /// Returns the final verdict at append time: the coordinator's response, unless the admission was
    /// revoked.
    fn verdict(&self, response: Result<(), AdmissionError>, planted: Planted) -> Result<(), AdmissionError> {
        match self.is_revoked && !planted.has(PlantedBug::StaleVerificationAccepted) {
            true => Err(AdmissionError::Retriable),
            false => response,
        }
    }
}

impl<H> Default for Admissions<H> {
    fn default() -> Self {
        Admissions { pending: RefCell::default(), unsent: RefCell::default() }
    }
}

impl<H> Admissions<H> {
    /// Revokes a producer's pending admission, because its marker is being written to the partition.
    pub fn revoke(&self, partition: TopicIdPartition, producer_id: i64) {
        if let Some(pending) = self.pending.borrow_mut().get_mut(&(partition, producer_id)) {
            pending.is_revoked = true;
        }
    }
}

/// Runs `job` with the admission verdict once it is known and the journal has capacity, and returns the job's
/// result. Jobs for the same producer and partition run in order.
pub fn run<H: TransactionHost, R: 'static, F>(
    host: &Rc<H>,
    batch: AdmissionRequest,
    job: F,
) -> impl Future<Output = R> + use<H, R, F>
where
    F: FnOnce(&Rc<H>, Result<(), AdmissionError>) -> R + 'static,
{
    let (sender, receiver) = oneshot::channel();
    let job = move |host: &Rc<H>, verdict| drop(sender.send(job(host, verdict)));
    enqueue(host, batch, Box::new(job));
    async move { receiver.await.expect("every job runs") }
}

fn enqueue<H: TransactionHost>(host: &Rc<H>, batch: AdmissionRequest, job: Job<H>) {
    let mut pending = host.transactions().admissions.pending.borrow_mut();
    let key = (batch.partition, batch.producer.id);
    if let Some(admission) = pending.get_mut(&key) {
        return admission.jobs.push((batch, job));
    }
    if is_open(&**host, &batch) {
        drop(pending);
        return AppendQueue::run(host, move |host| {
            // The transaction may have ended while the job waited for capacity.
            let verdict = if is_open(&**host, &batch) { Ok(()) } else { Err(AdmissionError::Retriable) };
            job(host, verdict);
        });
    }
    pending.insert(key, PendingAdmission { jobs: vec![(batch.clone(), job)], is_revoked: false });
    drop(pending);
    let unsent = &host.transactions().admissions.unsent;
    let is_first = unsent.borrow().is_empty();
    unsent.borrow_mut().push(batch);
    if is_first {
        host.spawn(admit_all(Rc::clone(host)).boxed_local());
    }
}

/// Returns whether the transaction is already open in the log, with the batch's producer epoch.
fn is_open<H: TransactionHost>(host: &H, batch: &AdmissionRequest) -> bool {
    let open = host.store().partition(&batch.partition).and_then(|log| {
        let open = log.open_transaction(ProducerId(batch.producer.id))?;
        Some(open.producer_epoch)
    });
    open == Some(batch.producer.epoch)
}

/// The transactional id, the producer and the client's transaction protocol version.
type TransactionKey = (String, Producer, i16);

/// Sends the admission requests of one event loop iteration to their coordinators.
async fn admit_all<H: TransactionHost>(host: Rc<H>) {
    yield_now().await;
    let mut requests: BTreeMap<_, Vec<TopicIdPartition>> = BTreeMap::new();
    for batch in host.transactions().admissions.unsent.take() {
        let AdmissionRequest { transactional_id, producer, version, partition } = batch;
        // Verify each partition separately, because the client may have added only some.
        let single_partition = (version < IMPLICIT_ADD_VERSION).then_some(partition);
        let transaction: TransactionKey = (transactional_id, producer, version);
        requests.entry((transaction, single_partition)).or_default().push(partition);
    }
    let requests = requests.into_iter();
    join_all(requests.map(|((transaction, _), partitions)| admit(&host, transaction, partitions))).await;
}

async fn admit<H: TransactionHost>(
    host: &Rc<H>,
    transaction: TransactionKey,
    partitions: Vec<TopicIdPartition>,
) {
    let response = await_response(host, &transaction, &partitions).await;
    let producer = transaction.1;
    AppendQueue::run(host, move |host| {
        for partition in partitions {
            let pending = &host.transactions().admissions.pending;
            let pending = pending.borrow_mut().remove(&(partition, producer.id));
            let pending = pending.expect("only this job removes the entry");
            let verdict = pending.verdict(response.and_then(verdict), host.replicas().planted());
            let mut jobs = pending.jobs.into_iter().peekable();
            // Without a response all fail together, so that their waits do not add up.
            let applies = |batch: &AdmissionRequest| response.is_err() || batch.belongs_to(&transaction);
            while let Some((_, job)) = jobs.next_if(|(batch, _)| applies(batch)) {
                job(host, verdict);
            }
            jobs.for_each(|(batch, job)| enqueue(host, batch, job));
        }
    });
}

/// Asks the current coordinator until one is available, the timeout has passed, or this broker leads none of
/// the partitions.
async fn await_response<H: TransactionHost>(
    host: &Rc<H>,
    transaction: &TransactionKey,
    partitions: &[TopicIdPartition],
) -> Result<ErrorCode, AdmissionError> {
    host.transactions().coordinators.topic().ok_or(AdmissionError::Retriable)?;
    let (deadline_ms, mut backoff) = (host.now_ms() + COORDINATOR_TIMEOUT_MS, RETRY_BACKOFF);
    let current_coordinator = || coordinator_of(&**host, &transaction.0);
    let check_waiting = || {
        let is_leader = |id| host.image().partition(id).is_some_and(|state| state.leader == host.broker_id());
        match partitions.iter().copied().any(is_leader) {
            false => Err(AdmissionError::NotLeader),
            true if host.now_ms() >= deadline_ms => Err(AdmissionError::Retriable),
            true => Ok(()),
        }
    };
    loop {
        if let Some(coordinator) = current_coordinator() {
            // A suspended or unreachable coordinator does not respond at all.
            let mut response = pin!(verify_with_coordinator(host, coordinator, transaction, partitions));
            loop {
                match host.timeout(CHECK_INTERVAL, &mut response).await {
                    Some(code) if !is_coordinator_unavailable(code) => return Ok(code),
                    None if current_coordinator() == Some(coordinator) => check_waiting()?,
                    _ => break,
                }
            }
        }
        check_waiting()?;
        host.sleep(backoff).await;
        backoff = (backoff * 2).min(CHECK_INTERVAL);
    }
}

async fn verify_with_coordinator<H: TransactionHost>(
    host: &Rc<H>,
    coordinator: BrokerId,
    (transactional_id, producer, version): &TransactionKey,
    partitions: &[TopicIdPartition],
) -> ErrorCode {
    let image = host.image();
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        let Some(topic) = image.topic_by_id(partition.topic_id) else { return ErrorCode::UNKNOWN_TOPIC_ID };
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
        verify_only: *version < IMPLICIT_ADD_VERSION,
        topics: topics.collect(),
        ..Default::default()
    };
    let request = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
    match coordinator == host.broker_id() {
        true => response_code(add::add_partitions(host, &request).await),
        false => peers::send_request(host, coordinator, &request, VERSION, response_code)
            .await
            .unwrap_or_else(|error| {
                broker_log::debug!(node = coordinator.0, %error, "cannot reach the transaction coordinator");
                ErrorCode::COORDINATOR_NOT_AVAILABLE
            }),
    }
}

fn is_coordinator_unavailable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
    )
}

/// Returns the error code, which is the same for all partitions of a transaction.
fn response_code(response: AddPartitionsToTxnResponse<'_>) -> ErrorCode {
    let mut topics = response.results_by_transaction.iter().flat_map(|result| &result.topic_results);
    let partition = topics.next().and_then(|topic| topic.results_by_partition.first());
    partition
        .map_or(ErrorCode::COORDINATOR_NOT_AVAILABLE, |partition| ErrorCode(partition.partition_error_code))
}

fn verdict(code: ErrorCode) -> Result<(), AdmissionError> {
    match code {
        ErrorCode::NONE => Ok(()),
        ErrorCode::INVALID_TXN_STATE => Err(AdmissionError::NotInTransaction),
        ErrorCode::PRODUCER_FENCED => Err(AdmissionError::Rejected(ErrorCode::INVALID_PRODUCER_EPOCH)),
        ErrorCode::INVALID_PRODUCER_ID_MAPPING | ErrorCode::INVALID_REQUEST | ErrorCode::POLICY_VIOLATION => {
            Err(AdmissionError::Rejected(code))
        }
        // The coordinator is loading or unavailable, or the previous transaction's markers are still in
        // flight.
        _ => Err(AdmissionError::Retriable),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_revokes_the_admission_of_only_its_own_producer() {
        let admissions = Admissions::<()>::default();
        let partition = TopicIdPartition::new(uuid::Uuid::from_u128(1), storage::PartitionId(0));
        for producer_id in [1, 2] {
            let pending = PendingAdmission { jobs: Vec::new(), is_revoked: false };
            admissions.pending.borrow_mut().insert((partition, producer_id), pending);
        }
        admissions.revoke(partition, 1);
        let verdict = |producer_id| {
            let pending = admissions.pending.borrow_mut().remove(&(partition, producer_id));
            pending.expect("the admission is pending").verdict(Ok(()), Planted::default())
        };
        assert_eq!((verdict(1), verdict(2)), (Err(AdmissionError::Retriable), Ok(())));
    }

    #[test]
    fn transient_errors_are_retriable_and_fencing_rejects_the_batch() {
        assert_eq!(verdict(ErrorCode::NONE), Ok(()));
        assert_eq!(verdict(ErrorCode::INVALID_TXN_STATE), Err(AdmissionError::NotInTransaction));
        let fenced = AdmissionError::Rejected(ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(verdict(ErrorCode::PRODUCER_FENCED), Err(fenced));
        for code in [
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ] {
            assert_eq!(verdict(code), Err(AdmissionError::Retriable));
        }
        // An empty response counts as no response.
        assert_eq!(
            verdict(response_code(AddPartitionsToTxnResponse::default())),
            Err(AdmissionError::Retriable)
        );
    }
}
