//! Selection of the next log to compact.

use crate::clock::ValidatedWallClockMs;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::partition::cleanup::cleaner::{CleanReport, CleanerConfig, CleanerHost, clean, is_log_specific};
use crate::partition::error::ReadError;
use crate::partition::log::LogInner;
use crate::store::ShardStore;
use crate::store::shared::add;
use crate::wake::yield_now;
use std::rc::Rc;

impl<D: Disk> ShardStore<D> {
    /// Compacts the dirtiest eligible log. Returns `None` if no log is due, or the pass did not complete.
    /// Calls must not overlap.
    ///
    /// Returns early when the store is closed. Dropping the future is like a crash: nothing is lost.
    ///
    /// A log whose files are damaged or unreadable is marked as uncleanable, and skipped until a repair or
    /// restart.
    ///
    /// # Errors
    /// The disk is full, or the store has failed. Segments that were already compacted stay so, and the rest
    /// are unchanged.
    pub async fn clean_next<H: CleanerHost>(
        &self,
        host: &H,
        config: &CleanerConfig,
        now_ms: ValidatedWallClockMs,
    ) -> Result<Option<CleanReport>, StorageError> {
        self.shared.cleaner_checked_ms.set(self.shared.now_ms.get());
        // After a crash, a change of the shard count restarts from checkpoints that list the current
        // segments, so those segments must not change.
        if self.shared.flags.migrating.get() {
            return Ok(None);
        }
        let now_ms = now_ms.0;
        let Some(log) = self.dirtiest(now_ms).await? else { return Ok(None) };
        let report = clean(self, &log, host, config, now_ms).await?;
        add(&self.shared.counters.cleaner_runs, u64::from(report.is_some()));
        Ok(report)
    }

    /// The log with the highest dirty ratio among those that are due.
    async fn dirtiest(&self, now_ms: i64) -> Result<Option<Rc<LogInner<D>>>, StorageError> {
        let mut best: Option<(f64, Rc<LogInner<D>>)> = None;
        let count = self.shared.logs.borrow().len() as u32;
        for index in 0..count {
            if index % 256 == 255 {
                yield_now().await;
            }
            let Some(log) = self.shared.log(index) else { continue };
            if !log.state.borrow().may_begin_pass() || self.shared.flags.closing.get() {
                continue;
            }
            let cleanable = match log.prepare_cleaning(now_ms).await {
                Ok(cleanable) => cleanable,
                Err(ReadError::Storage(error)) if !is_log_specific(&error) => return Err(error),
                Err(ReadError::Storage(StorageError::Disk(error))) if error.is_not_found() => continue,
                Err(ReadError::Storage(error)) => {
                    log.mark_uncleanable(error.to_string());
                    continue;
                }
                Err(_) => continue,
            };
            let ratio = cleanable.dirty_ratio();
            let is_due = cleanable.is_due(&log.state.borrow().config);
            if is_due && best.as_ref().is_none_or(|(best_ratio, _)| ratio > *best_ratio) {
                best = Some((ratio, log));
            }
        }
        Ok(best.map(|(_, log)| log))
    }
}
