//! Creates and removes a shard's logs to match the partitions that the metadata assigns to it.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use ahash::AHashMap;
use coord::config::topic::AUDIT_LOG_MARKER;
use coord::metadata::{MetadataImage, MetadataRecord, PartitionImage, TopicImage};
use coord::names::{AUDIT_TOPIC, TRANSACTION_STATE_TOPIC, is_internal};
use futures::FutureExt;
use storage::disk::Disk;
use storage::store::{HighWatermarkMode, TopicStatus};
use storage::{LogConfig, PartitionId, PartitionSpec, ShardStore, StorageError, TopicIdPartition};
use uuid::Uuid;

use crate::metadata::host::MetadataHost;

const LOGGER: &str = "broker::data::logs::table";

// ---- startup

/// Removes the directories of deleted topics from the data directory at `position`, and quarantines those of
/// unknown partitions. Must be called before any shard opens its logs.
pub async fn remove_deleted<H: MetadataHost>(
    host: &Rc<H>,
    disk: &impl Disk,
    position: usize,
    data_dir: &Path,
) -> Result<(), StorageError> {
    let image = host.image();
    let is_expected = |name: &str| {
        state_from_dir_name(&image, name).is_some_and(|state| host.directory_of(state) == Some(position))
    };
    let status = |name: &str, topic_id| match id_from_dir_name(&image, name) {
        Some(id) if id.topic_id == topic_id => status(host, id),
        _ if image.is_deleted(topic_id) => TopicStatus::Deleted,
        _ => TopicStatus::Unknown,
    };
    let report = storage::store::remove_deleted_partitions(disk, data_dir, is_expected, status).await?;
    for directory in report.removed {
        broker_log::info!(directory, "removed the directory of a deleted partition");
    }
    for directory in report.unidentified {
        broker_log::warn!(directory, "ignoring a directory without a valid partition.metadata");
    }
    Ok(())
}

/// Moves the partitions that `image` does not assign to this directory to `target`. They are not deleted,
/// because the metadata entries that assigned them may have been lost. Partitions of deleted topics are left
/// for [`remove_deleted`].
pub async fn quarantine_strays(
    disk: &impl Disk,
    data_dir: &Path,
    image: &MetadataImage,
    is_local: impl Fn(&PartitionImage) -> bool,
    target: &Path,
) -> Result<(), StorageError> {
    let should_keep = |name: &str, topic_id| {
        image.is_deleted(topic_id)
            || image.topic_by_id(topic_id).is_some()
                && state_from_dir_name(image, name).is_some_and(&is_local)
    };
    for path in storage::store::move_unassigned_to_strays(disk, data_dir, target, should_keep).await? {
        broker_log::warn!(path = %path.display(), "set aside a partition that the metadata does not assign to this broker");
    }
    Ok(())
}

/// The logs that `image` assigns to this shard.
pub fn assigned_logs<H: MetadataHost>(host: &Rc<H>, image: &MetadataImage) -> Vec<PartitionSpec> {
    image.topics().flat_map(|topic| TopicSpec::from_image(topic).specs(host, 0, &topic.partitions)).collect()
}

/// Spawns the background tasks of a store that was opened with [`assigned_logs`], and removes the partitions
/// that have been reassigned.
pub async fn start_store<H: MetadataHost>(
    host: &Rc<H>,
    store: &ShardStore<H::Disk>,
) -> Result<(), StorageError> {
    for work in store.run() {
        let task_host = Rc::clone(host);
        let task = async move {
            if let Err(error) = work.await {
                task_host.fail_store("cannot write data to disk", &error);
            }
        };
        host.spawn(task.boxed_local());
    }
    let image = host.image();
    update_format(store, &image).await?;
    let (position, index) = host.log_dirs().locate(host.shard_id().0);
    let is_owned = |id: &TopicIdPartition| match host.log_dirs().locate(host.owner_of(id).0) {
        (owner_position, owner) if owner_position == position => owner == index,
        // The owning shard is on another directory, so this directory's first shard handles the partition.
        _ => index == 0,
    };
    let should_keep =
        |name: &str| state_from_dir_name(&image, name).is_some_and(|state| has_local_replica(host, state));
    store.remove_reassigned_partitions(should_keep, is_owned).await.map(drop)
}

