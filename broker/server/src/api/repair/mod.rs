//! Requests about damaged logs, for `brokerctl`. They do not exist in Kafka.

pub(crate) mod accept_log_loss;
pub(crate) mod describe_log_damage;
pub(crate) mod rebuild_log;
pub(crate) mod verify_log;

use coord::security::Operation;
use protocol::ErrorCode;
use storage::{PartitionId, TopicIdPartition};

use crate::api::call::Call;

/// An error code with its message.
type RepairRequestError = (ErrorCode, String);

/// Checks for ALTER on the cluster, and resolves the partition.
fn authorized_partition(
    call: &Call,
    topic: &str,
    partition: i32,
) -> Result<TopicIdPartition, RepairRequestError> {
    call.authorize_cluster(Operation::Alter).map_err(|code| (code, String::new()))?;
    let (image, partition) = (call.shard.image(), PartitionId(partition));
    let topic = image.topic(topic).filter(|topic| topic.partition(partition).is_some());
    let topic = topic.ok_or((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, String::new()))?;
    Ok(TopicIdPartition::new(topic.id, partition))
}

/// The error fields of a response.
fn error_fields(error: RepairRequestError) -> (i16, Option<std::borrow::Cow<'static, str>>) {
    let (code, message) = error;
    (code.code(), (!message.is_empty()).then(|| message.into()))
}

fn from_tiering_error(error: broker_engine::remote::backup::BackupError) -> RepairRequestError {
    (error.0, error.1)
}
