//! Moves a connection to the shard that serves most of its traffic, as decided by [`super::affinity`].
//!
//! A connection moves only when no request is in flight and all responses are written to the socket, which
//! preserves response order. Unparsed input moves with it, including a partial frame and its permit. The move
//! is invisible to the client.

use std::cell::{OnceCell, RefCell};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::Duration;

use broker_transport::net::listener::ListenerId;
use broker_transport::net::tls::Tls;
use broker_transport::net::zero_copy::ZeroCopySends;

use super::activity::Activity;
use super::affinity::Affinity;
use super::connection::{ClientSoftware, serve_moved};
use super::frames::FrameReader;
use super::table::Net;
use crate::security::AuthState;

/// The state of a connection in transit to another shard.
pub struct MovedConnection {
    pub(super) socket: OwnedFd,
    pub(super) local: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) listener: ListenerId,
    pub(super) auth_state: RefCell<AuthState>,
    pub(super) is_authenticated: bool,
    pub(super) software: OnceCell<ClientSoftware>,
    pub(super) fetch_session: i32,
    pub(super) busy_time: Option<Duration>,
    pub(super) alive: OnceCell<tokio::sync::watch::Sender<()>>,
    pub(super) activity: Activity,
    pub(super) affinity: Affinity,
    pub(super) reader: FrameReader,
    pub(super) last_frame_was_large: bool,
    pub(super) zero_copy: ZeroCopySends,
    pub(super) tls: Option<Box<Tls>>,
}

impl MovedConnection {
    /// The id of the client's fetch session, which must move with the connection, or 0.
    pub fn fetch_session(&self) -> i32 {
        self.fetch_session
    }

    /// Resumes the connection on the shard that owns `net`.
    pub fn resume(self, net: &Rc<Net>) {
        broker_runtime::spawn(serve_moved(net.clone(), self));
    }
}
