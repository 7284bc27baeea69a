//! A copier that reads records, writes others that are made of them to several partitions, and commits how far it has read, all in one transaction (exactly-once).
//!
//! It crashes at any point and comes back under the same transactional id. Often its former processes go on for a while and do not know that they have been
//! replaced. A few of its requests are stuck somewhere on their way: it gives them up, asks again over another connection, and they arrive later all the same.

mod instance;
mod plan;

use coord::transaction::Producer;

use self::instance::Instance;
use super::ClientEnv;
use crate::message::Response;

/// Processes that live at the same time, at most.
const INSTANCES_MAX: usize = 3;
/// Each process has so many numbers for its requests.
const NUMBERS: u64 = 1 << 32;

/// The version of the transaction protocol in which each transaction has an epoch of its own (KIP-890).
const EPOCH_PER_TRANSACTION: i16 = 2;

/// What stays the same from process to process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Character {
    /// Which transactor.
    number: u32,
    /// The version of the transaction protocol that it speaks.
    version: i16,
}

impl Character {
    fn transactional_id(self) -> String {
        format!("copier-{}", self.number)
    }

    fn has_epoch_per_transaction(self) -> bool {
        self.version >= EPOCH_PER_TRANSACTION
    }
}

/// See the module.
#[derive(Debug)]
pub struct Transactor {
    character: Character,
    /// The last one is the latest.
    instances: Vec<Instance>,
    started: u32,
}

impl Transactor {
    /// The transactor of that number, which speaks that version of the transaction protocol.
    /// It has had so many processes already.
    pub fn new(number: u32, version: i16, started: u32) -> Self {
        Transactor { character: Character { number, version }, instances: Vec::new(), started }
    }

    pub(super) fn turn(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.instances.retain(|instance| !instance.is_over());
        let is_replaced = !env.is_ending && env.random.one_in(80);
        if is_replaced && env.random.one_in(2) {
            env.oracle.count("crashes of transactors", u64::from(self.instances.pop().is_some()));
        }
        if self.instances.is_empty() || is_replaced {
            self.start();
        }
        for instance in &mut self.instances {
            instance.turn(env);
        }
        env.now_us + env.random.between(10_000, 60_000)
    }

    fn start(&mut self) {
        if self.instances.len() == INSTANCES_MAX {
            self.instances.remove(0);
        }
        self.started += 1;
        self.instances.push(Instance::new(self.character, self.started, u64::from(self.started) * NUMBERS));
    }

    pub(super) fn response(&mut self, number: u64, response: &Response, env: &mut ClientEnv<'_>) {
        for instance in &mut self.instances {
            let is_asker = number / NUMBERS == u64::from(instance.number());
            if is_asker || matches!(response, Response::Metadata(_)) {
                instance.response(number, response, env);
            }
        }
    }

    pub(super) fn unfinished(&self) -> Option<String> {
        let text = match self.instances.is_empty() {
            true => "it has yet to begin anew".to_owned(),
            false => self.instances.iter().find_map(Instance::unfinished)?,
        };
        Some(format!("{}: {text}", self.character.transactional_id()))
    }
}

/// What a request was about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    /// InitProducerId; with what it is, if it wants to go on (KIP-360).
    Begin(Option<Producer>),
    /// How far the input is worked off.
    FindPosition,
    /// The input.
    Read,
    /// AddPartitionsToTxn.
    AddPartitions,
    /// One of the transaction's batches.
    Write(usize),
    /// AddOffsetsToTxn.
    AddOffsets,
    /// TxnOffsetCommit.
    CommitOffset,
    /// OffsetCommit, outside of the transaction: the input is to be worked off once more.
    SetBack,
    /// EndTxn: committed or aborted.
    End(bool),
}
