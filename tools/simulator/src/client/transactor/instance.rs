//! One instance of a transactor. Its steps are sequential, except that the batches of a transaction are sent
//! concurrently.

use std::collections::BTreeSet;

use coord::transaction::api::Partitions;
use coord::transaction::{self, Producer};
use coord::types::{BrokerId, LeaderEpoch};
use protocol::ErrorCode;
use protocol::partitioner::partition_of_group;
use storage::Offset;

use super::plan::{Plan, Sequences};
use super::{Character, Task};
use crate::client::share::Home;
use crate::client::{Base, ClientEnv};
use crate::message::{
    OFFSETS_TOPIC, OffsetOf, PartitionMetadata, Request, Response, TRANSACTIONS_TOPIC, TransactionRequest,
};
use crate::transactions::{GROUPS, TransactionId, Work};

/// The maximum number of input batches per transaction.
const INPUTS_MAX: u64 = 4;
/// The transaction is aborted after more consecutive failures than this.
const PATIENCE: u32 = 25;

#[derive(Debug)]
pub struct Instance {
    character: Character,
    number: u32,
    base: Base<Task>,
    /// The current steps, which may run in any order.
    tasks: BTreeSet<Task>,
    producer: Option<Producer>,
    /// The next input offset to process, if known.
    position: Option<i64>,
    sequences: Sequences,
    transactions: u32,
    plan: Option<Plan>,
    /// The length of the oracle's position history and the coordinator's epoch when the position was
    /// requested.
    asked: (usize, LeaderEpoch),
    /// The number of failures since the last completed step.
    failures: u32,
    rests_until_us: u64,
    is_over: bool,
}

impl Instance {
    /// Creates an instance whose correlation ids start above `base_correlation_id`.
    pub fn new(character: Character, number: u32, first: u64) -> Self {
        Instance {
            character,
            number,
            base: Base { next_number: first, ..Base::default() },
            tasks: BTreeSet::from([Task::Begin(None)]),
            producer: None,
            position: None,
            sequences: Sequences::new(),
            transactions: 0,
            plan: None,
            asked: (0, LeaderEpoch::UNKNOWN),
            failures: 0,
            rests_until_us: 0,
            is_over: false,
        }
    }

    pub fn number(&self) -> u32 {
        self.number
    }

    /// Whether the instance was fenced or got another fatal error.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Whether the instance is outside a transaction and has its input position.
    fn is_at_rest(&self) -> bool {
        self.tasks.contains(&Task::Read)
    }

    pub fn unfinished(&self) -> Option<String> {
        let is_busy = !self.is_over && !self.is_at_rest();
        let work = self.plan.as_ref().map(|plan| plan.work);
        is_busy.then(|| format!("process {} is still at {:?} of {work:?}", self.number, self.tasks))
    }

    pub fn turn(&mut self, env: &mut ClientEnv<'_>) {
        self.base.refresh(env);
        if !self.base.timed_out(env.now_us).is_empty() {
            self.failed(env);
        }
        self.act(env);
    }

    /// Sends a request for each current step that has none in flight.
    fn act(&mut self, env: &mut ClientEnv<'_>) {
        if self.is_over || env.now_us < self.rests_until_us || env.is_ending && self.is_at_rest() {
            return;
        }
        for task in self.tasks.clone() {
            if !self.base.asked.values().any(|(_, asked)| *asked == task) {
                self.ask(task, env);
            }
        }
    }

    fn ask(&mut self, task: Task, env: &mut ClientEnv<'_>) {
        let Some((to, request)) = self.request(task, env) else {
            self.base.wants_metadata = true;
            return;
        };
        self.note(env, || format!("asks {to} for {task:?}"));
        self.base.ask(to, task, request, env);
        if self.may_be_late(task) && env.random.one_in(60) {
            let (to, number, request) = env.requests.pop().expect("the request was just queued");
            let delay_us = env.random.between(300_000, 2_500_000);
            env.late_requests.push((delay_us, to, number, request));
        }
    }