/// Enables the on-disk formats that `image` allows.
async fn update_format<D: Disk>(store: &ShardStore<D>, image: &MetadataImage) -> Result<(), StorageError> {
    store.set_format_version(image.format_version()).await?;
    match image.topic(TRANSACTION_STATE_TOPIC) {
        Some(_) => store.write_downgrade_guard().await,
        None => Ok(()),
    }
}

/// The partition of an existing topic whose directory has this name.
fn id_from_dir_name(image: &MetadataImage, name: &str) -> Option<TopicIdPartition> {
    let (topic, number) = name.rsplit_once('-')?;
    let partition: i32 = number.parse().ok()?;
    // The broker writes only canonical numbers, so it did not create a directory with any other spelling.
    (partition.to_string() == number).then_some(())?;
    Some(TopicIdPartition::new(image.topic(topic)?.id, PartitionId(partition)))
}

fn state_from_dir_name<'i>(image: &'i MetadataImage, name: &str) -> Option<&'i PartitionImage> {
    image.partition(id_from_dir_name(image, name)?)
}

/// Returns the callback through which the store looks up a partition's status.
pub fn topic_statuses<H: MetadataHost>(host: &Rc<H>) -> Rc<dyn Fn(TopicIdPartition) -> TopicStatus> {
    // Weak because the shard owns the store.
    let host = Rc::downgrade(host);
    Rc::new(move |id| host.upgrade().map_or(TopicStatus::Unknown, |host| status(&host, id)))
}

/// The status of a partition in the metadata, which determines whether its data may be deleted. Absence from
/// the image proves nothing: the quorum may have lost entries.
fn status<H: MetadataHost>(host: &Rc<H>, id: TopicIdPartition) -> TopicStatus {
    let image = host.image();
    let is_tiered = || image.topic_by_id(id.topic_id).is_some_and(|topic| topic.is_tiered());
    match image.partition(id) {
        Some(state) if state.replicas.contains(&host.broker_id()) => match host.directory_of(state) {
            Some(_) => TopicStatus::Live,
            // The replica's directory is offline, so a copy in another one may be the only one left.
            None => TopicStatus::Unknown,
        },
        Some(_) if is_tiered() => TopicStatus::Tiered,
        Some(_) => TopicStatus::Live,
        None if image.is_deleted(id.topic_id) => TopicStatus::Deleted,
        None => TopicStatus::Unknown,
    }
}

// ---- log configuration

/// A topic whose logs are about to be created or opened.
struct TopicSpec<'a> {
    id: Uuid,
    name: &'a str,
    configs: &'a BTreeMap<String, String>,
}

impl<'a> TopicSpec<'a> {
    fn from_image(topic: &'a TopicImage) -> Self {
        TopicSpec { id: topic.id, name: &topic.name, configs: &topic.configs }
    }

    /// The specs of the partitions that are assigned to this shard. `partitions` starts at partition index
    /// `first`.
    fn specs<H: MetadataHost>(
        &self,
        host: &Rc<H>,
        first: usize,
        partitions: &[Arc<PartitionImage>],
    ) -> Vec<PartitionSpec> {
        let name: Rc<str> = Rc::from(self.name);
        // Computed lazily: every shard sees every change, but most shards own none of the affected
        // partitions.
        let config = LazyCell::new(|| topic_log_config(host, self.name, self.configs));
        let indexed =
            (first..).map(|index| PartitionId(index as i32)).zip(partitions.iter().map(Arc::as_ref));
        let is_owned = |(partition, image): &(PartitionId, &PartitionImage)| {
            has_local_replica(host, image)
                && host.owner(&TopicIdPartition::new(self.id, *partition), image) == host.shard_id()
        };
        let spec = |(partition, image): (PartitionId, &PartitionImage)| PartitionSpec {
            topic_id: self.id,
            topic: name.clone(),
            partition,
            leader_epoch: image.leader_epoch,
            config: Rc::clone(&config),
            high_watermark_mode: high_watermark_mode(image),
        };
        indexed.filter(is_owned).map(spec).collect()
    }
}

