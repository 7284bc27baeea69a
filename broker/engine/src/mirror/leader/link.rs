//! A shard's connection to a mirror's source. It assigns the partitions to one fetcher per source leader, and
//! follows the source's log start offsets.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coord::metadata::mirror::{Definition, LeaderEvent, MirrorStatus, Problem, ProblemKind, SourceLocation};
use coord::mirror::ProducerIdMap;
use futures::FutureExt;
use futures::future::{join, join_all};
use storage::{Offset, TopicIdPartition, WakeSignal};

use super::fetcher::{self, Inbox};
use super::partition::{Partition, may_be_compacted};
use super::{Task, reports, ticks_ms};
use crate::mirror::MirrorHost;
use crate::mirror::source::{Source, SourceCluster};
use crate::replication::RateLimiter;

/// The maximum age of the source's metadata. A deposed leader may respond without errors.
const METADATA_TICKS_MAX: i64 = 30;
/// After this long without a response, a fetcher's broker may have been replaced.
const STALL_TICKS: i64 = 3;
/// How often a partition stores its progress within `delete.retention.ms`.
const CHECKPOINTS_PER_RETENTION: i64 = 8;
/// One that is not compacted does so at most this often, in case the source starts compacting during an outage.
const UNCOMPACTED_CHECKPOINT_TICKS: u64 = 600;

pub(super) struct Link {
    definition: Definition,
    source_cluster_id: String,
    pub source: Rc<dyn Source>,
    pub producer_ids: ProducerIdMap,
    pub limiter: RateLimiter,
    /// Asks for the source's metadata.
    pub reroute: WakeSignal,
    /// The partitions to copy, by local id.
    partitions: RefCell<BTreeMap<TopicIdPartition, Rc<Partition>>>,
}

type Fetchers = BTreeMap<i32, (Rc<Inbox>, Task)>;

impl Link {
    pub(super) fn start<H: MirrorHost>(host: &Rc<H>, status: &MirrorStatus) -> (Rc<Link>, Task) {
        let link = Rc::new(Link {
            definition: status.definition.clone(),
            source_cluster_id: status.source_cluster_id.clone(),
            source: host.open_source(&status.definition, Some(&status.source_cluster_id)),
            producer_ids: ProducerIdMap(status.producer_id_key),
            limiter: RateLimiter::default(),
            reroute: WakeSignal::default(),
            partitions: RefCell::default(),
        });
        let work =
            join(route(Rc::clone(host), Rc::clone(&link)), maintain(Rc::clone(host), Rc::clone(&link)));
        (link, Task::spawn(&**host, work.map(drop).boxed_local()))
    }

    pub(super) fn is_for(&self, status: &MirrorStatus) -> bool {
        (&self.definition, &self.source_cluster_id, self.producer_ids.0)
            == (&status.definition, &status.source_cluster_id, status.producer_id_key)
    }

    /// Whether the source's leaders have their own logs. A bucket has one log for all of them.
    pub(super) fn has_replicas(&self) -> bool {
        !matches!(self.definition.source, SourceLocation::Bucket(_))
    }

    /// Gives this shard its part of the mirror's rate, by the number of partitions.
    pub(super) fn share_rate(&self, led: usize, total: usize) {
        let share = |rate: u64| (u128::from(rate) * led as u128 / total.max(1) as u128).max(1) as u64;
        self.limiter.set_rate(self.definition.max_bytes_per_second.map_or(0, share));
    }

    pub(super) fn add(&self, partition: Rc<Partition>) {
        self.partitions.borrow_mut().insert(partition.id, partition);
        self.reroute.wake();
    }

    pub(super) fn remove(&self, id: TopicIdPartition) {
        self.partitions.borrow_mut().remove(&id);
    }
}

/// Reads the source's metadata whenever it may be outdated.
async fn route<H: MirrorHost>(host: Rc<H>, link: Rc<Link>) {
    let (tick, mut fetchers) = (host.mirrors().tick, Fetchers::new());
    loop {
        link.reroute.wait().now_or_never();
        let topics: BTreeSet<_> =
            link.partitions.borrow().values().map(|each| each.source_id.topic_id).collect();
        if topics.is_empty() {
            fetchers.clear();
            link.reroute.wait().await;
            continue;
        }
        let valid_ticks = match link.source.describe(Some(topics.into_iter().collect())).await {
            Ok(cluster) => assign(&host, &link, &cluster, &mut fetchers),
            Err(error) => {
                for partition in link.partitions.borrow().values().filter(|each| each.route.get().is_none()) {
                    partition.problem.replace(Some(Problem::new(ProblemKind::Source, "", &error)));
                }
                1
            }
        };
        host.sleep(tick / 10).await;
        for _ in 0..valid_ticks {
            let is_requested = host.timeout(tick, link.reroute.wait()).await.is_some();
            let stalled_ms = host.now_ms() + -ticks_ms(&*host, STALL_TICKS);
            if is_requested || fetchers.values().any(|(inbox, _)| inbox.is_fetching_since(stalled_ms)) {
                break;
            }
        }
    }
}

