//! `max.connections.per.ip` and its overrides, counted over all shards, the schema registry and the proxy.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Mutex;

use broker_config::Config;

/// The limits, and the open connections of each address.
#[derive(Debug)]
pub struct PerIpLimits {
    default: u32,
    overrides: HashMap<IpAddr, u32>,
    open: Mutex<HashMap<IpAddr, u32>>,
}

/// The host of an override has no address.
#[derive(Debug, thiserror::Error)]
#[error("max.connections.per.ip.overrides: cannot resolve {host:?}: {error}")]
pub struct UnresolvedHost {
    pub host: String,
    pub error: std::io::Error,
}

impl PerIpLimits {
    /// Returns `None` if no limit is set. Blocks while it resolves host names.
    pub fn new(config: &Config) -> Result<Option<PerIpLimits>, UnresolvedHost> {
        let (default, mut overrides) = (config.max_connections_per_ip, HashMap::new());
        for limit in &config.max_connections_per_ip_overrides.0 {
            let addresses = (limit.host.as_str(), 0).to_socket_addrs();
            let addresses = addresses.map_err(|error| UnresolvedHost { host: limit.host.clone(), error })?;
            overrides.extend(addresses.map(|address| (address.ip().to_canonical(), limit.connections)));
        }
        let is_limited = default < i32::MAX as u32 || !overrides.is_empty();
        Ok(is_limited.then(|| PerIpLimits { default, overrides, open: Mutex::default() }))
    }

    /// Counts a connection, unless its address is at its limit.
    pub fn admit(&self, address: IpAddr) -> bool {
        let (address, mut open) = (address.to_canonical(), self.open.lock().expect("no panic while locked"));
        let is_below_limit =
            open.get(&address).unwrap_or(&0) < self.overrides.get(&address).unwrap_or(&self.default);
        if is_below_limit {
            *open.entry(address).or_default() += 1;
        }
        is_below_limit
    }

    /// Releases the slot of an admitted connection that has closed.
    pub fn release(&self, address: IpAddr) {
        if let Entry::Occupied(mut count) =
            self.open.lock().expect("no panic while locked").entry(address.to_canonical())
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
