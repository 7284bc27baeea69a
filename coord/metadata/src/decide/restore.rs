//! Copies the metadata of a restore point into an empty cluster.

use std::sync::Arc;

use coord_base::config::ConfigResourceType;
use coord_base::error::CoordError;
use coord_base::names::{GROUP_METADATA_TOPIC, REMOTE_LOGS_TOPIC, TRANSACTION_STATE_TOPIC};
use coord_base::types::BrokerId;
use storage::remote::RestorePointId;

use super::partitions::{new_partitions, with_eligible_leaders};
use super::security::{AlterCredential, alter_credentials};
use super::{DecideContext, Decision};
use crate::slots::SlotAssigner;
use crate::{ActiveRestore, Backup, MetadataImage, MetadataRecord, PartitionImage, TopicImage, placement};

/// The amount by which epochs are raised to exceed all lost ones. A quorum recovery raises leader and
/// partition epochs. A restore raises leader epochs, once for each takeover since its restore point.
pub const EPOCH_JUMP: i32 = 1 << 16;
/// The amount by which a quorum recovery raises producer ids and metadata offsets, from which broker epochs
/// are taken. A restore raises producer ids by it, once for each takeover since its restore point.
pub const ID_JUMP: i64 = 1 << 32;

/// Internal topics that client requests may have created before the restore, which replaces them. The caller
/// checks that the znode tree is empty.
const REPLACED_TOPICS: [&str; 3] =
    [GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC, coord_base::names::ZNODES_TOPIC];

pub(super) fn check_not_restoring(image: &MetadataImage) -> Result<(), CoordError> {
    image.restoring().map_or(Ok(()), |_| Err(CoordError::Restoring))
}

/// Checks that the cluster is empty and ready for a restore.
pub fn check_restorable(image: &MetadataImage) -> Result<(), CoordError> {
    check_not_restoring(image)?;
    let blocks_restore = |name: &str| !REPLACED_TOPICS.contains(&name) && name != REMOTE_LOGS_TOPIC;
    let message = if let Some(topic) =
        image.topics().find(|topic| blocks_restore(&topic.name) && !topic.is_audit_log())
    {
        match image.backup().filter(|backup| backup.owner >> 32 > 0) {
            Some(backup) => format!(
                "This cluster is already restored from backup {:016x}. Another restore needs an empty cluster.",
                backup.id
            ),
            None => format!("A restore needs an empty cluster, but topic {} exists.", topic.name),
        }
    } else if let Some(mirror) = image.mirrors().iter().next() {
        format!("A restore needs an empty cluster, but mirror {} exists.", mirror.name)
    } else if image.next_producer_id() > 0 {
        "A restore needs an empty cluster, but this one has issued producer ids, which the restored logs may contain. Stop the producers, and start the nodes with empty data directories.".to_owned()
    } else if image.format_version() < storage::data_dir::FormatVersion::V2 {
        "A restore needs format version 2.".to_owned()
    } else if let Some(broker) = image.brokers().find(|broker| broker.fenced) {
        format!("A restore needs all brokers, but broker {} is offline.", broker.id)
    } else {
        return Ok(());
    };
    Err(CoordError::InvalidRequest(message))
}

/// Begins to restore `point` from backup `id`, which `owner` has claimed.
///
/// The cluster's users are deleted: they come from `bootstrap_users_file`, which may have users and passwords
/// that the source cluster had revoked. Only the user `requester` is kept, so that the restore cannot lock
/// out its operator.
pub fn begin_restore(
    image: &MetadataImage,
    (id, owner): (u64, u64),
    point: RestorePointId,
    next_producer_id: i64,
    requester: Option<&str>,
    context: &mut DecideContext<'_>,
) -> Result<Decision<()>, CoordError> {
    check_restorable(image)?;
    let session_secret = (0..4).flat_map(|_| (context.random)().to_be_bytes()).collect();
    let next_producer_id = next_producer_id.saturating_add(ID_JUMP * i64::from(point.takeovers_until(owner)));
    let mut records = vec![
        MetadataRecord::Backup(Backup {
            id,
            owner,
            lease_epoch: 0,
            restoring: Some(ActiveRestore { point, session_secret }),
        }),
        MetadataRecord::ProducerIds { broker_id: BrokerId(0), broker_epoch: 0, next_producer_id },
    ];
    records.extend(
        REPLACED_TOPICS
            .iter()
            .chain(&[coord_base::names::AUDIT_TOPIC])
            .filter_map(|name| Some(MetadataRecord::RemoveTopic { topic_id: image.topic(name)?.id })),
    );
    let credentials = &image.security().credentials;
    let deletions = credentials.users().filter(|user| Some(*user) != requester).flat_map(|user| {
        credentials.for_user(user).map(move |(mechanism, _)| AlterCredential {
            user: user.to_owned(),
            mechanism: mechanism.wire(),
            credential: None,
        })
    });
    records.extend(alter_credentials(image, deletions.collect())?.records);
    Ok(Decision { records, reply: () })
}

