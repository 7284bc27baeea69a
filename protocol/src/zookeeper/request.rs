//! Requests: the first one, which opens a session or takes one up again, and all others, which have a [`RequestHeader`].

use super::copy::NodeCopy;
use super::jute::{JuteError, Reader, Writer};
use super::types::Acl;

/// The first request of a connection. It has no header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectRequest<'a> {
    /// The greatest zxid that the client has heard of.
    pub last_zxid_seen: i64,
    /// The timeout that it asks for.
    pub timeout_ms: i32,
    /// The session that it takes up again; 0: a new one.
    pub session_id: i64,
    /// What proves that the session is its own.
    pub password: &'a [u8],
    /// Whether a server without a majority is enough. Clients before 3.4 do not say, and must not be answered with such a byte.
    pub read_only: Option<bool>,
}

impl<'a> ConnectRequest<'a> {
    /// Reads it.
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

    /// Writes it.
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

/// What stands in front of every request but the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestHeader {
    /// The answer has the same number.
    pub xid: i32,
    /// What is asked for: see [`OpCode`].
    pub kind: i32,
}

impl RequestHeader {
    /// Reads it.
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        Ok(RequestHeader { xid: reader.i32()?, kind: reader.i32()? })
    }

    /// Writes it.
    pub fn write(self, writer: &mut Writer) {
        writer.i32(self.xid);
        writer.i32(self.kind);
    }
}

/// The numbers of the kinds of requests (`ZooDefs.OpCode`).
#[derive(Debug)]
pub struct OpCode;

#[allow(missing_docs, reason = "the names say it")]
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

/// Something that can be a request by itself, or a part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op<'a> {
    /// Create a node.
    Create {
        /// Which of the four kinds of requests it is: they are answered differently.
        kind: i32,
        /// Where; with a number behind it if the flags say so.
        path: &'a str,
        /// Its data; absent and empty are two things.
        data: Option<&'a [u8]>,
        /// Who may do what.
        acl: Vec<Acl<'a>>,
        /// What kind of node: see [`super::CreateMode`].
        flags: i32,
        /// How long it lives without a change, if it does not live for ever.
        ttl_ms: Option<i64>,
    },
    /// Delete a node.
    Delete {
        /// Which.
        path: &'a str,
        /// Its version; -1: any.
        version: i32,
    },
    /// Change a node's data.
    SetData {
        /// Which.
        path: &'a str,
        /// What to.
        data: Option<&'a [u8]>,
        /// Its version; -1: any.
        version: i32,
    },
    /// Fail if the node has another version.
    Check {
        /// Which.
        path: &'a str,
        /// Its version; -1: any.
        version: i32,
    },
    /// A node's children, in a list of reads.
    GetChildren {
        /// Which.
        path: &'a str,
    },
    /// A node's data, in a list of reads.
    GetData {
        /// Which.
        path: &'a str,
    },
}

/// What a client asks for after its session has begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request<'a> {
    /// A single [`Op`] that writes.
    Op(Op<'a>),
    /// Several that are done together or not at all.
    Multi(Vec<Op<'a>>),
    /// Several reads of one moment.
    MultiRead(Vec<Op<'a>>),
    /// Whether there is a node.
    Exists {
        /// Which.
        path: &'a str,
        /// Whether to tell of the next change.
        watch: bool,
    },
    /// A node's data.
    GetData {
        /// Which.
        path: &'a str,
        /// Whether to tell of the next change.
        watch: bool,
    },
    /// A node's children.
    GetChildren {
        /// Which.
        path: &'a str,
        /// Whether to tell of the next change.
        watch: bool,
        /// Whether the node's stat is asked for, too.
        with_stat: bool,
    },
    /// Who may do what.
    GetAcl {
        /// With which node.
        path: &'a str,
    },
    /// Change that.
    SetAcl {
        /// Of which node.
        path: &'a str,
        /// What to.
        acl: Vec<Acl<'a>>,
        /// The version of its ACL; -1: any.
        version: i32,
    },
    /// Hear everything that was committed before.
    Sync {
        /// Of which node: all the same.
        path: &'a str,
    },
    /// Still there.
    Ping,
    /// The session is over.
    Close,
    /// Credentials.
    Auth {
        /// Their kind.
        scheme: &'a str,
        /// What they say.
        credentials: &'a [u8],
    },
    /// Watches of the former connection.
    SetWatches {
        /// What the client has heard last.
        relative_zxid: i64,
        /// Those on data, on nodes that were not there, on children, persistent ones, recursive ones.
        paths: [Vec<&'a str>; 5],
    },
    /// A watch that lasts.
    AddWatch {
        /// On which node.
        path: &'a str,
        /// Its kind: see [`super::WatchMode`].
        mode: i32,
    },
    /// Whether there is a watch, or away with it.
    Watches {
        /// On which node.
        path: &'a str,
        /// Which: see [`super::WatcherKind`].
        kind: i32,
        /// Whether it is removed.
        removes: bool,
    },
    /// The session's ephemeral nodes.
    GetEphemerals {
        /// What their paths begin with.
        prefix: &'a str,
    },
    /// How many nodes are below a node.
    CountDescendants {
        /// Which.
        path: &'a str,
    },
    /// Who the client is.
    WhoAmI,
    /// Other members of the ensemble.
    Reconfig,
    /// What a node's stat does not show; see [`super::copy`].
    DescribeNode {
        /// Its path.
        path: &'a str,
    },
    /// Create or replace a node with given metadata; see [`super::copy`].
    RestoreNode(NodeCopy<'a>),
}

impl<'a> Op<'a> {
    /// The number of its kind.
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

    /// The node that it is about.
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
            // Nobody is told of changes: that is no part of a transaction.
            Op::GetChildren { .. } | Op::GetData { .. } => writer.bool(false),
        }
    }
}

/// Reads what stands between the heads of a transaction, up to the one that says that it is done.
pub(super) fn read_parts<'a, T>(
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

/// The head of a part of a transaction.
pub(super) fn write_part_head(writer: &mut Writer, kind: i32, error: i32) {
    writer.i32(kind);
    writer.bool(false);
    writer.i32(error);
}

/// What stands behind the last part of a transaction.
pub(super) fn write_parts_end(writer: &mut Writer) {
    writer.i32(-1);
    writer.bool(true);
    writer.i32(-1);
}

impl<'a> Request<'a> {
    /// Reads the body of a request. A kind that is not known is [`JuteError::Kind`]: it is answered with Unimplemented, all other errors close the connection.
    pub fn read(kind: i32, reader: &mut Reader<'a>) -> Result<Self, JuteError> {
        Ok(match kind {
            OpCode::MULTI => Request::Multi(read_parts(reader, Op::read)?),
            OpCode::MULTI_READ => Request::MultiRead(read_parts(reader, |kind, reader| {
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

    /// The path that it is about; of a `multi`, the first one.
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

    /// The number of its kind.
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
                    write_part_head(writer, op.kind(), -1);
                    op.write(writer);
                }
                write_parts_end(writer);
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
