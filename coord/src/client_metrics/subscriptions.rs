//! The metrics that the cluster's subscriptions request from one client. They depend only on the metadata and
//! the client, so all shards and nodes agree.

use std::collections::{BTreeMap, BTreeSet};

use twox_hash::XxHash32;

use crate::config::subscription::{ClientInstance, DEFAULT_INTERVAL_MS, Subscription};
use crate::metadata::MetadataImage;

const ALL_METRICS: &str = "*";
/// An instance expires after this many intervals without a push.
const RETENTION_INTERVALS: i64 = 3;

/// The union of the subscriptions that match a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedMetrics {
    /// A hash of the instance id and the other fields.
    pub subscription_id: i32,
    /// Sorted prefixes of metric names. A single `*` (an empty prefix for franz-go) selects all metrics.
    pub prefixes: Vec<String>,
    /// The shortest push interval.
    pub interval_ms: i32,
}

impl RequestedMetrics {
    pub fn includes(&self, name: &str) -> bool {
        self.prefixes.iter().any(|prefix| prefix == ALL_METRICS || name.starts_with(prefix))
    }

    /// How long a push is retained.
    pub fn retention_ms(&self) -> i64 {
        RETENTION_INTERVALS * i64::from(self.interval_ms)
    }
}

/// The compiled subscriptions. They are refreshed lazily on client requests, so they cost nothing otherwise.
#[derive(Debug, Default)]
pub struct Subscriptions {
    configs: Vec<BTreeMap<String, String>>,
    compiled: Vec<Subscription>,
}

impl Subscriptions {
    /// Returns the metrics that the subscriptions in `image` request from `client`.
    pub fn for_client(&mut self, image: &MetadataImage, client: &ClientInstance<'_>) -> RequestedMetrics {
        let current = || image.subscriptions().map(|(_, configs)| configs);
        if current().ne(&self.configs) {
            self.configs = current().cloned().collect();
            // A subscription that does not parse can only come from a later release.
            self.compiled = current().filter_map(|configs| Subscription::parse(configs).ok()).collect();
        }
        let matching: Vec<_> =
            self.compiled.iter().filter(|subscription| subscription.matches(client)).collect();
        let interval_ms =
            matching.iter().map(|subscription| subscription.interval_ms).min().unwrap_or(DEFAULT_INTERVAL_MS);
        let union: BTreeSet<String> =
            matching.iter().flat_map(|subscription| &subscription.prefixes).cloned().collect();
        // franz-go treats `*` as an ordinary prefix.
        let all = if client.software_name == "kgo" { "" } else { ALL_METRICS };
        let prefixes = if union.contains(ALL_METRICS) { vec![all.to_owned()] } else { Vec::from_iter(union) };
        let hash_input = format!("{},{interval_ms},{}", client.id, prefixes.join(","));
        RequestedMetrics {
            subscription_id: XxHash32::oneshot(0, hash_input.as_bytes()).cast_signed(),
            prefixes,
            interval_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::config::ConfigResourceType;
    use crate::metadata::MetadataRecord;

    #[test]
    fn a_client_gets_the_union_and_the_shortest_interval_of_the_subscriptions_that_match_it() {
        let source = "[::ffff:10.0.0.1]:5000".parse().unwrap();
        let client = ClientInstance {
            id: Uuid::from_u128(2),
            client_id: "billing",
            software_name: "java",
            software_version: "4.4.0",
            source,
        };
        let (mut image, mut subscriptions) = (MetadataImage::new(), Subscriptions::default());
        let mut subscribe = |name: &str, metrics: &str, interval_ms: &str, patterns: &str| {
            for (config, value) in [("metrics", metrics), ("interval.ms", interval_ms), ("match", patterns)] {
                let record = MetadataRecord::ResourceConfig {
                    resource_type: ConfigResourceType::ClientMetrics,
                    resource_name: name.into(),
                    config: config.into(),
                    value: Some(value.into()),
                };
                image.replay(&record).unwrap();
            }
            subscriptions.for_client(&image, &client)
        };
        let first = subscribe("a", "x.,y.", "600000", "");
        assert_eq!((first.prefixes.join(" "), first.interval_ms), ("x. y.".to_owned(), 600_000));
        assert_eq!(subscribe("b", "*", "100", "client_id=bill,client_software_name=java"), first);
        let patterns = "client_id=bill.*, client_instance_id=A+g, client_software_name=java, client_software_version=4.*, \
                        client_source_address=10.0.0.1, client_source_port=5000";
        let second = subscribe("b", "z.,x.", "200", patterns);
        assert_eq!((second.prefixes.join(" "), second.interval_ms), ("x. y. z.".to_owned(), 200));
        assert_ne!(second.subscription_id, first.subscription_id);
        assert!(second.includes("z.rate") && !second.includes("w.z."));
        assert_eq!(subscribe("c", "*", "900", "").prefixes, ["*"]);
        let franz_go = ClientInstance { software_name: "kgo", ..client };
        assert_eq!(subscriptions.for_client(&image, &franz_go).prefixes, [""]);
    }
}
