//! Routes a request from its handler to its coordinator, which may be on another shard.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use broker_engine::coordinators::location::locate_coordinator;
use broker_engine::coordinators::{CoordinatorHost, operations};
use broker_engine::data::partitions::group_by_owner;
use broker_runtime::join_all;
use broker_runtime::placement::ShardId;
use bytes::Bytes;
use coord::coordinator::{Coordinator, Now, OutputOf, ReplyToken, RequestContext};
use futures::future::LocalBoxFuture;
use protocol::wire::Few;
use protocol::{Decoder, Encoder, ErrorCode, Request};
use tokio::sync::oneshot;

use crate::api::call::{Call, FatalRequestError};
use crate::security::Session;
use crate::security::authorize::SessionAuthorizer;
use crate::shard::Shard;

const LOGGER: &str = "broker::api::coordinate";

/// An encoded request body and its sender, in a form that can move to the coordinator's shard.
#[derive(Debug, Clone)]
pub struct CoordinatorRequest {
    body: Bytes,
    version: i16,
    client_id: String,
    session: Arc<Session>,
}

impl CoordinatorRequest {
    pub fn from_call(call: &Call) -> Self {
        CoordinatorRequest {
            body: call.body(),
            version: call.version,
            client_id: call.client_id().into_owned(),
            session: Arc::clone(&call.session),
        }
    }

    /// Like `from_call`, with `message` replacing the original body.
    pub fn with_body<'a>(call: &Call, message: &impl Request<'a>) -> Result<Self, FatalRequestError> {
        let mut encoder = Encoder::new();
        let encoded = message.encode(&mut encoder, call.version);
        encoded.map_err(|error| FatalRequestError::malformed(call.key.name(), error))?;
        Ok(CoordinatorRequest { body: encoder.finish_contiguous(), ..CoordinatorRequest::from_call(call) })
    }

    /// Calls `decide` with the request's context. `shard` is the coordinator's shard.
    pub fn with_context<R>(
        &self,
        shard: &Shard,
        now: Now,
        token: ReplyToken,
        decide: impl FnOnce(&RequestContext<'_>) -> R,
    ) -> R {
        let (live, image) = (shard.live_config(), shard.image());
        let authorizer = SessionAuthorizer {
            config: live.authorizer.as_ref(),
            acls: &image.security().acls,
            session: &self.session,
        };
        decide(&RequestContext {
            api_version: self.version,
            client_id: &self.client_id,
            client_host: &java_address(self.session.client_address),
            rights: authorizer.access_rights(),
            now,
            token,
        })
    }

    /// Decodes the body, which the handler has already validated.
    pub fn decode<'a, M: Request<'a>>(&'a self) -> M {
        let decoded = M::decode(&mut Decoder::new(&self.body), self.version);
        decoded.expect("the handler has decoded the same bytes")
    }
}

/// Whether a reply may have to wait for other members of the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyMode {
    /// The reply is part of the coordinator's first output.
    Immediate,
    /// The reply may come later, or never if the client disconnects first.
    Deferred,
}

/// Submits a request to the coordinator of `key`, such as a group id. The reply reflects only durable state.
/// An error applies to the whole request.
pub async fn submit<C: Coordinator, F>(
    call: &Call,
    key: &str,
    mode: ReplyMode,
    request: CoordinatorRequest,
    decide: F,
) -> Result<C::Reply, ErrorCode>
where
    Shard: CoordinatorHost<C>,
    F: FnOnce(&mut C, &RequestContext<'_>, &CoordinatorRequest) -> OutputOf<C> + Send + 'static,
{
    let location = locate_coordinator::<_, C>(&*call.shard, key)?;
    // The sender is dropped with this future when the client disconnects.
    let (_disconnect_guard, disconnected) = match mode {
        ReplyMode::Immediate => (None, None),
        ReplyMode::Deferred => {
            let (sender, receiver) = oneshot::channel::<()>();
            (Some(sender), Some(receiver))
        }
    };
    let coordinate = move |shard: &Rc<Shard>| {
        let owner = Rc::clone(shard);
        operations::submit::<_, C, _>(
            shard,
            location.partition,
            disconnected,
            move |coordinator, now, token| {
                request.with_context(&owner, now, token, |context| decide(coordinator, context, &request))
            },
        )
    };
    call.record_affinity(location.owner);
    call.shard.mesh.call(location.owner, coordinate).await
}

/// Runs a read-only query on the coordinator of `key`.
pub async fn read<C: Coordinator, R: Send + 'static>(
    call: &Call,
    key: &str,
    query: fn(&C, &str) -> R,
) -> Result<R, ErrorCode>
where
    Shard: CoordinatorHost<C>,
{
    let (location, key) = (locate_coordinator::<_, C>(&*call.shard, key)?, key.to_owned());
    let read = move |shard: &Rc<Shard>| {
        let shard = Rc::clone(shard);
        async move { operations::read(&shard, location.partition, |coordinator| query(coordinator, &key)).await }
    };
    call.shard.mesh.call(location.owner, read).await
}

/// Starts `query` on the coordinator of `key`, ahead of any request that this shard submits later. Yields
/// `None` if the coordinator is unavailable.
pub fn inspect<C: Coordinator, R: Send + 'static>(
    call: &Call,
    key: &str,
    query: impl FnOnce(&C, &str) -> R + Send + 'static,
) -> LocalBoxFuture<'static, Option<R>>
where
    Shard: CoordinatorHost<C>,
{
    let Ok(location) = locate_coordinator::<_, C>(&*call.shard, key) else {
        return Box::pin(std::future::ready(None));
    };
    let key = key.to_owned();
    Box::pin(call.shard.mesh.call(location.owner, move |shard: &Rc<Shard>| {
        operations::inspect(shard, location.partition, move |coordinator: &C| query(coordinator, &key))
    }))
}

