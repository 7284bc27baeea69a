//! Types shared by ZooKeeper requests and responses.

use std::borrow::Cow;

use super::jute::{JuteError, Reader, Writer};

/// A ZooKeeper error code (`KeeperException.Code`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ErrorCode(pub i32);

impl ErrorCode {
    pub const OK: ErrorCode = ErrorCode(0);
    /// In a `multi`: the operation was not applied because an earlier one failed.
    pub const RUNTIME_INCONSISTENCY: ErrorCode = ErrorCode(-2);
    /// A request or response cannot be decoded.
    pub const MARSHALLING_ERROR: ErrorCode = ErrorCode(-5);
    /// The server does not support the operation.
    pub const UNIMPLEMENTED: ErrorCode = ErrorCode(-6);
    /// The request has invalid arguments.
    pub const BAD_ARGUMENTS: ErrorCode = ErrorCode(-8);
    /// `reconfig` is disabled.
    pub const RECONFIG_DISABLED: ErrorCode = ErrorCode(-123);
    /// There is no such node.
    pub const NO_NODE: ErrorCode = ErrorCode(-101);
    /// The client is not authorized.
    pub const NO_AUTH: ErrorCode = ErrorCode(-102);
    /// The node's version differs from the expected one.
    pub const BAD_VERSION: ErrorCode = ErrorCode(-103);
    /// An ephemeral node cannot have children.
    pub const NO_CHILDREN_FOR_EPHEMERALS: ErrorCode = ErrorCode(-108);
    /// The node already exists.
    pub const NODE_EXISTS: ErrorCode = ErrorCode(-110);
    /// The node has children.
    pub const NOT_EMPTY: ErrorCode = ErrorCode(-111);
    /// The session has expired.
    pub const SESSION_EXPIRED: ErrorCode = ErrorCode(-112);
    /// An ACL is empty, or has an entry with an invalid identity.
    pub const INVALID_ACL: ErrorCode = ErrorCode(-114);
    /// The credentials are invalid, or their scheme is unknown.
    pub const AUTH_FAILED: ErrorCode = ErrorCode(-115);
    /// The server requires SASL authentication.
    pub const SASL_REQUIRED: ErrorCode = ErrorCode(-124);
    /// There is no such watch.
    pub const NO_WATCHER: ErrorCode = ErrorCode(-121);
    /// The operation would exceed a quota.
    pub const QUOTA_EXCEEDED: ErrorCode = ErrorCode(-125);

    /// The name that ZooKeeper's documentation and logs use.
    pub fn name(self) -> &'static str {
        match self {
            Self::OK => "OK",
            Self::RUNTIME_INCONSISTENCY => "RuntimeInconsistency",
            Self::MARSHALLING_ERROR => "MarshallingError",
            Self::UNIMPLEMENTED => "Unimplemented",
            Self::BAD_ARGUMENTS => "BadArguments",
            Self::RECONFIG_DISABLED => "ReconfigDisabled",
            Self::NO_NODE => "NoNode",
            Self::NO_AUTH => "NoAuth",
            Self::BAD_VERSION => "BadVersion",
            Self::NO_CHILDREN_FOR_EPHEMERALS => "NoChildrenForEphemerals",
            Self::NODE_EXISTS => "NodeExists",
            Self::NOT_EMPTY => "NotEmpty",
            Self::SESSION_EXPIRED => "SessionExpired",
            Self::INVALID_ACL => "InvalidACL",
            Self::AUTH_FAILED => "AuthFailed",
            Self::SASL_REQUIRED => "SessionClosedRequireSaslAuth",
            Self::NO_WATCHER => "NoWatcher",
            Self::QUOTA_EXCEEDED => "QuotaExceeded",
            _ => "unknown error",
        }
    }
}

/// The metadata of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stat {
    /// The zxid that created the node.
    pub czxid: i64,
    /// The zxid of the last change to its data.
    pub mzxid: i64,
    /// The creation time, in ms since the epoch.
    pub ctime: i64,
    /// The time of the last change to its data, in ms since the epoch.
    pub mtime: i64,
    /// The number of changes to its data.
    pub version: i32,
    /// The number of changes to its children.
    pub cversion: i32,
    /// The number of changes to its ACL.
    pub aversion: i32,
    /// The id of the session that owns an ephemeral node; otherwise 0.
    pub ephemeral_owner: i64,
    /// The size of its data in bytes.
    pub data_length: i32,
    pub num_children: i32,
    /// The zxid of the last change to its children.
    pub pzxid: i64,
}

impl Stat {
    /// The encoded size.
    pub const BYTES: usize = 68;

    pub fn read(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        Ok(Stat {
            czxid: reader.i64()?,
            mzxid: reader.i64()?,
            ctime: reader.i64()?,
            mtime: reader.i64()?,
            version: reader.i32()?,
            cversion: reader.i32()?,
            aversion: reader.i32()?,
            ephemeral_owner: reader.i64()?,
            data_length: reader.i32()?,
            num_children: reader.i32()?,
            pzxid: reader.i64()?,
        })
    }

    pub fn write(&self, writer: &mut Writer) {
        writer.i64(self.czxid);
        writer.i64(self.mzxid);
        writer.i64(self.ctime);
        writer.i64(self.mtime);
        writer.i32(self.version);
        writer.i32(self.cversion);
        writer.i32(self.aversion);
        writer.i64(self.ephemeral_owner);
        writer.i32(self.data_length);
        writer.i32(self.num_children);
        writer.i64(self.pzxid);
    }
}

/// The permission bits of a node's [`Acl`].
pub mod permission {
    /// Read its data, list its children.
    pub const READ: i32 = 1;
    /// Change its data.
    pub const WRITE: i32 = 2;
    /// Create children.
    pub const CREATE: i32 = 4;
    /// Delete children.
    pub const DELETE: i32 = 8;
    /// Change its ACL.
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;
}

