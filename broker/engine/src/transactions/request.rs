//! A request to the coordinator of a transactional id.

use std::rc::Rc;

use coord::coordinator::Now;
use coord::metadata::MetadataImage;
use coord::security::Principal;
use coord::transaction::api::Output;
use coord::transaction::{Answer, Producer, Request, TransactionCoordinator};
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::partitioner::partition_of_group;
use storage::PartitionId;

use super::host::TransactionHost;
use crate::coordinators::ask;
use crate::coordinators::home::home_of;
use crate::data::partitions;

/// Has the coordinator decide, which must be on this node; a producer id is fetched if it takes one. Answers with what the producer is from now on; that is safe.
///
/// # Errors
/// What a client is told instead of an answer.
pub async fn request<H: TransactionHost>(
    host: &Rc<H>,
    transactional_id: &str,
    request: Request,
) -> Result<Producer, ErrorCode> {
    request_as(host, None, transactional_id, request).await
}

/// As [`request`], for a principal that may use its reserve if transactional ids have reached their memory limit.
///
/// # Errors
/// What a client is told instead of an answer.
pub async fn request_as<H: TransactionHost>(
    host: &Rc<H>,
    principal: Option<&Principal>,
    transactional_id: &str,
    mut request: Request,
) -> Result<Producer, ErrorCode> {
    loop {
        let home = home_of::<_, TransactionCoordinator>(&**host, transactional_id)?;
        let (id, asked, principal) = (transactional_id.to_owned(), request.clone(), principal.cloned());
        let answer = host.call(home.owner, move |host: &Rc<H>| {
            let shard = Rc::clone(host);
            let decision = move |coordinator: &mut TransactionCoordinator, now: Now, token| {
                if adds_unknown_partition(&shard.image(), &asked) {
                    return Output::reply(token, Answer::Refused(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
                }
                let output = coordinator.request_as(principal, &id, asked, token, now);
                if output.replies.contains(&(token, Answer::Refused(ErrorCode::POLICY_VIOLATION))) {
                    shard.transactions().log_limit(&id, now.monotonic);
                }
                output
            };
            // It answers within about a second, so there is no need to look whether the client is still there.
            ask::submit(host, home.partition, None, decision)
        });
        match answer.await? {
            Answer::WantsProducerId => {
                request = request.with_producer_id(host.next_producer_id().await?);
            }
            Answer::Refused(code) => return Err(code),
            Answer::Done(producer) => return Ok(producer),
        }
    }
}

/// The metadata of the coordinator's shard can be behind that of whoever asks. A partition that it does not have yet would count as deleted when the
/// transaction ends, and get no marker.
fn adds_unknown_partition(image: &MetadataImage, request: &Request) -> bool {
    let Request::Add { partitions: added, .. } = request else { return false };
    added.iter().any(|(topic, indexes)| indexes.iter().any(|index| !partitions::exists(image, topic, *index)))
}

/// The broker that has the id's coordinator: the leader of its partition of `__transaction_state`. None if there is none at present.
pub fn coordinator_of<H: TransactionHost>(host: &H, transactional_id: &str) -> Option<BrokerId> {
    let topic = host.transactions().coordinators.topic()?;
    let partition = PartitionId(partition_of_group(transactional_id, topic.partitions));
    let image = host.image();
    let leader = image.topic_by_id(topic.id)?.partition(partition)?.leader;
    leader.is_some().then_some(leader)
}
