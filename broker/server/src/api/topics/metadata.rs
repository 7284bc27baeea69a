//! Metadata (key 3): brokers, topics, partitions and their leaders, with auto-creation of topics.
//!
//! An auto-created topic is included in the response. Kafka instead returns UNKNOWN_TOPIC_OR_PARTITION, which
//! clients retry, and creates the topic asynchronously. Source: `KafkaApis.handleTopicMetadataRequest`.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;

use broker_engine::controller::{self, connectivity};
use broker_engine::metadata::departures::REDIRECT_PERIOD;
use coord::metadata::decide::NewTopic;
use coord::metadata::{MetadataImage, PartitionImage, TopicImage};
use coord::names;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::api::call::{Call, HandlerResult};
use crate::audit::{self, Actor, Change, Outcome, Pending};
use crate::net::DispatchOutcome;
use crate::net::connection::ClientSoftware;
use crate::shard::{Shard, lost_leaders};

/// The value of an authorized operations field that was not requested.
pub(crate) const AUTHORIZED_OPERATIONS_OMITTED: i32 = i32::MIN;

/// The client's authorized operations on the cluster, if requested. Empty without DESCRIBE on the cluster.
pub(crate) fn cluster_operations(call: &Call, is_requested: bool) -> i32 {
    match is_requested {
        false => AUTHORIZED_OPERATIONS_OMITTED,
        true if call.is_authorized(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME) => {
            call.authorized_operations(ResourceType::Cluster, CLUSTER_NAME)
        }
        true => 0,
    }
}

/// Auto-creates missing topics, then responds from this shard's image.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: MetadataRequest<'_> = call.decode()?;
    if has_unsupported_topic_ids(&request, call.version) {
        return call.respond(&invalid_request_response(&request));
    }
    let mut failures = HashMap::new();
    let mut missing = missing_topics(&call.shard.image(), &request);
    if call.shard.config().auto_create_topics_enable && !missing.is_empty() {
        missing.retain(|topic| match authorize_auto_creation(&call, &topic.name) {
            Ok(()) => true,
            Err(denied) => {
                failures.insert(topic.name.clone(), denied);
                false
            }
        });
        // Topics over the quota stay unknown, so the client retries. The connection is not throttled, because
        // it also carries produce and fetch requests.
        if let Some(quota) = call.mutation_quota(0) {
            let partitions = call.shard.config().num_partitions.unsigned_abs() as usize;
            let admission = quota.charge(&call.shard, vec![partitions; missing.len()]).await;
            missing.truncate(admission.admitted);
        }
        if !missing.is_empty() {
            failures.extend(auto_create(&call, missing).await);
        }
    }
    let is_involved = |leader| leads_requested_partition(&call.shard.image(), &request, call.version, leader);
    lost_leaders::wait_for_fencing(&call.shard, &is_involved).await;
    let image = call.shard.image();
    let controller_id = call.shard.metadata.controller_id(&image);
    let builder = ResponseBuilder { call: &call, image: &image, request: &request, failures: &failures };
    let outcome = call.respond(&builder.response(controller_id))?;
    Ok(match outcome {
        // The metadata may be stale. Clients query the least loaded broker, which is often the isolated one.
        // Closing the connection makes them try another.
        DispatchOutcome::Respond(segments) if is_isolated(&call.shard, &image) => {
            let reason = "this broker cannot reach any other broker or the active controller".to_owned();
            DispatchOutcome::RespondAndClose(segments, reason)
        }
        outcome => outcome,
    })
}

/// Creates and audits topics, and returns the error codes of those that failed. A topic that another client
/// has created concurrently is neither a failure nor a change.
async fn auto_create(call: &Call, topics: Vec<NewTopic>) -> HashMap<String, ErrorCode> {
    let new = json!({ "partitions": -1, "replication_factor": -1, "configs": {} });
    let changes = topics.iter().map(|topic| Change::new("topic", &topic.name, &Value::Null, &new)).collect();
    let mut pending = Pending::new(Actor::new(&call.session, &call.client_id()), "AutoCreateTopics", changes);
    let mut failures = controller::auto_create(&call.shard, topics).await;
    for change in std::mem::take(&mut pending.changes) {
        match failures.get(&change.resource).copied().unwrap_or(ErrorCode::NONE) {
            ErrorCode::TOPIC_ALREADY_EXISTS => {
                failures.remove(&change.resource);
            }
            code => pending.record(change, &Outcome::from_codes(&[code.0])),
        }
    }
    audit::wait_until_committed().await;
    failures
}

