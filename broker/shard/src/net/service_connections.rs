//! The process's connections to the schema registry, the HTTP proxy and the ZooKeeper port, for
//! DescribeConnections.
//!
//! Requests record nothing here: the kernel's counters are read when a connection is listed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use broker_transport::net::socket;
use coord::security::Principal;
use rustls::CipherSuite;

use super::activity::Activity;

static OPEN: Mutex<BTreeMap<RawFd, Arc<ServiceConnection>>> = Mutex::new(BTreeMap::new());

fn open() -> MutexGuard<'static, BTreeMap<RawFd, Arc<ServiceConnection>>> {
    OPEN.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub struct ServiceConnection {
    /// Listed as both the listener and the client id.
    pub service: &'static str,
    pub peer: SocketAddr,
    /// The first principal that has authenticated.
    pub principal: OnceLock<Principal>,
    tls_cipher: Option<CipherSuite>,
    accepted_at: Instant,
}

/// Lists a connection until it is dropped, which must happen before the socket is closed.
#[derive(Debug)]
pub struct Registration {
    socket: RawFd,
    pub connection: Arc<ServiceConnection>,
}

impl Registration {
    pub fn new(
        service: &'static str,
        socket: RawFd,
        peer: SocketAddr,
        tls_cipher: Option<CipherSuite>,
    ) -> Self {
        let (principal, accepted_at) = (OnceLock::new(), Instant::now());
        let connection = Arc::new(ServiceConnection { service, peer, principal, tls_cipher, accepted_at });
        open().insert(socket, Arc::clone(&connection));
        Registration { socket, connection }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        open().remove(&self.socket);
    }
}

/// The sockets of all connections.
pub fn sockets() -> Vec<RawFd> {
    open().keys().copied().collect()
}

/// The connection of `socket` and its activity; `None` if it has been closed.
pub fn inspect(socket: RawFd, now: Instant) -> Option<(Arc<ServiceConnection>, Activity)> {
    // The lock keeps the socket open.
    let open = open();
    let (connection, traffic) = (open.get(&socket)?, socket::traffic(socket));
    let mut activity = Activity::new(connection.accepted_at);
    activity.last_request_at = now.checked_sub(Duration::from_millis(traffic.idle_ms.into())).unwrap_or(now);
    (activity.received_bytes, activity.sent_bytes) = (traffic.received_bytes, traffic.sent_bytes);
    (activity.tls_cipher, activity.client_id) = (connection.tls_cipher, connection.service.into());
    Some((Arc::clone(connection), activity))
}
