//! The shard as the host of tiered storage.

use std::rc::Rc;

use broker_engine::coordinators::hosted::Partition;
use broker_engine::coordinators::{CoordinatorHost, Coordinators, LoadReport};
use broker_engine::remote::{self, RemoteHost, RemoteSettings, RemoteState};
use broker_engine::replication::Host;
use coord::coordinator::{Now, OutputOf};
use coord::remote::{Catalog, CatalogRecord};
use protocol::ErrorCode;
use storage::config::TieringConfig;
use storage::partition::cleanup::cleaner::CleanerConfig;
use storage::{LogConfig, PartitionLog, ReadError};

use super::incarnation::read_up_to;
use super::{Event, Shard};
use crate::random::Random;
use crate::tiering::BucketClient;

/// Settings with limits small enough to exercise manifest pages, multipart uploads and readers that wait for
/// memory.
pub(super) fn remote_settings(seed: u64) -> RemoteSettings {
    let mut random = Random::new(seed);
    RemoteSettings {
        tick_ms: 100,
        memory_bytes: 8_000 << random.below(5),
        chunk_bytes: 1_500 << random.below(3),
        part_bytes: 700 << random.below(3),
        // The same on all nodes, so that any of them can rewrite a chunk identically.
        block_bytes: 400,
        upload_interval_ms: 300,
        upload_delay_max_ms: 200 << random.below(5),
        recent_chunks: 2,
        page_chunks: 4,
        retention_interval_ms: 300,
        delete_delay_ms: 200,
        sweep_interval_ms: 500,
        quarantine_ms: 200 << random.below(4),
        scrub_bytes_per_second: 4_000 << random.below(4),
        scrub_interval_ms: 500,
        cluster_name: None,
        host_name: "simulator".to_owned(),
        point_interval_ms: 200 << random.below(2),
        point_retention_ms: 100 << random.below(4),
        repack_interval_points: 4 << random.below(3),
        tiers_all_topics: false,
        copy_quota: Default::default(),
        fetch_quota: Default::default(),
    }
}

pub(super) fn tiered_config(config: LogConfig) -> LogConfig {
    let tiering = TieringConfig {
        local_retention_ms: -1,
        local_retention_bytes: 0,
        copy_lag_ms: 0,
        copy_lag_bytes: 0,
        is_copy_disabled: false,
    };
    LogConfig { tiering: Some(tiering), segment_bytes: config.segment_bytes.min(4 << 10), ..config }
}

pub(super) fn start(shard: &Rc<Shard>) {
    let Some(bucket) = &shard.disks.bucket else { return };
    let client = BucketClient::new(bucket, Some(Rc::clone(&shard.timers)), shard.random.borrow_mut().bits());
    remote::start(shard, Some(Rc::new(client)));
    let cleaner = Rc::clone(shard);
    shard.spawn(Box::pin(async move {
        loop {
            cleaner.timers.sleep(400_000).await;
            // Vary the dedupe buffer size, so that the offset map sometimes fills up.
            let config = CleanerConfig {
                dedupe_buffer_bytes: 400 << cleaner.random.borrow_mut().below(4),
                io_buffer_bytes: 1 << 10,
            };
            if remote::compact_next(&cleaner, &*cleaner, &config, cleaner.now.get().validated).await {
                cleaner.emit(Event::Count("compactions in the bucket"));
            }
        }
    }));
}

impl RemoteHost for Shard {
    fn remote(&self) -> &RemoteState<Shard> {
        &self.remote
    }

    /// The admin client creates the catalog's topic.
    async fn create_catalog(self: &Rc<Self>) -> Result<(), ErrorCode> {
        Ok(())
    }

    async fn on_log_loaded(&self, log: &PartitionLog<Self::Disk>) {
        match read_up_to(log, log.offsets().log_end_offset).await {
            // A reassignment has removed the replica during the read.
            Ok(_) if self.store().partition(&log.id()).is_none_or(|current| !current.is_same(log)) => {}
            Ok(content) => self.emit(Event::Created(log.id(), content)),
            Err(ReadError::Deleted) => {}
            Err(error) => self.fail(format!("a restored log cannot be read: {error}")),
        }
    }
}

impl broker_engine::schemas::SchemaHost for Shard {
    fn schema_leader(&self) -> &broker_engine::schemas::SchemaLeader {
        &self.schema_leader
    }
}

impl CoordinatorHost<Catalog> for Shard {
    fn coordinators(&self) -> &Coordinators<Shard, Catalog> {
        &self.remote.catalogs
    }

    fn new_coordinator(&self) -> Catalog {
        Catalog::new(self.planted)
    }

    fn refresh_metadata(&self, _: &mut Catalog, _: Now) -> OutputOf<Catalog> {
        OutputOf::<Catalog>::default()
    }

    fn count_appended(&self, _: &[CatalogRecord]) {}

    fn on_loaded(&self, partitions: &[Rc<Partition<Shard, Catalog>>], _: &LoadReport) {
        self.report_loaded(partitions, "catalogs loaded");
    }

    fn now(&self) -> Now {
        self.now.get()
    }

    async fn yield_now(&self) {
        self.yield_briefly().await;
    }
}
