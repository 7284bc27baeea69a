//! What a shard is to the controller.

use std::rc::Rc;
use std::sync::Arc;

use broker_runtime::mesh::HasMesh;
use bytes::Bytes;
use coord::metadata::{MetadataImage, MetadataRecord};
use coord::types::BrokerId;
use futures::future::LocalBoxFuture;
use protocol::wire::Few;
use storage::disk::DirectDisk;

use super::{ControllerError, ShardMetadata};
use crate::links::ClusterHost;
use crate::node::Error;

/// A shard of a node; the first one also has the node's side of the quorum.
pub trait ControllerHost: ClusterHost + HasMesh {
    /// What it has of the metadata.
    fn metadata(&self) -> &ShardMetadata<Self>;

    /// Takes records that are committed: its logs follow them.
    fn take_records(
        self: &Rc<Self>,
        records: Arc<[MetadataRecord]>,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>>;

    /// Takes an image in the place of its own.
    fn take_image(
        self: &Rc<Self>,
        image: MetadataImage,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>>;

    /// Removes what is left of partitions that were deleted, before the logs are opened.
    fn remove_deleted(self: &Rc<Self>, disk: DirectDisk) -> LocalBoxFuture<'static, Result<(), Error>>;

    /// Answers a request that another node has passed on to the active controller; none if it is not for the controller.
    fn answer(self: &Rc<Self>, asker: BrokerId, frame: Bytes) -> LocalBoxFuture<'static, Option<Few<Bytes>>>;
}
