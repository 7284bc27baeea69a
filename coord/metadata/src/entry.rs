//! Entries of the metadata log, and the encoding of the records in them.
//!
//! One *entry* of the log holds all records of one decision, so that they take effect together or not at all.
//! Primitive types are those of [`coord_base::codec`].
//!
//! ```text
//! entry          := version u8 (= 1) | list of records
//! record         := kind u8 | version u8 (0 unless noted) | body length u32 | body
//!
//! kind  0 NoOp            := (empty)
//! kind  1 Cluster         := cluster_id uuid
//! kind  2 RegisterBroker  := broker_id i32 | incarnation_id uuid | broker_epoch i64 | fenced bool
//!                            | rack optional string
//!                            | list of (listener string | host string | port u16 | security_protocol i16)
//! kind  3 UnregisterBroker:= broker_id i32 | broker_epoch i64
//! kind  4 BrokerFencing   := broker_id i32 | broker_epoch i64 | fenced bool
//! kind  5 Topic           := topic_id uuid | name string | list of (config string | value string)
//!                            | list of partition
//! kind  6 RemoveTopic     := topic_id uuid
//! kind  7 Partitions      := topic_id uuid | first_partition i32 | list of partition
//! kind  8 PartitionChange := topic_id uuid | partition_index i32 | partition
//! kind  9 TopicConfig     := topic_id uuid | config string
//!                            | value optional string (absent = back to the default)
//! kind 10 ProducerIds     := broker_id i32 | broker_epoch i64 | next_producer_id i64
//! kind 11 FeatureLevel    := feature string | level i16 (0 = removed)
//! kind 12 SnapshotEnd     := next_offset i64
//! kind 13 ResourceConfig  := resource_type u8 (Kafka's number, never 2) | resource_name string
//!                            | config string | value optional string (absent = back to the default)
//! kind 14 NodeDirectory   := node_id i32 | directory_id uuid (nil = removed; needs format version 2)
//!                            | host string | port u16
//! kinds 15 to 18 are security records: see `security_records`.
//! kind 19 Backup          := bytes of a `Backup` document; needs format version 2
//! kind 20 DeletedTopics   := list of topic_id uuid; needs format version 3
//! kind 21 Tenures         := list of (first_offset i64 | id i64); needs format version 3
//! kind 22 Mirror          := bytes of a `MirrorRecord` document; needs format version 3
//! partition      := leader i32 (-1 = none) | leader_epoch i32 | partition_epoch i32
//!                   | list of replica i32 | list of in-sync replica i32
//!
//! Version 1 of the kinds 5, 7 and 8 is written when a partition has state that version 0 cannot hold:
//! partition      := as in version 0 | list of eligible leader replica i32
//!                   | list of last known eligible leader replica i32
//!                   | list of adding replica i32 | list of removing replica i32
//!                   | last_unclean_epoch i32 (-1 = none)
//!
//! Version 2 is written when a partition has damaged replicas, which needs format version 2:
//! partition      := as in version 1 | list of damaged replica i32
//!
//! Version 3 is written when a partition has slots, and version 1 of kind 2 when the number of shards is
//! known. Both need format version 2:
//! partition      := as in version 2 | has_slots bool
//!                   | if so: shared slot u32 | list of (broker_id i32 | slot u32)
//! RegisterBroker := as in version 0 | shards u16
//!
//! Version 4, and version 2 of kind 2, are written for brokers with several data directories.
//! Both need format version 2:
//! partition      := as in version 3
//!                   | list of (broker_id i32 | directory uuid (nil = primary) | is_suspended bool)
//! RegisterBroker := as in version 1 | list of online directory uuid | list of offline directory uuid
//!
//! Version 3 of kind 2 is written when the directories' paths are known, which needs format version 2:
//! RegisterBroker := as in version 2 | list of path string | cordoned.log.dirs string
//! ```
//!
//! A reader rejects unknown entry versions, kinds and record versions: skipping a change would yield an image
//! that differs from that of other nodes. A body must be consumed completely.

use std::sync::Arc;

use coord_base::codec::{ENTRY_VERSION, Reader, RecordError, Writer};
use coord_base::config::ConfigResourceType;
use coord_base::types::{BrokerId, LeaderEpoch, PartitionId};
use storage::remote::codec::Document;

use super::image::{BrokerRegistration, Endpoint, NodeDirectory};
use super::lineage::Tenure;
use super::log_dirs::{LogDirs, ReplicaDirectory};
use super::partition::PartitionImage;
use super::record::{Kind, MetadataRecord};
use super::security_records;
use super::slots::Slots;

