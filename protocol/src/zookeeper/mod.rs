//! ZooKeeper's client protocol: what goes over port 2181, without I/O.
//!
//! - [`jute`]: the primitive types, each length checked against the bytes that are left;
//! - [`types`]: what requests and answers have in common: [`Stat`], [`Acl`], [`Event`], [`ErrorCode`], ways to create a node;
//! - [`request`]: the connect request, the header, and all kinds of requests;
//! - [`reply`]: the same for answers;
//! - [`copy`]: two requests of this project, for copying nodes with all their metadata;
//! - [`words`]: the four-letter words that operators send instead of a connect request.
//!
//! A length stands in front of everything but the words: four bytes, big-endian. Both directions are here, for the server and for `brokerctl`.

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

/// Bytes of the length in front of each frame.
pub const LENGTH_BYTES: usize = 4;

/// Numbers of requests and answers that belong to no request of the application.
pub mod xid {
    /// An event.
    pub const EVENT: i32 = -1;
    /// A ping.
    pub const PING: i32 = -2;
    /// Credentials.
    pub const AUTH: i32 = -4;
    /// Of a ping that a broker sends for its client, and that gets no response. ZooKeeper has no such xid.
    pub const KEEP_ALIVE: i32 = -0x4b41;
    /// Watches that a client had on its former connection.
    pub const SET_WATCHES: i32 = -8;
}
