//! Implements the host traits of the znode tree.

use std::rc::Rc;

use broker_engine::coordinators::hosted::{Coordinators, Partition};
use broker_engine::coordinators::{CoordinatorHost, LoadReport};
use broker_engine::znodes::connection::ZnodeConnections;
use broker_engine::znodes::leader::ConnectionEvent;
use broker_engine::znodes::{ZnodeHost, Znodes, leader};
use broker_runtime as runtime;
use broker_runtime::clock::{monotonic_ms, wall_clock_ms};
use broker_runtime::placement::ShardId;
use coord::coordinator::Now;
use coord::znode::words::{ServerInfo, TargetServer};
use coord::znode::{
    AdminRequest, ConnectionId, Delivery, Output, Requester, ZnodeChange, ZnodeCoordinator, ZnodeRecord,
};
use futures::future::LocalBoxFuture;

use crate::shard::Shard;

const LOGGER: &str = "broker::shard::znodes";

impl Shard {
    /// Passes a connection's input to the shard that hosts the tree. Not inlined, so that its handling is
    /// optimized with this crate.
    #[inline(never)]
    pub fn send_to_znode_tree(&self, owner: ShardId, connection: ConnectionId, event: ConnectionEvent) {
        self.mesh.send(owner, move |target| leader::handle_event(target, connection, event));
    }
}

impl ZnodeHost for Shard {
    fn znodes(&self) -> &Znodes<Shard> {
        &self.znodes
    }

    fn deliver_to_client(self: &Rc<Self>, connection: ConnectionId, delivery: Delivery) {
        let shard = ZnodeConnections::shard_of(connection);
        if shard == self.id {
            return self.znodes.connections.deliver(connection, delivery);
        }
        self.mesh.send(shard, move |target| target.znodes.connections.deliver(connection, delivery));
    }

    fn submit_cluster_command(
        self: &Rc<Self>,
        connection: ConnectionId,
        requester: Requester,
        command: AdminRequest,
    ) {
        self.control.run_znode_command(Rc::clone(self), connection, requester, command);
    }

    fn audit_znode_change(&self, change: &ZnodeChange) -> Option<LocalBoxFuture<'static, ()>> {
        self.control.audit_znode_change(change)
    }

    fn server_info(&self, target: TargetServer) -> ServerInfo {
        self.control.znode_server_info(self, target)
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

    fn refresh_metadata(&self, tree: &mut ZnodeCoordinator, _now: Now) -> Output {
        tree.set_acls_enforced(self.live_config().authorizer.is_some());
        leader::prepare_decision(self, tree, self.metadata.controller_id(&Shard::image(self)))
    }

    fn after_decision(
        self: &Rc<Self>,
        partition: &Partition<Shard, ZnodeCoordinator>,
        tree: &mut ZnodeCoordinator,
    ) {
        leader::on_decision_applied(self, partition, tree);
    }

    fn count_appended(&self, _records: &[ZnodeRecord]) {}

    fn on_loaded(&self, partitions: &[Rc<Partition<Shard, ZnodeCoordinator>>], report: &LoadReport) {
        for partition in partitions {
            let stats = partition.inspect(ZnodeCoordinator::stats).unwrap_or_default();
            broker_log::info!(
                shard = self.id.0,
                failed = report.failed,
                nodes = stats.nodes,
                sessions = stats.sessions,
                records = report.records,
                bytes = report.bytes,
                duration_ms = report.duration.as_millis() as u64,
                "znodes loaded"
            );
        }
    }

    fn now(&self) -> Now {
        Now { monotonic: monotonic_ms(), wall: wall_clock_ms(), validated: self.broker.clock.latest_ms() }
    }

    async fn yield_now(&self) {
        runtime::yield_now().await;
    }
}
