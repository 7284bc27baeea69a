//! The shard as the host of mirrors, and their client of the other simulated cluster. Each request runs on one
//! of that cluster's shards, and responds as its Kafka request would.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use broker_engine::coordinators::operations;
use broker_engine::data::host::AppendHost;
use broker_engine::mirror::source::{
    FetchPosition, FetchSession, FetchedPartition, PeerMirror, PerPartition, Source, SourceCluster,
    SourceConfig, SourceError, SourceFetch, SourceFuture, SourceGroups, SourceRange, SourceTopic,
};
use broker_engine::mirror::{MirrorHost, MirrorState, control, cuts};
use broker_engine::replication::{Host, HostedReplica};
use broker_engine::share::ShareHost;
use broker_runtime::budget::Budget;
use bytes::Bytes;
use coord::group::GroupCoordinator;
use coord::metadata::MetadataImage;
use coord::metadata::mirror::{CommittedOffset, Cut, Definition, GroupOffsets, SourceLocation};
use coord::replica::Role;
use coord::security::AclBinding;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use coord::types::BrokerId;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{LocalBoxFuture, ready, select_all};
use protocol::ErrorCode;
use protocol::messages::offset_fetch::OffsetFetchRequestGroup;
use protocol::messages::{AlterMirrorRequest, DescribeMirrorsRequest};
use storage::disk::SimDisk;
use storage::{LeaderEpoch, Offset, PartitionId, PartitionLog, TopicIdPartition};
use uuid::Uuid;

use super::{Event, Shard};
use crate::message::OFFSETS_TOPIC;
use crate::mirroring::{Call, Target, address};

const TIMEOUT: Duration = Duration::from_millis(1_000);
/// A cut waits for a multiple of the previous pause of transactions.
const CUT_WAIT: Duration = Duration::from_secs(5);
/// The size limit of one partition in a fetch.
const PARTITION_BYTES: usize = 1_500;

impl Shard {
    /// Starts or wakes the tasks of mirrors, once replication is open.
    pub(crate) fn refresh_mirrors(self: &Rc<Self>) {
        if self.replicas().broker_epoch().is_some() {
            broker_engine::mirror::on_metadata_changed(self);
        }
    }
}

impl MirrorHost for Shard {
    fn mirrors(&self) -> &MirrorState<Self> {
        &self.mirrors
    }

    fn fetch_budget(&self) -> &Budget {
        self.response_budget()
    }

    fn on_truncation(&self, log: &PartitionLog<SimDisk>, is_complete: bool) {
        let (id, end) = (log.id(), log.offsets().log_end_offset);
        let restart_at = (log.local_start_offset() == end).then_some(end);
        self.emit(match is_complete {
            true => Event::Truncated { id, restart_at, truncate_to: Some(end) },
            false => Event::TruncationStarted(id),
        });
    }

    fn open_source(self: &Rc<Self>, definition: &Definition, _: Option<&str>) -> Rc<dyn Source> {
        // A cluster cannot reach its own address.
        let is_own = definition.source == SourceLocation::Cluster(vec![address(&self.image())], None);
        Rc::new(OtherCluster(if is_own { Weak::new() } else { Rc::downgrade(self) }))
    }
}

/// Holds the calling shard.
#[derive(Clone)]
struct OtherCluster(Weak<Shard>);

impl OtherCluster {
    /// Runs `serve` on a shard of the other cluster, which may take `wait` longer than the timeout.
    fn call_waiting<T: 'static>(
        &self,
        to: Target,
        wait: Duration,
        serve: impl FnOnce(Rc<Shard>) -> SourceFuture<'static, T> + 'static,
    ) -> SourceFuture<'static, T> {
        let Some(caller) = self.0.upgrade() else {
            return ready(Err(SourceError::Unreachable("no route".to_owned()))).boxed_local();
        };
        let (from, (sender, receiver)) = (Target::Node(caller.broker_id), oneshot::channel());
        let request = move |server: &Rc<Shard>| {
            if server.replicas().broker_epoch().is_some() {
                let (shard, response) = (Rc::clone(server), serve(Rc::clone(server)));
                server.spawn(Box::pin(response.map(move |response| {
                    shard.emit(Event::Call(from, Call(Box::new(|_| drop(sender.send(response))))));
                })));
            }
        };
        Box::pin(async move {
            caller.emit(Event::Call(to, Call(Box::new(request))));
            let response = caller.timeout(TIMEOUT + wait, receiver).await.and_then(Result::ok);
            response.unwrap_or_else(|| Err(SourceError::Unreachable(format!("{to:?} does not respond"))))
        })
    }

    fn call<T: 'static, F: Future<Output = Result<T, SourceError>> + 'static>(
        &self,
        to: Target,
        serve: impl FnOnce(Rc<Shard>) -> F + 'static,
    ) -> SourceFuture<'static, T> {
        self.call_waiting(to, Duration::ZERO, |shard| serve(shard).boxed_local())
    }

    /// The metadata of a random node, which may be outdated.
    fn image(&self) -> SourceFuture<'static, Rc<MetadataImage>> {
        self.call(Target::AnyNode, |shard| ready(Ok(shard.image())))
    }
}

