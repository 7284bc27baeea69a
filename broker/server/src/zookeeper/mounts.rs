//! Adds the chroots of [other local clusters](super::chroots) to responses about their ancestor znodes,
//! because the tree that serves an ancestor does not contain those chroots.

use std::borrow::Cow;

use coord::znode::Delivery;
use protocol::zookeeper::{
    Acl, ErrorCode, LENGTH_BYTES, NodeKind, Op, OpCode, OpResult, Reader, Reply, ReplyHeader, Request, Stat,
    Writer,
};

/// The children to add to the response of one request.
pub(super) struct Mounts {
    xid: i32,
    kind: i32,
    /// For each operation of the request, the children that lead to other clusters.
    children: Vec<Vec<String>>,
}

impl Mounts {
    /// Returns `None` if the response needs no change. `mounts_below` returns the children of a path that
    /// lead to other clusters.
    ///
    /// `exists` is not patched: a client that sees an ancestor as existing would not create it before
    /// creating a child.
    pub(crate) fn for_request(
        xid: i32,
        request: &Request<'_>,
        mounts_below: impl Fn(&str) -> Vec<String>,
    ) -> Option<Mounts> {
        let children = match request {
            Request::GetChildren { path, .. }
            | Request::GetData { path, .. }
            | Request::GetAcl { path }
            | Request::DescribeNode { path } => vec![mounts_below(path)],
            Request::MultiRead(ops) => ops.iter().map(Op::path).map(mounts_below).collect(),
            _ => return None,
        };
        children.iter().any(|names| !names.is_empty()).then(|| Mounts { xid, kind: request.kind(), children })
    }

    /// Patches the response if it is among the frames of `delivery`, and returns whether it was found.
    pub(crate) fn patch(&self, delivery: &mut Delivery) -> bool {
        let mut start = 0;
        while let Some((length, rest)) = delivery.bytes[start..].split_first_chunk::<LENGTH_BYTES>() {
            let Some(frame) = rest.get(..u32::from_be_bytes(*length) as usize) else { break };
            let (end, mut reader) = (start + LENGTH_BYTES + frame.len(), Reader::new(frame));
            if let Some(header) = ReplyHeader::read(&mut reader).ok().filter(|header| header.xid == self.xid)
            {
                if let Some(patched) = self.patched(header, &mut reader) {
                    delivery.bytes.splice(start..end, patched);
                }
                return true;
            }
            start = end;
        }
        false
    }

    fn patched(&self, header: ReplyHeader, body: &mut Reader<'_>) -> Option<Vec<u8>> {
        let mut reply = match (header.error, self.kind) {
            (ErrorCode::OK, kind) => Reply::read(kind, body).ok()?,
            // The parent of a chroot such as /kafka/b.
            (ErrorCode::NO_NODE, OpCode::GET_CHILDREN) => Reply::Names(Vec::new()),
            (ErrorCode::NO_NODE, OpCode::GET_CHILDREN2) => Reply::Children(Vec::new(), Stat::default()),
            (ErrorCode::NO_NODE, OpCode::GET_DATA) => Reply::Data(None, Stat::default()),
            (ErrorCode::NO_NODE, OpCode::GET_ACL) => Reply::Acl(vec![Acl::OPEN], Stat::default()),
            (ErrorCode::NO_NODE, OpCode::DESCRIBE_NODE) => Reply::Description(NodeKind::Persistent, 0),
            _ => return None,
        };
        match &mut reply {
            Reply::Names(names) => add(names, &self.children[0]),
            Reply::Children(names, stat) => {
                add(names, &self.children[0]);
                stat.num_children = i32::try_from(names.len()).unwrap_or(i32::MAX);
            }
            Reply::Multi(results) => {
                for (result, children) in results.iter_mut().zip(&self.children) {
                    if let OpResult::Children(names) = result {
                        add(names, children);
                    }
                }
            }
            _ => {}
        }
        let mut writer = Writer::frame();
        ReplyHeader { error: ErrorCode::OK, ..header }.write(&mut writer);
        reply.write(&mut writer);
        Some(writer.into_frame())
    }
}

fn add(names: &mut Vec<Cow<'_, str>>, children: &[String]) {
    for child in children {
        if !names.iter().any(|name| name == child) {
            names.push(child.clone().into());
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::zookeeper::xid;

    use super::*;

    fn frame(xid: i32, reply: &Reply<'_>) -> Vec<u8> {
        let mut writer = Writer::frame();
        ReplyHeader { xid, zxid: 5, error: ErrorCode::OK }.write(&mut writer);
        reply.write(&mut writer);
        writer.into_frame()
    }

    #[test]
    fn missing_children_are_added_to_the_response_and_events_stay_unchanged() {
        let request = Request::MultiRead(vec![Op::GetChildren { path: "/a" }, Op::GetChildren { path: "/" }]);
        let mounts_below =
            |path: &str| if path == "/" { vec!["a".to_owned(), "b".to_owned()] } else { Vec::new() };
        let mounts = Mounts::for_request(7, &request, mounts_below).unwrap();
        let event = frame(xid::EVENT, &Reply::Path("/a".into()));
        let frames = |root: &[&'static str]| {
            let lists = [&["x"], root]
                .map(|names| OpResult::Children(names.iter().map(|&name| name.into()).collect()));
            [event.clone(), frame(7, &Reply::Multi(lists.into())), event.clone()].concat()
        };
        assert!(!mounts.patch(&mut Delivery { bytes: event.clone(), ..Delivery::default() }));
        let mut delivery = Delivery { bytes: frames(&["a"]), ..Delivery::default() };
        assert!(mounts.patch(&mut delivery));
        assert_eq!(delivery.bytes, frames(&["a", "b"]));
    }
}
