//! What requests and answers have in common.

use std::borrow::Cow;

use super::jute::{JuteError, Reader, Writer};

/// What a client is told when something fails (`KeeperException.Code`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ErrorCode(pub i32);

impl ErrorCode {
    /// All is well.
    pub const OK: ErrorCode = ErrorCode(0);
    /// In a transaction: the operation was all right, but one before it was not.
    pub const RUNTIME_INCONSISTENCY: ErrorCode = ErrorCode(-2);
    /// The request cannot be read.
    pub const MARSHALLING_ERROR: ErrorCode = ErrorCode(-5);
    /// The server does not do this.
    pub const UNIMPLEMENTED: ErrorCode = ErrorCode(-6);
    /// The request makes no sense.
    pub const BAD_ARGUMENTS: ErrorCode = ErrorCode(-8);
    /// `reconfig` is not possible.
    pub const RECONFIG_DISABLED: ErrorCode = ErrorCode(-123);
    /// There is no such node.
    pub const NO_NODE: ErrorCode = ErrorCode(-101);
    /// The client may not do this.
    pub const NO_AUTH: ErrorCode = ErrorCode(-102);
    /// The node has another version than the request says.
    pub const BAD_VERSION: ErrorCode = ErrorCode(-103);
    /// An ephemeral node has no children.
    pub const NO_CHILDREN_FOR_EPHEMERALS: ErrorCode = ErrorCode(-108);
    /// There is such a node already.
    pub const NODE_EXISTS: ErrorCode = ErrorCode(-110);
    /// The node has children.
    pub const NOT_EMPTY: ErrorCode = ErrorCode(-111);
    /// The session is over.
    pub const SESSION_EXPIRED: ErrorCode = ErrorCode(-112);
    /// An ACL is empty, or has an entry that means nobody.
    pub const INVALID_ACL: ErrorCode = ErrorCode(-114);
    /// The credentials are wrong, or of an unknown kind.
    pub const AUTH_FAILED: ErrorCode = ErrorCode(-115);
    /// The server requires SASL authentication.
    pub const SASL_REQUIRED: ErrorCode = ErrorCode(-124);
    /// There is no such watch.
    pub const NO_WATCHER: ErrorCode = ErrorCode(-121);
    /// A quota does not allow it.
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

/// What the server tells of a node beside its data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stat {
    /// The zxid that created the node.
    pub czxid: i64,
    /// The zxid that changed its data last.
    pub mzxid: i64,
    /// When it was created, ms since 1970.
    pub ctime: i64,
    /// When its data were changed last, ms since 1970.
    pub mtime: i64,
    /// How often its data were changed.
    pub version: i32,
    /// How often its children were changed.
    pub cversion: i32,
    /// How often its ACL was changed.
    pub aversion: i32,
    /// The session that it ends with; 0 if there is none.
    pub ephemeral_owner: i64,
    /// Bytes of its data.
    pub data_length: i32,
    /// How many children it has.
    pub num_children: i32,
    /// The zxid that changed its children last.
    pub pzxid: i64,
}

impl Stat {
    /// Bytes that it takes.
    pub const BYTES: usize = 68;

    /// Reads it.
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

    /// Writes it.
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

/// What one may do with a node, as bits of an [`Acl`].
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
    /// All of it.
    pub const ALL: i32 = 31;
}

/// An entry of an access control list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl<'a> {
    /// What is allowed: bits of [`permission`].
    pub permissions: i32,
    /// How `id` is to be read: `world`, `auth`, `digest`, `ip`.
    pub scheme: Cow<'a, str>,
    /// Who is meant.
    pub id: Cow<'a, str>,
}

impl<'a> Acl<'a> {
    /// Bytes that it takes at least.
    const BYTES_MIN: usize = 12;

    /// Everybody may do everything.
    pub const OPEN: Acl<'static> =
        Acl { permissions: permission::ALL, scheme: Cow::Borrowed("world"), id: Cow::Borrowed("anyone") };

    /// Reads a list of them.
    pub fn read_list(reader: &mut Reader<'a>) -> Result<Vec<Self>, JuteError> {
        reader.list(Self::BYTES_MIN, |reader| {
            Ok(Acl {
                permissions: reader.i32()?,
                scheme: reader.string()?.into(),
                id: reader.string()?.into(),
            })
        })
    }

    /// Writes a list of them.
    pub fn write_list(list: &[Self], writer: &mut Writer) {
        writer.list(list.iter(), |writer, entry| {
            writer.i32(entry.permissions);
            writer.string(&entry.scheme);
            writer.string(&entry.id);
        });
    }

    /// The same, without a hold on the request that it came with.
    pub fn into_owned(self) -> Acl<'static> {
        Acl {
            permissions: self.permissions,
            scheme: Cow::Owned(self.scheme.into_owned()),
            id: Cow::Owned(self.id.into_owned()),
        }
    }
}

/// What kind of node is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateMode {
    /// It stays.
    Persistent {
        /// Its name gets a number.
        is_sequential: bool,
    },
    /// It ends with its session.
    Ephemeral {
        /// Its name gets a number.
        is_sequential: bool,
    },
    /// It is removed some time after its last child.
    Container,
    /// It is removed when it was not changed for so long and has no children.
    TimeToLive {
        /// Its name gets a number.
        is_sequential: bool,
    },
}

impl CreateMode {
    /// What the flags of a request say.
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

    /// Whether the name gets a number.
    pub fn is_sequential(self) -> bool {
        match self {
            CreateMode::Container => false,
            CreateMode::Persistent { is_sequential }
            | CreateMode::Ephemeral { is_sequential }
            | CreateMode::TimeToLive { is_sequential } => is_sequential,
        }
    }
}

/// What has happened to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i32)]
pub enum EventKind {
    /// It exists now.
    Created = 1,
    /// It is gone.
    Deleted = 2,
    /// It has other data.
    DataChanged = 3,
    /// It has other children.
    ChildrenChanged = 4,
}

/// What a watch tells its client.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Event<'a> {
    /// What has happened.
    pub kind: EventKind,
    /// To which node.
    pub path: Cow<'a, str>,
}

impl<'a> Event<'a> {
    /// The state of the connection that events name: SyncConnected.
    const STATE: i32 = 3;

    /// Reads the body of an event; a kind that is not known is an error.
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

/// How a watch of `addWatch` lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
pub enum WatchMode {
    /// On the node and its list of children, until it is removed.
    Persistent = 0,
    /// On the node and everything below it, until it is removed.
    PersistentRecursive = 1,
}

impl WatchMode {
    /// What the number in a request means.
    pub fn from_number(number: i32) -> Option<Self> {
        [WatchMode::Persistent, WatchMode::PersistentRecursive]
            .into_iter()
            .find(|mode| *mode as i32 == number)
    }
}

/// Which watches are looked for, or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
pub enum WatcherKind {
    /// Those of `getChildren`.
    Children = 1,
    /// Those of `getData` and `exists`.
    Data = 2,
    /// All.
    Any = 3,
    /// Those of `addWatch` on one node.
    Persistent = 4,
    /// Those of `addWatch` on a node and everything below it.
    PersistentRecursive = 5,
}

impl WatcherKind {
    /// What the number in a request means.
    pub fn from_number(number: i32) -> Option<Self> {
        use WatcherKind::{Any, Children, Data, Persistent, PersistentRecursive};
        [Children, Data, Any, Persistent, PersistentRecursive].into_iter().find(|kind| *kind as i32 == number)
    }
}
