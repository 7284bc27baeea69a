//! ZooKeeper's clients: hosts the tree of znodes ([`coord::znode`]), and serves who connects to `zookeeper_listen`.
//!
//! - [`listener`]: sockets, and who is let in; [`connection`]: one client's frames, or a four-letter word;
//! - [`front`]: what a connection is on the shard that has it: answers on their way out; [`buffers`]: the memory of all of them;
//! - [`locate`]: where the tree is: the shard that has the log of `__znodes`, on the node that leads it;
//! - [`home`]: the same on that shard: requests in, answers and events out when they are safe;
//! - [`inner`]: what operators ask through the console;
//! - [`relay`]: clients of this node whose tree is on another one;
//! - [`commands`]: what Kafka's tools change through znodes;
//! - [`words`]: what four-letter words say of this server; [`metrics`]: what is counted;
//! - [`config`], [`host`]: settings; what a shard is to all of this.
//!
//! Until the first client connects there is neither a topic nor a timer.

pub mod buffers;
pub mod commands;
pub mod config;
pub mod connection;
pub mod front;
pub mod home;
pub mod host;
pub mod inner;
pub mod listener;
pub mod locate;
pub mod metrics;
pub mod relay;
pub mod words;

use std::cell::RefCell;
use std::rc::Rc;

use coord::znode::{ZnodeCoordinator, ZnodeSettings};

use crate::coordinators::hosted::Coordinators;
use crate::net::listener::{Accepting, HeldPort};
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
    /// Links to nodes that have the tree.
    pub relays: relay::Relays,
    settings: Rc<ZnodeSettings>,
    sockets: RefCell<(Vec<Accepting>, Option<HeldPort>)>,
}

impl<H: Host> Znodes<H> {
    /// Nobody is connected yet.
    pub fn new(settings: ZnodeSettings) -> Self {
        Znodes {
            coordinators: Coordinators::default(),
            home: Home::default(),
            fronts: Fronts::default(),
            relays: relay::Relays::default(),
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