/// Restores a batch of records from a restore point's metadata snapshot. Idempotent. The cluster keeps its
/// nodes, per-broker configs and features, and the credentials that [`begin_restore`] did not delete.
pub fn restore_metadata(
    image: &MetadataImage,
    saved: Vec<MetadataRecord>,
    context: &mut DecideContext<'_>,
) -> Result<Decision<()>, CoordError> {
    let (mut records, mut slots) = (Vec::new(), SlotAssigner::new(image));
    let Some(Backup { owner, restoring: Some(restoring), .. }) = image.backup() else {
        return Ok(Decision::unchanged(()));
    };
    let epoch_jump = EPOCH_JUMP * restoring.point.takeovers_until(*owner);
    for record in saved {
        match record {
            MetadataRecord::Topic { topic_id, name, configs, partitions } if image.topic(&name).is_none() => {
                let topic =
                    TopicImage { id: topic_id, name, partitions, configs: configs.into_iter().collect() };
                records.push(place_topic(image, &topic, &mut slots, context, |saved, state| {
                    state.leader_epoch.0 = saved.leader_epoch.0.saturating_add(epoch_jump)
                })?);
            }
            MetadataRecord::ResourceConfig {
                resource_type: ConfigResourceType::Broker,
                ref resource_name,
                ..
            } if !resource_name.is_empty() => {}
            MetadataRecord::ScramCredential { ref user, mechanism, .. }
                if image.security().credentials.for_user(user).any(|(known, _)| known == mechanism) => {}
            MetadataRecord::DeletedTopics { .. } | MetadataRecord::Mirror(_)
                if image.format_version() >= storage::data_dir::FormatVersion::V3 =>
            {
                records.push(record)
            }
            MetadataRecord::ResourceConfig { .. }
            | MetadataRecord::AccessControlEntry { .. }
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::DelegationToken { .. }
            | MetadataRecord::ClientQuota { .. } => records.push(record),
            _ => {}
        }
    }
    Ok(Decision { records, reply: () })
}

/// Returns the record that creates `topic` in this cluster, with the replication factor capped at the number
/// of brokers.
pub(super) fn place_topic(
    image: &MetadataImage,
    topic: &TopicImage,
    slots: &mut SlotAssigner,
    context: &mut DecideContext<'_>,
    set_epochs: impl Fn(&PartitionImage, &mut PartitionImage),
) -> Result<MetadataRecord, CoordError> {
    let factor = topic
        .partitions
        .iter()
        .map(|state| state.replicas.len() - state.removing_replicas.len())
        .max()
        .unwrap_or(1);
    let place = if topic.is_internal() { placement::place_internal } else { placement::place };
    let replica_lists = place(
        image,
        topic.partitions.len(),
        factor.min(image.brokers().len()).max(1) as i16,
        context.random,
    )?;
    let mut partitions = new_partitions(image, replica_lists, 0)?;
    topic.partitions.iter().zip(&mut partitions).for_each(|(old, new)| set_epochs(old, new));
    let mut partitions = with_eligible_leaders(partitions, &topic.configs);
    slots.assign(None, &mut partitions);
    let configs = topic
        .configs
        .clone()
        .into_iter()
        .filter(|(name, _)| !name.ends_with(".throttled.replicas"))
        .collect();
    Ok(MetadataRecord::Topic { topic_id: topic.id, name: Arc::clone(&topic.name), configs, partitions })
}
