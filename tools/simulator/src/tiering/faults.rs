//! Fault injection for tiered storage. No fault permanently destroys the last copy of a tiered topic's
//! record, so none may be lost. The idle faults may destroy records of internal topics.
//!
//! Under load, a chunk is lost or corrupted while its replicas still have the records, or a copy of the
//! cluster boots alongside the original. In an idle cluster, a catalog is rolled back, all log disks are lost
//! together, or objects are destroyed. The idle faults break the oracle's assumptions about replicas, so
//! afterwards only the restore points and the health check are verified.

use std::rc::Rc;

use broker_engine::controller::commands::submit_with_view;
use broker_engine::coordinators::operations;
use broker_engine::remote::{RemoteHost, tiering_error};
use broker_engine::replication::Host;
use coord::coordinator::Output;
use coord::metadata::decide::{
    ClusterView, ElectionType, TopicSelector, delete_topics, elect_partition_leader,
};
use coord::remote::{Catalog, CatalogRecord};
use storage::TopicIdPartition;
use storage::remote::Extent;

use crate::Settings;
use crate::shard::Shard;
use crate::world::World;

/// How long the copy of a cluster runs.
const COPY_DURATION_US: u64 = 8_000_000;
/// The health check must detect a damaged object within this time, which is one pass of the slowest scrub.
const DETECTION_TIMEOUT_US: u64 = 40_000_000;

/// A copy of all disks of a cluster.
pub(crate) struct ClusterCopy {
    world: World,
    lease_epoch: u64,
    /// When the copy was started, if it was.
    started_us: Option<u64>,
}

impl ClusterCopy {
    pub(super) fn has_started(&self) -> bool {
        self.started_us.is_some()
    }
}

impl World {
    /// Injects a tiering fault that leaves the oracle's assumptions intact.
    pub(crate) fn inject_fault_under_load(&mut self) {
        match self.random.below(4) {
            0 if self.oracle.mirroring.is_none() => self.copy_cluster_or_boot_copy(),
            _ => self.damage_chunk_with_local_copies(),
        }
    }

    /// Copies the cluster's disks, or boots the copy once the original has renewed its backup lease. Before
    /// that, either cluster could acquire the lease.
    fn copy_cluster_or_boot_copy(&mut self) {
        let Some((bucket, backup)) = self.bucket.clone().zip(self.oracle.committed_image.backup().cloned())
        else {
            return;
        };
        let (now_us, may_copy) = (
            self.now_us,
            self.predecessor.is_none() && self.is_intact() && self.is_metadata_fully_committed(),
        );
        match &mut self.cluster_copy {
            None if may_copy => {
                let mut world = World::starting_at(
                    now_us,
                    self.random.bits(),
                    Settings { is_tracing: false, ..self.settings },
                    None,
                );
                world.faults_ended = true;
                for node in 0..self.nodes.len() {
                    self.inject(crate::faults::Fault::CrashBriefly(node));
                    world.crash(node);
                    world.nodes[node].machine = self.nodes[node].machine.duplicate();
                }
                self.cluster_copy =
                    Some(Box::new(ClusterCopy { world, lease_epoch: backup.lease_epoch, started_us: None }));
            }
            Some(copy) if copy.started_us.is_none() && bucket.borrow().highest_lease() > copy.lease_epoch => {
                copy.started_us = Some(now_us);
                copy.world.restart_without_clients(now_us);
                self.trace.note(|| "a copy of the cluster boots".to_owned());
                self.oracle.count("cluster copies started", 1);
            }
            _ => {}
        }
    }

    /// Whether the metadata log has no uncommitted entries. Otherwise a cluster copy might already contain
    /// the next lease renewal.
    fn is_metadata_fully_committed(&self) -> bool {
        let status = self.active_controller().and_then(|node| self.quorum_status(node));
        status.is_some_and(|status| status.last_index <= self.oracle.committed_index())
    }

