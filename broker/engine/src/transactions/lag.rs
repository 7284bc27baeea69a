//! Applies the [definition of lag](protocol::client::lag) to the groups that this shard coordinates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use broker_runtime as runtime;
use broker_runtime::metrics::Samples;
use coord::config::group::GroupCoordinatorConfig;
use coord::config::group::share::{OffsetReset, ShareConfig};
use coord::group::{Group, GroupCoordinator};
use coord::metadata::MetadataImage;
use protocol::client::lag::{LogRange, consumed_partitions};
use storage::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::log_ranges::log_ranges;
use crate::coordinators::host::CoordinatorHost;
use crate::transactions::host::TransactionHost;

const POSITIONS_PER_YIELD: usize = 1024;

/// Lags in records, by group and topic.
pub type Lags = BTreeMap<(String, String), u64>;
/// The positions of one group.
pub type Positions = BTreeMap<TopicIdPartition, Position>;

/// A group's progress in one partition.
#[derive(Debug, Default)]
pub struct Position {
    /// The committed offset, or a share partition's start offset. `None` if none is stored.
    pub offset: Option<i64>,
    /// The records above `offset` that a share group has accepted or archived.
    finished: Vec<Range<i64>>,
}

impl Position {
    pub fn lag(&self, log: LogRange) -> i64 {
        log.share_lag(self.offset, &self.finished)
    }
}

/// The coordinator's part of a share group's positions. It can be sent to another shard.
#[derive(Debug)]
pub struct ShareProgress {
    stored: Positions,
    /// For each topic in `stored`, the first partition that was added after the group began to consume it.
    first_added: BTreeMap<Uuid, i32>,
    subscribed: Vec<String>,
}

impl ShareProgress {
    pub fn new(coordinator: &GroupCoordinator, group: &str) -> Self {
        let states = coordinator.share_states();
        let stored = states.for_group(group).map(|(id, state)| {
            (
                id,
                Position {
                    offset: Some(state.records.start()),
                    finished: state.records.finished().collect(),
                },
            )
        });
        let first_added = states
            .for_group(group)
            .filter_map(|(id, _)| Some((id.topic_id, states.first_added(group, id.topic_id)?)));
        let subscribed = coordinator.group(group).filter(|group| matches!(group, Group::Share(_)));
        ShareProgress {
            stored: stored.collect(),
            first_added: first_added.collect(),
            subscribed: subscribed
                .into_iter()
                .flat_map(Group::subscribed_topics)
                .map(str::to_owned)
                .collect(),
        }
    }

    /// Adds the partitions that the group has not fetched yet, unless it will start at their end.
    pub fn positions(mut self, image: &MetadataImage, group: &str) -> Positions {
        let config =
            ShareConfig::from_configs(image.group_configs(group), &GroupCoordinatorConfig::default());
        let consumed = self.first_added.keys().filter_map(|id| image.topic_by_id(*id));
        for topic in consumed.chain(self.subscribed.iter().filter_map(|name| image.topic(name))) {
            let count = topic.partitions.len() as i32;
            let first = match config.offset_reset {
                OffsetReset::Latest => self.first_added.get(&topic.id).copied().unwrap_or(count),
                OffsetReset::Earliest | OffsetReset::ByDuration(_) => 0,
            };
            for index in first..count {
                self.stored.entry(TopicIdPartition::new(topic.id, PartitionId(index))).or_default();
            }
        }
        self.stored
    }
}

/// The backlog of the groups that a shard coordinates. Omits topics without any known log range.
pub struct Backlog {
    pub lags: Lags,
    /// The records below the log start offset that share groups have neither acknowledged nor archived. A
    /// group skips them only while the share partition is loaded on its leader.
    pub deleted_unconsumed: Lags,
}

pub async fn shard_backlog<H: TransactionHost>(host: &Rc<H>) -> Backlog {
    // Several passes, so that memory does not grow with the product of groups and partitions.
    let mut partitions = BTreeSet::new();
    for_each_group(host, &|_| true, &mut |_, positions| partitions.extend(positions.into_keys())).await;
    let logs = log_ranges(host, partitions).await;
    let deleted = |id: &TopicIdPartition, position: &Position| {
        Some(position.lag(LogRange { start: position.offset?, end: logs.get(id)?.start }))
            .filter(|count| *count > 0)
    };
    Backlog {
        lags: sum_by_topic(host, &|_| true, &|id, position| Some(position.lag(*logs.get(id)?))).await,
        deleted_unconsumed: sum_by_topic(host, &|group| matches!(group, Group::Share(_)), &deleted).await,
    }
}

