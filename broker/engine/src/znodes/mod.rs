//! Hosts the znode tree ([`coord::znode`]).
//!
//! - `host`: the interface to the shard;
//! - `leader`: runs the tree on the shard that leads its log; sends responses and events once their records
//!   are committed;
//! - `connection`: the outgoing side of client connections; `buffers`: their memory limit;
//! - `metrics`: connection and tree metrics.
//!
//! Until the first client connects there is neither a topic nor a timer.

pub(crate) mod buffers;
pub mod connection;
pub(crate) mod host;
pub mod leader;
mod metrics;

pub use buffers::Buffers;
pub use host::ZnodeHost;

use std::cell::RefCell;
use std::rc::Rc;

use broker_transport::net::listener::{ListenerHandle, PortReservation};
use coord::znode::{ZnodeCoordinator, ZnodeSettings};

use crate::coordinators::hosted::Coordinators;
use crate::replication::Host;
use connection::ZnodeConnections;
use leader::ZnodeLeader;

/// The ZooKeeper state of one shard.
pub struct Znodes<H: Host> {
    /// The tree's coordinator, if this shard leads its log.
    pub coordinators: Coordinators<H, ZnodeCoordinator>,
    /// The connections attached to this shard's tree, from any shard or node.
    pub leader: ZnodeLeader,
    /// The client connections that this shard owns.
    pub connections: ZnodeConnections,
    pub settings: Rc<ZnodeSettings>,
    sockets: RefCell<(Vec<ListenerHandle>, Option<PortReservation>)>,
}

impl<H: Host> Znodes<H> {
    pub fn new(settings: ZnodeSettings) -> Self {
        Znodes {
            coordinators: Coordinators::default(),
            leader: ZnodeLeader::default(),
            connections: ZnodeConnections::default(),
            settings: Rc::new(settings),
            sockets: RefCell::default(),
        }
    }

    /// Registers a listening socket for [`Znodes::stop_listening`].
    pub fn add_listener(&self, socket: ListenerHandle) {
        self.sockets.borrow_mut().0.push(socket);
    }

    /// Reserves a port for the lifetime of the process.
    pub fn reserve_port(&self, port: PortReservation) {
        self.sockets.borrow_mut().1 = Some(port);
    }

    /// Stops accepting connections.
    pub fn stop_listening(&self) {
        self.sockets.borrow().0.iter().for_each(ListenerHandle::stop);
    }

    /// Creates an empty tree. Session passwords are derived from `secret`, unless the log already contains a
    /// secret.
    pub fn new_coordinator(&self, secret: [u8; 32]) -> ZnodeCoordinator {
        ZnodeCoordinator::new(Rc::clone(&self.settings), secret)
    }
}
