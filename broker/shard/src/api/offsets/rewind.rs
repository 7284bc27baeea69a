//! Detects commits that move offsets backward, for the audit log. The check is part of the coordinator's
//! decision, so other commits need no additional call to its shard.

use std::collections::BTreeMap;

use coord::group::GroupCoordinator;

/// The partitions that a commit is about to move backward.
pub struct Rewind<'a> {
    pub group: &'a str,
    pub client_id: &'a str,
    /// The old and the new offset by topic and partition.
    pub offsets: BTreeMap<(&'a str, i32), [i64; 2]>,
}

/// Runs on the coordinator's shard, even if the client has disconnected.
pub type RewindObserver = Box<dyn FnOnce(Rewind<'_>) + Send>;

/// The old and the new offset of those `commits`, as topic, partition and offset, that are below the committed
/// offset.
pub fn find<'a>(
    coordinator: &GroupCoordinator,
    group: &str,
    commits: impl Iterator<Item = (&'a str, i32, i64)>,
) -> BTreeMap<(&'a str, i32), [i64; 2]> {
    let Some(stored) = coordinator.offsets().group(group) else { return BTreeMap::new() };
    let rewinds = commits.filter_map(|(topic, partition, new)| {
        let old = stored.get(topic)?.get(&partition)?.offset;
        (new < old).then_some(((topic, partition), [old, new]))
    });
    rewinds.collect()
}

/// Calls the observer, if any, if an OffsetCommit or a TxnOffsetCommit request moves an offset backward.
macro_rules! report {
    ($observer:expr, $coordinator:expr, $context:expr, $request:expr) => {
        if let Some(observer) = $observer {
            let commits = $request.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|row| (&*topic.name, row.partition_index, row.committed_offset))
            });
            let (group, client_id) = (&*$request.group_id, $context.client_id);
            let offsets = $crate::api::offsets::rewind::find($coordinator, group, commits);
            if !offsets.is_empty() {
                observer($crate::api::offsets::rewind::Rewind { group, client_id, offsets });
            }
        }
    };
}
pub(super) use report;