/// Queries the coordinators of many keys, each coordinator once, and returns one result per key.
///
/// `query` receives the indexes into `keys` that belong to its coordinator, and returns one row for each.
pub async fn read_keys<C: Coordinator, R, F>(
    call: &Call,
    keys: &[Cow<'_, str>],
    query: F,
) -> Vec<Result<R, ErrorCode>>
where
    Shard: CoordinatorHost<C>,
    R: Send + 'static,
    F: Fn(&C, &[usize]) -> Vec<R> + Clone + Send + 'static,
{
    let shard = &call.shard;
    let mut rows: Vec<Result<R, ErrorCode>> =
        keys.iter().map(|_| Err(ErrorCode::UNKNOWN_SERVER_ERROR)).collect();
    let mut by_partition: BTreeMap<i32, (ShardId, Vec<usize>)> = BTreeMap::new();
    for (index, key) in keys.iter().enumerate() {
        match locate_coordinator::<_, C>(&**shard, key) {
            Ok(location) => {
                by_partition.entry(location.partition).or_insert((location.owner, Vec::new())).1.push(index);
            }
            Err(code) => rows[index] = Err(code),
        }
    }
    let partitions =
        by_partition.into_iter().map(|(partition, (owner, indexes))| (owner, (partition, indexes)));
    let calls = group_by_owner(partitions).into_iter().map(|(owner, partitions)| {
        let query = query.clone();
        shard.mesh.call(owner, move |shard| read_partitions::<C, _>(Rc::clone(shard), partitions, query))
    });
    for (indexes, results) in join_all(calls.collect::<Vec<_>>()).await.into_iter().flatten() {
        match results {
            Ok(results) => indexes.into_iter().zip(results).for_each(|(index, row)| rows[index] = Ok(row)),
            Err(code) => indexes.into_iter().for_each(|index| rows[index] = Err(code)),
        }
    }
    rows
}

/// The key indexes that belong to one coordinator, and its result for them.
type IndexedRows<R> = (Vec<usize>, Result<Vec<R>, ErrorCode>);

async fn read_partitions<C: Coordinator, R>(
    shard: Rc<Shard>,
    partitions: Few<(i32, Vec<usize>)>,
    query: impl Fn(&C, &[usize]) -> Vec<R>,
) -> Vec<IndexedRows<R>>
where
    Shard: CoordinatorHost<C>,
{
    let mut results = Vec::with_capacity(partitions.len());
    for (partition, indexes) in partitions {
        let rows = operations::read(&shard, partition, |coordinator| query(coordinator, &indexes)).await;
        results.push((indexes, rows));
        broker_runtime::yield_now().await;
    }
    results
}

/// Queries all coordinators on this broker, and returns the results in partition order. Fails if any of them
/// is unavailable.
pub async fn read_all<C: Coordinator, R, F>(shard: &Rc<Shard>, query: F) -> Result<Vec<R>, ErrorCode>
where
    Shard: CoordinatorHost<C>,
    R: Send + 'static,
    F: Fn(&C) -> R + Clone + Send + 'static,
{
    let read = move |shard: &Rc<Shard>| {
        let shard = Rc::clone(shard);
        async move {
            let mut results = Vec::new();
            for partition in CoordinatorHost::<C>::coordinators(&*shard).partitions() {
                let index = partition.index;
                match operations::read(&shard, index, query.clone()).await {
                    Ok(row) => results.push((index, row)),
                    // The coordinator has been unloaded, so its keys are no longer this broker's.
                    Err(ErrorCode::NOT_COORDINATOR) => {}
                    Err(code) => return Err(code),
                }
                // A query over many groups can be slow.
                broker_runtime::yield_now().await;
            }
            Ok(results)
        }
    };
    let per_shard: Result<Vec<_>, ErrorCode> = shard.mesh.call_all(read).await.into_iter().collect();
    let mut results: Vec<(i32, R)> = per_shard?.into_iter().flatten().collect();
    results.sort_by_key(|(index, _)| *index);
    Ok(results.into_iter().map(|(_, results)| results).collect())
}

/// Reports a reply of the wrong type, which is a bug in the broker.
pub fn unexpected_reply(call: &Call, reply: &impl Debug) -> FatalRequestError {
    broker_log::error!(request = call.key.name(), ?reply, "unexpected response type from coordinator");
    FatalRequestError::new(format!("the coordinator returned no response to {}", call.key.name()))
}

/// Formats an address like Java's `InetAddress`, as Kafka does for a client's host.
pub fn java_address(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => format!("/{address}"),
        IpAddr::V6(address) => {
            let words = address.segments().map(|word| format!("{word:x}"));
            format!("/{}", words.join(":"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_formatted_as_in_java() {
        assert_eq!(java_address("10.0.0.7".parse().unwrap()), "/10.0.0.7");
        assert_eq!(java_address("::1".parse().unwrap()), "/0:0:0:0:0:0:0:1");
        assert_eq!(java_address("::ffff:10.0.0.7".parse().unwrap()), "/10.0.0.7");
    }
}
