//! The lag of groups, and the task that samples it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use broker_runtime::join_all;
use futures::future::join;
use futures::{StreamExt, stream};
use kafka_client::{CommittedOffsets, GroupDescription, GroupListing, LogRange, TopicPartition};

use crate::console::list::by_coordinator;
use broker_http::kafka::MetadataView;
use broker_http::kafka::Operator;
use broker_http::kafka::{self, Client};
use broker_http::state::Admin;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const CONCURRENT_DESCRIBES: usize = 16;

/// The partitions that a group reads, with their committed offsets.
pub(crate) type Progress = BTreeMap<TopicPartition, Option<i64>>;
/// The lag of each partition, if it is known.
pub(crate) type Lags = BTreeMap<TopicPartition, Option<i64>>;

/// The partitions that have a committed offset or are assigned.
pub(crate) fn progress(group: Option<&GroupDescription>, committed: &CommittedOffsets) -> Progress {
    let assigned = group.into_iter().flat_map(GroupDescription::assigned).map(|partition| (partition, None));
    assigned
        .chain(committed.iter().map(|(partition, commit)| (partition.clone(), Some(commit.offset))))
        .collect()
}

/// Computes the lag of each partition. Without a committed offset, it is measured from the log start offset.
pub(crate) fn lags(mut progress: Progress, logs: &BTreeMap<TopicPartition, LogRange>) -> Lags {
    for (partition, offset) in &mut progress {
        *offset = logs.get(partition).map(|log| log.lag(offset.unwrap_or(log.start)));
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
    let active: &BTreeSet<&str> =
        &groups.iter().filter(|group| group.state != "Empty").map(|group| &*group.id).collect();
    let committed =
        committed.into_iter().flatten().flatten().filter_map(|(id, result)| Some((id, result.ok()?)));
    let described = committed.map(|(id, committed)| async move {
        let group = if active.contains(&*id) { client.describe_group(&id).await.ok() } else { None };
        (id, progress(group.as_ref(), &committed))
    });
    let consumers: Vec<_> = stream::iter(described).buffer_unordered(CONCURRENT_DESCRIBES).collect().await;
    let partitions: BTreeSet<_> = consumers.iter().flat_map(|(_, progress)| progress.keys()).collect();
    let logs = client.log_ranges(&kafka::leaders(view, partitions)).await.found;
    let shares = shares.into_iter().flatten().flatten().filter_map(|(id, result)| {
        Some((id, result.ok()?.0.into_iter().map(|(partition, offset)| (partition, offset.lag)).collect()))
    });
    consumers.into_iter().map(|(id, progress)| (id, lags(progress, &logs))).chain(shares).collect()
}

/// Samples the watched groups and expires idle caches. Never returns.
pub(crate) async fn run_sampler(admin: &Admin) {
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        admin.topics.expire();
        admin.schemas.expire();
        for id in admin.lag_history.watched() {
            if let Some(lags) = sample(admin, &id).await {
                admin.lag_history.record(&id, total(&lags));
            }
        }
    }
}

/// The lags of a group in all topics.
pub(crate) async fn sample(admin: &Admin, id: &str) -> Option<Lags> {
    let operator = Operator::node(admin);
    let GroupDescription { id, kind, state, coordinator, .. } =
        operator.client().describe_group(id).await.ok()?;
    let listing =
        GroupListing { id, protocol_type: String::new(), state, kind: kind.to_owned(), coordinator };
    fetch_lags(&operator.client(), &operator.view().await.ok()?, &[&listing]).await.into_values().next()
}
