//! Routes a request from its handler to its coordinator, which may be on another shard.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use broker_engine::coordinators::home::home_of;
use broker_engine::coordinators::{CoordinatorHost, ask};
use broker_engine::data::partitions::by_owner;
use broker_runtime::join_all;
use broker_runtime::placement::ShardId;
use bytes::Bytes;
use coord::coordinator::{Coordinator, Now, OutputOf, ReplyToken, RequestContext};
use protocol::wire::Few;
use protocol::{Decoder, Encoder, ErrorCode, Request};
use tokio::sync::oneshot;

use crate::api::call::{Call, Refusal};
use crate::security::Session;
use crate::security::authorize::Authority;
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
    pub fn of(call: &Call) -> Self {
        CoordinatorRequest {
            body: call.body(),
            version: call.version,
            client_id: call.client_id().into_owned(),
            session: Arc::clone(&call.session),
        }
    }

    /// Like `from_call`, with `message` replacing the original body.
    pub fn changed<'a>(call: &Call, message: &impl Request<'a>) -> Result<Self, Refusal> {
        let mut encoder = Encoder::new();
        let encoded = message.encode(&mut encoder, call.version);
        encoded.map_err(|error| Refusal::malformed(call.key.name(), error))?;
        Ok(CoordinatorRequest { body: encoder.finish_contiguous(), ..CoordinatorRequest::of(call) })
    }

    /// Calls `decide` with the request's context. `shard` is the coordinator's shard.
    pub fn decided_by<R>(
        &self,
        shard: &Shard,
        now: Now,
        token: ReplyToken,
        decide: impl FnOnce(&RequestContext<'_>) -> R,
    ) -> R {
        let (live, image) = (shard.live(), shard.image());
        let authority = Authority {
            rules: live.authorizer.as_ref(),
            acls: &image.security().acls,
            session: &self.session,
        };
        decide(&RequestContext {
            api_version: self.version,
            client_id: &self.client_id,
            client_host: &java_address(self.session.client_address),
            rights: authority.rights(),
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
pub enum Patience {
    /// The reply is part of the coordinator's first output.
    None,
    /// The reply may come later, or never if the client disconnects first.
    UntilAnswered,
}

/// Submits a request to the coordinator of `key`, such as a group id. The reply reflects only durable state.
/// An error applies to the whole request.
pub async fn submit<C: Coordinator, F>(
    call: &Call,
    key: &str,
    patience: Patience,
    request: CoordinatorRequest,
    decision: F,
) -> Result<C::Reply, ErrorCode>
where
    Shard: CoordinatorHost<C>,
    F: FnOnce(&mut C, &RequestContext<'_>, &CoordinatorRequest) -> OutputOf<C> + Send + 'static,
{
    let home = home_of::<_, C>(&*call.shard, key)?;
    // The sender is dropped with this future when the client disconnects.
    let (_client, client_is_gone) = match patience {
        Patience::None => (None, None),
        Patience::UntilAnswered => {
            let (here, there) = oneshot::channel::<()>();
            (Some(here), Some(there))
        }
    };
    let coordinate = move |shard: &Rc<Shard>| {
        let here = Rc::clone(shard);
        ask::submit::<_, C, _>(shard, home.partition, client_is_gone, move |coordinator, now, token| {
            request.decided_by(&here, now, token, |context| decision(coordinator, context, &request))
        })
    };
    call.note_call(home.owner);
    call.shard.mesh.call(home.owner, coordinate).await
}

/// Runs a read-only query on the coordinator of `key`.
pub async fn read<C: Coordinator, R: Send + 'static>(
    call: &Call,
    key: &str,
    look: fn(&C, &str) -> R,
) -> Result<R, ErrorCode>
where
    Shard: CoordinatorHost<C>,
{
    let (home, key) = (home_of::<_, C>(&*call.shard, key)?, key.to_owned());
    let read = move |shard: &Rc<Shard>| {
        let shard = Rc::clone(shard);
        async move { ask::read(&shard, home.partition, |coordinator| look(coordinator, &key)).await }
    };
    call.shard.mesh.call(home.owner, read).await
}

/// Queries the coordinators of many keys, each coordinator once, and returns one result per key.
///
/// `query` receives the indexes into `keys` that belong to its coordinator, and returns one row for each.
pub async fn read_keys<C: Coordinator, R, F>(
    call: &Call,
    keys: &[Cow<'_, str>],
    look: F,
) -> Vec<Result<R, ErrorCode>>
where
    Shard: CoordinatorHost<C>,
    R: Send + 'static,
    F: Fn(&C, &[usize]) -> Vec<R> + Clone + Send + 'static,
{
    let shard = &call.shard;
    let mut rows: Vec<Result<R, ErrorCode>> =
        keys.iter().map(|_| Err(ErrorCode::UNKNOWN_SERVER_ERROR)).collect();
    let mut by_home: BTreeMap<i32, (ShardId, Vec<usize>)> = BTreeMap::new();
    for (place, key) in keys.iter().enumerate() {
        match home_of::<_, C>(&**shard, key) {
            Ok(home) => {
                by_home.entry(home.partition).or_insert((home.owner, Vec::new())).1.push(place);
            }
            Err(code) => rows[place] = Err(code),
        }
    }
    let homes = by_home.into_iter().map(|(partition, (owner, places))| (owner, (partition, places)));
    let calls = by_owner(homes).into_iter().map(|(owner, homes)| {
        let look = look.clone();
        shard.mesh.call(owner, move |shard| read_homes::<C, _>(Rc::clone(shard), homes, look))
    });
    for (places, found) in join_all(calls.collect::<Vec<_>>()).await.into_iter().flatten() {
        match found {
            Ok(found) => places.into_iter().zip(found).for_each(|(place, row)| rows[place] = Ok(row)),
            Err(code) => places.into_iter().for_each(|place| rows[place] = Err(code)),
        }
    }
    rows
}

/// The key indexes that belong to one coordinator, and its result for them.
type FoundAt<R> = (Vec<usize>, Result<Vec<R>, ErrorCode>);

async fn read_homes<C: Coordinator, R>(
    shard: Rc<Shard>,
    homes: Few<(i32, Vec<usize>)>,
    look: impl Fn(&C, &[usize]) -> Vec<R>,
) -> Vec<FoundAt<R>>
where
    Shard: CoordinatorHost<C>,
{
    let mut found = Vec::with_capacity(homes.len());
    for (partition, places) in homes {
        let rows = ask::read(&shard, partition, |coordinator| look(coordinator, &places)).await;
        found.push((places, rows));
        broker_runtime::yield_now().await;
    }
    found
}

/// Queries all coordinators on this broker, and returns the results in partition order. Fails if any of them
/// is unavailable.
pub async fn read_everywhere<C: Coordinator, R, F>(shard: &Rc<Shard>, look: F) -> Result<Vec<R>, ErrorCode>
where
    Shard: CoordinatorHost<C>,
    R: Send + 'static,
    F: Fn(&C) -> R + Clone + Send + 'static,
{
    let read = move |shard: &Rc<Shard>| {
        let shard = Rc::clone(shard);
        async move {
            let mut found = Vec::new();
            for partition in CoordinatorHost::<C>::coordinators(&*shard).partitions() {
                let index = partition.index;
                match ask::read(&shard, index, look.clone()).await {
                    Ok(row) => found.push((index, row)),
                    // The coordinator has been unloaded, so its keys are no longer this broker's.
                    Err(ErrorCode::NOT_COORDINATOR) => {}
                    Err(code) => return Err(code),
                }
                // A query over many groups can be slow.
                broker_runtime::yield_now().await;
            }
            Ok(found)
        }
    };
    let of_shards: Result<Vec<_>, ErrorCode> = shard.mesh.call_all(read).await.into_iter().collect();
    let mut found: Vec<(i32, R)> = of_shards?.into_iter().flatten().collect();
    found.sort_by_key(|(index, _)| *index);
    Ok(found.into_iter().map(|(_, found)| found).collect())
}

/// Reports a reply of the wrong type, which is a bug in the broker.
pub fn mismatch(call: &Call, reply: &impl Debug) -> Refusal {
    broker_log::error!(request = call.key.name(), ?reply, "unexpected response type from coordinator");
    Refusal::new(format!("the coordinator returned no response to {}", call.key.name()))
}

/// Formats an address like Java's `InetAddress`, as Kafka does for a client's host.
fn java_address(address: IpAddr) -> String {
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
    fn addresses_look_as_java_prints_them() {
        assert_eq!(java_address("10.0.0.7".parse().unwrap()), "/10.0.0.7");
        assert_eq!(java_address("::1".parse().unwrap()), "/0:0:0:0:0:0:0:1");
        assert_eq!(java_address("::ffff:10.0.0.7".parse().unwrap()), "/10.0.0.7");
    }
}
