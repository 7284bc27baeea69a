//! Applies the [definition of lag](protocol::client::lag) to the groups and topics that a caller can see.

use std::collections::{BTreeMap, BTreeSet};

use broker_runtime::join_all;
use futures::future::join;
use futures::{StreamExt, stream};
use kafka_client::{CommittedOffsets, GroupDescription, GroupListing, LogRange, TopicPartition};
use protocol::client::lag::consumed_partitions;

use crate::console::list::by_coordinator;
use broker_http::kafka::MetadataView;
use broker_http::kafka::{self, Client};

const CONCURRENT_DESCRIBES: usize = 16;

/// The partitions that a group reads, with their committed offsets.
pub(crate) type Progress = BTreeMap<TopicPartition, Option<i64>>;
/// The lag of each partition, if it is known.
pub(crate) type Lags = BTreeMap<TopicPartition, Option<i64>>;

/// The partitions that count toward a consumer group's lag. `group` is needed only if it has members.
pub(crate) fn progress(
    view: &MetadataView,
    protocol_type: &str,
    group: Option<&GroupDescription>,
    committed: &CommittedOffsets,
) -> Progress {
    let partition_count = |name: &str| {
        let found = view.topics.binary_search_by(|topic| (*topic.name).cmp(name));
        found.map_or(0, |index| view.topics[index].partitions.len())
    };
    let subscribed = group.into_iter().flat_map(GroupDescription::subscribed_topics);
    let commits = committed.keys().map(|partition| (partition.topic.as_str(), partition.partition));
    let partitions = consumed_partitions(protocol_type, subscribed, commits, partition_count);
    let progress = partitions.into_iter().map(|(topic, index)| {
        let partition = TopicPartition::new(topic, index);
        let offset = committed.get(&partition).map(|commit| commit.offset);
        (partition, offset)
    });
    progress.collect()
}

/// Computes the lag of each partition.
pub(crate) fn lags(mut progress: Progress, logs: &BTreeMap<TopicPartition, LogRange>) -> Lags {
    for (partition, offset) in &mut progress {
        *offset = logs.get(partition).map(|log| log.lag(*offset));
    }
    progress
}

pub(crate) fn total(lags: &Lags) -> i64 {
    lags.values().flatten().sum()
}

/// Whether [`total`] covers all partitions.
pub(crate) fn is_complete(lags: &Lags) -> bool {
    lags.values().all(Option::is_some)
}

/// The lags of each group whose coordinator responds, by group id. Lag is only known for the topics in
/// `view`.
pub(crate) async fn fetch_lags(
    client: &Client<'_>,
    view: &MetadataView,
    groups: &[&GroupListing],
) -> BTreeMap<String, Lags> {
    let [consumer_ids, share_ids] = [false, true].map(|is_share| {
        let selected = groups.iter().filter(|group| group.is_share() == is_share);
        by_coordinator(selected.map(|group| (group.coordinator, group.id.as_str())))
    });
    let (committed, shares) = join(
        join_all(consumer_ids.iter().map(|(coordinator, ids)| client.committed_on(*coordinator, ids))),
        join_all(share_ids.iter().map(|(coordinator, ids)| client.share_offsets_on(*coordinator, ids))),
    )
    .await;
    let listings: BTreeMap<&str, &GroupListing> = groups.iter().map(|group| (&*group.id, *group)).collect();
    let committed = committed.into_iter().flatten().flatten();
    let committed = committed.filter_map(|(id, result)| Some((*listings.get(&*id)?, result.ok()?)));
    let described = committed.map(|(listing, committed)| async move {
        let group =
            if listing.state == "Empty" { None } else { client.describe_group(&listing.id).await.ok() };
        (listing.id.clone(), progress(view, &listing.protocol_type, group.as_ref(), &committed))
    });
    let consumers: Vec<_> = stream::iter(described).buffer_unordered(CONCURRENT_DESCRIBES).collect().await;
    let partitions: BTreeSet<_> = consumers.iter().flat_map(|(_, progress)| progress.keys()).collect();
    let logs = client.log_ranges(&kafka::leaders(view, partitions)).await.found;
    let shares = shares.into_iter().flatten().flatten().filter_map(|(id, result)| {
        Some((id, result.ok()?.0.into_iter().map(|(partition, offset)| (partition, offset.lag)).collect()))
    });
    consumers.into_iter().map(|(id, progress)| (id, lags(progress, &logs))).chain(shares).collect()
}
