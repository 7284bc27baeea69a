//! The active controller's handlers for requests that only nodes send: BrokerRegistration, BrokerHeartbeat,
//! AllocateProducerIds, AlterPartition, UpdateRaftVoter, ReportReplicas, ReportMirrors, SetReplicaDirectory, and
//! the empty CreateTopics of [`sync_metadata`](super::commands::sync_metadata).
//!
//! A broker that is not a voter becomes a learner (an observer in KRaft) before it is registered, so that it
//! receives the log. Responses wait for the commit, but not for this node's own shards, which may still be
//! opening their logs.

use std::rc::Rc;

use broker_config::CORES_MAX;
use broker_transport::cluster::CLUSTER_LISTENER;
use coord::CoordError;
use coord::metadata::decide::mirrors::report_mirrors;
use coord::metadata::decide::{
    BrokerHeartbeat, FORMAT_VERSION, RegisterBroker, allocate_producer_ids, alter_partitions,
    broker_heartbeat, move_leaders_off_full_disks, reconcile_directories, register_cluster_broker,
    register_node_directory, report_replicas, set_replica_directory,
};
use coord::metadata::{
    Decision, Endpoint, IsrProposal, LogDirs, NodeDirectory, PRIMARY_DIRECTORY, PartitionImage,
    ReplicaCondition, ReplicaDirectory,
};
use coord::planted::PlantedBug;
use coord::quorum::MemberChange;
use coord::replica::AlterPartition;
use coord::types::{BrokerId, LeaderEpoch, PartitionId};
use protocol::frame::{decode_request_header, encode_response};
use protocol::messages::allocate_producer_ids::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, PartitionResult, TopicResult,
};
use protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use protocol::messages::broker_registration::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use protocol::messages::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use protocol::messages::report_mirrors::{ReportMirrorsRequest, ReportMirrorsResponse};
use protocol::messages::report_replicas::{ReplicaReport, ReportReplicasRequest, ReportReplicasResponse};
use protocol::messages::set_replica_directory::{SetReplicaDirectoryRequest, SetReplicaDirectoryResponse};
use protocol::messages::update_raft_voter::{UpdateRaftVoterRequest, UpdateRaftVoterResponse};
use protocol::{ApiKey, Decoder, ErrorCode, Message};
use storage::TopicIdPartition;
use storage::data_dir::FormatVersion;
use storage::remote::codec::Document;
use uuid::Uuid;

use super::control::ControllerResponse;
use super::host::ControllerHost;
use super::{Controller, ControllerError, rejoin};

const LOGGER: &str = "broker::controller::registration";

/// Handles a request that only nodes send. Returns `None` for any other request.
pub(super) async fn handle<H: ControllerHost>(
    shard: &Rc<H>,
    sender: BrokerId,
    frame: &[u8],
) -> Option<Result<ControllerResponse, ControllerError>> {
    let (header, body) = decode_request_header(frame).ok()?;
    let (version, correlation_id) = (header.request_api_version, header.correlation_id);
    let controller = shard.metadata().controller.get()?;
    let call = NodeRequest { shard, controller, sender, body, version, correlation_id };
    match ApiKey::from_i16(header.request_api_key)? {
        ApiKey::BrokerRegistration => Some(call.register().await),
        ApiKey::BrokerHeartbeat => Some(call.heartbeat().await),
        ApiKey::AllocateProducerIds => Some(call.producer_ids().await),
        ApiKey::AlterPartition => Some(call.alter_partitions().await),
        ApiKey::UpdateRaftVoter => Some(call.update_voter().await),
        ApiKey::ReportReplicas => Some(call.report_replicas().await),
        ApiKey::ReportMirrors => Some(call.report_mirrors().await),
        ApiKey::SetReplicaDirectory => Some(call.set_replica_directory().await),
        ApiKey::CreateTopics if call.decode::<CreateTopicsRequest<'_>>().ok()?.topics.is_empty() => {
            Some(call.read_index().await)
        }
        _ => None,
    }
}

