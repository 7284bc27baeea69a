//! One instance of a transactor. Its steps are sequential, except that a transaction writes to different
//! partitions concurrently. With transaction protocol version 2, all its batches and its offset commit are
//! sent concurrently.

use std::collections::BTreeSet;

use coord::transaction::api::Partitions;
use coord::transaction::{self, Producer};
use coord::types::{BrokerId, LeaderEpoch};
use protocol::ErrorCode;
use protocol::partitioner::partition_of_group;
use storage::Offset;

use super::plan::{Plan, Sequences};
use super::{Step, TransactorConfig};
use crate::client::membership::CoordinatorLocation;
use crate::client::{ClientBase, ClientEnv};
use crate::message::{
    OFFSETS_TOPIC, OffsetKey, PartitionMetadata, Request, Response, TRANSACTIONS_TOPIC, TransactionRequest,
};
use crate::transactions::{GROUP_PREFIX, TransactionId, Work};

/// The maximum number of input batches per transaction.
const INPUTS_MAX: u64 = 4;
/// The transaction is aborted after more consecutive failures than this.
const FAILURES_MAX: u32 = 25;

#[derive(Debug)]
pub(crate) struct Instance {
    config: TransactorConfig,
    number: u32,
    base: ClientBase<Step>,
    /// The steps of the current phase that have not completed yet.
    steps: BTreeSet<Step>,
    producer: Option<Producer>,
    /// The next input offset to process, if known.
    position: Option<i64>,
    sequences: Sequences,
    transaction_count: u32,
    plan: Option<Plan>,
    /// The length of the oracle's position history and the coordinator's epoch when the position was
    /// requested.
    position_request: (usize, LeaderEpoch),
    /// The number of failures since the last completed step.
    failures: u32,
    paused_until_us: u64,
    is_terminated: bool,
}

impl Instance {
    /// Creates an instance whose correlation ids start above `base_correlation_id`.
    pub(crate) fn new(config: TransactorConfig, number: u32, base_correlation_id: u64) -> Self {
        Instance {
            config,
            number,
            base: ClientBase { last_correlation_id: base_correlation_id, ..ClientBase::default() },
            steps: BTreeSet::from([Step::InitProducerId(None)]),
            producer: None,
            position: None,
            sequences: Sequences::new(),
            transaction_count: 0,
            plan: None,
            position_request: (0, LeaderEpoch::UNKNOWN),
            failures: 0,
            paused_until_us: 0,
            is_terminated: false,
        }
    }

    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    /// Whether the instance was fenced or got another fatal error.
    pub(crate) fn is_terminated(&self) -> bool {
        self.is_terminated
    }

    /// Whether the instance is outside a transaction and has its input position.
    fn is_idle(&self) -> bool {
        self.steps.contains(&Step::Read)
    }

    pub(crate) fn pending_work(&self) -> Option<String> {
        let is_busy = !self.is_terminated && !self.is_idle();
        let work = self.plan.as_ref().map(|plan| plan.work);
        is_busy.then(|| format!("instance {} is still at {:?} of {work:?}", self.number, self.steps))
    }

    pub(crate) fn tick(&mut self, env: &mut ClientEnv<'_>) {
        self.base.refresh_metadata(env);
        if !self.base.take_timed_out(env.now_us).is_empty() {
            self.on_retriable_failure(env);
        }
        self.send_pending(env);
    }

    /// Sends a request for each current step that has none in flight.
    fn send_pending(&mut self, env: &mut ClientEnv<'_>) {
        if self.is_terminated || env.now_us < self.paused_until_us || env.faults_ended && self.is_idle() {
            return;
        }
        for step in self.steps.clone() {
            if !self.base.in_flight.values().any(|(_, sent)| *sent == step) {
                self.send(step, env);
            }
        }
    }

    fn send(&mut self, step: Step, env: &mut ClientEnv<'_>) {
        let Some((to, request)) = self.request(step, env) else {
            self.base.needs_metadata = true;
            return;
        };
        self.note(env, || format!("sends {step:?} to {to}"));
        self.base.send(to, step, request, env);
        if self.may_be_delayed(step) && env.random.one_in(60) {
            let (to, correlation_id, request) = env.requests.pop().expect("the request was just queued");
            let delay_us = env.random.between(300_000, 2_500_000);
            env.delayed_requests.push((delay_us, to, correlation_id, request));
        }
    }