    /// Whether the request may be overtaken by later ones. The older transaction protocol does not tolerate
    /// that with any broker: a late EndTxn ends the next transaction.
    fn may_be_late(&self, task: Task) -> bool {
        let harms_older = matches!(task, Task::CommitOffset | Task::SetBack | Task::End(_));
        self.character.has_epoch_per_transaction() || !harms_older
    }

    fn request(&mut self, task: Task, env: &mut ClientEnv<'_>) -> Option<(BrokerId, Request)> {
        let producer = self.producer.unwrap_or(Producer { id: -1, epoch: -1 });
        let version = self.character.version;
        match task {
            Task::Begin(expected) => self.coordinate(transaction::Request::Init {
                timeout_ms: env.random.between(200, 1_500) as i32,
                expected,
                spare_producer_id: None,
            }),
            Task::FindPosition => {
                let (home, of) = self.offset()?;
                let known = env.oracle.transactions.position_asked(self.character.number);
                self.asked = (known, env.leader_epoch(home.id));
                Some((home.leader, Request::FetchStableOffset(of)))
            }
            Task::Read => {
                let PartitionMetadata { id, leader, leader_epoch, .. } = self.input()?;
                let position = Offset(self.position?);
                leader.is_some().then_some((leader, Request::FetchCommitted(id, position, leader_epoch)))
            }
            Task::AddPartitions => {
                let partitions = self.plan.as_ref()?.partitions.clone();
                self.coordinate(transaction::Request::Add { producer, partitions, version })
            }
            Task::AddOffsets => {
                let (home, _) = self.offset()?;
                let partitions = Partitions::from([(OFFSETS_TOPIC.to_owned(), [home.id.partition.0].into())]);
                self.coordinate(transaction::Request::Add { producer, partitions, version })
            }
            Task::Write(at) => {
                let has_own_epoch = self.character.has_epoch_per_transaction();
                let plan = self.plan.as_mut().filter(|plan| plan.may_send(at, has_own_epoch))?;
                let write = &mut plan.writes[at];
                let leader = self.base.metadata.partition(write.partition)?.leader;
                write.invoked_us.get_or_insert(env.now_us);
                let request = TransactionRequest::Produce {
                    transactional_id: self.character.transactional_id(),
                    version,
                    partition: write.partition,
                    batch: write.bytes.clone(),
                };
                leader.is_some().then_some((leader, Request::Transaction(request)))
            }
            Task::CommitOffset => {
                let (home, of) = self.offset()?;
                let work = self.plan.as_ref()?.work;
                let request = TransactionRequest::CommitOffset {
                    transactional_id: self.character.transactional_id(),
                    version,
                    producer,
                    of,
                    offset: work.to,
                    metadata: work.encode(),
                };
                Some((home.leader, Request::Transaction(request)))
            }
            Task::SetBack => {
                let (home, of) = self.offset()?;
                Some((home.leader, Request::CommitOffset(of, self.plan.as_ref()?.work.from, None)))
            }
            Task::End(is_commit) => self.coordinate(transaction::Request::End {
                producer,
                is_commit,
                version,
                spare_producer_id: None,
            }),
        }
    }

    /// Addresses a request to the transaction coordinator.
    fn coordinate(&self, request: transaction::Request) -> Option<(BrokerId, Request)> {
        let transactional_id = self.character.transactional_id();
        let partitions = self.base.metadata.partitions.iter();
        let partitions: Vec<_> =
            partitions.filter(|partition| partition.topic == TRANSACTIONS_TOPIC).collect();
        if partitions.is_empty() {
            return None;
        }
        let home = partition_of_group(&transactional_id, partitions.len() as i32);
        let leader = partitions[home as usize].leader;
        let request = TransactionRequest::Coordinate { transactional_id, request };
        leader.is_some().then_some((leader, Request::Transaction(request)))
    }

    /// The group coordinator and the key of the committed input offset.
    fn offset(&self) -> Option<(Home, OffsetOf)> {
        let home = Home::find(&self.base.metadata, self.character.number as usize % 2)?;
        let input = self.input()?;
        let group = format!("{GROUPS}{}", self.character.number);
        Some((home, OffsetOf { home: home.id, group, topic: input.topic, partition: input.id.partition.0 }))
    }

