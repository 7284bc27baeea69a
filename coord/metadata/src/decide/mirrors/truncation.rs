//! The controller's part of a resync: the topic that receives a log's suffix, and the leader epoch in which
//! the replicas discard that suffix.

use coord_base::config::{MIRROR_ROLE, ROLE_DIVERGED};
use coord_base::error::CoordError;
use coord_base::security::acl::{AclBinding, PatternType, Permission, ResourceType};
use coord_base::security::acls::Acls;
use coord_base::types::LeaderEpoch;
use storage::{Offset, TopicIdPartition};
use uuid::Uuid;

use crate::decide::{CreateTopicsOptions, DecideContext, NewTopic, TieringRules, create_topics};
use crate::mirror::{CopiedEntry, Mirror, MirrorChange, MirrorPartition, PartitionState, Resync, Truncation};
use crate::{MetadataImage, MetadataRecord, PartitionImage, TopicImage};

/// Whatever the broker's defaults are, the topic accepts any record, syncs it, and never deletes it.
const CONFIGS: [(&str, &str); 10] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("flush.messages", "1"),
    ("unclean.leader.election.enable", "false"),
    ("compression.type", "producer"),
    ("max.message.bytes", "2147483647"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
];

/// `NAME.diverged`. The end of a name that is too long for that is replaced by the topic's id.
pub fn diverged_topic_name(topic: &TopicImage) -> String {
    match topic.name.len() <= 240 {
        true => format!("{}.diverged", topic.name),
        false => format!("{}.{}.diverged", &topic.name[..207], topic.id.simple()),
    }
}

/// The literal ACLs that make `NAME.diverged` as protected as `topic` is by `acls`, each with the entry that it
/// derives from. A grant on a prefix such as `NAME.` does not apply to the topic, so it is denied.
pub fn diverged_acls<'a>(acls: &'a Acls, topic: &TopicImage) -> Vec<(AclBinding, &'a AclBinding)> {
    let name = diverged_topic_name(topic);
    let literal = |origin: &AclBinding| AclBinding {
        resource_name: name.clone(),
        pattern_type: PatternType::Literal,
        ..origin.clone()
    };
    let mut entries: Vec<_> =
        acls.for_resource(ResourceType::Topic, &topic.name).map(|acl| (literal(acl), acl)).collect();
    let is_foreign_grant = |acl: &&AclBinding| {
        (acl.pattern_type, acl.permission) == (PatternType::Prefixed, Permission::Allow)
            && entries.iter().all(|(granted, _)| *granted != literal(acl))
    };
    let denial = |grant| (AclBinding { permission: Permission::Deny, ..literal(grant) }, grant);
    let denials: Vec<_> =
        acls.for_resource(ResourceType::Topic, &name).filter(is_foreign_grant).map(denial).collect();
    entries.extend(denials);
    entries
}

/// Creates `NAME.diverged` with one partition and the ACLs of `topic`, unless it exists.
pub fn create_diverged_topic(
    image: &MetadataImage,
    topic: &TopicImage,
    context: &mut DecideContext<'_>,
) -> Result<Vec<MetadataRecord>, CoordError> {
    let name = diverged_topic_name(topic);
    if let Some(existing) = image.topic(&name) {
        let is_ours = existing.configs.get(MIRROR_ROLE).is_some_and(|role| role == ROLE_DIVERGED);
        return if is_ours { Ok(Vec::new()) } else { Err(CoordError::TopicAlreadyExists(name)) };
    }
    let inherited = ["remote.storage.enable", "min.insync.replicas", "segment.bytes"]
        .into_iter()
        .filter_map(|config| Some((config, topic.configs.get(config)?.as_str())));
    let configs = CONFIGS.into_iter().chain(inherited);
    let mut new = NewTopic {
        name: name.clone(),
        num_partitions: 1,
        replication_factor: topic.partitions[0].replication_factor() as i16,
        assignments: Vec::new(),
        configs: configs.map(|(config, value)| (config.to_owned(), Some(value.to_owned()))).collect(),
    };
    let options = CreateTopicsOptions {
        tiering: TieringRules::ALLOWED,
        validate_only: false,
        default_partitions: 1,
        default_replication_factor: 1,
    };
    let mut created = loop {
        let mut decision = create_topics(image, std::slice::from_ref(&new), options, context)?;
        match decision.reply.remove(0).1 {
            // A failover must not wait for brokers that are gone.
            Err(CoordError::InvalidReplicationFactor(_)) if new.replication_factor > 1 => {
                new.replication_factor -= 1
            }
            outcome => break outcome.map(|_| decision.records)?,
        }
    };
    if let Some(MetadataRecord::Topic { configs, .. }) = created.first_mut() {
        configs.push((MIRROR_ROLE.to_owned(), ROLE_DIVERGED.to_owned()));
    }
    let acls = &image.security().acls;
    let (wanted, mirror) = (diverged_acls(acls, topic), image.mirrors().of_topic(topic.id));
    // A prefix or a wildcard may already cover the new name.
    let missing = wanted.into_iter().filter(|(entry, origin)| {
        entry.permission != origin.permission
            || acls.for_resource(ResourceType::Topic, &name).all(|applied| applied != *origin)
    });
    let missing: Vec<_> = missing.filter(|(entry, _)| !acls.contains(entry)).collect();
    let entries = missing.iter().map(|(entry, _)| Ok(entry.clone())).collect();
    let mut records = crate::decide::create_acls(image, entries)?.records;
    // The mirror revokes what it has granted on the topic here too.
    for (entry, origin) in missing {
        if let Some(mirror) = mirror.filter(|it| it.copied.contains(&CopiedEntry::Acl(origin.clone()))) {
            records.push(MirrorChange::Copied(CopiedEntry::Acl(entry), true).record(&mirror.name));
        }
    }
    records.extend(created);
    Ok(records)
}

