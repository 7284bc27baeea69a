//! The metadata image: the state that results from the records replayed so far.
//!
//! Every shard replays into its own image. A lookup by topic id or name takes one or two hash lookups; names
//! are also kept sorted for paginated responses. Clones of an image share their topics (`Arc`), so a clone
//! copies the topic indexes but no topic, a change copies only the affected topic, and replaying into an
//! unshared image copies no topic. A partition's state is shared with the record that it came from, so all
//! shards of a node hold one copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ahash::AHashMap;
use coord_base::config::ConfigResourceType;
use coord_base::names;
use coord_base::security::{Acls, Credentials, Quotas, Tokens};
use coord_base::types::{BrokerId, PartitionId};
use storage::TopicIdPartition;
use storage::data_dir::FormatVersion;
use thiserror::Error;
use uuid::Uuid;

use super::conflict::Conflict;
use super::decide::FORMAT_VERSION;
use super::deletions::Deletions;
use super::lineage::{Lineage, Tenure};
use super::log_dirs::{LogDirs, PRIMARY_DIRECTORY};
use super::mirror::Mirrors;
use super::partition::PartitionImage;
use super::record::MetadataRecord;

/// An advertised listener of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name, e.g. `PLAINTEXT`.
    pub listener: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// Kafka's security protocol id: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// A broker that has registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// `node.id`.
    pub id: BrokerId,
    /// New for every start of the process.
    pub incarnation_id: Uuid,
    /// The offset of the registration record, so it increases with every registration in the cluster.
    pub broker_epoch: i64,
    /// A fenced broker leads nothing and is not shown to clients.
    pub fenced: bool,
    /// `broker.rack`
    pub rack: Option<String>,
    /// One for each listener that clients may use.
    pub endpoints: Vec<Endpoint>,
    /// The number of shards; 0 if the broker registered in format version 1.
    pub shards: usize,
    /// The data directories; only the primary one if the broker registered in format version 1.
    pub log_dirs: LogDirs,
}

impl BrokerRegistration {
    /// The endpoint of the named listener.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener == listener)
    }
}

/// A node's data directory id (KIP-853). A voter with a different id has lost its votes and acknowledged
/// entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDirectory {
    /// `node.id`
    pub id: BrokerId,
    /// Generated randomly when the directory was initialized.
    pub directory: Uuid,
    /// The host of the node's internal listener.
    pub host: String,
    pub port: u16,
}

/// The metadata of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// A topic that is recreated under the same name gets a new id.
    pub id: Uuid,
    pub name: Arc<str>,
    /// Partitions by index, without gaps.
    pub partitions: Vec<Arc<PartitionImage>>,
    /// Configs that were set on the topic, by name; everything else has its default.
    pub configs: BTreeMap<String, String>,
}

impl TopicImage {
    pub fn partition(&self, partition: PartitionId) -> Option<&PartitionImage> {
        self.partitions.get(usize::try_from(partition.0).ok()?).map(Arc::as_ref)
    }

    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub fn is_internal(&self) -> bool {
        names::is_internal(&self.name) || self.is_audit_log()
    }

    /// Whether this is the broker's `__audit_log`, and not an ordinary topic of that name.
    pub fn is_audit_log(&self) -> bool {
        *self.name == *names::AUDIT_TOPIC
            && self.configs.contains_key(coord_base::config::topic::AUDIT_LOG_MARKER)
    }

    /// The value of `mirror.role`.
    pub fn mirror_role(&self) -> Option<&str> {
        self.configs.get(coord_base::config::MIRROR_ROLE).map(String::as_str)
    }

    /// Whether a mirror makes the topic reject producers.
    pub fn is_read_only(&self) -> bool {
        matches!(self.mirror_role(), Some(coord_base::config::ROLE_COPY | coord_base::config::ROLE_FENCED))
    }

