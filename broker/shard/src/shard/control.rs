//! The data plane's interface to the control plane, which `broker_server` implements.

use std::rc::Rc;

use bytes::Bytes;
use coord::replica::AlterPartition;
use coord::types::BrokerId;
use coord::znode::words::{ServerInfo, TargetServer};
use coord::znode::{AdminRequest, ConnectionId, Requester, ZnodeChange};
use futures::future::LocalBoxFuture;
use protocol::messages::create_topics::CreatableTopic;
use protocol::wire::Few;
use protocol::{DecodeError, EncodeError, ErrorCode};
use storage::TopicIdPartition;

use super::Shard;
use super::peers::RESPONSE_BYTES_MAX;
use crate::api::call::FatalRequestError;

/// Why a request without a client connection has no usable response.
#[derive(Debug, thiserror::Error)]
pub enum InternalRequestError {
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error("{0}")]
    Rejected(FatalRequestError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("the response is empty")]
    EmptyResponse,
    #[error("response of {bytes} bytes exceeds the limit of {RESPONSE_BYTES_MAX}")]
    ResponseTooLarge { bytes: usize },
}

/// Requests to the controller, and commands of ZooKeeper clients.
pub trait ControlPlane {
    /// Proposes an ISR change to the active controller.
    fn propose_isr(&self, shard: &Rc<Shard>, id: TopicIdPartition, proposal: AlterPartition);

    /// An unused producer id.
    fn next_producer_id<'a>(&self, shard: &'a Rc<Shard>) -> LocalBoxFuture<'a, Result<i64, ErrorCode>>;

    /// Creates the catalog of tiered storage if it does not exist.
    fn create_catalog<'a>(&self, shard: &'a Rc<Shard>) -> LocalBoxFuture<'a, Result<(), ErrorCode>>;

    /// See [`broker_engine::mirror::on_metadata_changed`].
    fn refresh_mirrors(&self, shard: &Rc<Shard>);

    /// Creates `__consumer_offsets`, unless it exists.
    fn create_offsets_topic<'a>(&self, shard: &'a Rc<Shard>) -> LocalBoxFuture<'a, Result<(), ErrorCode>>;

    /// Creates a topic with this node's permissions. Returns the controller's error code and message.
    fn create_topic<'a>(
        &self,
        shard: &'a Rc<Shard>,
        topic: CreatableTopic<'a>,
    ) -> LocalBoxFuture<'a, Result<(ErrorCode, Option<String>), InternalRequestError>>;

    /// Handles a request that `sender` has forwarded to this node as the active controller.
    fn handle_forwarded(
        &self,
        shard: Rc<Shard>,
        sender: BrokerId,
        frame: Bytes,
    ) -> LocalBoxFuture<'static, Option<Few<Bytes>>>;

    /// Starts a change of the cluster that a client has requested through znodes.
    fn run_znode_command(
        &self,
        shard: Rc<Shard>,
        connection: ConnectionId,
        requester: Requester,
        command: AdminRequest,
    );

    /// See [`broker_engine::znodes::ZnodeHost::audit_znode_change`].
    fn audit_znode_change(&self, change: &ZnodeChange) -> Option<LocalBoxFuture<'static, ()>>;

    /// See [`broker_engine::mirror::MirrorHost::audit_mirror_change`].
    fn audit_mirror_change(&self, mirror: &str, change: broker_engine::mirror::sync::SyncChange);

    /// The data for the responses to ZooKeeper's four-letter commands.
    fn znode_server_info(&self, shard: &Shard, target: TargetServer) -> ServerInfo;
}
