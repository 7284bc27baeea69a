//! Controller commands for handlers on any shard. A command runs on shard 0 of the active controller. Most
//! return once all shards of this node have applied their records.

use std::borrow::Cow;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use broker_config::kafka_names;
use coord::CoordError;
use coord::metadata::decide::mirrors::report_mirrors as decide_mirror_reports;
use coord::metadata::decide::{
    AlterConfigs, AlterCredential, AlterQuotas, ClusterView, ConfigRules, CreatePartitions,
    CreatePartitionsReply, CreateTopicsOptions, CreateTopicsReply, CreatedTopic, CredentialOutcomes,
    DeleteTopicsReply, ElectionType, FORMAT_VERSION, FeatureUpdate, NewTopic, ProducerIdBlock, Reassignment,
    TokenChange, TopicSelector, allocate_producer_ids, alter_configs_and_partitions as decide_alter_configs,
    alter_credentials as decide_alter_credentials, alter_quotas as decide_alter_quotas,
    alter_token as decide_alter_token, check_standalone_reassignment, create_acls as decide_create_acls,
    create_partitions as decide_create_partitions, create_token as decide_create_token,
    create_topics as decide_create_topics, delete_acls as decide_delete_acls,
    delete_topics as decide_delete_topics, elect_leaders as decide_elect_leaders,
    reassign_partitions as decide_reassign_partitions, set_replica_directory as decide_replica_directory,
    unregister_broker as decide_unregister_broker, update_features as decide_update_features,
};
use coord::metadata::mirror::LeaderReports;
use coord::metadata::{DecideContext, Decision, MetadataImage, ReplicaCondition, ReplicaDirectory};
use coord::quorum::MemberChange;
use coord::replica::AlterPartition;
use coord::security::{AclBinding, AclFilter, DelegationToken, Principal};
use coord::types::{BrokerId, PartitionId, ProducerId};
use protocol::ErrorCode;
use protocol::messages::allocate_producer_ids::AllocateProducerIdsRequest;
use protocol::messages::alter_partition::{AlterPartitionRequest, BrokerState, PartitionData, TopicData};
use protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest,
};
use protocol::messages::report_mirrors::ReportMirrorsRequest;
use protocol::messages::report_replicas::{ReplicaReport, ReportReplicasRequest};
use protocol::messages::set_replica_directory::SetReplicaDirectoryRequest;
use storage::TopicIdPartition;
use storage::data_dir::FormatVersion;
use storage::remote::codec::Document;

use super::control::{CONTROLLER_TIMEOUT, call_controller};
use super::host::ControllerHost;
use super::{CONTROLLER_SHARD, ControllerError, format};
use crate::coordinators::groups::config::group_config;
use crate::data::host::DataHost;

const LOGGER: &str = "broker::controller::commands";

const CREATE_TOPICS_VERSION: i16 = 7;
const ALLOCATE_PRODUCER_IDS_VERSION: i16 = 0;
const ALTER_PARTITION_VERSION: i16 = 3;
const REPORT_REPLICAS_VERSION: i16 = 0;
const REPORT_MIRRORS_VERSION: i16 = 0;
const SET_REPLICA_DIRECTORY_VERSION: i16 = 0;

/// Runs a command on this node, which must be the active controller. Returns once the decision is committed
/// and all local shards have applied it.
pub async fn submit<H: ControllerHost, R: Send + 'static>(
    shard: &Rc<H>,
    decide: impl FnOnce(&MetadataImage, &mut DecideContext<'_>) -> Result<Decision<R>, CoordError>
    + Send
    + 'static,
) -> Result<R, ControllerError> {
    commit_and_apply(shard, |shard| Some(shard.metadata().controller.get()?.commit(decide))).await
}

/// Like [`submit`], for decisions that also need the topic defaults.
pub async fn submit_with_view<H: ControllerHost, R: Send + 'static>(
    shard: &Rc<H>,
    decide: impl FnOnce(ClusterView<'_>) -> Result<Decision<R>, CoordError> + Send + 'static,
) -> Result<R, ControllerError> {
    commit_and_apply(shard, |shard| Some(shard.metadata().controller.get()?.commit_with_view(decide))).await
}

