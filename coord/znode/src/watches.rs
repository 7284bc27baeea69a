//! The watch registry. Watches belong to connections, so a client sets them again after reconnecting.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::zookeeper::{EventKind, WatcherKind};

use super::path;

/// The id that the shell assigns to a client connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// A bit set of watch kinds.
pub type Kinds = u8;
/// A one-time watch set by `getData` or `exists`.
pub const DATA: Kinds = 1;
/// A one-time watch set by `getChildren`.
pub const CHILDREN: Kinds = 2;
/// An `addWatch` watch on one node.
pub const PERSISTENT: Kinds = 4;
/// An `addWatch` watch on a subtree.
pub const RECURSIVE: Kinds = 8;

/// The estimated memory of one connection's watches on one path, excluding the path.
const WATCH_BYTES: usize = 250;

/// The watch kinds that a `checkWatches` or `removeWatches` request refers to.
pub fn kinds_of(kind: WatcherKind) -> Kinds {
    match kind {
        WatcherKind::Children => CHILDREN,
        WatcherKind::Data => DATA,
        WatcherKind::Any => DATA | CHILDREN | PERSISTENT | RECURSIVE,
        WatcherKind::Persistent => PERSISTENT,
        WatcherKind::PersistentRecursive => RECURSIVE,
    }
}

/// All watches, indexed by path and by connection.
#[derive(Debug, Default)]
pub struct Watches {
    by_path: BTreeMap<Rc<str>, BTreeMap<ConnectionId, Kinds>>,
    by_connection: BTreeMap<ConnectionId, BTreeSet<Rc<str>>>,
    /// The number of recursive watches. If it is zero, `fire` skips the ancestors.
    recursive: usize,
    bytes: usize,
}

impl Watches {
    /// Adds watches of these kinds.
    pub fn add(&mut self, path: &str, connection: ConnectionId, kinds: Kinds) {
        let path = match self.by_path.get_key_value(path) {
            Some((path, _)) => Rc::clone(path),
            None => path.into(),
        };
        let known = self.by_path.entry(Rc::clone(&path)).or_default().entry(connection).or_default();
        self.recursive += usize::from(kinds & !*known & RECURSIVE != 0);
        self.bytes += if *known == 0 { WATCH_BYTES + path.len() } else { 0 };
        *known |= kinds;
        self.by_connection.entry(connection).or_default().insert(path);
    }

    /// Whether the connection has a watch of one of these kinds.
    pub fn has(&self, path: &str, connection: ConnectionId, kinds: Kinds) -> bool {
        self.by_path
            .get(path)
            .and_then(|watching| watching.get(&connection))
            .is_some_and(|known| known & kinds != 0)
    }

    /// Removes watches of these kinds. Returns whether there were any.
    pub fn remove(&mut self, path: &str, connection: ConnectionId, kinds: Kinds) -> bool {
        let Some(watching) = self.by_path.get_mut(path) else { return false };
        let Some(known) = watching.get_mut(&connection) else { return false };
        let removed = *known & kinds;
        *known &= !kinds;
        self.recursive -= usize::from(removed & RECURSIVE != 0);
        if *known == 0 {
            self.bytes -= WATCH_BYTES + path.len();
            watching.remove(&connection);
            if watching.is_empty() {
                self.by_path.remove(path);
            }
            if let Some(paths) = self.by_connection.get_mut(&connection) {
                paths.remove(path);
            }
        }
        removed != 0
    }

    /// Removes all watches of a connection.
    pub fn disconnected(&mut self, connection: ConnectionId) {
        for path in self.by_connection.remove(&connection).unwrap_or_default() {
            self.remove(&path, connection, Kinds::MAX);
        }
    }

    /// Returns the connections to notify of an event, and removes their one-time watches.
    pub fn fire(&mut self, path: &str, event: EventKind) -> BTreeSet<ConnectionId> {
        let kinds = match event {
            EventKind::Created | EventKind::DataChanged => DATA,
            EventKind::Deleted => DATA | CHILDREN,
            EventKind::ChildrenChanged => CHILDREN,
        };
        let mut hearing = BTreeSet::new();
        if let Some(watching) = self.by_path.get(path) {
            hearing.extend(
                watching.iter().filter(|(_, known)| *known & (kinds | PERSISTENT) != 0).map(|(id, _)| *id),
            );
        }
        for connection in &hearing {
            self.remove(path, *connection, kinds);
        }
        if self.recursive > 0 && event != EventKind::ChildrenChanged {
            for path in path::upwards(path) {
                let watching = self.by_path.get(path).into_iter().flatten();
                hearing.extend(watching.filter(|(_, known)| *known & RECURSIVE != 0).map(|(id, _)| *id));
            }
        }
        hearing
    }

