//! The cluster's brokers and features.

use protocol::client::{PRODUCE_REJECTION_CONFIG, address_text};
use protocol::messages::describe_cluster::DescribeClusterBroker;
use protocol::messages::describe_configs::DescribeConfigsResource;
use protocol::messages::metadata::MetadataResponseBroker;
use protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use protocol::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, MetadataRequest, UnregisterBrokerRequest,
};

use crate::connection::api_versions_request;
use crate::{Client, ClientError, ResourceKind, Transport, check};

/// The first version of DescribeCluster that can list fenced brokers.
const FIRST_VERSION_WITH_FENCED: i16 = 2;

/// A cluster and its brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDescription {
    pub id: String,
    /// The broker that accepts requests for the controller.
    pub controller: i32,
    /// All registered brokers. Older brokers list only the live ones.
    pub brokers: Vec<ClusterBroker>,
}

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterBroker {
    pub id: i32,
    /// `host:port`
    pub address: String,
    /// `broker.rack`
    pub rack: Option<String>,
    /// Whether it is fenced, for example because it has stopped.
    pub is_fenced: bool,
}

/// A versioned cluster feature (KIP-584).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Feature {
    pub name: String,
    /// The finalized level.
    pub level: Option<i16>,
    /// The lowest level that the broker supports.
    pub min: i16,
    /// The highest level that the broker supports.
    pub max: i16,
}

