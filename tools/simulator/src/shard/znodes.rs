//! The shard as the host of the znode tree. Clients connect to the tree's leader, so nothing is relayed.

use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use broker_engine::coordinators::hosted::{Coordinators, Partition};
use broker_engine::coordinators::{CoordinatorHost, LoadReport};
use broker_engine::znodes::home::{self, Incoming};
use broker_engine::znodes::{ZnodeHost, Znodes};
use coord::coordinator::Now;
use coord::planted::Planted;
use coord::znode::words::{Addressee, Facts};
use coord::znode::{Asked, ConnectionId, Delivery, Output, ZnodeCoordinator, ZnodeRecord, ZnodeSettings};

use super::host::Shard;
use crate::message::{Address, Response, ZnodeTraffic};
use crate::settings;

/// The number of low bits of a connection id that hold the client's connection number. The high bits hold the
/// client's index.
const NUMBER_BITS: u32 = 32;

pub(super) fn znode_settings(planted: Planted) -> ZnodeSettings {
    ZnodeSettings {
        tick_ms: settings::ZOOKEEPER_TICK_MS,
        shows_kafka: false,
        planted,
        ..ZnodeSettings::default()
    }
}

impl Shard {
    /// Passes the traffic of a ZooKeeper client to the tree.
    pub fn take_znode_traffic(self: &Rc<Self>, client: usize, number: u64, traffic: ZnodeTraffic) {
        let connection = ConnectionId((client as u64) << NUMBER_BITS | number);
        let take = |incoming| home::take(self, connection, incoming);
        match traffic {
            ZnodeTraffic::First(frames) => {
                take(Incoming::Connected(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), None));
                take(Incoming::Frames(frames));
            }
            ZnodeTraffic::More(frames) => take(Incoming::Frames(frames)),
            ZnodeTraffic::Closed => take(Incoming::Gone),
        }
    }
}

impl ZnodeHost for Shard {
    fn znodes(&self) -> &Znodes<Shard> {
        &self.znodes
    }

    fn hand_out(self: &Rc<Self>, connection: ConnectionId, delivery: Delivery) {
        let client = Address::Client((connection.0 >> NUMBER_BITS) as usize);
        self.answer(client, connection.0 & ((1 << NUMBER_BITS) - 1), Response::Znodes(delivery));
    }

    fn facts(&self, _: Addressee) -> Facts {
        unreachable!("no client sends a four-letter word")
    }

    fn ask_cluster(self: &Rc<Self>, _: ConnectionId, _: Asked) {
        unreachable!("topics are not shown")
    }
}

impl CoordinatorHost<ZnodeCoordinator> for Shard {
    fn coordinators(&self) -> &Coordinators<Shard, ZnodeCoordinator> {
        &self.znodes.coordinators
    }

    fn new_coordinator(&self) -> ZnodeCoordinator {
        self.znodes.new_coordinator([self.random.borrow_mut().bits() as u8; 32])
    }

    fn inform(&self, tree: &mut ZnodeCoordinator, _: Now) -> Output {
        home::inform(self, tree, self.me.0)
    }

    fn carried_out(
        self: &Rc<Self>,
        partition: &Partition<Shard, ZnodeCoordinator>,
        tree: &mut ZnodeCoordinator,
    ) {
        home::carried_out(self, partition, tree);
        tree.check();
    }

    fn count_appended(&self, _: &[ZnodeRecord]) {}

    fn note_loaded(&self, partitions: &[Rc<Partition<Shard, ZnodeCoordinator>>], _: &LoadReport) {
        self.tell_loaded(partitions, "trees of znodes loaded");
    }

    fn now(&self) -> Now {
        self.now.get()
    }

    async fn yield_now(&self) {
        self.take_turns().await;
    }
}