    /// The partition that all transactors read. They write only to the others, because open transactions
    /// would block their reads.
    fn input(&self) -> Option<PartitionMetadata> {
        self.base.metadata.data_partitions().last().cloned()
    }

    pub fn response(&mut self, number: u64, response: &Response, env: &mut ClientEnv<'_>) {
        let Some(task) = self.base.answered(number, response) else { return self.act(env) };
        // Responses for an abandoned transaction are ignored.
        if self.tasks.contains(&task) {
            self.heard(task, response, env);
            self.act(env);
        }
    }

    /// Adds a line to the trace.
    fn note(&self, env: &mut ClientEnv<'_>, text: impl FnOnce() -> String) {
        env.trace.note(|| format!("copier {}, process {}: {}", self.character.number, self.number, text()));
    }

    fn heard(&mut self, task: Task, response: &Response, env: &mut ClientEnv<'_>) {
        if !matches!(response, Response::FetchedCommitted(..)) {
            self.note(env, || format!("{task:?} is answered with {response:?}"));
        }
        match (task, response) {
            (Task::Begin(_), Response::Producer(Ok(producer))) => {
                env.oracle.count("transactional producers", 1);
                env.oracle.transactions.begun(self.character.number, *producer);
                self.producer = Some(*producer);
                self.sequences.clear();
                self.done(task, [Task::FindPosition]);
            }
            (Task::FindPosition, Response::Offset(found, epoch)) if *epoch >= self.asked.1 => {
                let found = (*found).max(0);
                env.oracle.position_found(self.character.number, self.asked.0, found);
                self.position = Some(found);
                self.done(task, [Task::Read]);
            }
            (Task::Read, Response::FetchedCommitted(batches, aborted)) => {
                let (Some(input), Some(position)) = (self.input(), self.position) else { return };
                env.oracle.read_committed(input.id, Offset(position), batches, aborted);
                let count = env.random.between(1, INPUTS_MAX) as usize;
                match batches.iter().take(count).last() {
                    Some(last) => self.plan(position, last.span.end_offset.0, env),
                    None => self.rests_until_us = env.now_us + 20_000,
                }
            }
            (Task::Read, Response::OutOfRange(log_start)) => {
                let (Some(input), Some(position)) = (self.input(), self.position) else { return };
                env.oracle.out_of_range(input.id, Offset(position), *log_start);
                env.oracle.transactions.input_begins(self.character.number, log_start.0);
                self.position = Some(log_start.0);
            }
            (Task::AddPartitions | Task::AddOffsets, Response::Producer(Ok(_))) => self.done(task, []),
            (Task::Write(at), Response::Produced(Ok(offset))) => self.written(at, *offset, env),
            (Task::CommitOffset | Task::SetBack, Response::OffsetCommitted(ErrorCode::NONE)) => {
                self.done(task, []);
                if task == Task::CommitOffset && env.random.one_in(12) {
                    self.tasks.remove(&Task::End(true));
                    self.tasks.insert(Task::SetBack);
                }
            }
            (Task::End(is_commit), Response::Producer(Ok(producer))) => self.ended(is_commit, *producer, env),
            (
                _,
                Response::Producer(Err(code))
                | Response::Produced(Err(code))
                | Response::OffsetCommitted(code),
            ) => self.refused(*code, env),
            _ => self.failed(env),
        }
    }

    /// Completes a step. If no other remains, advances the transaction to its next phase.
    fn done<const N: usize>(&mut self, task: Task, next: [Task; N]) {
        self.failures = 0;
        if let Some(plan) = &mut self.plan {
            plan.is_set_back |= task == Task::SetBack;
        }
        self.tasks.remove(&task);
        self.tasks.extend(next);
        let Some(plan) = self.plan.as_ref().filter(|_| self.tasks.is_empty()) else { return };
        self.tasks = match task {
            Task::AddPartitions => (0..plan.writes.len()).map(Task::Write).collect(),
            Task::Write(_) if !self.character.has_epoch_per_transaction() => [Task::AddOffsets].into(),
            Task::AddOffsets => [Task::CommitOffset].into(),
            _ => [Task::End(true)].into(),
        };
    }

