//! The interface between mirroring and its shard.

use std::rc::Rc;

use coord::metadata::mirror::Definition;

use super::MirrorState;
use super::source::Source;
use super::sync::{LocalRules, SchemaJob, SchemaOutcome, SyncChange};
use crate::schemas::SchemaHost;

/// A shard that copies the mirrored partitions that it leads. The active controller's shard also drives the
/// mirrors.
pub trait MirrorHost: SchemaHost {
    fn mirrors(&self) -> &MirrorState<Self>;

    /// Creates `__consumer_offsets`, unless it exists. The default suits a host that creates it at startup.
    fn create_offsets_topic(
        self: &Rc<Self>,
    ) -> futures::future::LocalBoxFuture<'_, Result<(), protocol::ErrorCode>> {
        Box::pin(async { Ok(()) })
    }

    /// Reports the start and the end of a leader's truncation. The simulator checks these; a broker ignores them.
    fn on_truncation(&self, _log: &storage::PartitionLog<Self::Disk>, _is_complete: bool) {}

    /// The shard's request budget, to which fetched records are charged.
    fn fetch_budget(&self) -> &broker_runtime::budget::Budget;

    /// A client of a mirror's source. It connects on first use, and disconnects when it is dropped.
    /// `cluster_id` is `None` until the mirror has pinned it.
    fn open_source(self: &Rc<Self>, definition: &Definition, cluster_id: Option<&str>) -> Rc<dyn Source>;

    fn local_rules(&self) -> LocalRules {
        let enforcement = coord::mirror::access::Enforcement::None;
        LocalRules {
            tiering: coord::metadata::decide::TieringRules::ALLOWED,
            default_replication_factor: 1,
            enforcement,
        }
    }

    /// Records a change that a mirror has made in the audit log.
    fn audit_mirror_change(&self, _mirror: &str, _change: SyncChange) {}

    /// Passes a job to this node's schema registry. The error is a message for the operator.
    fn run_schema_job(
        &self,
        _job: SchemaJob,
    ) -> futures::future::LocalBoxFuture<'_, Result<SchemaOutcome, String>> {
        Box::pin(std::future::ready(Err("this node has no schema registry".to_owned())))
    }
}