/// Calls `start` on the controller's shard, and waits until its commit is applied. `start` returns `None` if
/// the controller is not running.
async fn commit_and_apply<H: ControllerHost, R: Send + 'static, C>(
    shard: &Rc<H>,
    start: impl FnOnce(&Rc<H>) -> Option<C> + Send + 'static,
) -> Result<R, ControllerError>
where
    C: Future<Output = Result<(R, u64), ControllerError>> + 'static,
{
    let call = move |shard: &Rc<H>| {
        let commit = start(shard);
        let shard = Rc::clone(shard);
        async move {
            let Some(commit) = commit else { return Err(ControllerError::Stopped) };
            let (reply, index) = commit.await?;
            shard.metadata().applied.wait_for(index).await;
            Ok(reply)
        }
    };
    shard.mesh().call(CONTROLLER_SHARD, call).await
}

/// Waits until all shards of this node have applied the entry at `index`.
async fn wait_until_applied<H: ControllerHost>(shard: &Rc<H>, index: u64) {
    shard.mesh().call(CONTROLLER_SHARD, move |shard: &Rc<H>| shard.metadata().applied.wait_for(index)).await;
}

/// The settings that tiered topics are checked against.
pub fn tiering_rules(shard: &impl DataHost) -> coord::metadata::decide::TieringRules {
    let defaults = coord::config::log_config(&Default::default(), &shard.live_config().topic_defaults);
    coord::metadata::decide::TieringRules {
        is_allowed: shard.config().allows_tiering(),
        retention_ms: defaults.retention_ms,
        retention_bytes: defaults.retention_bytes,
        is_compacted_by_default: defaults.cleanup_compact,
    }
}

/// Creates or validates topics. Returns one result per distinct name.
pub async fn create_topics<H: ControllerHost + DataHost>(
    shard: &Rc<H>,
    topics: Vec<NewTopic>,
    validate_only: bool,
) -> Result<CreateTopicsReply, ControllerError> {
    let config = shard.config();
    let options = CreateTopicsOptions {
        tiering: tiering_rules(&**shard),
        validate_only,
        default_partitions: config.num_partitions,
        default_replication_factor: i16::try_from(config.default_replication_factor).unwrap_or(i16::MAX),
    };
    submit(shard, move |image, context| decide_create_topics(image, &topics, options, context)).await
}

/// A topic's name, with its partition count or the error for the client.
pub type TopicCreationResult = (String, Result<i32, (ErrorCode, String)>);

/// Creates topics on this broker's own behalf, on whichever node is the active controller.
pub async fn create_topics_as_broker<H: ControllerHost + DataHost>(
    shard: &Rc<H>,
    topics: Vec<NewTopic>,
) -> Result<Vec<TopicCreationResult>, ControllerError> {
    if shard.controller_config().is_standalone() {
        let reply = create_topics(shard, topics, false).await?;
        let to_result = |(name, outcome): (String, Result<CreatedTopic, CoordError>)| {
            let outcome = outcome.map(|created| created.num_partitions);
            (name, outcome.map_err(|error| (error.code(), error.to_string())))
        };
        return Ok(reply.into_iter().map(to_result).collect());
    }
    create_topics_at_controller(shard, &topics, CONTROLLER_TIMEOUT).await
}

async fn create_topics_at_controller<H: ControllerHost>(
    shard: &Rc<H>,
    topics: &[NewTopic],
    timeout: Duration,
) -> Result<Vec<TopicCreationResult>, ControllerError> {
    let request = CreateTopicsRequest {
        topics: topics.iter().map(to_creatable_topic).collect(),
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
        ..Default::default()
    };
    let call = call_controller(shard, &request, CREATE_TOPICS_VERSION, timeout, |response| {
        let to_result = |topic: &CreatableTopicResult<'_>| {
            let text = || topic.error_message.as_deref().unwrap_or_default().to_owned();
            let outcome = match ErrorCode(topic.error_code) {
                ErrorCode::NONE => Ok(topic.num_partitions),
                error => Err((error, text())),
            };
            (topic.name.to_string(), outcome)
        };
        response.topics.iter().map(to_result).collect()
    });
    let (created, index) = call.await?;
    wait_until_applied(shard, index).await;
    Ok(created)
}

