//! Keeps the tasks of a shard's mirrored partitions in line with the metadata.

use std::collections::BTreeMap;
use std::rc::Rc;

use coord::metadata::MetadataImage;
use coord::metadata::mirror::{Mirror, PartitionState, Phase};
use futures::FutureExt;
use storage::TopicIdPartition;
use uuid::Uuid;

use super::link::Link;
use super::partition::{Partition, Topic};
use super::{Task, reports, stop};
use crate::mirror::source::Source;
use crate::mirror::{MirrorHost, resync};

/// The partitions of one mirror that this shard leads.
#[derive(Default)]
pub(super) struct LedMirror {
    topics: BTreeMap<Uuid, Rc<Topic>>,
    partitions: BTreeMap<TopicIdPartition, Led>,
    /// Exists while a partition is copied or resynced.
    link: Option<(Rc<Link>, Task)>,
}

struct Led {
    partition: Rc<Partition>,
    activity: Activity,
    task: Option<Task>,
}

/// A change of activity cancels the partition's task. The numbers are the mirror's generation.
#[derive(PartialEq)]
enum Activity {
    Idle,
    Copy,
    Resync(PartitionState, i64),
    Stop(Phase, i64),
}

impl Activity {
    fn of(mirror: &Mirror, state: &PartitionState) -> Activity {
        let (phase, generation) = (mirror.status.phase, mirror.status.generation);
        match (state, phase) {
            (PartitionState::Resyncing(_), Phase::Paused) => Activity::Idle,
            (PartitionState::Resyncing(_) | PartitionState::Truncating(_), _) => {
                Activity::Resync(state.clone(), generation)
            }
            (PartitionState::Copying | PartitionState::Diverged(_), Phase::Stopping(_)) => {
                Activity::Stop(phase, generation)
            }
            (PartitionState::Copying, _) if phase.is_copying() => Activity::Copy,
            _ => Activity::Idle,
        }
    }
}

/// Runs while the cluster has mirrors.
pub(super) async fn run<H: MirrorHost>(host: Rc<H>) {
    let state = &host.mirrors().leader;
    let _reporter = Task::spawn(&*host, reports::run(Rc::clone(&host)).boxed_local());
    while reconcile(&host) {
        state.metadata_changed.wait().await;
    }
    state.is_running.set(false);
}

/// Returns whether there are mirrors.
fn reconcile<H: MirrorHost>(host: &Rc<H>) -> bool {
    let (image, mut mirrors) = (host.image(), host.mirrors().leader.mirrors.borrow_mut());
    mirrors.retain(|name, _| image.mirrors().get(name).is_some());
    for mirror in image.mirrors().iter() {
        mirrors.entry(mirror.name.clone()).or_default().reconcile(host, &image, mirror);
    }
    !mirrors.is_empty()
}

impl LedMirror {
    pub(super) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.values().map(|led| &*led.partition)
    }

    fn reconcile<H: MirrorHost>(&mut self, host: &Rc<H>, image: &MetadataImage, mirror: &Mirror) {
        let is_link_outdated = self.link.take_if(|(link, _)| !link.is_for(&mirror.status)).is_some();
        let is_owner = |id| {
            let state = image.partition(id)?;
            let is_owner = state.leader == host.broker_id() && host.owner(&id, state) == host.shard_id();
            is_owner.then_some(state.leader_epoch)
        };
        self.topics.retain(|id, _| mirror.topics.contains_key(id));
        self.partitions.retain(|id, led| {
            let is_current = is_owner(*id) == Some(led.partition.leader_epoch)
                && mirror.source_id(*id) == Some(led.partition.source_id);
            if !is_current || is_link_outdated {
                led.cancel(&**host, self.link.as_ref().map(|(link, _)| &**link));
            }
            is_current
        });
        let mut needs_link = false;
        for (id, state) in mirror.partitions() {
            let (Some(leader_epoch), Some(source_id)) = (is_owner(id), mirror.source_id(id)) else {
                continue;
            };
            let led = self.partitions.entry(id).or_insert_with(|| {
                let topic = self.topics.entry(id.topic_id).or_insert_with(|| {
                    let name = image.topic_by_id(id.topic_id).map_or("", |topic| &topic.name).to_owned();
                    Rc::new(Topic { name, mirror: mirror.name.clone(), ..Topic::default() })
                });
                let partition = Rc::new(Partition::new(id, source_id, leader_epoch, Rc::clone(topic)));
                Led { partition, activity: Activity::Idle, task: None }
            });
            let activity = Activity::of(mirror, &state.state);
            needs_link |= matches!(activity, Activity::Copy | Activity::Resync(..));
            if matches!(state.state, PartitionState::Stopped(_)) {
                led.partition.source_start.set(None);
                led.partition.source_end.set(None);
            }
            if activity != led.activity {
                led.cancel(&**host, self.link.as_ref().map(|(link, _)| &**link));
                led.start(host, activity, &mut || {
                    Rc::clone(&self.link.get_or_insert_with(|| Link::start(host, &mirror.status)).0)
                });
            }
        }
        self.link.take_if(|_| !needs_link);
        if let Some((link, _)) = &self.link {
            link.share_rate(self.partitions.len(), mirror.partitions().count());
        }
    }
}

impl Led {
    fn cancel(&mut self, host: &impl MirrorHost, link: Option<&Link>) {
        let partition = &self.partition;
        if let Some(link) = link {
            link.remove(partition.id);
        }
        host.mirrors().leader.reports.cancel(partition.id);
        partition.unassign();
        partition.contact_ms.set(None);
        partition.problem.take();
        partition.divergence.take();
        (self.activity, self.task) = (Activity::Idle, None);
    }

    fn start<H: MirrorHost>(&mut self, host: &Rc<H>, activity: Activity, link: &mut dyn FnMut() -> Rc<Link>) {
        let partition = Rc::clone(&self.partition);
        let work = match activity {
            Activity::Idle => None,
            Activity::Copy => {
                partition.contact_ms.set(Some(host.now_ms()));
                link().add(partition);
                None
            }
            Activity::Resync(..) => {
                partition.gap_end.set(None);
                partition.caught_up_ms.set(None);
                partition.gap_lag.set(None);
                Some(run_resync(Rc::clone(host), partition, Rc::clone(&link().source)).boxed_local())
            }
            Activity::Stop(..) => Some(stop::run(Rc::clone(host), partition).boxed_local()),
        };
        (self.activity, self.task) = (activity, work.map(|work| Task::spawn(&**host, work)));
    }
}

/// Repeats the current step of a resync until the metadata shows the next.
async fn run_resync<H: MirrorHost>(host: Rc<H>, partition: Rc<Partition>, source: Rc<dyn Source>) {
    let tick = host.mirrors().tick;
    let (mut backoff, checkpoint) = (tick / 8, Rc::default());
    loop {
        let (source, checkpoint) = (Rc::clone(&source), Rc::clone(&checkpoint));
        let outcome = resync::run(&host, &partition.topic.mirror, partition.id, source, checkpoint).await;
        partition.problem.replace(outcome.err());
        host.sleep(backoff).await;
        backoff = (backoff * 2).min(tick * 4);
    }
}
