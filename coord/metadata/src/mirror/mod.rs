//! Mirrors: named links through which this cluster keeps read-only copies of another cluster's topics.
//!
//! - `definition`: what an operator has configured; `state`: the states of a mirror and its partitions;
//! - `cut`: a consistent state of the source; `problem`: what needs an operator's attention;
//! - `change`: the records, and their replay; `report`: partition leaders' reports to the controller.
//!
//! All of it requires format version 3.

mod change;
mod cut;
mod definition;
mod problem;
mod report;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use change::{CopiedEntries, CopiedEntry, MirrorChange, MirrorRecord};
use coord_base::config::ROLE_COPY;
pub use cut::{CommittedOffset, Cut, CutEnd, GroupOffsets};
pub use definition::{AccessScope, Definition, SourceLocation};
pub use problem::{Problem, ProblemKind, summarize, topics_text};
pub use report::{LeaderEvent, LeaderReport, LeaderReports};
pub use state::{
    Divergence, FirstCopy, Fork, MirrorPartition, MirrorStatus, PartitionState, Phase, Resync, SourceEpoch,
    Switch, Truncation,
};
use storage::{Offset, PartitionId, TopicIdPartition, wire_struct};
use uuid::Uuid;

use crate::MetadataImage;

/// The cluster's mirrors. A topic belongs to at most one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mirrors(BTreeMap<String, Arc<Mirror>>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror {
    pub name: String,
    pub status: MirrorStatus,
    pub topics: MirrorTopics,
    /// The newest cut whose records are all committed in this cluster.
    pub cut: Option<Arc<Cut>>,
    pub compactable_ends: Arc<CompactableEnds>,
    /// The ACLs and quotas that this mirror has created, and may therefore change or remove.
    pub copied: Arc<BTreeSet<CopiedEntry>>,
    /// The problems that the controller last observed. Those of `topics` are not repeated here.
    pub problems: Vec<Problem>,
}

/// A mirror's topics by local id.
pub type MirrorTopics = BTreeMap<Uuid, Arc<MirrorTopic>>;

/// By local topic id and partition: how far compacted copies had come before the source last confirmed their
/// configs. It may have stopped compacting before it received the later records.
pub type CompactableEnds = BTreeMap<Uuid, Vec<Offset>>;

/// The link between a local topic and its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorTopic {
    pub source_topic_id: Uuid,
    /// By index.
    pub partitions: Vec<MirrorPartition>,
}
wire_struct!(MirrorTopic: source_topic_id, partitions);

impl MirrorTopic {
    pub fn is_stopped(&self) -> bool {
        self.partitions.iter().all(|partition| matches!(partition.state, PartitionState::Stopped(_)))
    }
}

impl Mirrors {
    pub fn get(&self, name: &str) -> Option<&Arc<Mirror>> {
        self.0.get(name)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All mirrors in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Mirror>> {
        self.0.values()
    }

    /// The mirror that a local topic belongs to.
    pub fn of_topic(&self, topic_id: Uuid) -> Option<&Arc<Mirror>> {
        self.iter().find(|mirror| mirror.topics.contains_key(&topic_id))
    }
}

impl Mirror {
    /// The state of a local partition.
    pub fn partition(&self, id: TopicIdPartition) -> Option<&MirrorPartition> {
        self.topics.get(&id.topic_id)?.partitions.get(usize::try_from(id.partition.0).ok()?)
    }

    /// All partitions, with their local ids.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &MirrorPartition)> {
        self.topics.iter().flat_map(|(topic_id, topic)| {
            let id = |index| TopicIdPartition::new(*topic_id, PartitionId(index));
            (0..).map(id).zip(&topic.partitions)
        })
    }

    /// The offset below which a local partition may be compacted.
    pub fn compactable_end(&self, id: TopicIdPartition) -> Offset {
        let ends = self.compactable_ends.get(&id.topic_id);
        ends.and_then(|ends| ends.get(id.partition.0 as usize)).copied().unwrap_or(Offset::ZERO)
    }

    /// The cut to which a consistent failover returns.
    pub fn usable_cut(&self) -> Option<&Cut> {
        self.cut.as_deref().filter(|cut| !cut.is_provisional)
    }

    /// The offsets from which resyncs have replaced records, where group offsets may still exceed them.
    pub fn replaced_offsets(&self) -> BTreeMap<TopicIdPartition, Offset> {
        self.partitions().filter_map(|(id, partition)| Some((id, partition.replaced_from?))).collect()
    }

    /// Whether some log is about to be truncated.
    pub fn is_resyncing(&self) -> bool {
        self.partitions().any(|(_, partition)| {
            matches!(partition.state, PartitionState::Resyncing(_) | PartitionState::Truncating(_))
        })
    }

    /// The topics that are still copies.
    pub fn closed_topics(&self, image: &MetadataImage) -> impl Iterator<Item = Uuid> {
        let role = |id| image.topic_by_id(id)?.mirror_role();
        self.topics.keys().copied().filter(move |id| role(*id) == Some(ROLE_COPY))
    }

    /// The names of the topics that have a partition in a matching state.
    pub fn topic_names<'a>(
        &self,
        image: &'a MetadataImage,
        matches: &dyn Fn(&PartitionState) -> bool,
    ) -> Vec<&'a str> {
        let found =
            self.topics.iter().filter(|(_, topic)| topic.partitions.iter().any(|p| matches(&p.state)));
        found.filter_map(|(id, _)| Some(&*image.topic_by_id(*id)?.name)).collect()
    }

    /// The source's id of a local partition.
    pub fn source_id(&self, id: TopicIdPartition) -> Option<TopicIdPartition> {
        Some(TopicIdPartition::new(self.topics.get(&id.topic_id)?.source_topic_id, id.partition))
    }
}
