//! ZooKeeper requests: the connect request, which opens or resumes a session, and all others, which have a
//! [`RequestHeader`].

use super::copy::NodeCopy;
use super::jute::{JuteError, Reader, Writer};
use super::types::Acl;

/// The first request of a connection. It has no header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectRequest<'a> {
    /// The highest zxid that the client has seen.
    pub last_zxid_seen: i64,
    /// The requested session timeout.
    pub timeout_ms: i32,
    /// The session to resume, or 0 for a new one.
    pub session_id: i64,
    /// The password of the session to resume.
    pub password: &'a [u8],
    /// Whether the client accepts a read-only server without a quorum. Clients before 3.4 omit this field,
    /// and the response must then omit it too.
    pub read_only: Option<bool>,
}

impl<'a> ConnectRequest<'a> {
    pub fn read(reader: &mut Reader<'a>) -> Result<Self, JuteError> {
        let _protocol_version = reader.i32()?;
        Ok(ConnectRequest {
            last_zxid_seen: reader.i64()?,
            timeout_ms: reader.i32()?,
            session_id: reader.i64()?,
            password: reader.buffer()?.unwrap_or_default(),
            read_only: (reader.remaining() > 0).then(|| reader.bool()).transpose()?,
        })
    }

    pub fn write(&self, writer: &mut Writer) {
        writer.i32(0);
        writer.i64(self.last_zxid_seen);
        writer.i32(self.timeout_ms);
        writer.i64(self.session_id);
        writer.buffer(Some(self.password));
        if let Some(read_only) = self.read_only {
            writer.bool(read_only);
        }
    }
}

/// The header of every request except the connect request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestHeader {
    /// The correlation id, which the response echoes.
    pub xid: i32,
    /// The request type: an [`OpCode`].
    pub kind: i32,
}

impl RequestHeader {
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        Ok(RequestHeader { xid: reader.i32()?, kind: reader.i32()? })
    }

    pub fn write(self, writer: &mut Writer) {
        writer.i32(self.xid);
        writer.i32(self.kind);
    }
}

/// Request type codes (`ZooDefs.OpCode`).
#[derive(Debug)]
pub struct OpCode;

impl OpCode {
    pub const ERROR: i32 = -1;
    pub const CLOSE: i32 = -11;
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const RECONFIG: i32 = 16;
    pub const CHECK_WATCHES: i32 = 17;
    pub const REMOVE_WATCHES: i32 = 18;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const CREATE_TTL: i32 = 21;
    pub const MULTI_READ: i32 = 22;
    pub const AUTH: i32 = 100;
    /// A SASL message. The request and the response are one buffer each.
    pub const SASL: i32 = 102;
    pub const SET_WATCHES: i32 = 101;
    pub const GET_EPHEMERALS: i32 = 103;
    pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    pub const SET_WATCHES2: i32 = 105;
    pub const ADD_WATCH: i32 = 106;
    pub const WHO_AM_I: i32 = 107;
    pub const DESCRIBE_NODE: i32 = 10_000;
    pub const RESTORE_NODE: i32 = 10_001;
}

