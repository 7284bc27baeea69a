//! Detects advertised addresses that would send clients to the wrong broker.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::BrokerRegistration;
use crate::health::{Problem, ProblemKind};

/// The name under which a node registers its internal listener.
pub const CLUSTER_LISTENER: &str = "CLUSTER";

const ADVICE: &str = "give each broker its own address in listen, advertise or advertised.listeners";

/// The address that a running broker advertises for one listener.
#[derive(Debug, Clone, Copy)]
pub struct Advertised<'a> {
    pub broker: i32,
    pub host: &'a str,
    pub port: i32,
}

impl Advertised<'_> {
    fn is_loopback(&self) -> bool {
        is_loopback(self.host)
    }
}

/// Whether the host is `localhost` or a loopback address. No name is resolved.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The problems of all listeners of `brokers`. Fenced brokers are ignored, because a replacement may reuse
/// their address.
pub fn problems<'a>(brokers: impl Iterator<Item = &'a BrokerRegistration>) -> Vec<Problem> {
    let mut listeners: BTreeMap<&str, Vec<Advertised<'_>>> = BTreeMap::new();
    let mut hosts = BTreeSet::new();
    for broker in brokers.filter(|broker| !broker.fenced) {
        for endpoint in &broker.endpoints {
            let address =
                Advertised { broker: broker.id.0, host: &endpoint.host, port: endpoint.port.into() };
            // Clients never get the internal listener's address, but it shows where the broker runs.
            if endpoint.listener != CLUSTER_LISTENER {
                listeners.entry(&endpoint.listener).or_default().push(address);
            } else if !address.is_loopback() {
                hosts.insert(address.host.to_lowercase());
            }
        }
    }
    // Beside a public listener, one that is on loopback everywhere serves local tools.
    let is_local = |addresses: &Vec<Advertised<'_>>| addresses.iter().all(Advertised::is_loopback);
    if !listeners.values().all(is_local) {
        listeners.retain(|_, addresses| !is_local(addresses));
    }
    listeners.values().flat_map(|addresses| listener_problems(addresses, |_| hosts.len() > 1)).collect()
}

/// The problems of one listener. Distinct loopback addresses on all brokers are valid on one host.
/// `is_on_other_host` returns whether a broker is known to run on a different host than the other brokers or
/// the client.
pub fn listener_problems(
    addresses: &[Advertised<'_>],
    is_on_other_host: impl Fn(i32) -> bool,
) -> Vec<Problem> {
    let mut owners: BTreeMap<(String, i32), Vec<String>> = BTreeMap::new();
    for Advertised { broker, host, port } in addresses {
        owners.entry((host.to_lowercase(), *port)).or_default().push(broker.to_string());
    }
    let are_distinct = owners.len() == addresses.len();
    let shared =
        owners.into_iter().filter(|(_, brokers)| brokers.len() > 1).map(|((host, port), brokers)| {
            format!("brokers {} advertise the same address {host}:{port}; {ADVICE}", brokers.join(", "))
        });
    let has_remote = addresses.iter().any(|address| !address.is_loopback());
    let is_unreachable = |address: &&Advertised<'_>| {
        address.is_loopback() && (has_remote || (are_distinct && is_on_other_host(address.broker)))
    };
    let loopback = addresses.iter().filter(is_unreachable).map(|Advertised { broker, host, port }| {
        format!("broker {broker} advertises {host}:{port}, which other hosts cannot reach; {ADVICE}")
    });
    shared.chain(loopback).map(|text| Problem { kind: ProblemKind::AdvertisedAddress, text }).collect()
}

#[cfg(test)]
mod tests {
    use coord_base::types::BrokerId;

    use super::*;
    use crate::Endpoint;

    fn texts(addresses: &[(&str, i32)]) -> Vec<String> {
        let addresses: Vec<_> =
            (1..).zip(addresses).map(|(broker, &(host, port))| Advertised { broker, host, port }).collect();
        let problems = listener_problems(&addresses, |_| false).into_iter();
        problems.map(|problem| problem.text.replace(ADVICE, "…")).collect()
    }

    #[test]
    fn a_shared_address_is_reported_once_whatever_its_case() {
        assert_eq!(
            texts(&[("Kafka", 9092), ("kafka", 9093), ("kafka", 9092)]),
            ["brokers 1, 3 advertise the same address kafka:9092; …"]
        );
    }

    /// Counts the problems of two brokers with these listeners. `N` in an address is the broker's id.
    fn count(listeners: &[(&str, &str)]) -> usize {
        let brokers = [1, 2].map(|id| {
            let endpoint = |(name, address): &(&str, &str)| {
                let address = address.replace('N', &id.to_string());
                let (host, port) = address.split_once(':').unwrap();
                Endpoint {
                    listener: (*name).to_owned(),
                    host: host.to_owned(),
                    port: port.parse().unwrap(),
                    security_protocol: 0,
                }
            };
            BrokerRegistration {
                id: BrokerId(id),
                incarnation_id: uuid::Uuid::nil(),
                broker_epoch: 0,
                fenced: false,
                rack: None,
                endpoints: listeners.iter().map(endpoint).collect(),
                shards: 1,
                log_dirs: Default::default(),
            }
        });
        problems(brokers.iter()).len()
    }

    #[test]
    fn a_shared_loopback_listener_is_a_problem_only_without_a_public_one() {
        assert_eq!(count(&[("LOCAL", "127.0.0.1:9092"), ("PUBLIC", "10.0.0.N:9092")]), 0);
        assert_eq!(count(&[("LOCAL", "127.0.0.1:9092"), (CLUSTER_LISTENER, "10.0.0.N:9092")]), 1);
    }

    #[test]
    fn distinct_loopback_ports_are_a_problem_only_on_several_hosts() {
        let local = ("LOCAL", "127.0.0.1:909N");
        for internal in ["10.0.0.N:9700", "kafka-N:9700"] {
            assert_eq!(count(&[local, (CLUSTER_LISTENER, internal)]), 2, "{internal}");
        }
        for internal in ["127.0.0.1:970N", "127.0.0.N:9700", "10.0.0.1:970N", "kafka:970N"] {
            assert_eq!(count(&[local, (CLUSTER_LISTENER, internal)]), 0, "{internal}");
        }
        // Containers with published ports.
        assert_eq!(count(&[local, ("INSIDE", "kafka-N:9092"), (CLUSTER_LISTENER, "kafka-N:9700")]), 0);
    }

    #[test]
    fn loopback_is_a_problem_beside_other_addresses() {
        assert_eq!(texts(&[("localhost", 9092), ("127.0.0.1", 9093), ("::1", 9094)]), [""; 0]);
        assert_eq!(
            texts(&[("10.0.0.1", 9092), ("127.0.0.1", 9092)]),
            ["broker 2 advertises 127.0.0.1:9092, which other hosts cannot reach; …"]
        );
    }
}