    /// Advances the cluster copy, if it has started. Runs after every event. The copy periodically tries to
    /// delete `t0`, as an operator might. Violations that the copy's own oracle finds are ignored.
    pub(crate) fn advance_cluster_copy(&mut self) {
        let Some(ClusterCopy { world, started_us: Some(started_us), .. }) = self.cluster_copy.as_deref_mut()
        else {
            return;
        };
        while world.now_us < self.now_us.min(*started_us + COPY_DURATION_US) {
            world.step();
            if world.events_done.is_multiple_of(500) {
                world.spawn_on_controller(|shard| async move {
                    let delete = |view: ClusterView<'_>| {
                        Ok(delete_topics(view.image, &[TopicSelector::Name("t0".to_owned())]))
                    };
                    drop(submit_with_view(&shard, delete).await);
                });
            }
        }
    }

    fn spawn_on_controller<F: Future<Output = ()> + 'static>(&self, task: impl FnOnce(Rc<Shard>) -> F) {
        if let Some(node) = self.active_controller() {
            let shard = self.nodes[node].machine.shard();
            shard.spawn(Box::pin(task(Rc::clone(shard))));
        }
    }

    /// The chunks that the leaders' manifests list directly rather than through pages.
    fn recent_chunks(&self) -> Vec<(TopicIdPartition, Extent)> {
        let manifests =
            self.partitions().filter(|(_, state)| state.leader.is_some()).filter_map(|(id, state)| {
                Some((id, self.nodes[state.leader.0 as usize].machine.log(id)?.manifest()?))
            });
        let chunks = manifests.flat_map(|(id, manifest)| {
            let retained = manifest
                .extents
                .iter()
                .filter(|extent| !extent.is_page && extent.start >= manifest.log_start);
            retained.map(|extent| (id, *extent)).collect::<Vec<_>>()
        });
        chunks.collect()
    }

    /// Damages a chunk whose records all replicas still have. Skipped if replicas can move, because a new
    /// replica would not copy the records, or if a cloned topic or restored cluster may have no other copy of
    /// the records.
    fn damage_chunk_with_local_copies(&mut self) {
        let has_fixed_replicas = self.profile.admin_interval_us.is_none() && !self.profile.rebalances;
        let has_clones =
            self.oracle.committed_image.topics().any(|topic| topic.name.starts_with(super::CLONE_PREFIX));
        if !has_fixed_replicas
            || has_clones
            || self.has_successor
            || !self.is_intact()
            || self.awaits_restore()
        {
            return;
        }
        let mut chunks = self.recent_chunks();
        chunks.retain(|(id, chunk)| {
            let state = self.oracle.committed_image.partition(*id);
            state.into_iter().flat_map(|state| &state.replicas).all(|replica| {
                self.nodes[replica.0 as usize].machine.log(*id).is_some_and(|log| {
                    let is_held = log.local_start_offset() <= chunk.start
                        && chunk.end <= log.offsets().durable_end_offset;
                    is_held && log.due_eviction().is_none()
                })
            })
        });
        if let Some((id, chunk)) = self.random.pick(&chunks).copied() {
            self.damage_object(&chunk.object.name(id));
        }
    }

    fn damage_object(&mut self, name: &str) {
        let bucket = self.bucket.clone().expect("the run has tiered topics");
        let description = bucket.borrow_mut().damage(name, &mut self.random);
        self.trace.note(|| format!("{name} is {description}"));
        self.oracle.count("damaged objects", 1);
    }

    /// The first tiered storage problem that a health check reports.
    pub(crate) fn tiering_problem(&self) -> Option<String> {
        self.nodes
            .iter()
            .filter(|node| node.process.is_some())
            .find_map(|node| tiering_error(&**node.machine.shard()))
    }

    /// Injects two faults into a cluster that has converged, and waits for recovery from each.
    pub(crate) fn inject_faults_when_idle(&mut self) {
        self.oracle.checks_only_bucket = true;
        for _ in 0..2 {
            let point = self.bucket.as_ref().map_or(0, |bucket| bucket.borrow().newest_point_number());
            match self.random.below(4) {
                0 => self.roll_back_catalogs(),
                1 => self.lose_log_disks(),
                2 => self.lose_pack(),
                _ => self.damage_chunk_temporarily(),
            }
            let recovery_problem = |world: &World| {
                world.elect_uncleanly();
                let has_point = world
                    .bucket
                    .as_ref()
                    .is_some_and(|bucket| bucket.borrow().newest_point_number() > point + 2);
                let text = world
                    .tiering_problem()
                    .or_else(|| (!has_point).then(|| "there is no new restore point".to_owned()));
                world.health_problem().or_else(|| Some((None, text.or_else(|| world.incomplete_point())?)))
            };
            self.run_until(self.now_us + 1_000_000, 200_000, "after a tiering fault", recovery_problem);
            if self.oracle.violation.is_some() {
                return;
            }
        }
    }

    fn restart_all(&mut self, tamper: impl Fn(&mut World, usize)) {
        (0..self.nodes.len()).for_each(|node| self.crash(node));
        (0..self.nodes.len()).for_each(|node| tamper(self, node));
        (0..self.nodes.len()).for_each(|node| self.start(node));
    }

    /// Resets the catalogs to earlier manifests or removes them, as if outdated replicas had been elected.
    fn roll_back_catalogs(&mut self) {
        self.trace.note(|| "the catalogs are rolled back".to_owned());
        self.oracle.count("catalogs rolled back", 1);
        for node in 0..self.nodes.len() {
            let shard = Rc::clone(self.nodes[node].machine.shard());
            for partition in shard.remote().catalogs.partitions() {
                let current = partition.inspect(|catalog| catalog.manifests().clone()).unwrap_or_default();
                let records = current.into_iter().map(|(id, manifest)| {
                    let earlier = self.oracle.manifests.ending_before(&manifest);
                    CatalogRecord::Manifest(
                        id,
                        self.random.pick(&earlier).cloned().filter(|_| !self.random.one_in(4)),
                    )
                });
                let records = records.collect();
                let rolled_back =
                    operations::submit(&shard, partition.index, None, move |_: &mut Catalog, _, token| {
                        Output { records, ..Output::reply(token, Ok(None)) }
                    });
                shard.spawn(Box::pin(async { drop(rolled_back.await) }));
            }
        }
        self.run_until(self.now_us + 200_000, 1, "", |_| None);
        self.restart_all(|_, _| ());
    }

    /// Destroys every replica of every partition, including the catalog. Only the metadata and the bucket
    /// remain.
    fn lose_log_disks(&mut self) {
        self.trace.note(|| "all log disks are lost".to_owned());
        self.oracle.count("losses of all log disks", 1);
        self.restart_all(|world, node| world.nodes[node].machine.wipe(world.random.bits(), false));
    }

    /// Elects unclean leaders for leaderless partitions once all brokers are unfenced, as the health check
    /// advises.
    fn elect_uncleanly(&self) {
        if (0..self.nodes.len()).all(|node| self.is_unfenced(node)) {
            for (id, _) in self.partitions().filter(|(_, state)| !state.leader.is_some()) {
                self.spawn_on_controller(|shard| async move {
                    drop(
                        submit_with_view(&shard, move |view| {
                            elect_partition_leader(view, id, ElectionType::Unclean)
                        })
                        .await,
                    );
                });
            }
        }
    }

    fn lose_pack(&mut self) {
        let packs = self.bucket.as_ref().map(|bucket| bucket.borrow().newest_packs()).unwrap_or_default();
        if let Some(name) = self.random.pick(&packs).cloned() {
            self.bucket.iter().for_each(|bucket| bucket.borrow_mut().lose(&name));
            self.oracle.count("lost packs", 1);
        }
    }

    /// Damages a chunk that may be the only copy of its records. The health check must fail unless the
    /// brokers replace the chunk. Afterwards the damage is undone, as an operator would do.
    fn damage_chunk_temporarily(&mut self) {
        let mut chunks = self.recent_chunks();
        chunks.retain(|(id, _)| {
            self.oracle
                .committed_image
                .topic_by_id(id.topic_id)
                .is_some_and(|topic| !topic.configs.contains_key(crate::message::CLEANUP_POLICY))
        });
        let Some((id, chunk)) = self.random.pick(&chunks).copied() else { return };
        self.damage_object(&chunk.object.name(id));
        let deadline_us = self.now_us + DETECTION_TIMEOUT_US;
        let is_done = |world: &World| {
            world.tiering_problem().is_some()
                || world.incomplete_point().is_none()
                || world.now_us > deadline_us
        };
        self.run_until(self.now_us, 100_000, "", |world| (!is_done(world)).then(|| (None, String::new())));
        if let Some(cause) = self.incomplete_point().filter(|_| self.tiering_problem().is_none()) {
            self.oracle.fail_unconditionally(format!("the health check passes although {cause}"));
        }
        self.bucket.iter().for_each(|bucket| bucket.borrow_mut().undo_damage());
    }
}
