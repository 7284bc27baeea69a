//! Write and read operations on a coordinator, run on its shard. A result is returned only when the records
//! that it depends on are committed, so a crash cannot undo it.

use std::rc::Rc;
use std::time::Duration;

use coord::coordinator::{Coordinator, Now, OutputOf, ReplyToken};
use futures::future::{Either, select};
use protocol::ErrorCode;
use tokio::sync::oneshot;

use super::decide::{PendingReply, decide};
use super::delayed::DelayedReply;
use super::host::CoordinatorHost;
use crate::data::append_queue::AppendQueue;
use crate::data::leader_log::{AckError, Appended};
use crate::replication::Host;

/// The replication timeout (Kafka: `offsets.commit.timeout.ms`).
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The immediate outcome of a decision for the request that caused it.
enum Outcome<H: Host, C: Coordinator> {
    Ready(PendingReply<H, C>),
    Delayed(DelayedReply<H, C>),
    Rejected(ErrorCode),
}

/// Runs `decision` on the partition's coordinator once the store has capacity, in submission order.
/// `decision` gets the time and the token for its reply. The reply may come from a later decision; dropping
/// the sender of `disconnected` cancels the wait for it.
///
/// # Errors
/// The error code for the client.
pub fn submit<H: CoordinatorHost<C>, C: Coordinator, F>(
    host: &Rc<H>,
    partition: i32,
    disconnected: Option<oneshot::Receiver<()>>,
    decision: F,
) -> impl Future<Output = Result<C::Reply, ErrorCode>> + use<H, C, F>
where
    F: FnOnce(&mut C, Now, ReplyToken) -> OutputOf<C> + 'static,
{
    let outcome = AppendQueue::call(host, move |host| decide_now(host, partition, decision));
    wait_for_reply(Rc::clone(host), outcome, disconnected)
}

/// Like [`submit`], for callers that already run in an `AppendQueue` job.
pub fn submit_now<H: CoordinatorHost<C>, C: Coordinator, F>(
    host: &Rc<H>,
    partition: i32,
    decision: F,
) -> impl Future<Output = Result<C::Reply, ErrorCode>> + use<H, C, F>
where
    F: FnOnce(&mut C, Now, ReplyToken) -> OutputOf<C>,
{
    wait_for_reply(Rc::clone(host), std::future::ready(decide_now(host, partition, decision)), None)
}

fn decide_now<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: i32,
    decision: impl FnOnce(&mut C, Now, ReplyToken) -> OutputOf<C>,
) -> Outcome<H, C> {
    let partition = match host.coordinators().partition(partition) {
        Ok(partition) => partition,
        Err(code) => return Outcome::Rejected(code),
    };
    let mut state = partition.state.borrow_mut();
    let coordinator = match state.active() {
        Ok(coordinator) => coordinator,
        Err(code) => return Outcome::Rejected(code),
    };
    let token = host.coordinators().next_token();
    let reply = decide(host, &partition, coordinator, Some(token), |coordinator, now| {
        decision(coordinator, now, token)
    });
    match reply {
        Some(reply) => Outcome::Ready(reply),
        None => Outcome::Delayed(host.coordinators().delayed.register(partition.index, token)),
    }
}

/// Waits for the reply, and until the appends that it depends on are committed.
async fn wait_for_reply<H: CoordinatorHost<C>, C: Coordinator>(
    host: Rc<H>,
    outcome: impl Future<Output = Outcome<H, C>>,
    disconnected: Option<oneshot::Receiver<()>>,
) -> Result<C::Reply, ErrorCode> {
    let (reply, appended) = match outcome.await {
        Outcome::Rejected(code) => return Err(code),
        Outcome::Ready(reply) => reply,
        Outcome::Delayed(delayed) => match disconnected {
            None => delayed.await?,
            Some(disconnected) => match select(delayed, disconnected).await {
                Either::Left((reply, _)) => reply?,
                // The client has disconnected, so this error is never sent.
                Either::Right(_) => return Err(ErrorCode::NETWORK_EXCEPTION),
            },
        },
    };
    wait_until_committed(&host, appended).await?;
    if !host.replicas().planted().has(coord::planted::PlantedBug::OnlyMarkersPaused) {
        host.coordinators().wait_until_resumed().await;
    }
    Ok(reply)
}

/// Waits until a coordinator's append is committed. After an error, the client learns the outcome of its
/// request later, possibly from another coordinator.
async fn wait_until_committed<H: Host>(
    host: &Rc<H>,
    appended: Option<Appended<H::Disk>>,
) -> Result<(), ErrorCode> {
    let Some(appended) = appended else { return Ok(()) };
    appended.acknowledged(host, COMMIT_TIMEOUT).await.map_err(|error| match error {
        AckError::NotLeader => ErrorCode::NOT_COORDINATOR,
        AckError::Storage(_) | AckError::TimedOut | AckError::NotEnoughReplicas => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
    })
}

/// Runs `query` in order with the submitted decisions. Unlike [`read`], it may return uncommitted state.
/// Returns `None` if the coordinator is unavailable.
pub fn inspect<H: CoordinatorHost<C>, C: Coordinator, R: 'static, F: FnOnce(&C) -> R + 'static>(
    host: &Rc<H>,
    partition: i32,
    query: F,
) -> impl Future<Output = Option<R>> + use<H, C, R, F> {
    AppendQueue::call(host, move |host| {
        let partition = host.coordinators().partition(partition).ok()?;
        let mut state = partition.state.borrow_mut();
        Some(query(state.active().ok()?))
    })
}

/// Runs a read-only `query` on the partition's coordinator.
///
/// # Errors
/// The error code for the client.
pub async fn read<H: CoordinatorHost<C>, C: Coordinator, R>(
    host: &Rc<H>,
    partition: i32,
    query: impl FnOnce(&C) -> R,
) -> Result<R, ErrorCode> {
    let partition = host.coordinators().partition(partition)?;
    let result = {
        let mut state = partition.state.borrow_mut();
        let coordinator = state.active()?;
        host.refresh_before_read(coordinator);
        query(coordinator)
    };
    wait_until_committed(host, partition.last_appended()).await?;
    host.coordinators().wait_until_resumed().await;
    Ok(result)
}
