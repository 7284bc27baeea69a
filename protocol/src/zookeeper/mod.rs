//! Codecs for ZooKeeper's client protocol (port 2181), without I/O.
//!
//! - [`jute`]: the primitive types, with every length checked against the remaining bytes;
//! - [`types`]: types shared by requests and responses: [`Stat`], [`Acl`], [`Event`], [`ErrorCode`], create
//!   modes;
//! - [`request`]: the connect request, the request header, and request bodies;
//! - [`reply`]: the corresponding responses;
//! - [`copy`]: two extension requests for copying nodes with all their metadata;
//! - [`words`]: the four-letter words that operators send instead of a connect request.
//!
//! Everything except a four-letter word has a four-byte, big-endian length prefix. Both directions are
//! implemented, for the server and for `brokerctl`.

pub mod copy;
pub mod jute;
pub mod reply;
pub mod request;
pub mod types;
pub mod words;

pub use copy::{NodeCopy, NodeKind};
pub use jute::{JuteError, Reader, Writer};
pub use reply::{ConnectResponse, OpResult, Reply, ReplyHeader};
pub use request::{ConnectRequest, Op, OpCode, Request, RequestHeader};
pub use types::{Acl, CreateMode, ErrorCode, Event, EventKind, Stat, WatchMode, WatcherKind, permission};
pub use words::Word;

/// The size of a frame's length prefix.
pub const LENGTH_BYTES: usize = 4;

/// Reserved xids, for messages that do not correspond to an application request.
pub mod xid {
    /// A watch event.
    pub const EVENT: i32 = -1;
    pub const PING: i32 = -2;
    /// An authentication request.
    pub const AUTH: i32 = -4;
    /// A ping that a broker sends on behalf of its client, and that gets no response. ZooKeeper has no such
    /// xid.
    pub const KEEP_ALIVE: i32 = -0x4b41;
    /// A request that restores watches after a reconnect.
    pub const SET_WATCHES: i32 = -8;
}