/// The partition version that adds eligible leader replicas and reassignments.
const ELR_PARTITION_VERSION: u8 = 1;
/// The partition version that adds damaged replicas.
const DAMAGED_PARTITION_VERSION: u8 = 2;
/// The partition version that adds slots.
const SLOTTED_PARTITION_VERSION: u8 = 3;
/// The registration version that adds the number of shards.
const SHARDED_BROKER_VERSION: u8 = 1;
/// The partition version that adds replica directories.
const DIRECTORIES_PARTITION_VERSION: u8 = 4;
/// The registration version that adds multiple directories.
const DIRECTORIES_BROKER_VERSION: u8 = 2;
/// The registration version that adds directory paths.
const PATHS_BROKER_VERSION: u8 = 3;
/// The encoded size of an empty record: kind (1), version (1) and body length (4).
const MIN_RECORD_BYTES: usize = 6;
/// The minimum encoded size of a partition: the leader, two epochs and two list lengths.
const MIN_PARTITION_BYTES: usize = 20;

impl MetadataRecord {
    /// The oldest version that can hold the record, so that older brokers can read it whenever possible.
    fn version(&self) -> u8 {
        let partitions = match self {
            MetadataRecord::Topic { partitions, .. } | MetadataRecord::Partitions { partitions, .. } => {
                partitions.as_slice()
            }
            MetadataRecord::PartitionChange { state, .. } => std::slice::from_ref(state),
            MetadataRecord::RegisterBroker(broker) if !broker.log_dirs.paths.is_empty() => {
                return PATHS_BROKER_VERSION;
            }
            MetadataRecord::RegisterBroker(broker) if broker.log_dirs.has_secondary_directories() => {
                return DIRECTORIES_BROKER_VERSION;
            }
            MetadataRecord::RegisterBroker(broker) if broker.shards > 0 => return SHARDED_BROKER_VERSION,
            MetadataRecord::NoOp
            | MetadataRecord::Cluster { .. }
            | MetadataRecord::RegisterBroker(_)
            | MetadataRecord::UnregisterBroker { .. }
            | MetadataRecord::BrokerFencing { .. }
            | MetadataRecord::RemoveTopic { .. }
            | MetadataRecord::DeletedTopics { .. }
            | MetadataRecord::Tenures { .. }
            | MetadataRecord::TopicConfig { .. }
            | MetadataRecord::ProducerIds { .. }
            | MetadataRecord::Backup(_)
            | MetadataRecord::Mirror(_)
            | MetadataRecord::FeatureLevel { .. }
            | MetadataRecord::SnapshotEnd { .. }
            | MetadataRecord::ResourceConfig { .. }
            | MetadataRecord::NodeDirectory(_)
            | MetadataRecord::AccessControlEntry { .. }
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::ClientQuota { .. }
            | MetadataRecord::DelegationToken { .. } => &[],
        };
        if partitions.iter().any(|partition| !partition.directories.is_empty()) {
            return DIRECTORIES_PARTITION_VERSION;
        }
        if partitions.iter().any(|partition| partition.slots.is_some()) {
            return SLOTTED_PARTITION_VERSION;
        }
        if partitions.iter().any(|partition| !partition.damaged_replicas.is_empty()) {
            return DAMAGED_PARTITION_VERSION;
        }
        if partitions.iter().all(|partition| fits_version_0(partition)) { 0 } else { ELR_PARTITION_VERSION }
    }

