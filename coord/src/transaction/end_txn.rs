//! Ends a transaction, on its producer's request (EndTxn) or by fencing the producer.
//!
//! With transaction version 2, ending a transaction bumps the epoch, so that late requests cannot be mistaken
//! for part of the next transaction. A request whose epoch is one below the stored one is therefore a retry,
//! or comes from a fenced producer.

use protocol::ErrorCode;

use super::api::{Output, TransactionReply};
use super::coordinator::TransactionCoordinator;
use super::state::{
    EPOCH_PER_TRANSACTION, LAST_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, Producer, Transaction,
    TransactionState,
};
use crate::coordinator::ReplyToken;

impl TransactionCoordinator {
    pub(super) fn end(
        &mut self,
        id: &str,
        producer: Producer,
        is_commit: bool,
        version: i16,
        spare_producer_id: Option<i64>,
        token: ReplyToken,
    ) -> Output {
        let Some(stored) = self.transaction(id) else {
            return Output::reply(token, TransactionReply::Rejected(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
        };
        if version < EPOCH_PER_TRANSACTION {
            return self.end_with_same_epoch(id, producer, is_commit, version, token);
        }
        let reply = match (self.is_current(stored, producer), stored.state, is_commit) {
            (None, ..) if stored.producer.id != producer.id => {
                TransactionReply::Rejected(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
            }
            (None, ..) => TransactionReply::Rejected(ErrorCode::PRODUCER_FENCED),
            (Some(true), TransactionState::Ongoing, _) | (Some(true), _, false) => {
                return self.end_with_next_epoch(id, producer, is_commit, version, spare_producer_id, token);
            }
            (Some(true), _, true) => TransactionReply::Rejected(ErrorCode::INVALID_TXN_STATE),
            // The coordinator's abort has used the epoch that is reserved for markers: the producer continues
            // under a new id.
            (Some(false), TransactionState::CompleteAbort, false) if stored.producer.epoch > LAST_EPOCH => {
                return self.end_with_next_epoch(id, producer, false, version, spare_producer_id, token);
            }
            (Some(false), TransactionState::CompleteCommit, true)
            | (Some(false), TransactionState::CompleteAbort, false) => {
                TransactionReply::Done(stored.producer)
            }
            // The coordinator aborted the transaction. Kafka's INVALID_TXN_STATE would be fatal to the
            // application.
            (Some(false), TransactionState::CompleteAbort, true) => {
                TransactionReply::Rejected(ErrorCode::PRODUCER_FENCED)
            }
            (Some(false), TransactionState::CompleteCommit, false) => {
                TransactionReply::Rejected(ErrorCode::INVALID_TXN_STATE)
            }
            (Some(false), ..) => TransactionReply::Rejected(ErrorCode::PRODUCER_FENCED),
        };
        Output::reply(token, reply)
    }

    /// Returns `Some(true)` if `producer` has the stored id and epoch, `Some(false)` if it has the id and
    /// epoch from before the last bump, and `None` otherwise.
    fn is_current(&self, stored: &Transaction, producer: Producer) -> Option<bool> {
        let is_last_epoch_of_previous_id = producer.id == stored.previous_producer_id
            && producer.epoch >= LAST_EPOCH
            && stored.producer.epoch == self.config.first_epoch;
        match stored.producer {
            current if current == producer => Some(true),
            current if current.id == producer.id && current.epoch == producer.epoch.wrapping_add(1) => {
                Some(false)
            }
            _ if is_last_epoch_of_previous_id => Some(false),
            _ => None,
        }
    }

    /// EndTxn for transaction versions 0 and 1, which keep the epoch.
    fn end_with_same_epoch(
        &mut self,
        id: &str,
        producer: Producer,
        is_commit: bool,
        version: i16,
        token: ReplyToken,
    ) -> Output {
        let stored = match self.check_producer(id, producer) {
            Ok(stored) => stored,
            Err(code) => return Output::reply(token, TransactionReply::Rejected(code)),
        };
        match (stored.state, is_commit) {
            (TransactionState::Ongoing, _) => {
                let transaction = Transaction { version, ..stored.clone() };
                let mut output = Output::reply(token, TransactionReply::Done(producer));
                output.extend(self.prepare(id, transaction, is_commit));
                output
            }
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => {
                Output::reply(token, TransactionReply::Done(producer))
            }
            _ => Output::reply(token, TransactionReply::Rejected(ErrorCode::INVALID_TXN_STATE)),
        }
    }

    /// EndTxn for transaction version 2: the markers carry the next epoch, which the producer then uses.
    /// Without an open transaction there are no markers, but the producer still expects a new epoch.
    fn end_with_next_epoch(
        &mut self,
        id: &str,
        producer: Producer,
        is_commit: bool,
        version: i16,
        spare_producer_id: Option<i64>,
        token: ReplyToken,
    ) -> Output {
        let Some(next) = self.with_next_epoch(id, version, spare_producer_id) else {
            return Output::reply(token, TransactionReply::NeedsProducerId);
        };
        let next = Transaction { last_producer_epoch: producer.epoch, ..next };
        let mut output =
            Output::reply(token, TransactionReply::Done(next.next_producer(self.config.first_epoch)));
        match next.state {
            TransactionState::Ongoing => output.extend(self.prepare(id, next, is_commit)),
            _ => output.records.push(self.state_record(id, self.completed_state(next, is_commit))),
        }
        output
    }

    /// Returns the id's state with the epoch bumped, and with a next producer id if the epochs are exhausted.
    /// Returns `None` if a spare producer id is needed but missing.
    fn with_next_epoch(&self, id: &str, version: i16, spare_producer_id: Option<i64>) -> Option<Transaction> {
        let stored = self.transaction(id).expect("looked up by the caller");
        let next_producer_id = match stored.producer.epoch < LAST_EPOCH {
            // The bumped epoch is at most `LAST_EPOCH`, which the producer may still use.
            true => NO_PRODUCER_ID,
            false => spare_producer_id?,
        };
        let producer = Producer { epoch: stored.producer.epoch.saturating_add(1), ..stored.producer };
        Some(Transaction { producer, next_producer_id, version, ..stored.clone() })
    }

    /// Bumps the epoch of an open transaction and aborts it. `may_resume` means that no other producer takes
    /// over the id, so this one may request a new epoch.
    pub(super) fn fence(&mut self, id: &str, may_resume: bool) -> Output {
        let stored = self.transaction(id).expect("looked up by the caller");
        let producer = Producer { epoch: stored.producer.epoch.saturating_add(1), ..stored.producer };
        let last_producer_epoch = if may_resume { stored.producer.epoch } else { NO_PRODUCER_EPOCH };
        let transaction = Transaction { producer, last_producer_epoch, ..stored.clone() };
        self.prepare(id, transaction, false)
    }

    /// Records the outcome of a transaction and emits its markers.
    pub(super) fn prepare(&self, id: &str, transaction: Transaction, is_commit: bool) -> Output {
        let state = if is_commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        let transaction = Transaction { state, ..transaction };
        let marker = Self::build_marker(id, &transaction, transaction.partitions.clone());
        Output {
            records: vec![self.state_record(id, transaction)],
            messages: marker.into_iter().collect(),
            ..Output::default()
        }
    }
}