struct NodeRequest<'a, H: ControllerHost> {
    shard: &'a Rc<H>,
    controller: &'a Controller<H>,
    sender: BrokerId,
    body: Decoder<'a>,
    version: i16,
    correlation_id: i32,
}

/// A command's result or error code, with its entry index. The outer error means that the outcome is unknown.
type Outcome<R> = Result<(Result<R, ErrorCode>, u64), ControllerError>;

fn to_outcome<R>(outcome: Result<(R, u64), ControllerError>) -> Outcome<R> {
    match outcome {
        Ok((reply, index)) => Ok((Ok(reply), index)),
        Err(ControllerError::Rejected(rejection)) => {
            broker_log::info!(refusal = %rejection, "rejected a broker's request");
            Ok((Err(rejection.code()), 0))
        }
        Err(error) => Err(error),
    }
}

fn malformed_request(error: protocol::DecodeError) -> ControllerError {
    ControllerError::Rejected(CoordError::InvalidRequest(error.to_string()))
}

impl<'a, H: ControllerHost> NodeRequest<'a, H> {
    fn decode<M: Message<'a>>(&self) -> Result<M, ControllerError> {
        M::decode(&mut self.body.clone(), self.version).map_err(malformed_request)
    }

    fn respond<'m, M: Message<'m>>(
        &self,
        response: &M,
        index: u64,
    ) -> Result<ControllerResponse, ControllerError> {
        let segments = encode_response(self.correlation_id, response, self.version)
            .map_err(|error| ControllerError::Failed(format!("cannot encode response: {error}")))?;
        Ok(ControllerResponse { response: segments.concat().into(), index })
    }

    /// Rejects a request that a node sends on behalf of another.
    fn check_sender(&self, broker_id: i32) -> Result<(), ControllerError> {
        if self.sender.0 == broker_id {
            return Ok(());
        }
        let text = format!("Node {} cannot send requests on behalf of broker {broker_id}.", self.sender);
        Err(ControllerError::Rejected(CoordError::InvalidRequest(text)))
    }

    async fn register(&self) -> Result<ControllerResponse, ControllerError> {
        let request: BrokerRegistrationRequest<'_> = self.decode()?;
        self.check_sender(request.broker_id)?;
        let cluster_id = self.controller.inspect(|image, _| image.cluster_id()).unwrap_or_default();
        let directory = node_directory(&request);
        let has_new_directory = directory.as_ref().is_some_and(|node| self.has_directory_changed(node));
        let previous_epoch = request.previous_broker_epoch;
        let has_data = previous_epoch >= 0;
        let is_new = !has_data || has_new_directory;
        let is_other_cluster = !request.cluster_id.is_empty()
            && protocol::parse_uuid_text(&request.cluster_id)
                .is_some_and(|requested_id| requested_id != cluster_id);
        let is_too_old =
            Some(newest_format(&request)) < self.controller.inspect(|image, _| image.format_version());
        let outcome = match is_other_cluster {
            true => (Err(ErrorCode::INCONSISTENT_CLUSTER_ID), 0),
            false if is_too_old => {
                broker_log::warn!(
                    broker = request.broker_id,
                    "rejected a broker whose release lacks the cluster's format version"
                );
                (Err(ErrorCode::UNSUPPORTED_VERSION), 0)
            }
            false => {
                self.ensure_member(is_new).await?;
                let command = registration(&request);
                let is_voter = self.is_one_of_several_voters()?;
                let registered = self.controller.commit_with_view(move |view| {
                    let is_continuation = view.image.broker(command.id).and_then(|existing| {
                        rejoin::is_continuation(
                            existing.incarnation_id,
                            command.incarnation_id,
                            previous_epoch < existing.broker_epoch,
                        )
                    });
                    let is_restored_from_backup = has_data
                        && is_continuation == Some(false)
                        && !view.planted.has(PlantedBug::DiskRollbackNotDetected);
                    // A directory that has lost only its metadata log has a new id, but its partitions are
                    // current.
                    let is_intact = has_data && (!has_new_directory || is_continuation == Some(true));
                    if is_restored_from_backup {
                        // The broker records the restore, and then registers again as new.
                        return Ok(Decision::unchanged(Err(ErrorCode::INVALID_REGISTRATION)));
                    }
                    // A broker that is not new holds the lock of its existing data directory, so its previous
                    // process has exited.
                    let mut decision = register_cluster_broker(view, command, is_intact, !is_new)?;
                    // The directory's records go last, because the broker epoch is the offset of the
                    // decision's first record.
                    if let Some(node) = directory {
                        decision.records.extend(register_node_directory(view.image, node, is_voter)?.records);
                    }
                    Ok(Decision { records: decision.records, reply: Ok(decision.reply) })
                });
                let (outcome, index) = to_outcome(registered.await)?;
                match outcome.flatten() {
                    Ok(broker_epoch) => (Ok(broker_epoch), self.reconcile_directories().await?.max(index)),
                    rejected => (rejected, index),
                }
            }
        };
        if outcome.0.is_ok() {
            broker_log::info!(
                broker = request.broker_id,
                epoch = outcome.0.unwrap_or(-1),
                "registered broker"
            );
        }
        let (error_code, broker_epoch) = match outcome.0 {
            Ok(epoch) => (0, epoch),
            Err(error) => (error.code(), -1),
        };
        self.respond(
            &BrokerRegistrationResponse { error_code, broker_epoch, ..Default::default() },
            outcome.1,
        )
    }

    /// Reconciles the broker's replicas with its registered directories, and returns the entry's index. If
    /// this fails, the broker registers again.
    async fn reconcile_directories(&self) -> Result<u64, ControllerError> {
        let broker = self.sender;
        Ok(self.controller.commit_with_view(move |view| Ok(reconcile_directories(view, broker))).await?.1)
    }

    async fn set_replica_directory(&self) -> Result<ControllerResponse, ControllerError> {
        let request: SetReplicaDirectoryRequest<'_> = self.decode()?;
        self.check_sender(request.broker_id)?;
        let SetReplicaDirectoryRequest { broker_epoch, partition_epoch, directory, is_suspended, .. } =
            request;
        let id = TopicIdPartition::new(request.topic_id, PartitionId(request.partition));
        let replica = ReplicaDirectory { broker: self.sender, directory, is_suspended };
        let decided = self.controller.commit_with_view(move |view| {
            set_replica_directory(view, broker_epoch, id, partition_epoch, replica)
        });
        let (outcome, index) = to_outcome(decided.await)?;
        let error_code = outcome.err().map_or(0, |error| error.code());
        self.respond(&SetReplicaDirectoryResponse { error_code, ..Default::default() }, index)
    }

    /// Whether the node is registered with another directory id, which means that it has lost at least part
    /// of its earlier data.
    fn has_directory_changed(&self, node: &NodeDirectory) -> bool {
        let existing =
            self.controller.inspect(|image, _| image.node(node.id).map(|existing| existing.directory));
        existing.flatten().is_some_and(|existing| existing != node.directory)
    }

    /// Whether the sender is one of several voters, so that others rely on its votes and acknowledgements.
    fn is_one_of_several_voters(&self) -> Result<bool, ControllerError> {
        let quorum = self.shard.metadata().quorum().ok_or(ControllerError::NotActive)?;
        let voters = quorum.members().voters;
        Ok(voters.len() > 1 && voters.contains(&self.sender))
    }

    /// Registers the directory id of a controller-only node, and makes it a learner unless it is a voter.
    async fn update_voter(&self) -> Result<ControllerResponse, ControllerError> {
        let request: UpdateRaftVoterRequest<'_> = self.decode()?;
        self.check_sender(request.voter_id)?;
        let listener = request.listeners.first();
        let listener = listener.ok_or_else(|| {
            ControllerError::Rejected(CoordError::InvalidRequest("The voter has no listener.".to_owned()))
        })?;
        let node = NodeDirectory {
            id: self.sender,
            directory: request.voter_directory_id,
            host: listener.host.to_string(),
            port: listener.port,
        };
        let (has_new_directory, is_voter) =
            (self.has_directory_changed(&node), self.is_one_of_several_voters()?);
        self.ensure_member(has_new_directory).await?;
        let recorded = self.controller.commit(move |image, _| register_node_directory(image, node, is_voter));
        let (outcome, index) = to_outcome(recorded.await)?;
        let error_code = outcome.err().map_or(0, |error| error.code());
        self.respond(&UpdateRaftVoterResponse { error_code, ..Default::default() }, index)
    }

    /// Adds a non-voter as a learner. A learner with a new disk is removed first to reset its progress,
    /// because it has lost the entries that it acknowledged.
    async fn ensure_member(&self, is_new: bool) -> Result<(), ControllerError> {
        let Some(quorum) = self.shard.metadata().quorum() else { return Err(ControllerError::NotActive) };
        let node = self.sender;
        let members = quorum.members();
        if members.voters.contains(&node) {
            return Ok(());
        }
        let is_learner = members.learners.contains(&node);
        if is_learner && is_new {
            quorum.change_members(MemberChange::Remove(node)).await?;
        }
        if !is_learner || is_new {
            quorum.change_members(MemberChange::AddLearner(node)).await?;
        }
        Ok(())
    }

    async fn heartbeat(&self) -> Result<ControllerResponse, ControllerError> {
        let request: BrokerHeartbeatRequest<'_> = self.decode()?;
        self.check_sender(request.broker_id)?;
        let heartbeat = BrokerHeartbeat {
            broker: self.sender,
            broker_epoch: request.broker_epoch,
            metadata_offset: request.current_metadata_offset,
            wants_fence: request.want_fence,
            wants_shutdown: request.want_shut_down,
        };
        self.controller.record_heartbeat(self.sender, request.broker_epoch);
        let full = if request.offline_log_dirs.is_empty() {
            &request.full_log_dirs[..]
        } else {
            &[PRIMARY_DIRECTORY]
        };
        self.handle_full_directories(request.broker_epoch, full).await?;
        let decided = self.controller.commit_with_view(move |view| broker_heartbeat(view, &heartbeat));
        let (outcome, index) = to_outcome(decided.await)?;
        let response = match outcome {
            Ok(reply) => BrokerHeartbeatResponse {
                is_caught_up: reply.is_caught_up,
                is_fenced: reply.is_fenced,
                should_shut_down: reply.should_shut_down,
                ..Default::default()
            },
            Err(error) => BrokerHeartbeatResponse { error_code: error.code(), ..Default::default() },
        };
        self.respond(&response, index)
    }

    /// Records the sender's full directories, and moves leadership away from their replicas where possible.
    async fn handle_full_directories(
        &self,
        broker_epoch: i64,
        directories: &[Uuid],
    ) -> Result<(), ControllerError> {
        let full = self.controller.inspect(|image, sessions| {
            sessions.set_full_disks(image, self.sender, broker_epoch, directories);
            let full = sessions.full_disks();
            full.brokers().contains(&self.sender).then(|| full.clone())
        });
        let Some(full) = full.flatten() else { return Ok(()) };
        let committed =
            self.controller.commit_with_view(move |view| Ok(move_leaders_off_full_disks(view, &full)));
        let (moved, _) = committed.await?;
        if moved > 0 {
            broker_log::warn!(
                broker = self.sender.0,
                moved,
                "a broker's disk is full; moved its partition leadership to other replicas where possible"
            );
        }
        Ok(())
    }

    async fn read_index(&self) -> Result<ControllerResponse, ControllerError> {
        let quorum = self.shard.metadata().quorum().ok_or(ControllerError::NotActive)?;
        self.respond(&CreateTopicsResponse::default(), quorum.read_index().await?)
    }

    async fn producer_ids(&self) -> Result<ControllerResponse, ControllerError> {
        let request: AllocateProducerIdsRequest<'_> = self.decode()?;
        self.check_sender(request.broker_id)?;
        let broker = self.sender;
        let (outcome, index) =
            to_outcome(self.controller.commit(move |image, _| allocate_producer_ids(image, broker)).await)?;
        let response = match outcome {
            Ok(block) => AllocateProducerIdsResponse {
                producer_id_start: block.first.0,
                producer_id_len: i32::try_from(block.count).unwrap_or(i32::MAX),
                ..Default::default()
            },
            Err(error) => AllocateProducerIdsResponse { error_code: error.code(), ..Default::default() },
        };
        self.respond(&response, index)
    }

    async fn report_replicas(&self) -> Result<ControllerResponse, ControllerError> {
        let request: ReportReplicasRequest<'_> = self.decode()?;
        self.check_sender(request.broker_id)?;
        let report = |replica: &ReplicaReport<'_>| {
            let condition = match (replica.is_damaged, replica.is_incomplete) {
                (_, true) => ReplicaCondition::Incomplete,
                (true, false) => ReplicaCondition::Damaged,
                (false, false) => ReplicaCondition::Intact,
            };
            (TopicIdPartition::new(replica.topic_id, PartitionId(replica.partition)), condition)
        };
        let (broker, broker_epoch) = (self.sender, request.broker_epoch);
        let reports: Vec<_> = request.replicas.iter().map(report).collect();
        let decided = self
            .controller
            .commit_with_view(move |view| report_replicas(view, broker, broker_epoch, &reports));
        let (outcome, index) = to_outcome(decided.await)?;
        let error_code = outcome.err().map_or(0, |error| error.code());
        self.respond(&ReportReplicasResponse { error_code, ..Default::default() }, index)
    }

    async fn report_mirrors(&self) -> Result<ControllerResponse, ControllerError> {
        let request: ReportMirrorsRequest<'_> = self.decode()?;
        self.check_sender(request.broker_id)?;
        let reports = Document::from_bytes(&request.reports)
            .map_err(|error| CoordError::InvalidRequest(format!("cannot decode the reports: {error}")))?;
        let decided =
            self.controller.commit(|image, context| Ok(report_mirrors(image, self.sender, reports, context)));
        let (is_current, index) = decided.await?;
        let error = if is_current { ErrorCode::NONE } else { ErrorCode::INVALID_UPDATE_VERSION };
        self.respond(&ReportMirrorsResponse { error_code: error.code(), ..Default::default() }, index)
    }

    async fn alter_partitions(&self) -> Result<ControllerResponse, ControllerError> {
        let request: AlterPartitionRequest<'_> = self.decode()?;
        self.check_sender(request.broker_id)?;
        let proposals = proposals(&request);
        let (sender, broker_epoch) = (self.sender, request.broker_epoch);
        let decided = self.controller.commit_with_view(move |view| {
            let borrowed: Vec<(TopicIdPartition, IsrProposal<'_>)> =
                proposals.iter().map(|(id, proposal)| (*id, proposed_by(sender, proposal))).collect();
            alter_partitions(view, broker_epoch, &borrowed)
        });
        let (outcome, index) = to_outcome(decided.await)?;
        let response = match outcome {
            Ok(outcomes) => {
                AlterPartitionResponse { topics: results(&request, outcomes), ..Default::default() }
            }
            Err(error) => AlterPartitionResponse { error_code: error.code(), ..Default::default() },
        };
        self.respond(&response, index)
    }
}