/// Waits until all shards of this node have applied all metadata that was committed before the call.
/// `timeout` limits the search for the active controller.
pub async fn sync_metadata<H: ControllerHost>(
    shard: &Rc<H>,
    timeout: Duration,
) -> Result<(), ControllerError> {
    if shard.controller_config().is_standalone() {
        return submit(shard, |_, _| Ok(Decision::unchanged(()))).await;
    }
    // Controllers of all releases accept an empty request. Releases up to 0.2 return their applied index
    // without a quorum round.
    create_topics_at_controller(shard, &[], timeout).await.map(drop)
}

fn to_creatable_topic(topic: &NewTopic) -> CreatableTopic<'_> {
    let configs = topic.configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: Cow::Borrowed(name),
        value: value.as_deref().map(Cow::Borrowed),
        ..Default::default()
    });
    CreatableTopic {
        name: Cow::Borrowed(&topic.name),
        num_partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        configs: configs.collect(),
        ..Default::default()
    }
}

/// Auto-creates topics, and returns the error codes of those that this call did not create.
pub async fn auto_create<H: ControllerHost + DataHost>(
    shard: &Rc<H>,
    topics: Vec<NewTopic>,
) -> HashMap<String, ErrorCode> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let created = match create_topics_as_broker(shard, topics).await {
        Ok(created) => created,
        Err(error) => return names.into_iter().map(|name| (name, error.code())).collect(),
    };
    let mut failures = HashMap::new();
    for (name, outcome) in created {
        match outcome {
            Ok(partitions) => broker_log::info!(topic = name, partitions, "auto-created topic"),
            Err((code, error)) => {
                if code != ErrorCode::TOPIC_ALREADY_EXISTS {
                    broker_log::warn!(topic = name, error, "cannot auto-create topic");
                }
                failures.insert(name, code);
            }
        }
    }
    failures
}

/// Deletes topics. Returns one result per distinct selector.
pub async fn delete_topics<H: ControllerHost>(
    shard: &Rc<H>,
    selectors: Vec<TopicSelector>,
) -> Result<DeleteTopicsReply, ControllerError> {
    submit(shard, move |image, _| Ok(decide_delete_topics(image, &selectors))).await
}

/// Adds partitions to topics, or only validates the request. Returns one result per distinct topic.
pub async fn create_partitions<H: ControllerHost>(
    shard: &Rc<H>,
    commands: Vec<CreatePartitions>,
    validate_only: bool,
) -> Result<CreatePartitionsReply, ControllerError> {
    let decide = move |image: &MetadataImage, context: &mut DecideContext<'_>| {
        Ok(decide_create_partitions(image, &commands, validate_only, context))
    };
    submit(shard, decide).await
}

/// Alters or validates dynamic configs. Returns one result per resource.
pub async fn alter_configs<H: ControllerHost + DataHost>(
    shard: &Rc<H>,
    resources: Vec<AlterConfigs>,
    validate_only: bool,
) -> Result<Vec<Result<(), CoordError>>, ControllerError> {
    let rules = ConfigRules {
        tiering: tiering_rules(&**shard),
        tiers_all_topics: shard.config().remote_tier_all_topics,
        read_only: kafka_names::read_only_names(),
        group: group_config(shard.config()),
    };
    submit_with_view(shard, move |view| Ok(decide_alter_configs(view, &resources, &rules, validate_only)))
        .await
}

