//! Truncates the leader's log once the metadata records that its suffix is saved.

use std::rc::Rc;

use coord::metadata::mirror::{LeaderEvent, Truncation};
use storage::partition::Seed;

use super::{Attempt, MirrorHost, ResyncError};
use crate::remote::truncate_manifest;
use crate::replication::replicas;

impl<H: MirrorHost> Attempt<H> {
    pub(super) async fn truncate(self: &Rc<Self>, truncation: Truncation) -> Result<(), ResyncError> {
        let attempt = Rc::clone(self);
        self.uncanceled(async move { attempt.truncate_tiers(truncation).await }).await?;
        self.complete(LeaderEvent::Resynced).await
    }

    async fn truncate_tiers(&self, truncation: Truncation) -> Result<(), ResyncError> {
        let (log, id, store) = (&self.log, self.log.id(), self.host.store());
        let _pause = loop {
            match replicas::pause(&self.host, id) {
                Some(pause) => break pause,
                None => self.backoff().await?,
            }
        };
        // Records of a later epoch are not saved. They prove that the log was truncated, and that this
        // metadata is outdated or was rolled back.
        if log.latest_leader_epoch() > Some(truncation.leader_epoch) {
            return Ok(());
        }
        self.check_current()?;
        let manifest =
            match log.config().tiering {
                None => None,
                Some(_) => truncate_manifest(&self.host, log, self.leader_epoch, truncation).await.map_err(
                    |error| ResyncError::Blocked(format!("cannot truncate its tiered records: {error}")),
                )?,
            };
        self.check_current()?;
        self.host.on_truncation(log, false);
        log.discard_stash().await?;
        match manifest.filter(|manifest| manifest.end < log.local_start_offset()) {
            _ if truncation.restarts => store.restart_at(&id, truncation.end).await?,
            Some(manifest) => store.restart_with(&id, manifest.end, &Seed::at_end_of(&manifest)).await?,
            None if truncation.end < log.local_start_offset() => {
                store.restart_at(&id, truncation.end).await?
            }
            None if truncation.end >= log.offsets().log_end_offset => {}
            None => drop(store.truncate_to_last_batch(&id, log.first_batch_offset(), truncation.end).await?),
        }
        self.host.on_truncation(log, true);
        Ok(())
    }
}
