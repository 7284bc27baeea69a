//! ZooKeeper responses, and the header of responses and watch events.

use std::borrow::Cow;

use super::copy::NodeKind;
use super::jute::{JuteError, Reader, Writer};
use super::request::{OpCode, read_multi, write_multi_end, write_multi_header};
use super::types::{Acl, ErrorCode, Stat};

/// The response to a connect request. It has no header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectResponse<'a> {
    /// The negotiated session timeout; 0 if the session has expired.
    pub timeout_ms: i32,
    /// 0 if the session has expired.
    pub session_id: i64,
    /// The password that the client needs to resume the session.
    pub password: &'a [u8],
    /// Whether the server is read-only. `None` if the client's request omitted this field.
    pub read_only: Option<bool>,
}

/// The length of a session password.
pub const PASSWORD_BYTES: usize = 16;

impl<'a> ConnectResponse<'a> {
    /// The response for an expired session.
    pub fn expired(read_only: Option<bool>) -> Self {
        ConnectResponse { timeout_ms: 0, session_id: 0, password: &[0; PASSWORD_BYTES], read_only }
    }

    pub fn read(reader: &mut Reader<'a>) -> Result<Self, JuteError> {
        let _protocol_version = reader.i32()?;
        Ok(ConnectResponse {
            timeout_ms: reader.i32()?,
            session_id: reader.i64()?,
            password: reader.buffer()?.unwrap_or_default(),
            read_only: (reader.remaining() > 0).then(|| reader.bool()).transpose()?,
        })
    }

    pub fn write(&self, writer: &mut Writer) {
        writer.i32(0);
        writer.i32(self.timeout_ms);
        writer.i64(self.session_id);
        writer.buffer(Some(self.password));
        if let Some(read_only) = self.read_only {
            writer.bool(read_only);
        }
    }
}

/// The header of watch events and of all responses except the connect response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyHeader {
    /// The request's xid, or a reserved one from [`super::xid`].
    pub xid: i32,
    /// In a response, the latest zxid of the tree, or -1 if it is not reported.
    pub zxid: i64,
    /// If this is not OK, the response has no body.
    pub error: ErrorCode,
}

impl ReplyHeader {
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        Ok(ReplyHeader { xid: reader.i32()?, zxid: reader.i64()?, error: ErrorCode(reader.i32()?) })
    }

    pub fn write(self, writer: &mut Writer) {
        writer.i32(self.xid);
        writer.i64(self.zxid);
        writer.i32(self.error.0);
    }
}