/// Updates or validates feature levels.
pub async fn update_features<H: ControllerHost>(
    shard: &Rc<H>,
    updates: Vec<FeatureUpdate>,
    validate_only: bool,
) -> Result<(), ControllerError> {
    let controller = shard.broker_id();
    let format_updates = updates.iter().filter(|update| update.name == FORMAT_VERSION);
    if let Some(version) = format_updates.map(|update| FormatVersion::from_level(update.level)).max()
        && version > shard.image().format_version()
        && version <= FormatVersion::NEWEST
        && !shard.controller_config().is_standalone()
    {
        let check = move |shard: &Rc<H>| {
            let shard = Rc::clone(shard);
            async move { format::check_nodes(&shard, version).await }
        };
        shard.mesh().call(CONTROLLER_SHARD, check).await?;
    }
    submit(shard, move |image, _| decide_update_features(image, &updates, controller, validate_only)).await
}

/// Creates ACLs. Returns one result per entry, in order.
pub async fn create_acls<H: ControllerHost>(
    shard: &Rc<H>,
    entries: Vec<Result<AclBinding, CoordError>>,
) -> Result<Vec<Result<(), CoordError>>, ControllerError> {
    submit(shard, move |image, _| decide_create_acls(image, entries)).await
}

/// Deletes the matching ACLs. Returns the deleted entries of each filter, in order.
pub async fn delete_acls<H: ControllerHost>(
    shard: &Rc<H>,
    filters: Vec<AclFilter>,
) -> Result<Vec<Vec<AclBinding>>, ControllerError> {
    submit(shard, move |image, _| Ok(decide_delete_acls(image, &filters))).await
}

/// Alters SCRAM credentials. Returns one result per user.
pub async fn alter_credentials<H: ControllerHost>(
    shard: &Rc<H>,
    changes: Vec<AlterCredential>,
) -> Result<CredentialOutcomes, ControllerError> {
    submit(shard, move |image, _| decide_alter_credentials(image, changes)).await
}

/// Alters or validates client quotas. Returns one result per entity, in order.
pub async fn alter_quotas<H: ControllerHost>(
    shard: &Rc<H>,
    commands: Vec<AlterQuotas>,
    validate_only: bool,
) -> Result<Vec<Result<(), CoordError>>, ControllerError> {
    submit(shard, move |image, _| decide_alter_quotas(image, commands, validate_only)).await
}

/// Adds a delegation token.
pub async fn create_token<H: ControllerHost>(
    shard: &Rc<H>,
    token: DelegationToken,
) -> Result<(), ControllerError> {
    submit(shard, move |image, _| decide_create_token(image, token)).await
}

/// Renews or expires a delegation token on behalf of `requester`. Returns its new expiry time.
pub async fn alter_token<H: ControllerHost>(
    shard: &Rc<H>,
    id: String,
    requester: Principal,
    change: TokenChange,
    now_ms: i64,
) -> Result<i64, ControllerError> {
    submit(shard, move |image, _| decide_alter_token(image, &id, &requester, change, now_ms)).await
}

/// Elects leaders. Returns one result per partition, in order.
pub async fn elect_leaders<H: ControllerHost>(
    shard: &Rc<H>,
    partitions: Vec<(String, PartitionId)>,
    election: ElectionType,
) -> Result<Vec<Result<(), CoordError>>, ControllerError> {
    submit_with_view(shard, move |view| Ok(decide_elect_leaders(view, &partitions, election))).await
}

/// Starts, changes or cancels reassignments; a standalone node only validates them. Returns one result per
/// partition, in order.
pub async fn reassign_partitions<H: ControllerHost>(
    shard: &Rc<H>,
    reassignments: Vec<(String, PartitionId, Reassignment)>,
    allow_replication_factor_change: bool,
) -> Result<Vec<Result<(), CoordError>>, ControllerError> {
    let can_move = !shard.controller_config().is_standalone();
    submit_with_view(shard, move |view| {
        if can_move {
            return Ok(decide_reassign_partitions(view, &reassignments, allow_replication_factor_change));
        }
        let check = |(topic, partition, reassignment): &(String, PartitionId, Reassignment)| {
            check_standalone_reassignment(
                view.image,
                topic,
                *partition,
                reassignment,
                allow_replication_factor_change,
            )
        };
        Ok(Decision::unchanged(reassignments.iter().map(check).collect()))
    })
    .await
}

