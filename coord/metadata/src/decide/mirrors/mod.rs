//! Decisions about mirrors.
//!
//! - `commands`: operators' commands; `peers`: fencing and failback, which involve the other cluster's mirror;
//! - `progress`: the steps of the controller's task; `reports`: those of partition leaders;
//! - `topics`, `access`: what follows the source; `truncation`: the records of a resync.
//!
//! A shard may see its image between two records of a decision, so a new phase comes after the records that
//! it depends on.

pub mod access;
mod commands;
mod peers;
mod progress;
mod reports;
#[cfg(test)]
mod tests;
pub mod topics;
mod truncation;

use std::sync::Arc;

pub use access::*;
pub use commands::{Command, Outcome, alter_mirror};
use coord_base::config::{MIRROR_ROLE, ROLE_DIVERGED};
use coord_base::error::CoordError;
pub use peers::{Failback, Link, Peer, PeerSwitch};
pub use progress::{Progress, advance_mirror, suspend_mirrors};
pub use reports::report_mirrors;
pub use topics::*;
pub use truncation::{create_diverged_topic, diverged_acls, diverged_topic_name};
use uuid::Uuid;

use crate::mirror::{Mirror, MirrorChange, MirrorStatus, MirrorTopic, PartitionState, Problem, ProblemKind};
use crate::{MetadataImage, MetadataRecord};

/// Collects the records and the outcome of a decision about one mirror.
struct Edit<'a> {
    image: &'a MetadataImage,
    name: &'a str,
    records: Vec<MetadataRecord>,
    outcome: Outcome,
}

impl<'a> Edit<'a> {
    fn new(image: &'a MetadataImage, name: &'a str) -> Self {
        Edit { image, name, records: Vec::new(), outcome: Outcome::default() }
    }

    fn mirror(&self) -> Option<&'a Mirror> {
        self.image.mirrors().get(self.name).map(Arc::as_ref)
    }

    fn push(&mut self, change: MirrorChange) {
        self.records.push(change.record(self.name));
    }

    /// Creates the mirror or replaces its status. While the topics stay copies, so do their lasting problems.
    fn set_status(&mut self, status: MirrorStatus) {
        match self.mirror() {
            Some(mirror) if mirror.status == status => return,
            Some(mirror) if mirror.status.phase != status.phase => {
                let is_lasting = |problem: &&Problem| {
                    use ProblemKind::{NotWritable, SourceTopicGone, Sync, TopicSkipped, Trimmed};
                    matches!(problem.kind, NotWritable | SourceTopicGone | Sync | TopicSkipped | Trimmed)
                        && mirror.status.phase.has_copies()
                        && status.phase.has_copies()
                };
                let lasting = mirror.problems.iter().filter(is_lasting).cloned();
                let problems: Vec<_> = lasting.chain(status.unconfirmed_source(self.name)).collect();
                if problems != mirror.problems {
                    self.push(MirrorChange::Problems(problems));
                }
            }
            _ => {}
        }
        self.push(MirrorChange::Status(Arc::new(status)));
    }

    fn set_role(&mut self, topic_id: Uuid, role: Option<&str>) {
        if self.image.topic_by_id(topic_id).is_some_and(|topic| topic.mirror_role() != role) {
            let (config, value) = (MIRROR_ROLE.to_owned(), role.map(str::to_owned));
            self.records.push(MetadataRecord::TopicConfig { topic_id, config, value });
        }
    }

    fn clear_cut(&mut self) {
        if self.mirror().is_some_and(|mirror| mirror.cut.is_some()) {
            self.push(MirrorChange::Cut(None));
        }
    }

    /// Changes the mirror's topics, given their local ids.
    fn edit_topics(&mut self, edit: &mut dyn FnMut(Uuid, &mut MirrorTopic)) {
        for (id, topic) in self.mirror().iter().flat_map(|mirror| &mirror.topics) {
            let mut changed = MirrorTopic::clone(topic);
            edit(*id, &mut changed);
            if changed != **topic {
                self.push(MirrorChange::Topic(*id, Some(Arc::new(changed))));
            }
        }
    }

    /// Replaces the states for which `next`, given the local topic id, the link and the partition index, returns
    /// one. Returns their number.
    fn set_states(&mut self, next: &dyn Fn(Uuid, &MirrorTopic, usize) -> Option<PartitionState>) -> usize {
        let mut count = 0;
        self.edit_topics(&mut |id, topic| {
            for index in 0..topic.partitions.len() {
                if let Some(state) = next(id, topic, index) {
                    topic.partitions[index].state = state;
                    count += 1;
                }
            }
        });
        count
    }

    /// Warns of ordinary topics that have the name in which a resync of these topics would save records.
    fn warn_of_taken_names(&mut self, topic_ids: Vec<Uuid>) {
        for topic in topic_ids.into_iter().filter_map(|id| self.image.topic_by_id(id)) {
            let name = diverged_topic_name(topic);
            if self.image.topic(&name).is_some_and(|other| other.mirror_role() != Some(ROLE_DIVERGED)) {
                self.warn(format!(
                    "Topic {name} was not created by a mirror. If {} has records to save there, it stays read-only until that topic is deleted.",
                    topic.name
                ));
            }
        }
    }

    fn effect(&mut self, text: impl Into<String>) {
        self.outcome.effects.push(text.into());
    }

    fn warn(&mut self, text: impl Into<String>) {
        self.outcome.warnings.push(text.into());
    }
}

fn invalid<T>(message: impl Into<String>) -> Result<T, CoordError> {
    Err(CoordError::InvalidRequest(message.into()))
}
