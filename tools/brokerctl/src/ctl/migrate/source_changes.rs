//! Detects changes to the source topics since `migrate finish` made its plan. Any of them makes the cutover
//! incomplete.

use std::collections::{BTreeMap, BTreeSet};

use super::cutover::Cutover;
use super::migration::Migration;
use super::plan::{PlannedTopic, TopicState};
use super::tracker::{PartitionProgress, ProgressTracker};
use super::{names_text, skipped, source_topics};
use crate::client::{OffsetSpec, Topic, TopicPartition, is_recreated};
use crate::ctl::CtlError;

/// Fails if the selected source topics differ from `planned`, or have records that were not copied.
pub(crate) fn check(
    migration: &mut Migration<'_>,
    planned: &[PlannedTopic],
    cutover: Cutover,
) -> Result<(), CtlError> {
    let current = check_topics(migration, planned, cutover)?;
    let (copied, others): (Vec<&PlannedTopic>, Vec<&PlannedTopic>) =
        planned.iter().partition(|topic| topic.state == TopicState::Copy);
    let copied: Vec<&Topic> =
        copied.iter().filter_map(|topic| current.get(&topic.source_topic.name)).collect();
    check_end_offsets(migration, &copied)?;
    let names: Vec<&str> = others.iter().map(|topic| topic.source_topic.name.as_str()).collect();
    skipped::check(&mut migration.source, &mut migration.target, &names)
}

/// Fails if the selected source topics differ from `planned`, and otherwise returns them.
pub(crate) fn check_topics(
    migration: &mut Migration<'_>,
    planned: &[PlannedTopic],
    cutover: Cutover,
) -> Result<BTreeMap<String, Topic>, CtlError> {
    let mut current = source_topics::list(&mut migration.source)?;
    current.retain(|_, topic| migration.selection.includes_topic(topic));
    let names = planned.iter().map(|topic| topic.source_topic.name.as_str());
    source_topics::add_unlisted(&mut migration.source, &mut current, names)?;
    check_metadata(planned, &current, cutover)?;
    Ok(current)
}

/// Fails if a topic was created, or if a copied topic was deleted, recreated or given more partitions.
fn check_metadata(
    planned: &[PlannedTopic],
    current: &BTreeMap<String, Topic>,
    cutover: Cutover,
) -> Result<(), CtlError> {
    let known: BTreeSet<&str> = planned.iter().map(|topic| topic.source_topic.name.as_str()).collect();
    let created: Vec<&str> =
        current.keys().map(String::as_str).filter(|name| !known.contains(name)).collect();
    let (mut deleted, mut recreated, mut expanded) = (Vec::new(), Vec::new(), Vec::new());
    for PlannedTopic { source_topic: before, .. } in
        planned.iter().filter(|topic| topic.state == TopicState::Copy)
    {
        let name = before.name.as_str();
        match current.get(name) {
            None => deleted.push(name),
            // Without topic ids, only a lower partition count reveals it.
            Some(after)
                if is_recreated(before.id, after) || after.partitions.len() < before.partitions.len() =>
            {
                recreated.push(name);
            }
            Some(after) if after.partitions.len() > before.partitions.len() => expanded.push(name),
            Some(_) => {}
        }
    }
    let add_partitions = match cutover {
        Cutover::Done => "add the partitions in the target cluster with 'brokerctl topic alter'",
        _ => "run 'brokerctl migrate finish' again",
    };
    let error = if deleted.is_empty() { CtlError::Rejected } else { CtlError::NotFound };
    let changes = [
        (
            created,
            ("topic was created", "topics were created"),
            "run 'brokerctl migrate' and 'brokerctl migrate finish' again, or exclude them with --exclude-topic",
        ),
        (
            deleted,
            ("topic was deleted", "topics were deleted"),
            "delete the copies in the target cluster if they are no longer needed",
        ),
        (
            recreated,
            ("topic was recreated", "topics were recreated"),
            "save the copies' records with 'brokerctl consume', delete the copies, and migrate the topics again",
        ),
        (expanded, ("topic was given more partitions", "topics were given more partitions"), add_partitions),
    ];
    let problems: Vec<String> = changes
        .into_iter()
        .filter(|(names, ..)| !names.is_empty())
        .map(|(names, (singular, plural), remedy)| {
            format!(
                "{} in the source cluster in the meantime; {remedy}",
                names_text(&names, singular, plural)
            )
        })
        .collect();
    if problems.is_empty() { Ok(()) } else { Err(error(problems.join(". "))) }
}

