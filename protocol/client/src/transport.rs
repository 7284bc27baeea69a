//! The traits through which an application supplies the client with connections and a clock.

use std::time::Duration;

use bytes::Bytes;
use protocol::wire::Few;

use crate::{ClientError, Versions};

/// The destination of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// Any broker.
    AnyBroker,
    /// Any node that has the cluster metadata and forwards changes to the active controller. Every broker
    /// does.
    Controller,
    /// The broker with this id.
    Broker(i32),
}

/// A stream that needs neither version negotiation nor authentication. See [`Transport::route`].
pub struct Route<S> {
    pub stream: S,
    /// Names the peer in errors, in place of an address.
    pub peer: String,
    /// The request versions to use.
    pub versions: Versions,
}

/// Opens streams to brokers and provides the clock.
#[allow(async_fn_in_trait, reason = "the futures need not be Send")]
pub trait Transport {
    /// An open stream.
    type Stream: Stream;

    /// Connects to `host:port`, including any TLS handshake.
    async fn connect(&self, address: &str, timeout: Duration) -> Result<Self::Stream, ClientError>;

    /// Lets a transport that reaches nodes by id do the routing. By default the client routes, using the
    /// bootstrap addresses and Metadata requests. Streams returned here are not pooled.
    async fn route(&self, _target: Target) -> Result<Option<Route<Self::Stream>>, ClientError> {
        Ok(None)
    }

    /// The cluster that every new connection must lead to, if any. Verifying it takes one request.
    fn cluster_id(&self) -> Option<&str> {
        None
    }

    /// Monotonic time since an arbitrary origin.
    fn now(&self) -> Duration;

    /// Waits for `duration`.
    async fn sleep(&self, duration: Duration);
}

/// Carries frames to and from one broker. The client drops a stream after an error or a canceled call.
#[allow(async_fn_in_trait, reason = "the futures need not be Send")]
pub trait Stream {
    /// Sends a request frame, which includes its length prefix.
    async fn send(&mut self, frame: Few<Bytes>) -> Result<(), ClientError>;

    /// Receives the next response frame and returns it without its length prefix.
    async fn receive(&mut self, timeout: Duration) -> Result<Bytes, ClientError>;

    /// Receives the throttle time of each response. A stream without a socket that the broker can mute must
    /// enforce it itself.
    fn throttled(&mut self, _time_ms: i32) {}
}
