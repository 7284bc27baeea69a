//! What a store has said of its logs, batch by batch: everything that is read, and what every recovery finds, is compared with that.

use std::collections::BTreeMap;

use coord::types::LeaderEpoch;
use storage::{Offset, TopicIdPartition};

use super::content::{Content, StoredBatch};
use super::event::Event;

/// What the store has said of one log.
#[derive(Debug, Clone, Default)]
pub struct KnownLog {
    /// Everything that was appended.
    pub memory: Content,
    /// What a crash would leave at least.
    pub durable: Content,
    /// How often it was cut in this life.
    pub cuts: u64,
    /// What a crash leaves now is either of two logs.
    is_being_cut: bool,
    /// What has been checked of what the replica shows.
    pub shown: Offset,
    /// The high watermark, and the epoch in which it was heard of last.
    pub last_shown: (LeaderEpoch, Offset),
}

/// See the module.
pub type Known = BTreeMap<TopicIdPartition, KnownLog>;

/// Takes note of what has happened to a log. What is told of one that is gone does not count.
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
    /// A log that a start has found, or made.
    pub fn found(content: &Content) -> Self {
        KnownLog {
            memory: content.clone(),
            durable: content.clone(),
            shown: content.start(),
            ..KnownLog::default()
        }
    }

    fn appended(&mut self, batch: &StoredBatch) {
        // Where the log begins is heard of at once, also by a replica that has yet to take what lies before it.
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

    /// The log begins here now.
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

    /// What is wrong with batches that were read from an offset on, if anything.
    pub fn misread(&self, from: Offset, batches: &[StoredBatch]) -> Option<String> {
        // What lies before the log start, and goes to replicas only, is not remembered.
        let start = self.memory.start();
        let batches = &batches[batches.partition_point(|batch| batch.span.end_offset <= start)..];
        let expected = self.memory.from(batches.first()?.span.base_offset);
        let is_right = batches.len() <= expected.len() && *batches == expected[..batches.len()];
        let spans = |batches: &[StoredBatch]| batches.iter().map(|batch| batch.span).collect::<Vec<_>>();
        (!is_right).then(|| {
            let expected = spans(&expected[..expected.len().min(batches.len())]);
            format!("it is read at {from}: {:?}, and what was written is {expected:?}", spans(batches))
        })
    }

    /// Everything below an offset was compacted, and this is left.
    fn cleaned(&mut self, left: &Content) {
        self.memory.replace(left);
        self.durable.replace(left);
    }

    /// What does not go together with what a recovery has found. If the log is compacted, whoever knows its records looks at them.
    pub fn contradicts(&self, found: &Content, is_compacted: bool) -> Option<String> {
        if self.is_being_cut {
            return None;
        }
        if found.start() > self.memory.start() {
            return Some(format!("the log begins at {} instead of {}", found.start(), self.memory.start()));
        }
        // A follower's log may begin behind a batch that is not synced yet: a crash forgets both.
        let (durable, end) = (self.durable.appended_end(), self.memory.end());
        if found.end() < durable || found.end() > end {
            return Some(format!("it ends at {}, and should between {durable} and {end}", found.end()));
        }
        if is_compacted {
            return None;
        }
        let start = self.durable.start().max(found.start());
        let (durable, kept) = (self.durable.from(start), found.from(start));
        let lost = (0..durable.len()).find(|at| kept.get(*at) != durable.get(*at));
        if let Some(at) = lost {
            return Some(format!("{:?} was durable, and is not there", durable[at].span));
        }
        let end = self.durable.end();
        let (unsynced, more) = (self.memory.from(end), found.from(end));
        let invented = (0..more.len()).find(|at| more.get(*at) != unsynced.get(*at));
        invented.map(|at| format!("{:?} was never written, or something before it is missing", more[at].span))
    }
}
