//! Finds the records that a source which cannot be fenced has gained or replaced since a switch.

use std::collections::{BTreeMap, BTreeSet};

use coord::config::{MIRROR_ROLE, ROLE_COPY};
use coord::metadata::mirror::{Cut, CutEnd, Mirror, MirrorPartition, PartitionState, topics_text};
use coord::mirror::{Selection, SourceConfig};
use storage::{Offset, PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::driver::Driver;
use crate::mirror::MirrorHost;
use crate::mirror::source::{SourceError, SourceTopic};

impl<H: MirrorHost> Driver<H> {
    /// Describes the source's topics that have diverged, have grown beyond the fork, or are selected and have
    /// records but no copy.
    pub(super) async fn find_later_records(&self, mirror: &Mirror) -> Result<Option<String>, SourceError> {
        let selection = Selection::new(&self.status.definition).map_err(SourceError::Misconfigured)?;
        let is_diverged =
            |state: &PartitionState| matches!(state, PartitionState::Stopped(fork) if fork.is_diverged);
        if let names @ [_, ..] = &mirror.topic_names(&self.host.image(), &is_diverged)[..] {
            return Ok(Some(self.replaced_text(names)));
        }
        let copies: BTreeMap<_, _> =
            mirror.topics.values().map(|link| (link.source_topic_id, &link.partitions[..])).collect();
        let mut topics = self.source.describe(None).await?.topics;
        topics.retain(|it| copies.contains_key(&it.id) || selection.includes_topic(&it.name, it.is_internal));
        let cut = self.observe_topics(&topics).await?;
        let replaced = self.find_lost_tails(&topics, &copies, &cut).await?;
        let replaced = topics.iter().filter(|topic| replaced.contains(&topic.id));
        if let names @ [_, ..] = &self.without_copies(replaced).await?[..] {
            return Ok(Some(self.replaced_text(names)));
        }
        let grown = topics.iter().filter(|topic| {
            let fork = |index: usize| match copies.get(&topic.id).and_then(|partitions| partitions.get(index))
            {
                Some(partition) => partition.fork_offset(),
                None => Some(Offset::ZERO),
            };
            let mut ends = cut.ends.get(&topic.id).into_iter().flatten().enumerate();
            ends.any(|(index, end)| {
                *end != CutEnd::UNKNOWN && fork(index).is_some_and(|fork| fork < end.offset)
            })
        });
        let names = self.without_copies(grown).await?;
        Ok((!names.is_empty()).then(|| {
            format!(
                "The former source cannot be fenced, and has records of {} that this cluster lacks. Stop its producers, copy what you need from the fork offsets in 'brokerctl mirror describe {1} --verbose', and run 'brokerctl mirror delete {1}'.",
                topics_text(&names),
                self.name
            )
        }))
    }

    /// The names of the topics that are not copies, as they are after a failback of a bucket's cluster.
    async fn without_copies<'a>(
        &self,
        topics: impl Iterator<Item = &'a SourceTopic>,
    ) -> Result<Vec<&'a str>, SourceError> {
        let mut names: Vec<_> = topics.map(|topic| &*topic.name).collect();
        if names.is_empty() {
            return Ok(names);
        }
        let configs = self.source.topic_configs(names.iter().map(|name| (*name).to_owned()).collect()).await;
        let is_copy =
            |config: &SourceConfig| config.name == MIRROR_ROLE && config.value.as_deref() == Some(ROLE_COPY);
        let mut configs = configs?.into_iter();
        names.retain(|_| !configs.next().and_then(Result::ok).is_some_and(|topic| topic.iter().any(is_copy)));
        Ok(names)
    }

    /// The topics in which the source's log, or the epoch of the last copied record, ends before a fork.
    async fn find_lost_tails(
        &self,
        topics: &[SourceTopic],
        copies: &BTreeMap<Uuid, &[MirrorPartition]>,
        cut: &Cut,
    ) -> Result<BTreeSet<Uuid>, SourceError> {
        let (mut lost, mut by_leader) = (BTreeSet::new(), BTreeMap::<i32, (Vec<_>, Vec<_>)>::new());
        for topic in topics {
            let partitions = copies.get(&topic.id).copied().unwrap_or_default();
            for ((index, partition), (leader, current_epoch)) in (0..).zip(partitions).zip(&topic.leaders) {
                let id = TopicIdPartition::new(topic.id, PartitionId(index));
                let end = cut.end(id).filter(|end| *end != CutEnd::UNKNOWN);
                let (Some(fork), Some(end), Some(leader)) = (partition.fork_offset(), end, leader) else {
                    continue;
                };
                let epoch = partition.source_epoch_at(Offset(fork.0 - 1));
                if end.offset < fork {
                    lost.insert(topic.id);
                } else if let Some(epoch) = epoch.filter(|epoch| (0..current_epoch.0).contains(&epoch.0)) {
                    let (queries, forks) = by_leader.entry(*leader).or_default();
                    queries.push((id, epoch));
                    forks.push((topic.id, fork));
                }
            }
        }
        for (leader, (queries, forks)) in by_leader {
            let ends = self.source.epoch_ends(leader, queries).await?;
            let early = forks
                .into_iter()
                .zip(ends)
                .filter(|((_, fork), end)| matches!(end, Ok(Some((_, epoch_end))) if epoch_end < fork));
            lost.extend(early.map(|((topic_id, _), _)| topic_id));
        }
        Ok(lost)
    }

    fn replaced_text(&self, topics: &[&str]) -> String {
        format!(
            "The former source cannot be fenced, and has lost or replaced records of {}, so it may have records that this cluster lacks at any offset. Stop its producers, copy what you need, and run 'brokerctl mirror delete {}'.",
            topics_text(topics),
            self.name
        )
    }
}