/// Removes the registration of a decommissioned broker.
pub async fn unregister_broker<H: ControllerHost>(
    shard: &Rc<H>,
    broker: BrokerId,
) -> Result<(), ControllerError> {
    submit(shard, move |image, _| decide_unregister_broker(image, broker)).await?;
    let remove_observer = move |shard: &Rc<H>| {
        let quorum = shard.metadata().quorum();
        async move {
            let Some(quorum) = quorum.filter(|quorum| quorum.members().learners.contains(&broker)) else {
                return;
            };
            // Otherwise the leader would keep replicating the log to the broker. A failure has no other
            // effect.
            if let Err(error) = quorum.change_members(MemberChange::Remove(broker)).await {
                broker_log::info!(broker = broker.0, %error, "cannot remove an unregistered broker from the quorum's observers");
            }
        }
    };
    shard.mesh().call(CONTROLLER_SHARD, remove_observer).await;
    Ok(())
}

/// Allocates a block of producer ids for this broker.
pub async fn producer_id_block<H: ControllerHost>(shard: &Rc<H>) -> Result<ProducerIdBlock, ControllerError> {
    let broker = shard.broker_id();
    if shard.controller_config().is_standalone() {
        return submit(shard, move |image, _| allocate_producer_ids(image, broker)).await;
    }
    let request = AllocateProducerIdsRequest {
        broker_id: broker.0,
        broker_epoch: broker_epoch(shard)?,
        ..Default::default()
    };
    let call =
        call_controller(shard, &request, ALLOCATE_PRODUCER_IDS_VERSION, CONTROLLER_TIMEOUT, |response| {
            match ErrorCode(response.error_code) {
                ErrorCode::NONE => Ok(ProducerIdBlock {
                    first: ProducerId(response.producer_id_start),
                    count: i64::from(response.producer_id_len),
                }),
                error => Err(error),
            }
        });
    call.await?.0.map_err(|error| {
        broker_log::warn!(error = error.name(), "the active controller rejected a request for producer ids");
        // The cause concerns this broker, and a producer could treat its code as fatal.
        ControllerError::Busy
    })
}

/// The epoch of this broker's registration.
pub(crate) fn broker_epoch<H: ControllerHost>(shard: &Rc<H>) -> Result<i64, ControllerError> {
    let me = shard.broker_id();
    let registered = shard.image().broker(me).map(|broker| broker.broker_epoch);
    registered.ok_or(ControllerError::Rejected(CoordError::BrokerIdNotRegistered(me.0)))
}

/// Proposes ISR changes for partitions that this broker leads. Returns one result per proposal, in order,
/// once all shards have applied the accepted changes. After an outer error the outcome is unknown: retry the
/// same proposals until the partition changes.
pub async fn alter_partition<H: ControllerHost>(
    shard: &Rc<H>,
    proposals: &[(TopicIdPartition, AlterPartition)],
) -> Result<Vec<Result<(), ErrorCode>>, ControllerError> {
    let data = |id: &TopicIdPartition, proposal: &AlterPartition| PartitionData {
        partition_index: id.partition.0,
        leader_epoch: proposal.leader_epoch.0,
        partition_epoch: proposal.partition_epoch,
        new_isr_with_epochs: proposal
            .in_sync_replicas
            .iter()
            .map(|(id, epoch)| BrokerState { broker_id: id.0, broker_epoch: *epoch, ..Default::default() })
            .collect(),
        ..Default::default()
    };
    // The response must be in the order of the proposals, so a topic may appear more than once.
    let topics = proposals.iter().map(|(id, proposal)| TopicData {
        topic_id: id.topic_id,
        partitions: vec![data(id, proposal)],
        ..Default::default()
    });
    let request = AlterPartitionRequest {
        broker_id: shard.broker_id().0,
        broker_epoch: broker_epoch(shard)?,
        topics: topics.collect(),
        ..Default::default()
    };
    let count = proposals.len();
    let call =
        call_controller(shard, &request, ALTER_PARTITION_VERSION, CONTROLLER_TIMEOUT, move |response| {
            let top_level_error = ErrorCode(response.error_code);
            if top_level_error != ErrorCode::NONE {
                return vec![Err(top_level_error); count];
            }
            let outcomes = response.topics.iter().flat_map(|topic| &topic.partitions);
            outcomes
                .map(|partition| match ErrorCode(partition.error_code) {
                    ErrorCode::NONE => Ok(()),
                    error => Err(error),
                })
                .collect()
        });
    let (outcomes, index) = call.await?;
    wait_until_applied(shard, index).await;
    Ok(outcomes)
}

