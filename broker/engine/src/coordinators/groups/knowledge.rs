//! What group coordinators have to know of the cluster: its topics, and the configs of single groups (`kafka-configs --entity-type groups`).
//!
//! They are told when they are needed next. With thousands of topics each look costs some time, and most changes come many at once.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::config::ConfigResourceType;
use coord::config::group::GroupOverrides;
use coord::group::consumer::TopicsView;
use coord::group::{GroupCoordinator, Now, Output};
use coord::metadata::{MetadataImage, MetadataRecord};

/// What the coordinators of one shard are told; none if it has changed since somebody asked.
#[derive(Default)]
pub struct Knowledge {
    topics: RefCell<Option<Rc<TopicsView>>>,
    overrides: RefCell<Option<Rc<BTreeMap<String, GroupOverrides>>>>,
}

impl Knowledge {
    /// The shard's image has taken the record.
    pub fn record_replayed(&self, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic { .. }
            | MetadataRecord::RemoveTopic { .. }
            | MetadataRecord::TopicConfig { .. }
            | MetadataRecord::Partitions { .. }
            | MetadataRecord::PartitionChange { .. }
            // Members are given partitions by the racks of their replicas.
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
            | MetadataRecord::DeletedTopics { .. }
            | MetadataRecord::Tenures { .. }
            | MetadataRecord::FeatureLevel { .. }
            | MetadataRecord::SnapshotEnd { .. }
            | MetadataRecord::NodeDirectory(_)
            | MetadataRecord::AccessControlEntry { .. }
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::ClientQuota { .. }
            | MetadataRecord::DelegationToken { .. } => {}
        }
    }

    /// The shard has another image.
    pub fn image_replaced(&self) {
        self.topics.take();
        self.overrides.take();
    }

    /// Tells a coordinator what it does not know yet.
    pub fn tell(&self, image: &MetadataImage, coordinator: &mut GroupCoordinator, now: Now) -> Output {
        let mut overrides = self.overrides.borrow_mut();
        coordinator
            .set_group_overrides(Rc::clone(overrides.get_or_insert_with(|| Rc::new(all_overrides(image)))));
        let mut topics = self.topics.borrow_mut();
        let topics = topics.get_or_insert_with(|| Rc::new(TopicsView::from_image(image)));
        match Rc::ptr_eq(coordinator.topics(), topics) {
            true => Output::default(),
            false => coordinator.metadata_changed(topics, now),
        }
    }
}

fn all_overrides(image: &MetadataImage) -> BTreeMap<String, GroupOverrides> {
    let groups = image.configured_resources().filter(|(kind, ..)| *kind == ConfigResourceType::Group);
    groups.map(|(_, group, configs)| (group.to_owned(), GroupOverrides::of(configs))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_config::testing::set_at_run_time;

    #[test]
    fn what_is_set_for_a_group_is_for_the_coordinator() {
        let mut image = MetadataImage::new();
        let mut set = |group: &str, config: &str, value: &str| {
            set_at_run_time(&mut image, ConfigResourceType::Group, group, config, value);
        };
        set("a", "consumer.session.timeout.ms", "50000");
        set("b", "share.paused", "true");
        let overrides = all_overrides(&image);
        assert_eq!(overrides["a"].consumer_session_timeout_ms, Some(50_000));
        assert_eq!(overrides["b"], GroupOverrides::default());
    }
}
