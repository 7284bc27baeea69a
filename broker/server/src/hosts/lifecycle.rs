//! Starts and stops a shard.

use std::rc::Rc;

use broker_engine::controller;
use broker_engine::coordinators::kinds::Change;
use broker_engine::data::host::AppendHost;
use broker_engine::logs::{self, compaction, scrub};
use broker_engine::metadata::MetadataHost;
use broker_runtime as runtime;

use crate::access::discovery;
use crate::shard::{Shard, live};

impl Shard {
    /// Brings the shard to the point where clients can be let in: opens its logs, and on shard 0 the metadata. The mesh is running.
    pub(super) async fn start(self: &Rc<Self>) -> Result<(), broker_engine::node::Error> {
        let disk = broker_runtime::disk::open(
            self.broker.data_dirs.path(self.directory()),
            self.broker.shard_free_buffer_bytes(),
            self.broker.file_access,
            &self.pulse,
        )
        .await
        .map_err(|error| broker_engine::node::Error::Unsuitable(error.to_string()))?;
        controller::start::load(self, disk.clone()).await?;
        live::refresh(self);
        let store = logs::open(self, disk).await?;
        assert!(self.store.set(store).is_ok(), "the logs are opened once");
        self.tell_coordinators(Change::LogsOpened);
        runtime::spawn(logs::maintain(Rc::clone(self)));
        runtime::spawn(compaction::run(Rc::clone(self)));
        runtime::spawn(scrub::run(Rc::clone(self)));
        if self.id == controller::CONTROLLER_SHARD && self.broker.cluster.is_some() {
            runtime::spawn(discovery::run(Rc::clone(self)));
        }
        Ok(())
    }

    /// Makes everything durable and marks the data clean; no client is connected any more, but other shards may still call.
    pub(super) async fn shutdown(self: &Rc<Self>) -> Result<(), broker_engine::node::Error> {
        self.is_closing.set(true);
        self.tell_coordinators(Change::Closing);
        let closed = self.store().shutdown().await;
        closed.map_err(|error| {
            broker_engine::node::Error::Unsuitable(format!(
                "shard {}: cannot close the logs cleanly; they will be recovered at the next start: {error}",
                self.id
            ))
        })
    }
}
