//! The cluster metadata that group coordinators need: topics, and per-group configs
//! (`kafka-configs --entity-type groups`).
//!
//! The views are rebuilt lazily, because that is costly with thousands of topics, and changes usually come in
//! bursts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::config::ConfigResourceType;
use coord::config::group::GroupOverrides;
use coord::group::consumer::TopicsView;
use coord::group::{GroupCoordinator, Now, Output};
use coord::metadata::{MetadataImage, MetadataRecord};

/// The views that the coordinators of one shard share. Each is `None` after it has been invalidated.
#[derive(Default)]
pub struct GroupMetadataCache {
    topics: RefCell<Option<Rc<TopicsView>>>,
    overrides: RefCell<Option<Rc<BTreeMap<String, GroupOverrides>>>>,
}

impl GroupMetadataCache {
    /// Invalidates the views that `record` affects.
    pub fn on_record_replayed(&self, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic { .. }
            | MetadataRecord::RemoveTopic { .. }
            | MetadataRecord::TopicConfig { .. }
            | MetadataRecord::Partitions { .. }
            | MetadataRecord::PartitionChange { .. }
            | MetadataRecord::DeletedTopics { .. }
            // The format version decides how offsets are stored.
            | MetadataRecord::FeatureLevel { .. }
            // A group's metadata hash includes the racks of the replicas.
            | MetadataRecord::RegisterBroker(_)
            | MetadataRecord::UnregisterBroker { .. } => drop(self.topics.take()),
            MetadataRecord::ResourceConfig { resource_type: ConfigResourceType::Group, .. } => {
                drop(self.overrides.take());
            }
            MetadataRecord::ResourceConfig { .. }
            | MetadataRecord::NoOp
            | MetadataRecord::Cluster { .. }
            | MetadataRecord::BrokerFencing { .. }
            | MetadataRecord::ProducerIds { .. }
            | MetadataRecord::Backup(_)
            | MetadataRecord::Mirror(_)
            | MetadataRecord::Tenures { .. }
            | MetadataRecord::SnapshotEnd { .. }
            | MetadataRecord::NodeDirectory(_)
            | MetadataRecord::AccessControlEntry { .. }
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::ClientQuota { .. }
            | MetadataRecord::DelegationToken { .. } => {}
        }
    }

    /// Invalidates all views.
    pub fn invalidate(&self) {
        self.topics.take();
        self.overrides.take();
    }

    /// Passes the current views to a coordinator, rebuilding them if needed.
    pub fn update_coordinator(
        &self,
        image: &MetadataImage,
        coordinator: &mut GroupCoordinator,
        now: Now,
    ) -> Output {
        let mut overrides = self.overrides.borrow_mut();
        coordinator
            .set_group_overrides(Rc::clone(overrides.get_or_insert_with(|| Rc::new(all_overrides(image)))));
        let mut topics = self.topics.borrow_mut();
        let topics = topics.get_or_insert_with(|| Rc::new(TopicsView::from_image(image)));
        match Rc::ptr_eq(coordinator.topics(), topics) {
            true => Output::default(),
            false => coordinator.on_metadata_update(topics, now),
        }
    }
}

fn all_overrides(image: &MetadataImage) -> BTreeMap<String, GroupOverrides> {
    let groups = image.configured_resources().filter(|(kind, ..)| *kind == ConfigResourceType::Group);
    groups.map(|(_, group, configs)| (group.to_owned(), GroupOverrides::from_configs(configs))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_config::testing::set_dynamic_config;
    use coord::metadata::decide::FORMAT_VERSION;

    #[test]
    fn a_new_format_version_invalidates_the_topics() {
        let cache = GroupMetadataCache::default();
        cache.topics.replace(Some(Rc::new(TopicsView::from_image(&MetadataImage::new()))));
        cache.on_record_replayed(&MetadataRecord::NoOp);
        assert!(cache.topics.borrow().is_some());
        cache.on_record_replayed(&MetadataRecord::FeatureLevel {
            feature: FORMAT_VERSION.to_owned(),
            level: 3,
        });
        assert!(cache.topics.borrow().is_none());
    }

    #[test]
    fn group_configs_become_coordinator_overrides() {
        let mut image = MetadataImage::new();
        let mut set = |group: &str, config: &str, value: &str| {
            set_dynamic_config(&mut image, ConfigResourceType::Group, group, config, value);
        };
        set("a", "consumer.session.timeout.ms", "50000");
        set("b", "share.paused", "true");
        let overrides = all_overrides(&image);
        assert_eq!(overrides["a"].consumer_session_timeout_ms, Some(50_000));
        assert_eq!(overrides["b"], GroupOverrides::default());
    }
}
