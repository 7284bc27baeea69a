//! Tracks the quota usage of clients on one shard.

use std::cell::RefCell;
use std::net::IpAddr;

use broker_runtime::RecentMap;
use broker_runtime::clock::monotonic_ms;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use coord::security::rate::{Rate, TokenBucket};

use crate::shard::Shard;

pub(crate) type QuotaId = (QuotaEntity, QuotaKey);

#[derive(Debug, Default)]
pub struct ClientQuotas {
    /// Usage by entity: the broker-wide total on the entity's owner shard, and only local usage on other
    /// shards.
    pub(crate) rates: RefCell<RecentMap<QuotaId, Rate>>,
    /// The end of each entity's throttling, as reported by its owner shard, in monotonic ms.
    pub(crate) throttled_until_ms: RefCell<RecentMap<QuotaId, i64>>,
    /// The token buckets of `controller_mutation_rate`. Used only on the controller's shard.
    pub(crate) mutations: RefCell<RecentMap<QuotaEntity, TokenBucket>>,
    /// Connection creation rates by client address.
    pub(crate) connections: RefCell<RecentMap<IpAddr, Rate>>,
}

impl ClientQuotas {
    /// Records usage, and returns the throttle time in ms based on this shard's rate.
    pub(crate) fn record(&self, quota_id: &QuotaId, quota: f64, amount: f64) -> i64 {
        let now_ms = monotonic_ms().0;
        let mut rates = self.rates.borrow_mut();
        let rate = rates.get_or_default(quota_id);
        rate.record(now_ms, amount);
        rate.throttle_time_ms(now_ms, quota)
    }

    /// Records a new connection. Returns how long to delay reading from it, in ms, to enforce the connection
    /// rate quota of its address.
    pub fn record_connection(&self, shard: &Shard, address: IpAddr) -> i64 {
        let image = shard.image();
        let quotas = &image.security().quotas;
        let Some(quota) =
            Some(quotas).filter(|all| !all.is_empty()).and_then(|all| all.connection_rate(address))
        else {
            return 0;
        };
        let now_ms = monotonic_ms().0;
        let mut connections = self.connections.borrow_mut();
        let rate = connections.get_or_default(&address);
        rate.record(now_ms, 1.0);
        // The kernel spreads connections evenly over the shards.
        rate.throttle_time_ms(now_ms, quota / shard.shard_count() as f64)
    }
}
