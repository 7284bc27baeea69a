//! Implements the host traits of the znode tree.

use std::rc::Rc;

use broker_engine::coordinators::hosted::{Coordinators, Partition};
use broker_engine::coordinators::{CoordinatorHost, LoadReport};
use broker_engine::znodes::front::Fronts;
use broker_engine::znodes::home::Incoming;
use broker_engine::znodes::{ZnodeHost, Znodes, home};
use broker_runtime as runtime;
use broker_runtime::clock::{monotonic_ms, wall_clock_ms};
use broker_runtime::placement::ShardId;
use coord::coordinator::Now;
use coord::znode::words::{Addressee, Facts};
use coord::znode::{Asked, ConnectionId, Delivery, Output, ZnodeCoordinator, ZnodeRecord};

use crate::shard::Shard;

const LOGGER: &str = "broker::shard::znodes";

impl Shard {
    /// Passes a connection's input to the shard that hosts the tree. Not inlined, so that its handling is
    /// optimized with this crate.
    #[inline(never)]
    pub fn send_to_znode_tree(&self, owner: ShardId, connection: ConnectionId, incoming: Incoming) {
        self.mesh.tell(owner, move |there| home::take(there, connection, incoming));
    }
}

impl ZnodeHost for Shard {
    fn znodes(&self) -> &Znodes<Shard> {
        &self.znodes
    }

    fn hand_out(self: &Rc<Self>, connection: ConnectionId, delivery: Delivery) {
        let shard = Fronts::shard_of(connection);
        if shard == self.id {
            return self.znodes.fronts.tell(connection, delivery);
        }
        self.mesh.tell(shard, move |there| there.znodes.fronts.tell(connection, delivery));
    }

    fn ask_cluster(self: &Rc<Self>, connection: ConnectionId, asked: Asked) {
        self.control.run_znode_command(Rc::clone(self), connection, asked);
    }

    fn facts(&self, asked: Addressee) -> Facts {
        self.control.znode_facts(self, asked)
    }
}

impl CoordinatorHost<ZnodeCoordinator> for Shard {
    fn coordinators(&self) -> &Coordinators<Shard, ZnodeCoordinator> {
        &self.znodes.coordinators
    }

    fn new_coordinator(&self) -> ZnodeCoordinator {
        let mut secret = [0; 32];
        secret
            .chunks_exact_mut(8)
            .for_each(|part| part.copy_from_slice(&runtime::random_bits().to_be_bytes()));
        self.znodes.new_coordinator(secret)
    }

    fn inform(&self, tree: &mut ZnodeCoordinator, _now: Now) -> Output {
        tree.set_acls_enforced(self.live().authorizer.is_some());
        home::inform(self, tree, self.metadata.controller_id(&Shard::image(self)))
    }

    fn carried_out(
        self: &Rc<Self>,
        partition: &Partition<Shard, ZnodeCoordinator>,
        tree: &mut ZnodeCoordinator,
    ) {
        home::carried_out(self, partition, tree);
    }

    fn count_appended(&self, _records: &[ZnodeRecord]) {}

    fn note_loaded(&self, partitions: &[Rc<Partition<Shard, ZnodeCoordinator>>], report: &LoadReport) {
        for partition in partitions {
            let figures = partition.look(ZnodeCoordinator::figures).unwrap_or_default();
            broker_log::info!(
                shard = self.id.0,
                failed = report.failed,
                nodes = figures.nodes,
                sessions = figures.sessions,
                records = report.records,
                bytes = report.bytes,
                duration_ms = report.took.as_millis() as u64,
                "znodes loaded"
            );
        }
    }

    fn now(&self) -> Now {
        Now { monotonic: monotonic_ms(), wall: wall_clock_ms(), proven: self.broker.clock.latest_ms() }
    }

    async fn yield_now(&self) {
        runtime::yield_now().await;
    }
}