    /// Panics unless both indexes and the counters agree.
    pub(super) fn check(&self) {
        let (mut watched, mut recursive, mut bytes) = (BTreeSet::new(), 0, 0);
        for (path, watching) in &self.by_path {
            assert!(!watching.is_empty(), "{path} is indexed without a watch");
            for (connection, kinds) in watching {
                assert_ne!(*kinds, 0, "a watch of no kind on {path}");
                watched.insert((*connection, path));
                recursive += usize::from(kinds & RECURSIVE != 0);
                bytes += WATCH_BYTES + path.len();
            }
        }
        let indexed = self.by_connection().flat_map(|(id, paths)| paths.iter().map(move |path| (id, path)));
        assert_eq!(indexed.collect::<BTreeSet<_>>(), watched, "watches by connection, and by path");
        assert_eq!((self.recursive, self.bytes), (recursive, bytes), "recursive watches, and bytes of all");
    }

    /// The estimated memory usage.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of watches, and the number of watched paths.
    pub fn count(&self) -> (usize, usize) {
        let ones = |kinds: &Kinds| kinds.count_ones() as usize;
        (self.by_path.values().flat_map(BTreeMap::values).map(ones).sum(), self.by_path.len())
    }

    /// Like `count`, for the connections that match `filter`.
    pub fn count_of(&self, counts: impl Fn(ConnectionId) -> bool) -> (usize, usize) {
        let of_paths = self.by_path.values().map(|watching| {
            watching
                .iter()
                .filter(|(id, _)| counts(**id))
                .map(|(_, kinds)| kinds.count_ones() as usize)
                .sum::<usize>()
        });
        of_paths.fold((0, 0), |(watches, paths), count| (watches + count, paths + usize::from(count > 0)))
    }

    /// Connections that watch anything, each with its paths.
    pub fn by_connection(&self) -> impl Iterator<Item = (ConnectionId, &BTreeSet<Rc<str>>)> {
        self.by_connection.iter().filter(|(_, paths)| !paths.is_empty()).map(|(id, paths)| (*id, paths))
    }

    /// Paths that are watched, each with its connections.
    pub fn by_path(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = ConnectionId>)> {
        self.by_path.iter().map(|(path, watching)| (&**path, watching.keys().copied()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ConnectionId = ConnectionId(1);
    const TWO: ConnectionId = ConnectionId(2);

    #[test]
    fn a_watch_for_one_event_is_used_up_and_a_persistent_one_is_not() {
        let mut watches = Watches::default();
        watches.add("/a", ONE, DATA | CHILDREN);
        watches.add("/a", TWO, PERSISTENT);
        assert_eq!(watches.fire("/a", EventKind::DataChanged), [ONE, TWO].into());
        assert_eq!(watches.fire("/a", EventKind::DataChanged), [TWO].into());
        assert_eq!(watches.fire("/a", EventKind::ChildrenChanged), [ONE, TWO].into());
        assert_eq!(watches.fire("/a", EventKind::Deleted), [TWO].into());
        assert_eq!(watches.count(), (1, 1));
    }

    #[test]
    fn a_recursive_watch_hears_of_everything_below_but_of_no_lists_of_children() {
        let mut watches = Watches::default();
        watches.add("/a", ONE, RECURSIVE);
        watches.add("/a/b/c", ONE, DATA);
        assert_eq!(watches.fire("/a/b/c", EventKind::Created), [ONE].into(), "once");
        assert_eq!(watches.fire("/a/b", EventKind::ChildrenChanged), [].into());
        assert_eq!(watches.fire("/ab", EventKind::Created), [].into());
        assert!(!watches.remove("/a", ONE, DATA) && watches.remove("/a", ONE, RECURSIVE));
        assert_eq!(watches.fire("/a/b", EventKind::Deleted), [].into());
    }

    #[test]
    fn nothing_is_left_of_a_connection_that_is_gone() {
        let mut watches = Watches::default();
        for path in ["/a", "/b", "/a/c"] {
            watches.add(path, ONE, DATA | RECURSIVE);
        }
        watches.add("/a", TWO, CHILDREN);
        watches.disconnected(ONE);
        assert_eq!((watches.count(), watches.recursive, watches.bytes()), ((1, 1), 0, WATCH_BYTES + 2));
        assert!(watches.has("/a", TWO, CHILDREN) && !watches.has("/a", TWO, DATA));
    }
}
