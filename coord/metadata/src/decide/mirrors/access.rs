//! The ACLs, quotas and schema contexts that a mirror copies, and therefore owns.

use std::collections::BTreeSet;

use coord_base::config::ROLE_DIVERGED;
use coord_base::error::CoordError;
use coord_base::security::acl::{AclBinding, ResourceType};
use coord_base::security::acls::Acls;
use coord_base::security::quotas::{QuotaEntity, QuotaKey, QuotaValue};

use super::diverged_topic_name;
use super::topics::copying_mirror;
use crate::decide::security::with_security_enabled;
use crate::mirror::{CopiedEntry, MirrorChange};
use crate::{Decision, MetadataImage, MetadataRecord, TopicImage};

/// A validated change of an entry that the mirror owns, or comes to own.
#[derive(Debug, Clone, PartialEq)]
pub enum AccessChange {
    /// Adds or removes an ACL. One that another mirror also owns is not removed.
    Acl(AclBinding, bool),
    Quota(QuotaEntity, QuotaKey, Option<f64>),
}

/// The entries of `acls` that apply to a topic of this cluster's own: one that is not internal, not `is_copy`, and
/// not the `NAME.diverged` of a copy.
pub fn acls_of_other_topics(
    image: &MetadataImage,
    acls: &Acls,
    is_copy: &dyn Fn(&TopicImage) -> bool,
) -> BTreeSet<AclBinding> {
    let (copies, others): (Vec<_>, Vec<_>) = image.topics().partition(|topic| is_copy(topic));
    let saved: BTreeSet<_> = copies.into_iter().map(|topic| diverged_topic_name(topic)).collect();
    let is_saved =
        |topic: &TopicImage| topic.mirror_role() == Some(ROLE_DIVERGED) && saved.contains(&*topic.name);
    let own = others.into_iter().filter(|topic| !topic.is_internal() && !is_saved(topic));
    own.flat_map(|topic| acls.for_resource(ResourceType::Topic, &topic.name)).cloned().collect()
}

/// Applies the changes in order. Replies with those that affect more than the ownership.
pub fn copy_access(
    image: &MetadataImage,
    name: &str,
    changes: Vec<AccessChange>,
) -> Result<Decision<Vec<AccessChange>>, CoordError> {
    copying_mirror(image, name)?;
    let (mut records, mut reply) = (Vec::new(), Vec::new());
    for change in changes {
        let (entry, is_owned, record) = match change.clone() {
            AccessChange::Acl(acl, is_added) => {
                let entry = CopiedEntry::Acl(acl.clone());
                let is_shared =
                    image.mirrors().iter().any(|other| other.name != name && other.copied.contains(&entry));
                let is_changed = image.security().acls.contains(&acl) != is_added && (is_added || !is_shared);
                let record = MetadataRecord::AccessControlEntry { entry: acl, is_removed: !is_added };
                (entry, is_added, is_changed.then_some(record))
            }
            AccessChange::Quota(entity, key, value) => {
                let is_changed = image.security().quotas.get(&entity, key) != value;
                let record =
                    MetadataRecord::ClientQuota { entity: entity.clone(), key, value: value.map(QuotaValue) };
                (CopiedEntry::Quota(entity, key), value.is_some(), is_changed.then_some(record))
            }
        };
        reply.extend(record.is_some().then_some(change));
        records.extend(record);
        records.push(MirrorChange::Copied(entry, is_owned).record(name));
    }
    Ok(Decision { records: with_security_enabled(image, records)?, reply })
}

/// Makes schema contexts read-only for everybody but the mirror. Fails if another mirror owns one of them.
pub fn claim_schema_contexts(
    image: &MetadataImage,
    name: &str,
    prefixes: Vec<String>,
) -> Result<Decision<()>, CoordError> {
    copying_mirror(image, name)?;
    let mut records = Vec::new();
    for entry in prefixes.into_iter().map(CopiedEntry::SchemaContext) {
        if let Some(other) =
            image.mirrors().iter().find(|other| other.name != name && other.copied.contains(&entry))
        {
            return super::invalid(format!("mirror {} copies schemas into the same context", other.name));
        }
        records.push(MirrorChange::Copied(entry, true).record(name));
    }
    Ok(Decision { records, reply: () })
}

/// Makes schema contexts writable again, unless the mirror copies.
pub fn release_schema_contexts(image: &MetadataImage, name: &str, prefixes: Vec<String>) -> Decision<()> {
    let is_allowed = image.mirrors().get(name).is_some_and(|mirror| !mirror.status.phase.is_copying());
    let release = |prefix| MirrorChange::Copied(CopiedEntry::SchemaContext(prefix), false).record(name);
    Decision { records: prefixes.into_iter().filter(|_| is_allowed).map(release).collect(), reply: () }
}
