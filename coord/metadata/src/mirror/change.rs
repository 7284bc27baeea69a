//! The metadata records of mirrors, and their replay. Each is encoded as a [`Document`].

use std::sync::Arc;

use bytes::Bytes;
use coord_base::codec::{Reader, Writer};
use coord_base::security::AclBinding;
use coord_base::security::quotas::{QuotaEntity, QuotaKey};
use storage::remote::codec::{Document, Wire};
use storage::{TopicIdPartition, wire_enum, wire_struct};
use uuid::Uuid;

use super::{
    CompactableEnds, Cut, Mirror, MirrorPartition, MirrorStatus, MirrorTopic, Mirrors, PartitionState,
    Problem,
};
use crate::{Conflict, MetadataRecord, security_records};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorRecord {
    pub name: String,
    pub change: MirrorChange,
}
wire_struct!(MirrorRecord: name, change);

impl Document for MirrorRecord {
    const MAGIC: [u8; 4] = *b"MIRR";
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorChange {
    /// Creates the mirror, or replaces its status.
    Status(Arc<MirrorStatus>),
    /// Removes the mirror. Its topics, ACLs and quotas stay.
    Remove,
    /// Links a local topic, or replaces or removes its link. Deleting a topic also removes the link.
    Topic(Uuid, Option<Arc<MirrorTopic>>),
    Partition(TopicIdPartition, MirrorPartition),
    Cut(Option<Arc<Cut>>),
    /// Whether the mirror owns an entry.
    Copied(CopiedEntry, bool),
    Problems(Vec<Problem>),
    CompactableEnds(Arc<CompactableEnds>),
}
wire_enum!(MirrorChange: 0 Status(status), 1 Remove, 2 Topic(id, topic), 3 Partition(id, partition), 4 Cut(cut), 5 Copied(entry, is_owned), 6 Problems(problems), 7 CompactableEnds(ends));

impl MirrorChange {
    /// The record that applies this change to the mirror `name`.
    pub fn record(self, name: &str) -> MetadataRecord {
        MetadataRecord::Mirror(MirrorRecord { name: name.to_owned(), change: self })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopiedEntry {
    Acl(AclBinding),
    Quota(QuotaEntity, QuotaKey),
    /// A context of the schema registry, by its prefix. Only the mirror changes it.
    SchemaContext(String),
    /// A group that has copied offsets, but is not in the cut. A return to that cut removes them.
    Group(String),
}

/// What a mirror has copied, for the former source's failback.
pub struct CopiedEntries {
    pub entries: Vec<CopiedEntry>,
}
wire_struct!(CopiedEntries: entries);

impl Document for CopiedEntries {
    const MAGIC: [u8; 4] = *b"MCPY";
}

/// A u8 for the kind, and a name or the bytes of the security record that would remove the entry.
impl Wire for CopiedEntry {
    fn put(&self, out: &mut Vec<u8>) {
        let mut w = Writer::default();
        let kind: u8 = match self {
            CopiedEntry::Quota(entity, key) => {
                security_records::encode_quota(&mut w, entity, *key, None);
                0
            }
            CopiedEntry::Acl(acl) => {
                security_records::encode_acl(&mut w, acl, true);
                1
            }
            CopiedEntry::SchemaContext(prefix) => {
                w.bytes.extend(prefix.as_bytes());
                2
            }
            CopiedEntry::Group(group) => {
                w.bytes.extend(group.as_bytes());
                3
            }
        };
        kind.put(out);
        Bytes::from(w.bytes).put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (kind, body) = (u8::take(bytes)?, Bytes::take(bytes)?);
        let r = &mut Reader::new(&body);
        match kind {
            0 => {
                security_records::decode_quota(r).ok().map(|(entity, key, _)| CopiedEntry::Quota(entity, key))
            }
            1 => security_records::decode_acl(r).ok().map(|(acl, _)| CopiedEntry::Acl(acl)),
            2 => String::from_utf8(body.to_vec()).ok().map(CopiedEntry::SchemaContext),
            3 => String::from_utf8(body.to_vec()).ok().map(CopiedEntry::Group),
            _ => None,
        }
    }
}

impl Mirrors {
    pub(crate) fn apply(&mut self, MirrorRecord { name, change }: &MirrorRecord) -> Result<(), Conflict> {
        let Some(mirror) = self.0.get_mut(name).map(Arc::make_mut) else {
            let MirrorChange::Status(status) = change else {
                return Err(Conflict::UnknownMirror(name.clone()));
            };
            let mirror = Mirror {
                name: name.clone(),
                status: (**status).clone(),
                topics: Default::default(),
                cut: None,
                compactable_ends: Arc::default(),
                copied: Arc::default(),
                problems: Vec::new(),
            };
            self.0.insert(name.clone(), Arc::new(mirror));
            return Ok(());
        };
        match change {
            MirrorChange::Status(status) => mirror.status = (**status).clone(),
            MirrorChange::Remove => drop(self.0.remove(name)),
            MirrorChange::Topic(id, Some(topic)) => drop(mirror.topics.insert(*id, Arc::clone(topic))),
            MirrorChange::Topic(id, None) => drop(mirror.topics.remove(id)),
            MirrorChange::Partition(id, partition) => {
                *mirror.partition_mut(*id).ok_or(Conflict::UnknownTopicId(id.topic_id))? = partition.clone();
            }
            MirrorChange::Cut(cut) => mirror.cut.clone_from(cut),
            MirrorChange::Copied(entry, is_owned) => {
                let copied = Arc::make_mut(&mut mirror.copied);
                let _was_changed =
                    if *is_owned { copied.insert(entry.clone()) } else { copied.remove(entry) };
            }
            MirrorChange::Problems(problems) => mirror.problems.clone_from(problems),
            MirrorChange::CompactableEnds(ends) => mirror.compactable_ends.clone_from(ends),
        }
        Ok(())
    }

    /// After an unclean election, a copy may end before the cut. A resync's truncation is no such loss.
    pub(crate) fn on_unclean_election(&mut self, id: TopicIdPartition) {
        let is_affected = |mirror: &&mut Arc<Mirror>| {
            let state = mirror.partition(id).map(|partition| &partition.state);
            !matches!(state, None | Some(PartitionState::Truncating(_)))
        };
        if let Some(mirror) = self.0.values_mut().find(is_affected).map(Arc::make_mut) {
            // A switch in progress needs its cut, and checks the logs itself.
            mirror.cut.take_if(|_| mirror.status.phase.has_copies());
            mirror.partition_mut(id).into_iter().for_each(MirrorPartition::forget_progress);
        }
    }

    pub(crate) fn unlink(&mut self, topic_id: Uuid) {
        for mirror in self.0.values_mut().filter(|mirror| mirror.topics.contains_key(&topic_id)) {
            let mirror = Arc::make_mut(mirror);
            // If the topic is copied again, its new log does not reach the cut.
            if let (Some(topic), Some(cut)) = (mirror.topics.remove(&topic_id), &mut mirror.cut) {
                let cut = Arc::make_mut(cut);
                cut.absent_topics
                    .extend(cut.ends.remove(&topic.source_topic_id).map(|_| topic.source_topic_id));
            }
        }
    }
}

impl Mirror {
    fn partition_mut(&mut self, id: TopicIdPartition) -> Option<&mut MirrorPartition> {
        Arc::make_mut(self.topics.get_mut(&id.topic_id)?).partitions.get_mut(id.partition.0 as usize)
    }

    /// The records that rebuild this mirror. Defaults are omitted, because a snapshot must not have more records
    /// than the log that it replaces.
    pub(crate) fn snapshot(&self) -> impl Iterator<Item = MetadataRecord> {
        let topics = self.topics.iter().map(|(id, topic)| MirrorChange::Topic(*id, Some(Arc::clone(topic))));
        let copied = self.copied.iter().map(|entry| MirrorChange::Copied(entry.clone(), true));
        let whole = [
            Some(MirrorChange::Status(Arc::new(self.status.clone()))),
            self.cut.is_some().then(|| MirrorChange::Cut(self.cut.clone())),
            (!self.problems.is_empty()).then(|| MirrorChange::Problems(self.problems.clone())),
            (!self.compactable_ends.is_empty())
                .then(|| MirrorChange::CompactableEnds(self.compactable_ends.clone())),
        ];
        whole.into_iter().flatten().chain(topics).chain(copied).map(|change| change.record(&self.name))
    }
}
