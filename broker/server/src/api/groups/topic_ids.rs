//! Topic ids in offset requests. Offsets and ACLs are stored by topic name, so handlers resolve the ids first.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use coord::metadata::MetadataImage;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use uuid::Uuid;

use crate::api::call::Call;

/// The names of a request's topic ids. They go to the coordinator with the request, because its shard may have another image.
#[derive(Debug, Clone)]
pub(crate) struct TopicNames(BTreeMap<Uuid, Arc<str>>);

impl TopicNames {
    /// Empty for request versions with names, whose ids are nil.
    pub fn resolve(image: &MetadataImage, ids: impl Iterator<Item = Uuid>) -> Self {
        TopicNames(ids.filter_map(|id| Some((id, image.topic_by_id(id)?.name.clone()))).collect())
    }

    /// Sets the name of a known id. That of an unknown one stays empty.
    pub fn fill(&self, id: Uuid, name: &mut Cow<'_, str>) {
        if let Some(known) = self.0.get(&id) {
            *name = known.to_string().into();
        }
    }
}

/// Whether the client may commit offsets of a topic, after [`TopicNames::fill`].
pub(crate) fn check_commit(call: &Call, first_version_with_ids: i16, topic: &str) -> Result<(), ErrorCode> {
    if call.version >= first_version_with_ids && topic.is_empty() {
        return Err(ErrorCode::UNKNOWN_TOPIC_ID);
    }
    call.check(Operation::Read, ResourceType::Topic, topic)
}
