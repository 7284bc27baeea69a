//! Client quota enforcement. The broker responds immediately and then stops reading from a client that
//! exceeds its quota, so throttling needs no thread or queue.
//!
//! All connections of an entity share its quota across shards. Usage is summed on an owner shard, chosen by a
//! hash of the entity, which reports the throttle time back. Throttling may therefore lag by one request,
//! unless the usage on one shard alone exceeds the quota. Without any quotas, the cost is a single check.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_runtime::clock::monotonic_ms;
use broker_runtime::placement::ShardId;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use coord::security::rate::{Admission, WINDOW_MS};

use crate::net::Connection;
use crate::security::Session;
use crate::shard::Shard;
use crate::shard::quotas::Limited;

/// The maximum throttle time for `request_percentage`, as in Kafka.
const REQUEST_WAIT_MS_MAX: i64 = 1_000;

/// A client's `controller_mutation_rate` for one request (KIP-599).
pub struct MutationQuota {
    entity: QuotaEntity,
    partitions_per_second: f64,
    is_strict: bool,
}

impl MutationQuota {
    /// The client's quota, if it has one.
    pub fn find(shard: &Shard, session: &Session, client_id: &str, is_strict: bool) -> Option<MutationQuota> {
        let image = shard.image();
        let quotas = &image.security().quotas;
        let (entity, partitions_per_second) =
            quotas.find(quotas.user_of(&session.principal), client_id, QuotaKey::ControllerMutationRate)?;
        Some(MutationQuota { entity, partitions_per_second, is_strict })
    }

    /// Charges one mutation per element, given as its partition count. Unlike other quotas, this waits for
    /// the shard that holds the token bucket, so enforcement does not lag.
    pub async fn charge(self, shard: &Shard, partitions: Vec<usize>) -> Admission {
        let charged = shard.mesh.call(CONTROLLER_SHARD, move |controller: &Rc<Shard>| {
            let now_ms = monotonic_ms().0;
            let mut buckets = controller.quotas.mutations.borrow_mut();
            let bucket = buckets.get_or_default(&self.entity);
            std::future::ready(bucket.charge(now_ms, self.partitions_per_second, &partitions, self.is_strict))
        });
        charged.await
    }
}

/// Records usage and returns the throttle time in milliseconds, or 0.
pub fn charge(shard: &Rc<Shard>, session: &Session, client_id: &str, key: QuotaKey, amount: f64) -> i64 {
    let image = shard.image();
    let quotas = &image.security().quotas;
    if session.is_node || quotas.is_empty() {
        return 0;
    }
    let Some((entity, quota)) = quotas.find(quotas.user_of(&session.principal), client_id, key) else {
        return 0;
    };
    let limited = (entity, key);
    let home = home_of(&limited, shard.count());
    let mut wait_ms = shard.quotas.record(&limited, quota, amount);
    if home != shard.id {
        let now_ms = monotonic_ms().0;
        let known = shard.quotas.waits.borrow().get(&limited).map_or(0, |until| until - now_ms);
        wait_ms = wait_ms.max(known);
        if amount > 0.0 {
            tell_home(shard, home, limited, quota, amount);
        }
    }
    if key == QuotaKey::RequestPercentage { wait_ms.min(REQUEST_WAIT_MS_MAX) } else { wait_ms }
}

fn tell_home(shard: &Rc<Shard>, home: ShardId, limited: Limited, quota: f64, amount: f64) {
    let asker = shard.id;
    shard.mesh.tell(home, move |there: &Rc<Shard>| {
        let wait_ms = there.quotas.record(&limited, quota, amount);
        there.mesh.tell(asker, move |here: &Rc<Shard>| {
            let now_ms = monotonic_ms().0;
            *here.quotas.waits.borrow_mut().get_or_default(&limited) = now_ms + wait_ms;
        });
    });
}

/// The shard that sums an entity's usage. All shards compute the same result.
fn home_of(limited: &Limited, shards: usize) -> ShardId {
    let mut hasher = DefaultHasher::new();
    limited.hash(&mut hasher);
    ShardId((hasher.finish() % shards as u64) as usize)
}

/// Charges the CPU time of the connection's earlier requests to `request_percentage`, before a new request
/// starts. Pauses the connection for the returned throttle time, in milliseconds.
pub fn note_request(
    shard: &Rc<Shard>,
    connection: &Rc<Connection>,
    session: &Session,
    client_id: &str,
) -> i32 {
    let key = QuotaKey::RequestPercentage;
    let image = shard.image();
    let quotas = &image.security().quotas;
    if quotas.is_empty() || quotas.find(quotas.user_of(&session.principal), client_id, key).is_none() {
        return 0;
    }
    let percent_ms = connection.take_busy().as_secs_f64() * 100.0;
    let wait_ms = charge(shard, session, client_id, key, percent_ms);
    connection.pause(wait_ms);
    i32::try_from(wait_ms).unwrap_or(i32::MAX)
}

/// The size limit that keeps a single fetch response within one quota window.
pub fn most_at_once(shard: &Shard, session: &Session, client_id: &str) -> usize {
    let image = shard.image();
    let quotas = &image.security().quotas;
    if quotas.is_empty() {
        return usize::MAX;
    }
    let quota = quotas.find(quotas.user_of(&session.principal), client_id, QuotaKey::ConsumerByteRate);
    quota.map_or(usize::MAX, |(_, quota)| (quota * WINDOW_MS as f64 / 1000.0).max(1.0) as usize)
}
