//! Implements the host trait of mirroring.

use std::rc::Rc;

use broker_config::authorizer::AuthorizerSettings;
use broker_engine::controller::commands::tiering_rules;
use broker_engine::mirror::bucket::BucketSource;
use broker_engine::mirror::source::Source;
use broker_engine::mirror::sync::{LocalRules, SchemaJob, SchemaOutcome, SyncChange};
use broker_engine::mirror::{MirrorHost, MirrorState};
use broker_mirror::ClusterSource;
use broker_runtime::budget::Budget;
use coord::metadata::mirror::{Definition, SourceLocation};
use coord::mirror::access::Enforcement;
use coord::types::BrokerId;

use crate::shard::Shard;
use crate::shard::http::RegistryJob;

impl Shard {
    /// Starts mirroring. Replication must be open.
    pub fn open_mirrors(self: &Rc<Self>) {
        self.are_mirrors_open.set(true);
        self.refresh_mirrors();
    }

    /// See [`broker_engine::mirror::on_metadata_changed`].
    pub(super) fn refresh_mirrors(self: &Rc<Self>) {
        if self.are_mirrors_open.get() {
            self.control.refresh_mirrors(self);
        }
    }
}

impl MirrorHost for Shard {
    fn mirrors(&self) -> &MirrorState<Shard> {
        &self.mirrors
    }

    fn create_offsets_topic(
        self: &Rc<Self>,
    ) -> futures::future::LocalBoxFuture<'_, Result<(), protocol::ErrorCode>> {
        self.control.create_offsets_topic(self)
    }

    fn fetch_budget(&self) -> &Budget {
        &self.budget
    }

    fn local_rules(&self) -> LocalRules {
        let (image, node) = (Shard::image(self), BrokerId(self.config().node_id));
        let mut settings = AuthorizerSettings::from_config(self.config());
        // The authorizer of a controller-only node does not protect records.
        settings.is_enabled &= image.broker(node).is_some();
        let enforcement = match settings.resolve(node, &image) {
            None => Enforcement::None,
            Some(config) if config.allow_everyone_if_no_acl_found => Enforcement::OpenWithoutAcls,
            Some(_) => Enforcement::ClosedWithoutAcls,
        };
        let default_replication_factor =
            usize::try_from(self.config().default_replication_factor).unwrap_or(1);
        LocalRules { tiering: tiering_rules(self), default_replication_factor, enforcement }
    }

    fn audit_mirror_change(&self, mirror: &str, change: SyncChange) {
        self.control.audit_mirror_change(mirror, change);
    }

    fn run_schema_job(
        &self,
        job: SchemaJob,
    ) -> futures::future::LocalBoxFuture<'_, Result<SchemaOutcome, String>> {
        let outcome = self.http.submit(|reply| RegistryJob::Mirror(job, reply));
        Box::pin(async {
            outcome.await.unwrap_or_else(|_| Err("the schema registry is not running".to_owned()))
        })
    }

    fn open_source(self: &Rc<Self>, definition: &Definition, cluster_id: Option<&str>) -> Rc<dyn Source> {
        match &definition.source {
            SourceLocation::Bucket(file) => {
                let host =
                    super::mirror_bucket::BucketSettings { shard: Rc::clone(self), file: file.clone() };
                Rc::new(BucketSource::new(Box::new(host), definition, cluster_id))
            }
            _ => ClusterSource::open(definition, cluster_id, self.config().mirror_config_dir.clone()),
        }
    }
}