/// Sums `count` over the partitions of each selected group and topic.
async fn sum_by_topic<H: TransactionHost>(
    host: &Rc<H>,
    is_selected: &dyn Fn(&Group) -> bool,
    count: &dyn Fn(&TopicIdPartition, &Position) -> Option<i64>,
) -> Lags {
    let mut sums = Lags::new();
    let mut add = |group: &str, positions: Positions| {
        let mut by_topic: BTreeMap<Uuid, u64> = BTreeMap::new();
        for (id, position) in &positions {
            if let Some(count) = count(id, position) {
                *by_topic.entry(id.topic_id).or_default() += count as u64;
            }
        }
        let image = host.image();
        sums.extend(by_topic.into_iter().filter_map(|(id, sum)| {
            Some(((group.to_owned(), image.topic_by_id(id)?.name.to_string()), sum))
        }));
    };
    for_each_group(host, is_selected, &mut add).await;
    sums
}

/// Visits the selected groups. Yields between groups, so that the shard's other tasks can run.
async fn for_each_group<H: TransactionHost>(
    host: &Rc<H>,
    is_selected: &dyn Fn(&Group) -> bool,
    visit: &mut dyn FnMut(&str, Positions),
) {
    let mut since_yield = 0;
    for partition in <H as CoordinatorHost<GroupCoordinator>>::coordinators(host).partitions() {
        let ids = partition.inspect(|coordinator| {
            let selected = coordinator.groups().filter(|(_, group)| is_selected(group));
            selected.map(|(id, _)| id.to_owned()).collect::<Vec<String>>()
        });
        for id in ids.into_iter().flatten() {
            let positions = partition.inspect(|coordinator| {
                Some(match coordinator.group(&id)? {
                    Group::Share(_) => ShareProgress::new(coordinator, &id).positions(&host.image(), &id),
                    group => consumer_positions(coordinator, &host.image(), &id, group),
                })
            });
            let positions = positions.flatten().unwrap_or_default();
            since_yield += 1 + positions.len();
            visit(&id, positions);
            if since_yield >= POSITIONS_PER_YIELD {
                since_yield = 0;
                runtime::yield_now().await;
            }
        }
    }
}

fn consumer_positions(
    coordinator: &GroupCoordinator,
    image: &MetadataImage,
    id: &str,
    group: &Group,
) -> Positions {
    let mut committed = BTreeMap::new();
    for (name, offsets) in coordinator.offsets().group(id).into_iter().flatten() {
        let Some(topic) = image.topic(name) else { continue };
        // Clients treat a negative offset as no commit.
        let valid = offsets
            .iter()
            .filter(|(_, commit)| commit.offset >= 0 && !commit.has_mismatched_topic_id(topic.id));
        committed.extend(valid.map(|(index, commit)| ((&**name, *index), commit.offset)));
    }
    let partition_count = |name: &str| image.topic(name).map_or(0, |topic| topic.partitions.len());
    let partitions = consumed_partitions(
        group.protocol_type(),
        group.subscribed_topics(),
        committed.keys().copied(),
        partition_count,
    );
    let positions = partitions.into_iter().filter_map(|(name, index)| {
        let position = Position { offset: committed.get(&(name, index)).copied(), finished: Vec::new() };
        Some((TopicIdPartition::new(image.topic(name)?.id, PartitionId(index)), position))
    });
    positions.collect()
}

/// Adds the `max_series` largest lags to `samples`.
pub fn collect(lags: Lags, max_series: usize, samples: &mut Samples) {
    let omitted = lags.len().saturating_sub(max_series);
    let mut lags: Vec<_> = lags.into_iter().collect();
    lags.sort_by_key(|(_, lag)| std::cmp::Reverse(*lag));
    for ((group, topic), lag) in lags.into_iter().take(max_series) {
        samples.gauge(
            "kafka_consumergroup_lag_sum",
            "Lag of the group on the topic, in records.",
            &[("consumergroup", &group), ("topic", &topic)],
            lag as f64,
        );
    }
    samples.gauge(
        "broker_group_metrics_left_out",
        "Group and topic pairs whose lag is not reported because of group_metrics_max.",
        &[],
        omitted as f64,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_largest_lags_are_reported() {
        let lag = |group: &str, lag| ((group.to_owned(), "t".to_owned()), lag);
        let mut samples = Samples::default();
        collect([lag("a", 1), lag("b \"x\"", 3), lag("c", 2)].into(), 2, &mut samples);
        let text = samples.to_text();
        assert!(
            text.contains("kafka_consumergroup_lag_sum{consumergroup=\"b \\\"x\\\"\",topic=\"t\"} 3\n"),
            "{text}"
        );
        assert!(text.contains("{consumergroup=\"c\"") && !text.contains("{consumergroup=\"a\""), "{text}");
        assert!(text.contains("broker_group_metrics_left_out 1\n"), "{text}");
    }
}