/// An unreplicated log advances its own high watermark; otherwise replication does.
fn high_watermark_mode(partition: &PartitionImage) -> HighWatermarkMode {
    match partition.replicas.len() {
        0 | 1 => HighWatermarkMode::FollowsDurableEnd,
        _ => HighWatermarkMode::Replicated,
    }
}

/// Whether the shard's directory has a replica of the partition.
fn has_local_replica<H: MetadataHost>(host: &Rc<H>, partition: &PartitionImage) -> bool {
    host.directory_of(partition) == Some(host.directory())
}

fn topic_log_config<H: MetadataHost>(
    host: &Rc<H>,
    topic: &str,
    configs: &BTreeMap<String, String>,
) -> Rc<LogConfig> {
    // Internal topics may use the reserved disk space: even on a full disk, groups must rebalance and commit,
    // transactions must end, and ZooKeeper sessions must open and expire. These logs are small and compacted.
    // The audit log must record the deletions that free the disk.
    let is_internal = is_internal(topic) || topic == AUDIT_TOPIC && configs.contains_key(AUDIT_LOG_MARKER);
    let mut config = LogConfig { uses_reserve: is_internal, ..host.log_config(configs) };
    if is_internal {
        // Coordinators act on what they have recorded, so it must survive a power loss regardless of
        // `durability`.
        config.flush_messages = 1;
    }
    if topic == TRANSACTION_STATE_TOPIC {
        // A transaction's state record grows when the transaction ends. The coordinator's limits keep the
        // grown record within the default `max.message.bytes`.
        config.max_message_bytes = config.max_message_bytes.max(LogConfig::default().max_message_bytes);
    }
    Rc::new(config)
}

/// Recomputes the configs of all logs after the broker's topic defaults have changed.
pub fn update_configs<H: MetadataHost>(host: &Rc<H>) {
    let image = host.image();
    let mut by_topic: AHashMap<Uuid, Option<Rc<LogConfig>>> = AHashMap::new();
    host.store().update_configs(|id| {
        let config =
            || image.topic_by_id(id).map(|topic| topic_log_config(host, &topic.name, &topic.configs));
        by_topic.entry(id).or_insert_with(config).clone()
    });
}

// ---- metadata changes

/// Creates the logs that `record` adds. Called before the image replays it.
pub async fn before_replay<H: MetadataHost>(
    host: &Rc<H>,
    record: &MetadataRecord,
) -> Result<(), StorageError> {
    let specs = match record {
        MetadataRecord::Topic { topic_id, name, configs, partitions } => {
            if &**name == TRANSACTION_STATE_TOPIC {
                host.store().write_downgrade_guard().await?;
            }
            let configs = configs.iter().cloned().collect();
            let topic = TopicSpec { id: *topic_id, name, configs: &configs };
            topic.specs(host, 0, partitions)
        }
        MetadataRecord::Partitions { topic_id, first_partition, partitions } => {
            let image = host.image();
            // If the topic is unknown, the replay rejects the record.
            let Some(topic) = image.topic_by_id(*topic_id) else { return Ok(()) };
            TopicSpec::from_image(topic).specs(host, first_partition.0.max(0) as usize, partitions)
        }
        // This broker may have become a replica of the partition.
        MetadataRecord::PartitionChange { topic_id, partition, state }
            if host.store().partition(&TopicIdPartition::new(*topic_id, *partition)).is_none() =>
        {
            let image = host.image();
            let Some(topic) = image.topic_by_id(*topic_id) else { return Ok(()) };
            TopicSpec::from_image(topic).specs(host, partition.0.max(0) as usize, std::slice::from_ref(state))
        }
        _ => return Ok(()),
    };
    create(host, specs).await
}

