//! Implements the host traits of tiered storage, its catalog and the schema log.

use std::rc::Rc;

use broker_engine::coordinators::hosted::Partition;
use broker_engine::coordinators::{CoordinatorHost, Coordinators, LoadReport};
use broker_engine::remote::{RemoteHost, RemoteState, tiering_error};
use broker_runtime::placement::ShardId;
use coord::coordinator::{Now, OutputOf};
use coord::group::GroupCoordinator;
use coord::remote::{Catalog, CatalogRecord};
use protocol::ErrorCode;

use crate::shard::Shard;

const LOGGER: &str = "broker::remote";

impl Shard {
    /// Returns the first tiered storage error that any shard reports.
    pub async fn tiering_error(&self) -> Option<String> {
        for shard in (0..self.shard_count()).map(ShardId) {
            let error = self.mesh.call(shard, |shard| std::future::ready(tiering_error(&**shard))).await;
            if error.is_some() {
                return error;
            }
        }
        None
    }
}

impl RemoteHost for Shard {
    fn remote(&self) -> &RemoteState<Shard> {
        &self.remote
    }

    fn has_znodes(&self) -> Option<bool> {
        self.znodes.coordinators.partitions().first()?.inspect(|tree| !tree.is_empty())
    }

    async fn create_catalog(self: &Rc<Self>) -> Result<(), ErrorCode> {
        self.control.create_catalog(self).await
    }
}

impl broker_engine::schemas::SchemaHost for Shard {
    fn schema_leader(&self) -> &broker_engine::schemas::SchemaLeader {
        &self.schemas.leader
    }
}

impl CoordinatorHost<Catalog> for Shard {
    fn coordinators(&self) -> &Coordinators<Shard, Catalog> {
        &self.remote.catalogs
    }

    fn new_coordinator(&self) -> Catalog {
        Catalog::default()
    }

    fn refresh_metadata(&self, _: &mut Catalog, _: Now) -> OutputOf<Catalog> {
        OutputOf::<Catalog>::default()
    }

    fn count_appended(&self, _: &[CatalogRecord]) {}

    fn on_loaded(&self, partitions: &[Rc<Partition<Shard, Catalog>>], report: &LoadReport) {
        broker_log::debug!(
            shard = self.id.0,
            partitions = partitions.len(),
            records = report.records,
            "catalog of tiered storage loaded"
        );
    }

    fn now(&self) -> Now {
        CoordinatorHost::<GroupCoordinator>::now(self)
    }

    async fn yield_now(&self) {
        broker_runtime::yield_now().await;
    }
}
