//! The records of the metadata log.

use std::sync::Arc;

use coord_base::config::ConfigResourceType;
use coord_base::security::quotas::{QuotaEntity, QuotaKey, QuotaValue};
use coord_base::security::{AclBinding, DelegationToken, ScramCredential};
use coord_base::types::{BrokerId, PartitionId};
use protocol::sasl::scram::Mechanism;
use uuid::Uuid;

use super::image::{BrokerRegistration, NodeDirectory};
use super::partition::PartitionImage;

/// One change of the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetadataRecord {
    /// Changes nothing; proves that the log can be written.
    NoOp,
    /// The cluster's identity, the first record of every log.
    Cluster {
        /// The cluster's id; clients see it as 22 characters of base64.
        cluster_id: Uuid,
    },
    /// A broker has started or restarted.
    RegisterBroker(BrokerRegistration),
    /// Permanently removes the registration with `broker_epoch`.
    UnregisterBroker { broker_id: BrokerId, broker_epoch: i64 },
    /// Fences or unfences the registration with `broker_epoch`.
    BrokerFencing { broker_id: BrokerId, broker_epoch: i64, fenced: bool },
    /// A topic was created, with its initial configs and partitions.
    Topic {
        topic_id: Uuid,
        name: Arc<str>,
        /// The topic's config overrides, sorted by name.
        configs: Vec<(String, String)>,
        /// Partitions 0 and up.
        partitions: Vec<Arc<PartitionImage>>,
    },
    /// A topic was deleted with all its partitions and configs.
    RemoveTopic { topic_id: Uuid },
    /// Lists topics that were deleted before a snapshot, or in the source cluster of a restore. Ids of
    /// existing topics are ignored. Requires format version 3.
    DeletedTopics {
        /// Oldest first.
        topic_ids: Vec<Uuid>,
    },
    /// Extends the history of active controllers. A newly active controller adds itself in its first entry; a
    /// snapshot lists the retained history. Requires format version 3.
    Tenures {
        /// Oldest first.
        tenures: Vec<super::lineage::Tenure>,
    },
    /// Partitions were added to a topic.
    Partitions {
        topic_id: Uuid,
        /// The index of the first new partition, which equals the previous partition count.
        first_partition: PartitionId,
        partitions: Vec<Arc<PartitionImage>>,
    },
    /// The state of one partition changed: replicas, in-sync replicas, leader or epochs.
    PartitionChange {
        topic_id: Uuid,
        partition: PartitionId,
        /// The whole new state.
        state: Arc<PartitionImage>,
    },
    /// One config of a topic changed.
    TopicConfig {
        topic_id: Uuid,
        /// The config's name.
        config: String,
        /// The new value; `None` reverts to the default.
        value: Option<String>,
    },
    /// A block of producer ids was allocated to a broker. Snapshots, restores and quorum recoveries only set
    /// `next_producer_id`, and leave the other fields 0.
    ProducerIds {
        /// The broker that gets the block, which ends before `next_producer_id`.
        broker_id: BrokerId,
        /// The epoch of that broker's registration.
        broker_epoch: i64,
        /// The first unallocated id.
        next_producer_id: i64,
    },
    /// Sets the cluster's backup and restore state.
    Backup(super::Backup),
    /// A mirror changed. Requires format version 3.
    Mirror(super::mirror::MirrorRecord),
    /// A feature's finalized level.
    FeatureLevel {
        /// The feature, e.g. `transaction.version`.
        feature: String,
        /// The level; 0 removes the feature.
        level: i16,
    },
    /// Ends a snapshot that covers all records below `next_offset`.
    SnapshotEnd {
        /// The offset that the next record of the log gets.
        next_offset: i64,
    },
    /// One config of a resource other than a topic changed. Topics use `TopicConfig`, which is keyed by topic
    /// id.
    ResourceConfig {
        resource_type: ConfigResourceType,
        /// For a broker, the empty name selects the cluster-wide default.
        resource_name: String,
        /// The config's name.
        config: String,
        /// The new value; `None` reverts to the default.
        value: Option<String>,
    },
    /// Sets a node's data directory and address. A nil directory removes the node.
    NodeDirectory(NodeDirectory),
    /// An entry of an access control list was added or removed.
    AccessControlEntry { entry: AclBinding, is_removed: bool },
    /// A user's SCRAM credential was set or removed.
    ScramCredential {
        user: String,
        mechanism: Mechanism,
        /// `None` removes the credential.
        credential: Option<ScramCredential>,
    },
    /// A delegation token was created, changed or removed.
    DelegationToken { token: DelegationToken, is_removed: bool },
    /// A client quota was set or removed.
    ClientQuota {
        entity: QuotaEntity,
        key: QuotaKey,
        /// The new value; `None` removes it.
        value: Option<QuotaValue>,
    },
}

impl MetadataRecord {
    /// The record's name, for logs and errors.
    pub fn name(&self) -> &'static str {
        Kind::of(self).name()
    }
}

/// Generates [`Kind`] from a table. Each row has the kind's number in the log, which never changes, the
/// record's name, and the newest version of its body.
macro_rules! kinds {
    ($($number:literal $name:ident $newest_version:literal;)*) => {
        /// The kinds of records.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Kind {
            $($name,)*
        }

        impl Kind {
            pub(super) fn of(record: &MetadataRecord) -> Kind {
                match record {
                    $(MetadataRecord::$name { .. } => Kind::$name,)*
                }
            }

            /// `None` for a kind that only a newer release knows.
            pub(super) fn from_number(number: u8) -> Option<Kind> {
                match number {
                    $($number => Some(Kind::$name),)*
                    _ => None,
                }
            }

            /// The kind's number in the log.
            pub(super) fn number(self) -> u8 {
                match self {
                    $(Kind::$name => $number,)*
                }
            }

            /// The kind's name, for logs and errors.
            pub(super) fn name(self) -> &'static str {
                match self {
                    $(Kind::$name => stringify!($name),)*
                }
            }

            /// The newest version of the kind's body.
            pub(super) fn newest_version(self) -> u8 {
                match self {
                    $(Kind::$name => $newest_version,)*
                }
            }
        }
    };
}

kinds! {
    0 NoOp 0;
    1 Cluster 0;
    2 RegisterBroker 3;
    3 UnregisterBroker 0;
    4 BrokerFencing 0;
    5 Topic 4;
    6 RemoveTopic 0;
    7 Partitions 4;
    8 PartitionChange 4;
    9 TopicConfig 0;
    10 ProducerIds 0;
    11 FeatureLevel 0;
    12 SnapshotEnd 0;
    13 ResourceConfig 0;
    14 NodeDirectory 0;
    15 AccessControlEntry 0;
    16 ScramCredential 0;
    17 ClientQuota 0;
    18 DelegationToken 0;
    19 Backup 0;
    20 DeletedTopics 0;
    21 Tenures 0;
    22 Mirror 0;
}
