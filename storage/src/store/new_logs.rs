//! Spreads the creation of many logs' files over time, so that it does not show in the latency of commits.
//!
//! A commit waits for the sync of every new inode that is ahead of it. Before a round, the flusher therefore
//! creates one log at a time, and pauses after each. The journal fills meanwhile: if it would reach
//! [`MANY_LOGS_THRESHOLD`] first, the pauses shrink, and then the round creates the logs [in
//! groups](super::group_sync).

use super::flusher::MANY_LOGS_FROM;
use super::shared::Shared;
use crate::disk::Disk;
use crate::error::StorageError;

/// A pause lasts this many times as long as the creation before it.
const PAUSE_FACTOR: u32 = 6;
/// How many logs the creation may lag behind its schedule, as after a large commit.
const LAG_LOGS_MAX: usize = 16;

impl<D: Disk> Shared<D> {
    /// Whether the flusher should create files slowly, because commits are frequent and nothing waits for it.
    pub(super) fn creates_files_slowly(&self) -> bool {
        self.gates.expects_commit()
            && self.room_used() < MANY_LOGS_FROM
            && !self.is_over()
            && !self.is_retaining()
            && !self.switches.is_out_of_space.get()
    }

    /// Flushes as many of the dirty logs without files as time permits. They stay dirty.
    pub(super) async fn create_new_logs(&self) -> Result<(), StorageError> {
        if !self.creates_files_slowly() {
            return Ok(());
        }
        let (new, mut created) = (self.dirty.borrow().new_logs(), Vec::new());
        if new.len() < self.config.sync_together_from {
            return Ok(());
        }
        let used_at_start = self.room_used();
        let room_per_log = (MANY_LOGS_FROM - used_at_start) / new.len() as f64;
        let has_time_for = |logs: usize| {
            self.creates_files_slowly() && self.room_used() < used_at_start + room_per_log * logs as f64
        };
        for index in new {
            let began = self.disk.elapsed();
            if let Some(log) = self.log(index) {
                log.flush_early().await?;
            }
            created.push(index);
            if has_time_for(created.len()) {
                let ended = self.disk.elapsed();
                let resumes = ended + (ended - began) * PAUSE_FACTOR;
                self.saturation.borrow_mut().flusher_is_idle();
                // There is no timer: commits and ticks wake the flusher.
                let is_due = || self.disk.elapsed() >= resumes || !has_time_for(created.len());
                self.flush_wanted.wait_until(is_due).await;
            }
            if !has_time_for(created.len() + LAG_LOGS_MAX) {
                break;
            }
        }
        self.dirty.borrow_mut().files_created(created);
        Ok(())
    }
}
