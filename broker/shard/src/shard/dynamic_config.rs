//! Applies dynamic configuration changes to a running shard.

use std::rc::Rc;

use broker_config::live::LiveConfig;
use broker_engine::logs;
use broker_engine::metadata::assignment;

use crate::shard::Shard;

/// Applies the dynamic configs of the shard's current image.
pub(crate) fn refresh(shard: &Rc<Shard>) {
    let live = Rc::new(LiveConfig::resolve(shard.config(), &shard.image()));
    shard.live_config.replace(Rc::clone(&live));
    shard.http.policy_changed();
    shard.replication.replicas.on_rates_changed();
    shard.remote.set_quotas(&live.config);
    shard.background.set_threads(live.config.log_cleaner_threads as usize);
    if let Some(store) = shard.store.get() {
        store.set_producer_expiration(logs::producer_expiration_ms(&live.config));
        assignment::update_configs(shard);
    }
    if let Some(net) = shard.net.get() {
        net.set_connections_max(live.config.max_connections as usize);
    }
}
