//! Creating and deleting topics, and adding partitions.

use std::collections::BTreeMap;

use protocol::messages::create_partitions::CreatePartitionsTopic;
use protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use protocol::messages::delete_topics::DeleteTopicState;
use protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use uuid::Uuid;

use crate::error::missing_result;
use crate::{Client, ClientError, Transport, check};

/// From this version on, DeleteTopics lists topics by name or id in another field (KIP-516).
const FIRST_DELETE_VERSION_WITH_IDS: i16 = 6;

/// A topic to create.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// The partition count, or `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor, or `None` for the broker's default.
    pub replication_factor: Option<i16>,
    /// Config names and values.
    pub configs: Vec<(String, String)>,
}

/// A topic that was created or validated. Older brokers report none of these fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic id, or nil.
    pub id: Uuid,
    /// The partition count, or -1.
    pub partitions: i32,
    /// The replication factor, or -1.
    pub replication_factor: i16,
    /// The effective configs that have a value.
    pub configs: BTreeMap<String, String>,
}

impl Default for CreatedTopic {
    fn default() -> CreatedTopic {
        CreatedTopic { id: Uuid::nil(), partitions: -1, replication_factor: -1, configs: BTreeMap::new() }
    }
}

impl<T: Transport> Client<T> {
    /// Creates a topic. Fails with TOPIC_ALREADY_EXISTS if it exists.
    pub async fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
    ) -> Result<CreatedTopic, ClientError> {
        let configs = topic.configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        });
        let topics = vec![CreatableTopic {
            name: topic.name.as_str().into(),
            num_partitions: topic.partitions.unwrap_or(-1),
            replication_factor: topic.replication_factor.unwrap_or(-1),
            configs: configs.collect(),
            ..Default::default()
        }];
        let request = CreateTopicsRequest {
            topics,
            timeout_ms: self.timeout_ms(),
            validate_only,
            ..Default::default()
        };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        let action = || format!("creating topic '{}'", topic.name);
        let result = response.topics.first().ok_or_else(|| missing_result(action()))?;
        check(action, result.error_code, result.error_message.as_deref())?;
        let configs = result.configs.iter().flatten();
        Ok(CreatedTopic {
            id: result.topic_id,
            partitions: result.num_partitions,
            replication_factor: result.replication_factor,
            configs: configs
                .filter_map(|config| Some((config.name.to_string(), config.value.as_deref()?.to_owned())))
                .collect(),
        })
    }

    /// Deletes topics and returns a result for each. An unknown topic yields UNKNOWN_TOPIC_OR_PARTITION.
    pub async fn delete_topics(
        &self,
        names: &[&str],
    ) -> Result<Vec<(String, Result<(), ClientError>)>, ClientError> {
        let mut connection = self.controller().await?;
        let mut request = DeleteTopicsRequest { timeout_ms: self.timeout_ms(), ..Default::default() };
        let names = names.iter().map(|name| (*name).into());
        if connection.version::<DeleteTopicsRequest<'_>>() >= Some(FIRST_DELETE_VERSION_WITH_IDS) {
            request.topics =
                names.map(|name| DeleteTopicState { name: Some(name), ..Default::default() }).collect();
        } else {
            request.topic_names = names.collect();
        }
        let response = connection.call(&request).await?;
        let results = response.responses.iter().map(|result| {
            let name = result.name.as_deref().unwrap_or_default();
            (
                name.to_owned(),
                check(
                    || format!("deleting topic '{name}'"),
                    result.error_code,
                    result.error_message.as_deref(),
                ),
            )
        });
        Ok(results.collect())
    }

    /// Increases a topic's partition count to `count`.
    pub async fn create_partitions(
        &self,
        topic: &str,
        count: i32,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let topics = vec![CreatePartitionsTopic {
            name: topic.into(),
            count,
            assignments: None,
            ..Default::default()
        }];
        let request = CreatePartitionsRequest {
            topics,
            timeout_ms: self.timeout_ms(),
            validate_only,
            ..Default::default()
        };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        let action = || format!("increasing the partition count of topic '{topic}' to {count}");
        response
            .results
            .iter()
            .try_for_each(|result| check(action, result.error_code, result.error_message.as_deref()))
    }
}