/// Auto-creation requires DESCRIBE on the topic, and CREATE on the topic or the cluster.
fn authorize_auto_creation(call: &Call, topic: &str) -> Result<(), ErrorCode> {
    call.authorize(Operation::Describe, ResourceType::Topic, topic)?;
    match call.is_authorized(Operation::Create, ResourceType::Cluster, CLUSTER_NAME) {
        true => Ok(()),
        false => call.authorize(Operation::Create, ResourceType::Topic, topic),
    }
}

fn is_for_all_topics(request: &MetadataRequest<'_>, version: i16) -> bool {
    request.topics.as_ref().is_none_or(|topics| version == 0 && topics.is_empty())
}

fn find_topic<'i>(image: &'i MetadataImage, requested: &MetadataRequestTopic<'_>) -> Option<&'i TopicImage> {
    match &requested.name {
        Some(name) if requested.topic_id.is_nil() => image.topic(name),
        _ => image.topic_by_id(requested.topic_id),
    }
    .map(|topic| &**topic)
}

fn leads_requested_partition(
    image: &MetadataImage,
    request: &MetadataRequest<'_>,
    version: i16,
    broker: BrokerId,
) -> bool {
    let leads =
        |topic: &TopicImage| topic.indexed_partitions().any(|(_, partition)| partition.leader == broker);
    match is_for_all_topics(request, version) {
        true => image.topics().any(|topic| leads(topic)),
        false => request.topics.iter().flatten().filter_map(|topic| find_topic(image, topic)).any(leads),
    }
}

/// Whether this broker can reach neither another broker nor the active controller.
fn is_isolated(shard: &Rc<Shard>, image: &MetadataImage) -> bool {
    shard.replication.replicas.is_isolated_from(connectivity::other_brokers(shard, image))
}

/// Version 10 added topic ids, but Kafka accepts them in requests only from version 12.
fn has_unsupported_topic_ids(request: &MetadataRequest<'_>, version: i16) -> bool {
    let by_id = |topic: &MetadataRequestTopic<'_>| topic.name.is_none() || !topic.topic_id.is_nil();
    (10..12).contains(&version) && request.topics.iter().flatten().any(by_id)
}

/// Like `MetadataRequest.getErrorResponse`: no brokers, and an error for every topic.
fn invalid_request_response<'a>(request: &'a MetadataRequest<'_>) -> MetadataResponse<'a> {
    let topics = request.topics.iter().flatten().map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::INVALID_REQUEST.code(),
        // The name is not nullable in these versions.
        name: Some(Cow::Borrowed(topic.name.as_deref().unwrap_or_default())),
        topic_id: topic.topic_id,
        topic_authorized_operations: AUTHORIZED_OPERATIONS_OMITTED,
        ..Default::default()
    });
    MetadataResponse {
        topics: topics.collect(),
        controller_id: -1,
        cluster_authorized_operations: AUTHORIZED_OPERATIONS_OMITTED,
        ..Default::default()
    }
}

/// The topics to auto-create: missing, requested by name, with a valid name that is not internal, and only if
/// the request allows it.
fn missing_topics(image: &MetadataImage, request: &MetadataRequest<'_>) -> Vec<NewTopic> {
    if !request.allow_auto_topic_creation {
        return Vec::new();
    }
    let mut seen = HashSet::new();
    let requested = request.topics.iter().flatten().filter(|topic| topic.topic_id.is_nil());
    requested
        .filter_map(|topic| topic.name.as_deref())
        .filter(|name| image.topic(name).is_none() && names::validate(name).is_ok())
        .filter(|name| {
            !names::is_internal(name) && !names::is_reserved(name) && *name != names::CLUSTER_METADATA_TOPIC
        })
        .filter(|name| seen.insert(*name))
        .map(|name| NewTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            ..NewTopic::default()
        })
        .collect()
}

/// The inputs for building a response.
struct ResponseBuilder<'a> {
    call: &'a Call,
    image: &'a MetadataImage,
    request: &'a MetadataRequest<'a>,
    /// Topics that could not be created.
    failures: &'a HashMap<String, ErrorCode>,
}

