//! A model of each log, built from the store's events. Every read and every recovery is compared with it.

use std::collections::BTreeMap;

use coord::types::LeaderEpoch;
use storage::{Offset, TopicIdPartition};

use super::content::{Content, StoredBatch};
use super::event::Event;

/// The expected state of one log.
#[derive(Debug, Clone, Default)]
pub struct KnownLog {
    /// Everything that was appended.
    pub memory: Content,
    /// The part that must survive a crash.
    pub durable: Content,
    /// The number of truncations in this incarnation.
    pub cuts: u64,
    /// During a truncation, a crash may leave the old or the new state.
    is_being_cut: bool,
    /// The offset up to which the oracle has checked the exposed batches.
    pub shown: Offset,
    /// The last reported high watermark, with its leader epoch.
    pub last_shown: (LeaderEpoch, Offset),
}

pub type Known = BTreeMap<TopicIdPartition, KnownLog>;

/// Applies an event to the models. Events for a deleted log are ignored.
pub fn note(known: &mut Known, event: &Event) {
    match event {
        Event::Created(id, content) => drop(known.insert(*id, KnownLog::found(content))),
        Event::Deleted(id) => drop(known.remove(id)),
        Event::Appended(id, batch) => with(known, id, |log| log.appended(batch)),
        Event::Durable(id, end) => with(known, id, |log| log.make_durable(*end)),
        Event::Cleaned(id, left) => with(known, id, |log| log.cleaned(left)),
        Event::CutBegins(id) => with(known, id, |log| log.is_being_cut = true),
        Event::Cut { id, restart_at, truncate_to } => {
            with(known, id, |log| log.cut(*restart_at, *truncate_to));
        }
        _ => {}
    }
}

fn with(known: &mut Known, id: &TopicIdPartition, act: impl FnOnce(&mut KnownLog)) {
    if let Some(log) = known.get_mut(id) {
        act(log);
    }
}

impl KnownLog {
    /// The model of a recovered or newly created log.
    pub fn found(content: &Content) -> Self {
        KnownLog {
            memory: content.clone(),
            durable: content.clone(),
            shown: content.start(),
            ..KnownLog::default()
        }
    }

    fn appended(&mut self, batch: &StoredBatch) {
        // A follower adopts a new log start offset immediately, even if it has yet to append earlier batches.
        if batch.span.end_offset > self.memory.start() {
            self.memory.append(batch.clone());
        }
    }

    fn cut(&mut self, restart_at: Option<Offset>, truncate_to: Option<Offset>) {
        if let Some(at) = restart_at {
            self.memory.restart_at(at);
        }
        if let Some(to) = truncate_to {
            self.memory.truncate(to);
        }
        self.durable = self.memory.clone();
        self.is_being_cut = false;
        self.cuts += 1;
    }

    pub fn advance_start(&mut self, to: Offset) {
        self.memory.advance_start(to);
        self.durable.advance_start(to);
    }

    fn make_durable(&mut self, end: Offset) {
        let known = self.durable.end();
        for batch in self.memory.from(known).iter().take_while(|batch| batch.span.end_offset <= end) {
            self.durable.append(batch.clone());
        }
    }

    /// Compares the batches that were read at `from` with the model, and describes any mismatch.
    pub fn misread(&self, from: Offset, batches: &[StoredBatch]) -> Option<String> {
        // The model omits batches below the log start offset, which only replicas can read.
        let start = self.memory.start();
        let batches = &batches[batches.partition_point(|batch| batch.span.end_offset <= start)..];
        let expected = self.memory.from(batches.first()?.span.base_offset);
        let is_right = batches.len() <= expected.len() && *batches == expected[..batches.len()];
        let spans = |batches: &[StoredBatch]| batches.iter().map(|batch| batch.span).collect::<Vec<_>>();
        (!is_right).then(|| {
            let expected = spans(&expected[..expected.len().min(batches.len())]);
            format!("a read at {from} returns {:?} instead of {expected:?}", spans(batches))
        })
    }

    /// Replaces a prefix of the log with its compacted form.
    fn cleaned(&mut self, left: &Content) {
        self.memory.replace(left);
        self.durable.replace(left);
    }

    /// Compares a recovered log with the model, and describes any mismatch. For a compacted log, only the
    /// offsets are compared; the oracle checks its records.
    pub fn contradicts(&self, found: &Content, is_compacted: bool) -> Option<String> {
        if self.is_being_cut {
            return None;
        }
        if found.start() > self.memory.start() {
            return Some(format!("the log begins at {} instead of {}", found.start(), self.memory.start()));
        }
        // A follower's log start may be past an unsynced batch. A crash loses both the batch and the new
        // start.
        let (durable, end) = (self.durable.appended_end(), self.memory.end());
        if found.end() < durable || found.end() > end {
            return Some(format!("it ends at {}, but should end between {durable} and {end}", found.end()));
        }
        if is_compacted {
            return None;
        }
        let start = self.durable.start().max(found.start());
        let (durable, kept) = (self.durable.from(start), found.from(start));
        let lost = (0..durable.len()).find(|at| kept.get(*at) != durable.get(*at));
        if let Some(at) = lost {
            return Some(format!("{:?} was durable, but is missing", durable[at].span));
        }
        let end = self.durable.end();
        let (unsynced, more) = (self.memory.from(end), found.from(end));
        let invented = (0..more.len()).find(|at| more.get(*at) != unsynced.get(*at));
        invented.map(|at| format!("{:?} was never written, or something before it is missing", more[at].span))
    }
}
