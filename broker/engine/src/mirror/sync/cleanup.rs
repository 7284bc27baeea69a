//! Keeps copies from losing records, or keeping deleted ones, because configs and records arrive at different times.

use coord::metadata::TopicImage;
use coord::metadata::decide::mirrors::allow_compaction;
use coord::metadata::mirror::{CompactableEnds, Divergence, Mirror, PartitionState, ProblemKind};
use coord::mirror::{PartitionStatus, configs};

use super::Pass;
use super::topics::Surveyed;
use crate::mirror::cuts::partition_ids;
use crate::mirror::{MirrorHost, steps};

type Changes = Vec<(String, Option<String>)>;

impl<H: MirrorHost> Pass<'_, H> {
    /// The status of the partitions, if a copy may be compacted.
    pub(super) async fn compacted_status(&self, mirror: &Mirror) -> Vec<PartitionStatus> {
        let may_compact =
            |id| self.host.image().topic_by_id(id).is_some_and(|it| configs::may_compact(&it.configs));
        match mirror.topics.keys().copied().any(may_compact) {
            true => steps::status(self.host, self.name).await,
            false => Vec::new(),
        }
    }

    /// Lets the copies that have the source's configs compact the records in `status`, which was collected before
    /// those were read.
    pub(super) async fn allow_compaction(&mut self, topics: &[Surveyed<'_>], status: &[PartitionStatus]) {
        let image = self.host.image();
        let Some(mirror) = image.mirrors().get(self.name).cloned() else { return };
        let mut ends = CompactableEnds::clone(&mirror.compactable_ends);
        ends.retain(|id, _| mirror.topics.contains_key(id));
        let confirmed = topics.iter().filter(|topic| topic.is_described && topic.configs.is_empty());
        for local in confirmed.filter_map(|topic| image.topic(&topic.source.name)) {
            let end = |id| {
                PartitionStatus::find(status, id).map_or(mirror.compactable_end(id), |it| it.high_watermark)
            };
            match configs::may_compact(&local.configs) {
                true => ends.insert(local.id, partition_ids(local).map(end).collect()),
                false => ends.remove(&local.id),
            };
        }
        drop(image);
        if ends != *mirror.compactable_ends {
            let name = self.name.to_owned();
            let decide: super::BoxedDecision<_> =
                Box::new(move |image, _| allow_compaction(image, &name, ends));
            self.commit("topic configs", decide).await;
        }
    }

    /// Removes the changes of configs that are not safe yet. Returns whether there are any.
    pub(super) async fn withhold_configs(&mut self, topics: &mut [Surveyed<'_>]) -> bool {
        let (mut status, mut is_withheld) = (None, false);
        for topic in topics.iter_mut().filter(|topic| !topic.configs.is_empty()) {
            let name = &topic.source.name;
            let Some(local) = self.host.image().topic(name).cloned() else { continue };
            if self.safe_changes(&local, &topic.configs, &[]) == topic.configs {
                continue;
            }
            if status.is_none() {
                status = Some(steps::status(self.host, self.name).await);
            }
            let safe = self.safe_changes(&local, &topic.configs, status.as_deref().unwrap_or_default());
            if safe != topic.configs {
                let withheld = topic.configs.iter().filter(|change| !safe.contains(change));
                let names = Vec::from_iter(withheld.map(|(name, _)| name.as_str())).join(", ");
                let message = format!(
                    "The change of {names} of {name} waits until its copy is confirmed and has caught up. A failover does not apply it."
                );
                self.report(ProblemKind::Notice, name, message);
                (topic.configs, is_withheld) = (safe, true);
            }
        }
        is_withheld
    }

    /// The changes that a copy can take, given the status of its partitions.
    fn safe_changes(&self, local: &TopicImage, changes: &Changes, status: &[PartitionStatus]) -> Changes {
        let (image, find) = (self.host.image(), |id| PartitionStatus::find(status, id));
        // With the new policy, a leader would not check the remaining gaps for missed tombstones.
        let ends_compaction = changes.iter().any(|(name, value)| {
            name == configs::CLEANUP_POLICY && !value.as_deref().is_some_and(configs::compacts)
        });
        // A source that was restored has older configs too, and the copy may hold records that it has lost.
        let is_confirmed = partition_ids(local).all(|id| {
            find(id).is_some_and(|it| {
                it.verified_epoch.is_some() && (!ends_compaction || it.is_caught_up && !it.is_overdue)
            })
        });
        // A longer retention would hide that tombstones have expired under the current one.
        let may_hide_tombstones = !partition_ids(local).all(|id| {
            let state = image.mirrors().get(self.name).and_then(|it| it.partition(id)).map(|it| &it.state);
            matches!(state, Some(PartitionState::Diverged(Divergence::MissedTombstones(_))))
                || find(id).is_some_and(|it| !it.is_overdue)
        });
        self.host.with_topic_defaults(|defaults| {
            let mut safe = match is_confirmed {
                true => changes.clone(),
                false => configs::without_deletions(changes, &local.configs, defaults),
            };
            safe.retain(|change| {
                !(may_hide_tombstones && configs::retains_tombstones_longer(change, &local.configs, defaults))
            });
            safe
        })
    }
}
