//! Starts and stops the data plane of a shard.

use std::rc::Rc;

use broker_engine::coordinators::changes::ShardChange;
use broker_engine::logs::{self, compaction, scrub};
use broker_engine::metadata::MetadataHost;
use broker_engine::node::Error;
use broker_runtime as runtime;
use futures::future::LocalBoxFuture;
use storage::disk::DirectDisk;

use super::replication;
use crate::shard::{Shard, dynamic_config};

impl Shard {
    /// Starts receiving calls from other shards.
    pub fn join_mesh(self: &Rc<Self>) {
        self.mesh.attach(self);
        runtime::spawn(self.mesh.run());
    }

    /// Opens the logs and starts their maintenance. The metadata must be loaded.
    pub fn open_logs(self: &Rc<Self>, disk: DirectDisk) -> LocalBoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            dynamic_config::refresh(self);
            let store = logs::open(self, disk).await?;
            assert!(self.store.set(store).is_ok(), "the logs are opened once");
            self.notify_coordinators(ShardChange::LogsOpened);
            runtime::spawn(logs::maintain(Rc::clone(self)));
            runtime::spawn(compaction::run(Rc::clone(self)));
            runtime::spawn(scrub::run(Rc::clone(self)));
            Ok(())
        })
    }

    /// See [`logs::finish_opening`].
    pub fn finish_opening(self: &Rc<Self>) -> LocalBoxFuture<'_, Result<(), Error>> {
        Box::pin(logs::finish_opening(self))
    }

    /// Starts replication. The logs must be open, and the image must contain this process's registration.
    pub fn open_replication(self: &Rc<Self>) {
        replication::open(self);
    }

    /// Makes everything durable and marks the shutdown as clean. All clients have disconnected, but mesh
    /// calls from other shards may still arrive.
    pub fn shutdown(self: &Rc<Self>) -> LocalBoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.is_closing.set(true);
            self.notify_coordinators(ShardChange::Closing);
            self.store().shutdown().await.map_err(|error| {
                Error::Other(format!(
                    "shard {}: cannot close the logs cleanly; they will be recovered at the next start: {error}",
                    self.id
                ))
            })
        })
    }
}
