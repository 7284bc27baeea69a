//! The source's brokers and topics.
//!
//! Callers identify topics by id, but most requests by name. The response to such a request is valid for a topic
//! only if the name had the same id before and after it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use broker_engine::mirror::source::{SourceCluster, SourceTopic};
use kafka_client::{ClientError, Partition, Topic, check};
use protocol::ErrorCode;
use protocol::client::broker_addresses;
use protocol::messages::MetadataRequest;
use protocol::messages::metadata::MetadataRequestTopic;
use storage::LeaderEpoch;
use uuid::Uuid;

use crate::transport::{Client, Connection};

/// The versions of Metadata with topic ids (Kafka 2.8).
const METADATA_VERSIONS: std::ops::RangeInclusive<i16> = 10..=i16::MAX;

pub(crate) type Names = BTreeMap<Uuid, String>;

/// What the latest Metadata responses have listed.
#[derive(Default)]
pub(crate) struct Topics {
    names: RefCell<Names>,
    brokers: RefCell<BTreeMap<i32, String>>,
}

impl Topics {
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.brokers.borrow().values().cloned().collect()
    }

    pub(crate) fn known_ids(&self) -> BTreeSet<Uuid> {
        self.names.borrow().keys().copied().collect()
    }

    /// The current address of a broker.
    pub(crate) async fn locate(&self, client: &Client, broker: i32) -> Result<String, ClientError> {
        self.load(&mut *client.any().await?, Some(Vec::new())).await?;
        self.address(broker)
    }

    /// The address of a broker in the latest response.
    pub(crate) fn address(&self, broker: i32) -> Result<String, ClientError> {
        self.brokers.borrow().get(&broker).cloned().ok_or(ClientError::UnknownBroker { id: broker })
    }

    /// The names that these topics have or had. Unknown topics are omitted.
    pub(crate) async fn names(
        &self,
        connection: &mut Connection,
        ids: &BTreeSet<Uuid>,
    ) -> Result<Names, ClientError> {
        if self.cached(ids).len() < ids.len() {
            self.load(connection, None).await?;
        }
        Ok(self.cached(ids))
    }

    fn cached(&self, ids: &BTreeSet<Uuid>) -> Names {
        let names = self.names.borrow();
        ids.iter().filter_map(|id| Some((*id, names.get(id)?.clone()))).collect()
    }

    /// The cluster, with at least those of the topics that exist.
    pub(crate) async fn find(
        &self,
        connection: &mut Connection,
        ids: &BTreeSet<Uuid>,
    ) -> Result<SourceCluster, ClientError> {
        let names = self.cached(ids);
        self.load(connection, (names.len() == ids.len()).then(|| names.into_values().collect())).await
    }

    /// The ids that the names have now.
    pub(crate) async fn current_ids(
        &self,
        connection: &mut Connection,
        names: Vec<String>,
    ) -> Result<BTreeSet<Uuid>, ClientError> {
        Ok(self.load(connection, Some(names)).await?.topics.iter().map(|topic| topic.id).collect())
    }

    /// The cluster with the named topics, or with all that the mirror may describe.
    pub(crate) async fn load(
        &self,
        connection: &mut Connection,
        names: Option<Vec<String>>,
    ) -> Result<SourceCluster, ClientError> {
        let topic = |name: String| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let request = MetadataRequest {
            topics: names.map(|names| names.into_iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = connection.call_in(&request, METADATA_VERSIONS).await?;
        let action = || "listing topics".to_owned();
        check(action, response.error_code, None)?;
        let listed = response.topics.iter().filter(|topic| !topic.partitions.is_empty());
        let topics: Vec<SourceTopic> = listed.map(|topic| convert(topic.into())).collect();
        let cluster_id = response.cluster_id.as_deref().unwrap_or_default().to_owned();
        if cluster_id.is_empty() || topics.iter().any(|topic| topic.id.is_nil()) {
            let reason = "a mirror needs a cluster id and topic ids: Kafka 2.8 or later, with \
                          inter.broker.protocol.version 2.8 or later";
            check(action, ErrorCode::UNSUPPORTED_VERSION.0, Some(reason))?;
        }
        *self.brokers.borrow_mut() = broker_addresses(&response);
        let mut known = self.names.borrow_mut();
        if request.topics.is_none() {
            known.clear();
        }
        known.extend(topics.iter().map(|topic| (topic.id, topic.name.clone())));
        Ok(SourceCluster { cluster_id, topics, point_ms: None })
    }
}

fn convert(Topic { name, id, is_internal, partitions }: Topic) -> SourceTopic {
    // Positions are partition indexes, so a gap ends the list.
    let contiguous = (0..).zip(&partitions).take_while(|(index, partition)| partition.index == *index);
    let leader = |it: &Partition| ((it.leader >= 0).then_some(it.leader), LeaderEpoch(it.leader_epoch));
    SourceTopic {
        name,
        id,
        is_internal,
        // A reassignment adds replicas temporarily.
        replication_factor: partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(1),
        leaders: contiguous.map(|(_, partition)| leader(partition)).collect(),
    }
}