    fn encode(&self, w: &mut Writer) {
        let kind = Kind::of(self);
        w.u8(kind.number());
        let version = self.version();
        assert!(version <= kind.newest_version(), "no reader accepts version {version} of {}", kind.name());
        w.u8(version);
        let body = w.open_length();
        match self {
            MetadataRecord::NoOp => {}
            MetadataRecord::Backup(backup) => w.byte_string(&backup.to_bytes()),
            MetadataRecord::Mirror(record) => w.byte_string(&record.to_bytes()),
            MetadataRecord::Cluster { cluster_id } => w.uuid(*cluster_id),
            MetadataRecord::RegisterBroker(broker) => encode_broker(w, broker, version),
            MetadataRecord::UnregisterBroker { broker_id, broker_epoch } => {
                w.i32(broker_id.0);
                w.i64(*broker_epoch);
            }
            MetadataRecord::BrokerFencing { broker_id, broker_epoch, fenced } => {
                w.i32(broker_id.0);
                w.i64(*broker_epoch);
                w.bool(*fenced);
            }
            MetadataRecord::Topic { topic_id, name, configs, partitions } => {
                w.uuid(*topic_id);
                w.string(name);
                w.len(configs.len());
                for (config, value) in configs {
                    w.string(config);
                    w.string(value);
                }
                encode_partitions(w, partitions, version);
            }
            MetadataRecord::RemoveTopic { topic_id } => w.uuid(*topic_id),
            MetadataRecord::Tenures { tenures } => {
                w.len(tenures.len());
                for tenure in tenures {
                    w.i64(tenure.first_offset);
                    w.i64(tenure.id);
                }
            }
            MetadataRecord::DeletedTopics { topic_ids } => {
                w.len(topic_ids.len());
                topic_ids.iter().for_each(|id| w.uuid(*id));
            }
            MetadataRecord::Partitions { topic_id, first_partition, partitions } => {
                w.uuid(*topic_id);
                w.i32(first_partition.0);
                encode_partitions(w, partitions, version);
            }
            MetadataRecord::PartitionChange { topic_id, partition, state } => {
                w.uuid(*topic_id);
                w.i32(partition.0);
                encode_partition(w, state, version);
            }
            MetadataRecord::TopicConfig { topic_id, config, value } => {
                w.uuid(*topic_id);
                w.string(config);
                w.optional_string(value.as_deref());
            }
            MetadataRecord::ProducerIds { broker_id, broker_epoch, next_producer_id } => {
                w.i32(broker_id.0);
                w.i64(*broker_epoch);
                w.i64(*next_producer_id);
            }
            MetadataRecord::FeatureLevel { feature, level } => {
                w.string(feature);
                w.i16(*level);
            }
            MetadataRecord::SnapshotEnd { next_offset } => w.i64(*next_offset),
            MetadataRecord::ResourceConfig { resource_type, resource_name, config, value } => {
                w.u8(resource_type.wire() as u8);
                w.string(resource_name);
                w.string(config);
                w.optional_string(value.as_deref());
            }
            MetadataRecord::NodeDirectory(node) => {
                w.i32(node.id.0);
                w.uuid(node.directory);
                w.string(&node.host);
                w.u16(node.port);
            }
            MetadataRecord::AccessControlEntry { entry, is_removed } => {
                security_records::encode_acl(w, entry, *is_removed);
            }
            MetadataRecord::ScramCredential { user, mechanism, credential } => {
                security_records::encode_credential(w, user, *mechanism, credential.as_ref());
            }
            MetadataRecord::ClientQuota { entity, key, value } => {
                security_records::encode_quota(w, entity, *key, *value);
            }
            MetadataRecord::DelegationToken { token, is_removed } => {
                security_records::encode_token(w, token, *is_removed);
            }
        }
        w.close_length(body);
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, RecordError> {
        let number = r.u8("record kind")?;
        let version = r.u8("record version")?;
        let body_length = r.len(1, "record body")?;
        let body = r.take(body_length, "record body")?;
        let kind = Kind::from_number(number).ok_or(RecordError::UnknownKind(number))?;
        let known = kind.newest_version();
        if version > known {
            return Err(RecordError::UnknownRecordVersion { kind: kind.name(), version, known });
        }
        let mut body = Reader::new(body);
        let record = decode_body(kind, version, &mut body)?;
        match body.remaining() {
            0 => Ok(record),
            extra => Err(RecordError::TrailingBytes { what: kind.name(), extra }),
        }
    }
}

/// Encodes the records of one decision as one entry of the log.
pub fn encode_entry(records: &[MetadataRecord]) -> Vec<u8> {
    let mut w = Writer::default();
    w.u8(ENTRY_VERSION);
    w.len(records.len());
    for record in records {
        record.encode(&mut w);
    }
    w.bytes
}

/// Decodes one entry of the log.
pub fn decode_entry(bytes: &[u8]) -> Result<Vec<MetadataRecord>, RecordError> {
    let mut r = Reader::new(bytes);
    let version = r.u8("entry version")?;
    if version != ENTRY_VERSION {
        return Err(RecordError::UnknownEntryVersion(version));
    }
    let count = r.len(MIN_RECORD_BYTES, "records")?;
    let mut records = Vec::new();
    for _ in 0..count {
        records.push(MetadataRecord::decode(&mut r)?);
    }
    match r.remaining() {
        0 => Ok(records),
        extra => Err(RecordError::TrailingBytes { what: "entry", extra }),
    }
}

fn decode_body(kind: Kind, version: u8, r: &mut Reader<'_>) -> Result<MetadataRecord, RecordError> {
    Ok(match kind {
        Kind::NoOp => MetadataRecord::NoOp,
        Kind::Cluster => MetadataRecord::Cluster { cluster_id: r.uuid("cluster id")? },
        Kind::RegisterBroker => MetadataRecord::RegisterBroker(decode_broker(r, version)?),
        Kind::UnregisterBroker => MetadataRecord::UnregisterBroker {
            broker_id: decode_broker_id(r)?,
            broker_epoch: r.i64("broker epoch")?,
        },
        Kind::BrokerFencing => MetadataRecord::BrokerFencing {
            broker_id: decode_broker_id(r)?,
            broker_epoch: r.i64("broker epoch")?,
            fenced: r.bool("fenced")?,
        },
        Kind::Topic => {
            let topic_id = r.uuid("topic id")?;
            let name = r.string("topic name")?.into();
            let count = r.len(8, "configs")?;
            let mut configs = Vec::with_capacity(count);
            for _ in 0..count {
                configs.push((r.string("config name")?.to_owned(), r.string("config value")?.to_owned()));
            }
            MetadataRecord::Topic { topic_id, name, configs, partitions: decode_partitions(r, version)? }
        }
        Kind::RemoveTopic => MetadataRecord::RemoveTopic { topic_id: r.uuid("topic id")? },
        Kind::Tenures => {
            let count = r.len(16, "tenures")?;
            let tenure = |_| Ok(Tenure { first_offset: r.i64("first offset")?, id: r.i64("tenure id")? });
            MetadataRecord::Tenures { tenures: (0..count).map(tenure).collect::<Result<_, RecordError>>()? }
        }
        Kind::DeletedTopics => {
            let count = r.len(16, "topic ids")?;
            let topic_ids = (0..count).map(|_| r.uuid("topic id")).collect::<Result<_, _>>()?;
            MetadataRecord::DeletedTopics { topic_ids }
        }
        Kind::Partitions => MetadataRecord::Partitions {
            topic_id: r.uuid("topic id")?,
            first_partition: decode_partition_id(r)?,
            partitions: decode_partitions(r, version)?,
        },
        Kind::PartitionChange => MetadataRecord::PartitionChange {
            topic_id: r.uuid("topic id")?,
            partition: decode_partition_id(r)?,
            state: decode_partition(r, version)?,
        },
        Kind::TopicConfig => MetadataRecord::TopicConfig {
            topic_id: r.uuid("topic id")?,
            config: r.string("config name")?.to_owned(),
            value: r.optional_string("config value")?.map(str::to_owned),
        },
        Kind::Backup => MetadataRecord::Backup(
            Document::from_bytes(r.byte_string("backup")?).map_err(|_| RecordError::Invalid("backup"))?,
        ),
        Kind::Mirror => MetadataRecord::Mirror(
            Document::from_bytes(r.byte_string("mirror")?).map_err(|_| RecordError::Invalid("mirror"))?,
        ),
        Kind::ProducerIds => MetadataRecord::ProducerIds {
            broker_id: decode_broker_id(r)?,
            broker_epoch: r.i64("broker epoch")?,
            next_producer_id: r.i64("next producer id")?,
        },
        Kind::FeatureLevel => MetadataRecord::FeatureLevel {
            feature: r.string("feature")?.to_owned(),
            level: r.i16("feature level")?,
        },
        Kind::SnapshotEnd => MetadataRecord::SnapshotEnd { next_offset: r.i64("next offset")? },
        Kind::ResourceConfig => MetadataRecord::ResourceConfig {
            resource_type: decode_resource_type(r)?,
            resource_name: r.string("resource name")?.to_owned(),
            config: r.string("config name")?.to_owned(),
            value: r.optional_string("config value")?.map(str::to_owned),
        },
        Kind::NodeDirectory => MetadataRecord::NodeDirectory(NodeDirectory {
            id: decode_broker_id(r)?,
            directory: r.uuid("directory id")?,
            host: r.string("host")?.to_owned(),
            port: r.u16("port")?,
        }),
        Kind::AccessControlEntry => {
            let (entry, is_removed) = security_records::decode_acl(r)?;
            MetadataRecord::AccessControlEntry { entry, is_removed }
        }
        Kind::ScramCredential => {
            let (user, mechanism, credential) = security_records::decode_credential(r)?;
            MetadataRecord::ScramCredential { user, mechanism, credential }
        }
        Kind::ClientQuota => {
            let (entity, key, value) = security_records::decode_quota(r)?;
            MetadataRecord::ClientQuota { entity, key, value }
        }
        Kind::DelegationToken => {
            let (token, is_removed) = security_records::decode_token(r)?;
            MetadataRecord::DelegationToken { token, is_removed }
        }
    })
}

fn decode_resource_type(r: &mut Reader<'_>) -> Result<ConfigResourceType, RecordError> {
    let number = r.u8("resource type")? as i8;
    ConfigResourceType::from_wire(number)
        .filter(|kind| *kind != ConfigResourceType::Topic)
        .ok_or(RecordError::Invalid("resource type"))
}

fn encode_broker(w: &mut Writer, broker: &BrokerRegistration, version: u8) {
    w.i32(broker.id.0);
    w.uuid(broker.incarnation_id);
    w.i64(broker.broker_epoch);
    w.bool(broker.fenced);
    w.optional_string(broker.rack.as_deref());
    w.len(broker.endpoints.len());
    for endpoint in &broker.endpoints {
        w.string(&endpoint.listener);
        w.string(&endpoint.host);
        w.u16(endpoint.port);
        w.i16(endpoint.security_protocol);
    }
    if version >= SHARDED_BROKER_VERSION {
        w.u16(u16::try_from(broker.shards).unwrap_or(u16::MAX));
    }
    if version >= DIRECTORIES_BROKER_VERSION {
        for directories in [&broker.log_dirs.online, &broker.log_dirs.offline] {
            w.len(directories.len());
            directories.iter().for_each(|directory| w.uuid(*directory));
        }
    }
    if version >= PATHS_BROKER_VERSION {
        w.len(broker.log_dirs.paths.len());
        broker.log_dirs.paths.iter().for_each(|path| w.string(path));
        w.string(&broker.log_dirs.cordoned);
    }
}

fn decode_broker(r: &mut Reader<'_>, version: u8) -> Result<BrokerRegistration, RecordError> {
    let id = decode_broker_id(r)?;
    let incarnation_id = r.uuid("incarnation id")?;
    let broker_epoch = r.i64("broker epoch")?;
    let fenced = r.bool("fenced")?;
    let rack = r.optional_string("rack")?.map(str::to_owned);
    let count = r.len(12, "endpoints")?;
    let mut endpoints = Vec::with_capacity(count);
    for _ in 0..count {
        endpoints.push(Endpoint {
            listener: r.string("listener")?.to_owned(),
            host: r.string("host")?.to_owned(),
            port: r.u16("port")?,
            security_protocol: r.i16("security protocol")?,
        });
    }
    let shards = if version >= SHARDED_BROKER_VERSION { r.u16("shards")?.into() } else { 0 };
    let mut log_dirs = LogDirs::default();
    if version >= DIRECTORIES_BROKER_VERSION {
        for directories in [&mut log_dirs.online, &mut log_dirs.offline] {
            let count = r.len(16, "directories")?;
            *directories = (0..count).map(|_| r.uuid("directory id")).collect::<Result<_, _>>()?;
        }
    }
    if version >= PATHS_BROKER_VERSION {
        for _ in 0..r.len(2, "directory paths")? {
            log_dirs.paths.push(r.string("directory path")?.to_owned());
        }
        log_dirs.cordoned = r.string("cordoned directories")?.to_owned();
    }
    Ok(BrokerRegistration { id, incarnation_id, broker_epoch, fenced, rack, endpoints, shards, log_dirs })
}

fn encode_partitions(w: &mut Writer, partitions: &[Arc<PartitionImage>], version: u8) {
    w.len(partitions.len());
    for partition in partitions {
        encode_partition(w, partition, version);
    }
}

fn decode_partitions(r: &mut Reader<'_>, version: u8) -> Result<Vec<Arc<PartitionImage>>, RecordError> {
    let count = r.len(MIN_PARTITION_BYTES, "partitions")?;
    let mut partitions = Vec::with_capacity(count);
    for _ in 0..count {
        partitions.push(decode_partition(r, version)?);
    }
    Ok(partitions)
}

fn fits_version_0(partition: &PartitionImage) -> bool {
    partition.eligible_leader_replicas.is_empty()
        && partition.last_known_eligible_leader_replicas.is_empty()
        && !partition.is_reassigning()
        && partition.last_unclean_epoch == LeaderEpoch::UNKNOWN
}

fn encode_partition(w: &mut Writer, partition: &PartitionImage, version: u8) {
    w.i32(partition.leader.0);
    w.i32(partition.leader_epoch.0);
    w.i32(partition.partition_epoch);
    encode_broker_ids(w, &partition.replicas);
    encode_broker_ids(w, &partition.in_sync_replicas);
    if version >= ELR_PARTITION_VERSION {
        encode_broker_ids(w, &partition.eligible_leader_replicas);
        encode_broker_ids(w, &partition.last_known_eligible_leader_replicas);
        encode_broker_ids(w, &partition.adding_replicas);
        encode_broker_ids(w, &partition.removing_replicas);
        w.i32(partition.last_unclean_epoch.0);
    }
    if version >= DAMAGED_PARTITION_VERSION {
        encode_broker_ids(w, &partition.damaged_replicas);
    }
    if version >= SLOTTED_PARTITION_VERSION {
        encode_slots(w, partition.slots.as_ref());
    }
    if version >= DIRECTORIES_PARTITION_VERSION {
        w.len(partition.directories.len());
        for replica in &partition.directories {
            w.i32(replica.broker.0);
            w.uuid(replica.directory);
            w.bool(replica.is_suspended);
        }
    }
}

fn encode_slots(w: &mut Writer, slots: Option<&Slots>) {
    w.bool(slots.is_some());
    let Some(slots) = slots else { return };
    w.u32(slots.shared);
    w.len(slots.overrides.len());
    for (broker, slot) in &slots.overrides {
        w.i32(broker.0);
        w.u32(*slot);
    }
}

fn decode_slots(r: &mut Reader<'_>) -> Result<Option<Slots>, RecordError> {
    if !r.bool("has slots")? {
        return Ok(None);
    }
    let shared = r.u32("shared slot")?;
    let count = r.len(8, "slots")?;
    let overrides = (0..count).map(|_| Ok((decode_broker_id(r)?, r.u32("slot")?)));
    Ok(Some(Slots { shared, overrides: overrides.collect::<Result<_, RecordError>>()? }))
}

fn decode_partition(r: &mut Reader<'_>, version: u8) -> Result<Arc<PartitionImage>, RecordError> {
    let leader = BrokerId(r.i32("leader")?);
    let leader_epoch = LeaderEpoch(r.i32("leader epoch")?);
    let partition_epoch = r.i32("partition epoch")?;
    if leader < BrokerId::NONE || leader_epoch.0 < 0 || partition_epoch < 0 {
        return Err(RecordError::Invalid("partition"));
    }
    let replicas = decode_broker_ids(r)?;
    let in_sync_replicas = decode_broker_ids(r)?;
    let mut partition = PartitionImage {
        leader_epoch,
        partition_epoch,
        ..PartitionImage::new(leader, replicas, in_sync_replicas)
    };
    if version >= ELR_PARTITION_VERSION {
        partition.eligible_leader_replicas = decode_broker_ids(r)?;
        partition.last_known_eligible_leader_replicas = decode_broker_ids(r)?;
        partition.adding_replicas = decode_broker_ids(r)?;
        partition.removing_replicas = decode_broker_ids(r)?;
        partition.last_unclean_epoch = LeaderEpoch(r.i32("last unclean epoch")?);
    }
    if version >= DAMAGED_PARTITION_VERSION {
        partition.damaged_replicas = decode_broker_ids(r)?;
    }
    if version >= SLOTTED_PARTITION_VERSION {
        partition.slots = decode_slots(r)?;
    }
    if version >= DIRECTORIES_PARTITION_VERSION {
        let count = r.len(21, "replica directories")?;
        partition.directories = (0..count).map(|_| decode_replica_directory(r)).collect::<Result<_, _>>()?;
    }
    Ok(Arc::new(partition))
}

fn decode_replica_directory(r: &mut Reader<'_>) -> Result<ReplicaDirectory, RecordError> {
    Ok(ReplicaDirectory {
        broker: decode_broker_id(r)?,
        directory: r.uuid("directory id")?,
        is_suspended: r.bool("is suspended")?,
    })
}

fn encode_broker_ids(w: &mut Writer, brokers: &[BrokerId]) {
    w.len(brokers.len());
    brokers.iter().for_each(|broker| w.i32(broker.0));
}

fn decode_broker_ids(r: &mut Reader<'_>) -> Result<Box<[BrokerId]>, RecordError> {
    let count = r.len(4, "replicas")?;
    (0..count).map(|_| decode_broker_id(r)).collect()
}

fn decode_broker_id(r: &mut Reader<'_>) -> Result<BrokerId, RecordError> {
    match r.i32("broker id")? {
        id if id >= 0 => Ok(BrokerId(id)),
        _ => Err(RecordError::Invalid("broker id")),
    }
}

fn decode_partition_id(r: &mut Reader<'_>) -> Result<PartitionId, RecordError> {
    match r.i32("partition index")? {
        index if index >= 0 => Ok(PartitionId(index)),
        _ => Err(RecordError::Invalid("partition index")),
    }
}

#[cfg(test)]
mod tests {
    use coord_base::security::quotas::{QuotaEntity, QuotaKey, QuotaValue};
    use coord_base::security::{
        AclBinding, DelegationToken, Operation, PatternType, Permission, Principal, ResourceType,
        ScramCredential,
    };
    use protocol::sasl::scram::Mechanism;
    use uuid::Uuid;