    /// Whether `remote.storage.enable` is true.
    pub fn is_tiered(&self) -> bool {
        coord_base::config::is_true(&self.configs, "remote.storage.enable")
    }

    /// Whether new records are uploaded to the bucket.
    pub fn is_upload_enabled(&self) -> bool {
        self.is_tiered() && !coord_base::config::is_true(&self.configs, "remote.log.copy.disable")
    }

    /// Partitions with their indexes, in order.
    pub fn indexed_partitions(&self) -> impl ExactSizeIterator<Item = (PartitionId, &PartitionImage)> {
        self.partitions.iter().enumerate().map(|(index, partition)| (PartitionId(index as i32), &**partition))
    }
}

/// A record that is inconsistent with the image: the image came from a different log, or faulty code wrote
/// the record.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("cannot apply metadata record {record} at offset {offset}: {problem}")]
pub struct ReplayError {
    /// The record's name.
    pub record: &'static str,
    /// The record's offset in the metadata log.
    pub offset: i64,
    pub problem: Conflict,
}

/// The cluster's metadata as of some offset of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MetadataImage {
    cluster_id: Uuid,
    brokers: BTreeMap<BrokerId, BrokerRegistration>,
    nodes: BTreeMap<BrokerId, NodeDirectory>,
    topics: AHashMap<Uuid, Arc<TopicImage>>,
    topic_ids: AHashMap<Arc<str>, Uuid>,
    topic_names: BTreeSet<Arc<str>>,
    /// Topic names that contain `.` or `_`, by collision key.
    collisions: AHashMap<String, Arc<str>>,
    partition_count: usize,
    features: BTreeMap<String, i16>,
    /// The configs of resources other than topics. A resource without configs has no entry.
    resource_configs: BTreeMap<(ConfigResourceType, String), BTreeMap<String, String>>,
    /// Shared between copies of an image, like topics.
    security: Arc<SecurityImage>,
    /// Shared between copies of an image. Disjoint from `topics`.
    deletions: Arc<Deletions>,
    lineage: Arc<Lineage>,
    backup: Option<super::Backup>,
    mirrors: Mirrors,
    next_producer_id: i64,
    next_offset: i64,
}

/// The cluster's ACLs, SCRAM credentials, quotas and delegation tokens.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SecurityImage {
    pub acls: Acls,
    pub credentials: Credentials,
    pub quotas: Quotas,
    pub tokens: Tokens,
}

static NO_CONFIGS: BTreeMap<String, String> = BTreeMap::new();

impl MetadataImage {
    /// The state before the first record.
    pub fn new() -> Self {
        Self::default()
    }

    /// The cluster's id; nil before the first record.
    pub fn cluster_id(&self) -> Uuid {
        self.cluster_id
    }

    /// The offset that the next record will get.
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// The first producer id that has not been allocated to any broker.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// All registered brokers in the order of their ids.
    pub fn brokers(&self) -> impl ExactSizeIterator<Item = &BrokerRegistration> {
        self.brokers.values()
    }

    pub fn broker(&self, id: BrokerId) -> Option<&BrokerRegistration> {
        self.brokers.get(&id)
    }