    /// Whether later requests may overtake this one. The older transaction protocol cannot tolerate a delayed
    /// offset commit or EndTxn, even on Kafka: a late EndTxn ends the next transaction.
    fn may_be_delayed(&self, step: Step) -> bool {
        let breaks_older_protocol = matches!(step, Step::CommitOffset | Step::Rewind | Step::End(_));
        self.config.has_epoch_per_transaction() || !breaks_older_protocol
    }

    fn request(&mut self, step: Step, env: &mut ClientEnv<'_>) -> Option<(BrokerId, Request)> {
        let producer = self.producer.unwrap_or(Producer { id: -1, epoch: -1 });
        let version = self.config.version;
        match step {
            Step::InitProducerId(expected) => self.coordinator_request(transaction::Request::Init {
                timeout_ms: env.random.between(200, 1_500) as i32,
                expected,
                spare_producer_id: None,
            }),
            Step::FetchPosition => {
                let (coordinator, key) = self.input_offset_key()?;
                let history_len = env.oracle.transactions.position_history_len(self.config.number);
                self.position_request = (history_len, env.leader_epoch(coordinator.id));
                Some((coordinator.leader, Request::FetchStableOffset(key)))
            }
            Step::Read => {
                let PartitionMetadata { id, leader, leader_epoch, .. } = self.input()?;
                let position = Offset(self.position?);
                leader.is_some().then_some((leader, Request::FetchCommitted(id, position, leader_epoch)))
            }
            Step::AddPartitions => {
                let partitions = self.plan.as_ref()?.partitions.clone();
                self.coordinator_request(transaction::Request::Add { producer, partitions, version })
            }
            Step::AddOffsets => {
                let (coordinator, _) = self.input_offset_key()?;
                let partitions =
                    Partitions::from([(OFFSETS_TOPIC.to_owned(), [coordinator.id.partition.0].into())]);
                self.coordinator_request(transaction::Request::Add { producer, partitions, version })
            }
            Step::Write(index) => {
                let has_epoch_per_transaction = self.config.has_epoch_per_transaction();
                let plan =
                    self.plan.as_mut().filter(|plan| plan.may_send(index, has_epoch_per_transaction))?;
                let write = &mut plan.writes[index];
                let leader = self.base.metadata.partition(write.partition)?.leader;
                write.invoked_us.get_or_insert(env.now_us);
                let request = TransactionRequest::Produce {
                    transactional_id: self.config.transactional_id(),
                    version,
                    partition: write.partition,
                    batch: write.bytes.clone(),
                };
                leader.is_some().then_some((leader, Request::Transaction(request)))
            }
            Step::CommitOffset => {
                let (coordinator, key) = self.input_offset_key()?;
                let work = self.plan.as_ref()?.work;
                let request = TransactionRequest::CommitOffset {
                    transactional_id: self.config.transactional_id(),
                    version,
                    producer,
                    key,
                    offset: work.to,
                    metadata: work.encode(),
                };
                Some((coordinator.leader, Request::Transaction(request)))
            }
            Step::Rewind => {
                let (coordinator, key) = self.input_offset_key()?;
                Some((coordinator.leader, Request::CommitOffset(key, self.plan.as_ref()?.work.from, None)))
            }
            Step::End(is_commit) => self.coordinator_request(transaction::Request::End {
                producer,
                is_commit,
                version,
                spare_producer_id: None,
            }),
        }
    }

    /// Addresses a request to the transaction coordinator.
    fn coordinator_request(&self, request: transaction::Request) -> Option<(BrokerId, Request)> {
        let transactional_id = self.config.transactional_id();
        let partitions = self.base.metadata.partitions.iter();
        let partitions: Vec<_> =
            partitions.filter(|partition| partition.topic == TRANSACTIONS_TOPIC).collect();
        if partitions.is_empty() {
            return None;
        }
        let coordinator_partition = partition_of_group(&transactional_id, partitions.len() as i32);
        let leader = partitions[coordinator_partition as usize].leader;
        let request = TransactionRequest::Coordinator { transactional_id, request };
        leader.is_some().then_some((leader, Request::Transaction(request)))
    }