/// An entry of an access control list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl<'a> {
    /// A bit set of [`permission`] values.
    pub permissions: i32,
    /// The scheme that interprets `id`: `world`, `auth`, `digest`, `ip`, `sasl` or `x509`.
    pub scheme: Cow<'a, str>,
    /// The identity that is granted the permissions.
    pub id: Cow<'a, str>,
}

impl<'a> Acl<'a> {
    /// The minimum encoded size.
    const BYTES_MIN: usize = 12;

    /// Grants all permissions to everyone.
    pub const OPEN: Acl<'static> =
        Acl { permissions: permission::ALL, scheme: Cow::Borrowed("world"), id: Cow::Borrowed("anyone") };

    pub fn read_list(reader: &mut Reader<'a>) -> Result<Vec<Self>, JuteError> {
        reader.list(Self::BYTES_MIN, |reader| {
            Ok(Acl {
                permissions: reader.i32()?,
                scheme: reader.string()?.into(),
                id: reader.string()?.into(),
            })
        })
    }

    pub fn write_list(list: &[Self], writer: &mut Writer) {
        writer.list(list.iter(), |writer, entry| {
            writer.i32(entry.permissions);
            writer.string(&entry.scheme);
            writer.string(&entry.id);
        });
    }

    /// Copies the fields that borrow from the request.
    pub fn into_owned(self) -> Acl<'static> {
        Acl {
            permissions: self.permissions,
            scheme: Cow::Owned(self.scheme.into_owned()),
            id: Cow::Owned(self.id.into_owned()),
        }
    }
}

/// The type of node to create. The server appends a sequence number to the name of a sequential node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateMode {
    /// Exists until it is explicitly deleted.
    Persistent { is_sequential: bool },
    /// Deleted when its session ends.
    Ephemeral { is_sequential: bool },
    /// Deleted some time after its last child is deleted.
    Container,
    /// Deleted when it has no children and has not been modified within its TTL.
    TimeToLive { is_sequential: bool },
}

impl CreateMode {
    /// Decodes the flags of a create request.
    pub fn from_flags(flags: i32) -> Option<Self> {
        Some(match flags {
            0 => CreateMode::Persistent { is_sequential: false },
            1 => CreateMode::Ephemeral { is_sequential: false },
            2 => CreateMode::Persistent { is_sequential: true },
            3 => CreateMode::Ephemeral { is_sequential: true },
            4 => CreateMode::Container,
            5 => CreateMode::TimeToLive { is_sequential: false },
            6 => CreateMode::TimeToLive { is_sequential: true },
            _ => return None,
        })
    }

    /// The flags for a request.
    pub fn flags(self) -> i32 {
        match self {
            CreateMode::Persistent { is_sequential } => 2 * i32::from(is_sequential),
            CreateMode::Ephemeral { is_sequential } => 1 + 2 * i32::from(is_sequential),
            CreateMode::Container => 4,
            CreateMode::TimeToLive { is_sequential } => 5 + i32::from(is_sequential),
        }
    }

    /// Whether the server appends a sequence number to the name.
    pub fn is_sequential(self) -> bool {
        match self {
            CreateMode::Container => false,
            CreateMode::Persistent { is_sequential }
            | CreateMode::Ephemeral { is_sequential }
            | CreateMode::TimeToLive { is_sequential } => is_sequential,
        }
    }
}

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i32)]
pub enum EventKind {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

/// A watch event.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Event<'a> {
    pub kind: EventKind,
    pub path: Cow<'a, str>,
}

impl<'a> Event<'a> {
    /// The connection state in every event: SyncConnected.
    const STATE: i32 = 3;

    /// Decodes the body of an event. An unknown event type is an error.
    pub fn read(reader: &mut Reader<'a>) -> Result<Self, JuteError> {
        let kind = match reader.i32()? {
            1 => EventKind::Created,
            2 => EventKind::Deleted,
            3 => EventKind::DataChanged,
            4 => EventKind::ChildrenChanged,
            other => return Err(JuteError::Kind(other)),
        };
        reader.i32()?;
        Ok(Event { kind, path: reader.string()?.into() })
    }

    /// Writes the body of an event.
    pub fn write(&self, writer: &mut Writer) {
        writer.i32(self.kind as i32);
        writer.i32(Self::STATE);
        writer.string(&self.path);
    }
}

/// The mode of an `addWatch` request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
pub enum WatchMode {
    /// Watches the node and its list of children until the watch is removed.
    Persistent = 0,
    /// Watches the node and all its descendants until the watch is removed.
    PersistentRecursive = 1,
}

impl WatchMode {
    /// Decodes the wire value.
    pub fn from_number(number: i32) -> Option<Self> {
        [WatchMode::Persistent, WatchMode::PersistentRecursive]
            .into_iter()
            .find(|mode| *mode as i32 == number)
    }
}

/// The type of watches to check or remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
pub enum WatcherKind {
    /// Watches set by `getChildren`.
    Children = 1,
    /// Watches set by `getData` and `exists`.
    Data = 2,
    Any = 3,
    /// Non-recursive watches set by `addWatch`.
    Persistent = 4,
    /// Recursive watches set by `addWatch`.
    PersistentRecursive = 5,
}

impl WatcherKind {
    /// Decodes the wire value.
    pub fn from_number(number: i32) -> Option<Self> {
        use WatcherKind::{Any, Children, Data, Persistent, PersistentRecursive};
        [Children, Data, Any, Persistent, PersistentRecursive].into_iter().find(|kind| *kind as i32 == number)
    }
}