fn rejected(code: ErrorCode, message: Option<&str>) -> SourceError {
    SourceError::Rejected(code, message.map_or_else(|| format!("{code:?}"), str::to_owned))
}

fn check(code: i16, message: Option<&str>) -> Result<(), SourceError> {
    if code == 0 { Ok(()) } else { Err(rejected(ErrorCode(code), message)) }
}

fn leader_replica(shard: &Shard, id: TopicIdPartition) -> Result<Rc<HostedReplica<SimDisk>>, ErrorCode> {
    let replica = shard.replicas().get(&id).filter(|replica| matches!(replica.role(), Role::Leader { .. }));
    replica.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
}

fn log_range(shard: &Shard, id: TopicIdPartition) -> Result<SourceRange, ErrorCode> {
    let replica = leader_replica(shard, id)?;
    let log_start_offset = replica.log.exact_log_start_offset().map_err(|error| error.code())?;
    let storage::LogOffsets { last_stable_offset, high_watermark, .. } = replica.log.offsets();
    let range = SourceRange { log_start_offset, last_stable_offset, high_watermark };
    replica.is_high_watermark_current().then_some(range).ok_or(ErrorCode::OFFSET_NOT_AVAILABLE)
}

fn group_offsets(coordinator: &GroupCoordinator, image: &MetadataImage) -> Vec<GroupOffsets> {
    let groups = coordinator.list_groups(&[], &[]).into_iter().map(|group| {
        let request =
            OffsetFetchRequestGroup { group_id: group.group_id, topics: None, ..Default::default() };
        let mut offsets = Vec::new();
        for topic in coordinator.offset_fetch(&request, false).topics {
            let Some(topic_id) = image.topic(&topic.name).map(|topic| topic.id) else { continue };
            let committed = topic.partitions.iter().filter(|partition| partition.committed_offset >= 0);
            offsets.extend(committed.map(|partition| CommittedOffset {
                id: TopicIdPartition::new(topic_id, PartitionId(partition.partition_index)),
                offset: Offset(partition.committed_offset),
                metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
            }));
        }
        GroupOffsets { group: request.group_id.into_owned(), offsets, ..GroupOffsets::default() }
    });
    let mut groups: Vec<_> = groups.collect();
    groups.sort_by(|a, b| a.group.cmp(&b.group));
    groups
}

