//! Dispatches client requests, and handles those of producers and consumers.

use std::cmp::Ordering;
use std::rc::Rc;

use broker_engine::controller::ControllerHost;
use broker_engine::data::host::AppendHost;
use broker_engine::replication::{CommitOutcome, Host, HostedReplica, log_start, replicas};
use bytes::Bytes;
use coord::planted::PlantedBug;
use coord::replica::Role;
use coord::types::LeaderEpoch;
use coord::znode::Delivery;
use protocol::ErrorCode;
use protocol::records::{Origin, ValidationLimits, validate};
use storage::disk::SimDisk;
use storage::{AbortedTransaction, AppendContext, Offset, TopicIdPartition};

use super::classic::handle_classic_request;
use super::{Action, Env, Message, Process, admin, groups, transactions};
use crate::message::{Address, ClusterMetadata, OffsetSpec, PartitionMetadata, Request, Response};
use crate::shard::{ClientRequest, Event, StoredBatch};

impl Process {
    pub(super) fn serve(&mut self, from: Address, correlation_id: u64, request: Request, env: &mut Env<'_>) {
        let response = match request {
            Request::Metadata => Some(Response::Metadata(self.metadata(env))),
            Request::Produce(id, batch) => self
                .produce(from, correlation_id, id, &batch, env)
                .err()
                .map(|code| Response::Produced(Err(code))),
            Request::Fetch(id, position, epoch) => {
                self.fetch((from, correlation_id), id, (position, epoch), false, env)
            }
            Request::FetchCommitted(id, position, epoch) => {
                self.fetch((from, correlation_id), id, (position, epoch), true, env)
            }
            Request::ListOffset(id, spec, epoch) => {
                Some(Response::OffsetListed(self.list_offset(id, spec, epoch, env)))
            }
            Request::OffsetForLeaderEpoch(id, requested_epoch, epoch) => {
                let leader = leader_replica(id, epoch, env);
                let current_epoch = self.epoch_for_clients(epoch);
                let end =
                    leader.map(|replica| replica.log.end_offset_for_epoch(requested_epoch, current_epoch));
                Some(Response::EpochEndOffset(end))
            }
            Request::DeleteRecords(id, before) => self.delete_records(from, correlation_id, id, before, env),
            // No coordinator runs before the logs are open.
            Request::CommitOffset(..)
            | Request::GroupHeartbeat(_)
            | Request::StreamsHeartbeat(..)
            | Request::Classic(_)
            | Request::FetchOffset(_)
            | Request::FetchStableOffset(_)
            | Request::ShareGroup(..)
            | Request::SchemaLog(_)
            | Request::Transaction(_)
                if !self.are_logs_open =>
            {
                Some(Response::NotCoordinator)
            }
            Request::CommitOffset(key, offset, member) => {
                if let Some(model) = &mut env.oracle.mirroring {
                    model.local_commits.insert((key.group.clone(), offset));
                }
                groups::commit_offset(env.machine.shard(), (from, correlation_id), key, offset, member);
                None
            }
            Request::SchemaLog(request) => {
                let host = Rc::clone(env.machine.shard());
                env.machine.shard().spawn(Box::pin(async move {
                    let outcome = broker_engine::schemas::send_to_leader(&host, request).await;
                    host.respond(from, correlation_id, outcome.map_or(Response::Failed, Response::SchemaLog));
                }));
                None
            }
            Request::ShareGroup(member, request) => {
                super::queues::serve(env.machine.shard(), (from, correlation_id), member, request);
                None
            }
            Request::GroupHeartbeat(heartbeat) => {
                groups::heartbeat(env.machine.shard(), (from, correlation_id), heartbeat);
                None
            }
            Request::StreamsHeartbeat(coordinator_partition, request) => {
                groups::submit_to_coordinator(
                    env.machine.shard(),
                    coordinator_partition,
                    (from, correlation_id),
                    groups::HEARTBEAT_VERSION,
                    move |core, context| core.streams_group_heartbeat(context, &request),
                );
                None
            }
            Request::Classic(request) => {
                handle_classic_request(env.machine.shard(), (from, correlation_id), request);
                None
            }
            Request::FetchOffset(key) => {
                groups::fetch_offset(env.machine.shard(), (from, correlation_id), key, false);
                None
            }
            Request::FetchStableOffset(key) => {
                groups::fetch_offset(env.machine.shard(), (from, correlation_id), key, true);
                None
            }
            Request::Transaction(request) => {
                transactions::serve(env.machine.shard(), (from, correlation_id), request);
                None
            }
            Request::Znodes(traffic) => match from {
                Address::Client(client) if self.are_logs_open => {
                    env.machine.shard().on_znode_traffic(client, correlation_id, traffic);
                    None
                }
                _ => Some(Response::Znodes(Delivery { should_close: true, ..Delivery::default() })),
            },
            Request::Admin(command) => {
                admin::serve(env.machine.shard(), (from, correlation_id), command);
                None
            }
        };
        if let Some(response) = response {
            env.actions.push(Action::Send(from, Message::Response(correlation_id, response)));
        }
    }

