//! The problems of a mirror, as the health check and DescribeMirrors report them.

use std::collections::BTreeSet;

use storage::{wire_enum, wire_struct};

use super::{Divergence, Mirror, MirrorStatus, PartitionState, Phase, SourceLocation, Switch};
use crate::MetadataImage;

/// Bounds the problems in the metadata.
const PROBLEMS_PER_KIND_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub kind: ProblemKind,
    /// Empty if it affects the whole mirror.
    pub topic: String,
    /// The cause and the remedy.
    pub message: String,
}
wire_struct!(Problem: kind, topic, message);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// The source is unreachable, is another cluster, or denies access.
    Source,
    /// A local log rejects the copies.
    Append,
    Diverged,
    /// A selected topic is not mirrored: for example, a local topic has its name.
    TopicSkipped,
    /// The source's topic was deleted or recreated.
    SourceTopicGone,
    /// Both clusters accept writes.
    BothWritable,
    /// ACLs, quotas, configs, schemas or group offsets do not follow the source.
    Sync,
    /// The cluster was restored from a backup, so the mirror's state may be outdated.
    Restored,
    /// Records were deleted in the source before they were copied.
    RecordsMissed,
    /// Something to know that needs no repair, such as a group with local members.
    Notice,
    /// Neither cluster accepts writes, this one is fenced and copies nothing, or a switch cannot open a topic.
    NotWritable,
    /// A copy lacks records of the source, which were removed here during a drill, or by a repair or rebuild.
    Trimmed,
}
wire_enum!(ProblemKind: 0 Source, 1 Append, 2 Diverged, 3 TopicSkipped, 4 SourceTopicGone, 5 BothWritable, 6 Sync, 7 Restored, 8 RecordsMissed, 9 Notice, 10 NotWritable, 11 Trimmed);

impl Problem {
    pub fn new(kind: ProblemKind, topic: &str, message: impl ToString) -> Problem {
        Problem { kind, topic: topic.to_owned(), message: message.to_string() }
    }
}

impl ProblemKind {
    pub const ALL: [ProblemKind; 12] = [
        Self::Source,
        Self::Append,
        Self::Diverged,
        Self::Trimmed,
        Self::TopicSkipped,
        Self::SourceTopicGone,
        Self::BothWritable,
        Self::NotWritable,
        Self::Sync,
        Self::Restored,
        Self::RecordsMissed,
        Self::Notice,
    ];

    /// Whether it fails the health check.
    pub fn is_failure(self) -> bool {
        !matches!(self, ProblemKind::RecordsMissed | ProblemKind::Notice)
    }

    /// The name in DescribeMirrors and metrics.
    pub fn name(self) -> &'static str {
        match self {
            ProblemKind::Source => "source",
            ProblemKind::Append => "append",
            ProblemKind::Diverged => "diverged",
            ProblemKind::Trimmed => "trimmed",
            ProblemKind::TopicSkipped => "topic_skipped",
            ProblemKind::SourceTopicGone => "source_topic_gone",
            ProblemKind::BothWritable => "both_writable",
            ProblemKind::NotWritable => "not_writable",
            ProblemKind::Sync => "sync",
            ProblemKind::Restored => "restored",
            ProblemKind::RecordsMissed => "records_missed",
            ProblemKind::Notice => "notice",
        }
    }
}

impl MirrorStatus {
    /// The problem of a failover until the source has responded.
    pub fn unconfirmed_source(&self, name: &str) -> Option<Problem> {
        let is_failover = matches!(self.phase, Phase::Stopped(Switch::Failover | Switch::ConsistentFailover));
        (is_failover && matches!(self.definition.source, SourceLocation::Cluster(..))).then(|| {
            let message = format!(
                "The former source may still accept producers, because it has not been fenced. If it is gone for good, run 'brokerctl mirror delete {name}'."
            );
            Problem::new(ProblemKind::BothWritable, "", message)
        })
    }
}

impl Mirror {
    /// The problems that the controller has observed, one for each topic with diverged partitions, and one if a
    /// switch waits for a leader.
    pub fn all_problems(&self, image: &MetadataImage) -> Vec<Problem> {
        let diverged = self.topics.iter().filter_map(|(id, topic)| {
            let reasons = topic.partitions.iter().enumerate();
            let mut reasons = reasons.filter_map(|(index, partition)| match &partition.state {
                PartitionState::Diverged(reason) => Some((index, reason)),
                _ => None,
            });
            let (index, reason) = reasons.next()?;
            let others = match reasons.count() {
                0 => String::new(),
                count => format!(" (and {count} more)"),
            };
            let topic = &image.topic_by_id(*id)?.name;
            let remedy = match reason {
                Divergence::Records(_) => format!("saves the records that differ in {topic}.diverged, and continues"),
                Divergence::MissedTombstones(_) => format!(
                    "saves the whole log in {topic}.diverged, and copies it again. That must take less than half of delete.retention.ms, so first raise that in the source if necessary, and wait until this cluster has the new value"
                ),
            };
            let message = format!(
                "partition {index}{others} has diverged and is no longer copied: {reason}; 'brokerctl mirror resync {}' {remedy}",
                self.name
            );
            Some(Problem::new(ProblemKind::Diverged, topic, message))
        });
        diverged.chain(self.leaderless_switch(image)).chain(self.problems.iter().cloned()).collect()
    }

    /// Only its leader can stop a partition, so there is nobody to report that it has none.
    fn leaderless_switch(&self, image: &MetadataImage) -> Option<Problem> {
        let Phase::Stopping(_) = self.status.phase else { return None };
        let (id, _) = self.partitions().find(|(id, partition)| {
            !matches!(partition.state, PartitionState::Stopped(_))
                && image.partition(*id).is_some_and(|state| !state.leader.is_some())
        })?;
        let message = format!(
            "partition {} has no leader, so the topic stays read-only; 'brokerctl cluster --check' lists all offline partitions and the remedy",
            id.partition
        );
        Some(Problem::new(ProblemKind::NotWritable, &image.topic_by_id(id.topic_id)?.name, message))
    }
}

/// Keeps the first few problems of each kind, and counts the rest. All calls to an unreachable source fail in
/// their own words, so one of those is enough.
pub fn summarize(problems: BTreeSet<Problem>) -> Vec<Problem> {
    let mut problems = Vec::from_iter(problems);
    problems.dedup_by(|a, b| a.kind == ProblemKind::Source && (a.kind, &a.topic) == (b.kind, &b.topic));
    let mut summary = Vec::new();
    for same_kind in problems.chunk_by(|a, b| a.kind == b.kind) {
        summary.extend(same_kind.iter().take(PROBLEMS_PER_KIND_MAX).cloned());
        if let Some(rest @ [first, ..]) = same_kind.get(PROBLEMS_PER_KIND_MAX..) {
            summary.push(Problem::new(first.kind, "", format!("And {} more of this kind.", rest.len())));
        }
    }
    summary
}

/// Names the first few topics, for a message.
pub fn topics_text(names: &[&str]) -> String {
    match names {
        [name] => format!("topic {name}"),
        [a, b, c, rest @ ..] if !rest.is_empty() => format!("topics {a}, {b}, {c} and {} more", rest.len()),
        _ => format!("topics {}", names.join(", ")),
    }
}