    /// The group coordinator and the key of the committed input offset.
    fn input_offset_key(&self) -> Option<(CoordinatorLocation, OffsetKey)> {
        let coordinator = CoordinatorLocation::find(&self.base.metadata, self.config.number as usize % 2)?;
        let input = self.input()?;
        let group = format!("{GROUP_PREFIX}{}", self.config.number);
        Some((
            coordinator,
            OffsetKey {
                coordinator_partition: coordinator.id,
                group,
                topic: input.topic,
                partition: input.id.partition.0,
            },
        ))
    }

    /// The partition that all transactors read. They write only to the others, because open transactions
    /// would block their reads.
    fn input(&self) -> Option<PartitionMetadata> {
        self.base.metadata.data_partitions().last().cloned()
    }

    pub(crate) fn on_response(&mut self, correlation_id: u64, response: &Response, env: &mut ClientEnv<'_>) {
        let Some(step) = self.base.complete(correlation_id, response) else {
            return self.send_pending(env);
        };
        // Responses for an abandoned transaction are ignored.
        if self.steps.contains(&step) {
            self.handle_response(step, response, env);
            self.send_pending(env);
        }
    }

    /// Adds a line to the trace.
    fn note(&self, env: &mut ClientEnv<'_>, text: impl FnOnce() -> String) {
        env.trace.note(|| format!("transactor {}, instance {}: {}", self.config.number, self.number, text()));
    }

    fn handle_response(&mut self, step: Step, response: &Response, env: &mut ClientEnv<'_>) {
        if !matches!(response, Response::FetchedCommitted(..)) {
            self.note(env, || format!("{step:?} returns {response:?}"));
        }
        match (step, response) {
            (Step::InitProducerId(_), Response::Producer(Ok(producer))) => {
                env.oracle.count("transactional producers initialized", 1);
                env.oracle.transactions.on_initialized(self.config.number, *producer);
                self.producer = Some(*producer);
                self.sequences.clear();
                self.complete(step, [Step::FetchPosition]);
            }
            (Step::FetchPosition, Response::OffsetFetched(found, epoch))
                if *epoch >= self.position_request.1 =>
            {
                let found = (*found).max(0);
                env.oracle.check_position(self.config.number, self.position_request.0, found);
                self.position = Some(found);
                self.complete(step, [Step::Read]);
            }
            (Step::Read, Response::FetchedCommitted(batches, aborted)) => {
                let (Some(input), Some(position)) = (self.input(), self.position) else { return };
                env.oracle.check_committed_fetch(input.id, Offset(position), batches, aborted);
                let count = env.random.between(1, INPUTS_MAX) as usize;
                match batches.iter().take(count).last() {
                    Some(last) => self.begin_transaction(position, last.span.end_offset.0, env),
                    None => self.paused_until_us = env.now_us + 20_000,
                }
            }
            (Step::Read, Response::OutOfRange(log_start)) => {
                let (Some(input), Some(position)) = (self.input(), self.position) else { return };
                env.oracle.check_out_of_range(input.id, Offset(position), *log_start);
                env.oracle.transactions.on_input_start(self.config.number, log_start.0);
                self.position = Some(log_start.0);
            }
            (Step::AddPartitions | Step::AddOffsets, Response::Producer(Ok(_))) => self.complete(step, []),
            (Step::Write(index), Response::Produced(Ok(offset))) => self.on_written(index, *offset, env),
            (Step::CommitOffset | Step::Rewind, Response::OffsetCommitted(ErrorCode::NONE)) => {
                self.complete(step, []);
                // With two clusters, the position alone must tell which transactions are committed.
                if step == Step::CommitOffset && env.oracle.mirroring.is_none() && env.random.one_in(12) {
                    self.steps.remove(&Step::End(true));
                    self.steps.insert(Step::Rewind);
                }
            }
            (Step::End(is_commit), Response::Producer(Ok(producer))) => {
                self.on_transaction_ended(is_commit, *producer, env)
            }
            (
                _,
                Response::Producer(Err(code))
                | Response::Produced(Err(code))
                | Response::OffsetCommitted(code),
            ) => self.on_error(*code, env),
            _ => self.on_retriable_failure(env),
        }
    }

