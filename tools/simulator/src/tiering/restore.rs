//! Restores a new cluster from the bucket, under faults. Its oracle inherits the old logs up to the restore
//! point, so all the usual checks apply.

use storage::{LeaderEpoch, Offset};

use super::TieringProfile;
use super::points::CheckedPoint;
use crate::Settings;
use crate::oracle::Oracle;
use crate::shard::LogContent;
use crate::world::World;

/// The cluster whose backup is restored.
pub(crate) struct Predecessor {
    world: World,
    /// The number of events for which the old cluster keeps running, if it was only presumed lost.
    events_left: u64,
}

impl World {
    /// Whether the bucket has a complete restore point.
    pub(crate) fn has_restore_point(&self) -> bool {
        self.bucket.as_ref().is_some_and(|bucket| bucket.borrow().points().at(i64::MAX, false).is_some())
    }

    /// Replaces this world with an empty cluster that uses the same bucket.
    pub(crate) fn lose_cluster(&mut self) {
        let (Some(bucket), Some(tiering)) = (self.bucket.clone(), self.oracle.tiering) else { return };
        // Older restore points still reference damaged chunks that were later replaced.
        bucket.borrow_mut().undo_damage();
        self.cluster_copy = None;
        let survives = self.random.one_in(4);
        let times: Vec<_> =
            bucket.borrow().points().kept.iter().filter(|id| id.is_complete).map(|id| id.time_ms).collect();
        let time_ms = self.random.pick(&times).copied().filter(|_| !survives).unwrap_or(i64::MAX);
        self.trace
            .note(|| format!("a new cluster is restored to {time_ms}; the old one survives: {survives}"));
        self.oracle.count("chunks deleted", bucket.borrow().deleted_chunks);
        bucket.borrow_mut().is_reliable = false;
        let settings = Settings {
            brokers: self.random.between(3, 4) as i32,
            steps: self.events_done + self.settings.steps / 3,
            ..self.settings
        };
        let tiering = TieringProfile {
            has_share_group: false,
            clones: false,
            restores_to_ms: Some(time_ms),
            ..tiering
        };
        let new = World::starting_at(self.now_us, self.random.bits(), settings, Some((bucket, tiering)));
        let mut old = std::mem::replace(self, new);
        old.has_successor = true;
        // The restored topics keep their configs.
        self.profile.lowers_min_insync |= old.profile.lowers_min_insync;
        std::mem::swap(&mut self.trace, &mut old.trace);
        (self.events_done, self.oracle.counts) = (old.events_done, std::mem::take(&mut old.oracle.counts));
        self.predecessor = Some(Box::new(Predecessor {
            events_left: if survives { old.settings.steps / 2 } else { 0 },
            world: old,
        }));
    }

    /// Whether this cluster has yet to be restored.
    pub(crate) fn awaits_restore(&self) -> bool {
        self.predecessor.is_some()
            && self.oracle.committed_image.backup().is_none_or(|backup| backup.restoring.is_some())
    }

    /// Advances the predecessor and tracks the progress of the restore. Runs after every event.
    pub(crate) fn advance_restore(&mut self) {
        let (Some(old), Some(bucket)) = (&mut self.predecessor, &self.bucket) else { return };
        while old.events_left > 0 && old.world.now_us < self.now_us {
            old.events_left -= 1;
            old.world.step();
        }
        old.world.now_us = old.world.now_us.max(if old.events_left == 0 { self.now_us } else { 0 });
        old.world.check_bucket();
        let restoring = self.oracle.committed_image.restoring().map(|restoring| restoring.point);
        let was_restoring = std::mem::replace(&mut bucket.borrow_mut().restoring, restoring).is_some();
        match restoring {
            Some(point) if !was_restoring => match bucket.borrow().checked.get(&point) {
                Some(checked) => self.oracle.inherit(&old.world.oracle, checked),
                None => self.oracle.fail(
                    None,
                    format!(
                        "{point:?} is restored, but has not passed its checks: {:?}",
                        old.world.oracle.violation
                    ),
                ),
            },
            None if was_restoring => {
                self.oracle.count("restores", 1);
                self.oracle.pending_checks = self.partitions().map(|(id, _)| (id, Offset::ZERO)).collect();
            }
            _ => {}
        }
    }
}

impl Oracle {
    fn inherit(&mut self, old: &Oracle, point: &CheckedPoint) {
        let own_image = std::mem::replace(&mut self.committed_image, old.committed_image.clone());
        self.transactions.inherit_inputs(&old.transactions);
        for (id, saved) in &point.logs {
            let Some(history) = old.history(*id) else { continue };
            let content = LogContent::new(Offset::ZERO, history.end(), history.committed.clone());
            self.on_high_watermark(
                *id,
                (coord::types::BrokerId::NONE, LeaderEpoch(0)),
                &content,
                Offset::ZERO,
                saved.end.min(history.end()),
            );
            self.on_delete_requested(*id, saved.start);
            self.transactions.drop_deleted(*id, saved.start);
        }
        self.committed_image = own_image;
    }
}
