//! Replication throttles for reassignments (KIP-73), set the way `kafka-reassign-partitions` sets them.
//!
//! Each participating broker gets a leader rate and a follower rate. Each topic lists its existing replicas
//! as throttled leaders and its new replicas as throttled followers. Brokers never throttle in-sync replicas.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Client, ClientError, ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, ReplicaAssignments,
    ResourceKind, TopicPartition, Transport,
};

/// Broker configs: for the leader side, then the follower side.
const RATE_CONFIGS: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// Topic configs, in the same order.
const REPLICA_CONFIGS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The brokers and topics that have throttle configs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Throttle {
    /// Brokers with throttled rates.
    pub brokers: BTreeSet<i32>,
    /// Topics with throttled replicas.
    pub topics: BTreeSet<String>,
}

/// The throttled rates of one broker in bytes per second, as the broker reports them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ThrottledRates {
    /// The limit on data sent to followers.
    pub leader: Option<String>,
    /// The limit on data received from leaders.
    pub follower: Option<String>,
}

/// The replicas to throttle for some reassignments.
#[derive(Debug, Default, PartialEq, Eq)]
struct ThrottledReplicas {
    brokers: BTreeSet<i32>,
    /// The values of [`REPLICA_CONFIGS`] by topic, as lists of `partition:broker`.
    topics: BTreeMap<String, [Vec<String>; 2]>,
}

impl ThrottledReplicas {
    /// `existing` returns the replicas of a partition before its reassignment.
    fn new(targets: &ReplicaAssignments, existing: impl Fn(&TopicPartition) -> Vec<i32>) -> Self {
        let mut throttled = ThrottledReplicas::default();
        for (partition, target) in targets {
            let existing = existing(partition);
            let added: Vec<i32> = target.iter().copied().filter(|id| !existing.contains(id)).collect();
            if added.is_empty() {
                continue;
            }
            let entry = |broker: &i32| format!("{}:{broker}", partition.partition);
            let [leaders, followers] = throttled.topics.entry(partition.topic.clone()).or_default();
            leaders.extend(existing.iter().map(entry));
            followers.extend(added.iter().map(entry));
            throttled.brokers.extend(existing.into_iter().chain(added));
        }
        throttled
    }
}

impl<T: Transport> Client<T> {
    /// Throttles the replication that `targets` will cause. Call it before starting the reassignments.
    pub async fn set_throttle(
        &self,
        targets: &ReplicaAssignments,
        bytes_per_second: u64,
    ) -> Result<Throttle, ClientError> {
        let mut existing = self.current_replicas(targets).await?;
        for ongoing in self.reassignments().await? {
            if let Some(replicas) = existing.get_mut(&ongoing.partition) {
                replicas.retain(|broker| !ongoing.adding.contains(broker));
            }
        }
        let ThrottledReplicas { brokers, topics } =
            ThrottledReplicas::new(targets, |partition| existing.get(partition).cloned().unwrap_or_default());
        let rates = RATE_CONFIGS.map(|name| set(name, bytes_per_second.to_string()));
        for broker in self.unfenced_broker_ids().await?.intersection(&brokers) {
            self.alter_configs(&broker_resource(*broker), &rates, false).await?;
        }
        for (topic, replicas) in &topics {
            let changes = [0, 1].map(|side| set(REPLICA_CONFIGS[side], replicas[side].join(",")));
            self.alter_configs(&topic_resource(topic), &changes, false).await?;
        }
        Ok(Throttle { brokers, topics: topics.into_keys().collect() })
    }

    /// Removes the throttle configs, skipping deleted topics and brokers that are down.
    pub async fn clear_throttle(&self, throttle: &Throttle) -> Result<(), ClientError> {
        let names: Vec<&str> = throttle.topics.iter().map(String::as_str).collect();
        for topic in self.topics_named(&names).await?.keys() {
            self.alter_configs(&topic_resource(topic), &REPLICA_CONFIGS.map(unset), false).await?;
        }
        for broker in self.unfenced_broker_ids().await?.intersection(&throttle.brokers) {
            self.alter_configs(&broker_resource(*broker), &RATE_CONFIGS.map(unset), false).await?;
        }
        Ok(())
    }

