//! Why connections end, in words for the log.

use std::fmt;

use crate::net::frames::Garbage;

/// Why a connection is closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloseReason {
    /// The client has closed.
    EndOfStream,
    /// The socket failed.
    Failed(std::io::ErrorKind),
    /// What came in is no request.
    Garbage(Garbage),
    /// A handler asked for it.
    Refused(String),
    /// The client's certificate is not accepted; [`Services`](crate::net::Services) have been told.
    NotLetIn(String),
    /// Idle for longer than `connections.max.idle.ms`.
    Idle,
    /// Stuck inside a request, or not taking answers.
    Stalled,
    /// The broker stops; requests in progress are finished first.
    Stopping,
    /// The broker stops and has waited long enough.
    Abandoned,
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CloseReason::EndOfStream => f.write_str("closed by the client"),
            CloseReason::Failed(kind) => write!(f, "socket error: {kind}"),
            CloseReason::Garbage(garbage) => garbage.fmt(f),
            CloseReason::Refused(why) | CloseReason::NotLetIn(why) => f.write_str(why),
            CloseReason::Idle => f.write_str("idle for longer than connections.max.idle.ms"),
            CloseReason::Stalled => {
                f.write_str("request or response stalled for longer than connection_stall_timeout_ms")
            }
            CloseReason::Stopping => f.write_str("the broker is shutting down"),
            CloseReason::Abandoned => {
                f.write_str("the broker is shutting down and the shutdown timeout expired")
            }
        }
    }
}
