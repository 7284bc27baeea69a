//! Adds partitions to a transaction and verifies them. A transactional batch is written only to a partition
//! that is registered with the coordinator.

use protocol::ErrorCode;

use super::api::{Output, Partitions, TransactionReply};
use super::coordinator::TransactionCoordinator;
use super::limits::{Memory, PARTITIONS_RECORD_BYTES_MAX, record_bytes};
use super::state::{LAST_EPOCH, NO_PRODUCER_EPOCH, Producer, Transaction, TransactionState};
use crate::coordinator::ReplyToken;

impl TransactionCoordinator {
    pub(super) fn add(
        &mut self,
        id: &str,
        producer: Producer,
        mut partitions: Partitions,
        version: i16,
        token: ReplyToken,
    ) -> Output {
        let stored = match self.check_producer(id, producer) {
            Ok(stored) => stored,
            Err(code) => return Output::reply(token, TransactionReply::Rejected(code)),
        };
        partitions.retain(|_, indexes| !indexes.is_empty());
        let done = TransactionReply::Done(producer);
        let mut merged = match stored.state {
            TransactionState::Ongoing if contains(&stored.partitions, &partitions) => {
                return Output::reply(token, done);
            }
            TransactionState::Ongoing => stored.partitions.clone(),
            // Earlier releases handed out the epoch that is reserved for markers.
            _ if producer.epoch > LAST_EPOCH => {
                return Output::reply(token, TransactionReply::Rejected(ErrorCode::PRODUCER_FENCED));
            }
            _ => Partitions::new(),
        };
        for (topic, added) in partitions {
            merged.entry(topic).or_default().extend(added);
        }
        let needed = self
            .memory
            .total
            .get()
            .replaced(Memory::estimate(id, &stored.partitions), Memory::estimate(id, &merged));
        if record_bytes(&merged) > PARTITIONS_RECORD_BYTES_MAX
            || needed.partitions > self.config.memory_max.partitions
        {
            return Output::reply(token, TransactionReply::Rejected(ErrorCode::POLICY_VIOLATION));
        }
        let started_ms = match stored.state {
            TransactionState::Ongoing => stored.started_ms,
            _ => self.now.wall,
        };
        let transaction = Transaction {
            state: TransactionState::Ongoing,
            partitions: merged,
            started_ms,
            last_producer_epoch: NO_PRODUCER_EPOCH,
            version,
            ..stored.clone()
        };
        let mut output = Output::reply(token, done);
        output.records.push(self.state_record(id, transaction));
        output
    }

    /// Checks that the producer is current and that its open transaction includes all of the partitions.
    pub(super) fn verify(&self, id: &str, producer: Producer, partitions: &Partitions) -> TransactionReply {
        match self.check_producer(id, producer) {
            Err(code) => TransactionReply::Rejected(code),
            // The transaction has not started, is ending or has ended.
            Ok(stored) if stored.state != TransactionState::Ongoing => {
                TransactionReply::Rejected(ErrorCode::INVALID_TXN_STATE)
            }
            Ok(stored) if contains(&stored.partitions, partitions) => TransactionReply::Done(producer),
            Ok(_) => TransactionReply::Rejected(ErrorCode::INVALID_TXN_STATE),
        }
    }

    /// Returns the id's state if `producer` has its current producer id and epoch.
    pub(super) fn check_producer(&self, id: &str, producer: Producer) -> Result<&Transaction, ErrorCode> {
        let stored = self.transaction(id).ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
        if stored.producer.id != producer.id {
            return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        }
        if stored.producer.epoch != producer.epoch {
            return Err(ErrorCode::PRODUCER_FENCED);
        }
        Ok(stored)
    }
}

pub(super) fn contains(superset: &Partitions, subset: &Partitions) -> bool {
    subset
        .iter()
        .all(|(topic, partitions)| superset.get(topic).is_some_and(|indexes| partitions.is_subset(indexes)))
}
