//! Runs a request and writes its audit records. The response waits until the audit topic has them.

use std::sync::Arc;

use broker_runtime::join_all;
use broker_shard::api::offsets::rewind::Rewind;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join, poll_immediate};
use protocol::ApiKey;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use super::applications::{self, Scope};
use super::{Description, Results, describer, groups, members};
use crate::api::call::Call;
use crate::audit::{self, Actor, Change, Limit, Outcome, Pending};
use crate::net::DispatchOutcome;

type Response = LocalBoxFuture<'static, DispatchOutcome>;
type Handler = Box<dyn FnOnce(Call) -> Response>;

/// The memory of the node's requests that may outlive their connections, with one permit per byte.
static DETACHED_BYTES: Semaphore = Semaphore::const_new(64 << 20);
/// Each request is charged this much in addition, which limits their number to 1,024.
const DETACHED_OVERHEAD_BYTES: usize = 64 << 10;

/// Runs `handler`, and audits the request if it is an administrative change. One that cannot be described
/// closes the connection.
#[inline]
pub(in crate::api) fn execute(call: Call, handler: fn(Call) -> Response) -> Response {
    match applications::scope(&call) {
        Scope::Never => handler(call),
        _ if call.session.is_node() => handler(call),
        Scope::Membership => {
            members::remember_principal(&call);
            handler(call)
        }
        Scope::IfRewinding => observe_commit(call, handler),
        scope => audit_request(call, Box::new(handler), scope),
    }
}

/// Whether the request is recorded whatever its effect.
pub(in crate::api) fn is_always_audited(call: &Call) -> bool {
    !call.session.is_node() && applications::scope(call) == Scope::Always
}

/// Runs `handler`, and records the request.
pub(in crate::api) fn audit(call: Call, handler: Handler) -> Response {
    audit_request(call, handler, Scope::Always)
}

fn audit_request(call: Call, handler: Handler, scope: Scope) -> Response {
    let described = describer(call.key).map_or(Ok(None), |describe| describe(&call, &call.shard.image()));
    let Description { changes, read, probes, on_success, requested } = match described {
        Ok(Some(description)) => description,
        Ok(None) => return handler(call),
        Err(error) => return std::future::ready(DispatchOutcome::Close(error.to_string())).boxed_local(),
    };
    let bytes = call.frame_bytes() + changes.iter().map(Change::size).sum::<usize>();
    let permit = reserve(&DETACHED_BYTES, bytes);
    let mut pending = Pending::new(Actor::new(&call.session, &call.client_id()), call.key.name(), changes);
    // Without a permit, a disconnect leaves an unknown outcome, even for a client without permissions.
    if (is_allowed_to_applications(call.key) || permit.is_none()) && !is_administrator(&call) {
        pending.limit = Some(Limit::Application);
    }
    let request = async move {
        let (shard, version) = (call.shard.clone(), call.version);
        let (findings, response) = join(join_all(probes), handler(call)).await;
        let is_disruptive = findings.iter().flatten().any(|finding| finding.is_disruptive);
        let is_unchecked = findings.iter().any(Option::is_none);
        for (change, finding) in pending.changes.iter_mut().zip(findings) {
            if let Some(finding) = finding {
                change.set_old(&finding.old);
            }
        }
        if is_disruptive {
            pending.limit = pending.limit.and(Some(Limit::Disruption));
        }
        let results = Results::read(read, requested, &response, version);
        let mut outcomes =
            pending.changes.iter().enumerate().map(|(position, change)| results.outcome(position, change));
        let is_success = outcomes.all(|outcome| outcome == Outcome::Success);
        if let Some(on_success) = on_success.filter(|_| is_success) {
            on_success();
        }
        if scope == Scope::Always || is_disruptive || is_unchecked && is_success {
            audit::topic::warn_if_bypassed(&shard);
            finish(pending, results).await;
        } else {
            pending.changes.clear();
        }
        response
    };
    match permit {
        Some(permit) => run_to_completion(request.boxed_local(), permit).boxed_local(),
        None => request.boxed_local(),
    }
}

/// Audits a commit only if the coordinator reports a rewind. If the client disconnects before the response,
/// the record has an unknown outcome.
fn observe_commit(call: Call, handler: fn(Call) -> Response) -> Response {
    let (session, key, version) = (Arc::clone(&call.session), call.key, call.version);
    let (sender, mut rewound) = oneshot::channel();
    call.rewind_observer.set(Some(Box::new(move |rewind: Rewind<'_>| {
        let actor = Actor::new(&session, rewind.client_id);
        let mut pending = Pending::new(actor, key.name(), vec![groups::rewind(&rewind)]);
        pending.limit = Some(Limit::Disruption);
        drop(sender.send(pending));
    })));
    let response = handler(call);
    Box::pin(async move {
        let response = response.await;
        if let Ok(pending) = rewound.try_recv() {
            Box::pin(finish(pending, Results::read(groups::commit_reader(key), None, &response, version)))
                .await;
        }
        response
    })
}

async fn finish(mut pending: Pending, mut results: Results) {
    for (position, mut change) in std::mem::take(&mut pending.changes).into_iter().enumerate() {
        if let Some(matches) = results.matches.remove(&position) {
            for (matched, code) in matches {
                pending.record(matched, &Outcome::from_codes(&[code]));
            }
            continue;
        }
        if let Some(new) = &results.new {
            change.set_new(new);
        }
        let outcome = results.outcome(position, &change);
        pending.record(change, &outcome);
    }
    audit::wait_until_committed().await;
}

/// Whether the request needs only READ on a group, WRITE on a transactional id, or a login.
fn is_allowed_to_applications(key: ApiKey) -> bool {
    use ApiKey::*;
    matches!(key, OffsetCommit | AlterShareGroupOffsets | LeaveGroup | InitProducerId)
        || matches!(key, ConsumerGroupHeartbeat | ShareGroupHeartbeat | StreamsGroupHeartbeat)
        || matches!(key, CreateDelegationToken | RenewDelegationToken | ExpireDelegationToken)
}

/// Whether the client is an operator, or an authorizer grants it ALTER on the cluster.
fn is_administrator(call: &Call) -> bool {
    call.session.is_privileged
        || call.with_authorizer(|authorizer| {
            authorizer.config.is_some()
                && authorizer.allows_unaudited(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)
        })
}

fn reserve(budget: &Semaphore, bytes: usize) -> Option<SemaphorePermit<'_>> {
    budget.try_acquire_many(u32::try_from(bytes + DETACHED_OVERHEAD_BYTES).ok()?).ok()
}

/// Continues a request even if its client disconnects, so that its outcome is known.
async fn run_to_completion(mut request: Response, permit: SemaphorePermit<'static>) -> DispatchOutcome {
    if let Some(outcome) = poll_immediate(&mut request).await {
        return outcome;
    }
    let (sender, outcome) = oneshot::channel();
    broker_runtime::spawn(async move {
        drop(sender.send(request.await));
        drop(permit);
    });
    outcome.await.unwrap_or_else(|_| DispatchOutcome::Close("the node is stopping".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detached_requests_are_bounded_in_number_and_size() {
        let budget = Semaphore::new(4 * DETACHED_OVERHEAD_BYTES);
        let admitted = |bytes| Vec::from_iter(std::iter::from_fn(|| reserve(&budget, bytes)).take(10)).len();
        assert_eq!([0, DETACHED_OVERHEAD_BYTES, 1 << 32, 0].map(admitted), [4, 2, 0, 4]);
    }
}