/// Fails if a partition of `topics` does not end where its copy does.
fn check_end_offsets(migration: &mut Migration<'_>, topics: &[&Topic]) -> Result<(), CtlError> {
    let topics = || topics.iter().copied();
    let partitions: Vec<TopicPartition> = topics().flat_map(Topic::topic_partitions).collect();
    let ends = migration.source.offsets(topics(), &partitions, OffsetSpec::Latest)?;
    migration.source.require_leaders(topics(), &partitions)?;
    let late = late_partitions(&migration.tracker, &ends);
    if late.is_empty() {
        return Ok(());
    }
    Err(CtlError::Rejected(format!(
        "new records arrived in the source cluster during the switch and were not copied: {}",
        late.join(", ")
    )))
}

/// The partitions whose copies are not known to end at `ends`.
fn late_partitions(tracker: &ProgressTracker, ends: &BTreeMap<TopicPartition, i64>) -> Vec<String> {
    let partitions = tracker.partitions();
    let late = ends.iter().filter_map(|(partition, end)| {
        let progress = partitions.get(partition);
        let copied = progress.and_then(PartitionProgress::confirmed_end).unwrap_or(0);
        (copied != *end).then(|| match progress.and_then(|progress| progress.last_error.as_ref()) {
            Some(cause) => format!("{partition} from offset {copied} ({cause})"),
            None => format!("{partition} from offset {copied}"),
        })
    });
    late.collect()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::client::Partition;

    fn topic(name: &str, id: u128, partitions: i32) -> Topic {
        let partition = |index| Partition {
            index,
            leader: 1,
            leader_epoch: 0,
            replicas: vec![1],
            in_sync_replicas: vec![1],
        };
        let partitions = (0..partitions).map(partition).collect();
        Topic { name: name.to_owned(), id: Uuid::from_u128(id), is_internal: false, partitions }
    }

    fn planned(before: &Topic, state: TopicState) -> PlannedTopic {
        PlannedTopic {
            source_topic: before.clone(),
            source_id: String::new(),
            state,
            target_partitions: before.partitions.len(),
        }
    }

    fn error(before: &Topic, state: TopicState, after: &[Topic], cutover: Cutover) -> Option<String> {
        let current = after.iter().map(|topic| (topic.name.clone(), topic.clone())).collect();
        check_metadata(&[planned(before, state)], &current, cutover)
            .err()
            .map(|error| cutover.annotate(error).to_string())
    }

    #[test]
    fn every_change_to_the_source_topics_is_reported_with_the_outcome() {
        let before = topic("a", 1, 2);
        for (after, expected) in [
            (vec![before.clone(), topic("b", 2, 1)], "1 topic was created (b)"),
            (vec![], "1 topic was deleted (a)"),
            (vec![topic("a", 2, 2)], "1 topic was recreated (a)"),
            (vec![topic("a", 0, 1)], "1 topic was recreated (a)"),
            (vec![topic("a", 1, 3)], "1 topic was given more partitions (a)"),
        ] {
            for cutover in [Cutover::NotStarted, Cutover::Done] {
                let message = error(&before, TopicState::Copy, &after, cutover).expect(expected);
                assert!(message.starts_with(expected), "{message}");
                assert_eq!(message.contains("no topics were switched"), cutover == Cutover::NotStarted);
            }
        }
    }

    #[test]
    fn a_missing_topic_id_and_the_deletion_of_a_skipped_topic_are_not_changes() {
        let (before, cutover) = (topic("a", 1, 2), Cutover::NotStarted);
        assert_eq!(error(&before, TopicState::Copy, &[topic("a", 1, 2)], cutover), None);
        assert_eq!(error(&before, TopicState::Copy, &[topic("a", 0, 2)], cutover), None);
        assert_eq!(error(&before, TopicState::Independent, &[], cutover), None);
    }

    #[test]
    fn late_records_are_found_while_the_end_of_the_copy_is_unknown() {
        let (tracker, partition) = (ProgressTracker::default(), TopicPartition::new("a", 0));
        let progress = PartitionProgress {
            last_target_end: Some(5),
            ..PartitionProgress::new(String::new(), Uuid::nil(), (0, 5, 5), 0)
        };
        tracker.add([(partition.clone(), progress)], 1);
        let late = |end| late_partitions(&tracker, &BTreeMap::from([(partition.clone(), end)]));
        assert_eq!((late(5), late(6)), (vec![], vec!["a-0 from offset 5".to_owned()]));
        tracker
            .partitions()
            .values_mut()
            .for_each(|progress| progress.last_error = Some("denied".to_owned()));
        assert_eq!(late(6), ["a-0 from offset 5 (denied)"]);
    }

    #[test]
    fn a_deleted_topic_has_the_exit_code_of_a_missing_topic() {
        let planned = [planned(&topic("a", 1, 1), TopicState::Copy)];
        let error = check_metadata(&planned, &BTreeMap::new(), Cutover::NotStarted).expect_err("deleted");
        assert_eq!(error.exit_code(), 4);
    }
}
