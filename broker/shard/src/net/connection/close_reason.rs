//! The reasons for closing a connection, and their log messages.

use std::fmt;

use crate::net::frames::FramingError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloseReason {
    /// The client closed the connection.
    EndOfStream,
    SocketError(std::io::ErrorKind),
    /// The input is not a valid request frame.
    InvalidFrame(FramingError),
    /// A handler rejected a request, or TLS failed.
    Rejected(String),
    /// The client's certificate was rejected, which has already been reported to
    /// [`Services`](crate::net::Services).
    CertificateRejected(String),
    /// Idle for longer than `connections.max.idle.ms`.
    Idle,
    /// The client stopped in the middle of a request, or does not read its responses.
    Stalled,
    /// The broker is shutting down. Requests in flight complete first.
    Stopping,
    /// The shutdown timeout has expired.
    ShutdownTimeout,
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CloseReason::EndOfStream => f.write_str("closed by the client"),
            CloseReason::SocketError(kind) => write!(f, "socket error: {kind}"),
            CloseReason::InvalidFrame(error) => error.fmt(f),
            CloseReason::Rejected(reason) | CloseReason::CertificateRejected(reason) => f.write_str(reason),
            CloseReason::Idle => f.write_str("idle for longer than connections.max.idle.ms"),
            CloseReason::Stalled => {
                f.write_str("request or response stalled for longer than connection_stall_timeout_ms")
            }
            CloseReason::Stopping => f.write_str("the broker is shutting down"),
            CloseReason::ShutdownTimeout => {
                f.write_str("the broker is shutting down and the shutdown timeout expired")
            }
        }
    }
}