/// A leader asks for `NAME.diverged`. If that cannot be created, the leader reports why.
pub(super) fn on_has_suffix(
    image: &MetadataImage,
    topic_id: Uuid,
    context: &mut DecideContext<'_>,
) -> Vec<MetadataRecord> {
    let created = image.topic_by_id(topic_id).map(|topic| create_diverged_topic(image, topic, context));
    created.and_then(Result::ok).unwrap_or_default()
}

/// A leader has saved its suffix. As in an unclean election, it becomes the only complete replica, so that the
/// others truncate to its log whenever they return.
pub(super) fn on_saved(
    image: &MetadataImage,
    mirror: &Mirror,
    id: TopicIdPartition,
    truncation: Truncation,
) -> Vec<MetadataRecord> {
    let (Some(partition), Some(state)) = (mirror.partition(id), image.partition(id)) else {
        return Vec::new();
    };
    let fits = match partition.state {
        PartitionState::Resyncing(Resync::ToCut(offset)) => truncation.end == offset,
        PartitionState::Resyncing(Resync::ToSource(limit)) => {
            limit.is_none_or(|limit| truncation.end <= limit)
        }
        _ => false,
    };
    if !fits || truncation.leader_epoch != state.leader_epoch || !state.leader.is_some() {
        return Vec::new();
    }
    let leader_epoch = LeaderEpoch(state.leader_epoch.0 + 1);
    let next = PartitionImage {
        leader_epoch,
        last_unclean_epoch: leader_epoch,
        partition_epoch: state.partition_epoch + 1,
        in_sync_replicas: [state.leader].into(),
        eligible_leader_replicas: Box::default(),
        ..state.clone()
    };
    // Tombstones must be copied again from the first removed batch on.
    let times = [partition.caught_up_ms, truncation.removed_ms];
    let truncating = MirrorPartition {
        state: PartitionState::Truncating(truncation),
        source_epochs: Vec::new(),
        caught_up_ms: times.into_iter().flatten().min().filter(|_| !truncation.restarts),
        first_copy: partition.first_copy.filter(|_| !truncation.restarts),
        replaced_from: partition.replaced_from.into_iter().chain(truncation.replaced_from).min(),
        may_be_trimmed: partition.may_be_trimmed && !truncation.restarts,
        kept_below: if truncation.restarts { Offset::ZERO } else { partition.kept_below },
        lost: partition.lost.clone().filter(|lost| !truncation.restarts && lost.start < truncation.end),
    };
    // The state comes first, so that the leader never leads the new epoch with its old log.
    let mut records = vec![
        MirrorChange::Partition(id, truncating).record(&mirror.name),
        MetadataRecord::PartitionChange {
            topic_id: id.topic_id,
            partition: id.partition,
            state: next.into(),
        },
    ];
    let cut_end = mirror.cut.as_ref().zip(mirror.source_id(id)).and_then(|(cut, id)| cut.end(id));
    if matches!(partition.state, PartitionState::Resyncing(Resync::ToSource(_)))
        && cut_end.is_some_and(|end| truncation.end < end.offset)
    {
        records.push(MirrorChange::Cut(None).record(&mirror.name));
    }
    records
}
