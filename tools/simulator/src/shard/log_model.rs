//! A model of each log, built from the store's events. Consumers' local reads and the recovery of undamaged
//! logs are compared with it.

use std::collections::BTreeMap;

use coord::types::LeaderEpoch;
use storage::{Offset, TopicIdPartition};

use super::content::{LogContent, StoredBatch};
use super::event::Event;

/// The expected state of one log.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogModel {
    /// Everything that was appended.
    pub appended: LogContent,
    /// The part that must survive a crash.
    pub durable: LogContent,
    /// The number of truncations in this incarnation.
    pub truncations: u64,
    /// Whether a truncation is in progress, during which a crash may leave the old or the new state.
    pub is_truncating: bool,
    /// The offset up to which the oracle has checked the exposed batches.
    pub checked_end: Offset,
    /// The last reported high watermark, with its leader epoch.
    pub last_high_watermark: (LeaderEpoch, Offset),
}

pub(crate) type LogModels = BTreeMap<TopicIdPartition, LogModel>;

/// Applies an event to the models. Events for a deleted log are ignored.
pub(crate) fn apply(models: &mut LogModels, event: &Event) {
    match event {
        Event::Created(id, content) => drop(models.insert(*id, LogModel::new(content))),
        Event::Appended(id, batch) => update(models, id, |log| log.append(batch)),
        Event::Durable(id, end) => update(models, id, |log| log.make_durable(*end)),
        Event::Compacted(id, retained) => update(models, id, |log| log.on_compacted(retained)),
        Event::TruncationStarted(id) => update(models, id, |log| log.is_truncating = true),
        Event::Truncated { id, restart_at, truncate_to } => {
            update(models, id, |log| log.truncate(*restart_at, *truncate_to));
        }
        _ => {}
    }
}

fn update(models: &mut LogModels, id: &TopicIdPartition, change: impl FnOnce(&mut LogModel)) {
    if let Some(log) = models.get_mut(id) {
        change(log);
    }
}

impl LogModel {
    /// The model of a recovered or newly created log.
    pub(crate) fn new(content: &LogContent) -> Self {
        LogModel {
            appended: content.clone(),
            durable: content.clone(),
            checked_end: content.start(),
            ..LogModel::default()
        }
    }

    fn append(&mut self, batch: &StoredBatch) {
        // A follower adopts a new log start offset immediately, even if it has yet to append earlier batches.
        if batch.span.end_offset > self.appended.start() {
            self.appended.append(batch.clone());
        }
    }

    fn truncate(&mut self, restart_at: Option<Offset>, truncate_to: Option<Offset>) {
        if let Some(offset) = restart_at {
            self.appended.restart_at(offset);
        }
        if let Some(to) = truncate_to {
            self.appended.truncate(to);
        }
        self.durable = self.appended.clone();
        self.is_truncating = false;
        // A resync of a mirror, or an unclean election, truncates committed records.
        let kept_end = if restart_at.is_some() { self.appended.start() } else { self.appended.end() };
        self.checked_end = self.checked_end.min(kept_end);
        self.last_high_watermark.1 = self.last_high_watermark.1.min(kept_end);
        self.truncations += 1;
    }

    pub(crate) fn advance_start(&mut self, to: Offset) {
        self.appended.advance_start(to);
        self.durable.advance_start(to);
    }

    fn make_durable(&mut self, end: Offset) {
        let durable_end = self.durable.end();
        for batch in
            self.appended.batches_from(durable_end).iter().take_while(|batch| batch.span.end_offset <= end)
        {
            self.durable.append(batch.clone());
        }
    }

    /// Compares the batches that were read at `from` with the model, and describes any mismatch.
    pub(crate) fn read_mismatch(&self, from: Offset, batches: &[StoredBatch]) -> Option<String> {
        // The model omits batches below the log start offset, which may have advanced during the read.
        let start = self.appended.start();
        let batches = &batches[batches.partition_point(|batch| batch.span.end_offset <= start)..];
        // A read may skip the placeholders with which a mirror fills gaps.
        let has_content = |batch: &&StoredBatch| !batch.view().is_placeholder();
        let expected = self.appended.batches_from(batches.first()?.span.base_offset);
        let batches: Vec<_> = batches.iter().filter(has_content).collect();
        let expected: Vec<_> = expected.iter().filter(has_content).take(batches.len()).collect();
        let spans = |batches: &[&StoredBatch]| batches.iter().map(|batch| batch.span).collect::<Vec<_>>();
        (batches != expected).then(|| {
            format!("a read at {from} returns {:?} instead of {:?}", spans(&batches), spans(&expected))
        })
    }

    /// Replaces a prefix of the log with its compacted form.
    fn on_compacted(&mut self, retained: &LogContent) {
        self.appended.replace_prefix(retained);
        self.durable.replace_prefix(retained);
    }

    /// Compares a recovered log with the model, and describes any mismatch. For a compacted log, only the
    /// offsets are compared; the oracle checks its records.
    pub(crate) fn recovery_mismatch(&self, found: &LogContent, is_compacted: bool) -> Option<String> {
        if self.is_truncating {
            return None;
        }
        if found.start() > self.appended.start() {
            return Some(format!("the log begins at {} instead of {}", found.start(), self.appended.start()));
        }
        // A follower's log start may be past an unsynced batch. A crash loses both the batch and the new
        // start.
        let (durable, end) = (self.durable.appended_end(), self.appended.end());
        if found.end() < durable || found.end() > end {
            return Some(format!(
                "the log ends at {}, but should end between {durable} and {end}",
                found.end()
            ));
        }
        if is_compacted {
            return None;
        }
        let start = self.durable.start().max(found.start());
        let (durable, recovered) = (self.durable.batches_from(start), found.batches_from(start));
        let lost = (0..durable.len()).find(|index| recovered.get(*index) != durable.get(*index));
        if let Some(index) = lost {
            return Some(format!("{:?} was durable, but is missing", durable[index].span));
        }
        let end = self.durable.end();
        let (unsynced, recovered_tail) = (self.appended.batches_from(end), found.batches_from(end));
        let unexpected =
            (0..recovered_tail.len()).find(|index| recovered_tail.get(*index) != unsynced.get(*index));
        unexpected.map(|index| {
            format!("{:?} was never written, or something before it is missing", recovered_tail[index].span)
        })
    }
}
