//! Dispatches client requests, and handles those of producers and consumers.

use std::cmp::Ordering;
use std::rc::Rc;

use broker_engine::controller::ControllerHost;
use broker_engine::data::host::AppendHost;
use broker_engine::replication::{CommitOutcome, Host, Hosted, log_start, replicas};
use bytes::Bytes;
use coord::planted::PlantedBug;
use coord::replica::Role;
use coord::types::LeaderEpoch;
use coord::znode::Delivery;
use protocol::ErrorCode;
use protocol::records::{Origin, ValidationLimits, validate};
use storage::disk::SimDisk;
use storage::{AbortedTransaction, AppendContext, Offset, TopicIdPartition};

use super::classic::classic_request;
use super::{Env, Message, Out, Process, admin, groups, transactions};
use crate::message::{Address, ClusterMetadata, OffsetSpec, PartitionMetadata, Request, Response};
use crate::shard::{ClientRequest, Event, StoredBatch};

impl Process {
    pub(super) fn serve(&mut self, from: Address, number: u64, request: Request, env: &mut Env<'_>) {
        let response = match request {
            Request::Metadata => Some(Response::Metadata(self.metadata(env))),
            Request::Produce(id, batch) => {
                self.produce(from, number, id, &batch, env).err().map(|code| Response::Produced(Err(code)))
            }
            Request::Fetch(id, position, epoch) => {
                self.fetch((from, number), id, (position, epoch), false, env)
            }
            Request::FetchCommitted(id, position, epoch) => {
                self.fetch((from, number), id, (position, epoch), true, env)
            }
            Request::ListOffset(id, spec, epoch) => {
                Some(Response::OffsetListed(self.list_offset(id, spec, epoch, env)))
            }
            Request::EndOfEpoch(id, of, epoch) => {
                let led = led(id, epoch, env);
                let led_in = self.epoch_for_clients(epoch);
                let end = led.map(|hosted| hosted.log.end_offset_for_epoch(of, led_in));
                Some(Response::EpochEnded(end))
            }
            Request::DeleteRecords(id, before) => self.delete_records(from, number, id, before, env),
            // No coordinator runs before the logs are open.
            Request::CommitOffset(..)
            | Request::GroupHeartbeat(_)
            | Request::StreamsHeartbeat(..)
            | Request::Classic(_)
            | Request::FetchOffset(_)
            | Request::FetchStableOffset(_)
            | Request::Queue(..)
            | Request::SchemaLog(_)
            | Request::Transaction(_)
                if !self.has_logs =>
            {
                Some(Response::NotCoordinator)
            }
            Request::CommitOffset(of, offset, member) => {
                groups::commit_offset(env.shard.shard(), (from, number), of, offset, member);
                None
            }
            Request::SchemaLog(request) => {
                let host = Rc::clone(env.shard.shard());
                env.shard.shard().spawn(Box::pin(async move {
                    let outcome = broker_engine::schemas::exchange(&host, request).await;
                    host.answer(from, number, outcome.map_or(Response::Failed, Response::SchemaLog));
                }));
                None
            }
            Request::Queue(member, request) => {
                super::queues::serve(env.shard.shard(), (from, number), member, request);
                None
            }
            Request::GroupHeartbeat(heartbeat) => {
                groups::heartbeat(env.shard.shard(), (from, number), heartbeat);
                None
            }
            Request::StreamsHeartbeat(home, request) => {
                groups::ask_coordinator(
                    env.shard.shard(),
                    home,
                    (from, number),
                    groups::HEARTBEAT_VERSION,
                    move |core, context| core.streams_group_heartbeat(context, &request),
                );
                None
            }
            Request::Classic(request) => {
                classic_request(env.shard.shard(), (from, number), request);
                None
            }
            Request::FetchOffset(of) => {
                groups::fetch_offset(env.shard.shard(), (from, number), of, false);
                None
            }
            Request::FetchStableOffset(of) => {
                groups::fetch_offset(env.shard.shard(), (from, number), of, true);
                None
            }
            Request::Transaction(request) => {
                transactions::serve(env.shard.shard(), (from, number), request);
                None
            }
            Request::Znodes(traffic) => match from {
                Address::Client(client) if self.has_logs => {
                    env.shard.shard().take_znode_traffic(client, number, traffic);
                    None
                }
                _ => Some(Response::Znodes(Delivery { is_end: true, ..Delivery::default() })),
            },
            Request::Admin(command) => {
                admin::serve(env.shard.shard(), (from, number), command);
                None
            }
        };
        if let Some(response) = response {
            env.out.push(Out::Send(from, Message::Response(number, response)));
        }
    }

    fn metadata(&self, env: &Env<'_>) -> ClusterMetadata {
        let mut partitions = Vec::new();
        for topic in
            env.shard.shard().image().topics().filter(|topic| !topic.name.starts_with(crate::tiering::CLONES))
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
        ClusterMetadata { controller: env.shard.shard().metadata().leadership().leader, partitions }
    }

