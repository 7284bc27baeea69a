//! Quotas as created by ZooKeeper's `setquota`: `/zookeeper/quota/PATH/zookeeper_limits` limits the nodes and
//! bytes in the subtree at PATH.
//!
//! The limits are text: `count=5,bytes=1000=;byteHardLimit=2000;countHardLimit=-1`. All fields are optional,
//! and -1 means unlimited. ZooKeeper's tools write the second `=` after `bytes` for readers that predate hard
//! limits. Soft limits are informational, for comparison with `zookeeper_stats`. Writes that exceed a hard
//! limit are rejected if quotas are enforced.

use std::collections::BTreeMap;

use protocol::zookeeper::ErrorCode;

use super::path;
use super::tree::Tree;

const LIMITS: &str = "zookeeper_limits";
const STATS: &str = "zookeeper_stats";

/// The hard limits and the usage of a subtree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Quota {
    count_max: i64,
    bytes_max: i64,
    count: i64,
    bytes: i64,
}

/// All quotas, by the path of their subtree.
#[derive(Debug, Default)]
pub struct Quotas {
    by_path: BTreeMap<Box<str>, Quota>,
    is_enforced: bool,
    /// Bytes of the paths in `by_path`.
    path_bytes: usize,
}

/// The nodes and bytes that a transaction has added so far, by the path of the quota's subtree.
#[derive(Debug, Default)]
pub struct StagedUsage(BTreeMap<Box<str>, (i64, i64)>);

/// Parses the hard limits on nodes and on bytes.
fn hard_limits(text: &str) -> (i64, i64) {
    let value = |key: &str| {
        let mut fields = text.split([',', ';']).map(|field| field.split('=').map(str::trim));
        let found = fields.find_map(|mut field| if field.next()? == key { field.next() } else { None });
        let value = found.and_then(|value| value.parse::<i64>().ok());
        value.filter(|value| *value >= 0).unwrap_or(i64::MAX)
    };
    (value("countHardLimit"), value("byteHardLimit"))
}

/// The node count and data bytes of the subtree at `path`, excluding everything within `/zookeeper`.
fn usage(tree: &Tree, path: &str) -> (i64, i64) {
    let (mut count, mut bytes) = (0, 0);
    tree.walk(path, &mut |path, node| {
        if !path::is_within(path, path::ZOOKEEPER) {
            count += 1;
            bytes += node.state.data_bytes() as i64;
        }
    });
    (count, bytes)
}

impl Quotas {
    /// Unless `is_enforced`, quotas only track usage.
    pub fn new(is_enforced: bool) -> Self {
        Quotas { by_path: BTreeMap::new(), is_enforced, path_bytes: 0 }
    }

    /// The estimated memory usage.
    pub fn bytes(&self) -> usize {
        self.path_bytes + self.by_path.len() * size_of::<(Box<str>, Quota)>()
    }

    /// Asserts that the usage of each quota matches its subtree.
    pub(super) fn check_usage(&self, tree: &Tree) {
        for (path, quota) in &self.by_path {
            assert_eq!((quota.count, quota.bytes), usage(tree, path), "usage of the quota of {path}");
        }
        assert_eq!(self.path_bytes, self.by_path.keys().map(|path| path.len()).sum::<usize>());
    }

    /// If `path` is a quota node called `name`, returns the path of the subtree that it applies to.
    fn subtree_path<'p>(path: &'p str, name: &str) -> Option<&'p str> {
        let subtree = path.strip_prefix(path::QUOTA)?.strip_suffix(name)?.strip_suffix('/')?;
        Some(if subtree.is_empty() { "/" } else { subtree })
    }

    /// Updates limits or usage after a node has changed. `previous` and `current` are its data sizes, or
    /// `None` if it does not exist.
    pub fn on_node_changed(
        &mut self,
        tree: &Tree,
        path: &str,
        previous: Option<usize>,
        current: Option<usize>,
    ) {
        if let Some(subtree) = Self::subtree_path(path, LIMITS) {
            return self.set(tree, subtree, path);
        }
        if self.by_path.is_empty() || path::is_within(path, path::ZOOKEEPER) {
            return;
        }
        let count = i64::from(current.is_some()) - i64::from(previous.is_some());
        let bytes = current.unwrap_or(0) as i64 - previous.unwrap_or(0) as i64;
        for path in path::ancestors(path) {
            if let Some(quota) = self.by_path.get_mut(path) {
                quota.count += count;
                quota.bytes += bytes;
            }
        }
    }

    fn set(&mut self, tree: &Tree, subtree: &str, limits: &str) {
        let limits = tree.get(limits).and_then(|node| node.state.data);
        let Some(limits) = limits else {
            self.path_bytes -= self.by_path.remove(subtree).map_or(0, |_| subtree.len());
            return;
        };
        let (count_max, bytes_max) = hard_limits(&String::from_utf8_lossy(limits));
        let (count, bytes) = match self.by_path.get(subtree) {
            Some(existing) => (existing.count, existing.bytes),
            None => {
                self.path_bytes += subtree.len();
                usage(tree, subtree)
            }
        };
        self.by_path.insert(subtree.into(), Quota { count_max, bytes_max, count, bytes });
    }

    /// Adds `count` nodes and `bytes` bytes at a path to a transaction's usage. Both may be negative.
    ///
    /// # Errors
    /// QUOTA_EXCEEDED if quotas are enforced and that would exceed a hard limit.
    pub fn charge(
        &self,
        staged: &mut StagedUsage,
        path: &str,
        count: i64,
        bytes: i64,
    ) -> Result<(), ErrorCode> {
        if !self.is_enforced || self.by_path.is_empty() || path::is_within(path, path::ZOOKEEPER) {
            return Ok(());
        }
        for (subtree, quota) in path::ancestors(path).filter_map(|path| self.by_path.get_key_value(path)) {
            let (staged_count, staged_bytes) = staged.0.entry(subtree.clone()).or_default();
            *staged_count += count;
            *staged_bytes += bytes;
            if count > 0 && quota.count + *staged_count > quota.count_max
                || bytes > 0 && quota.bytes + *staged_bytes > quota.bytes_max
            {
                return Err(ErrorCode::QUOTA_EXCEEDED);
            }
        }
        Ok(())
    }

    /// Whether `path` is where a quota, if it exists, reports its usage.
    pub(super) fn is_stats_node(path: &str) -> bool {
        Self::subtree_path(path, STATS).is_some()
    }

    /// Generates the data of a `zookeeper_stats` node: the usage of its subtree.
    pub fn stats(&self, path: &str) -> Option<String> {
        let quota = self.by_path.get(Self::subtree_path(path, STATS)?)?;
        Some(format!("count={},bytes={}", quota.count, quota.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_as_zookeepers_tools_write_them() {
        assert_eq!(hard_limits("count=5,bytes=-1"), (i64::MAX, i64::MAX));
        assert_eq!(hard_limits("count=-1,bytes=-1=;byteHardLimit=9;countHardLimit=7"), (7, 9));
        assert_eq!(hard_limits("count=5,bytes=9;byteHardLimit=9;countHardLimit=7"), (7, 9));
        assert_eq!(hard_limits("count=-1,bytes=-1,byteHardLimit=-1,countHardLimit=3"), (3, i64::MAX));
        assert_eq!(hard_limits("nonsense"), (i64::MAX, i64::MAX));
    }
}
