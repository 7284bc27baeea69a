//! Hosts the znode tree ([`coord::znode`]).
//!
//! - `host`: what that needs from a shard;
//! - `home`: the tree on the shard that has its log; responses and events leave once their records are committed;
//! - `front`: the outgoing side of client connections; `buffers`: their memory;
//! - `metrics`: what is counted.
//!
//! Until the first client connects there is neither a topic nor a timer.

pub(crate) mod buffers;
pub mod front;
pub mod home;
pub(crate) mod host;
mod metrics;

pub use buffers::Buffers;
pub use host::ZnodeHost;

use std::cell::RefCell;
use std::rc::Rc;

use broker_transport::net::listener::{Accepting, HeldPort};
use coord::znode::{ZnodeCoordinator, ZnodeSettings};

use crate::coordinators::hosted::Coordinators;
use crate::replication::Host;
use front::Fronts;
use home::Home;

/// What one shard has of it.
pub struct Znodes<H: Host> {
    /// The tree, if this shard has it.
    pub coordinators: Coordinators<H, ZnodeCoordinator>,
    /// Who is connected to the tree.
    pub home: Home,
    /// Clients whose connections this shard has.
    pub fronts: Fronts,
    /// The settings of the tree.
    pub settings: Rc<ZnodeSettings>,
    sockets: RefCell<(Vec<Accepting>, Option<HeldPort>)>,
}

impl<H: Host> Znodes<H> {
    /// Nobody is connected yet.
    pub fn new(settings: ZnodeSettings) -> Self {
        Znodes {
            coordinators: Coordinators::default(),
            home: Home::default(),
            fronts: Fronts::default(),
            settings: Rc::new(settings),
            sockets: RefCell::default(),
        }
    }

    /// A socket is listened on, until [`Znodes::stop_listening`].
    pub fn listening(&self, socket: Accepting) {
        self.sockets.borrow_mut().0.push(socket);
    }

    /// Keeps a port from others as long as the process runs.
    pub fn hold(&self, port: HeldPort) {
        self.sockets.borrow_mut().1 = Some(port);
    }

    /// Lets nobody in any more.
    pub fn stop_listening(&self) {
        self.sockets.borrow().0.iter().for_each(Accepting::stop);
    }

    /// A tree without nodes. Passwords of its sessions are made with the secret if it is the first.
    pub fn new_coordinator(&self, secret: [u8; 32]) -> ZnodeCoordinator {
        ZnodeCoordinator::new(Rc::clone(&self.settings), secret)
    }
}
