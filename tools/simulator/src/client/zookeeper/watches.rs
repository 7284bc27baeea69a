//! Checks the watches of one session. Each change must be reported before any response reflects it, also
//! across reconnects, and there must be no spurious events.

use std::collections::BTreeMap;

use protocol::zookeeper::{Event, EventKind, Request};

use crate::znodes::{Exchange, ZnodeHistory};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WatchKind {
    Data,
    Children,
}

impl WatchKind {
    /// The zxid of the last change as of `zxid`, or `None` if the znode does not exist then.
    fn last_change(self, path: &str, zxid: i64, history: &ZnodeHistory) -> Result<Option<i64>, String> {
        Ok(history
            .stat(path, zxid)?
            .map(|stat| if self == WatchKind::Data { stat.mzxid } else { stat.pzxid }))
    }
}

/// The active watches, each with the zxid of the last change that the session has seen.
#[derive(Debug, Default)]
pub(super) struct Watches(BTreeMap<(String, WatchKind), Option<i64>>);

impl Watches {
    /// The SetWatches request that restores the watches on a new connection.
    pub(super) fn request(&self, relative_zxid: i64) -> Request<'_> {
        let mut paths = <[Vec<&str>; 5]>::default();
        let [data, exist, children, ..] = &mut paths;
        for ((path, kind), last_seen) in &self.0 {
            match (kind, last_seen) {
                (WatchKind::Data, Some(_)) => data.push(path),
                (WatchKind::Data, None) => exist.push(path),
                (WatchKind::Children, _) => children.push(path),
            }
        }
        Request::SetWatches { relative_zxid, paths }
    }

    pub(super) fn on_reply(&mut self, exchange: &Exchange<'_>, history: &ZnodeHistory) -> Result<(), String> {
        for ((path, kind), last_seen) in &self.0 {
            if kind.last_change(path, exchange.zxid, history)? != *last_seen {
                return Err(format!("the {kind:?} watch on {path} did not fire before {exchange:?}"));
            }
        }
        let (path, kind) = match (&exchange.request, &exchange.reply) {
            (Request::Exists { path, watch: true }, _) | (Request::GetData { path, watch: true }, Ok(_)) => {
                (*path, WatchKind::Data)
            }
            (Request::GetChildren { path, watch: true, .. }, Ok(_)) => (*path, WatchKind::Children),
            _ => return Ok(()),
        };
        self.0.insert((path.to_owned(), kind), kind.last_change(path, exchange.zxid, history)?);
        Ok(())
    }

    pub(super) fn on_event(
        &mut self,
        event: &Event<'_>,
        zxid: i64,
        history: &ZnodeHistory,
    ) -> Result<(), String> {
        let kind =
            if event.kind == EventKind::ChildrenChanged { WatchKind::Children } else { WatchKind::Data };
        let last_seen = self.0.remove(&(event.path.to_string(), kind));
        let current = kind.last_change(&event.path, zxid, history)?;
        if last_seen.is_none_or(|last_seen| last_seen == current)
            || current.is_none() != (event.kind == EventKind::Deleted)
        {
            return Err(format!("unexpected {event:?} at {zxid}: last seen {last_seen:?}, now {current:?}"));
        }
        Ok(())
    }
}