    /// Begins a transaction for the input offsets `from..to`.
    fn plan(&mut self, from: i64, to: i64, env: &mut ClientEnv<'_>) {
        let (Some(producer), Some(input)) = (self.producer, self.input()) else { return };
        self.transactions += 1;
        let transaction = TransactionId {
            transactor: self.character.number,
            instance: self.number,
            number: self.transactions,
        };
        let outputs = self.base.metadata.data_partitions().filter(|partition| partition.id != input.id);
        let outputs: Vec<PartitionMetadata> = outputs.cloned().collect();
        let work = Work { transaction, from, to };
        let plan = Plan::draw(work, producer, &outputs, &mut self.sequences, env);
        self.tasks = match self.character.has_epoch_per_transaction() {
            true => (0..plan.writes.len()).map(Task::Write).chain([Task::CommitOffset]).collect(),
            false => [Task::AddPartitions].into(),
        };
        self.plan = Some(plan);
        self.failures = 0;
        if env.random.one_in(60) {
            // Stall, possibly for longer than the transaction timeout.
            self.rests_until_us = env.now_us + env.random.between(500_000, 5_000_000);
        }
    }

    fn written(&mut self, at: usize, offset: Offset, env: &mut ClientEnv<'_>) {
        let (Some(plan), Some(producer)) = (&mut self.plan, self.producer) else { return };
        let write = &mut plan.writes[at];
        write.is_written = true;
        let times_us = (write.invoked_us.unwrap_or_default(), env.now_us);
        let (id, sequence) = (write.partition, (producer.id, write.base_sequence));
        env.oracle.written_in_transaction(plan.work.transaction, id, offset, sequence, times_us);
        self.done(Task::Write(at), []);
        if self.tasks.contains(&Task::End(true)) && env.random.one_in(8) {
            self.tasks = [Task::End(false)].into();
        }
    }

    fn ended(&mut self, is_commit: bool, producer: Producer, env: &mut ClientEnv<'_>) {
        let Some(plan) = self.plan.take() else { return };
        env.oracle.transaction_ended(plan.work.transaction, is_commit);
        // Late responses must not be attributed to the next transaction.
        self.base.asked.clear();
        self.failures = 0;
        self.tasks = [Task::FindPosition].into();
        if is_commit && !plan.is_set_back {
            self.position = Some(plan.work.to);
            self.tasks = [Task::Read].into();
        }
        if self.character.has_epoch_per_transaction() {
            self.producer = Some(producer);
            self.sequences.clear();
        } else if !plan.is_settled() {
            // The next sequence numbers are unknown, so bump the epoch.
            self.tasks = [Task::Begin(self.producer)].into();
        }
    }

    fn refused(&mut self, code: ErrorCode, env: &mut ClientEnv<'_>) {
        match code {
            ErrorCode::PRODUCER_FENCED
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_PRODUCER_ID_MAPPING
            | ErrorCode::INVALID_TXN_STATE => {
                env.oracle.count("transactional producers fenced", 1);
                self.is_over = true;
            }
            ErrorCode::TRANSACTION_ABORTABLE => self.abort(),
            _ => self.failed(env),
        }
    }

    /// Backs off before a retry. After too many failures, aborts the transaction unless it is already ending.
    fn failed(&mut self, env: &mut ClientEnv<'_>) {
        self.failures += 1;
        self.base.wants_metadata = true;
        self.rests_until_us = self.rests_until_us.max(env.now_us + env.random.between(2_000, 40_000));
        let is_ending = self.tasks.iter().any(|task| matches!(task, Task::End(_)));
        if self.failures > PATIENCE && self.plan.is_some() && !is_ending {
            self.abort();
        }
    }

    fn abort(&mut self) {
        self.failures = 0;
        self.base.asked.clear();
        self.tasks = [Task::End(false)].into();
    }
}
