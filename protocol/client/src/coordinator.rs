//! Finding the coordinators of groups and transactional ids.

use std::collections::BTreeMap;

use protocol::client::address_text;
use protocol::error::ErrorCode;
use protocol::messages::{DescribeGroupsRequest, FindCoordinatorRequest};
use protocol::partitioner::partition_of_group;

use crate::error::is_coordinator_code;
use crate::{Client, ClientError, Connection, Topic, Transport, check};

/// The topic whose partition leaders coordinate groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The first version of FindCoordinator that takes several keys (Kafka 3.0).
const FIRST_BATCHED_VERSION: i16 = 4;

/// The key types of FindCoordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoordinatorType {
    /// The key is a group id.
    Group = 0,
    /// The key is a transactional id.
    Transaction = 1,
}

/// A partition of `__consumer_offsets` whose leader does not serve its groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnavailableCoordinator {
    /// The partition index.
    pub partition: i32,
    /// The leader's broker id.
    pub broker: i32,
    /// The leader's error code, or NETWORK_EXCEPTION if it is unreachable.
    pub code: ErrorCode,
}

impl<T: Transport> Client<T> {
    /// The broker id of a coordinator. The result is cached; the lookup is retried while there is no
    /// coordinator.
    pub async fn coordinator(&self, kind: CoordinatorType, key: &str) -> Result<i32, ClientError> {
        self.coordinator_with_retry(kind, key, ClientError::is_coordinator_error).await
    }

    async fn coordinator_with_retry(
        &self,
        kind: CoordinatorType,
        key: &str,
        should_retry: fn(&ClientError) -> bool,
    ) -> Result<i32, ClientError> {
        let cached = self.cache().coordinators.get(&(kind, key.to_owned())).copied();
        if let Some(id) = cached {
            return Ok(id);
        }
        let lookup = async || self.find_coordinator(kind, key).await;
        let (id, address) = match self.retry(lookup, should_retry).await {
            Ok(found) => found,
            Err(error)
                if kind == CoordinatorType::Group
                    && error.code() == Some(ErrorCode::COORDINATOR_NOT_AVAILABLE) =>
            {
                return Err(self.offline_offsets_partition(key).await.unwrap_or(error));
            }
            Err(error) => return Err(error),
        };
        let mut cache = self.cache();
        cache.brokers.insert(id, address);
        cache.coordinators.insert((kind, key.to_owned()), id);
        Ok(id)
    }

    /// A connection to a coordinator for the caller to keep. Also resets the client, so that no other
    /// connection stays open and the next call looks the coordinator up again.
    pub async fn dedicated_connection(
        &self,
        kind: CoordinatorType,
        key: &str,
    ) -> Result<Connection<T::Stream>, ClientError> {
        self.connect_and_reset(self.coordinator(kind, key).await).await
    }

    /// Like [`Client::dedicated_connection`], but fails immediately if there is no coordinator.
    pub async fn try_dedicated_connection(
        &self,
        kind: CoordinatorType,
        key: &str,
    ) -> Result<Connection<T::Stream>, ClientError> {
        self.connect_and_reset(self.coordinator_with_retry(kind, key, |_| false).await).await
    }

    async fn connect_and_reset(
        &self,
        coordinator: Result<i32, ClientError>,
    ) -> Result<Connection<T::Stream>, ClientError> {
        let connection = async { Ok(self.broker(coordinator?).await?.detach()) }.await;
        self.reset();
        connection
    }

    /// Discards a cached coordinator, so that the next request looks it up again.
    pub fn invalidate_coordinator(&self, kind: CoordinatorType, key: &str) {
        self.cache().coordinators.remove(&(kind, key.to_owned()));
    }

    /// Runs `request` on a connection to a coordinator, and retries while the coordinator is loading or has
    /// moved.
    ///
    /// A lost connection is not retried, because the request may have been executed.
    pub async fn with_coordinator<R>(
        &self,
        kind: CoordinatorType,
        key: &str,
        request: impl AsyncFn(&mut Connection<T::Stream>) -> Result<R, ClientError>,
    ) -> Result<R, ClientError> {
        let attempt = async || {
            let coordinator = self.coordinator(kind, key).await?;
            let result = match self.broker(coordinator).await {
                Ok(mut connection) => request(&mut connection).await,
                Err(error) => Err(error),
            };
            if result.as_ref().is_err_and(ClientError::is_retriable) {
                self.invalidate_coordinator(kind, key);
            }
            result
        };
        self.retry(attempt, ClientError::is_coordinator_error).await
    }

