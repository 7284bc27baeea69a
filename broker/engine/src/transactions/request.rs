//! Requests to the coordinator of a transactional id.

use std::rc::Rc;

use coord::coordinator::Now;
use coord::metadata::MetadataImage;
use coord::security::Principal;
use coord::transaction::api::Output;
use coord::transaction::{Producer, Request, TransactionCoordinator, TransactionReply};
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::partitioner::partition_of_group;
use storage::PartitionId;
use storage::TopicIdPartition;

use super::host::TransactionHost;
use crate::coordinators::location::locate_coordinator;
use crate::coordinators::operations;
use crate::data::partitions;

/// Submits a request to the coordinator, which must be on this node, and allocates a producer id if it needs
/// one. Returns the producer's id and epoch once they are committed.
///
/// # Errors
/// Returns the error code for the client if the coordinator is unavailable or rejects the request.
pub async fn request<H: TransactionHost>(
    host: &Rc<H>,
    transactional_id: &str,
    request: Request,
) -> Result<Producer, ErrorCode> {
    request_as(host, None, transactional_id, request).await
}

/// Like [`request`], on behalf of `principal`, which may use its memory reserve if transactional ids have
/// reached their memory limit.
///
/// # Errors
///
/// Returns the error code for the client if the coordinator is unavailable or rejects the request.
pub async fn request_as<H: TransactionHost>(
    host: &Rc<H>,
    principal: Option<&Principal>,
    transactional_id: &str,
    mut request: Request,
) -> Result<Producer, ErrorCode> {
    loop {
        let location = locate_coordinator::<_, TransactionCoordinator>(&**host, transactional_id)?;
        let (id, attempt, principal) = (transactional_id.to_owned(), request.clone(), principal.cloned());
        let response = host.call(location.owner, move |host: &Rc<H>| {
            let shard = Rc::clone(host);
            let decision = move |coordinator: &mut TransactionCoordinator, now: Now, token| {
                if adds_unknown_partition(&shard.image(), &attempt) {
                    return Output::reply(
                        token,
                        TransactionReply::Rejected(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
                    );
                }
                let output = coordinator.request_as(principal, &id, attempt, token, now);
                if output.replies.contains(&(token, TransactionReply::Rejected(ErrorCode::POLICY_VIOLATION)))
                {
                    shard.transactions().warn_limit_exceeded(&id, now.monotonic);
                }
                output
            };
            // The coordinator delays a request by at most about a second, so there is no need to check for a
            // client disconnect.
            operations::submit(host, location.partition, None, decision)
        });
        match response.await? {
            TransactionReply::NeedsProducerId => {
                request = request.with_producer_id(host.next_producer_id().await?);
            }
            TransactionReply::Rejected(code) => return Err(code),
            TransactionReply::Done(producer) => return Ok(producer),
        }
    }
}

/// Returns whether the request adds a partition that is missing from this shard's metadata, which may lag the
/// sender's. Such a partition would count as deleted when the transaction ends, and get no marker.
fn adds_unknown_partition(image: &MetadataImage, request: &Request) -> bool {
    let Request::Add { partitions: added, .. } = request else { return false };
    added.iter().any(|(topic, indexes)| indexes.iter().any(|index| !partitions::exists(image, topic, *index)))
}

/// Returns the coordinator of a transactional id: the leader of its `__transaction_state` partition, if there
/// is one.
pub fn coordinator_of<H: TransactionHost>(host: &H, transactional_id: &str) -> Option<BrokerId> {
    let topic = host.transactions().coordinators.topic()?;
    let partition = PartitionId(partition_of_group(transactional_id, topic.partition_count));
    let image = host.image();
    let leader = image.partition(TopicIdPartition::new(topic.id, partition))?.leader;
    leader.is_some().then_some(leader)
}
