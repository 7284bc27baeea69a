//! Tests of authentication and authorization. Each request succeeds with exactly the permissions that the API
//! table lists, and fails without any one of them.

use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use broker_server::api::RequiredPermission;
use broker_server::api::authorize::authorization_error;
use broker_server::api::table::SUPPORTED_APIS;
use brokerctl::client::{Client as Operator, ClientError, Connector};
use client_security::ClientSecurity;
use client_security::settings::Credentials;
use coord::security::{
    AclBinding, Operation, PatternType, Permission, ResourceType, ScramCredential, UserLine,
};
use protocol::messages::*;
use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism, to_base64};
use protocol::wire::Few;
use protocol::{ApiKey, ErrorCode};

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::http;
use crate::harness::{DEADLINE, RunningBroker, wait_until};

const PASSWORD: &str = "a password";

/// Starts a broker with an anonymous PLAINTEXT listener and a SASL listener. Also returns a client of the
/// super user `admin`.
fn start() -> (RunningBroker, Operator) {
    start_with(&[])
}

/// Like `start`, with extra flags.
pub(crate) fn start_with(flags: &[&str]) -> (RunningBroker, Operator) {
    start_using(|dir, settings| RunningBroker::start_in(dir, &[settings, flags].concat()))
}

/// Sets up the secured broker's directory and flags, and passes them to `launch`.
fn start_using(
    launch: impl FnOnce(tempfile::TempDir, &[&str]) -> RunningBroker,
) -> (RunningBroker, Operator) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    let mechanism = Mechanism::Sha256;
    let keys = mechanism.keys(&mechanism.salt_password(PASSWORD, b"salt", ITERATIONS_MIN));
    let credential = ScramCredential { salt: b"salt".to_vec(), iterations: ITERATIONS_MIN, keys };
    let users = dir.path().join("users");
    let admin = UserLine { user: "admin".into(), mechanism, credential };
    std::fs::write(&users, format!("# the first\n{admin}\n")).expect("written");
    let key = dir.path().join("token-key");
    std::fs::write(&key, "a key that nobody can guess\n").expect("written");
    let key = format!("delegation_token_secret_key_file={}", key.display());
    let users = format!("bootstrap_users_file={}", users.display());
    let settings = [
        "--set",
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "--set",
        "super.users=User:admin",
        "--set",
        "sasl_plain_without_tls=true",
        "--set",
        "auto.create.topics.enable=false",
        "--set",
        &users,
        "--set",
        &key,
    ];
    let broker = launch(dir, &settings);
    let operator = log_in(&broker, "SCRAM-SHA-256", PASSWORD);
    (broker, operator)
}

fn log_in(broker: &RunningBroker, mechanism: &'static str, password: &str) -> Operator {
    let (user, password) = ("admin".to_owned(), password.to_owned());
    connect(broker, Credentials { mechanism, user, password, is_token: false, ..Credentials::default() })
}

pub(crate) fn sasl_address(broker: &RunningBroker) -> SocketAddr {
    let ready = std::fs::read_to_string(&broker.ready_file).expect("readable");
    let ready: serde_json::Value = serde_json::from_str(&ready).expect("JSON");
    ready["listeners"][1]["address"].as_str().expect("text").parse().expect("an address")
}

fn connect(broker: &RunningBroker, credentials: Credentials) -> Operator {
    let address = sasl_address(broker);
    let security = ClientSecurity { tls: None, credentials: Some(credentials) };
    let connector = Connector::new(security).expect("nothing to read");
    Operator::new(vec![address.to_string()], DEADLINE).with_connector(connector)
}

/// An ACL that grants the permission to `User:ANONYMOUS`.
pub(crate) fn anonymous_acl((resource_type, operation, name): &NamedPermission) -> AclBinding {
    AclBinding {
        resource_type: *resource_type,
        resource_name: (*name).to_owned(),
        pattern_type: PatternType::Literal,
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation: *operation,
        permission: Permission::Allow,
    }
}

/// Creates the topic `t` as the anonymous user, under a temporary ACL.
pub(crate) fn create_topic(broker: &RunningBroker, operator: &mut Operator) {
    let acls = [anonymous_acl(&(ResourceType::Cluster, Operation::Create, "kafka-cluster"))];
    operator.add_acls(&acls).expect("added");
    let topic = create_topics::CreatableTopic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = create_topics::CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    Client::new(broker).call(&request, 5, |response| assert_eq!(response.topics[0].error_code, 0));
    operator.remove_acls(&acls).expect("removed");
}

