//! Serves the data plane's calls to the control plane.

use std::rc::Rc;

use broker_engine::controller;
use broker_engine::znodes::leader;
use broker_runtime as runtime;
use bytes::Bytes;
use coord::replica::AlterPartition;
use coord::types::BrokerId;
use coord::znode::words::{ServerInfo, TargetServer};
use coord::znode::{AdminRequest, ConnectionId, Requester, ZnodeChange};
use futures::future::LocalBoxFuture;
use protocol::ErrorCode;
use protocol::messages::create_topics::CreatableTopic;
use protocol::wire::Few;
use storage::TopicIdPartition;

use crate::api::coordinators::coordinator_topic;
use crate::api::{self, internal_requests};
use crate::shard::{ControlPlane, InternalRequestError, Shard};
use crate::zookeeper::{audit, commands, words};

pub(crate) struct Control;

impl ControlPlane for Control {
    fn propose_isr(&self, shard: &Rc<Shard>, id: TopicIdPartition, proposal: AlterPartition) {
        controller::propose_isr(shard, id, proposal);
    }

    fn next_producer_id<'a>(&self, shard: &'a Rc<Shard>) -> LocalBoxFuture<'a, Result<i64, ErrorCode>> {
        Box::pin(async move {
            let next = shard.metadata.producer_ids.next(shard).await;
            next.map(|id| id.0).map_err(|error| error.code())
        })
    }

    fn create_catalog<'a>(&self, shard: &'a Rc<Shard>) -> LocalBoxFuture<'a, Result<(), ErrorCode>> {
        Box::pin(coordinator_topic::ensure_catalog_topic(shard))
    }

    fn refresh_mirrors(&self, shard: &Rc<Shard>) {
        broker_engine::mirror::on_metadata_changed(shard);
    }

    fn create_offsets_topic<'a>(&self, shard: &'a Rc<Shard>) -> LocalBoxFuture<'a, Result<(), ErrorCode>> {
        Box::pin(coordinator_topic::ensure_offsets_topic(shard))
    }

    fn create_topic<'a>(
        &self,
        shard: &'a Rc<Shard>,
        topic: CreatableTopic<'a>,
    ) -> LocalBoxFuture<'a, Result<(ErrorCode, Option<String>), InternalRequestError>> {
        Box::pin(internal_requests::create_topic(shard, topic))
    }

    fn handle_forwarded(
        &self,
        shard: Rc<Shard>,
        sender: BrokerId,
        frame: Bytes,
    ) -> LocalBoxFuture<'static, Option<Few<Bytes>>> {
        Box::pin(async move { api::handle_forwarded(&shard, sender, frame).await })
    }

    fn run_znode_command(
        &self,
        shard: Rc<Shard>,
        connection: ConnectionId,
        requester: Requester,
        request: AdminRequest,
    ) {
        runtime::spawn(async move {
            // The tree is still borrowed by the caller.
            runtime::wait_for_next_poll().await;
            let outcome = commands::execute(&shard, &requester, &request).await;
            leader::on_cluster_response(&shard, connection, outcome);
        });
    }

    fn audit_znode_change(&self, change: &ZnodeChange) -> Option<LocalBoxFuture<'static, ()>> {
        audit::begin(change)
    }

    fn audit_mirror_change(&self, mirror: &str, change: broker_engine::mirror::sync::SyncChange) {
        crate::audit::record_mirror_change(mirror, change);
    }

    fn znode_server_info(&self, shard: &Shard, target: TargetServer) -> ServerInfo {
        words::server_info(shard, target)
    }
}
