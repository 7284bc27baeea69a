//! Offsets that a group commits as a part of a transaction (TxnOffsetCommit): they go to the group's coordinator when the transaction's one knows of its partition, as
//! any batch of the transaction does.

use std::rc::Rc;

use coord::coordinator::{Now, ReplyToken};
use coord::group::{GroupCoordinator, GroupReply, Output};
use coord::transaction::Producer;
use protocol::ErrorCode;

use super::admission::{self, Membership, NotAdmitted};
use super::host::TransactionHost;
use crate::coordinators::ask;
use crate::coordinators::host::CoordinatorHost;

/// Whose offsets are committed.
#[derive(Debug, Clone)]
pub struct OffsetsClient {
    /// The transactional id of the request.
    pub transactional_id: String,
    /// Its producer.
    pub producer: Producer,
    /// The version of the transaction protocol that it speaks.
    pub version: i16,
}

/// Has the group's coordinator decide, which is that of `partition` on this shard. `refusal` says what the client is told if the offsets are not admitted.
///
/// # Errors
/// What the client is told instead of an answer.
pub async fn commit<H: TransactionHost>(
    host: Rc<H>,
    partition: i32,
    client: OffsetsClient,
    refusal: impl FnOnce(NotAdmitted) -> ErrorCode + 'static,
    decision: impl FnOnce(&mut GroupCoordinator, Now, ReplyToken) -> Output + 'static,
) -> Result<GroupReply, ErrorCode> {
    let coordinators = CoordinatorHost::<GroupCoordinator>::coordinators(&*host);
    let log = coordinators.partition(partition)?.log.log().id();
    let OffsetsClient { transactional_id, producer, version } = client;
    let membership = Membership { transactional_id, producer, version, partition: log };
    let decided = admission::run(&host, membership, move |host, verdict| {
        verdict.map_err(refusal)?;
        Ok::<_, ErrorCode>(ask::submit_now(host, partition, decision))
    });
    decided.await?.await
}