    /// Appends an idempotent producer's batch with acks=all. The response is sent once the batch is
    /// committed, also for a duplicate.
    fn produce(
        &self,
        client: Address,
        number: u64,
        id: TopicIdPartition,
        batch: &Bytes,
        env: &mut Env<'_>,
    ) -> Result<(), ErrorCode> {
        let now_ms = self.now(env).wall;
        let shard = Rc::clone(env.shard.shard());
        let hosted = shard.replicas().get(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let validated =
            validate(batch, &ValidationLimits::default(), now_ms.0).expect("batches are built here");
        let leader_epoch = hosted.leader_epoch();
        let context = AppendContext { leader_epoch, now_ms, origin: Origin::Client, transaction_version: 0 };
        let appended = replicas::append(&shard, &hosted, batch, &validated, context, true);
        let appended = appended.map_err(|error| error.code())?;
        env.oracle.count("repetitions recognised", u64::from(appended.duplicate));
        let committed = hosted.committed(appended.last_offset.next());
        let answering = Rc::clone(&shard);
        shard.spawn(Box::pin(async move {
            let outcome = match committed.await {
                CommitOutcome::Committed => Ok(appended.base_offset),
                CommitOutcome::NotLeader => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            };
            answering.answer(client, number, Response::Produced(outcome));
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
        ended_only: bool,
        env: &mut Env<'_>,
    ) -> Option<Response> {
        let hosted = match held(id, epoch, env) {
            Ok(hosted) => hosted,
            Err(code) => return Some(Response::Fetched(Err(code))),
        };
        let offsets = hosted.log.offsets();
        let end = if ended_only { offsets.last_stable_offset } else { offsets.high_watermark };
        if position > end {
            // The client got this position from a replica that is further ahead.
            return Some(match ended_only {
                true => Response::FetchedCommitted(Vec::new(), Vec::new()),
                false => Response::Fetched(Ok(Vec::new())),
            });
        }
        env.shard.read(id, request, position, end, ended_only);
        None
    }

    /// The current leader epoch to pass to the log's epoch lookups, unless a planted bug omits it.
    fn epoch_for_clients(&self, epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        (!self.settings.planted.has(PlantedBug::QuietEpochUnknown)).then_some(epoch)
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
        let hosted = led(id, epoch, env)?;
        let offsets = hosted.log.offsets();
        match spec {
            OffsetSpec::Earliest => {
                let start = hosted.log.exact_log_start_offset().map_err(|error| error.code())?;
                let of_start = hosted.log.epoch_for_offset(start, self.epoch_for_clients(epoch));
                Ok((start, of_start.unwrap_or(LeaderEpoch::UNKNOWN)))
            }
            OffsetSpec::Latest if !hosted.knows_latest_offset() => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            OffsetSpec::Latest => Ok((offsets.high_watermark, epoch)),
        }
    }

    /// Deletes the records below `before`, if this broker is the leader.
    fn delete_records(
        &self,
        client: Address,
        number: u64,
        id: TopicIdPartition,
        before: Offset,
        env: &Env<'_>,
    ) -> Option<Response> {
        let shard = Rc::clone(env.shard.shard());
        let hosted = shard.replicas().get(&id);
        let led = hosted.filter(|hosted| matches!(hosted.role(), Role::Leader { .. }));
        let Some(hosted) = led.filter(|hosted| before <= hosted.log.offsets().high_watermark) else {
            return Some(Response::Failed);
        };
        let deleting = Rc::clone(&shard);
        shard.spawn(Box::pin(async move {
            let deleted = broker_engine::remote::delete_records(&deleting, &hosted.log, before).await;
            deleting.tell(Event::Trimmed);
            let is_done = match deleted {
                Ok(start) => {
                    log_start::records_deleted(&deleting, &id, start).await == CommitOutcome::Committed
                }
                Err(_) => false,
            };
            if is_done {
                deleting.tell(Event::DeletionAcknowledged(id, before));
            }
            deleting.answer(client, number, if is_done { Response::Done } else { Response::Failed });
        }));
        None
    }
}

/// Returns the local replica if it is a leader or follower in the client's leader epoch (KIP-320). A stale
/// leader still serves reads.
fn held(id: TopicIdPartition, epoch: LeaderEpoch, env: &Env<'_>) -> Result<Rc<Hosted<SimDisk>>, ErrorCode> {
    let hosted = env.shard.shard().replicas().get(&id);
    let held = hosted.filter(|hosted| hosted.is_stale_leader() || hosted.role() != Role::Leaderless);
    let hosted = held.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    match epoch.cmp(&hosted.leader_epoch()) {
        Ordering::Less => Err(ErrorCode::FENCED_LEADER_EPOCH),
        Ordering::Equal => Ok(hosted),
        Ordering::Greater => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
    }
}

/// Like `local_replica`, but only for the leader.
fn led(id: TopicIdPartition, epoch: LeaderEpoch, env: &Env<'_>) -> Result<Rc<Hosted<SimDisk>>, ErrorCode> {
    let leads = |hosted: &Rc<Hosted<SimDisk>>| matches!(hosted.role(), Role::Leader { .. });
    held(id, epoch, env)
        .and_then(|hosted| Some(hosted).filter(leads).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER))
}

/// Builds a fetch response, which includes the aborted transactions for a `read_committed` fetch.
pub(super) fn fetched(
    id: TopicIdPartition,
    result: Result<Vec<StoredBatch>, ErrorCode>,
    aborted: Option<Vec<AbortedTransaction>>,
    env: &mut Env<'_>,
) -> Response {
    match result {
        Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {
            let log = env.shard.log(id);
            Response::OutOfRange(log.map_or(Offset::ZERO, |log| log.offsets().log_start_offset))
        }
        result => match (result, aborted) {
            (Ok(batches), Some(aborted)) => Response::FetchedCommitted(batches, aborted),
            (result, _) => Response::Fetched(result),
        },
    }
}
