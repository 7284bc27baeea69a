//! ReadReplica: reads a range of records from another replica, whether or not it leads or is in sync.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use broker_transport::cluster::Purpose;
use bytes::Bytes;
use coord::replica::Role;
use coord::types::{BrokerId, PartitionId};
use protocol::frame::{decode_request_header, encode_response};
use protocol::messages::read_replica::{ReadReplicaRequest, ReadReplicaResponse};
use protocol::records::iter_batches;
use protocol::wire::Records;
use protocol::{ApiKey, ErrorCode, Message};
use storage::partition::{RecordSource, RepairFetch};
use storage::{LeaderEpoch, Offset, PartitionLog, ReadError, TopicIdPartition};

use super::sizes;
use crate::controller::ControllerHost;
use crate::links::rpc::{RpcClient, decode_response_frame, request_frame, serve_requests};

const VERSION: i16 = 0;
const READ_BYTES: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The other replicas of a log, for one attempt to repair it.
pub(super) struct Peers<'a, H: ControllerHost> {
    shard: &'a Rc<H>,
    rpc_client: &'a RpcClient<H::PeerLink>,
    log: &'a PartitionLog<H::Disk>,
    /// The peers that did not respond. They get no further requests.
    unresponsive: RefCell<BTreeSet<BrokerId>>,
    /// The peers that returned an error, and may have the records.
    failed: RefCell<BTreeSet<BrokerId>>,
}

impl<'a, H: ControllerHost> Peers<'a, H> {
    pub(crate) fn new(
        shard: &'a Rc<H>,
        rpc_client: &'a RpcClient<H::PeerLink>,
        log: &'a PartitionLog<H::Disk>,
    ) -> Self {
        Peers { shard, rpc_client, log, unresponsive: RefCell::default(), failed: RefCell::default() }
    }

    /// Returns the replicas that could not be read, and so may have the missing records.
    pub(crate) fn unreadable_peers(&self) -> Vec<BrokerId> {
        self.unresponsive.borrow().union(&self.failed.borrow()).copied().collect()
    }

