//! Checks the watches of one session. Each change must be reported before any response reflects it, also
//! across reconnects, and there must be no spurious events.

use std::collections::BTreeMap;

use protocol::zookeeper::{Event, EventKind, Request};

use crate::znodes::{Answer, ZnodeHistory};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Watched {
    Data,
    Children,
}

impl Watched {
    /// The zxid of the last change as of `zxid`, or `None` if the znode does not exist then.
    fn last_change(self, path: &str, zxid: i64, history: &ZnodeHistory) -> Result<Option<i64>, String> {
        Ok(history.stat(path, zxid)?.map(|stat| if self == Watched::Data { stat.mzxid } else { stat.pzxid }))
    }
}

/// The active watches, each with the zxid of the last change that the session has seen.
#[derive(Debug, Default)]
pub(super) struct Watches(BTreeMap<(String, Watched), Option<i64>>);

impl Watches {
    /// The SetWatches request that restores the watches on a new connection.
    pub(super) fn request(&self, relative_zxid: i64) -> Request<'_> {
        let mut paths = <[Vec<&str>; 5]>::default();
        let [data, exist, children, ..] = &mut paths;
        for ((path, watched), known) in &self.0 {
            match (watched, known) {
                (Watched::Data, Some(_)) => data.push(path),
                (Watched::Data, None) => exist.push(path),
                (Watched::Children, _) => children.push(path),
            }
        }
        Request::SetWatches { relative_zxid, paths }
    }

    pub(super) fn answered(&mut self, answer: &Answer<'_>, history: &ZnodeHistory) -> Result<(), String> {
        for ((path, watched), known) in &self.0 {
            if watched.last_change(path, answer.zxid, history)? != *known {
                return Err(format!("no event about {watched:?} of {path} comes before {answer:?}"));
            }
        }
        let (path, watched) = match (&answer.request, &answer.reply) {
            (Request::Exists { path, watch: true }, _) | (Request::GetData { path, watch: true }, Ok(_)) => {
                (*path, Watched::Data)
            }
            (Request::GetChildren { path, watch: true, .. }, Ok(_)) => (*path, Watched::Children),
            _ => return Ok(()),
        };
        self.0.insert((path.to_owned(), watched), watched.last_change(path, answer.zxid, history)?);
        Ok(())
    }

    pub(super) fn event(
        &mut self,
        event: &Event<'_>,
        zxid: i64,
        history: &ZnodeHistory,
    ) -> Result<(), String> {
        let watched =
            if event.kind == EventKind::ChildrenChanged { Watched::Children } else { Watched::Data };
        let known = self.0.remove(&(event.path.to_string(), watched));
        let now = watched.last_change(&event.path, zxid, history)?;
        if known.is_none_or(|known| known == now) || now.is_none() != (event.kind == EventKind::Deleted) {
            return Err(format!("{event:?} at {zxid}, where {known:?} has become {now:?}"));
        }
        Ok(())
    }
}
