//! Topic ids in offset requests. A request has either names or ids. ACLs need the name and stored offsets
//! need both, so handlers first look up whichever is missing.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use coord::metadata::MetadataImage;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use uuid::Uuid;

use crate::api::call::Call;

/// The names and ids of a request's topics. They are sent with the request, because the coordinator's shard
/// may have a different metadata image.
#[derive(Debug, Clone)]
pub struct TopicNames {
    names: BTreeMap<Uuid, Arc<str>>,
    ids: BTreeMap<Arc<str>, Uuid>,
}

impl TopicNames {
    /// Looks up each topic by its id, or by its name if the id is nil.
    pub fn resolve<'a>(image: &MetadataImage, topics: impl Iterator<Item = (Uuid, &'a str)>) -> Self {
        let mut found = TopicNames { names: BTreeMap::new(), ids: BTreeMap::new() };
        for (id, name) in topics {
            match id.is_nil() {
                true => found.ids.extend(image.topic(name).map(|topic| (topic.name.clone(), topic.id))),
                false => found.names.extend(image.topic_by_id(id).map(|topic| (id, topic.name.clone()))),
            }
        }
        found
    }

    /// Sets the name of a known id, or the id of a known name. An unknown topic is left unchanged.
    pub fn fill(&self, id: &mut Uuid, name: &mut Cow<'_, str>) {
        if let Some(known) = self.names.get(id) {
            *name = known.to_string().into();
        } else if let Some(known) = self.ids.get(&**name) {
            *id = *known;
        }
    }
}

/// Checks that the client may commit offsets of a topic. Call it after [`TopicNames::fill`], which leaves the
/// name of an unknown topic id empty.
pub(crate) fn check_commit(call: &Call, first_version_with_ids: i16, topic: &str) -> Result<(), ErrorCode> {
    if call.version >= first_version_with_ids && topic.is_empty() {
        return Err(ErrorCode::UNKNOWN_TOPIC_ID);
    }
    call.authorize(Operation::Read, ResourceType::Topic, topic)
}
