//! What a shard does with changes of the metadata.
//!
//! It makes the partition logs of new topics before its image shows them, and removes those of deleted topics after its image has forgotten them: whoever
//! finds a partition in the image finds its log. Records take effect one by one, so that a topic which is deleted and created again in one batch has its old
//! data removed first; between two records of one decision others may see the image.

use std::rc::Rc;

use broker_config::authorizer::affects_rules;
use coord::config::ConfigResourceType;
use coord::metadata::{MetadataImage, MetadataRecord};
use storage::StorageError;
use uuid::Uuid;

use super::backlog::Batch;
use super::error::ControllerError;
use super::host::MetadataHost;
use crate::coordinators::groups;
use crate::coordinators::kinds::Change;
use crate::metadata::{replicas, table};

/// Takes what is committed.
pub async fn take_batch<H: MetadataHost>(host: &Rc<H>, batch: Batch) -> Result<(), ControllerError> {
    match batch {
        Batch::Records(records) => take_records(host, &records).await,
        Batch::Image(image) => take_image(host, *image).await,
    }
}

/// Takes the records, one after the other: the image changes in place, because nobody holds it while this waits.
pub async fn take_records<H: MetadataHost>(
    host: &Rc<H>,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    let mut deleted: Vec<Rc<str>> = Vec::new();
    for record in records {
        if let MetadataRecord::Topic { .. } = record {
            // A topic that is created again under a name must not lose what is committed for it from now on.
            groups::topics_deleted(host, std::mem::take(&mut deleted));
        }
        let gone = removed_topic(host, record);
        table::before(host, record).await.map_err(|error| store_failed(&**host, &error))?;
        host.shard_image().replay(record).map_err(failed)?;
        host.groups().knowledge.record_replayed(record);
        replicas::record_replayed(host, record);
        if let MetadataRecord::Topic { topic_id, .. } = record
            && let Some(topic) = host.image().topic_by_id(*topic_id)
        {
            host.tell_coordinators(Change::TopicCreated(topic));
        }
        if let Some(name) = gone {
            // Coordinators must not append to logs that go.
            host.tell_coordinators(Change::TopicDeleted(&name));
            deleted.push(name);
        }
        table::after(host, record).await.map_err(|error| store_failed(&**host, &error))?;
    }
    groups::topics_deleted(host, deleted);
    host.records_taken();
    let concerns_brokers = |record: &MetadataRecord| {
        matches!(record, MetadataRecord::ResourceConfig { resource_type: ConfigResourceType::Broker, .. })
            || affects_rules(record)
    };
    if records.iter().any(concerns_brokers) {
        host.configs_changed();
    }
    Ok(())
}

/// The name of the topic that the record takes away.
fn removed_topic<H: MetadataHost>(host: &Rc<H>, record: &MetadataRecord) -> Option<Rc<str>> {
    let MetadataRecord::RemoveTopic { topic_id } = record else { return None };
    host.image().topic_by_id(*topic_id).map(|topic| Rc::from(&*topic.name))
}

/// The ids of the topics of `of` that `known` lacks.
fn missing_in(known: &MetadataImage, of: &MetadataImage) -> Vec<Uuid> {
    of.topics().map(|topic| topic.id).filter(|id| known.topic_by_id(*id).is_none()).collect()
}

/// Removes the topics that the `next` image lacks. Those whose deletion it records go as they do with records. The logs of the others are set
/// aside, and groups keep their offsets of them unless another topic has taken the name.
pub async fn drop_topics<H: MetadataHost>(host: &Rc<H>, next: &MetadataImage) -> Result<(), ControllerError> {
    let missing = missing_in(next, &host.image());
    let (deleted, unknown): (Vec<_>, Vec<_>) = missing.into_iter().partition(|id| next.is_deleted(*id));
    let deleted = deleted.into_iter().map(|topic_id| MetadataRecord::RemoveTopic { topic_id });
    take_records(host, &deleted.collect::<Vec<_>>()).await?;
    for topic_id in unknown {
        let Some(name) = removed_topic(host, &MetadataRecord::RemoveTopic { topic_id }) else { continue };
        host.shard_image().forget_topic(topic_id);
        host.groups().knowledge.image_replaced();
        replicas::forget_topic(host, topic_id);
        host.tell_coordinators(Change::TopicDeleted(&name));
        if next.topic(&name).is_some() {
            groups::topics_deleted(host, vec![name]);
        }
    }
    table::remove_others(host).await.map_err(|error| store_failed(&**host, &error))
}

/// Takes an image in the place of its own: logs of new partitions are made before it shows them, those of partitions that others have now go afterwards.
pub async fn take_image<H: MetadataHost>(host: &Rc<H>, image: MetadataImage) -> Result<(), ControllerError> {
    // A new topic may have the name, and the directories, of one of them.
    drop_topics(host, &image).await?;
    let created = missing_in(&host.image(), &image);
    table::create_missing(host, &image).await.map_err(|error| store_failed(&**host, &error))?;
    host.shard_image().replace(Rc::new(image));
    host.groups().knowledge.image_replaced();
    replicas::image_replaced(host);
    let image = host.image();
    for topic in created.iter().filter_map(|id| image.topic_by_id(*id)) {
        host.tell_coordinators(Change::TopicCreated(topic));
    }
    drop(image);
    table::remove_others(host).await.map_err(|error| store_failed(&**host, &error))?;
    host.configs_changed();
    Ok(())
}

/// An additional directory whose disk is to blame has to be offline after the restart.
fn store_failed(host: &impl MetadataHost, error: &StorageError) -> ControllerError {
    if host.directory() > 0 {
        host.fail_store("cannot create or delete a log", error);
    }
    failed(error)
}

fn failed(error: impl std::fmt::Display) -> ControllerError {
    ControllerError::Failed(error.to_string())
}