/// The newest format version that the broker supports.
fn newest_format(request: &BrokerRegistrationRequest<'_>) -> FormatVersion {
    let feature = request.features.iter().find(|feature| feature.name == FORMAT_VERSION);
    FormatVersion::from_level(feature.map_or(0, |feature| feature.max_supported_version))
}

/// The broker's directory id and cluster listener; `None` if the request lacks either.
fn node_directory(request: &BrokerRegistrationRequest<'_>) -> Option<NodeDirectory> {
    let directory = *request.log_dirs.first()?;
    let listener = request.listeners.iter().find(|listener| listener.name == CLUSTER_LISTENER)?;
    let (host, port) = (listener.host.to_string(), listener.port);
    (!directory.is_nil()).then_some(NodeDirectory { id: BrokerId(request.broker_id), directory, host, port })
}

fn registration(request: &BrokerRegistrationRequest<'_>) -> RegisterBroker {
    let endpoints = request.listeners.iter().map(|listener| Endpoint {
        listener: listener.name.to_string(),
        host: listener.host.to_string(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    RegisterBroker {
        id: BrokerId(request.broker_id),
        incarnation_id: request.incarnation_id,
        rack: request.rack.as_deref().map(str::to_owned),
        endpoints: endpoints.collect(),
        fenced: true,
        shards: usize::try_from(request.shards).unwrap_or(0).min(CORES_MAX),
        log_dirs: LogDirs {
            online: request.log_dirs.iter().skip(1).copied().collect(),
            offline: request.offline_log_dirs.to_vec(),
            paths: request.log_dir_paths.iter().map(|path| path.to_string()).collect(),
            cordoned: request.cordoned_log_dirs.join(","),
        },
    }
}

fn proposed_by(sender: BrokerId, proposal: &AlterPartition) -> IsrProposal<'_> {
    IsrProposal {
        sender,
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch,
        in_sync_replicas: &proposal.in_sync_replicas,
    }
}

fn proposals(request: &AlterPartitionRequest<'_>) -> Vec<(TopicIdPartition, AlterPartition)> {
    let convert_topic = |topic: &protocol::messages::alter_partition::TopicData<'_>| {
        let topic_id = topic.topic_id;
        topic
            .partitions
            .iter()
            .map(move |partition| {
                let members = partition.new_isr_with_epochs.iter();
                let proposal = AlterPartition {
                    leader_epoch: LeaderEpoch(partition.leader_epoch),
                    partition_epoch: partition.partition_epoch,
                    in_sync_replicas: members
                        .map(|member| (BrokerId(member.broker_id), member.broker_epoch))
                        .collect(),
                };
                (TopicIdPartition { topic_id, partition: PartitionId(partition.partition_index) }, proposal)
            })
            .collect::<Vec<_>>()
    };
    request.topics.iter().flat_map(convert_topic).collect()
}

fn results(
    request: &AlterPartitionRequest<'_>,
    outcomes: Vec<Result<PartitionImage, CoordError>>,
) -> Vec<TopicResult<'static>> {
    let mut outcomes = outcomes.into_iter();
    let convert_topic = |topic: &protocol::messages::alter_partition::TopicData<'_>| TopicResult {
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| {
                let partition_index = partition.partition_index;
                match outcomes.next().expect("an outcome for each proposal") {
                    Ok(state) => PartitionResult {
                        partition_index,
                        leader_id: state.leader.0,
                        leader_epoch: state.leader_epoch.0,
                        isr: state.in_sync_replicas.iter().map(|id| id.0).collect(),
                        partition_epoch: state.partition_epoch,
                        ..Default::default()
                    },
                    Err(error) => PartitionResult {
                        partition_index,
                        error_code: error.code().code(),
                        ..Default::default()
                    },
                }
            })
            .collect(),
        ..Default::default()
    };
    request.topics.iter().map(convert_topic).collect()
}
