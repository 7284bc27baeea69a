//! Applies metadata changes to a shard.
//!
//! Logs are created before their topic enters the image, and removed after it has left, so a partition that
//! the image assigns to the shard always has its log. Records are applied one by one, so a topic that is
//! deleted and recreated in one batch has its old data removed first. Other tasks may see the image between
//! two records of one decision.

use std::rc::Rc;

use broker_config::authorizer::affects_authorizer;
use coord::config::ConfigResourceType;
use coord::metadata::{MetadataImage, MetadataRecord};
use storage::StorageError;
use uuid::Uuid;

use super::error::ControllerError;
use super::host::MetadataHost;
use crate::coordinators::changes::ShardChange;
use crate::coordinators::groups;
use crate::metadata::{assignment, replicas};

/// Applies the records in order. The image is updated in place, because no task holds it across an `await`.
pub async fn apply_records<H: MetadataHost>(
    host: &Rc<H>,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    let mut deleted: Vec<Rc<str>> = Vec::new();
    for (index, record) in records.iter().enumerate() {
        if let MetadataRecord::Topic { .. } = record {
            // Remove the committed offsets of the topics deleted so far. Doing so later would also remove
            // offsets that were committed for a recreated topic in between.
            groups::on_topics_deleted(host, std::mem::take(&mut deleted));
        }
        let removed = removed_topic(host, record);
        assignment::before_replay(host, record).await.map_err(|error| store_failed(&**host, &error))?;
        host.shard_image().replay(record).map_err(failed)?;
        host.shard_image().departures.on_record_replayed(record, || host.now_ms());
        host.groups().metadata_cache.on_record_replayed(record);
        // Refresh once per run of config records, because the records that follow may depend on them.
        if affects_broker_config(record) && !records.get(index + 1).is_some_and(affects_broker_config) {
            host.on_configs_changed();
        }
        replicas::on_record_replayed(host, record);
        if let MetadataRecord::Topic { topic_id, .. } = record
            && let Some(topic) = host.image().topic_by_id(*topic_id)
        {
            host.notify_coordinators(ShardChange::TopicCreated(topic));
        }
        if let Some(name) = removed {
            // Coordinators must not append to logs that are being deleted.
            host.notify_coordinators(ShardChange::TopicDeleted(&name));
            deleted.push(name);
        }
        assignment::after_replay(host, record).await.map_err(|error| store_failed(&**host, &error))?;
    }
    groups::on_topics_deleted(host, deleted);
    host.on_records_applied();
    Ok(())
}

fn affects_broker_config(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::ResourceConfig { resource_type: ConfigResourceType::Broker, .. })
        || affects_authorizer(record)
}

/// The name of the topic that the record removes, if any.
fn removed_topic<H: MetadataHost>(host: &Rc<H>, record: &MetadataRecord) -> Option<Rc<str>> {
    let MetadataRecord::RemoveTopic { topic_id } = record else { return None };
    host.image().topic_by_id(*topic_id).map(|topic| Rc::from(&*topic.name))
}

/// The ids of the topics in `source` that `image` lacks.
fn missing_in(image: &MetadataImage, source: &MetadataImage) -> Vec<Uuid> {
    source.topics().map(|topic| topic.id).filter(|id| image.topic_by_id(*id).is_none()).collect()
}

/// Removes the topics that the `next` image lacks. A topic that `next` lists as deleted is handled like a
/// `RemoveTopic` record. For any other topic, the logs are quarantined, and the committed offsets are kept
/// unless another topic has taken the name.
pub async fn drop_topics<H: MetadataHost>(host: &Rc<H>, next: &MetadataImage) -> Result<(), ControllerError> {
    let missing = missing_in(next, &host.image());
    let (deleted, unknown): (Vec<_>, Vec<_>) = missing.into_iter().partition(|id| next.is_deleted(*id));
    let deleted = deleted.into_iter().map(|topic_id| MetadataRecord::RemoveTopic { topic_id });
    apply_records(host, &deleted.collect::<Vec<_>>()).await?;
    for topic_id in unknown {
        let Some(name) = removed_topic(host, &MetadataRecord::RemoveTopic { topic_id }) else { continue };
        host.shard_image().forget_topic(topic_id);
        host.groups().metadata_cache.invalidate();
        replicas::remove_topic(host, topic_id);
        host.notify_coordinators(ShardChange::TopicDeleted(&name));
        if next.topic(&name).is_some() {
            groups::on_topics_deleted(host, vec![name]);
        }
    }
    assignment::remove_unassigned(host).await.map_err(|error| store_failed(&**host, &error))
}

/// Replaces the shard's image. Logs of new partitions are created before the switch, and those of reassigned
/// partitions are removed after it.
pub async fn apply_image<H: MetadataHost>(host: &Rc<H>, image: MetadataImage) -> Result<(), ControllerError> {
    // Drop topics first, because a new topic may reuse the name and the directories of a removed one.
    drop_topics(host, &image).await?;
    let created = missing_in(&host.image(), &image);
    assignment::create_missing(host, &image).await.map_err(|error| store_failed(&**host, &error))?;
    host.shard_image().replace(Rc::new(image));
    host.groups().metadata_cache.invalidate();
    // Replicas read the default of `min.insync.replicas`, so configs come first.
    host.on_configs_changed();
    replicas::on_image_replaced(host);
    let image = host.image();
    for topic in created.iter().filter_map(|id| image.topic_by_id(*id)) {
        host.notify_coordinators(ShardChange::TopicCreated(topic));
    }
    drop(image);
    assignment::remove_unassigned(host).await.map_err(|error| store_failed(&**host, &error))?;
    Ok(())
}

/// Converts a storage error. In a data directory other than the primary one, also fails the store, so that a
/// faulty disk is offline after the restart.
fn store_failed(host: &impl MetadataHost, error: &StorageError) -> ControllerError {
    if host.directory() > 0 {
        host.fail_store("cannot create or delete a log", error);
    }
    failed(error)
}

fn failed(error: impl std::fmt::Display) -> ControllerError {
    ControllerError::Failed(error.to_string())
}
