//! Numeric group configs whose default and range are broker settings: `group.share.X`, `group.share.min.X`
//! and `group.share.max.X` for `share.X`.

/// The default and the inclusive range of a group config.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BoundedConfig {
    pub name: &'static str,
    pub default: i32,
    pub min: i32,
    pub max: i32,
}

const fn row(name: &'static str, default: i32, min: i32, max: i32) -> BoundedConfig {
    BoundedConfig { name, default, min, max }
}

/// All bounded configs, with Kafka's defaults.
pub const BOUNDED: [BoundedConfig; 14] = [
    row("consumer.assignment.interval.ms", 1_000, 0, 15_000),
    row("share.assignment.interval.ms", 1_000, 0, 15_000),
    row("share.delivery.count.limit", 5, 2, 10),
    row("share.heartbeat.interval.ms", 5_000, 5_000, 15_000),
    row("share.partition.max.record.locks", 2_000, 100, 4_000),
    row("share.record.lock.duration.ms", 30_000, 15_000, 60_000),
    row("share.session.timeout.ms", 45_000, 45_000, 60_000),
    row("streams.assignment.interval.ms", 1_000, 0, 15_000),
    row("streams.heartbeat.interval.ms", 5_000, 5_000, 15_000),
    row("streams.initial.rebalance.delay.ms", 3_000, 0, i32::MAX),
    row("streams.num.standby.replicas", 0, 0, 2),
    row("streams.num.warmup.replicas", 2, 0, 20),
    row("streams.session.timeout.ms", 45_000, 45_000, 60_000),
    row("streams.task.offset.interval.ms", 60_000, 15_000, i32::MAX),
];

/// The position of a config in [`BOUNDED`].
pub fn position(name: &str) -> Option<usize> {
    BOUNDED.iter().position(|row| row.name == name)
}

/// The name of the broker setting for a group config's `bound`, which is `min` or `max`.
pub fn limit_setting(name: &str, bound: &str) -> String {
    let (kind, rest) = name.split_once('.').expect("the name starts with the group type");
    format!("group.{kind}.{bound}.{}", rest.trim_start_matches("num."))
}