    use super::*;

    fn sample_records() -> Vec<MetadataRecord> {
        let topic_id = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
        let partition = PartitionImage {
            leader_epoch: LeaderEpoch(2),
            partition_epoch: 3,
            ..PartitionImage::new(BrokerId(1), [BrokerId(1), BrokerId(4)].into(), [BrokerId(1)].into())
        };
        let with_elr = PartitionImage {
            eligible_leader_replicas: [BrokerId(4)].into(),
            last_known_eligible_leader_replicas: [BrokerId(5)].into(),
            adding_replicas: [BrokerId(6)].into(),
            removing_replicas: [BrokerId(7), BrokerId(8)].into(),
            last_unclean_epoch: LeaderEpoch(1),
            ..partition.clone()
        };
        let broker = BrokerRegistration {
            id: BrokerId(5),
            incarnation_id: topic_id,
            broker_epoch: 6,
            fenced: true,
            rack: Some("r".to_owned()),
            endpoints: vec![Endpoint {
                listener: "PLAINTEXT".to_owned(),
                host: "h".to_owned(),
                port: 9092,
                security_protocol: 0,
            }],
            shards: 0,
            log_dirs: Default::default(),
        };
        let slots = Some(Slots { shared: 70_000, overrides: [(BrokerId(4), 9)].into() });
        vec![
            MetadataRecord::NoOp,
            MetadataRecord::Cluster { cluster_id: topic_id },
            MetadataRecord::RegisterBroker(BrokerRegistration { shards: 8, ..broker.clone() }),
            MetadataRecord::RegisterBroker(broker),
            MetadataRecord::Partitions {
                topic_id,
                first_partition: PartitionId(2),
                partitions: vec![
                    PartitionImage { slots, ..partition.clone() }.into(),
                    partition.clone().into(),
                ],
            },
            MetadataRecord::UnregisterBroker { broker_id: BrokerId(5), broker_epoch: 6 },
            MetadataRecord::BrokerFencing { broker_id: BrokerId(5), broker_epoch: 6, fenced: false },
            MetadataRecord::Topic {
                topic_id,
                name: "t".into(),
                configs: vec![("a".to_owned(), "b".to_owned())],
                partitions: vec![partition.clone().into(), partition.clone().into()],
            },
            MetadataRecord::RemoveTopic { topic_id },
            MetadataRecord::DeletedTopics { topic_ids: vec![topic_id, Uuid::from_u128(3)] },
            MetadataRecord::Tenures { tenures: vec![Tenure { first_offset: 5, id: -7 }] },
            MetadataRecord::Partitions {
                topic_id,
                first_partition: PartitionId(7),
                partitions: vec![partition.clone().into()],
            },
            MetadataRecord::PartitionChange { topic_id, partition: PartitionId(8), state: partition.into() },
            MetadataRecord::PartitionChange { topic_id, partition: PartitionId(9), state: with_elr.into() },
            MetadataRecord::TopicConfig { topic_id, config: "c".to_owned(), value: None },
            MetadataRecord::TopicConfig { topic_id, config: "c".to_owned(), value: Some("d".to_owned()) },
            MetadataRecord::ProducerIds { broker_id: BrokerId(5), broker_epoch: 6, next_producer_id: 1000 },
            MetadataRecord::FeatureLevel { feature: "f".to_owned(), level: 2 },
            MetadataRecord::SnapshotEnd { next_offset: 9 },
            MetadataRecord::ResourceConfig {
                resource_type: ConfigResourceType::Group,
                resource_name: "g".to_owned(),
                config: "c".to_owned(),
                value: Some("d".to_owned()),
            },
            MetadataRecord::NodeDirectory(NodeDirectory {
                id: BrokerId(4),
                directory: Uuid::from_u128(8),
                host: "h".to_owned(),
                port: 9093,
            }),
            MetadataRecord::AccessControlEntry {
                entry: AclBinding {
                    resource_type: ResourceType::Topic,
                    resource_name: "t".to_owned(),
                    pattern_type: PatternType::Prefixed,
                    principal: "User:*".to_owned(),
                    host: "*".to_owned(),
                    operation: Operation::Read,
                    permission: Permission::Deny,
                },
                is_removed: false,
            },
            MetadataRecord::ScramCredential {
                user: "u".to_owned(),
                mechanism: Mechanism::Sha512,
                credential: Some(ScramCredential {
                    salt: vec![1],
                    iterations: 4096,
                    keys: Mechanism::Sha512.keys(b"salted"),
                }),
            },
            MetadataRecord::ClientQuota {
                entity: QuotaEntity::from_parts([("user", Some("u")), ("client-id", None)]).unwrap(),
                key: QuotaKey::ProducerByteRate,
                value: Some(QuotaValue(1024.0)),
            },
            MetadataRecord::DelegationToken {
                token: DelegationToken {
                    id: "id".to_owned(),
                    owner: Principal::user("u"),
                    requester: Principal::user("v"),
                    renewers: vec![Principal::user("w")],
                    issued_ms: 1,
                    expires_ms: 2,
                    max_timestamp_ms: 3,
                },
                is_removed: false,
            },
        ]
    }