    /// The nodes whose data directories are known, brokers or not.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeDirectory> {
        self.nodes.values()
    }

    /// A node's data directory and address, if it has registered them.
    pub fn node(&self, id: BrokerId) -> Option<&NodeDirectory> {
        self.nodes.get(&id)
    }

    /// Whether the broker is registered and not fenced.
    pub fn is_active(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }

    /// Whether this directory of a broker was online when the broker registered.
    pub fn has_directory(&self, id: BrokerId, directory: Uuid) -> bool {
        directory == PRIMARY_DIRECTORY
            || self.brokers.get(&id).is_some_and(|broker| broker.log_dirs.online.contains(&directory))
    }

    /// Whether the replica on broker `id` can lead or follow.
    pub fn is_replica_available(&self, state: &PartitionImage, id: BrokerId) -> bool {
        self.is_active(id) && !state.is_suspended(id) && self.has_directory(id, state.directory_of(id))
    }

    /// Finalized feature levels by name.
    pub fn features(&self) -> &BTreeMap<String, i16> {
        &self.features
    }

    /// The finalized format version.
    pub fn format_version(&self) -> FormatVersion {
        FormatVersion::from_level(self.features.get(FORMAT_VERSION).copied().unwrap_or(0))
    }

    /// The dynamic configs of a broker (by its id, or of all brokers under the empty name), a group or a
    /// client metrics subscription. Those of a topic are in its [`TopicImage`].
    pub fn resource_configs(&self, kind: ConfigResourceType, name: &str) -> &BTreeMap<String, String> {
        self.resource_configs.get(&(kind, name.to_owned())).unwrap_or(&NO_CONFIGS)
    }

    /// Configs that were set on a group.
    pub fn group_configs(&self, group_id: &str) -> &BTreeMap<String, String> {
        self.resource_configs(ConfigResourceType::Group, group_id)
    }

    /// All resources that have configs of their own, except topics.
    pub fn configured_resources(
        &self,
    ) -> impl Iterator<Item = (ConfigResourceType, &str, &BTreeMap<String, String>)> {
        self.resource_configs.iter().map(|((kind, name), configs)| (*kind, name.as_str(), configs))
    }

    /// The names and configs of all client metrics subscriptions.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&str, &BTreeMap<String, String>)> {
        let resource_type = ConfigResourceType::ClientMetrics;
        let following = self.resource_configs.range((resource_type, String::new())..);
        following.map_while(move |((kind, name), configs)| {
            (*kind == resource_type).then_some((name.as_str(), configs))
        })
    }

    /// The security metadata. An unchanged pointer means that nothing has changed.
    pub fn security(&self) -> &Arc<SecurityImage> {
        &self.security
    }

    /// The identity and state of the cluster's backup, if it has one.
    pub fn backup(&self) -> Option<&super::Backup> {
        self.backup.as_ref()
    }

    pub fn mirrors(&self) -> &Mirrors {
        &self.mirrors
    }

    /// Applies [`suspend_mirrors`](crate::decide::mirrors::suspend_mirrors) to an image that is restored.
    pub fn with_mirrors_suspended(mut self) -> MetadataImage {
        for record in crate::decide::mirrors::suspend_mirrors(&self) {
            self.apply(&record).expect("the records were decided on this image");
        }
        self
    }

    /// The restore that is in progress.
    pub fn restoring(&self) -> Option<&super::ActiveRestore> {
        self.backup.as_ref()?.restoring.as_ref()
    }

    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// The number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// All topics in the order of their names.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topic_names.iter().map(|name| self.expect_topic(name))
    }

    /// Topics in name order, starting at `name`.
    pub fn topics_from<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let bounds = (std::ops::Bound::Included(name), std::ops::Bound::Unbounded);
        self.topic_names.range::<str, _>(bounds).map(|name| self.expect_topic(name))
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic_by_id(*self.topic_ids.get(name)?)
    }

    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }

    /// The state of a partition; `None` if its topic or its index is unknown.
    #[inline]
    pub fn partition(&self, id: TopicIdPartition) -> Option<&PartitionImage> {
        self.topic_by_id(id.topic_id)?.partition(id.partition)
    }

    /// Whether the metadata has recorded a deletion of this topic. A topic that is neither deleted nor in the
    /// image is unknown, and its data must be kept. Before format version 3, snapshots omit deletions, so
    /// nodes may differ in which ones they know.
    pub fn is_deleted(&self, topic_id: Uuid) -> bool {
        self.deletions.contains(topic_id)
    }

    /// The ids of the most recently deleted topics, oldest first.
    pub fn deleted_topics(&self) -> impl ExactSizeIterator<Item = Uuid> {
        self.deletions.iter()
    }

    /// The recent history of active controllers, oldest first. Recorded from format version 3 on.
    pub fn tenures(&self) -> impl Iterator<Item = Tenure> {
        self.lineage.tenures()
    }

    /// Whether the history of active controllers proves that this image lacks records that `earlier` has.
    pub fn lacks_records_of(&self, earlier: &MetadataImage) -> bool {
        self.lineage.lacks(self.next_offset, &earlier.lineage, earlier.next_offset)
    }

    /// Keeps the deletions of the image that this snapshot replaces, if the snapshot's format cannot hold
    /// them.
    pub fn inherit_deletions(&mut self, earlier: &MetadataImage) {
        if self.format_version() < FormatVersion::V3 {
            self.add_deletions(earlier.deleted_topics());
        }
    }

    /// The name of the existing topic with which a new topic of this name would collide (`a.b` with `a_b`).
    pub fn colliding_topic(&self, name: &str) -> Option<&str> {
        let existing = self.collisions.get(&names::collision_key(name)?)?;
        (existing.as_ref() != name).then_some(existing.as_ref())
    }

    fn expect_topic(&self, name: &str) -> &Arc<TopicImage> {
        self.topic(name).expect("names and topics are changed together")
    }

    /// Applies the records of one entry of the log.
    pub fn replay_all(&mut self, records: &[MetadataRecord]) -> Result<(), ReplayError> {
        records.iter().try_for_each(|record| self.replay(record))
    }

    /// Applies one record. On an error the record has no effect, but the image differs from that of the log's
    /// writer, so the caller must stop.
    pub fn replay(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        self.apply(record).map_err(|problem| ReplayError {
            record: record.name(),
            offset: self.next_offset,
            problem,
        })?;
        if !matches!(record, MetadataRecord::SnapshotEnd { .. }) {
            self.next_offset += 1;
        }
        Ok(())
    }

    fn apply(&mut self, record: &MetadataRecord) -> Result<(), Conflict> {
        match record {
            MetadataRecord::NoOp => Ok(()),
            MetadataRecord::Backup(backup) => {
                self.backup = Some(backup.clone());
                Ok(())
            }
            MetadataRecord::Mirror(record) => self.mirrors.apply(record),
            MetadataRecord::Cluster { cluster_id } => {
                ensure(self.cluster_id.is_nil(), || Conflict::ClusterIdExists(self.cluster_id))?;
                ensure(!cluster_id.is_nil(), || Conflict::NilClusterId)?;
                self.cluster_id = *cluster_id;
                Ok(())
            }
            MetadataRecord::RegisterBroker(broker) => {
                if let Some(earlier) = self.brokers.get(&broker.id) {
                    ensure(broker.broker_epoch > earlier.broker_epoch, || Conflict::StaleRegistration {
                        id: broker.id,
                        current: earlier.broker_epoch,
                    })?;
                }
                self.brokers.insert(broker.id, broker.clone());
                Ok(())
            }
            MetadataRecord::UnregisterBroker { broker_id, broker_epoch } => {
                self.registration_mut(*broker_id, *broker_epoch)?;
                self.brokers.remove(broker_id);
                Ok(())
            }
            MetadataRecord::BrokerFencing { broker_id, broker_epoch, fenced } => {
                self.registration_mut(*broker_id, *broker_epoch)?.fenced = *fenced;
                Ok(())
            }
            MetadataRecord::Topic { topic_id, name, configs, partitions } => {
                self.add_topic(*topic_id, name, configs, partitions)
            }
            MetadataRecord::RemoveTopic { topic_id } => {
                ensure(self.forget_topic(*topic_id), || Conflict::UnknownTopicId(*topic_id))?;
                self.add_deletions([*topic_id]);
                Ok(())
            }
            MetadataRecord::Tenures { tenures } => {
                tenures.iter().for_each(|tenure| Arc::make_mut(&mut self.lineage).push(*tenure));
                Ok(())
            }
            MetadataRecord::DeletedTopics { topic_ids } => {
                self.add_deletions(topic_ids.iter().copied());
                Ok(())
            }
            MetadataRecord::Partitions { topic_id, first_partition, partitions } => {
                let topic = self.topic_mut(*topic_id)?;
                let count = topic.partitions.len();
                ensure(first_partition.0 as usize == count, || Conflict::PartitionGap {
                    topic: topic.name.clone(),
                    count,
                    first: first_partition.0,
                })?;
                topic.partitions.extend_from_slice(partitions);
                self.partition_count += partitions.len();
                Ok(())
            }
            MetadataRecord::PartitionChange { topic_id, partition, state } => {
                let topic = self.topic_mut(*topic_id)?;
                let current = topic.partitions.get_mut(partition.0 as usize).ok_or_else(|| {
                    Conflict::UnknownPartition { topic: topic.name.clone(), partition: partition.0 }
                })?;
                ensure(
                    state.partition_epoch == current.partition_epoch + 1
                        && state.leader_epoch >= current.leader_epoch,
                    || Conflict::StalePartitionEpochs { topic: topic.name.clone(), partition: partition.0 },
                )?;
                debug_assert_eq!(state.check_invariants(), Ok(()), "{state:?}");
                if std::mem::replace(current, Arc::clone(state)).last_unclean_epoch < state.last_unclean_epoch
                {
                    self.mirrors.on_unclean_election(TopicIdPartition::new(*topic_id, *partition));
                }
                Ok(())
            }
            MetadataRecord::TopicConfig { topic_id, config, value } => {
                let topic = self.topic_mut(*topic_id)?;
                match value {
                    Some(value) => topic.configs.insert(config.clone(), value.clone()),
                    None => topic.configs.remove(config),
                };
                Ok(())
            }
            MetadataRecord::ProducerIds { next_producer_id, .. } => {
                ensure(*next_producer_id >= self.next_producer_id, || Conflict::StaleProducerId {
                    next: *next_producer_id,
                    current: self.next_producer_id,
                })?;
                self.next_producer_id = *next_producer_id;
                Ok(())
            }
            MetadataRecord::FeatureLevel { feature, level } => {
                match level {
                    0 => self.features.remove(feature),
                    _ => self.features.insert(feature.clone(), *level),
                };
                Ok(())
            }
            MetadataRecord::ResourceConfig { resource_type, resource_name, config, value } => {
                self.set_resource_config(*resource_type, resource_name, config, value.as_deref())
            }
            MetadataRecord::NodeDirectory(node) if node.directory.is_nil() => {
                ensure(self.nodes.remove(&node.id).is_some(), || Conflict::UnknownNode(node.id))
            }
            MetadataRecord::NodeDirectory(node) => {
                self.nodes.insert(node.id, node.clone());
                Ok(())
            }
            MetadataRecord::AccessControlEntry { entry, is_removed } => {
                let acls = &mut Arc::make_mut(&mut self.security).acls;
                if !is_removed {
                    acls.add(entry.clone());
                    return Ok(());
                }
                ensure(acls.remove(entry), || Conflict::UnknownAcl(Box::new(entry.clone())))
            }
            MetadataRecord::ScramCredential { user, mechanism, credential } => {
                let credentials = &mut Arc::make_mut(&mut self.security).credentials;
                let is_applied = credentials.set(user, *mechanism, credential.clone());
                ensure(is_applied, || Conflict::UnknownCredential {
                    user: user.clone(),
                    mechanism: *mechanism,
                })
            }
            MetadataRecord::ClientQuota { entity, key, value } => {
                Arc::make_mut(&mut self.security).quotas.set(entity, *key, *value);
                Ok(())
            }
            MetadataRecord::DelegationToken { token, is_removed } => {
                let tokens = &mut Arc::make_mut(&mut self.security).tokens;
                if !is_removed {
                    tokens.set(token.clone());
                    return Ok(());
                }
                ensure(tokens.remove(&token.id), || Conflict::UnknownToken(token.id.clone()))
            }
            MetadataRecord::SnapshotEnd { next_offset } => {
                ensure(*next_offset >= self.next_offset, || Conflict::SnapshotTooLong {
                    records: self.next_offset,
                    next_offset: *next_offset,
                })?;
                self.next_offset = *next_offset;
                Ok(())
            }
        }
    }

    fn set_resource_config(
        &mut self,
        kind: ConfigResourceType,
        name: &str,
        config: &str,
        value: Option<&str>,
    ) -> Result<(), Conflict> {
        ensure(kind != ConfigResourceType::Topic, || Conflict::TopicConfigByName(name.to_owned()))?;
        let key = (kind, name.to_owned());
        let configs = self.resource_configs.entry(key.clone()).or_default();
        match value {
            Some(value) => configs.insert(config.to_owned(), value.to_owned()),
            None => configs.remove(config),
        };
        if configs.is_empty() {
            self.resource_configs.remove(&key);
        }
        Ok(())
    }

    fn add_topic(
        &mut self,
        id: Uuid,
        name: &Arc<str>,
        configs: &[(String, String)],
        partitions: &[Arc<PartitionImage>],
    ) -> Result<(), Conflict> {
        ensure(!self.topics.contains_key(&id), || Conflict::TopicIdExists(id))?;
        ensure(!self.topic_ids.contains_key(name), || Conflict::TopicExists(name.clone()))?;
        ensure(!partitions.is_empty(), || Conflict::NoPartitions(name.clone()))?;
        if let Some(key) = names::collision_key(name) {
            self.collisions.insert(key, Arc::clone(name));
        }
        self.topic_ids.insert(Arc::clone(name), id);
        self.topic_names.insert(Arc::clone(name));
        self.partition_count += partitions.len();
        let topic = TopicImage {
            id,
            name: Arc::clone(name),
            partitions: partitions.to_vec(),
            configs: configs.iter().cloned().collect(),
        };
        self.topics.insert(id, Arc::new(topic));
        if self.is_deleted(id) {
            Arc::make_mut(&mut self.deletions).remove(id);
        }
        Ok(())
    }

    /// Removes a topic without recording a deletion, from an image that a snapshot is about to replace.
    /// Returns whether it existed.
    pub fn forget_topic(&mut self, id: Uuid) -> bool {
        let Some(topic) = self.topics.remove(&id) else { return false };
        self.mirrors.unlink(id);
        self.topic_ids.remove(&topic.name);
        self.topic_names.remove(&topic.name);
        self.partition_count -= topic.partitions.len();
        if let Some(key) = names::collision_key(&topic.name) {
            self.collisions.remove(&key);
        }
        true
    }

    fn add_deletions(&mut self, topic_ids: impl IntoIterator<Item = Uuid>) {
        for id in topic_ids.into_iter().filter(|id| !self.topics.contains_key(id)) {
            Arc::make_mut(&mut self.deletions).insert(id);
        }
    }

    fn topic_mut(&mut self, id: Uuid) -> Result<&mut TopicImage, Conflict> {
        let topic = self.topics.get_mut(&id).ok_or(Conflict::UnknownTopicId(id))?;
        Ok(Arc::make_mut(topic))
    }

    fn registration_mut(&mut self, id: BrokerId, epoch: i64) -> Result<&mut BrokerRegistration, Conflict> {
        let broker = self.brokers.get_mut(&id).ok_or(Conflict::UnknownBroker(id))?;
        ensure(broker.broker_epoch == epoch, || Conflict::BrokerEpochMismatch {
            id,
            current: broker.broker_epoch,
            epoch,
        })?;
        Ok(broker)
    }
}

fn ensure(condition: bool, problem: impl FnOnce() -> Conflict) -> Result<(), Conflict> {
    if condition { Ok(()) } else { Err(problem()) }
}