/// Creates the missing logs that `image` assigns to this shard. Called before the shard switches to that
/// image.
pub async fn create_missing<H: MetadataHost>(
    host: &Rc<H>,
    image: &MetadataImage,
) -> Result<(), StorageError> {
    update_format(host.store(), image).await?;
    create(host, assigned_logs(host, image)).await
}

/// Creates the logs that do not exist yet.
async fn create<H: MetadataHost>(host: &Rc<H>, specs: Vec<PartitionSpec>) -> Result<(), StorageError> {
    for spec in specs {
        if host.store().partition(&spec.id()).is_none() {
            // The metadata may have switched to a copy that a move has staged in this directory.
            let may_have_moved = host.log_dirs().has_secondary_directories();
            let adopted = if may_have_moved { host.store().adopt_staged(&spec).await? } else { None };
            let log = match adopted {
                Some(log) => log,
                None => host.store().create_partition(spec).await?,
            };
            host.on_log_created(&log);
        }
    }
    Ok(())
}

/// Removes the logs that `record` has deleted or reassigned, and applies config and format changes. Called
/// after the image has replayed it.
pub async fn after_replay<H: MetadataHost>(
    host: &Rc<H>,
    record: &MetadataRecord,
) -> Result<(), StorageError> {
    match record {
        MetadataRecord::RemoveTopic { topic_id } => {
            let is_in_topic = |id: &TopicIdPartition| id.topic_id == *topic_id;
            for id in host.store().partitions().into_iter().filter(is_in_topic) {
                remove(host, id).await?;
            }
        }
        MetadataRecord::PartitionChange { topic_id, partition, state } if !has_local_replica(host, state) => {
            remove(host, TopicIdPartition::new(*topic_id, *partition)).await?;
        }
        MetadataRecord::FeatureLevel { .. } => {
            let version = host.image().format_version();
            host.store().set_format_version(version).await?;
        }
        MetadataRecord::TopicConfig { topic_id, .. } => {
            if let Some(topic) = host.image().topic_by_id(*topic_id) {
                host.store().update_config(topic.id, &topic_log_config(host, &topic.name, &topic.configs));
            }
        }
        _ => {}
    }
    Ok(())
}

/// Removes the logs that the shard's image does not assign to its directory.
pub async fn remove_unassigned<H: MetadataHost>(host: &Rc<H>) -> Result<(), StorageError> {
    for id in host.store().partitions() {
        if !is_assigned(host, id) {
            remove(host, id).await?;
        }
    }
    Ok(())
}

fn is_assigned<H: MetadataHost>(host: &Rc<H>, id: TopicIdPartition) -> bool {
    host.image().partition(id).is_some_and(|state| has_local_replica(host, state))
}

/// Removes a log if it exists. Its data is deleted if the topic was deleted or the replica has moved. It is
/// quarantined if the partition is unknown, its assigned directory is offline, or a tiered replica has moved
/// to another broker.
async fn remove<H: MetadataHost>(host: &Rc<H>, id: TopicIdPartition) -> Result<(), StorageError> {
    if host.store().partition(&id).is_none() {
        return Ok(());
    }
    assert!(!is_assigned(host, id), "the metadata assigns {id} to this directory");
    host.before_log_deleted(&id);
    match status(host, id) {
        TopicStatus::Deleted | TopicStatus::Live => host.store().delete_partition(&id).await,
        TopicStatus::Tiered | TopicStatus::Unknown => host.store().set_aside_partition(&id).await,
    }
}
