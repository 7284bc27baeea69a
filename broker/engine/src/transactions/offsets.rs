//! Transactional offset commits (TxnOffsetCommit). Like any transactional batch, they need admission before
//! they reach the group coordinator.

use std::rc::Rc;

use coord::coordinator::{Now, ReplyToken};
use coord::group::{GroupCoordinator, GroupReply, Output};
use coord::transaction::Producer;
use protocol::ErrorCode;

use super::admission::{self, AdmissionError, AdmissionRequest};
use super::host::TransactionHost;
use crate::coordinators::host::CoordinatorHost;
use crate::coordinators::operations;

/// The client of a TxnOffsetCommit request.
#[derive(Debug, Clone)]
pub struct OffsetsClient {
    pub transactional_id: String,
    pub producer: Producer,
    /// The client's transaction protocol version.
    pub version: i16,
}

/// Runs `decision` on the group coordinator of `partition`, on this shard, once the offsets are admitted.
/// `map_error` converts an admission error to an error code.
///
/// # Errors
/// Returns the error code for the client if admission fails or the coordinator is unavailable.
pub async fn commit<H: TransactionHost>(
    host: Rc<H>,
    partition: i32,
    client: OffsetsClient,
    map_error: impl FnOnce(AdmissionError) -> ErrorCode + 'static,
    decision: impl FnOnce(&mut GroupCoordinator, Now, ReplyToken) -> Output + 'static,
) -> Result<GroupReply, ErrorCode> {
    let coordinators = CoordinatorHost::<GroupCoordinator>::coordinators(&*host);
    let offsets_partition = coordinators.partition(partition)?.log.log().id();
    let OffsetsClient { transactional_id, producer, version } = client;
    let request = AdmissionRequest { transactional_id, producer, version, partition: offsets_partition };
    let submitted = admission::run(&host, request, move |host, verdict| {
        verdict.map_err(map_error)?;
        Ok::<_, ErrorCode>(operations::submit_now(host, partition, decision))
    });
    submitted.await?.await
}