impl<'a> ResponseBuilder<'a> {
    fn response(&self, controller_id: i32) -> MetadataResponse<'a> {
        let ResponseBuilder { call, image, request, .. } = self;
        let topics = if is_for_all_topics(request, call.version) {
            let topics = image.topics().filter(|topic| self.may_describe(&topic.name));
            topics.map(|topic| self.topic(topic)).collect()
        } else {
            let mut seen = HashSet::new();
            let requested = request.topics.iter().flatten();
            requested
                .filter(|topic| seen.insert((topic.topic_id, topic.name.as_deref())))
                .map(|topic| self.requested_topic(topic))
                .collect()
        };
        MetadataResponse {
            controller_id,
            brokers: self.brokers(),
            cluster_id: Some(Cow::Owned(call.shard.broker.cluster_id_text(image.cluster_id()))),
            topics,
            cluster_authorized_operations: cluster_operations(
                call,
                request.include_cluster_authorized_operations,
            ),
            ..Default::default()
        }
    }

    /// The unfenced and departing brokers, or this one if there are none, as while a whole cluster restarts.
    /// After an empty list, librdkafka 2.10 and later drop all brokers and never reconnect (its issue 5301).
    fn brokers(&self) -> Vec<MetadataResponseBroker<'a>> {
        let ResponseBuilder { call, image, .. } = *self;
        let entry = |id: BrokerId, host: &'a str, port: u16, rack: Option<&'a str>| MetadataResponseBroker {
            node_id: id.0,
            host: Cow::Borrowed(host),
            port: i32::from(port),
            rack: rack.map(Cow::Borrowed),
            ..Default::default()
        };
        let departures = &call.shard.metadata.image.departures;
        let is_departing = |id| {
            departures.is_fenced_within(id, self.departure_period(), broker_runtime::clock::monotonic_ms())
        };
        let is_replaced = |endpoint| {
            image.brokers().any(|other| !other.fenced && other.endpoint(call.listener()) == Some(endpoint))
        };
        let listed = image.brokers().filter_map(|broker| {
            let endpoint = broker.endpoint(call.listener())?;
            let is_listed = !broker.fenced || is_departing(broker.id) && !is_replaced(endpoint);
            is_listed.then(|| entry(broker.id, &endpoint.host, endpoint.port, broker.rack.as_deref()))
        });
        let mut brokers: Vec<_> = listed.collect();
        if brokers.is_empty() {
            let (config, address) = (&call.shard.broker.config, &call.local_listener().advertised);
            let id = BrokerId(config.node_id);
            brokers.push(entry(id, &address.host, address.port, config.broker_rack.as_deref()));
        }
        brokers
    }

    /// How long a fenced broker stays listed. The producers and consumers of librdkafka, which request specific
    /// topics, keep those that were listed when they connected. Its admin clients do not.
    fn departure_period(&self) -> Duration {
        let has_topics = self.request.topics.as_ref().is_some_and(|topics| !topics.is_empty());
        match self.call.connection.as_ref().filter(|_| has_topics) {
            Some(connection) if connection.software.get().is_some_and(ClientSoftware::is_librdkafka) => {
                REDIRECT_PERIOD + connection.activity().accepted_at.elapsed()
            }
            _ => REDIRECT_PERIOD,
        }
    }

    fn may_describe(&self, topic: &str) -> bool {
        self.call.is_authorized(Operation::Describe, ResourceType::Topic, topic)
    }

    fn operations(&self, topic: &str) -> i32 {
        match self.request.include_topic_authorized_operations {
            true => self.call.authorized_operations(ResourceType::Topic, topic),
            false => AUTHORIZED_OPERATIONS_OMITTED,
        }
    }

    fn requested_topic(&self, requested: &'a MetadataRequestTopic<'_>) -> MetadataResponseTopic<'a> {
        let name = requested.name.as_deref();
        let by_name = requested.topic_id.is_nil();
        let found = find_topic(self.image, requested);
        let resolved_name = found.map(|topic| &*topic.name).or(name.filter(|_| by_name));
        if resolved_name.is_some_and(|name| !self.may_describe(name)) {
            // Reveals neither whether a named topic exists, nor the name for a topic id.
            return MetadataResponseTopic {
                error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.code(),
                name: if by_name { name.map(Cow::Borrowed) } else { None },
                topic_id: requested.topic_id,
                is_internal: by_name && name.is_some_and(names::is_internal),
                topic_authorized_operations: AUTHORIZED_OPERATIONS_OMITTED,
                ..Default::default()
            };
        }
        if let Some(topic) = found {
            return self.topic(topic);
        }
        let error = match name {
            Some(name) if by_name => match self.failures.get(name) {
                Some(error) => *error,
                None if names::validate(name).is_err() => ErrorCode::INVALID_TOPIC_EXCEPTION,
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            },
            _ => ErrorCode::UNKNOWN_TOPIC_ID,
        };
        MetadataResponseTopic {
            error_code: error.code(),
            name: if by_name { name.map(Cow::Borrowed) } else { None },
            topic_id: if by_name { Uuid::nil() } else { requested.topic_id },
            is_internal: name.is_some_and(names::is_internal),
            // Authorized operations are also reported for a named topic that does not exist yet.
            topic_authorized_operations: match name {
                Some(name) if by_name => self.operations(name),
                _ => AUTHORIZED_OPERATIONS_OMITTED,
            },
            ..Default::default()
        }
    }

    fn topic(&self, topic: &'a TopicImage) -> MetadataResponseTopic<'a> {
        let partitions = topic
            .indexed_partitions()
            .map(|(index, partition)| MetadataResponsePartition {
                error_code: self.partition_error(partition).code(),
                partition_index: index.0,
                leader_id: if self.has_lost_leader(partition) { -1 } else { partition.leader.0 },
                leader_epoch: partition.leader_epoch.0,
                replica_nodes: partition.replicas.iter().map(|id| id.0).collect(),
                isr_nodes: partition.in_sync_replicas.iter().map(|id| id.0).collect(),
                offline_replicas: offline_replicas(self.image, partition),
                ..Default::default()
            })
            .collect();
        MetadataResponseTopic {
            name: Some(Cow::Borrowed(&topic.name)),
            topic_id: topic.id,
            is_internal: topic.is_internal(),
            partitions,
            topic_authorized_operations: self.operations(&topic.name),
            ..Default::default()
        }
    }

    fn has_lost_leader(&self, partition: &PartitionImage) -> bool {
        self.call.shard.replication.is_leader_lost(partition.leader)
    }

    fn partition_error(&self, partition: &PartitionImage) -> ErrorCode {
        match self
            .image
            .broker(partition.leader)
            .filter(|broker| !broker.fenced && !self.has_lost_leader(partition))
        {
            None => ErrorCode::LEADER_NOT_AVAILABLE,
            Some(broker) if broker.endpoint(self.call.listener()).is_some() => ErrorCode::NONE,
            Some(_) if self.call.version <= 5 => ErrorCode::LEADER_NOT_AVAILABLE,
            Some(_) => ErrorCode::LISTENER_NOT_FOUND,
        }
    }
}