impl<T: Transport> Client<T> {
    /// Describes the cluster and its brokers.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, ClientError> {
        let mut connection = self.any().await?;
        let Some(version) = connection.version::<DescribeClusterRequest>() else {
            drop(connection);
            return self.describe_cluster_by_metadata().await;
        };
        let include_fenced_brokers = version >= FIRST_VERSION_WITH_FENCED;
        let request = DescribeClusterRequest { include_fenced_brokers, ..Default::default() };
        let response = connection.call(&request).await?;
        check(
            || "describing the cluster".to_owned(),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let broker = |broker: &DescribeClusterBroker<'_>| ClusterBroker {
            id: broker.broker_id,
            address: address_text(&broker.host, broker.port),
            rack: broker.rack.as_deref().map(str::to_owned),
            is_fenced: broker.is_fenced,
        };
        Ok(ClusterDescription {
            id: response.cluster_id.to_string(),
            controller: response.controller_id,
            brokers: response.brokers.iter().map(broker).collect(),
        })
    }

    async fn describe_cluster_by_metadata(&self) -> Result<ClusterDescription, ClientError> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let mut connection = self.any().await?;
        let response = connection.call(&request).await?;
        let broker = |broker: &MetadataResponseBroker<'_>| ClusterBroker {
            id: broker.node_id,
            address: address_text(&broker.host, broker.port),
            rack: broker.rack.as_deref().map(str::to_owned),
            is_fenced: false,
        };
        Ok(ClusterDescription {
            id: response.cluster_id.as_deref().unwrap_or("-").to_owned(),
            controller: response.controller_id,
            brokers: response.brokers.iter().map(broker).collect(),
        })
    }

    /// The features that a broker supports, sorted by name.
    pub async fn features(&self) -> Result<Vec<Feature>, ClientError> {
        let mut connection = self.any().await?;
        let response = connection.call(&api_versions_request(self.config().software_name)).await?;
        let features = response.supported_features.iter().map(|feature| {
            let finalized =
                response.finalized_features.iter().find(|finalized| finalized.name == feature.name);
            Feature {
                name: feature.name.to_string(),
                level: finalized.map(|finalized| finalized.max_version_level),
                min: feature.min_version,
                max: feature.max_version,
            }
        });
        let mut features: Vec<Feature> = features.collect();
        features.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(features)
    }

    /// Raises the finalized levels of features, all or none, or only checks that they can be raised.
    pub async fn upgrade_features(
        &self,
        levels: &[(&str, i16)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let updates = levels.iter().map(|&(name, max_version_level)| FeatureUpdateKey {
            feature: name.into(),
            max_version_level,
            ..Default::default()
        });
        let request =
            UpdateFeaturesRequest { feature_updates: updates.collect(), validate_only, ..Default::default() };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        let action = || "upgrading the cluster's features".to_owned();
        check(action, response.error_code, response.error_message.as_deref())?;
        response
            .results
            .iter()
            .try_for_each(|result| check(action, result.error_code, result.error_message.as_deref()))
    }

    /// The reason that a broker rejects produce requests. `None` if it accepts them, is unreachable, or is
    /// another implementation.
    pub async fn produce_rejection_reason(&self, broker: i32) -> Result<Option<String>, ClientError> {
        self.broker_status(broker, PRODUCE_REJECTION_CONFIG).await
    }

    /// The reason that tiered storage is failing on a broker. `None` if it works, or the broker is
    /// unreachable or another implementation.
    pub async fn tiering_failure(&self, broker: i32) -> Result<Option<String>, ClientError> {
        self.broker_status(broker, protocol::client::TIERING_FAILURE_CONFIG).await
    }

    /// The number of stray partition directories that a broker has quarantined; `None` if there are none, or
    /// the broker is unreachable or another implementation.
    pub async fn stray_partitions(&self, broker: i32) -> Result<Option<usize>, ClientError> {
        let count = self.broker_status(broker, protocol::client::STRAY_PARTITIONS_CONFIG).await?;
        Ok(count.and_then(|count| count.parse().ok()))
    }

    /// The reason that share partitions on a broker cannot write their dead letters: those of `group`, or
    /// of any group. `None` if they can, or the broker is unreachable or another implementation.
    pub async fn blocked_queue(
        &self,
        broker: i32,
        group: Option<&str>,
    ) -> Result<Option<String>, ClientError> {
        let name = protocol::client::BLOCKED_QUEUE_CONFIG;
        match group {
            Some(group) => if_reachable(self.pseudo_config(broker, ResourceKind::Group, group, name).await),
            None => self.broker_status(broker, name).await,
        }
    }

    /// How many tiered replicas a broker still stores; `None` if there are none. Fails if it does not
    /// respond.
    pub async fn tiered_replicas(&self, broker: i32) -> Result<Option<usize>, ClientError> {
        let count = self.broker_config(broker, protocol::client::TIERED_REPLICAS_CONFIG).await?;
        Ok(count.and_then(|count| count.parse().ok()))
    }

    async fn broker_config(&self, broker: i32, name: &str) -> Result<Option<String>, ClientError> {
        self.pseudo_config(broker, ResourceKind::Broker, &broker.to_string(), name).await
    }

    async fn pseudo_config(
        &self,
        broker: i32,
        kind: ResourceKind,
        resource: &str,
        name: &str,
    ) -> Result<Option<String>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: kind.wire(),
            resource_name: resource.into(),
            configuration_keys: Some(vec![name.into()]),
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut connection = self.broker(broker).await?;
        let response = connection.call(&request).await?;
        let denied = protocol::ErrorCode::CLUSTER_AUTHORIZATION_FAILED.code();
        if response.results.iter().any(|result| result.error_code == denied) {
            check(|| format!("describing the config of broker {broker}"), denied, None)?;
        }
        let mut configs = response.results.iter().flat_map(|result| &result.configs);
        let found = configs.find(|config| config.name == name);
        Ok(found.and_then(|config| config.value.as_deref()).map(str::to_owned))
    }

    /// Reads a [config](Self::broker_config) that reports a problem. Returns `None` if the broker does not
    /// respond.
    async fn broker_status(&self, broker: i32, name: &str) -> Result<Option<String>, ClientError> {
        if_reachable(self.broker_config(broker, name).await)
    }

    /// Removes the registration of a broker that has been shut down.
    pub async fn unregister_broker(&self, id: i32) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest { broker_id: id, ..Default::default() };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        check(|| format!("unregistering broker {id}"), response.error_code, response.error_message.as_deref())
    }
}

/// Treats a broker that does not respond as one without a problem to report.
fn if_reachable(status: Result<Option<String>, ClientError>) -> Result<Option<String>, ClientError> {
    match status {
        Err(error) if error.is_retriable() || matches!(error, ClientError::Unsupported { .. }) => Ok(None),
        status => status,
    }
}