    /// Like [`Client::clear_throttle`] with retries, but does nothing if a reassignment is in progress or the
    /// reassignments cannot be listed: one started by another client may depend on the same configs.
    pub async fn clear_throttle_if_idle(&self, throttle: &Throttle) -> Result<(), ClientError> {
        match self.retry_reconnecting(async || self.reassignments().await).await {
            Ok(ongoing) if ongoing.is_empty() => {
                self.retry_reconnecting(async || self.clear_throttle(throttle).await).await
            }
            _ => Ok(()),
        }
    }

    /// The rates of the live brokers that have any.
    pub async fn throttled_rates(&self) -> Result<BTreeMap<i32, ThrottledRates>, ClientError> {
        let mut rates = BTreeMap::new();
        for broker in self.unfenced_broker_ids().await? {
            let configs = self.describe_configs(&broker_resource(broker), false).await?;
            let [leader, follower] = RATE_CONFIGS.map(|name| override_value(&configs, name));
            if leader.is_some() || follower.is_some() {
                rates.insert(broker, ThrottledRates { leader, follower });
            }
        }
        Ok(rates)
    }

    /// All live brokers and all topics that have throttle configs.
    pub async fn current_throttle(&self) -> Result<Throttle, ClientError> {
        let brokers = self.throttled_rates().await?.into_keys().collect();
        let mut topics = BTreeSet::new();
        for topic in self.topics().await? {
            let configs = self.describe_configs(&topic_resource(&topic.name), false).await?;
            if REPLICA_CONFIGS.iter().any(|name| override_value(&configs, name).is_some()) {
                topics.insert(topic.name);
            }
        }
        Ok(Throttle { brokers, topics })
    }

    async fn unfenced_broker_ids(&self) -> Result<BTreeSet<i32>, ClientError> {
        let brokers = self.describe_cluster().await?.brokers;
        Ok(brokers.into_iter().filter(|broker| !broker.is_fenced).map(|broker| broker.id).collect())
    }
}

fn broker_resource(id: i32) -> ConfigResource {
    ConfigResource { kind: ResourceKind::Broker, name: id.to_string() }
}

fn topic_resource(name: &str) -> ConfigResource {
    ConfigResource { kind: ResourceKind::Topic, name: name.to_owned() }
}

fn set(name: &str, value: String) -> ConfigChange {
    ConfigChange { name: name.to_owned(), operation: ConfigOperation::Set, value }
}

fn unset(name: &str) -> ConfigChange {
    ConfigChange { name: name.to_owned(), operation: ConfigOperation::Unset, value: String::new() }
}

/// The value of a config that is set on the resource itself.
fn override_value(configs: &[ConfigEntry], name: &str) -> Option<String> {
    configs.iter().find(|config| config.name == name && config.is_override)?.value.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_replicas_are_throttled_as_leaders_and_new_ones_as_followers() {
        let targets = ReplicaAssignments::from([
            (TopicPartition::new("a", 0), vec![3, 1]),
            (TopicPartition::new("a", 1), vec![2, 1]),
            (TopicPartition::new("a", 2), vec![4, 5]),
        ]);
        let throttled = ThrottledReplicas::new(&targets, |_| vec![1, 2]);
        assert_eq!(throttled.topics.len(), 1);
        assert_eq!(throttled.topics["a"], [vec!["0:1", "0:2", "2:1", "2:2"], vec!["0:3", "2:4", "2:5"]]);
        assert_eq!(throttled.brokers, BTreeSet::from([1, 2, 3, 4, 5]));
    }

    #[test]
    fn reordering_replicas_throttles_nothing() {
        let targets = ReplicaAssignments::from([(TopicPartition::new("a", 1), vec![2, 1])]);
        assert_eq!(ThrottledReplicas::new(&targets, |_| vec![1, 2]), ThrottledReplicas::default());
    }
}
