//! The ids of deleted topics. If a topic is missing from the image, its data on disk or in the bucket is
//! deleted only if its id is listed here.
//!
//! Absence from an image does not prove a deletion: the metadata log may have lost the topic's records. Only
//! the newest deletions are kept. Forgetting one is safe, because the data of an unknown topic is kept.

use std::collections::VecDeque;

use ahash::AHashSet;
use uuid::Uuid;

/// The maximum number of deletions that an image retains. Each takes 16 bytes in a snapshot.
pub const DELETIONS_MAX: usize = 20_000;

/// A bounded set of topic ids.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Deletions {
    oldest_first: VecDeque<Uuid>,
    ids: AHashSet<Uuid>,
}

impl Deletions {
    pub(super) fn contains(&self, topic_id: Uuid) -> bool {
        self.ids.contains(&topic_id)
    }

    /// The ids, oldest first.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = Uuid> {
        self.oldest_first.iter().copied()
    }

    /// Adds an id, and evicts the oldest one if the set is full.
    pub(super) fn insert(&mut self, topic_id: Uuid) {
        if !self.ids.insert(topic_id) {
            return;
        }
        if self.oldest_first.len() == DELETIONS_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.ids.remove(&oldest);
        }
        self.oldest_first.push_back(topic_id);
    }

    pub(super) fn remove(&mut self, topic_id: Uuid) {
        if self.ids.remove(&topic_id) {
            self.oldest_first.retain(|id| *id != topic_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use coord_base::types::BrokerId;

    use super::*;
    use crate::decide::FORMAT_VERSION;
    use crate::{MetadataImage, MetadataRecord, PartitionImage, decode_entry, encode_entry};

    const A: Uuid = Uuid::from_u128(1);
    const B: Uuid = Uuid::from_u128(2);

    fn create(topic_id: Uuid) -> MetadataRecord {
        let partition = PartitionImage::new(BrokerId(1), [BrokerId(1)].into(), [BrokerId(1)].into());
        let name = topic_id.to_string().into();
        MetadataRecord::Topic { topic_id, name, configs: Vec::new(), partitions: vec![partition.into()] }
    }

    fn format(level: i16) -> MetadataRecord {
        MetadataRecord::FeatureLevel { feature: FORMAT_VERSION.to_owned(), level }
    }

    fn replayed(records: &[MetadataRecord]) -> MetadataImage {
        let mut image = MetadataImage::new();
        image.replay_all(&decode_entry(&encode_entry(records)).unwrap()).unwrap();
        image
    }

    fn after_deleting_a(level: i16) -> MetadataImage {
        replayed(&[format(level), create(A), MetadataRecord::RemoveTopic { topic_id: A }])
    }

    #[test]
    fn a_deletion_survives_snapshots_from_format_version_3_on() {
        let image = after_deleting_a(3);
        assert!(image.is_deleted(A) && !image.is_deleted(B));
        assert_eq!(replayed(&image.snapshot()), image);
    }

    #[test]
    fn before_format_version_3_a_deletion_is_kept_in_memory_only() {
        let mut image = after_deleting_a(2);
        let mut copy = replayed(&image.snapshot());
        assert!(image.is_deleted(A) && !copy.is_deleted(A));
        copy.inherit_deletions(&image);
        assert!(copy.is_deleted(A));
        image.replay(&format(3)).unwrap();
        assert!(replayed(&image.snapshot()).is_deleted(A));
    }

    #[test]
    fn an_existing_topic_never_counts_as_deleted() {
        let mut image = after_deleting_a(2);
        let mut recreated = replayed(&[format(2), create(A)]);
        recreated.inherit_deletions(&image);
        assert!(!recreated.is_deleted(A));
        image.replay_all(&[create(A), MetadataRecord::DeletedTopics { topic_ids: vec![A, B] }]).unwrap();
        assert!(!image.is_deleted(A) && image.is_deleted(B));
    }

    #[test]
    fn the_oldest_deletions_are_evicted() {
        let topic_ids = (1..=DELETIONS_MAX as u128 + 1).map(Uuid::from_u128).collect();
        let image = replayed(&[MetadataRecord::DeletedTopics { topic_ids }]);
        assert!(!image.is_deleted(A) && image.is_deleted(B));
        assert_eq!(image.deleted_topics().len(), DELETIONS_MAX);
    }
}