    #[test]
    fn records_round_trip_and_every_truncation_is_an_error() {
        let records = sample_records();
        let entry = encode_entry(&records);
        assert_eq!(decode_entry(&entry).unwrap(), records);
        for end in 0..entry.len() {
            assert!(matches!(decode_entry(&entry[..end]), Err(RecordError::Truncated { .. })), "{end}");
        }
        let longer = [entry.as_slice(), &[0]].concat();
        assert_eq!(decode_entry(&longer), Err(RecordError::TrailingBytes { what: "entry", extra: 1 }));
    }

    #[test]
    fn a_topic_record_matches_the_documented_format() {
        let partition = PartitionImage::new(BrokerId(1), [BrokerId(1)].into(), [BrokerId(1)].into());
        let entry = encode_entry(&[MetadataRecord::Topic {
            topic_id: Uuid::from_u128(7),
            name: "ab".into(),
            configs: vec![],
            partitions: vec![partition.into()],
        }]);
        let mut expected = vec![1, 0, 0, 0, 1, 5, 0, 0, 0, 0, 58];
        expected.extend([0; 15]);
        expected.push(7);
        expected.extend([0, 0, 0, 2, b'a', b'b', 0, 0, 0, 0, 0, 0, 0, 1]);
        expected.extend([0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 1]);
        assert_eq!(entry, expected);
    }

    #[test]
    fn unknown_versions_and_kinds_are_rejected_with_specific_errors() {
        assert_eq!(decode_entry(&[2, 0, 0, 0, 0]), Err(RecordError::UnknownEntryVersion(2)));
        let kind = decode_entry(&[1, 0, 0, 0, 1, 99, 0, 0, 0, 0, 0]).unwrap_err();
        assert_eq!(kind, RecordError::UnknownKind(99));
        assert!(kind.to_string().contains("newer broker"));
        let version = decode_entry(&[1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 0]).unwrap_err();
        assert_eq!(version, RecordError::UnknownRecordVersion { kind: "NoOp", version: 1, known: 0 });
    }

    #[test]
    fn lengths_beyond_the_entry_are_rejected_before_allocating() {
        assert!(decode_entry(&[1, 0xff, 0xff, 0xff, 0xff]).is_err());
        let mut body = vec![0; 16];
        body.extend([0xff, 0xff, 0xff, 0xff]);
        let mut entry = vec![1, 0, 0, 0, 1, 5, 0, 0, 0, 0, body.len() as u8];
        entry.extend(body);
        assert!(decode_entry(&entry).is_err());
    }
}
