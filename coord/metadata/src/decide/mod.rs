//! Decisions: pure functions from an image and a command to records and a reply.
//!
//! A decision does not change the image. The controller appends its records to the metadata log and replays
//! them into its own image immediately, but sends the reply only once they are committed. The records of one
//! decision form one log entry, so they apply atomically.

mod brokers;
mod configs;
mod damage;
mod elections;
mod features;
mod internal_topics;
mod log_dirs;
pub mod mirrors;
mod nodes;
mod partitions;
mod producer_ids;
mod reassignments;
mod rebalance;
mod replication;
mod reserved_topics;
mod restore;
mod security;
#[cfg(test)]
mod testing;
mod tiering;
mod tokens;
mod topics;

pub use brokers::{RegisterBroker, create_cluster, register_broker, set_fencing, unregister_broker};
pub use configs::{AlterConfigs, ConfigChange, ConfigEdit, ConfigOp, ConfigRules, alter_configs};
pub use damage::report_replicas;
pub use elections::{ElectionType, elect_leaders};
pub use features::{
    FEATURES, FORMAT_VERSION, FeatureUpdate, SECURITY_VERSION, SupportedFeature, UpgradeType,
    finalized_levels, requires_format_2, update_features,
};
pub use internal_topics::{InternalTopic, grow_internal_topics};
pub use log_dirs::{place_added_replicas, reconcile_directories, set_replica_directory};
pub use nodes::{register_node_directory, unregister_node};
pub use partitions::{
    CreatePartitions, CreatePartitionsReply, MAX_PARTITIONS_PER_REQUEST, create_partitions,
};
pub use producer_ids::{PRODUCER_ID_BLOCK_SIZE, ProducerIdBlock, allocate_producer_ids};
pub use reassignments::{Reassignment, check_standalone_reassignment, reassign_partitions};
pub use rebalance::{Move, cancel_moves, is_settled, placement, racks, replace_replicas, start_moves};
pub use replication::{
    BrokerHeartbeat, BrokerHeartbeatReply, ClusterView, alter_configs_and_partitions, alter_partitions,
    balance_leaders, broker_heartbeat, clear_stale_elr, current_defaults, elect_missing_leaders,
    elect_partition_leader, fence_broker, move_leaders_off_full_disks, reassign_partition, reassignments,
    register_cluster_broker, unfence_broker,
};
pub use reserved_topics::set_audit_retention;
pub use restore::{EPOCH_JUMP, ID_JUMP, begin_restore, check_restorable, restore_metadata};
pub use security::{
    AlterCredential, AlterQuotas, CredentialOutcomes, alter_credentials, alter_quotas, create_acls,
    delete_acls,
};
pub use tiering::{TieringRules, check_clonable, clone_topic, tier_all_topics};
pub use tokens::{TokenChange, alter_token, create_token, remove_expired_tokens};
pub use topics::{
    CreateTopicsOptions, CreateTopicsReply, CreatedTopic, DeleteTopicsReply, DeletedTopic, NewTopic,
    TopicSelector, create_topics, delete_topics,
};

use uuid::Uuid;

use super::record::MetadataRecord;

/// The inputs of a decision besides the image and the command.
pub struct DecideContext<'a> {
    /// Uniformly distributed bits: the operating system's in a broker, a seeded generator's in a simulation.
    pub random: &'a mut dyn FnMut() -> u64,
}

impl DecideContext<'_> {
    /// Generates a random id. As in Kafka, it is never nil, and its text form never starts with a dash, which
    /// command lines would parse as an option.
    pub fn new_id(&mut self) -> Uuid {
        loop {
            let bits = u128::from((self.random)()) << 64 | u128::from((self.random)());
            let id = uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid();
            // The first 6 bits are the first character of base64; 62 is '-'.
            if id.as_bytes()[0] >> 2 != 62 && !id.is_nil() {
                return id;
            }
        }
    }
}

/// The records to commit, and the reply to send afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision<R> {
    /// The change; empty if nothing changes.
    pub records: Vec<MetadataRecord>,
    /// The reply, which is sent once the records are committed and replayed.
    pub reply: R,
}

impl<R> Decision<R> {
    /// A reply without any change.
    pub fn unchanged(reply: R) -> Self {
        Decision { records: Vec::new(), reply }
    }
}