type NamedPermission = (ResourceType, Operation, &'static str);

/// A request and the permissions that it requires. `send` returns the `Debug` text of the response, with all
/// its error codes.
struct Case {
    key: ApiKey,
    needs: Vec<NamedPermission>,
    send: fn(&mut Client) -> String,
}

macro_rules! cases {
    ($($key:ident $version:literal [$($resource:ident $operation:ident $name:literal),*] $request:expr;)*) => {
        vec![$(Case {
            key: ApiKey::$key,
            needs: vec![$((ResourceType::$resource, Operation::$operation, $name)),*],
            send: |client| client.call(&$request, $version, |response| format!("{response:?}")),
        }),*]
    };
}

/// Requests without a case: those that filter unauthorized resources instead of returning errors, and token
/// requests, which require an authenticated user.
const EXCLUDED_APIS: [ApiKey; 6] = [
    ApiKey::ListGroups,
    ApiKey::ListTransactions,
    ApiKey::DescribeCluster,
    ApiKey::CreateDelegationToken,
    ApiKey::DescribeDelegationToken,
    // See `entry_points::routes`.
    ApiKey::SchemaRegistry,
];

fn cases() -> Vec<Case> {
    cases! {
        Produce 9 [Topic Write "t"] produce::ProduceRequest {
            acks: 1,
            timeout_ms: 1000,
            topic_data: Few::one(produce::TopicProduceData {
                name: "t".into(),
                partition_data: Few::one(Default::default()),
                ..Default::default()
            }),
            ..Default::default()
        };
        Produce 9 [TransactionalId Write "x", Topic Write "t"] produce::ProduceRequest {
            transactional_id: Some("x".into()),
            acks: 1,
            timeout_ms: 1000,
            topic_data: Few::one(produce::TopicProduceData {
                name: "t".into(),
                partition_data: Few::one(Default::default()),
                ..Default::default()
            }),
            ..Default::default()
        };
        Fetch 12 [Topic Read "t"] fetch::FetchRequest {
            topics: Few::one(fetch::FetchTopic {
                topic: "t".into(),
                partitions: Few::one(Default::default()),
                ..Default::default()
            }),
            ..Default::default()
        };
        ListOffsets 7 [Topic Describe "t"] list_offsets::ListOffsetsRequest {
            replica_id: -1,
            topics: vec![list_offsets::ListOffsetsTopic {
                name: "t".into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        Metadata 9 [Topic Describe "t"] metadata::MetadataRequest {
            topics: Some(vec![metadata::MetadataRequestTopic { name: Some("t".into()), ..Default::default() }]),
            ..Default::default()
        };
        OffsetCommit 8 [Group Read "g", Topic Read "t"] offset_commit::OffsetCommitRequest {
            group_id: "g".into(),
            topics: vec![offset_commit::OffsetCommitRequestTopic {
                name: "t".into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        OffsetFetch 8 [Group Describe "g", Topic Describe "t"] offset_fetch::OffsetFetchRequest {
            groups: vec![offset_fetch::OffsetFetchRequestGroup {
                group_id: "g".into(),
                topics: Some(vec![offset_fetch::OffsetFetchRequestTopics {
                    name: "t".into(),
                    partition_indexes: vec![0],
                    ..Default::default()
                }]),
                ..Default::default()
            }],
            ..Default::default()
        };
        FindCoordinator 4 [Group Describe "g"] find_coordinator::FindCoordinatorRequest {
            coordinator_keys: vec!["g".into()],
            ..Default::default()
        };
        FindCoordinator 4 [TransactionalId Describe "x"] find_coordinator::FindCoordinatorRequest {
            key_type: 1,
            coordinator_keys: vec!["x".into()],
            ..Default::default()
        };
        JoinGroup 7 [Group Read "g"] join_group::JoinGroupRequest { group_id: "g".into(), ..Default::default() };
        SyncGroup 4 [Group Read "g"] sync_group::SyncGroupRequest { group_id: "g".into(), ..Default::default() };
        Heartbeat 4 [Group Read "g"] heartbeat::HeartbeatRequest { group_id: "g".into(), ..Default::default() };
        LeaveGroup 4 [Group Read "g"] leave_group::LeaveGroupRequest { group_id: "g".into(), ..Default::default() };
        DescribeGroups 5 [Group Describe "g"] describe_groups::DescribeGroupsRequest {
            groups: vec!["g".into()],
            ..Default::default()
        };
        CreateTopics 7 [Topic Create "new", Topic DescribeConfigs "new"] create_topics::CreateTopicsRequest {
            topics: vec![create_topics::CreatableTopic {
                name: "new".into(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }],
            validate_only: true,
            ..Default::default()
        };
        CreateTopics 5 [Cluster Create "kafka-cluster", Topic DescribeConfigs "new"] create_topics::CreateTopicsRequest {
            topics: vec![create_topics::CreatableTopic {
                name: "new".into(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }],
            validate_only: true,
            ..Default::default()
        };
        DeleteTopics 5 [Topic Delete "gone"] delete_topics::DeleteTopicsRequest {
            topic_names: vec!["gone".into()],
            ..Default::default()
        };
        DeleteRecords 2 [Topic Delete "t"] delete_records::DeleteRecordsRequest {
            topics: vec![delete_records::DeleteRecordsTopic {
                name: "t".into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        InitProducerId 4 [TransactionalId Write "x"] init_producer_id::InitProducerIdRequest {
            transactional_id: Some("x".into()),
            transaction_timeout_ms: 1000,
            ..Default::default()
        };
        InitProducerId 4 [Cluster IdempotentWrite "kafka-cluster"] init_producer_id::InitProducerIdRequest {
            transactional_id: None,
            ..Default::default()
        };
        OffsetForLeaderEpoch 4 [Topic Describe "t"] offset_for_leader_epoch::OffsetForLeaderEpochRequest {
            topics: vec![offset_for_leader_epoch::OffsetForLeaderTopic {
                topic: "t".into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        AddPartitionsToTxn 3 [TransactionalId Write "x", Topic Write "t"] add_partitions_to_txn::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: "x".into(),
            v3_and_below_topics: vec![add_partitions_to_txn::AddPartitionsToTxnTopic {
                name: "t".into(),
                partitions: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        };
        AddPartitionsToTxn 4 [Cluster ClusterAction "kafka-cluster"] add_partitions_to_txn::AddPartitionsToTxnRequest::default();
        AddOffsetsToTxn 3 [TransactionalId Write "x", Group Read "g"] add_offsets_to_txn::AddOffsetsToTxnRequest {
            transactional_id: "x".into(),
            group_id: "g".into(),
            ..Default::default()
        };
        EndTxn 3 [TransactionalId Write "x"] end_txn::EndTxnRequest { transactional_id: "x".into(), ..Default::default() };
        WriteTxnMarkers 1 [Cluster Alter "kafka-cluster"] write_txn_markers::WriteTxnMarkersRequest {
            markers: vec![write_txn_markers::WritableTxnMarker {
                topics: vec![write_txn_markers::WritableTxnMarkerTopic {
                    name: "none".into(),
                    partition_indexes: vec![0],
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        TxnOffsetCommit 3 [TransactionalId Write "x", Group Read "g", Topic Read "t"] txn_offset_commit::TxnOffsetCommitRequest {
            transactional_id: "x".into(),
            group_id: "g".into(),
            topics: vec![txn_offset_commit::TxnOffsetCommitRequestTopic {
                name: "t".into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        DescribeAcls 3 [Cluster Describe "kafka-cluster"] describe_acls::DescribeAclsRequest {
            resource_type_filter: 1,
            pattern_type_filter: 1,
            operation: 1,
            permission_type: 1,
            ..Default::default()
        };
        CreateAcls 3 [Cluster Alter "kafka-cluster"] create_acls::CreateAclsRequest {
            creations: vec![Default::default()],
            ..Default::default()
        };
        DeleteAcls 3 [Cluster Alter "kafka-cluster"] delete_acls::DeleteAclsRequest {
            filters: vec![Default::default()],
            ..Default::default()
        };
        DescribeConfigs 4 [Topic DescribeConfigs "t", Group DescribeConfigs "g", Cluster DescribeConfigs "kafka-cluster"] describe_configs::DescribeConfigsRequest {
            resources: [(2, "t"), (32, "g"), (4, "1")]
                .map(|(resource_type, name)| describe_configs::DescribeConfigsResource {
                    resource_type,
                    resource_name: name.into(),
                    configuration_keys: None,
                    ..Default::default()
                })
                .into(),
            ..Default::default()
        };
        AlterConfigs 2 [Topic AlterConfigs "t", Group AlterConfigs "g", Cluster AlterConfigs "kafka-cluster"] alter_configs::AlterConfigsRequest {
            resources: [(2, "t"), (32, "g"), (4, "1")]
                .map(|(resource_type, name)| alter_configs::AlterConfigsResource {
                    resource_type,
                    resource_name: name.into(),
                    ..Default::default()
                })
                .into(),
            validate_only: true,
            ..Default::default()
        };
        IncrementalAlterConfigs 1 [Topic AlterConfigs "t", Group AlterConfigs "g", Cluster AlterConfigs "kafka-cluster"] incremental_alter_configs::IncrementalAlterConfigsRequest {
            resources: [(2, "t"), (32, "g"), (4, "1")]
                .map(|(resource_type, name)| incremental_alter_configs::AlterConfigsResource {
                    resource_type,
                    resource_name: name.into(),
                    ..Default::default()
                })
                .into(),
            validate_only: true,
            ..Default::default()
        };
        AlterReplicaLogDirs 2 [Cluster Alter "kafka-cluster"] alter_replica_log_dirs::AlterReplicaLogDirsRequest {
            dirs: vec![alter_replica_log_dirs::AlterReplicaLogDir {
                path: "/elsewhere".into(),
                topics: vec![alter_replica_log_dirs::AlterReplicaLogDirTopic {
                    name: "t".into(),
                    partitions: vec![0],
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        DescribeLogDirs 4 [Cluster Describe "kafka-cluster"] describe_log_dirs::DescribeLogDirsRequest::default();
        CreatePartitions 3 [Topic Alter "t"] create_partitions::CreatePartitionsRequest {
            topics: vec![create_partitions::CreatePartitionsTopic {
                name: "t".into(),
                count: 9,
                assignments: None,
                ..Default::default()
            }],
            validate_only: true,
            ..Default::default()
        };
        DeleteGroups 2 [Group Delete "g"] delete_groups::DeleteGroupsRequest {
            groups_names: vec!["g".into()],
            ..Default::default()
        };
        ElectLeaders 2 [Cluster Alter "kafka-cluster"] elect_leaders::ElectLeadersRequest::default();
        AlterPartitionReassignments 0 [Cluster Alter "kafka-cluster"] alter_partition_reassignments::AlterPartitionReassignmentsRequest::default();
        ListPartitionReassignments 0 [Cluster Describe "kafka-cluster"] list_partition_reassignments::ListPartitionReassignmentsRequest::default();
        OffsetDelete 0 [Group Delete "g", Topic Read "t"] offset_delete::OffsetDeleteRequest {
            group_id: "g".into(),
            topics: vec![offset_delete::OffsetDeleteRequestTopic {
                name: "t".into(),
                partitions: vec![Default::default()],
            }],
        };
        DescribeClientQuotas 1 [Cluster DescribeConfigs "kafka-cluster"] describe_client_quotas::DescribeClientQuotasRequest::default();
        AlterClientQuotas 1 [Cluster AlterConfigs "kafka-cluster"] alter_client_quotas::AlterClientQuotasRequest {
            entries: vec![Default::default()],
            validate_only: true,
            ..Default::default()
        };
        DescribeUserScramCredentials 0 [Cluster Describe "kafka-cluster"] describe_user_scram_credentials::DescribeUserScramCredentialsRequest::default();
        AlterUserScramCredentials 0 [Cluster Alter "kafka-cluster"] alter_user_scram_credentials::AlterUserScramCredentialsRequest {
            deletions: vec![alter_user_scram_credentials::ScramCredentialDeletion {
                name: "nobody".into(),
                mechanism: 1,
                ..Default::default()
            }],
            ..Default::default()
        };
        DescribeQuorum 2 [Cluster Describe "kafka-cluster"] describe_quorum::DescribeQuorumRequest::default();
        UpdateFeatures 1 [Cluster Alter "kafka-cluster"] update_features::UpdateFeaturesRequest::default();
        DescribeProducers 0 [Topic Read "t"] describe_producers::DescribeProducersRequest {
            topics: vec![describe_producers::TopicRequest {
                name: "t".into(),
                partition_indexes: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        };
        UnregisterBroker 0 [Cluster Alter "kafka-cluster"] unregister_broker::UnregisterBrokerRequest { broker_id: 99, ..Default::default() };
        UnregisterController 0 [Cluster Alter "kafka-cluster"] unregister_controller::UnregisterControllerRequest { controller_id: 99, ..Default::default() };
        DescribeTransactions 0 [TransactionalId Describe "x"] describe_transactions::DescribeTransactionsRequest {
            transactional_ids: vec!["x".into()],
            ..Default::default()
        };
        ConsumerGroupHeartbeat 1 [Group Read "g", Topic Describe "t"] consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_epoch: 5,
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        StreamsGroupHeartbeat 1 [Group Read "g", Topic Describe "t"] StreamsGroupHeartbeatRequest {
            member_epoch: 5,
            ..crate::streams_groups::join_request("m", &[])
        };
        StreamsGroupDescribe 1 [Group Describe "g"] StreamsGroupDescribeRequest {
            group_ids: vec!["g".into()],
            ..Default::default()
        };
        DescribeShareGroupOffsets 1 [Group Describe "g"] DescribeShareGroupOffsetsRequest {
            groups: vec![describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup { group_id: "g".into(), ..Default::default() }],
            ..Default::default()
        };
        AlterShareGroupOffsets 0 [Group Read "g"] AlterShareGroupOffsetsRequest { group_id: "g".into(), ..Default::default() };
        DeleteShareGroupOffsets 0 [Group Delete "g"] DeleteShareGroupOffsetsRequest { group_id: "g".into(), ..Default::default() };
        StreamsGroupTopologyDescriptionUpdate 0 [Group Read "g"] StreamsGroupTopologyDescriptionUpdateRequest {
            group_id: "g".into(),
            ..Default::default()
        };
        ConsumerGroupDescribe 0 [Group Describe "g"] consumer_group_describe::ConsumerGroupDescribeRequest {
            group_ids: vec!["g".into()],
            ..Default::default()
        };
        ListConfigResources 1 [Cluster DescribeConfigs "kafka-cluster"] list_config_resources::ListConfigResourcesRequest::default();
        DescribeTopicPartitions 0 [Topic Describe "t"] describe_topic_partitions::DescribeTopicPartitionsRequest {
            topics: vec![describe_topic_partitions::TopicRequest { name: "t".into(), ..Default::default() }],
            ..Default::default()
        };
        ShareGroupHeartbeat 1 [Group Read "g", Topic Describe "t"] share_group_heartbeat::ShareGroupHeartbeatRequest {
            group_id: "g".into(),
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        ShareGroupDescribe 1 [Group Describe "g"] ShareGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
        ShareFetch 2 [Group Read "g"] ShareFetchRequest { group_id: Some("g".into()), ..Default::default() };
        ShareAcknowledge 2 [Group Read "g"] ShareAcknowledgeRequest { group_id: Some("g".into()), ..Default::default() };
        AddRaftVoter 0 [Cluster Alter "kafka-cluster"] add_raft_voter::AddRaftVoterRequest {
            cluster_id: Some("another".into()),
            ..Default::default()
        };
        RemoveRaftVoter 0 [Cluster Alter "kafka-cluster"] remove_raft_voter::RemoveRaftVoterRequest {
            cluster_id: Some("another".into()),
            ..Default::default()
        };
        CopyRecords 0 [Cluster ClusterAction "kafka-cluster"] copy_records::CopyRecordsRequest {
            topics: vec![copy_records::CopyTopic {
                name: "t".into(),
                partitions: vec![copy_records::CopyPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        DescribeLogDamage 0 [Cluster Describe "kafka-cluster"] describe_log_damage::DescribeLogDamageRequest::default();
        VerifyLog 0 [Cluster Alter "kafka-cluster"] verify_log::VerifyLogRequest { topic: "t".into(), ..Default::default() };
        AcceptLogLoss 0 [Cluster Alter "kafka-cluster"] accept_log_loss::AcceptLogLossRequest { topic: "t".into(), ..Default::default() };
        ListRestorePoints 0 [Cluster Describe "kafka-cluster"] list_restore_points::ListRestorePointsRequest::default();
        RestoreCluster 0 [Cluster Alter "kafka-cluster"] restore_cluster::RestoreClusterRequest::default();
        DescribeTieredLogs 0 [Cluster Describe "kafka-cluster"] describe_tiered_logs::DescribeTieredLogsRequest::default();
        RebuildLog 0 [Cluster Alter "kafka-cluster"] rebuild_log::RebuildLogRequest { topic: "t".into(), ..Default::default() };
        VerifyRestorePoint 0 [Cluster Alter "kafka-cluster"] verify_restore_point::VerifyRestorePointRequest::default();
        RestoreTopic 0 [Cluster Alter "kafka-cluster"] restore_topic::RestoreTopicRequest::default();
        ReclaimBackup 0 [Cluster Alter "kafka-cluster"] reclaim_backup::ReclaimBackupRequest::default();
        ListQuarantine 0 [Cluster Describe "kafka-cluster"] list_quarantine::ListQuarantineRequest::default();
        DescribeConnections 0 [Cluster Describe "kafka-cluster", Topic Describe "t"] DescribeConnectionsRequest {
            topic: Some("t".into()),
            ..Default::default()
        };
        AlterMirror 0 [Cluster Alter "kafka-cluster", Cluster ClusterAction "kafka-cluster"] AlterMirrorRequest::default();
        DescribeMirrors 0 [Cluster Describe "kafka-cluster"] DescribeMirrorsRequest::default();
        TakeCut 0 [Cluster Describe "kafka-cluster"] TakeCutRequest::default();
        SchemaLog 0 [Cluster Alter "kafka-cluster"] schema_log::SchemaLogRequest::default();
        CloneTopic 0 [Topic Read "t", Topic DescribeConfigs "t", Topic Create "copy", Topic Write "copy"] clone_topic::CloneTopicRequest {
            source: "t".into(),
            name: "copy".into(),
            ..Default::default()
        };
    }
}

/// Extracts the authorization error codes from the `Debug` text of a response.
fn authorization_errors(response: &str) -> Vec<i16> {
    let codes = response.split("error_code: ").skip(1).filter_map(|rest| {
        let end = rest.find(|character: char| !character.is_ascii_digit() && character != '-')?;
        rest[..end].parse().ok()
    });
    let authorization_codes =
        ResourceType::ALL.iter().map(|kind| authorization_error(*kind).code()).collect::<Vec<_>>();
    codes.filter(|code| authorization_codes.contains(code)).collect()
}

#[test]
fn each_request_succeeds_with_its_permissions_and_fails_without_any_one_of_them() {
    let (broker, operator) = start();
    check_each_request(broker, operator);
}

#[test]
fn each_request_needs_the_same_permissions_with_a_controller_only_node() {
    let cluster = RunningCluster::start_controllers(1, &["journal_file_bytes=4MiB"]);
    let (broker, mut operator) = start_using(|dir, flags| {
        let settings: Vec<&str> = flags.iter().copied().filter(|flag| *flag != "--set").collect();
        cluster.join_in(dir, 2, &settings)
    });
    // The bootstrap users are created shortly after the broker registers.
    wait_until(|| operator.scram_users().is_ok());
    check_each_request(broker, operator);
}

fn check_each_request(broker: RunningBroker, mut operator: Operator) {
    create_topic(&broker, &mut operator);
    let cases = cases();
    for served in SUPPORTED_APIS
        .iter()
        .filter(|served| !served.permissions.is_empty() && !EXCLUDED_APIS.contains(&served.key))
    {
        assert!(cases.iter().any(|case| case.key == served.key), "{} has no test case", served.key.name());
    }
    let mut client = Client::new(&broker);
    for case in &cases {
        let name = case.key.name();
        let row = SUPPORTED_APIS.iter().find(|served| served.key == case.key).expect("served");
        for (resource_type, operation, _) in &case.needs {
            let permission = RequiredPermission { operation: *operation, resource_type: *resource_type };
            assert!(row.permissions.contains(&permission), "the row of {name} lacks {permission:?}");
        }
        let entries: Vec<AclBinding> = case.needs.iter().map(anonymous_acl).collect();
        operator.add_acls(&entries).expect("added");
        let response = (case.send)(&mut client);
        assert!(authorization_errors(&response).is_empty(), "{name} with all its permissions: {response}");
        for (index, missing) in entries.iter().enumerate() {
            operator.remove_acls(std::slice::from_ref(missing)).expect("removed");
            let response = (case.send)(&mut client);
            // A missing CREATE permission on the cluster is reported as a topic authorization error.
            let expected = match (missing.resource_type, missing.operation) {
                (ResourceType::Cluster, Operation::Create) => ErrorCode::TOPIC_AUTHORIZATION_FAILED.code(),
                (resource_type, _) => authorization_error(resource_type).code(),
            };
            assert!(
                authorization_errors(&response).contains(&expected),
                "{name} without {:?}: {response}",
                case.needs[index]
            );
            operator.add_acls(std::slice::from_ref(missing)).expect("added");
        }
        operator.remove_acls(&entries).expect("removed");
    }
}

#[test]
fn every_mechanism_accepts_only_the_current_password() {
    let (broker, mut operator) = start();
    assert_eq!(operator.scram_users().expect("listed").len(), 1, "the bootstrap user exists");
    for mechanism in ["SCRAM-SHA-256", "PLAIN"] {
        log_in(&broker, mechanism, PASSWORD).brokers().expect("authenticated");
        let error = log_in(&broker, mechanism, "another").brokers().expect_err("a wrong password");
        let ClientError::Rejected { code, .. } = error else { panic!("{error}") };
        assert_eq!(code, ErrorCode::SASL_AUTHENTICATION_FAILED);
    }
    assert!(log_in(&broker, "SCRAM-SHA-512", PASSWORD).brokers().is_err(), "the user has no such credential");
    operator.set_password("admin", "a new one", &Mechanism::ALL, 8192, b"salt").expect("changed");
    log_in(&broker, "SCRAM-SHA-512", "a new one").brokers().expect("authenticated");
    assert!(log_in(&broker, "SCRAM-SHA-256", PASSWORD).brokers().is_err(), "the old password is rejected");
    // The new password survives a restart, and the bootstrap file does not reset it.
    let dir = broker.kill();
    let users = format!("bootstrap_users_file={}", dir.path().join("users").display());
    let listeners = "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0";
    let broker = RunningBroker::start_in(dir, &["--set", listeners, "--set", &users]);
    log_in(&broker, "SCRAM-SHA-512", "a new one").brokers().expect("authenticated");
}

/// Sends a request to any broker and maps the response with the given closure.
macro_rules! call {
    ($client:expr, $request:expr, $what:expr) => {
        $client.any().expect("connected").call($request).map($what).expect("a response")
    };
}

#[test]
fn a_delegation_token_authenticates_as_its_owner_until_it_is_expired() {
    let (broker, mut operator) = start();
    let request = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("worker".into()),
        max_lifetime_ms: 60_000,
        ..Default::default()
    };
    let (id, secret) = call!(operator, &request, |created| {
        assert_eq!((created.error_code, &*created.principal_name), (0, "worker"));
        assert_eq!(created.max_timestamp_ms, created.issue_timestamp_ms + 60_000);
        (created.token_id.to_string(), created.hmac.to_vec())
    });
    let connect = |password: &[u8]| {
        let (user, password) = (id.clone(), to_base64(password));
        connect(
            &broker,
            Credentials {
                mechanism: "SCRAM-SHA-512",
                user,
                password,
                is_token: true,
                ..Credentials::default()
            },
        )
    };
    let mut worker = connect(&secret);
    let nested_error =
        call!(worker, &CreateDelegationTokenRequest::default(), |response| response.error_code);
    assert_eq!(
        nested_error,
        ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.code(),
        "a token cannot create tokens"
    );
    assert!(connect(b"guessed").brokers().is_err());
    let describe_all = DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    let token_ids = call!(operator, &describe_all, |response| response
        .tokens
        .iter()
        .map(|token| token.token_id.to_string())
        .collect::<Vec<_>>());
    assert_eq!(token_ids, std::slice::from_ref(&id));
    let hmac = || secret.as_slice().into();
    let renew = RenewDelegationTokenRequest { hmac: hmac(), renew_period_ms: -1, ..Default::default() };
    let (error_code, expiry_ms) =
        call!(operator, &renew, |response| (response.error_code, response.expiry_timestamp_ms));
    assert_eq!(error_code, 0);
    // A period of 0 also selects the default, so the token again expires at its maximum lifetime.
    let renew = RenewDelegationTokenRequest { hmac: hmac(), renew_period_ms: 0, ..Default::default() };
    assert_eq!(call!(operator, &renew, |response| response.expiry_timestamp_ms), expiry_ms);
    let expire =
        ExpireDelegationTokenRequest { hmac: hmac(), expiry_time_period_ms: -1, ..Default::default() };
    assert_eq!(call!(operator, &expire, |response| response.error_code), 0);
    assert!(connect(&secret).brokers().is_err(), "the token has expired");
    let not_found = ErrorCode::DELEGATION_TOKEN_NOT_FOUND.code();
    assert_eq!(call!(operator, &renew, |response| response.error_code), not_found);
}

#[test]
fn describing_a_topic_needs_no_permissions_on_the_cluster() {
    let (broker, mut operator) = start();
    create_topic(&broker, &mut operator);
    operator.add_acls(&[anonymous_acl(&(ResourceType::Topic, Operation::Read, "t"))]).expect("added");
    assert!(brokerctl(&broker, "topic describe t", "").contains("1 partition"));
    operator
        .add_acls(&[anonymous_acl(&(ResourceType::Topic, Operation::DescribeConfigs, "t"))])
        .expect("added");
    let partition = &json(&broker, "topic describe t")["partitions"][0];
    assert!(partition["log_end_offset"].is_number() && partition["bytes"].is_null(), "{partition}");
}

#[test]
fn a_check_fails_if_acls_hide_a_part_of_the_cluster() {
    let (broker, mut operator) = start();
    create_topic(&broker, &mut operator);
    let mut allow =
        |permission: NamedPermission| operator.add_acls(&[anonymous_acl(&permission)]).expect("added");
    let error_of = |line: &str| try_brokerctl(&broker, line, "").expect_err("it cannot see everything").1;
    allow((ResourceType::Cluster, Operation::Alter, "kafka-cluster"));
    assert!(error_of("log verify").contains("TOPIC_AUTHORIZATION_FAILED"));
    assert!(error_of("cluster --check").contains("cannot be checked completely"));
    allow((ResourceType::Topic, Operation::Describe, "*"));
    assert!(error_of("cluster --check").contains("CLUSTER_AUTHORIZATION_FAILED"));
    allow((ResourceType::Cluster, Operation::DescribeConfigs, "kafka-cluster"));
    brokerctl(&broker, "cluster --check", "");
    brokerctl(&broker, "log verify", "");
}

#[test]
fn a_client_without_credentials_reports_that_the_listener_may_require_sasl() {
    let broker =
        RunningBroker::start(&["--set", "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0"]);
    let mut anonymous = Operator::new(vec![sasl_address(&broker).to_string()], DEADLINE);
    let error = anonymous.topics().expect_err("it is not authenticated").to_string();
    assert!(error.contains("may require SASL authentication"), "{error}");
}

#[test]
fn a_denied_coordinator_lookup_creates_no_topic() {
    let (broker, mut operator) = start();
    let mut client = Client::new(&broker);
    for (key_type, kind, name) in [
        (0, ResourceType::Group, "__consumer_offsets"),
        (1, ResourceType::TransactionalId, "__transaction_state"),
    ] {
        let find = FindCoordinatorRequest { key_type, key: "k".into(), ..Default::default() };
        assert_eq!(client.call(&find, 3, |found| ErrorCode(found.error_code)), authorization_error(kind));
        assert!(operator.topics().expect("listed").iter().all(|topic| topic.name != name));
    }
}

#[test]
fn a_regex_subscription_matches_only_topics_that_the_member_may_describe() {
    let (broker, mut operator) = start();
    create_topic(&broker, &mut operator);
    let hidden = create_topics::CreatableTopic {
        name: "hidden".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let hidden = create_topics::CreateTopicsRequest { topics: vec![hidden], ..Default::default() };
    assert_eq!(call!(operator, &hidden, |created| created.topics[0].error_code), 0);
    let permissions =
        [(ResourceType::Group, Operation::Read, "g"), (ResourceType::Topic, Operation::Describe, "t")];
    operator.add_acls(&permissions.each_ref().map(anonymous_acl)).expect("added");
    let mut client = Client::new(&broker);
    let find =
        find_coordinator::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    wait_until(|| client.call(&find, 4, |lookup| lookup.coordinators[0].error_code == 0));
    let join = consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some(".*".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let mut assigned = Vec::new();
    wait_until(|| {
        client.call(&join, 1, |joined| {
            let topics = joined.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
            assigned = topics.map(|topic| topic.topic_id).collect();
            joined.error_code == 0
        })
    });
    let all_topics = metadata::MetadataRequest { topics: None, ..Default::default() };
    let visible: Vec<_> =
        client.call(&all_topics, 12, |response| response.topics.iter().map(|topic| topic.topic_id).collect());
    assert_eq!((visible.len(), &assigned), (1, &visible));
}

#[test]
fn expired_delegation_tokens_are_removed_at_the_configured_interval() {
    let (broker, mut operator) = start_with(&["--set", "delegation_token_expiry_check_interval_ms=100"]);
    let request = CreateDelegationTokenRequest { max_lifetime_ms: 1_000, ..Default::default() };
    assert_eq!(call!(operator, &request, |created| created.error_code), 0);
    let describe_all = DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    wait_until(|| call!(operator, &describe_all, |response| response.tokens.is_empty()));
    drop(broker);
}

#[test]
fn a_client_that_exceeds_its_quota_is_throttled() {
    let (broker, mut operator) = start();
    let default_user = [("user".to_owned(), None)];
    operator.alter_quotas(&default_user, &[("producer_byte_rate".to_owned(), Some(100.0))]).expect("set");
    assert_eq!(operator.quotas().expect("listed").len(), 1);
    let mut client = Client::new(&broker);
    let name = "t".repeat(1100);
    let request = produce::ProduceRequest {
        acks: 1,
        timeout_ms: 1000,
        topic_data: Few::one(produce::TopicProduceData {
            name: name.as_str().into(),
            partition_data: Few::one(Default::default()),
            ..Default::default()
        }),
        ..Default::default()
    };
    // The request uses more than ten seconds of the quota.
    assert!(client.call(&request, 9, |response| response.throttle_time_ms) > 0);
    operator.alter_quotas(&default_user, &[("producer_byte_rate".to_owned(), None)]).expect("removed");
    assert!(operator.quotas().expect("listed").is_empty());
}

#[test]
fn records_cannot_be_copied_into_an_internal_topic() {
    let broker = RunningBroker::start(&[]);
    let mut client = Client::new(&broker);
    for name in ["__consumer_offsets", "__transaction_state"] {
        client.create_topic(7, name, 1, &[("migration.source", "old/1")]);
        let topic = copy_records::CopyTopic {
            name: name.into(),
            source: "old/1".into(),
            partitions: vec![copy_records::CopyPartition::default()],
            ..Default::default()
        };
        let request = CopyRecordsRequest { timeout_ms: 30_000, topics: vec![topic], ..Default::default() };
        let error = client.call(&request, 0, |response| response.topics[0].partitions[0].error_code);
        assert_eq!(ErrorCode(error), ErrorCode::INVALID_TOPIC_EXCEPTION, "{name}");
    }
}

#[test]
fn credentials_and_records_are_private_in_new_and_existing_data_directories() {
    let mode = |path: &Path| std::fs::metadata(path).expect("it exists").permissions().mode() & 0o777;
    let (broker, _) = start();
    let dir = broker.kill();
    let data = dir.path().join("data");
    assert_eq!(mode(&data.join("metadata.log")), 0o600);
    let old_modes = [("metadata.log", 0o644), ("shards", 0o755), ("topics", 0o755)];
    for (name, old_mode) in old_modes {
        std::fs::set_permissions(data.join(name), Permissions::from_mode(old_mode)).expect("changed");
    }
    let _broker = RunningBroker::start_in(dir, &[]);
    for (name, old_mode) in old_modes {
        assert_eq!(mode(&data.join(name)), old_mode & 0o700, "{name}");
    }
}

#[test]
fn without_a_token_only_health_checks_accept_a_foreign_host_name() {
    let broker = RunningBroker::start(&[]);
    let status = |path: &str, host: &str| http(&broker, "GET", path, &[&format!("Host: {host}")], "").status;
    for path in ["/v1/node", "/v1/shards", "/v1/topics", "/metrics", "/"] {
        assert_eq!((status(path, "localhost"), status(path, "rebound.example")), (200, 403), "{path}");
    }
    assert_eq!(status("/health/ready", "rebound.example"), 200);
}
