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

/// Calls `observer` if any of `commits`, as topic, partition and offset, is below the committed offset.
pub(super) fn report<'a>(
    observer: RewindObserver,
    coordinator: &GroupCoordinator,
    group: &'a str,
    client_id: &'a str,
    commits: impl Iterator<Item = (&'a str, i32, i64)>,
) {
    let Some(stored) = coordinator.offsets().group(group) else { return };
    let mut offsets = BTreeMap::new();
    for (topic, partition, new) in commits {
        if let Some(old) = stored.get(topic).and_then(|partitions| partitions.get(&partition))
            && new < old.offset
        {
            offsets.insert((topic, partition), [old.offset, new]);
        }
    }
    if !offsets.is_empty() {
        observer(Rewind { group, client_id, offsets });
    }
}
