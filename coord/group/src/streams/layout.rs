//! Task counts and the partition counts of source and internal topics: a pure function of a topology and the
//! cluster's topics.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::rc::Rc;

use super::tasks::{MAX_TASKS, TaskId};
use super::topology::{Subtopology, Topology};
use super::validate::invalid_topology;
use crate::consumer::TopicsView;
use crate::consumer::error::GroupError;

/// The maximum number of topics or client tags listed in a status message.
const MAX_LISTED_NAMES: usize = 5;

type Counts = BTreeMap<Rc<str>, usize>;

/// The reason why no tasks can be assigned.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LayoutError {
    MissingSources(BTreeSet<Rc<str>>),
    IncorrectlyPartitioned(String),
    MissingInternalTopics(BTreeSet<Rc<str>>),
}

/// The task and partition counts of a topology. They are empty if a source is missing, a topic is incorrectly
/// partitioned, or there are too many tasks.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The version of the `TopicsView` that the layout was computed from.
    pub topics_version: i64,
    pub metadata_hash: i64,
    /// The task counts, by subtopology id.
    pub task_counts: Counts,
    /// The partition counts of source and internal topics, by name.
    pub partition_counts: Counts,
    pub error: Option<LayoutError>,
}

impl Layout {
    pub(crate) fn new(topology: &Topology, topics: &TopicsView) -> Self {
        let layout = compute_layout(topology, topics)
            .unwrap_or_else(|error| Layout { error: Some(error), ..Layout::default() });
        Layout {
            topics_version: topics.version(),
            metadata_hash: topics.metadata_hash(topology.topics()),
            ..layout
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.error.is_none()
    }

    pub(crate) fn has_task(&self, task: &TaskId) -> bool {
        self.task_counts
            .get(&task.subtopology)
            .is_some_and(|count| (0..*count as i32).contains(&task.partition))
    }
}

/// Rejects a topology with a repartition topic whose partition count is neither fixed nor derivable from its
/// writers. Cycles are otherwise legal: foreign-key joins have one.
pub(super) fn check_resolvable(topology: &Topology) -> Result<(), GroupError> {
    let counts = propagate(topology, |_| 1);
    match topology.subtopology_by_input.keys().find(|topic| !counts.contains_key(*topic)) {
        Some(topic) => Err(invalid_topology(format!(
            "Cannot derive the partition count of repartition topic {topic}: it has no writer, or only writers in a cycle."
        ))),
        None => Ok(()),
    }
}

fn compute_layout(topology: &Topology, topics: &TopicsView) -> Result<Layout, LayoutError> {
    let existing = |name: &str| topics.topic(name).map(|topic| topic.partition_count);
    let sources = topology.subtopologies.values().flat_map(|subtopology| &subtopology.sources);
    let missing: BTreeSet<_> = sources.filter(|name| existing(name).is_none()).cloned().collect();
    if !missing.is_empty() {
        return Err(LayoutError::MissingSources(missing));
    }
    let mut partition_counts = propagate(topology, |name| existing(name).unwrap_or(0));
    let mut task_counts = Counts::new();
    let input_counts: BTreeSet<usize> = partition_counts.values().copied().collect();
    for (id, subtopology) in &topology.subtopologies {
        // Keep an existing repartition topic's partition count if it equals the count of any input: Kafka
        // picks one by iteration order, and topics that Kafka created must stay valid. Streams always sets
        // configs, so a topic without any was auto-created by a producer, with an arbitrary count.
        let flexible = subtopology.repartition_sources.iter().filter(|(_, topic)| topic.partitions.is_none());
        partition_counts.extend(flexible.filter_map(|(name, _)| {
            let count = topics.topic(name).filter(|topic| topic.has_configs)?.partition_count;
            input_counts.contains(&count).then(|| (name.clone(), count))
        }));
        copartition(subtopology, &mut partition_counts)?;
        let tasks = subtopology.inputs().filter_map(|name| partition_counts.get(name)).max();
        task_counts.insert(id.clone(), tasks.copied().unwrap_or(0));
    }
    let total: usize = task_counts.values().sum();
    if total > MAX_TASKS {
        return Err(LayoutError::IncorrectlyPartitioned(format!(
            "The topology has {total} tasks; the limit is {MAX_TASKS}."
        )));
    }
    for (id, subtopology) in &topology.subtopologies {
        for changelog in subtopology.changelogs.keys() {
            let count = partition_counts.entry(changelog.clone()).or_default();
            *count = task_counts[id].max(*count);
        }
    }
    let mut missing = BTreeSet::new();
    for (name, &needed) in &partition_counts {
        match existing(name) {
            Some(found) if found == needed => {}
            Some(found) => {
                return Err(LayoutError::IncorrectlyPartitioned(format!(
                    "Internal topic {name} has {found} partitions, but needs {needed}."
                )));
            }
            None => {
                missing.insert(name.clone());
            }
        }
    }
    let error = (!missing.is_empty()).then_some(LayoutError::MissingInternalTopics(missing));
    Ok(Layout { task_counts, partition_counts, error, ..Layout::default() })
}

/// The partition counts of all inputs. A repartition topic without a fixed count takes the largest count
/// among the inputs of its writers. The largest counts spread first, so each subtopology is visited once.
fn propagate(topology: &Topology, source_count: impl Fn(&str) -> usize) -> Counts {
    let mut counts = Counts::new();
    for subtopology in topology.subtopologies.values() {
        counts.extend(subtopology.sources.iter().map(|name| (name.clone(), source_count(name))));
        counts.extend(
            subtopology
                .repartition_sources
                .iter()
                .filter_map(|(name, topic)| Some((name.clone(), topic.partitions?))),
        );
    }
    let mut queue: BinaryHeap<_> =
        counts.iter().map(|(name, count)| (*count, &topology.subtopology_by_input[name])).collect();
    let mut visited = BTreeSet::new();
    while let Some((count, id)) = queue.pop() {
        if !visited.insert(id) {
            continue;
        }
        for sink in &topology.subtopologies[id].repartition_sinks {
            if let Some(reader) =
                topology.subtopology_by_input.get(sink).filter(|_| !counts.contains_key(sink))
            {
                counts.insert(sink.clone(), count);
                queue.push((count, reader));
            }
        }
    }
    counts
}

/// Gives each repartition topic without a fixed partition count the count of its copartition group, and
/// checks that the counts within each group are equal.
fn copartition(subtopology: &Subtopology, counts: &mut Counts) -> Result<(), LayoutError> {
    let is_flexible = |name: &str| {
        subtopology.repartition_sources.get(name).is_some_and(|topic| topic.partitions.is_none())
    };
    for group in &subtopology.copartition_groups {
        // A fixed count wins, or else the largest.
        if let Some((_, count)) =
            group.iter().filter_map(|name| Some((!is_flexible(name), *counts.get(name)?))).max()
        {
            counts.extend(group.iter().filter(|name| is_flexible(name)).map(|name| (name.clone(), count)));
        }
    }
    for group in &subtopology.copartition_groups {
        let sized = || group.iter().filter_map(|name| counts.get_key_value(name));
        if let Some(((a, count_a), (b, count_b))) = sized().zip(sized().skip(1)).find(|(a, b)| a.1 != b.1) {
            return Err(LayoutError::IncorrectlyPartitioned(format!(
                "Topics {a} and {b} must be copartitioned, but have {count_a} and {count_b} partitions."
            )));
        }
    }
    Ok(())
}

/// Formats the first few names for a status message.
pub(super) fn summarize(names: &BTreeSet<Rc<str>>) -> String {
    let listed = names.iter().take(MAX_LISTED_NAMES).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_LISTED_NAMES) {
        0 => listed,
        omitted => format!("{listed} and {omitted} more"),
    }
}