/// Moves each partition to the fetcher of its source leader. Returns the ticks until the next check.
fn assign<H: MirrorHost>(
    host: &Rc<H>,
    link: &Rc<Link>,
    cluster: &SourceCluster,
    fetchers: &mut Fetchers,
) -> i64 {
    let topics: BTreeMap<_, _> = cluster.topics.iter().map(|topic| (topic.id, &topic.leaders)).collect();
    let (mut leaders, mut valid_ticks) = (BTreeSet::new(), METADATA_TICKS_MAX);
    for partition in link.partitions.borrow().values().filter(|each| each.divergence.borrow().is_none()) {
        let id = partition.source_id;
        match topics.get(&id.topic_id).and_then(|leaders| leaders.get(id.partition.0 as usize)) {
            Some(&(Some(leader), epoch)) if partition.route.get() != Some((leader, epoch)) => {
                partition.unassign();
                partition.route.set(Some((leader, epoch)));
                let start = || fetcher::start(host, link, leader);
                fetchers.entry(leader).or_insert_with(start).0.add(partition, epoch);
            }
            Some((Some(_), _)) => {}
            Some((None, _)) => {
                partition.unassign();
                let message = "a partition has no leader in the source";
                partition.problem.replace(Some(partition.problem(ProblemKind::Source, message)));
                valid_ticks = 1;
            }
            // The source's metadata lags, or the topic is gone, which the controller reports.
            None => {
                partition.unassign();
                partition.problem.take();
                valid_ticks = valid_ticks.min(2);
            }
        }
        leaders.extend(partition.route.get().map(|(leader, _)| leader));
    }
    fetchers.retain(|leader, _| leaders.contains(leader));
    valid_ticks
}

/// Every tick, reports divergence and progress, and advances the log start offsets.
async fn maintain<H: MirrorHost>(host: Rc<H>, link: Rc<Link>) {
    let tick = host.mirrors().tick;
    for ticks in 1.. {
        host.sleep(tick).await;
        let (mut deletions, mut intervals_ms) = (Vec::new(), BTreeMap::new());
        for partition in link.partitions.borrow().values() {
            if let Some(reason) = partition.missed_tombstones(&*host) {
                partition.unassign();
                partition.divergence.borrow_mut().get_or_insert(reason);
            }
            if let Some(reason) = partition.divergence.borrow().clone() {
                reports::send(&*host, partition, LeaderEvent::Diverged(reason));
                continue;
            }
            let interval_ms = intervals_ms.entry(partition.id.topic_id);
            let interval_ms =
                *interval_ms.or_insert_with(|| checkpoint_interval_ms(&*host, partition, ticks));
            if let Some(event) = interval_ms.and_then(|ms| due_checkpoint(&*host, partition, ms)) {
                reports::send_if_idle(&*host, partition, event);
            }
            if due_log_start(&*host, partition).is_some() {
                deletions.push(advance_log_start(&host, Rc::clone(partition)));
            }
        }
        join_all(deletions).await;
    }
}

/// `None` if the topic takes no checkpoint after this many ticks.
fn checkpoint_interval_ms(host: &impl MirrorHost, partition: &Partition, ticks: u64) -> Option<i64> {
    let config = host.store().partition(&partition.id)?.config();
    let interval_ms = (config.delete_retention_ms / CHECKPOINTS_PER_RETENTION).max(ticks_ms(host, 2));
    (may_be_compacted(&config) || ticks.is_multiple_of(UNCOMPACTED_CHECKPOINT_TICKS)).then_some(interval_ms)
}

/// The progress to store, so that a later leader knows how long the copy has been behind.
fn due_checkpoint(host: &impl MirrorHost, partition: &Partition, interval_ms: i64) -> Option<LeaderEvent> {
    let (time_ms, first_copy, image) =
        (partition.caught_up_ms.get()?, partition.first_copy.get(), host.image());
    let (_, stored) = partition.state(&image)?;
    let is_due = stored.caught_up_ms.is_none_or(|stored_ms| time_ms - stored_ms > interval_ms)
        || stored.first_copy.is_some() && stored.first_copy != first_copy;
    is_due.then_some(LeaderEvent::CaughtUp(time_ms, first_copy))
}

/// The offset to which the log start should advance. A consistent failover needs the records of the cut.
fn due_log_start(host: &impl MirrorHost, partition: &Partition) -> Option<Offset> {
    let source_start =
        partition.source_start.get().filter(|start| start.0 > 0 && partition.is_verified.get())?;
    let offsets = host.store().partition(&partition.id)?.offsets();
    let start =
        Some(source_start.min(offsets.high_watermark)).filter(|start| *start > offsets.log_start_offset)?;
    let image = host.image();
    let (mirror, state) = partition.state(&image).filter(|_| partition.is_copying(&image))?;
    let limit = match &mirror.cut {
        Some(cut) if !cut.absent_topics.contains(&partition.source_id.topic_id) => {
            cut.end(partition.source_id)?.log_start
        }
        _ => start,
    };
    Some(start.min(limit)).filter(|start| *start > offsets.log_start_offset.max(state.kept_below))
}

/// A failure is retried on the next tick.
async fn advance_log_start<H: MirrorHost>(host: &Rc<H>, partition: Rc<Partition>) {
    if let Some(start) = due_log_start(&**host, &partition) {
        drop(partition.delete_records(host, start).await);
    }
}