/// An operation, sent as a standalone request or as part of a `multi` or `multiRead`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op<'a> {
    /// Create a node.
    Create {
        /// One of the four create opcodes, whose responses differ.
        kind: i32,
        /// For a sequential node, the server appends a sequence number.
        path: &'a str,
        /// Null and empty data are distinct.
        data: Option<&'a [u8]>,
        acl: Vec<Acl<'a>>,
        /// The encoded [`super::CreateMode`].
        flags: i32,
        /// For a TTL node, how long it may stay unmodified before it expires.
        ttl_ms: Option<i64>,
    },
    /// Delete a node.
    Delete {
        path: &'a str,
        /// The expected version, or -1 for any.
        version: i32,
    },
    /// Change a node's data.
    SetData {
        path: &'a str,
        data: Option<&'a [u8]>,
        /// The expected version, or -1 for any.
        version: i32,
    },
    /// Fail unless the node has the expected version.
    Check {
        path: &'a str,
        /// The expected version, or -1 for any.
        version: i32,
    },
    /// List a node's children, in a `multiRead`.
    GetChildren { path: &'a str },
    /// Read a node's data, in a `multiRead`.
    GetData { path: &'a str },
}

/// The body of a request in an established session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request<'a> {
    /// A single [`Op`]: a write or a version check.
    Op(Op<'a>),
    /// Several operations that are applied atomically.
    Multi(Vec<Op<'a>>),
    /// Several reads from one consistent state.
    MultiRead(Vec<Op<'a>>),
    /// Check whether a node exists.
    Exists {
        path: &'a str,
        /// Whether to set a one-time watch.
        watch: bool,
    },
    /// Read a node's data.
    GetData {
        path: &'a str,
        /// Whether to set a one-time watch.
        watch: bool,
    },
    /// List a node's children.
    GetChildren {
        path: &'a str,
        /// Whether to set a one-time watch.
        watch: bool,
        /// Whether to also return the node's stat (`getChildren2`).
        with_stat: bool,
    },
    /// Read a node's ACL.
    GetAcl { path: &'a str },
    /// Replace a node's ACL.
    SetAcl {
        path: &'a str,
        acl: Vec<Acl<'a>>,
        /// The expected ACL version, or -1 for any.
        version: i32,
    },
    /// Wait until all earlier committed writes are visible.
    Sync {
        /// Echoed in the response. The sync covers the whole tree.
        path: &'a str,
    },
    /// A session heartbeat.
    Ping,
    /// Close the session.
    Close,
    /// Authenticate with the credentials of a scheme.
    Auth { scheme: &'a str, credentials: &'a [u8] },
    /// Restore watches after a reconnect.
    SetWatches {
        /// The last zxid that the client has seen.
        relative_zxid: i64,
        /// The paths of the data, exist, child, persistent and persistent recursive watches.
        paths: [Vec<&'a str>; 5],
    },
    /// Add a persistent watch.
    AddWatch {
        path: &'a str,
        /// The encoded [`super::WatchMode`].
        mode: i32,
    },
    /// `checkWatches` or `removeWatches`.
    Watches {
        path: &'a str,
        /// The encoded [`super::WatcherKind`].
        kind: i32,
        /// True for `removeWatches`.
        removes: bool,
    },
    /// List the session's ephemeral nodes.
    GetEphemerals {
        /// Only paths with this prefix are returned.
        prefix: &'a str,
    },
    /// Count a node's descendants (`getAllChildrenNumber`).
    CountDescendants { path: &'a str },
    /// List the client's authenticated identities.
    WhoAmI,
    /// Change the membership of the ensemble.
    Reconfig,
    /// Read the metadata that a node's stat lacks; see [`super::copy`].
    DescribeNode { path: &'a str },
    /// Create or replace a node with given metadata; see [`super::copy`].
    RestoreNode(NodeCopy<'a>),
}

impl<'a> Op<'a> {
    /// The operation's opcode.
    pub fn kind(&self) -> i32 {
        match self {
            Op::Create { kind, .. } => *kind,
            Op::Delete { .. } => OpCode::DELETE,
            Op::SetData { .. } => OpCode::SET_DATA,
            Op::Check { .. } => OpCode::CHECK,
            Op::GetChildren { .. } => OpCode::GET_CHILDREN,
            Op::GetData { .. } => OpCode::GET_DATA,
        }
    }

    /// The path of the target node.
    pub fn path(&self) -> &'a str {
        match self {
            Op::Create { path, .. }
            | Op::Delete { path, .. }
            | Op::SetData { path, .. }
            | Op::Check { path, .. }
            | Op::GetChildren { path }
            | Op::GetData { path } => path,
        }
    }

    fn read(kind: i32, reader: &mut Reader<'a>) -> Result<Self, JuteError> {
        Ok(match kind {
            OpCode::CREATE | OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => Op::Create {
                kind,
                path: reader.string()?,
                data: reader.buffer()?,
                acl: Acl::read_list(reader)?,
                flags: reader.i32()?,
                ttl_ms: (kind == OpCode::CREATE_TTL).then(|| reader.i64()).transpose()?,
            },
            OpCode::DELETE => Op::Delete { path: reader.string()?, version: reader.i32()? },
            OpCode::SET_DATA => {
                Op::SetData { path: reader.string()?, data: reader.buffer()?, version: reader.i32()? }
            }
            OpCode::CHECK => Op::Check { path: reader.string()?, version: reader.i32()? },
            other => return Err(JuteError::Kind(other)),
        })
    }

    fn write(&self, writer: &mut Writer) {
        writer.string(self.path());
        match self {
            Op::Create { data, acl, flags, ttl_ms, .. } => {
                writer.buffer(*data);
                Acl::write_list(acl, writer);
                writer.i32(*flags);
                if let Some(ttl_ms) = ttl_ms {
                    writer.i64(*ttl_ms);
                }
            }
            Op::Delete { version, .. } | Op::Check { version, .. } => writer.i32(*version),
            Op::SetData { data, version, .. } => {
                writer.buffer(*data);
                writer.i32(*version);
            }
            // The watch flag. Reads in a `multiRead` set no watches.
            Op::GetChildren { .. } | Op::GetData { .. } => writer.bool(false),
        }
    }
}

/// Decodes the operations or results of a `multi`, each after its `MultiHeader`, up to the header with the
/// done flag.
pub(super) fn read_multi<'a, T>(
    reader: &mut Reader<'a>,
    mut part: impl FnMut(i32, &mut Reader<'a>) -> Result<T, JuteError>,
) -> Result<Vec<T>, JuteError> {
    let mut parts = Vec::new();
    loop {
        let (kind, is_done, _error) = (reader.i32()?, reader.bool()?, reader.i32()?);
        if is_done {
            return Ok(parts);
        }
        parts.push(part(kind, reader)?);
    }
}

/// Writes the `MultiHeader` of one operation or result.
pub(super) fn write_multi_header(writer: &mut Writer, kind: i32, error: i32) {
    writer.i32(kind);
    writer.bool(false);
    writer.i32(error);
}

/// Writes the `MultiHeader` that terminates a `multi`.
pub(super) fn write_multi_end(writer: &mut Writer) {
    writer.i32(-1);
    writer.bool(true);
    writer.i32(-1);
}

impl<'a> Request<'a> {
    /// Decodes the body of a request. An unknown opcode is [`JuteError::Kind`], which gets an Unimplemented
    /// response; all other errors close the connection.
    pub fn read(kind: i32, reader: &mut Reader<'a>) -> Result<Self, JuteError> {
        Ok(match kind {
            OpCode::MULTI => Request::Multi(read_multi(reader, Op::read)?),
            OpCode::MULTI_READ => Request::MultiRead(read_multi(reader, |kind, reader| {
                let path = reader.string()?;
                reader.bool()?;
                match kind {
                    OpCode::GET_CHILDREN => Ok(Op::GetChildren { path }),
                    OpCode::GET_DATA => Ok(Op::GetData { path }),
                    other => Err(JuteError::Kind(other)),
                }
            })?),
            OpCode::EXISTS => Request::Exists { path: reader.string()?, watch: reader.bool()? },
            OpCode::GET_DATA => Request::GetData { path: reader.string()?, watch: reader.bool()? },
            OpCode::GET_CHILDREN | OpCode::GET_CHILDREN2 => Request::GetChildren {
                path: reader.string()?,
                watch: reader.bool()?,
                with_stat: kind == OpCode::GET_CHILDREN2,
            },
            OpCode::GET_ACL => Request::GetAcl { path: reader.string()? },
            OpCode::SET_ACL => Request::SetAcl {
                path: reader.string()?,
                acl: Acl::read_list(reader)?,
                version: reader.i32()?,
            },
            OpCode::SYNC => Request::Sync { path: reader.string()? },
            OpCode::PING => Request::Ping,
            OpCode::CLOSE => Request::Close,
            OpCode::AUTH => {
                reader.i32()?;
                Request::Auth { scheme: reader.string()?, credentials: reader.buffer()?.unwrap_or_default() }
            }
            OpCode::SET_WATCHES | OpCode::SET_WATCHES2 => {
                let relative_zxid = reader.i64()?;
                let lists = if kind == OpCode::SET_WATCHES { 3 } else { 5 };
                let mut paths = <[Vec<&str>; 5]>::default();
                for list in &mut paths[..lists] {
                    *list = reader.list(4, Reader::string)?;
                }
                Request::SetWatches { relative_zxid, paths }
            }
            OpCode::ADD_WATCH => Request::AddWatch { path: reader.string()?, mode: reader.i32()? },
            OpCode::CHECK_WATCHES | OpCode::REMOVE_WATCHES => Request::Watches {
                path: reader.string()?,
                kind: reader.i32()?,
                removes: kind == OpCode::REMOVE_WATCHES,
            },
            OpCode::GET_EPHEMERALS => Request::GetEphemerals { prefix: reader.string()? },
            OpCode::GET_ALL_CHILDREN_NUMBER => Request::CountDescendants { path: reader.string()? },
            OpCode::WHO_AM_I => Request::WhoAmI,
            OpCode::RECONFIG => Request::Reconfig,
            OpCode::DESCRIBE_NODE => Request::DescribeNode { path: reader.string()? },
            OpCode::RESTORE_NODE => Request::RestoreNode(NodeCopy::read(reader)?),
            _ => Request::Op(Op::read(kind, reader)?),
        })
    }

    /// The target path, if any. For a `multi`, that of its first operation.
    pub fn path(&self) -> Option<&'a str> {
        Some(match self {
            Request::Op(op) => op.path(),
            Request::Exists { path, .. }
            | Request::GetData { path, .. }
            | Request::GetChildren { path, .. }
            | Request::GetAcl { path }
            | Request::SetAcl { path, .. }
            | Request::Sync { path }
            | Request::AddWatch { path, .. }
            | Request::Watches { path, .. }
            | Request::DescribeNode { path }
            | Request::CountDescendants { path } => path,
            Request::RestoreNode(copy) => copy.path,
            Request::Multi(ops) | Request::MultiRead(ops) => ops.first()?.path(),
            _ => return None,
        })
    }

    /// The request's opcode.
    pub fn kind(&self) -> i32 {
        match self {
            Request::Op(op) => op.kind(),
            Request::Multi(_) => OpCode::MULTI,
            Request::MultiRead(_) => OpCode::MULTI_READ,
            Request::Exists { .. } => OpCode::EXISTS,
            Request::GetData { .. } => OpCode::GET_DATA,
            Request::GetChildren { with_stat: false, .. } => OpCode::GET_CHILDREN,
            Request::GetChildren { with_stat: true, .. } => OpCode::GET_CHILDREN2,
            Request::GetAcl { .. } => OpCode::GET_ACL,
            Request::SetAcl { .. } => OpCode::SET_ACL,
            Request::Sync { .. } => OpCode::SYNC,
            Request::Ping => OpCode::PING,
            Request::Close => OpCode::CLOSE,
            Request::Auth { .. } => OpCode::AUTH,
            Request::SetWatches { .. } => OpCode::SET_WATCHES2,
            Request::AddWatch { .. } => OpCode::ADD_WATCH,
            Request::Watches { removes: false, .. } => OpCode::CHECK_WATCHES,
            Request::Watches { removes: true, .. } => OpCode::REMOVE_WATCHES,
            Request::GetEphemerals { .. } => OpCode::GET_EPHEMERALS,
            Request::CountDescendants { .. } => OpCode::GET_ALL_CHILDREN_NUMBER,
            Request::WhoAmI => OpCode::WHO_AM_I,
            Request::Reconfig => OpCode::RECONFIG,
            Request::DescribeNode { .. } => OpCode::DESCRIBE_NODE,
            Request::RestoreNode(_) => OpCode::RESTORE_NODE,
        }
    }

    /// Writes header and body.
    pub fn write(&self, xid: i32, writer: &mut Writer) {
        RequestHeader { xid, kind: self.kind() }.write(writer);
        match self {
            Request::Op(op) => op.write(writer),
            Request::Multi(ops) | Request::MultiRead(ops) => {
                for op in ops {
                    write_multi_header(writer, op.kind(), -1);
                    op.write(writer);
                }
                write_multi_end(writer);
            }
            Request::Exists { path, watch }
            | Request::GetData { path, watch }
            | Request::GetChildren { path, watch, .. } => {
                writer.string(path);
                writer.bool(*watch);
            }
            Request::GetAcl { path }
            | Request::Sync { path }
            | Request::GetEphemerals { prefix: path }
            | Request::DescribeNode { path }
            | Request::CountDescendants { path } => writer.string(path),
            Request::RestoreNode(copy) => copy.write(writer),
            Request::SetAcl { path, acl, version } => {
                writer.string(path);
                Acl::write_list(acl, writer);
                writer.i32(*version);
            }
            Request::Auth { scheme, credentials } => {
                writer.i32(0);
                writer.string(scheme);
                writer.buffer(Some(credentials));
            }
            Request::SetWatches { relative_zxid, paths } => {
                writer.i64(*relative_zxid);
                for list in paths {
                    writer.list(list.iter(), |writer, path| writer.string(path));
                }
            }
            Request::AddWatch { path, mode: number } | Request::Watches { path, kind: number, .. } => {
                writer.string(path);
                writer.i32(*number);
            }
            Request::Ping | Request::Close | Request::WhoAmI | Request::Reconfig => {}
        }
    }
}
