//! The steps by which the controller's task advances a mirror, and the suspension of mirrors after a restore.

use std::collections::BTreeMap;
use std::sync::Arc;

use storage::{Offset, TopicIdPartition};
use uuid::Uuid;

use super::Edit;
use crate::decide::Decision;
use crate::mirror::{
    CopiedEntry, Cut, Mirror, MirrorChange, MirrorPartition, MirrorStatus, MirrorTopics, PartitionState,
    Phase, Problem, ProblemKind, Resync, Switch,
};
use crate::{MetadataImage, MetadataRecord};

#[derive(Debug)]
pub enum Progress {
    /// These topics, in these states, have been copied up to the cut.
    Cut(MirrorTopics, Cut),
    /// Like `Cut`, for the final cut of a promotion.
    Promoted(MirrorTopics, Cut),
    /// These groups, which the cut lacks, are about to get copied offsets.
    NewGroups(Vec<String>),
    /// No group offset exceeds these offsets, from which a resync has replaced records.
    OffsetsRewound(BTreeMap<TopicIdPartition, Offset>),
    /// The source is no longer fenced.
    Resumed,
    /// The group offsets of these stopped topics are final.
    Open(Vec<Uuid>),
    Stopped,
    /// The source has accepted a failover's fence, or knows a later switch.
    SourceSettled,
    Problems(Vec<Problem>),
}

/// Takes a step, unless the mirror has left the `expected` status. Replies whether it was taken.
pub fn advance_mirror(
    image: &MetadataImage,
    name: &str,
    expected: &MirrorStatus,
    progress: Progress,
) -> Decision<bool> {
    let mut edit = Edit::new(image, name);
    let Some(mirror) = edit.mirror().filter(|mirror| mirror.status == *expected) else {
        return Decision::unchanged(false);
    };
    let with_phase = |phase| MirrorStatus { phase, ..expected.clone() };
    match (progress, expected.phase) {
        (Progress::Cut(topics, cut), phase) if phase.is_copying() && topics == mirror.topics => {
            let entries = cut.groups.iter().map(|group| CopiedEntry::Group(group.group.clone()));
            let covered: Vec<_> = entries.filter(|entry| mirror.copied.contains(entry)).collect();
            edit.push(MirrorChange::Cut(Some(Arc::new(cut))));
            covered.into_iter().for_each(|entry| edit.push(MirrorChange::Copied(entry, false)));
        }
        (Progress::NewGroups(groups), phase) if phase.is_copying() => groups
            .into_iter()
            .for_each(|group| edit.push(MirrorChange::Copied(CopiedEntry::Group(group), true))),
        (Progress::OffsetsRewound(ends), _) => {
            for (id, end) in ends {
                if let Some(partition) = mirror.partition(id).filter(|it| it.replaced_from == Some(end)) {
                    let rewound = MirrorPartition { replaced_from: None, ..partition.clone() };
                    edit.push(MirrorChange::Partition(id, rewound));
                }
            }
        }
        (Progress::Promoted(topics, cut), Phase::Promoting) if topics == mirror.topics => {
            edit.push(MirrorChange::Cut(Some(Arc::new(cut))));
            edit.set_status(with_phase(Phase::Stopping(Switch::Promote)));
        }
        (Progress::Resumed, Phase::Resuming) => edit.set_status(with_phase(Phase::Mirroring)),
        (Progress::Open(ids), Phase::Stopping(_)) => {
            let is_stopped = |id: &Uuid| mirror.topics.get(id).is_some_and(|topic| topic.is_stopped());
            ids.into_iter().filter(is_stopped).for_each(|id| edit.set_role(id, None));
        }
        (Progress::Stopped, Phase::Stopping(switch)) if mirror.closed_topics(image).next().is_none() => {
            edit.set_status(with_phase(Phase::Stopped(switch)))
        }
        (Progress::SourceSettled, Phase::Stopped(_)) => {
            edit.push(MirrorChange::Problems(Vec::new()));
            edit.set_status(MirrorStatus { keeps_source: true, ..expected.clone() })
        }
        (Progress::Problems(problems), _) => edit.push(MirrorChange::Problems(problems)),
        _ => return Decision::unchanged(false),
    }
    Decision { records: edit.records, reply: true }
}

/// The records that keep the mirrors of a restored or rolled-back cluster from acting on outdated state: a
/// later switch may have been lost. They neither copy nor fence until an operator decides.
pub fn suspend_mirrors(image: &MetadataImage) -> Vec<MetadataRecord> {
    image.mirrors().iter().flat_map(|mirror| suspend(image, mirror)).collect()
}

fn suspend(image: &MetadataImage, mirror: &Mirror) -> Vec<MetadataRecord> {
    let (mut edit, name) = (Edit::new(image, &mirror.name), &mirror.name);
    let phase = if mirror.status.phase.is_copying() { Phase::Paused } else { mirror.status.phase };
    edit.set_status(MirrorStatus { phase, keeps_source: true, ..mirror.status.clone() });
    // The saved suffix may be lost, or the log may have gained records since.
    edit.set_states(&|_, topic, index| match topic.partitions[index].state {
        PartitionState::Truncating(truncation) if phase == Phase::Stopping(Switch::ConsistentFailover) => {
            Some(PartitionState::Resyncing(Resync::ToCut(truncation.end)))
        }
        PartitionState::Truncating(_) => Some(PartitionState::Copying),
        _ => None,
    });
    if phase == Phase::Paused {
        // The logs may end before the cut.
        edit.clear_cut();
        let message = format!(
            "the mirror is paused because this cluster was restored to an earlier state; if the source is still the cluster that accepts producers, run 'brokerctl mirror resume {name}', and otherwise 'brokerctl mirror failover {name} --keep-source'"
        );
        edit.push(MirrorChange::Problems(vec![Problem::new(ProblemKind::Restored, "", message)]));
    }
    edit.records
}