    fn metadata(&self, env: &Env<'_>) -> ClusterMetadata {
        let mut partitions = Vec::new();
        for topic in env
            .machine
            .shard()
            .image()
            .topics()
            .filter(|topic| !topic.name.starts_with(crate::tiering::CLONE_PREFIX))
            .filter(|topic| !topic.name.ends_with(coord::mirror::DIVERGED_SUFFIX))
        {
            for (index, partition) in topic.indexed_partitions() {
                partitions.push(PartitionMetadata {
                    topic: topic.name.to_string(),
                    id: TopicIdPartition::new(topic.id, index),
                    leader: partition.leader,
                    leader_epoch: partition.leader_epoch,
                    replicas: partition.replicas.to_vec(),
                });
            }
        }
        ClusterMetadata { controller: env.machine.shard().metadata().leadership().leader, partitions }
    }

    /// Appends an idempotent producer's batch with acks=all. The response is sent once the batch is
    /// committed, also for a duplicate.
    fn produce(
        &self,
        client: Address,
        correlation_id: u64,
        id: TopicIdPartition,
        batch: &Bytes,
        env: &mut Env<'_>,
    ) -> Result<(), ErrorCode> {
        let now_ms = self.now(env).wall;
        let shard = Rc::clone(env.machine.shard());
        let replica = shard.replicas().get(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let validated = validate(batch, &ValidationLimits::default(), now_ms.0)
            .expect("simulated producers send valid batches");
        let leader_epoch = replica.leader_epoch();
        // The clients were replaced after a rewind. A deposed sole leader would acknowledge and lose their records.
        if env.is_outdated(id, leader_epoch) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let context = AppendContext { leader_epoch, now_ms, origin: Origin::Client, transaction_version: 0 };
        let appended = replicas::append(&shard, &replica, batch, &validated, context, true);
        let appended = appended.map_err(|error| error.code())?;
        env.oracle.count("duplicate batches detected", u64::from(appended.duplicate));
        let committed = replica.committed(appended.last_offset.next());
        let host = Rc::clone(&shard);
        shard.spawn(Box::pin(async move {
            let outcome = match committed.await {
                CommitOutcome::Committed => Ok(appended.base_offset),
                CommitOutcome::NotLeader => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            };
            host.respond(client, correlation_id, Response::Produced(outcome));
        }));
        Ok(())
    }

    /// Reads from `position` up to the high watermark, on a leader or a follower (KIP-392). With
    /// `read_committed`, reads up to the last stable offset.
    fn fetch(
        &mut self,
        request: ClientRequest,
        id: TopicIdPartition,
        (position, epoch): (Offset, LeaderEpoch),
        read_committed: bool,
        env: &mut Env<'_>,
    ) -> Option<Response> {
        let replica = match local_replica(id, epoch, env) {
            Ok(replica) => replica,
            Err(code) => return Some(Response::Fetched(Err(code))),
        };
        let offsets = replica.log.offsets();
        let end = if read_committed { offsets.last_stable_offset } else { offsets.high_watermark };
        if position > end {
            // The client got this position from a replica that is further ahead.
            return Some(match read_committed {
                true => Response::FetchedCommitted(Vec::new(), Vec::new()),
                false => Response::Fetched(Ok(Vec::new())),
            });
        }
        env.machine.read(id, request, position, end, read_committed);
        None
    }

    /// The current leader epoch to pass to the log's epoch lookups, unless a planted bug omits it.
    fn epoch_for_clients(&self, epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        (!self.settings.planted.has(PlantedBug::EmptyEpochNotReported)).then_some(epoch)
    }

    /// Returns the log start offset or the high watermark. A new leader returns the latter only once it is up
    /// to date (KIP-207).
    fn list_offset(
        &self,
        id: TopicIdPartition,
        spec: OffsetSpec,
        epoch: LeaderEpoch,
        env: &Env<'_>,
    ) -> Result<(Offset, LeaderEpoch), ErrorCode> {
        let replica = leader_replica(id, epoch, env)?;
        let offsets = replica.log.offsets();
        match spec {
            OffsetSpec::Earliest => {
                let start = replica.log.exact_log_start_offset().map_err(|error| error.code())?;
                let start_epoch = replica.log.epoch_for_offset(start, self.epoch_for_clients(epoch));
                Ok((start, start_epoch.unwrap_or(LeaderEpoch::UNKNOWN)))
            }
            OffsetSpec::Latest if !replica.is_high_watermark_current() => {
                Err(ErrorCode::OFFSET_NOT_AVAILABLE)
            }
            OffsetSpec::Latest => Ok((offsets.high_watermark, epoch)),
        }
    }

    /// Deletes the records below `before`, if this broker is the leader and `before` is at most its high
    /// watermark.
    fn delete_records(
        &self,
        client: Address,
        correlation_id: u64,
        id: TopicIdPartition,
        before: Offset,
        env: &Env<'_>,
    ) -> Option<Response> {
        let shard = Rc::clone(env.machine.shard());
        let replica = shard.replicas().get(&id);
        let leader = replica.filter(|replica| matches!(replica.role(), Role::Leader { .. }));
        let Some(replica) = leader.filter(|replica| before <= replica.log.offsets().high_watermark) else {
            return Some(Response::Failed);
        };
        let (host, epoch) = (Rc::clone(&shard), replica.leader_epoch());
        shard.spawn(Box::pin(async move {
            let deleted = broker_engine::remote::delete_records(&host, &replica.log, before).await;
            host.emit(Event::LogStartsMayHaveAdvanced);
            let is_done = match deleted {
                Ok(start) => {
                    log_start::on_records_deleted(&host, &id, start).await == CommitOutcome::Committed
                }
                Err(_) => false,
            };
            if is_done {
                host.emit(Event::DeletionAcknowledged(id, epoch, before));
            }
            host.respond(client, correlation_id, if is_done { Response::Done } else { Response::Failed });
        }));
        None
    }
}

/// Returns the local replica if it is a leader or follower in the client's leader epoch (KIP-320). A stale
/// leader still serves reads.
fn local_replica(
    id: TopicIdPartition,
    epoch: LeaderEpoch,
    env: &Env<'_>,
) -> Result<Rc<HostedReplica<SimDisk>>, ErrorCode> {
    let replica = env.machine.shard().replicas().get(&id);
    let serving = replica.filter(|replica| replica.is_stale_leader() || replica.role() != Role::Leaderless);
    // The oracle has no history against which to check reads of discarded records.
    let serving = serving.filter(|_| !env.is_outdated(id, epoch) && !env.oracle.is_truncating(id));
    let replica = serving.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    match epoch.cmp(&replica.leader_epoch()) {
        Ordering::Less => Err(ErrorCode::FENCED_LEADER_EPOCH),
        Ordering::Equal => Ok(replica),
        Ordering::Greater => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
    }
}

/// Like `local_replica`, but only for the leader.
fn leader_replica(
    id: TopicIdPartition,
    epoch: LeaderEpoch,
    env: &Env<'_>,
) -> Result<Rc<HostedReplica<SimDisk>>, ErrorCode> {
    let is_leader = |replica: &Rc<HostedReplica<SimDisk>>| matches!(replica.role(), Role::Leader { .. });
    local_replica(id, epoch, env)
        .and_then(|replica| Some(replica).filter(is_leader).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER))
}

/// Builds a fetch response, which includes the aborted transactions for a `read_committed` fetch.
pub(super) fn fetch_response(
    id: TopicIdPartition,
    result: Result<Vec<StoredBatch>, ErrorCode>,
    aborted: Option<Vec<AbortedTransaction>>,
    env: &mut Env<'_>,
) -> Response {
    match result {
        Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {
            let log = env.machine.log(id);
            Response::OutOfRange(log.map_or(Offset::ZERO, |log| log.offsets().log_start_offset))
        }
        result => match (result, aborted) {
            (Ok(batches), Some(aborted)) => Response::FetchedCommitted(batches, aborted),
            (result, _) => Response::Fetched(result),
        },
    }
}
