//! Snapshots of the metadata image, which replace the metadata log when it has grown.

use coord_base::types::BrokerId;
use storage::data_dir::FormatVersion;

use super::image::{MetadataImage, SecurityImage};
use super::record::MetadataRecord;

impl MetadataImage {
    /// Returns the records that rebuild this image from an empty one, ending with
    /// [`MetadataRecord::SnapshotEnd`]. The ids of deleted topics are included from format version 3 on.
    pub fn snapshot(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::with_capacity(self.topic_count() + 8);
        if !self.cluster_id().is_nil() {
            records.push(MetadataRecord::Cluster { cluster_id: self.cluster_id() });
        }
        for (feature, level) in self.features() {
            records.push(MetadataRecord::FeatureLevel { feature: feature.clone(), level: *level });
        }
        records.extend(self.brokers().cloned().map(MetadataRecord::RegisterBroker));
        records.extend(self.nodes().cloned().map(MetadataRecord::NodeDirectory));
        records.extend(self.backup().cloned().map(MetadataRecord::Backup));
        if self.next_producer_id() > 0 {
            records.push(MetadataRecord::ProducerIds {
                broker_id: BrokerId(0),
                broker_epoch: 0,
                next_producer_id: self.next_producer_id(),
            });
        }
        for (resource_type, resource_name, configs) in self.configured_resources() {
            records.extend(configs.iter().map(|(config, value)| MetadataRecord::ResourceConfig {
                resource_type,
                resource_name: resource_name.to_owned(),
                config: config.clone(),
                value: Some(value.clone()),
            }));
        }
        let SecurityImage { acls, credentials, quotas, tokens } = &**self.security();
        records.extend(
            acls.iter()
                .map(|entry| MetadataRecord::AccessControlEntry { entry: entry.clone(), is_removed: false }),
        );
        for user in credentials.users() {
            records.extend(credentials.for_user(user).map(|(mechanism, credential)| {
                let credential = Some(credential.clone());
                MetadataRecord::ScramCredential { user: user.to_owned(), mechanism, credential }
            }));
        }
        for (entity, entity_quotas) in quotas.iter() {
            records.extend(entity_quotas.iter().map(|(key, value)| MetadataRecord::ClientQuota {
                entity: entity.clone(),
                key: *key,
                value: Some(*value),
            }));
        }
        records.extend(
            tokens
                .iter()
                .map(|token| MetadataRecord::DelegationToken { token: token.clone(), is_removed: false }),
        );
        let topic_ids: Vec<_> = self.deleted_topics().collect();
        if self.format_version() >= FormatVersion::V3 && !topic_ids.is_empty() {
            records.push(MetadataRecord::DeletedTopics { topic_ids });
        }
        let tenures: Vec<_> = self.tenures().collect();
        if !tenures.is_empty() {
            records.push(MetadataRecord::Tenures { tenures });
        }
        for topic in self.topics() {
            records.push(MetadataRecord::Topic {
                topic_id: topic.id,
                name: topic.name.clone(),
                configs: topic.configs.clone().into_iter().collect(),
                partitions: topic.partitions.clone(),
            });
        }
        records.extend(self.mirrors().iter().flat_map(|mirror| mirror.snapshot()));
        records.push(MetadataRecord::SnapshotEnd { next_offset: self.next_offset() });
        records
    }
}