    /// Reads `offsets` from one peer. Returns `None` if `from_leader` is set, the peer is an undamaged
    /// leader, and its log end offset is at or below `offsets.start`.
    async fn fetch_from(
        &self,
        peer: BrokerId,
        offsets: &Range<Offset>,
        from_leader: bool,
    ) -> Option<RepairFetch> {
        let unavailable = Some(RepairFetch::Unavailable { until: offsets.end });
        // A truncation may be waiting for this repair. Do not fetch the offsets that it will remove: the
        // leader's records there conflict with this log's epochs.
        let requested =
            offsets.start..self.pending_truncation().map_or(offsets.end, |to| to.min(offsets.end));
        if self.unresponsive.borrow().contains(&peer) || requested.is_empty() {
            return unavailable;
        }
        let frame = self.send_request(peer, &requested).await;
        let Some((frame, response)) = frame.as_ref().and_then(|frame| {
            Some((frame, decode_response_frame::<ReadReplicaResponse<'_>>(frame, VERSION).ok()?))
        }) else {
            self.unresponsive.borrow_mut().insert(peer);
            return unavailable;
        };
        // A truncation may be waiting for records that the leader has deleted, and the leader sends no message
        // until the follower replies to its probe.
        if let Some(replica) = self.shard.replicas().get(&self.log.id()) {
            let epoch = LeaderEpoch(response.current_leader_epoch);
            replica.record_leader_start(epoch, Offset(response.log_start_offset));
        }
        let next_offset = Offset(response.next_offset);
        match ErrorCode(response.error_code) {
            ErrorCode::NONE
                if self.has_same_history(&response) && (response.is_intact_leader || !from_leader) =>
            {
                let batches = match response.records {
                    Some(Records::Borrowed(bytes)) => frame.slice_ref(bytes),
                    _ => Bytes::new(),
                };
                Some(RepairFetch::Records { batches, next_offset })
            }
            ErrorCode::OFFSET_OUT_OF_RANGE if from_leader && response.is_intact_leader => None,
            ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE => {
                Some(RepairFetch::Unavailable { until: next_offset })
            }
            _ => {
                self.failed.borrow_mut().insert(peer);
                unavailable
            }
        }
    }

    async fn send_request(&self, peer: BrokerId, offsets: &Range<Offset>) -> Option<Bytes> {
        let TopicIdPartition { topic_id, partition } = self.log.id();
        let request = ReadReplicaRequest {
            topic_id,
            partition: partition.0,
            start_offset: offsets.start.0,
            end_offset: offsets.end.0,
            ..Default::default()
        };
        let frame = request_frame(&request, VERSION).ok()?;
        self.shard.timeout(TIMEOUT, self.rpc_client.call(self.shard, peer, frame)).await?.ok()
    }

    fn pending_truncation(&self) -> Option<Offset> {
        self.shard.replicas().get(&self.log.id())?.pending_truncation()
    }

    /// Returns whether the peer's records belong to this log's history. Two logs with the same leader epoch
    /// at an offset are identical up to that offset. A log copied after compaction may record later epoch
    /// start offsets, so it also suffices that the records are committed on both replicas, or that this log
    /// is known to match the leader's.
    fn has_same_history(&self, response: &ReadReplicaResponse<'_>) -> bool {
        let next = Offset(response.next_offset);
        // A truncation may have been scheduled while the request was in flight.
        if self.pending_truncation().is_some_and(|to| to < next) {
            return false;
        }
        self.log.epoch_of_record(Offset(next.0.saturating_sub(1))) == Some(LeaderEpoch(response.leader_epoch))
            || response.is_committed && next <= self.log.offsets().high_watermark && !self.may_have_diverged()
            || self.shard.replicas().get(&self.log.id()).is_some_and(|replica| {
                replica.matches_leader(LeaderEpoch(response.current_leader_epoch), next)
            })
    }

    /// Whether an unclean election may have replaced this log's committed records, at an offset that is not known
    /// yet.
    fn may_have_diverged(&self) -> bool {
        let latest_epoch = self.log.latest_leader_epoch().unwrap_or(LeaderEpoch::UNKNOWN);
        self.pending_truncation().is_none()
            && self.shard.partition_state(&self.log.id()).is_none_or(|state| {
                latest_epoch < state.last_unclean_epoch && !state.is_in_isr_or_elr(self.shard.broker_id())
            })
    }
}

impl<H: ControllerHost> RecordSource for Peers<'_, H> {
    async fn fetch(&self, offsets: Range<Offset>) -> RepairFetch {
        let mut until = offsets.end;
        let Some(state) = self.shard.partition_state(&self.log.id()) else {
            return RepairFetch::Unavailable { until };
        };
        let mut peers: Vec<_> = state.replicas.iter().filter(|id| **id != self.shard.broker_id()).collect();
        // Prefer the leader, because a compacted log is eventually resynchronized with the leader's.
        peers.sort_by_key(|id| (**id != state.leader, !state.in_sync_replicas.contains(id)));
        let mut gap = None;
        for peer in peers {
            match self.fetch_from(*peer, &offsets, false).await.unwrap_or(RepairFetch::Unavailable { until })
            {
                RepairFetch::Unavailable { until: peer_until } => until = until.min(peer_until),
                // Without compaction, a gap is a loss that this peer has accepted. Another peer may still
                // have the records.
                records if !self.log.config().cleanup_compact && begins_with_gap(&records, offsets.start) => {
                    gap = gap.or(Some(records))
                }
                records => return records,
            }
        }
        gap.unwrap_or(RepairFetch::Unavailable { until })
    }

    async fn fetch_from_leader(&self, offsets: Range<Offset>) -> Option<RepairFetch> {
        let leader = self.shard.partition_state(&self.log.id()).map(|state| state.leader);
        match leader.filter(|leader| leader.is_some() && *leader != self.shard.broker_id()) {
            Some(leader) => self.fetch_from(leader, &offsets, true).await,
            None => Some(RepairFetch::Unavailable { until: offsets.end }),
        }
    }

    fn retained(&self, offsets: Range<Offset>) -> Range<Offset> {
        let leader_start =
            self.shard.replicas().get(&self.log.id()).and_then(|replica| replica.leader_start());
        let start = leader_start.map_or(offsets.start, |start| start.max(offsets.start));
        start..self.pending_truncation().map_or(offsets.end, |to| to.min(offsets.end)).max(start)
    }
}

fn begins_with_gap(fetched: &RepairFetch, start: Offset) -> bool {
    matches!(fetched, RepairFetch::Records { batches, .. } if iter_batches(batches).flatten().next().is_none_or(|batch| batch.base_offset() > start.0))
}

/// Serves the repair requests that arrive at this shard. All shards must have opened their logs.
pub(super) fn serve<H: ControllerHost>(shard: &Rc<H>) {
    let weak_shard = Rc::downgrade(shard);
    shard.accept_links(Purpose::Repair, move |link| {
        let Some(shard) = weak_shard.upgrade() else { return };
        Rc::clone(&shard).spawn(Box::pin(async move {
            serve_requests(
                link,
                |task| shard.spawn(task),
                Bytes::new(),
                |frame| handle(Rc::clone(&shard), frame),
            )
            .await;
        }));
    });
}

/// Returns the encoded response, or nothing if the request cannot be decoded.
async fn handle<H: ControllerHost>(shard: Rc<H>, frame: Bytes) -> Vec<Bytes> {
    let Ok((header, mut body)) = decode_request_header(&frame) else { return Vec::new() };
    if header.request_api_key == ApiKey::DescribeLogDirs as i16 {
        return sizes::describe(&shard).await.into_iter().collect();
    }
    let request = ReadReplicaRequest::decode(&mut body, header.request_api_version);
    let Some(request) = request.ok().filter(|_| header.request_api_key == ApiKey::ReadReplica as i16) else {
        return Vec::new();
    };
    let id = TopicIdPartition::new(request.topic_id, PartitionId(request.partition));
    let offsets = Offset(request.start_offset)..Offset(request.end_offset);
    let encoded = shard.mesh().call(shard.owner_of(&id), move |owner: &Rc<H>| {
        let owner = Rc::clone(owner);
        async move {
            encode_response(0, &read(&*owner, id, offsets).await, VERSION).map(|segments| segments.concat())
        }
    });
    encoded.await.into_iter().map(Bytes::from).collect()
}

async fn read(
    shard: &impl ControllerHost,
    id: TopicIdPartition,
    offsets: Range<Offset>,
) -> ReadReplicaResponse<'static> {
    let error_response = |code: ErrorCode, next: Offset| ReadReplicaResponse {
        error_code: code.code(),
        next_offset: next.0,
        ..Default::default()
    };
    let Some(log) = shard.store().partition(&id) else {
        return error_response(ErrorCode::NOT_LEADER_OR_FOLLOWER, offsets.end);
    };
    let current_leader_epoch = || {
        let leader =
            shard.replicas().get(&id).filter(|replica| matches!(replica.role(), Role::Leader { .. }));
        leader.map_or(LeaderEpoch::UNKNOWN, |replica| replica.leader_epoch()).0
    };
    let out_of_range = |until: Offset| ReadReplicaResponse {
        current_leader_epoch: current_leader_epoch(),
        log_start_offset: log.local_start_offset().0,
        ..error_response(ErrorCode::OFFSET_OUT_OF_RANGE, until.min(offsets.end))
    };
    let is_intact_leader = || {
        shard.partition_state(&id).is_some_and(|state| state.leader == shard.broker_id()) && !log.is_damaged()
    };
    if offsets.start >= log.offsets().log_end_offset {
        return ReadReplicaResponse { is_intact_leader: is_intact_leader(), ..out_of_range(offsets.end) };
    }
    let truncations_and_repairs = log.truncations_and_repairs();
    // Read past `offsets`, because only a later batch proves that a gap extends to `offsets.end`.
    let upper = log.offsets().durable_end_offset;
    let read = match log.read_for_replica(offsets.start, upper, READ_BYTES, true).await {
        // After a truncation, the reported epoch might not match the records read.
        Ok(_) if log.truncations_and_repairs() != truncations_and_repairs => {
            return error_response(ErrorCode::REPLICA_NOT_AVAILABLE, offsets.end);
        }
        Ok(read) if read.next_offset > offsets.start => read,
        Err(ReadError::Missing { last, .. }) => return out_of_range(last.next()),
        Err(ReadError::OffsetOutOfRange { log_start_offset, .. }) if offsets.start < log_start_offset => {
            return out_of_range(log_start_offset);
        }
        Ok(_) | Err(ReadError::OffsetOutOfRange { .. }) => return out_of_range(offsets.end),
        Err(error) => return error_response(error.code(), offsets.end),
    };
    let bytes = Bytes::from(read.slices.concat());
    let (mut length, mut next_offset) = (0, read.next_offset.min(offsets.end));
    for batch in iter_batches(&bytes).flatten() {
        if Offset(batch.next_offset()) > offsets.end {
            next_offset = offsets.end.min(Offset(batch.base_offset()));
            break;
        }
        length += batch.size();
    }
    if next_offset <= offsets.start {
        return out_of_range(offsets.end);
    }
    let (state, broker_id) = (shard.partition_state(&id), shard.broker_id());
    let is_in_sync = state.as_ref().is_some_and(|state| state.in_sync_replicas.contains(&broker_id));
    ReadReplicaResponse {
        current_leader_epoch: current_leader_epoch(),
        log_start_offset: log.local_start_offset().0,
        next_offset: next_offset.0,
        leader_epoch: log.epoch_of_record(Offset(next_offset.0 - 1)).unwrap_or(LeaderEpoch::UNKNOWN).0,
        is_committed: is_in_sync && next_offset <= log.offsets().high_watermark,
        is_intact_leader: is_intact_leader(),
        records: Some(Records::from(bytes.slice(..length))),
        ..Default::default()
    }
}