    /// Completes a step. If no other remains, advances the transaction to its next phase.
    fn complete<const N: usize>(&mut self, step: Step, next: [Step; N]) {
        self.failures = 0;
        if let Some(plan) = &mut self.plan {
            plan.is_rewound |= step == Step::Rewind;
        }
        self.steps.remove(&step);
        self.steps.extend(next);
        let Some(plan) = self.plan.as_ref().filter(|_| self.steps.is_empty()) else { return };
        self.steps = match step {
            Step::AddPartitions => (0..plan.writes.len()).map(Step::Write).collect(),
            Step::Write(_) if !self.config.has_epoch_per_transaction() => [Step::AddOffsets].into(),
            Step::AddOffsets => [Step::CommitOffset].into(),
            _ => [Step::End(true)].into(),
        };
    }

    /// Begins a transaction for the input offsets `from..to`.
    fn begin_transaction(&mut self, from: i64, to: i64, env: &mut ClientEnv<'_>) {
        let (Some(producer), Some(input)) = (self.producer, self.input()) else { return };
        self.transaction_count += 1;
        let transaction = TransactionId {
            transactor: self.config.number,
            instance: self.number,
            number: self.transaction_count,
        };
        let outputs = self.base.metadata.data_partitions().filter(|partition| partition.id != input.id);
        let outputs: Vec<PartitionMetadata> = outputs.cloned().collect();
        let work = Work { transaction, from, to };
        let plan = Plan::generate(work, producer, &outputs, &mut self.sequences, env);
        self.steps = match self.config.has_epoch_per_transaction() {
            true => (0..plan.writes.len()).map(Step::Write).chain([Step::CommitOffset]).collect(),
            false => [Step::AddPartitions].into(),
        };
        self.plan = Some(plan);
        self.failures = 0;
        if env.random.one_in(60) {
            // Stall, possibly for longer than the transaction timeout.
            self.paused_until_us = env.now_us + env.random.between(500_000, 5_000_000);
        }
    }

    fn on_written(&mut self, index: usize, offset: Offset, env: &mut ClientEnv<'_>) {
        let (Some(plan), Some(producer)) = (&mut self.plan, self.producer) else { return };
        let write = &mut plan.writes[index];
        write.is_written = true;
        let times_us = (write.invoked_us.unwrap_or_default(), env.now_us);
        let (id, sequence) = (write.partition, (producer.id, write.base_sequence));
        env.oracle.on_transactional_write(plan.work.transaction, id, offset, sequence, times_us);
        self.complete(Step::Write(index), []);
        if self.steps.contains(&Step::End(true)) && env.random.one_in(8) {
            self.steps = [Step::End(false)].into();
        }
    }

    fn on_transaction_ended(&mut self, is_commit: bool, producer: Producer, env: &mut ClientEnv<'_>) {
        let Some(plan) = self.plan.take() else { return };
        env.oracle.on_transaction_ended(plan.work.transaction, is_commit);
        // Late responses must not be attributed to the next transaction.
        self.base.in_flight.clear();
        self.failures = 0;
        self.steps = [Step::FetchPosition].into();
        if is_commit && !plan.is_rewound {
            self.position = Some(plan.work.to);
            self.steps = [Step::Read].into();
        }
        if self.config.has_epoch_per_transaction() {
            self.producer = Some(producer);
            self.sequences.clear();
        } else if !plan.is_fully_written() {
            // The next sequence numbers are unknown, so bump the epoch.
            self.steps = [Step::InitProducerId(self.producer)].into();
        }
    }

    fn on_error(&mut self, code: ErrorCode, env: &mut ClientEnv<'_>) {
        match code {
            ErrorCode::PRODUCER_FENCED
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_PRODUCER_ID_MAPPING
            | ErrorCode::INVALID_TXN_STATE => {
                env.oracle.count("transactional producers fenced", 1);
                self.is_terminated = true;
            }
            ErrorCode::TRANSACTION_ABORTABLE => self.abort(),
            _ => self.on_retriable_failure(env),
        }
    }

    /// Backs off before a retry. After too many failures, aborts the transaction unless it is already ending.
    fn on_retriable_failure(&mut self, env: &mut ClientEnv<'_>) {
        self.failures += 1;
        self.base.needs_metadata = true;
        self.paused_until_us = self.paused_until_us.max(env.now_us + env.random.between(2_000, 40_000));
        let is_in_end_txn = self.steps.iter().any(|step| matches!(step, Step::End(_)));
        if self.failures > FAILURES_MAX && self.plan.is_some() && !is_in_end_txn {
            self.abort();
        }
    }

    fn abort(&mut self) {
        self.failures = 0;
        self.base.in_flight.clear();
        self.steps = [Step::End(false)].into();
    }
}
