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
const GROUPS_PER_BATCH_MAX: usize = 500;
/// The limit on the groups of a batch times the partitions that each of them could read.
const POSITIONS_PER_BATCH: usize = 100_000;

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

/// Passes the lags of each group whose coordinator responds to `visit`, in any order. Lag is only known for
/// the topics in `view`.
///
/// Groups are fetched in batches, so that memory does not grow with the product of groups and partitions.
/// Each log's range is fetched once.
pub(crate) async fn visit_lags<'a>(
    client: &Client<'_>,
    view: &MetadataView,
    groups: &[&'a GroupListing],
    visit: &mut dyn FnMut(&'a GroupListing, Lags),
) {
    let partition_count: usize = view.topics.iter().map(|topic| topic.partitions.len()).sum();
    let batch_size = (POSITIONS_PER_BATCH / partition_count.max(1)).clamp(1, GROUPS_PER_BATCH_MAX);
    let (mut logs, mut failed_brokers) = (BTreeMap::new(), BTreeSet::new());
    for batch in groups.chunks(batch_size) {
        let consumers = fetch_progress(client, view, batch, visit).await;
        let partitions = consumers.iter().flat_map(|(_, progress)| progress.keys());
        let unknown: BTreeSet<_> = partitions.filter(|partition| !logs.contains_key(*partition)).collect();
        // A leader that does not respond costs only one timeout.
        let leaders = kafka::leaders(view, unknown).only_on(|broker| !failed_brokers.contains(&broker));
        let fetched = client.log_ranges(&leaders).await;
        failed_brokers.extend(fetched.failed_brokers());
        logs.extend(fetched.found);
        for (group, progress) in consumers {
            visit(group, lags(progress, &logs));
        }
    }
}

/// Returns the progress of the consumer groups. Share groups go to `visit_share`, because their coordinator
/// computes their lag.
async fn fetch_progress<'a>(
    client: &Client<'_>,
    view: &MetadataView,
    groups: &[&'a GroupListing],
    visit_share: &mut dyn FnMut(&'a GroupListing, Lags),
) -> Vec<(&'a GroupListing, Progress)> {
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
    for (id, result) in shares.into_iter().flatten().flatten() {
        if let (Some(listing), Ok(offsets)) = (listings.get(&*id), result) {
            visit_share(
                listing,
                offsets.0.into_iter().map(|(partition, offset)| (partition, offset.lag)).collect(),
            );
        }
    }
    let committed = committed.into_iter().flatten().flatten();
    let committed = committed.filter_map(|(id, result)| Some((*listings.get(&*id)?, result.ok()?)));
    let described = committed.map(|(listing, committed)| async move {
        let group =
            if listing.state == "Empty" { None } else { client.describe_group(&listing.id).await.ok() };
        (listing, progress(view, &listing.protocol_type, group.as_ref(), &committed))
    });
    stream::iter(described).buffer_unordered(CONCURRENT_DESCRIBES).collect().await
}
