//! A snapshot of this node's cluster metadata. The shard only hands out shared references to topics;
//! filtering runs on the HTTP thread.

use std::sync::Arc;

use broker_engine::controller::CONTROLLER_SHARD;
use coord::config::TopicDefaults;
use coord::health::FormatVersion;
use coord::health::{PartitionProblems, Problem};
use coord::metadata::{BrokerRegistration, TopicImage};
use coord::security::{Operation, ResourceType};
use coord::types::BrokerId;
use kafka_client::ClientError;
use uuid::Uuid;

use crate::http::Response;
use crate::kafka::Operator;
use crate::state::{Topics, with_shard_timeout};

/// The number of topics per shard call, which is limited so as not to stall the shard.
const TOPIC_BATCH_SIZE: usize = 500;

/// A snapshot of the cluster metadata.
pub struct MetadataView {
    pub cluster_id: Uuid,
    /// The active controller, if one is known.
    pub controller: Option<BrokerId>,
    /// All registered brokers.
    pub brokers: Vec<BrokerRegistration>,
    /// The number of cordoned directories for each entry of `brokers`.
    pub cordoned_dirs: Vec<usize>,
    /// The topics that the caller may describe, sorted by name.
    pub topics: Topics,
    /// The defaults of topic configs.
    pub defaults: TopicDefaults,
    /// The cluster's format version.
    pub format: FormatVersion,
    /// The reason that this broker rejects produce requests, if it does.
    pub produce_rejection: Option<String>,
    pub mirror_problems: Vec<Problem>,
    offset: i64,
}

fn starting() -> Response {
    Response::error(503, "this node is starting and has no cluster metadata yet")
}

impl Operator<'_> {
    /// Returns this node's cluster metadata, with the topics that the caller may describe.
    pub async fn view(&self) -> Result<MetadataView, Response> {
        let view = self.admin.shards.call(CONTROLLER_SHARD, |shard| {
            let image = shard.image();
            let leader = shard.metadata.quorum().map(|quorum| quorum.status().leader);
            let cordoned = |broker: &BrokerRegistration| {
                (0..broker.log_dirs.count())
                    .filter(|index| image.is_directory_cordoned(broker.id, *index))
                    .count()
            };
            std::future::ready(MetadataView {
                cluster_id: image.cluster_id(),
                controller: leader.filter(|leader| leader.is_some()),
                brokers: image.brokers().cloned().collect(),
                cordoned_dirs: image.brokers().map(cordoned).collect(),
                topics: Topics::default(),
                defaults: shard.live_config().topic_defaults.clone(),
                format: shard.image().format_version(),
                produce_rejection: shard.produce_rejection_reason(),
                mirror_problems: Problem::of_mirrors(&image),
                offset: image.next_offset(),
            })
        });
        let mut view = with_shard_timeout(view).await.ok_or_else(starting)?;
        if view.cluster_id.is_nil() {
            return Err(starting());
        }
        let cache = &self.admin.topics;
        view.topics = match cache.get(view.offset) {
            Some(topics) => topics,
            None => {
                let topics = with_shard_timeout(self.all_topics()).await.ok_or_else(starting)?.into();
                cache.insert(view.offset, &topics);
                topics
            }
        };
        if !self.caller.is_super_user() {
            view.topics = view
                .topics
                .iter()
                .filter(|topic| self.caller.may_describe_topic(&topic.name))
                .cloned()
                .collect();
        }
        Ok(view)
    }

    async fn all_topics(&self) -> Vec<Arc<TopicImage>> {
        let mut topics: Vec<Arc<TopicImage>> = Vec::new();
        loop {
            let last = topics.last().map(|topic| Arc::clone(&topic.name));
            let batch = self.admin.shards.call(CONTROLLER_SHARD, move |shard| {
                let (image, last) = (shard.image(), last.unwrap_or_default());
                let following = image.topics_from(&last).filter(|topic| topic.name != last);
                std::future::ready(following.take(TOPIC_BATCH_SIZE).cloned().collect::<Vec<_>>())
            });
            let batch = batch.await;
            let is_last_batch = batch.len() < TOPIC_BATCH_SIZE;
            topics.extend(batch);
            if is_last_batch {
                return topics;
            }
        }
    }

    /// Looks up a topic, which the caller must be allowed to describe.
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicImage>, Response> {
        self.caller.require(Operation::Describe, ResourceType::Topic, name)?;
        let found = with_shard_timeout(self.admin.topic(name)).await.ok_or_else(starting)?;
        found.ok_or_else(|| ClientError::NoSuchTopic { name: name.to_owned(), nearest: None }.into())
    }
}

impl MetadataView {
    /// The unfenced brokers.
    pub fn active(&self) -> Vec<BrokerId> {
        self.brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id).collect()
    }

    /// The ids of the unfenced brokers, as the Kafka client takes them.
    pub fn active_ids(&self) -> Vec<i32> {
        self.active().iter().map(|broker| broker.0).collect()
    }

    /// Counts the unhealthy partitions of a topic.
    pub fn problems(&self, topic: &TopicImage) -> PartitionProblems {
        PartitionProblems::for_topic(topic, &self.defaults, self.format)
    }
}