impl Source for OtherCluster {
    fn describe(&self, _: Option<Vec<Uuid>>) -> SourceFuture<'_, SourceCluster> {
        Box::pin(async {
            let image = self.image().await?;
            let topics = image.topics().map(|topic| SourceTopic {
                name: topic.name.to_string(),
                id: topic.id,
                is_internal: topic.is_internal(),
                replication_factor: 3,
                leaders: (topic.partitions.iter())
                    .map(|state| (state.leader.is_some().then_some(state.leader.0), state.leader_epoch))
                    .collect(),
            });
            Ok(SourceCluster {
                cluster_id: protocol::uuid_text(image.cluster_id()),
                topics: topics.collect(),
                point_ms: None,
            })
        })
    }

    fn fetch_session(&self, leader: i32) -> Box<dyn FetchSession> {
        Box::new(Session { cluster: self.clone(), leader: BrokerId(leader), partitions: BTreeMap::new() })
    }

    fn epoch_ends(
        &self,
        leader: i32,
        epochs: Vec<(TopicIdPartition, LeaderEpoch)>,
    ) -> SourceFuture<'_, PerPartition<Option<(LeaderEpoch, Offset)>>> {
        self.call(Target::Node(BrokerId(leader)), |shard| {
            let ends = epochs.into_iter().map(|(id, epoch)| {
                let replica = leader_replica(&shard, id)?;
                Ok(replica.log.end_offset_for_epoch(epoch, Some(replica.leader_epoch())))
            });
            ready(Ok(ends.collect()))
        })
    }

    fn log_ranges(&self, partitions: Vec<TopicIdPartition>) -> SourceFuture<'_, PerPartition<SourceRange>> {
        Box::pin(async move {
            let (image, mut ranges) = (self.image().await?, Vec::new());
            for id in partitions {
                ranges.push(match image.partition(id).map(|state| state.leader) {
                    Some(leader) if leader.is_some() => {
                        self.call(Target::Node(leader), move |shard| ready(Ok(log_range(&shard, id)))).await?
                    }
                    _ => Err(ErrorCode::LEADER_NOT_AVAILABLE),
                });
            }
            Ok(ranges)
        })
    }

    fn topic_configs(&self, topics: Vec<String>) -> SourceFuture<'_, PerPartition<Vec<SourceConfig>>> {
        let config = |(name, value): (&String, &String)| SourceConfig {
            name: name.clone(),
            // Only this cluster's own profile decides whether it may have a single in-sync replica.
            value: Some(if name == "min.insync.replicas" { "2".to_owned() } else { value.clone() }),
            is_override: true,
            is_default: false,
        };
        Box::pin(async move {
            let image = self.image().await?;
            let topics =
                topics.iter().map(|name| image.topic(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
            Ok(topics.map(|topic| Ok(topic?.configs.iter().map(config).collect())).collect())
        })
    }

    fn groups(&self, _max_bytes: usize) -> SourceFuture<'_, SourceGroups> {
        Box::pin(async {
            let (image, mut groups) = (self.image().await?, Vec::new());
            for (index, state) in
                image.topic(OFFSETS_TOPIC).iter().flat_map(|topic| topic.indexed_partitions())
            {
                let read = async move |shard: Rc<Shard>| {
                    let query = |coordinator: &GroupCoordinator| group_offsets(coordinator, &shard.image());
                    operations::read(&shard, index.0, query).await.map_err(|code| rejected(code, None))
                };
                groups.extend(self.call(Target::Node(state.leader), read).await?);
            }
            Ok(SourceGroups { offsets: groups, denied: Vec::new() })
        })
    }

    fn acls(&self) -> SourceFuture<'_, Option<Vec<AclBinding>>> {
        ready(Ok(None)).boxed_local()
    }

    fn quotas(&self) -> SourceFuture<'_, BTreeMap<(QuotaEntity, QuotaKey), f64>> {
        ready(Ok(BTreeMap::new())).boxed_local()
    }

    fn users(&self) -> SourceFuture<'_, Vec<String>> {
        ready(Ok(Vec::new())).boxed_local()
    }

    fn schema_log(&self, _: Offset) -> SourceFuture<'_, Option<(Bytes, Offset)>> {
        ready(Ok(None)).boxed_local()
    }

    fn cut(&self, _max_bytes: usize) -> SourceFuture<'_, Cut> {
        let take = move |shard: Rc<Shard>| async move {
            cuts::take(&shard).await.map_err(|(code, message)| SourceError::Rejected(code, message))
        };
        self.call_waiting(Target::Controller, CUT_WAIT, move |shard| take(shard).boxed_local())
    }

    fn peer_mirror(&self, name: String, includes_copied: bool) -> SourceFuture<'_, Option<PeerMirror>> {
        self.call(Target::Controller, async move |shard| {
            let request =
                DescribeMirrorsRequest { name: Some(name.into()), includes_copied, ..Default::default() };
            let response = control::describe(&shard, &request).await;
            check(response.error_code, response.error_message.as_deref())?;
            Ok(response.mirrors.first().map(PeerMirror::from))
        })
    }

    fn alter_peer_mirror(&self, request: AlterMirrorRequest<'static>) -> SourceFuture<'_, ()> {
        self.call(Target::Controller, async move |shard| {
            let response = control::alter(&shard, &request).await;
            check(response.error_code, response.error_message.as_deref())
        })
    }
}