/// The body of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply<'a> {
    Empty,
    /// The path returned by `create` and `sync`.
    Path(Cow<'a, str>),
    /// The path and stat of a created node.
    Created(Cow<'a, str>, Stat),
    /// A node's stat.
    Stat(Stat),
    /// A node's data and stat.
    Data(Option<Cow<'a, [u8]>>, Stat),
    /// A node's ACL and stat.
    Acl(Vec<Acl<'a>>, Stat),
    /// Names of children, or paths.
    Names(Vec<Cow<'a, str>>),
    /// Names of children, and the node's stat.
    Children(Vec<Cow<'a, str>>, Stat),
    /// A number of nodes.
    Count(i32),
    /// The client's identities, as pairs of scheme and name.
    Identities(Vec<(Cow<'a, str>, Cow<'a, str>)>),
    /// An error code in the body, as in the response to `addWatch`.
    Error(ErrorCode),
    /// The result of each operation of a `multi` or `multiRead`.
    Multi(Vec<OpResult<'a>>),
    /// A node's kind and its sequence counter.
    Description(NodeKind, i32),
}

/// The result of one operation of a `multi` or `multiRead`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpResult<'a> {
    /// The path of the created node.
    Create(Cow<'a, str>),
    /// The path and stat of the created node.
    Create2(Cow<'a, str>, Stat),
    Delete,
    SetData(Stat),
    /// The version matched.
    Check,
    /// Names of children.
    Children(Vec<Cow<'a, str>>),
    /// Data and stat.
    Data(Option<Cow<'a, [u8]>>, Stat),
    /// The operation failed, or was not applied because another one failed.
    Error(ErrorCode),
}

fn read_names<'a>(reader: &mut Reader<'a>) -> Result<Vec<Cow<'a, str>>, JuteError> {
    reader.list(4, |reader| reader.string().map(Cow::Borrowed))
}

fn write_names(writer: &mut Writer, names: &[Cow<'_, str>]) {
    writer.list(names.iter(), |writer, name| writer.string(name));
}

impl<'a> OpResult<'a> {
    fn read(kind: i32, reader: &mut Reader<'a>) -> Result<Self, JuteError> {
        Ok(match kind {
            OpCode::CREATE => OpResult::Create(reader.string()?.into()),
            OpCode::CREATE2 => OpResult::Create2(reader.string()?.into(), Stat::read(reader)?),
            OpCode::DELETE => OpResult::Delete,
            OpCode::SET_DATA => OpResult::SetData(Stat::read(reader)?),
            OpCode::CHECK => OpResult::Check,
            OpCode::GET_CHILDREN => OpResult::Children(read_names(reader)?),
            OpCode::GET_DATA => OpResult::Data(reader.buffer()?.map(Cow::Borrowed), Stat::read(reader)?),
            OpCode::ERROR => OpResult::Error(ErrorCode(reader.i32()?)),
            other => return Err(JuteError::Kind(other)),
        })
    }

    fn write(&self, writer: &mut Writer) {
        let (kind, error) = match self {
            OpResult::Create(_) => (OpCode::CREATE, 0),
            OpResult::Create2(..) => (OpCode::CREATE2, 0),
            OpResult::Delete => (OpCode::DELETE, 0),
            OpResult::SetData(_) => (OpCode::SET_DATA, 0),
            OpResult::Check => (OpCode::CHECK, 0),
            OpResult::Children(_) => (OpCode::GET_CHILDREN, 0),
            OpResult::Data(..) => (OpCode::GET_DATA, 0),
            OpResult::Error(error) => (OpCode::ERROR, error.0),
        };
        write_multi_header(writer, kind, error);
        match self {
            OpResult::Create(path) => writer.string(path),
            OpResult::Create2(path, stat) => {
                writer.string(path);
                stat.write(writer);
            }
            OpResult::Delete | OpResult::Check => {}
            OpResult::SetData(stat) => stat.write(writer),
            OpResult::Children(names) => write_names(writer, names),
            OpResult::Data(data, stat) => {
                writer.buffer(data.as_deref());
                stat.write(writer);
            }
            OpResult::Error(error) => writer.i32(error.0),
        }
    }
}

impl<'a> Reply<'a> {
    /// Decodes the body of a successful response to a request with the opcode `kind`.
    pub fn read(kind: i32, reader: &mut Reader<'a>) -> Result<Self, JuteError> {
        Ok(match kind {
            OpCode::CREATE | OpCode::SYNC => Reply::Path(reader.string()?.into()),
            OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => {
                Reply::Created(reader.string()?.into(), Stat::read(reader)?)
            }
            OpCode::EXISTS | OpCode::SET_DATA | OpCode::SET_ACL => Reply::Stat(Stat::read(reader)?),
            OpCode::GET_DATA => Reply::Data(reader.buffer()?.map(Cow::Borrowed), Stat::read(reader)?),
            OpCode::GET_ACL => Reply::Acl(Acl::read_list(reader)?, Stat::read(reader)?),
            OpCode::GET_CHILDREN | OpCode::GET_EPHEMERALS => Reply::Names(read_names(reader)?),
            OpCode::GET_CHILDREN2 => Reply::Children(read_names(reader)?, Stat::read(reader)?),
            OpCode::GET_ALL_CHILDREN_NUMBER => Reply::Count(reader.i32()?),
            OpCode::WHO_AM_I => Reply::Identities(
                reader.list(8, |reader| Ok((reader.string()?.into(), reader.string()?.into())))?,
            ),
            OpCode::ADD_WATCH => Reply::Error(ErrorCode(reader.i32()?)),
            OpCode::MULTI | OpCode::MULTI_READ => Reply::Multi(read_multi(reader, OpResult::read)?),
            OpCode::DESCRIBE_NODE => Reply::Description(NodeKind::read(reader)?, reader.i32()?),
            _ => Reply::Empty,
        })
    }

    /// Writes the body.
    pub fn write(&self, writer: &mut Writer) {
        match self {
            Reply::Empty => {}
            Reply::Path(path) => writer.string(path),
            Reply::Created(path, stat) => {
                writer.string(path);
                stat.write(writer);
            }
            Reply::Stat(stat) => stat.write(writer),
            Reply::Data(data, stat) => {
                writer.buffer(data.as_deref());
                stat.write(writer);
            }
            Reply::Acl(acl, stat) => {
                Acl::write_list(acl, writer);
                stat.write(writer);
            }
            Reply::Names(names) => write_names(writer, names),
            Reply::Children(names, stat) => {
                write_names(writer, names);
                stat.write(writer);
            }
            Reply::Count(count) => writer.i32(*count),
            Reply::Identities(identities) => writer.list(identities.iter(), |writer, (scheme, name)| {
                writer.string(scheme);
                writer.string(name);
            }),
            Reply::Error(error) => writer.i32(error.0),
            Reply::Description(kind, creations) => {
                kind.write(writer);
                writer.i32(*creations);
            }
            Reply::Multi(results) => {
                results.iter().for_each(|result| result.write(writer));
                write_multi_end(writer);
            }
        }
    }
}