/// Reports the condition of this broker's replicas to the active controller. Returns once the report is
/// committed, possibly before the local shards have applied it.
pub async fn report_replicas<H: ControllerHost>(
    shard: &Rc<H>,
    reports: &[(TopicIdPartition, ReplicaCondition)],
) -> Result<(), ControllerError> {
    let replicas = reports.iter().map(|(id, condition)| ReplicaReport {
        topic_id: id.topic_id,
        partition: id.partition.0,
        is_damaged: *condition != ReplicaCondition::Intact,
        is_incomplete: *condition == ReplicaCondition::Incomplete,
        ..Default::default()
    });
    let request = ReportReplicasRequest {
        broker_id: shard.broker_id().0,
        broker_epoch: broker_epoch(shard)?,
        replicas: replicas.collect(),
        ..Default::default()
    };
    let call = call_controller(shard, &request, REPORT_REPLICAS_VERSION, CONTROLLER_TIMEOUT, |response| {
        ErrorCode(response.error_code)
    });
    check_error_code(call.await?.0)
}

/// Sends the reports of this broker's mirrored partitions to the active controller. Returns once all
/// shards have applied the changes.
pub(crate) async fn report_mirrors<H: ControllerHost>(
    shard: &Rc<H>,
    reports: LeaderReports,
) -> Result<(), ControllerError> {
    let sender = shard.broker_id();
    if shard.controller_config().is_standalone() {
        let decided =
            submit(shard, move |image, context| Ok(decide_mirror_reports(image, sender, reports, context)));
        return decided.await.map(drop);
    }
    let reports = Vec::from(reports.to_bytes()).into();
    let request = ReportMirrorsRequest { broker_id: sender.0, reports, ..Default::default() };
    let call = call_controller(shard, &request, REPORT_MIRRORS_VERSION, CONTROLLER_TIMEOUT, |response| {
        ErrorCode(response.error_code)
    });
    let (error, index) = call.await?;
    wait_until_applied(shard, index).await;
    check_error_code(error)
}

/// Suspends or resumes a replica of this broker, unless its partition has changed since `partition_epoch`.
/// Returns once all shards have applied the change.
pub async fn set_replica_directory<H: ControllerHost>(
    shard: &Rc<H>,
    id: TopicIdPartition,
    partition_epoch: i32,
    replica: ReplicaDirectory,
) -> Result<(), ControllerError> {
    let broker_epoch = broker_epoch(shard)?;
    if shard.controller_config().is_standalone() {
        let decide = move |view: ClusterView<'_>| {
            decide_replica_directory(view, broker_epoch, id, partition_epoch, replica)
        };
        return submit_with_view(shard, decide).await;
    }
    let request = SetReplicaDirectoryRequest {
        broker_id: replica.broker.0,
        broker_epoch,
        topic_id: id.topic_id,
        partition: id.partition.0,
        partition_epoch,
        directory: replica.directory,
        is_suspended: replica.is_suspended,
        ..Default::default()
    };
    let call =
        call_controller(shard, &request, SET_REPLICA_DIRECTORY_VERSION, CONTROLLER_TIMEOUT, |response| {
            ErrorCode(response.error_code)
        });
    let (error, index) = call.await?;
    wait_until_applied(shard, index).await;
    check_error_code(error)
}

fn check_error_code(error: ErrorCode) -> Result<(), ControllerError> {
    match error {
        ErrorCode::NONE => Ok(()),
        error => Err(ControllerError::Rejected(CoordError::InvalidRequest(error.to_string()))),
    }
}