/// A partition's position, and the log start offset and high watermark that the last response had.
type SessionPartition = (FetchPosition, Option<(Offset, Offset)>);

struct Session {
    cluster: OtherCluster,
    leader: BrokerId,
    partitions: BTreeMap<TopicIdPartition, SessionPartition>,
}

impl FetchSession for Session {
    fn fetch(&mut self, request: SourceFetch) -> SourceFuture<'_, Vec<FetchedPartition>> {
        let SourceFetch { changed, removed, max_bytes, max_wait } = request;
        self.partitions.retain(|id, _| !removed.contains(id));
        self.partitions.extend(changed.into_iter().map(|position| (position.id, (position, None))));
        let partitions = self.partitions.values().copied().collect();
        let serve = move |shard| serve_fetch(shard, partitions, max_bytes, max_wait).map(Ok).boxed_local();
        let fetched = self.cluster.call_waiting(Target::Node(self.leader), max_wait, serve);
        Box::pin(async {
            let fetched = fetched.await?;
            for partition in &fetched {
                let offsets = Some((partition.log_start_offset, partition.high_watermark));
                self.partitions.entry(partition.id).and_modify(|(_, reported)| *reported = offsets);
            }
            Ok(fetched)
        })
    }
}

/// Waits for records, and returns the partitions with records, an error or changed offsets.
async fn serve_fetch(
    shard: Rc<Shard>,
    partitions: Vec<SessionPartition>,
    max_bytes: usize,
    max_wait: Duration,
) -> Vec<FetchedPartition> {
    let has_records = |(position, _): &SessionPartition| -> LocalBoxFuture<'static, ()> {
        match fetched_replica(&shard, position) {
            Ok(replica) => replica.committed(position.offset.next()).map(drop).boxed_local(),
            Err(_) => ready(()).boxed_local(),
        }
    };
    select_all(partitions.iter().map(has_records).chain([shard.sleep(max_wait)])).await;
    let mut fetched = Vec::new();
    for (position, reported) in partitions {
        let partition = read(&shard, &position, max_bytes).await.unwrap_or_else(|error| FetchedPartition {
            id: position.id,
            error,
            log_start_offset: Offset(-1),
            high_watermark: Offset(-1),
            records: Bytes::new(),
        });
        let is_unchanged = reported == Some((partition.log_start_offset, partition.high_watermark));
        if partition.error != ErrorCode::NONE || !partition.records.is_empty() || !is_unchanged {
            fetched.push(partition);
        }
    }
    fetched
}

fn fetched_replica(shard: &Shard, position: &FetchPosition) -> Result<Rc<HostedReplica<SimDisk>>, ErrorCode> {
    let replica = leader_replica(shard, position.id)?;
    let offsets = replica.log.offsets();
    match position.current_leader_epoch.cmp(&replica.leader_epoch()) {
        Ordering::Less => Err(ErrorCode::FENCED_LEADER_EPOCH),
        Ordering::Greater => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        _ if (offsets.log_start_offset..=offsets.log_end_offset).contains(&position.offset) => Ok(replica),
        _ => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
    }
}

async fn read(
    shard: &Shard,
    position: &FetchPosition,
    max_bytes: usize,
) -> Result<FetchedPartition, ErrorCode> {
    let (replica, FetchPosition { id, offset, .. }) = (fetched_replica(shard, position)?, *position);
    let storage::LogOffsets { log_start_offset, high_watermark, .. } = replica.log.offsets();
    let mut records = Bytes::new();
    if offset < high_watermark {
        if replica.log.is_remote(offset) {
            shard.timeout(Duration::from_millis(200), replica.log.wait_for_download(offset)).await;
        }
        // A whole compacted log must be copied within its delete.retention.ms.
        let limit = if high_watermark - offset > 200 { max_bytes } else { max_bytes.min(PARTITION_BYTES) };
        let read = replica.log.read(offset, high_watermark, limit, true).await;
        records = read.map_err(|error| error.code())?.slices.concat().into();
    }
    Ok(FetchedPartition { id, error: ErrorCode::NONE, log_start_offset, high_watermark, records })
}
