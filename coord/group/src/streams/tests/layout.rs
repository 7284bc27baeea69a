//! Partition and task counts.

use super::*;
use crate::streams::layout::LayoutError::IncorrectlyPartitioned;
use crate::streams::layout::{Layout, LayoutError, check_resolvable};
use crate::streams::{records, topology};

/// The task count of each subtopology, or why the topics are incorrectly partitioned.
fn task_counts(
    subtopologies: &[Subtopology<'static>],
    topics: &[(&str, usize)],
) -> Result<Vec<usize>, LayoutError> {
    let value =
        records::topology_value(&Topology { subtopologies: subtopologies.to_vec(), ..Default::default() });
    let topology = topology::Topology::from_value(&value);
    check_resolvable(&topology).unwrap();
    let layout = Layout::new(&topology, &topics_view(1, topics));
    match layout.error {
        Some(error @ IncorrectlyPartitioned(_)) => Err(error),
        _ => Ok(layout.task_counts.into_values().collect()),
    }
}

fn copartitioned(subtopology: Subtopology<'static>) -> Subtopology<'static> {
    let group = CopartitionGroup {
        source_topics: (0..subtopology.source_topics.len() as i16).collect(),
        repartition_source_topics: (0..subtopology.repartition_source_topics.len() as i16).collect(),
        ..Default::default()
    };
    Subtopology { copartition_groups: vec![group], ..subtopology }
}

#[test]
fn a_repartition_topic_gets_the_largest_task_count_of_its_writers_unless_its_count_is_fixed() {
    let mut chain = [
        subtopology("0", &[], &["s"], &[]),
        subtopology("1", &[], &["r"], &["s"]),
        subtopology("2", &["a"], &[], &["r"]),
        subtopology("3", &["b", "c"], &[], &["r"]),
    ];
    let topics = [("a", 2), ("b", 1), ("c", 5)];
    assert_eq!(task_counts(&chain, &topics), Ok(vec![5, 5, 2, 5]));
    chain[1].repartition_source_topics[0].partitions = 3;
    assert_eq!(task_counts(&chain, &topics), Ok(vec![3, 3, 2, 5]));
    chain[1].repartition_source_topics[0].partitions = i32::MAX;
    let error = task_counts(&chain, &topics).unwrap_err();
    assert!(matches!(error, IncorrectlyPartitioned(detail) if detail.contains("the limit is 20000")));
}

#[test]
fn the_task_counts_of_a_foreign_key_join_equal_the_partition_counts_of_its_tables() {
    let join = [
        subtopology("0", &["left"], &["response"], &["request"]),
        subtopology("1", &["right"], &["request"], &["response"]),
    ];
    assert_eq!(task_counts(&join.map(copartitioned), &[("left", 2), ("right", 6)]), Ok(vec![2, 6]));
}

#[test]
fn copartitioned_sources_must_agree() {
    let error = task_counts(&[copartitioned(subtopology("0", &["a", "b"], &[], &[]))], &[("a", 2), ("b", 3)]);
    assert_eq!(
        error,
        Err(IncorrectlyPartitioned(
            "Topics a and b must be copartitioned, but have 2 and 3 partitions.".into()
        ))
    );
}

#[test]
fn an_existing_repartition_topic_may_have_the_count_of_any_input() {
    let merge = [subtopology("0", &["a", "b"], &[], &["r"]), subtopology("1", &[], &["r"], &[])];
    let with = |count| task_counts(&merge, &[("a", 2), ("b", 4), ("r", count)]);
    assert_eq!(with(2), Ok(vec![4, 2]));
    assert_eq!(
        with(1),
        Err(IncorrectlyPartitioned("Internal topic r has 1 partitions, but needs 4.".into()))
    );
}

#[test]
fn a_changelog_must_have_one_partition_per_task() {
    let counts = task_counts(&word_count().subtopologies, &[("topic", 2), ("words", 2), ("changelog", 4)]);
    assert_eq!(
        counts,
        Err(IncorrectlyPartitioned("Internal topic changelog has 4 partitions, but needs 2.".into()))
    );
}

#[test]
fn an_auto_created_repartition_topic_does_not_decide_the_count() {
    let merge = [
        subtopology("0", &["a", "b"], &[], &["auto-created"]),
        subtopology("1", &[], &["auto-created"], &[]),
    ];
    let counts = task_counts(&merge, &[("a", 1), ("b", 4), ("auto-created", 1)]);
    assert_eq!(
        counts,
        Err(IncorrectlyPartitioned("Internal topic auto-created has 1 partitions, but needs 4.".into()))
    );
}
