//! The total lag of groups, and the task that samples it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use kafka_client::{CommittedOffsets, GroupListing, LogRange, Partial, TopicPartition};

use crate::console::kafka::{self, Client};
use crate::console::list::by_coordinator;
use crate::console::operator::Operator;
use crate::console::view::View;
use crate::state::Admin;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

type LogRanges = BTreeMap<TopicPartition, LogRange>;

/// The log ranges of all partitions in which any of the groups has a committed offset.
pub async fn log_ranges<'a>(
    client: &Client<'_>,
    view: &View,
    groups: impl IntoIterator<Item = &'a CommittedOffsets>,
) -> Partial<LogRanges> {
    let partitions: BTreeSet<&TopicPartition> = groups.into_iter().flat_map(BTreeMap::keys).collect();
    client.log_ranges(&kafka::leaders(view, partitions)).await
}

/// The lag of a group, summed over the partitions whose log range is known.
pub fn total(committed: &CommittedOffsets, logs: &LogRanges) -> i64 {
    committed
        .iter()
        .filter_map(|(partition, committed)| Some(logs.get(partition)?.lag(committed.offset)))
        .sum()
}

/// The lag of each group whose coordinator responds, by id.
pub async fn totals(client: &Client<'_>, view: &View, groups: &[&GroupListing]) -> BTreeMap<String, i64> {
    let [consumer_ids, share_ids] = [false, true].map(|is_share| {
        let selected = groups.iter().filter(|group| group.is_share() == is_share);
        by_coordinator(selected.map(|group| (group.coordinator, group.id.as_str())))
    });
    let (committed, shares) = join(
        join_all(consumer_ids.iter().map(|(coordinator, ids)| client.committed_on(*coordinator, ids))),
        join_all(share_ids.iter().map(|(coordinator, ids)| client.share_offsets_on(*coordinator, ids))),
    )
    .await;
    let committed: BTreeMap<String, CommittedOffsets> = committed
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|(id, result)| Some((id, result.ok()?)))
        .collect();
    let logs = log_ranges(client, view, committed.values()).await.found;
    let shares = shares
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|(id, result)| Some((id, result.ok()?.total_lag())));
    committed.into_iter().map(|(id, offsets)| (id, total(&offsets, &logs))).chain(shares).collect()
}

/// Samples the watched groups and expires the topic cache. Never returns.
pub async fn run_sampler(admin: Arc<Admin>) {
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        admin.topics.expire();
        let operator = Operator { admin: &admin, address: Ipv4Addr::LOCALHOST.into() };
        for id in admin.lag_history.watched() {
            if let Some(lag) = sample(operator, &id).await {
                admin.lag_history.record(&id, lag);
            }
        }
    }
}

async fn sample(operator: Operator<'_>, id: &str) -> Option<i64> {
    let client = operator.client();
    if client.is_share_group(id).await.ok()? {
        return Some(client.share_offsets(id).await.ok()?.total_lag());
    }
    let committed = client.committed(id).await.ok()?;
    let logs = log_ranges(&client, &operator.view().await.ok()?, [&committed]).await;
    Some(total(&committed, &logs.found))
}

#[cfg(test)]
mod tests {
    use kafka_client::Committed;

    use super::*;

    #[test]
    fn the_total_counts_the_readable_records_of_reachable_partitions() {
        let partition = |index| TopicPartition::new("t", index);
        let committed = [(0, 10), (1, 3), (2, 20), (3, 20)]
            .map(|(index, offset)| (partition(index), Committed { offset, metadata: String::new() }));
        let logs = [(0, 0, 15), (1, 5, 9), (2, 0, 9)]
            .map(|(index, start, end)| (partition(index), LogRange { start, end }));
        assert_eq!(total(&committed.into(), &logs.into()), 5 + 4);
    }
}
