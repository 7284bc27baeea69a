//! A request's way from its handler to its coordinator, which may be on another shard, and back.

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

/// A request on its way to the shard of its coordinator: the body as it came, and who sent it.
#[derive(Debug, Clone)]
pub struct CoordinatorRequest {
    body: Bytes,
    version: i16,
    client_id: String,
    session: Arc<Session>,
}

impl CoordinatorRequest {
    /// The request of `call`.
    pub fn of(call: &Call) -> Self {
        CoordinatorRequest {
            body: call.body(),
            version: call.version,
            client_id: call.client_id().into_owned(),
            session: Arc::clone(&call.session),
        }
    }

    /// The request of `call` with `message` in place of what came.
    pub fn changed<'a>(call: &Call, message: &impl Request<'a>) -> Result<Self, Refusal> {
        let mut encoder = Encoder::new();
        let encoded = message.encode(&mut encoder, call.version);
        encoded.map_err(|error| Refusal::malformed(call.key.name(), error))?;
        Ok(CoordinatorRequest { body: encoder.finish_contiguous(), ..CoordinatorRequest::of(call) })
    }

    /// Has `decide` look at the request as coordinators are told of one. `shard` is that of the coordinator.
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

    /// Reads the body, which the handler has read before.
    pub fn decode<'a, M: Request<'a>>(&'a self) -> M {
        let decoded = M::decode(&mut Decoder::new(&self.body), self.version);
        decoded.expect("the handler has decoded the same bytes")
    }
}

/// Whether a request may have to wait for others of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// The answer comes with the coordinator's first output.
    None,
    /// It may come later, or never if the client is gone by then.
    UntilAnswered,
}

/// Has the coordinator of `key` (the id of a group, say) decide on a request. The answer is durable: nothing that it says is lost by a crash. The
/// error is that of the whole request.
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
    // Dropped with this future when the client goes away.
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

/// Asks the coordinator of `key` for something that changes nothing.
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

/// Asks the coordinators of many keys, each coordinator once: `look` gets the places in `keys` of those that are its own, and answers
/// with as many rows. The answer has a row for each key.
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

/// Places of keys, and what their coordinator says of them.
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

/// Asks all coordinators of the broker, in the order of their partitions; one that does not serve is the error of all.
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
                    // It has gone meanwhile, and what it coordinated with it.
                    Err(ErrorCode::NOT_COORDINATOR) => {}
                    Err(code) => return Err(code),
                }
                // With many groups this takes a while.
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

/// The coordinator has answered another question than it was asked, which is a fault of ours.
pub fn mismatch(call: &Call, reply: &impl Debug) -> Refusal {
    broker_log::error!(request = call.key.name(), ?reply, "unexpected response type from coordinator");
    Refusal::new(format!("the coordinator returned no response to {}", call.key.name()))
}

/// An address as Java prints one, which is how Kafka shows a client's host.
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