/// Replicas that are damaged, suspended for a move, in offline directories, or on fenced or unregistered
/// brokers.
pub(crate) fn offline_replicas(image: &MetadataImage, partition: &PartitionImage) -> Vec<i32> {
    partition
        .replicas
        .iter()
        .filter(|id| !image.is_replica_available(partition, **id) || partition.damaged_replicas.contains(id))
        .map(|id| id.0)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::frame::encode_response;

    #[test]
    fn a_request_involves_only_the_leaders_of_its_topics() {
        let mut image = MetadataImage::new();
        for (id, name) in [(1, "a"), (2, "b")] {
            let replicas: Box<[_]> = [BrokerId(1), BrokerId(2)].into();
            let partitions = vec![PartitionImage::new(BrokerId(id), replicas.clone(), replicas).into()];
            let (topic_id, name) = (Uuid::from_u128(id as u128), name.into());
            let topic =
                coord::metadata::MetadataRecord::Topic { topic_id, name, configs: vec![], partitions };
            image.replay(&topic).unwrap();
        }
        let leaders = |topics, version| {
            let request = MetadataRequest { topics, ..Default::default() };
            [1, 2].map(|id| leads_requested_partition(&image, &request, version, BrokerId(id)))
        };
        let named =
            |name: &'static str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let by_id = MetadataRequestTopic { topic_id: Uuid::from_u128(2), ..Default::default() };
        assert_eq!(leaders(Some(vec![named("absent"), named("a")]), 12), [true, false]);
        assert_eq!(leaders(Some(vec![by_id]), 12), [false, true]);
        assert_eq!(leaders(Some(vec![]), 12), [false, false]);
        assert_eq!(leaders(Some(vec![]), 0), [true, true]);
        assert_eq!(leaders(None, 12), [true, true]);
    }

    #[test]
    fn topic_ids_before_version_12_get_an_error_response() {
        let by_id = MetadataRequestTopic { topic_id: Uuid::from_u128(7), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![by_id]), ..Default::default() };
        for version in 10..12 {
            assert!(has_unsupported_topic_ids(&request, version));
            let response = invalid_request_response(&request);
            assert_eq!(response.topics[0].error_code, ErrorCode::INVALID_REQUEST.code());
            assert!(encode_response(1, &response, version).is_ok(), "version {version}");
        }
        assert!(!has_unsupported_topic_ids(&request, 12));
    }
}
