//! Checks that skipped topics, whose target topics are not copies, have no records that the target lacks.

use std::collections::BTreeMap;

use crate::client::{Client, ClientError, OffsetSpec, Topic, TopicPartition};
use crate::ctl::CtlError;

type Offsets = BTreeMap<TopicPartition, i64>;

/// Fails if one of the source topics `names` has uncopied records, or if an offline partition makes that
/// unknown.
pub(crate) fn check(
    source_client: &mut Client,
    target_client: &mut Client,
    names: &[&str],
) -> Result<(), CtlError> {
    let mut uncopied = Vec::new();
    for name in names {
        let source = match source_client.topic(name, false) {
            Err(ClientError::NoSuchTopic { .. }) => continue,
            source => source?,
        };
        let target = target_client.topic(name, false)?;
        if has_records_beyond(source_client, &source, target_client, &target)? {
            uncopied.push(*name);
        }
    }
    if uncopied.is_empty() {
        return Ok(());
    }
    Err(CtlError::Rejected(format!(
        "the source cluster has uncopied records in {}, because the target cluster has a topic of that name that is \
         not a copy; use --into-empty if that topic is empty, or exclude it with --exclude-topic",
        uncopied.join(", ")
    )))
}

/// Whether `source` has records at offsets that `target` has not reached.
fn has_records_beyond(
    source_client: &mut Client,
    source: &Topic,
    target_client: &mut Client,
    target: &Topic,
) -> Result<bool, CtlError> {
    let offsets = |client: &mut Client, topic: &Topic, spec| {
        let partitions: Vec<_> = topic.topic_partitions().collect();
        client.require_leaders([topic], &partitions)?;
        client.offsets([topic], &partitions, spec)
    };
    let starts = offsets(source_client, source, OffsetSpec::Earliest)?;
    let ends = offsets(source_client, source, OffsetSpec::Latest)?;
    let target_ends = offsets(target_client, target, OffsetSpec::Latest)?;
    has_offsets_beyond(&starts, &ends, &target_ends)
}

/// Whether a partition has offsets in `starts..ends` that are not below `target_ends`.
fn has_offsets_beyond(starts: &Offsets, ends: &Offsets, target_ends: &Offsets) -> Result<bool, CtlError> {
    let is_incomplete =
        |partition: &&TopicPartition| starts.contains_key(partition) != ends.contains_key(partition);
    if let Some(partition) = starts.keys().chain(ends.keys()).find(is_incomplete) {
        return Err(CtlError::Data(format!(
            "cannot check {partition} for uncopied records: the source cluster returned only one of its start and end offsets"
        )));
    }
    // The target topic may have fewer partitions.
    Ok(ends.iter().zip(starts.values()).any(|((partition, end), start)| {
        end > start && target_ends.get(partition).is_none_or(|target_ends| end > target_ends)
    }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fake_broker::{FakeBroker, Log};

    use super::*;

    fn broker(ends: &[i64]) -> FakeBroker {
        let broker = FakeBroker::start();
        ends.iter().for_each(|end| broker.add_partition("t", Log { end: *end, ..Log::default() }));
        broker
    }

    fn exit_code(source: &FakeBroker, target: &FakeBroker) -> u8 {
        let client = |broker: &FakeBroker| Client::new(vec![broker.address.clone()], Duration::from_secs(30));
        check(&mut client(source), &mut client(target), &["t"]).map_or_else(|error| error.exit_code(), |()| 0)
    }

    #[test]
    fn an_offline_partition_is_not_treated_as_empty() {
        let (source, target) = (broker(&[100]), broker(&[0]));
        assert_eq!(exit_code(&source, &target), 1);
        source.set_online("t", 0, false);
        assert_eq!(exit_code(&source, &target), 3);
        source.set_online("t", 0, true);
        target.set_online("t", 0, false);
        assert_eq!(exit_code(&source, &target), 3);
    }

    #[test]
    fn a_partition_that_the_target_lacks_counts_only_if_it_has_records() {
        assert_eq!(exit_code(&broker(&[5, 0]), &broker(&[5])), 0);
        assert_eq!(exit_code(&broker(&[5, 1]), &broker(&[5])), 1);
    }

    #[test]
    fn a_partition_with_only_a_start_or_only_an_end_is_an_error() {
        let offsets = |count| (0..count).map(|index| (TopicPartition::new("t", index), 0)).collect();
        for (starts, ends) in [(1, 2), (2, 1)] {
            let result = has_offsets_beyond(&offsets(starts), &offsets(ends), &offsets(2));
            let message = result.expect_err("the partitions differ").to_string();
            assert!(message.starts_with("cannot check t-1"), "{message}");
        }
    }
}
