//! Sends the ISR changes that a shard's leaders propose to the active controller, batched into one
//! AlterPartition request at a time.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use coord::replica::{AlterPartition, AlterPartitionError};
use coord::types::BrokerId;
use protocol::ErrorCode;
use storage::TopicIdPartition;

use super::commands::alter_partition;
use super::host::ControllerHost;
use crate::replication::links::TICK;
use crate::replication::metrics::IsrChange;
use crate::replication::replicas;

const LOGGER: &str = "broker::shard::replication";

/// The maximum number of proposals in one request.
const PROPOSALS_MAX: usize = 1000;

/// Proposals that wait for the next request.
#[derive(Default)]
pub(super) struct IsrProposals {
    queued: RefCell<Vec<(TopicIdPartition, AlterPartition)>>,
    is_sending: Cell<bool>,
}

/// Queues a proposal. The replica learns of a rejection directly, and of acceptance through the metadata.
/// Without either, it retries.
pub fn propose_isr<H: ControllerHost>(shard: &Rc<H>, id: TopicIdPartition, proposal: AlterPartition) {
    let proposals = &shard.metadata().isr_proposals;
    proposals.queued.borrow_mut().push((id, proposal));
    if !proposals.is_sending.replace(true) {
        shard.spawn(Box::pin(send_queued(Rc::clone(shard))));
    }
}

async fn send_queued<H: ControllerHost>(shard: Rc<H>) {
    let IsrProposals { queued, is_sending } = &shard.metadata().isr_proposals;
    let mut was_ineligible = false;
    loop {
        let mut proposals = queued.take();
        if proposals.is_empty() {
            is_sending.set(false);
            return;
        }
        let rest = proposals.split_off(proposals.len().min(PROPOSALS_MAX));
        queued.borrow_mut().extend(rest);
        let changes: Vec<IsrChange> =
            proposals.iter().map(|(id, proposal)| isr_change(&*shard, id, proposal)).collect();
        let counters = &shard.replicas().counters;
        let outcomes = match alter_partition(&shard, &proposals).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                counters.failed_isr_updates.add(proposals.len() as u64);
                broker_log::debug!(shard = shard.shard_id().0, %error, "cannot send ISR changes to the active controller");
                shard.sleep(TICK).await;
                continue;
            }
        };
        let is_ineligible = outcomes.contains(&Err(ErrorCode::INELIGIBLE_REPLICA));
        for (((id, proposal), outcome), change) in proposals.iter().zip(outcomes).zip(changes) {
            counters.record_proposal(outcome.is_ok(), change);
            let rejection = match outcome {
                Ok(()) => continue,
                Err(ErrorCode::INELIGIBLE_REPLICA) => AlterPartitionError::Ineligible,
                // The metadata shows whether the proposal was superseded; otherwise the replica retries.
                Err(_) => AlterPartitionError::Outdated,
            };
            replicas::on_alter_rejected(
                &shard,
                id,
                (proposal.leader_epoch, proposal.partition_epoch),
                rejection,
            );
        }
        // Avoid a busy loop: after `INELIGIBLE_REPLICA`, a replica proposes again immediately, and a
        // controller on this shard responds without yielding.
        if std::mem::replace(&mut was_ineligible, is_ineligible) && is_ineligible {
            shard.sleep(TICK).await;
        }
    }
}

/// How a proposal differs from the current ISR.
fn isr_change(shard: &impl ControllerHost, id: &TopicIdPartition, proposal: &AlterPartition) -> IsrChange {
    let image = shard.image();
    let state = image.partition(*id);
    let current = state.map_or(&[][..], |state| &state.in_sync_replicas);
    let is_proposed = |id: &BrokerId| proposal.in_sync_replicas.iter().any(|(member, _)| member == id);
    IsrChange {
        shrinks: current.iter().any(|id| !is_proposed(id)),
        expands: proposal.in_sync_replicas.iter().any(|(id, _)| !current.contains(id)),
    }
}
