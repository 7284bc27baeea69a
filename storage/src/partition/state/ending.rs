//! What changes a log's state at its end: the log gives up its last part, is damaged, or is deleted.

use super::{Availability, LogFields, LogState};
use crate::{
    partition::{
        aside::{Aside, FormerLog},
        index::SegmentIndex,
        truncate::Truncation,
    },
    store::checkpoint::PartitionCheckpoint,
};
use std::rc::Rc;

impl LogState {
    /// The file of a deleted segment is about to be written again: whoever still reads it must not believe what comes.
    pub fn file_recycled(&mut self) {
        self.log.swaps += 1;
        self.log.recycled_files += 1;
    }

    /// Records were set aside, or deleted from there.
    pub fn aside_changed(&mut self, aside: Option<Aside>) {
        self.log.aside = aside;
    }

    /// The log is sealed, or takes changes again.
    pub fn seal_changed(&mut self, is_sealed: bool) {
        self.log.is_sealed = is_sealed;
    }

    /// Nothing is appended from now on, until the log is truncated.
    pub fn truncation_began(&mut self) {
        self.log.is_truncating = true;
    }

    /// A checkpoint is about to say where the log ends. From now on nobody opens its files; should anything fail, that is what is known of the log.
    pub fn truncation_announced(&mut self, checkpoint: PartitionCheckpoint) {
        let log = &mut self.log;
        assert_eq!(log.written_end, log.log_end, "everything is in segments");
        log.is_swapping = true;
        log.journal_from = checkpoint.journal_from;
        log.last_checkpoint = Some(Box::new(checkpoint));
    }

    /// The log ends where the truncation says, in files as in memory.
    pub fn truncated(&mut self, truncation: Truncation) {
        let log = &mut self.log;
        let Truncation { end, log_start, segments, epochs, producers, transactions, .. } = truncation;
        assert!(log.is_truncating && log.is_swapping, "nobody appends or reads meanwhile");
        (log.log_start, log.log_end, log.written_end, log.durable_end) = (log_start, end, end, end);
        (log.producers, log.transactions) = (producers, transactions);
        log.set_high_watermark(log.high_watermark.clamp(log_start, end));
        log.committed_end = log.high_watermark;
        log.clean_end = log.clean_end.min(end);
        log.gaps_below = log.gaps_below.min(end);
        log.damage = log.damage.keeping(segments.first().map_or(end, |first| first.base_offset)..end);
        log.preallocated = segments.last().map_or(0, |active| active.size);
        log.active_index = SegmentIndex::starting_at(log.preallocated);
        (log.segments, log.leader_epochs) = (segments, epochs);
        log.tail.evict_through(u64::MAX);
        log.unwritten_bytes = 0;
        if let Some(large_batches) = &mut log.large_batches {
            large_batches.truncated();
        }
        log.swaps += 1;
        log.truncations += 1;
        log.waiters.wake_all();
        log.check();
        self.segments_changed();
    }

    /// The log, which was truncated to nothing, is the one that was set aside again.
    pub(in crate::partition) fn restored_from(&mut self, former: FormerLog) {
        let FormerLog { checkpoint, mut segments } = former;
        self.restored(&PartitionCheckpoint { journal_from: self.log.journal_from, ..checkpoint.clone() });
        let (active, file) =
            checkpoint.active.zip(segments.pop()).expect("it was checked when it was loaded");
        self.segments_restored(segments, active, &file);
        self.log.committed_end = self.log.high_watermark;
        self.leaders_log_start_taken_over();
    }

    /// The truncation is over, whether it has succeeded or not.
    pub fn truncation_ended(&mut self) {
        (self.log.is_truncating, self.log.is_swapping) = (false, false);
    }

    /// What was known of the log before it was damaged. `None`: it is not damaged.
    pub fn last_known(&mut self, checkpoint: Option<PartitionCheckpoint>) {
        self.log.last_checkpoint = checkpoint.map(Box::new);
    }

    /// The log does not serve any more.
    pub fn taken_offline(&mut self, why: Rc<str>) {
        if self.log.last_checkpoint.is_none() {
            self.log.last_checkpoint = Some(Box::new(PartitionCheckpoint::of(&self.log)));
        }
        self.log.availability = Availability::Offline(why);
        self.log.waiters.wake_all();
    }

    /// The partition is being deleted.
    pub fn deleted(&mut self) {
        self.log.availability = Availability::Deleted;
        self.log.waiters.wake_all();
    }

    /// The files of the deleted partition are gone. Another partition may take the directory's name: what readers find there from now on is not theirs.
    pub fn files_deleted(&mut self) {
        let swaps = self.log.swaps + 1;
        self.log = LogFields { availability: Availability::Deleted, swaps, ..LogFields::default() };
    }
}