    async fn find_coordinator(&self, kind: CoordinatorType, key: &str) -> Result<(i32, String), ClientError> {
        let action = || match kind {
            CoordinatorType::Group => format!("finding the coordinator of group '{key}'"),
            CoordinatorType::Transaction => format!("finding the coordinator of transactional id '{key}'"),
        };
        let mut connection = self.any().await?;
        let mut request = FindCoordinatorRequest { key_type: kind as i8, ..Default::default() };
        if connection
            .version::<FindCoordinatorRequest<'_>>()
            .is_some_and(|version| version < FIRST_BATCHED_VERSION)
        {
            request.key = key.into();
            let response = connection.call(&request).await?;
            check(action, response.error_code, response.error_message.as_deref())?;
            return Ok((response.node_id, address_text(&response.host, response.port)));
        }
        request.coordinator_keys = vec![key.into()];
        let response = connection.call(&request).await?;
        let Some(found) = response.coordinators.first() else {
            return Err(ClientError::Rejected {
                action: action(),
                code: ErrorCode::COORDINATOR_NOT_AVAILABLE,
                message: None,
            });
        };
        check(action, found.error_code, found.error_message.as_deref())?;
        Ok((found.node_id, address_text(&found.host, found.port)))
    }

    /// [`ClientError::NoLeader`] if the group's partition of `__consumer_offsets` is offline.
    async fn offline_offsets_partition(&self, group: &str) -> Option<ClientError> {
        let topic = self.topics_named(&[OFFSETS_TOPIC]).await.ok()?.remove(OFFSETS_TOPIC)?;
        let count = i32::try_from(topic.partitions.len()).ok().filter(|count| *count > 0)?;
        self.leader(&topic, partition_of_group(group, count)).await.err()
    }

    /// Probes each online partition of `__consumer_offsets` by describing a group that need not exist.
    pub async fn unavailable_coordinators(
        &self,
        offsets_topic: &Topic,
    ) -> Result<Vec<UnavailableCoordinator>, ClientError> {
        let mut by_leader: BTreeMap<i32, BTreeMap<String, i32>> = BTreeMap::new();
        for (partition, group) in probe_groups(self.config().client_id, offsets_topic.partitions.len()) {
            if let Some(found) = offsets_topic.partition(partition).filter(|found| found.leader >= 0) {
                by_leader.entry(found.leader).or_default().insert(group, partition);
            }
        }
        let mut unavailable = Vec::new();
        for (broker, probes) in by_leader {
            let failed = match self.probe_coordinator(broker, &probes).await {
                Ok(failed) => failed,
                Err(error) if error.is_retriable() => {
                    probes.values().map(|partition| (*partition, ErrorCode::NETWORK_EXCEPTION)).collect()
                }
                Err(ClientError::Unsupported { .. }) => continue,
                Err(error) => return Err(error),
            };
            unavailable.extend(failed.into_iter().map(|(partition, code)| UnavailableCoordinator {
                partition,
                broker,
                code,
            }));
        }
        unavailable.sort_by_key(|coordinator| coordinator.partition);
        Ok(unavailable)
    }

    async fn probe_coordinator(
        &self,
        broker: i32,
        probes: &BTreeMap<String, i32>,
    ) -> Result<Vec<(i32, ErrorCode)>, ClientError> {
        let groups = probes.keys().map(|group| group.as_str().into()).collect();
        let mut connection = self.broker(broker).await?;
        let response = connection.call(&DescribeGroupsRequest { groups, ..Default::default() }).await?;
        let codes = response
            .groups
            .iter()
            .filter_map(|group| Some((*probes.get(&*group.group_id)?, ErrorCode(group.error_code))));
        // Other errors concern the group or the principal.
        Ok(codes
            .filter(|(_, code)| is_coordinator_code(*code) || *code == ErrorCode::NETWORK_EXCEPTION)
            .collect())
    }
}

/// For each partition, a group id that hashes to it.
fn probe_groups(prefix: &str, partitions: usize) -> BTreeMap<i32, String> {
    let mut groups = BTreeMap::new();
    let Ok(count) = i32::try_from(partitions) else { return groups };
    // In practice, 100 candidates per partition cover all partitions.
    for number in 0..partitions.saturating_mul(100) {
        let group = format!("{prefix}-{number}");
        groups.entry(partition_of_group(&group, count)).or_insert(group);
        if groups.len() == partitions {
            break;
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_a_probe_group() {
        for count in [0, 1, 2, 50, 1000] {
            let groups = probe_groups("brokerctl", count);
            assert_eq!(groups.len(), count);
            assert!(
                groups.iter().all(|(partition, group)| partition_of_group(group, count as i32) == *partition)
            );
        }
    }
}
