//! Quotas as ZooKeeper's `setquota` makes them: `/zookeeper/quota/PATH/zookeeper_limits` says how many nodes and bytes there may be at PATH and below it.
//!
//! The limits are text: `count=5,bytes=1000=;byteHardLimit=2000;countHardLimit=-1`, all of them optional; -1 is no limit. ZooKeeper's tools write the second `=` behind `bytes`
//! for readers who know no hard limits. Soft limits are for whoever looks at
//! `zookeeper_stats`; hard ones are refused if quotas are enforced.

use std::collections::BTreeMap;

use protocol::zookeeper::ErrorCode;

use super::path;
use super::tree::Tree;

const LIMITS: &str = "zookeeper_limits";
const STATS: &str = "zookeeper_stats";

/// What a part of the tree may have, and has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Quota {
    count_max: i64,
    bytes_max: i64,
    count: i64,
    bytes: i64,
}

/// All quotas, by the path that each is for.
#[derive(Debug, Default)]
pub struct Quotas {
    by_path: BTreeMap<Box<str>, Quota>,
    is_enforced: bool,
    /// Bytes of the paths in `by_path`.
    path_bytes: usize,
}

/// What the text of the limits allows at most.
fn hard_limits(text: &str) -> (i64, i64) {
    let value = |wanted: &str| {
        let mut fields = text.split([',', ';']).map(|field| field.split('=').map(str::trim));
        let found = fields.find_map(|mut field| if field.next()? == wanted { field.next() } else { None });
        let value = found.and_then(|value| value.parse::<i64>().ok());
        value.filter(|value| *value >= 0).unwrap_or(i64::MAX)
    };
    (value("countHardLimit"), value("byteHardLimit"))
}

/// Nodes and bytes of data at a path and below it.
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
    /// None yet. Only those that are enforced refuse anything.
    pub fn new(is_enforced: bool) -> Self {
        Quotas { by_path: BTreeMap::new(), is_enforced, path_bytes: 0 }
    }

    /// What they take in memory, approximately. Bytes.
    pub fn bytes(&self) -> usize {
        self.path_bytes + self.by_path.len() * size_of::<(Box<str>, Quota)>()
    }

    /// Panics unless each quota counts what the tree has below its path.
    pub(super) fn check_usage(&self, tree: &Tree) {
        for (path, quota) in &self.by_path {
            assert_eq!((quota.count, quota.bytes), usage(tree, path), "usage of the quota of {path}");
        }
        assert_eq!(self.path_bytes, self.by_path.keys().map(|path| path.len()).sum::<usize>());
    }

    /// The path that a node of limits is for.
    fn limited<'p>(path: &'p str, name: &str) -> Option<&'p str> {
        let limited = path.strip_prefix(path::QUOTA)?.strip_suffix(name)?.strip_suffix('/')?;
        Some(if limited.is_empty() { "/" } else { limited })
    }

    /// A node has changed, from so many bytes to so many; none: it is not there.
    pub fn changed(&mut self, tree: &Tree, path: &str, former: Option<usize>, current: Option<usize>) {
        if let Some(limited) = Self::limited(path, LIMITS) {
            return self.set(tree, limited, path);
        }
        if self.by_path.is_empty() || path::is_within(path, path::ZOOKEEPER) {
            return;
        }
        let count = i64::from(current.is_some()) - i64::from(former.is_some());
        let bytes = current.unwrap_or(0) as i64 - former.unwrap_or(0) as i64;
        for path in path::upwards(path) {
            if let Some(quota) = self.by_path.get_mut(path) {
                quota.count += count;
                quota.bytes += bytes;
            }
        }
    }

    fn set(&mut self, tree: &Tree, limited: &str, limits: &str) {
        let limits = tree.get(limits).and_then(|node| node.state.data);
        let Some(limits) = limits else {
            self.path_bytes -= self.by_path.remove(limited).map_or(0, |_| limited.len());
            return;
        };
        let (count_max, bytes_max) = hard_limits(&String::from_utf8_lossy(limits));
        let (count, bytes) = match self.by_path.get(limited) {
            Some(known) => (known.count, known.bytes),
            None => {
                self.path_bytes += limited.len();
                usage(tree, limited)
            }
        };
        self.by_path.insert(limited.into(), Quota { count_max, bytes_max, count, bytes });
    }

    /// Whether so many nodes and bytes more are allowed at a path.
    ///
    /// # Errors
    /// They are not.
    pub fn check(&self, path: &str, count: i64, bytes: i64) -> Result<(), ErrorCode> {
        if !self.is_enforced || self.by_path.is_empty() {
            return Ok(());
        }
        let is_exceeded = |path: &str| {
            self.by_path.get(path).is_some_and(|quota| {
                count > 0 && quota.count + count > quota.count_max
                    || bytes > 0 && quota.bytes + bytes > quota.bytes_max
            })
        };
        if path::upwards(path).any(is_exceeded) { Err(ErrorCode::QUOTA_EXCEEDED) } else { Ok(()) }
    }

    /// The data of a node `zookeeper_stats`, which nobody writes: what there is below the path that it is for.
    pub fn stats(&self, path: &str) -> Option<String> {
        let quota = self.by_path.get(Self::limited(path, STATS)?)?;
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
