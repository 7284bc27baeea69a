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
use crate::shard::quotas::QuotaId;

/// The maximum throttle time for `request_percentage`, as in Kafka.
const REQUEST_THROTTLE_MS_MAX: i64 = 1_000;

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
        let (entity, partitions_per_second) = quotas.find(
            quotas.quota_user(&session.principal),
            client_id,
            QuotaKey::ControllerMutationRate,
        )?;
        Some(MutationQuota { entity, partitions_per_second, is_strict })
    }

    /// Charges topic mutations, whose partition counts are in `partitions`. Unlike other quotas, this waits
    /// for the shard that holds the token bucket, so enforcement does not lag.
    pub async fn charge(self, shard: &Shard, partitions: Vec<usize>) -> Admission {
        let admission = shard.mesh.call(CONTROLLER_SHARD, move |controller: &Rc<Shard>| {
            let now_ms = monotonic_ms().0;
            let mut buckets = controller.quotas.mutations.borrow_mut();
            let bucket = buckets.get_or_default(&self.entity);
            std::future::ready(bucket.charge(now_ms, self.partitions_per_second, &partitions, self.is_strict))
        });
        admission.await
    }
}

/// Records usage and returns the throttle time in milliseconds, or 0.
pub fn charge(shard: &Rc<Shard>, session: &Session, client_id: &str, key: QuotaKey, amount: f64) -> i64 {
    let image = shard.image();
    let quotas = &image.security().quotas;
    if session.is_privileged || quotas.is_empty() {
        return 0;
    }
    let Some((entity, quota)) = quotas.find(quotas.quota_user(&session.principal), client_id, key) else {
        return 0;
    };
    let quota_id = (entity, key);
    let owner = owner_of(&quota_id, shard.shard_count());
    let mut throttle_ms = shard.quotas.record(&quota_id, quota, amount);
    if owner != shard.id {
        let now_ms = monotonic_ms().0;
        let reported_ms =
            shard.quotas.throttled_until_ms.borrow().get(&quota_id).map_or(0, |until| until - now_ms);
        throttle_ms = throttle_ms.max(reported_ms);
        if amount > 0.0 {
            report_usage(shard, owner, quota_id, quota, amount);
        }
    }
    if key == QuotaKey::RequestPercentage { throttle_ms.min(REQUEST_THROTTLE_MS_MAX) } else { throttle_ms }
}

fn report_usage(shard: &Rc<Shard>, owner: ShardId, quota_id: QuotaId, quota: f64, amount: f64) {
    let origin = shard.id;
    shard.mesh.send(owner, move |owner_shard: &Rc<Shard>| {
        let throttle_ms = owner_shard.quotas.record(&quota_id, quota, amount);
        owner_shard.mesh.send(origin, move |origin_shard: &Rc<Shard>| {
            let now_ms = monotonic_ms().0;
            *origin_shard.quotas.throttled_until_ms.borrow_mut().get_or_default(&quota_id) =
                now_ms + throttle_ms;
        });
    });
}

/// The shard that sums an entity's usage. All shards compute the same result.
fn owner_of(quota_id: &QuotaId, shards: usize) -> ShardId {
    let mut hasher = DefaultHasher::new();
    quota_id.hash(&mut hasher);
    ShardId((hasher.finish() % shards as u64) as usize)
}

/// Charges the time spent polling the connection since the last charge to `request_percentage`, before a new
/// request starts. Pauses the connection for the returned throttle time, in milliseconds.
pub fn charge_request_time(
    shard: &Rc<Shard>,
    connection: &Rc<Connection>,
    session: &Session,
    client_id: &str,
) -> i32 {
    let key = QuotaKey::RequestPercentage;
    let image = shard.image();
    let quotas = &image.security().quotas;
    if quotas.is_empty() || quotas.find(quotas.quota_user(&session.principal), client_id, key).is_none() {
        return 0;
    }
    let percent_seconds = connection.take_busy_time().as_secs_f64() * 100.0;
    let throttle_ms = charge(shard, session, client_id, key, percent_seconds);
    connection.pause(throttle_ms);
    i32::try_from(throttle_ms).unwrap_or(i32::MAX)
}

/// The size limit of a fetch response: the bytes that the client's quota allows in `WINDOW_MS`.
pub fn max_fetch_bytes(shard: &Shard, session: &Session, client_id: &str) -> usize {
    let image = shard.image();
    let quotas = &image.security().quotas;
    if quotas.is_empty() {
        return usize::MAX;
    }
    let quota = quotas.find(quotas.quota_user(&session.principal), client_id, QuotaKey::ConsumerByteRate);
    quota.map_or(usize::MAX, |(_, quota)| (quota * WINDOW_MS as f64 / 1000.0).max(1.0) as usize)
}
