//! The table of supported APIs: their versions, handlers and required ACLs, and which node handles them.
//!
//! `docs/reference/requests.md` has the same list for users. The maximum versions are those of Kafka 4.4.
//! Clients infer the broker's version from them, so an API is supported completely or not at all. The minimum
//! versions are generally those of Kafka 3.9, because clients older than Kafka 2.1 use the versions that
//! Kafka 4 removed (KIP-896).

use coord::security::{Operation, ResourceType};
use protocol::ApiKey;

use super::call::{ApiSpec, HandledBy, RequiredPermission, boxed};

macro_rules! handler {
    (data_plane::$module:ident) => {
        broker_shard::api::data_plane::$module
    };
    ($subject:ident::$module:ident) => {
        |call| boxed(super::$subject::$module::handle(call))
    };
}

macro_rules! supported_apis {
    ($($(#[doc = $doc:literal])+ $key:ident $min:literal..=$max:literal by $subject:ident::$module:ident on $node:ident needs [$($resource:ident $operation:ident),*] $(, $unstable:ident)?;)*) => {
        /// All supported APIs, sorted by key.
        pub static SUPPORTED_APIS: &[ApiSpec] = &[$(ApiSpec {
            key: ApiKey::$key,
            min_version: $min,
            max_version: $max,
            handled_by: HandledBy::$node,
            permissions: &[$(RequiredPermission { operation: Operation::$operation, resource_type: ResourceType::$resource }),*],
            is_stable: {
                let unstable_flags: &[&str] = &[$(stringify!($unstable))?];
                unstable_flags.is_empty()
            },
            handler: handler!($subject::$module),
        }),*];
    };
}

supported_apis! {
    /// Legacy message sets up to v2, record batches from v3. If the minimum were 3, librdkafka before 2.11
    /// would disable compression.
    Produce 0..=13 by data_plane::produce on Broker needs [Topic Write, TransactionalId Write];
    /// Legacy message sets up to v3, sessions from v7, topic ids from v13.
    Fetch 0..=18 by data_plane::fetch on Broker needs [Topic Read];
    /// Several offsets in v0, maximum timestamp from v7, local log start from v8.
    ListOffsets 0..=11 by data_plane::list_offsets on Broker needs [Topic Describe];
    /// Auto-creates topics. Top-level error from v13.
    Metadata 0..=13 by topics::metadata on Broker needs [Topic Describe, Topic Create, Cluster Create, Cluster Describe];
    /// Topic ids from v10.
    OffsetCommit 0..=10 by data_plane::offset_commit on Broker needs [Group Read, Topic Read];
    /// Several groups from v8.
    OffsetFetch 0..=10 by groups::offset_fetch on Broker needs [Group Describe, Topic Describe];
    /// Several keys from v4. librdkafka infers LZ4 support from the presence of v0.
    FindCoordinator 0..=6 by coordinators::find_coordinator on Broker needs [Group Describe, TransactionalId Describe, Cluster ClusterAction];
    /// Static members from v5.
    JoinGroup 0..=9 by groups::join_group on Broker needs [Group Read];
    /// Classic group protocol.
    Heartbeat 0..=4 by groups::heartbeat on Broker needs [Group Read];
    /// Several members from v3.
    LeaveGroup 0..=5 by groups::leave_group on Broker needs [Group Read];
    /// Classic group protocol.
    SyncGroup 0..=5 by groups::sync_group on Broker needs [Group Read];
    /// Classic groups only.
    DescribeGroups 0..=6 by groups::describe_groups on Broker needs [Group Describe];
    /// Groups of all types.
    ListGroups 0..=5 by groups::list_groups on Broker needs [Cluster Describe, Group Describe];
    /// A v0 handshake is followed by SASL messages without request headers.
    SaslHandshake 0..=1 by security::sasl_handshake on AnyNode needs [];
    /// Unsupported versions also get a response (KIP-511).
    ApiVersions 0..=5 by cluster::api_versions on AnyNode needs [];
    /// Error messages from v1, topic ids from v7.
    CreateTopics 0..=7 by topics::create_topics on ActiveController needs [Cluster Create, Topic Create, Topic DescribeConfigs];
    /// By topic id from v6.
    DeleteTopics 0..=6 by topics::delete_topics on ActiveController needs [Topic Delete, Topic Describe];
    /// Offset -1 deletes everything below the high watermark.
    DeleteRecords 0..=2 by data_plane::delete_records on Broker needs [Topic Delete];
    /// Version 6 (two-phase commit) is not stable in Kafka 4.4.
    InitProducerId 0..=5 by transactions::init_producer_id on Broker needs [TransactionalId Write, Cluster IdempotentWrite, Topic Write];
    /// Lets consumers detect log truncation.
    OffsetForLeaderEpoch 0..=4 by data_plane::offset_for_leader_epoch on Broker needs [Topic Describe];
    /// Sent by clients up to v3, and from v4 by brokers on a transaction's first batch (KIP-890).
    AddPartitionsToTxn 0..=5 by data_plane::add_partitions_to_txn on Broker needs [TransactionalId Write, Topic Write, Cluster ClusterAction];
    /// Used by clients that predate KIP-890.
    AddOffsetsToTxn 0..=4 by transactions::add_offsets_to_txn on Broker needs [TransactionalId Write, Group Read];
    /// Each transaction has its own epoch from v5 (KIP-890).
    EndTxn 0..=5 by data_plane::end_txn on Broker needs [TransactionalId Write];
    /// Ends a hanging transaction.
    WriteTxnMarkers 0..=2 by transactions::write_txn_markers on Broker needs [Cluster Alter, Cluster ClusterAction];
    /// Fences stale group members from v3 (KIP-447).
    TxnOffsetCommit 0..=6 by data_plane::txn_offset_commit on Broker needs [TransactionalId Write, Group Read, Topic Read];
    /// Version 0 of the ACL requests has only literal patterns.
    DescribeAcls 0..=3 by security::describe_acls on Broker needs [Cluster Describe];
    /// Adding an existing binding succeeds.
    CreateAcls 0..=3 by security::create_acls on ActiveController needs [Cluster Alter];
    /// Deletes the bindings that match filters.
    DeleteAcls 0..=3 by security::delete_acls on ActiveController needs [Cluster Alter];
    /// Topics, brokers, groups, loggers and client metrics. DESCRIBE only reveals blocked queues.
    DescribeConfigs 0..=4 by config::describe_configs on AnyNode needs [Topic DescribeConfigs, Topic Describe, Group DescribeConfigs, Group Describe, Cluster DescribeConfigs];
    /// Replaces all configs of a resource; superseded by IncrementalAlterConfigs.
    AlterConfigs 0..=2 by config::alter_configs on ActiveController needs [Topic AlterConfigs, Topic Write, Group AlterConfigs, Group Read, Cluster AlterConfigs, Cluster Alter];
    /// Moves replicas between the directories of this broker (KIP-113).
    AlterReplicaLogDirs 1..=2 by cluster::alter_replica_log_dirs on Broker needs [Cluster Alter];
    /// Top-level error from v3, total and usable bytes from v4, cordoning from v5.
    DescribeLogDirs 0..=5 by cluster::describe_log_dirs on Broker needs [Cluster Describe];
    /// Session lifetime from v1 (KIP-368).
    SaslAuthenticate 0..=2 by security::sasl_authenticate on AnyNode needs [];
    /// Adds partitions to a topic.
    CreatePartitions 0..=3 by topics::create_partitions on ActiveController needs [Topic Alter];
    /// For other owners from v3 (KIP-373).
    CreateDelegationToken 0..=3 by security::create_delegation_token on ActiveController needs [User CreateTokens];
    /// Allowed for the token's owner, requester and renewers.
    RenewDelegationToken 0..=2 by security::renew_delegation_token on ActiveController needs [];
    /// Allowed for the token's owner, requester and renewers.
    ExpireDelegationToken 0..=2 by security::expire_delegation_token on ActiveController needs [];
    /// Only the tokens of other users require a permission.
    DescribeDelegationToken 0..=3 by security::describe_delegation_token on Broker needs [DelegationToken Describe, User DescribeTokens];
    /// Deletes empty groups.
    DeleteGroups 0..=3 by groups::delete_groups on Broker needs [Group Delete];
    /// Preferred or unclean election.
    ElectLeaders 0..=2 by topics::elect_leaders on ActiveController needs [Cluster Alter];
    /// Changes some configs of a resource.
    IncrementalAlterConfigs 0..=1 by config::incremental_alter_configs on ActiveController needs [Topic AlterConfigs, Topic Write, Group AlterConfigs, Group Read, Cluster AlterConfigs, Cluster Alter];
    /// Can forbid changes of the replication factor from v1 (KIP-860).
    AlterPartitionReassignments 0..=1 by topics::alter_partition_reassignments on ActiveController needs [Cluster Alter];
    /// Lists the reassignments in progress.
    ListPartitionReassignments 0..=0 by topics::list_partition_reassignments on ActiveController needs [Cluster Describe];
    /// KIP-496.
    OffsetDelete 0..=0 by groups::offset_delete on Broker needs [Group Delete, Topic Read];
    /// Quotas of users, client ids and IP addresses.
    DescribeClientQuotas 0..=1 by security::describe_client_quotas on Broker needs [Cluster DescribeConfigs];
    /// Sets and removes quotas.
    AlterClientQuotas 0..=1 by security::alter_client_quotas on ActiveController needs [Cluster AlterConfigs];
    /// Lists SCRAM users, without their keys.
    DescribeUserScramCredentials 0..=0 by security::describe_user_scram_credentials on Broker needs [Cluster Describe];
    /// Clients send salted passwords.
    AlterUserScramCredentials 0..=0 by security::alter_user_scram_credentials on ActiveController needs [Cluster Alter];
    /// Voters and observers of the metadata log.
    DescribeQuorum 0..=2 by cluster::describe_quorum on ActiveController needs [Cluster Describe];
    /// Applies all updates atomically.
    UpdateFeatures 0..=2 by cluster::update_features on ActiveController needs [Cluster Alter];
    /// Admin clients fall back to Metadata without it.
    DescribeCluster 0..=2 by cluster::describe_cluster on AnyNode needs [Cluster Describe];
    /// Idempotent producers and their open transactions.
    DescribeProducers 0..=0 by data_plane::describe_producers on Broker needs [Topic Read];
    /// Removes the registration of a decommissioned broker.
    UnregisterBroker 0..=0 by cluster::unregister_broker on ActiveController needs [Cluster Alter];
    /// The coordinator's state of transactional ids.
    DescribeTransactions 0..=0 by transactions::describe_transactions on Broker needs [TransactionalId Describe, Topic Describe];
    /// Filters by duration from v1, by pattern from v2.
    ListTransactions 0..=2 by transactions::list_transactions on Broker needs [TransactionalId Describe];
    /// KIP-848. librdkafka requires v1.
    ConsumerGroupHeartbeat 0..=1 by groups::consumer_group_heartbeat on Broker needs [Group Read, Topic Describe];
    /// KIP-848 groups; classic groups use DescribeGroups.
    ConsumerGroupDescribe 0..=1 by groups::consumer_group_describe on Broker needs [Group Describe, Topic Describe];
    /// KIP-714. Both telemetry APIs are advertised only with `client_metrics_enable` and at least one
    /// subscription.
    GetTelemetrySubscriptions 0..=0 by telemetry::get_telemetry_subscriptions on Broker needs [];
    /// Gauges and sums in OpenTelemetry's format.
    PushTelemetry 0..=0 by telemetry::push_telemetry on Broker needs [];
    /// Only client metrics subscriptions in v0.
    ListConfigResources 0..=1 by config::list_config_resources on Broker needs [Cluster DescribeConfigs];
    /// Admin clients fall back to Metadata without it.
    DescribeTopicPartitions 0..=0 by topics::describe_topic_partitions on Broker needs [Topic Describe];
    /// KIP-932. Version 0 of the share APIs with keys 76 to 79 was Kafka 4.0's early access.
    ShareGroupHeartbeat 1..=1 by share::share_group_heartbeat on Broker needs [Group Read, Topic Describe];
    /// Members and their assignments.
    ShareGroupDescribe 1..=1 by share::share_group_describe on Broker needs [Group Describe, Topic Describe];
    /// Acquire modes and renewals from v2.
    ShareFetch 1..=2 by data_plane::share_fetch on Broker needs [Group Read, Topic Read];
    /// Renewals from v2.
    ShareAcknowledge 1..=2 by data_plane::share_acknowledge on Broker needs [Group Read, Topic Read];
    /// Promotes an observer to a voter.
    AddRaftVoter 0..=1 by cluster::add_raft_voter on ActiveController needs [Cluster Alter];
    /// Removes a voter.
    RemoveRaftVoter 0..=0 by cluster::remove_raft_voter on ActiveController needs [Cluster Alter];
    /// KIP-1071.
    StreamsGroupHeartbeat 0..=1 by groups::streams_group_heartbeat on Broker needs [Group Read, Topic Describe, Topic Create, Cluster Create];
    /// Members, tasks and topology.
    StreamsGroupDescribe 0..=1 by groups::streams_group_describe on Broker needs [Group Describe, Topic Describe];
    /// Includes the lag from v1.
    DescribeShareGroupOffsets 0..=1 by share::describe_share_group_offsets on Broker needs [Group Describe, Topic Describe];
    /// Requires an empty group.
    AlterShareGroupOffsets 0..=0 by share::alter_share_group_offsets on Broker needs [Group Read, Topic Read];
    /// Deletes the offsets of whole topics.
    DeleteShareGroupOffsets 0..=0 by share::delete_share_group_offsets on Broker needs [Group Delete, Topic Read];
    /// Rejected, as by Kafka without a plugin.
    StreamsGroupTopologyDescriptionUpdate 0..=0 by groups::streams_group_topology_description_update on Broker needs [Group Read];
    /// Removes the registration of a controller that is no longer a voter.
    UnregisterController 0..=0 by cluster::unregister_controller on ActiveController needs [Cluster Alter];
    /// Used by `brokerctl migrate`. This and all following APIs do not exist in Kafka.
    CopyRecords 0..=0 by data_plane::copy_records on Broker needs [Cluster ClusterAction];
    /// Used by `brokerctl log` and `brokerctl cluster`.
    DescribeLogDamage 0..=0 by repair::describe_log_damage on Broker needs [Cluster Describe];
    /// Verifies one segment or chunk per request.
    VerifyLog 0..=0 by repair::verify_log on Broker needs [Cluster Alter];
    /// Must be sent to the leader.
    AcceptLogLoss 0..=0 by repair::accept_log_loss on Broker needs [Cluster Alter];
    /// Fills missing offsets of a tiered log from chunks that its manifest does not list.
    RebuildLog 0..=0 by repair::rebuild_log on Broker needs [Cluster Alter];
    /// Lists the restore points in the bucket.
    ListRestorePoints 0..=0 by remote::list_restore_points on Broker needs [Cluster Describe];
    /// Starts a restore, or reports its progress.
    RestoreCluster 0..=1 by remote::restore_cluster on ActiveController needs [Cluster Alter];
    /// Used by `brokerctl topic clone`.
    CloneTopic 0..=0 by remote::clone_topic on ActiveController needs [Topic Read, Topic DescribeConfigs, Topic Create, Cluster Create, Topic Write];
    /// The sizes of tiered logs in the bucket.
    DescribeTieredLogs 0..=0 by remote::describe_tiered_logs on Broker needs [Cluster Describe];
    /// Reads the objects of a restore point.
    VerifyRestorePoint 0..=0 by remote::verify_restore_point on Broker needs [Cluster Alter];
    /// Used by `brokerctl topic restore`.
    RestoreTopic 0..=0 by remote::restore_topic on ActiveController needs [Cluster Alter];
    /// Makes this cluster the owner of its backup again.
    ReclaimBackup 0..=0 by remote::reclaim_backup on ActiveController needs [Cluster Alter];
    /// Lists the objects in the bucket that the cluster does not reference.
    ListQuarantine 0..=0 by remote::list_quarantine on Broker needs [Cluster Describe];
    /// Reads the log of the schema registry.
    SchemaLog 0..=0 by schemas::schema_log on Broker needs [Cluster Alter];
    /// Carries a request to the schema registry.
    SchemaRegistry 0..=0 by schemas::schema_registry on Broker needs [Topic Describe, Topic Write, Topic Delete, Topic AlterConfigs, Cluster AlterConfigs];
    /// Used by `brokerctl connection list` and the console.
    DescribeConnections 0..=0 by cluster::describe_connections on Broker needs [Cluster Describe, Topic Describe];
    /// Used by `brokerctl mirror`, and by another cluster to fence this one.
    AlterMirror 0..=0 by mirrors::alter_mirror on ActiveController needs [Cluster Alter, Cluster ClusterAction];
    /// The state, lag and problems of mirrors.
    DescribeMirrors 0..=0 by mirrors::describe_mirrors on ActiveController needs [Cluster Describe];
    /// Used by the mirrors of other clusters. It omits the topics and groups that the client may not access.
    TakeCut 0..=0 by mirrors::take_cut on ActiveController needs [Cluster Describe, Topic Read, Group Describe];
}

/// Looks up a supported API by key.
pub fn find(api_key: i16) -> Option<&'static ApiSpec> {
    let index = SUPPORTED_APIS.binary_search_by(|api| (api.key as i16).cmp(&api_key)).ok()?;
    Some(&SUPPORTED_APIS[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_has_no_internal_kraft_api() {
        assert!(SUPPORTED_APIS.windows(2).all(|pair| (pair[0].key as i16) < (pair[1].key as i16)));
        let internal = [52, 53, 54, 56, 58, 59, 62, 63, 67, 70, 73, 82];
        for api in SUPPORTED_APIS {
            assert!(api.min_version <= api.max_version);
            assert!(!internal.contains(&(api.key as i16)), "{}", api.key.name());
        }
    }

    #[test]
    fn versions_that_old_clients_test_for_are_in_range() {
        for (key, version) in
            [(ApiKey::FindCoordinator, 0), (ApiKey::InitProducerId, 0), (ApiKey::Metadata, 0)]
        {
            let api = find(key as i16).unwrap();
            assert!((api.min_version..=api.max_version).contains(&version), "{}", key.name());
        }
    }
}
