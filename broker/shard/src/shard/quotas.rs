//! A shard's record of how much of their quotas clients have used.

use std::cell::RefCell;
use std::net::IpAddr;

use broker_runtime::RecentMap;
use broker_runtime::clock::monotonic_ms;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use coord::security::rate::{Rate, TokenBucket};

use crate::shard::Shard;

pub(crate) type Limited = (QuotaEntity, QuotaKey);

/// One shard's part in it.
#[derive(Debug, Default)]
pub struct ClientQuotas {
    /// What entities have used: in all on their home, and on any other shard through its own connections.
    pub(crate) rates: RefCell<RecentMap<Limited, Rate>>,
    /// Until when entities wait, as their homes have said.
    pub(crate) waits: RefCell<RecentMap<Limited, i64>>,
    /// The budgets of `controller_mutation_rate`; on the controller's shard only.
    pub(crate) mutations: RefCell<RecentMap<QuotaEntity, TokenBucket>>,
    /// Connections made, by address.
    pub(crate) connections: RefCell<RecentMap<IpAddr, Rate>>,
}

impl ClientQuotas {
    /// How long the entity has to wait, by what this shard knows.
    pub(crate) fn record(&self, limited: &Limited, quota: f64, amount: f64) -> i64 {
        let now_ms = monotonic_ms().0;
        let mut rates = self.rates.borrow_mut();
        let rate = rates.get_or_default(limited);
        rate.record(now_ms, amount);
        rate.wait_ms(now_ms, quota)
    }

    /// A client has connected: how long it is not read, because its address makes too many connections.
    pub fn connected(&self, shard: &Shard, address: IpAddr) -> i64 {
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
        rate.wait_ms(now_ms, quota / shard.count() as f64)
    }
}
