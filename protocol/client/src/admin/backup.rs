//! This broker's extensions for a damaged backup or lost topic: verifying a restore point, restoring a topic,
//! reclaiming the backup, listing quarantined objects and rebuilding a tiered log.

use std::ops::Range;

use protocol::messages::{
    ListQuarantineRequest, RebuildLogRequest, ReclaimBackupRequest, RestoreTopicRequest,
    VerifyRestorePointRequest,
};
use uuid::Uuid;

use super::tiering::origin;
use crate::{Client, ClientError, PointOrigin, TopicPartition, Transport, check};

/// Records that are missing from a restore point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingRecords {
    /// The partition and offsets. `None` if a whole pack is lost.
    pub records: Option<(TopicPartition, Range<i64>)>,
    /// A description of the missing or damaged object.
    pub cause: String,
}

macro_rules! missing {
    ($response:expr) => {
        Vec::from_iter($response.missing.iter().map(|missing| MissingRecords {
            records: missing.topic.as_deref().map(|topic| {
                (TopicPartition::new(topic, missing.partition), missing.start_offset..missing.end_offset)
            }),
            cause: missing.cause.to_string(),
        }))
    };
}

/// The result of verifying a restore point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedPoint {
    pub origin: PointOrigin,
    /// The size of the records that were read.
    pub read_bytes: u64,
    pub missing: Vec<MissingRecords>,
}

/// A topic that was restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredTopic {
    /// The restore point that the topic was restored from.
    pub origin: PointOrigin,
    /// The new topic id.
    pub id: Uuid,
    pub partitions: usize,
    /// The total number of offsets in all partitions.
    pub offsets: i64,
    pub missing: Vec<MissingRecords>,
}

/// Describes why a cluster is not the current owner of its backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReclaimPlan {
    /// Whether another cluster has taken over. Otherwise this one's disks are older than the bucket.
    pub is_takeover: bool,
    /// Whether this cluster's own restore points have already been deleted.
    pub has_lost_points: bool,
    /// The newest restore point of the cluster that took over or, without a takeover, of the backup.
    pub other: Option<PointOrigin>,
    /// The tiered topics in that point that are unknown to this cluster.
    pub unknown_topics: Vec<String>,
}

/// An object or directory in the bucket that the cluster does not reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantinedObject {
    pub name: String,
    /// The partition that the object is associated with.
    pub partition: Option<String>,
    /// When the object was first seen.
    pub since_ms: Option<i64>,
    /// The earliest time of its deletion, unless it is kept indefinitely.
    pub deleted_after_ms: Option<i64>,
}

/// A range of offsets that was missing from a tiered partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebuiltRange {
    pub offsets: Range<i64>,
    /// A generation of chunks that contains the offsets. `None` if they remain missing.
    pub generation: Option<u64>,
    /// Whether that generation is used.
    pub is_chosen: bool,
}

/// A random id for a long-running operation. Repeating the request with it polls that operation.
fn new_token() -> i64 {
    Uuid::new_v4().as_u64_pair().1 as i64
}

impl<T: Transport> Client<T> {
    /// Verifies a restore point on a broker. `on_progress` receives the number of bytes read so far.
    pub async fn verify_restore_point(
        &self,
        request: VerifyRestorePointRequest<'_>,
        mut on_progress: impl FnMut(u64),
    ) -> Result<VerifiedPoint, ClientError> {
        let (mut connection, request) =
            (self.controller().await?, VerifyRestorePointRequest { token: new_token(), ..request });
        loop {
            let response = connection.call(&request).await?;
            check(
                || "verifying a restore point".to_owned(),
                response.error_code,
                response.error_message.as_deref(),
            )?;
            let read_bytes = response.read_bytes as u64;
            if !response.is_running {
                return Ok(VerifiedPoint {
                    origin: origin!(response),
                    read_bytes,
                    missing: missing!(response),
                });
            }
            on_progress(read_bytes);
        }
    }

    /// Restores a topic from a restore point, and waits until the topic exists.
    pub async fn restore_topic(
        &self,
        request: RestoreTopicRequest<'_>,
    ) -> Result<RestoredTopic, ClientError> {
        let (mut connection, request) =
            (self.controller().await?, RestoreTopicRequest { token: new_token(), ..request });
        loop {
            let response = connection.call(&request).await?;
            check(
                || format!("restoring topic {}", request.source),
                response.error_code,
                response.error_message.as_deref(),
            )?;
            if !response.is_running {
                return Ok(RestoredTopic {
                    origin: origin!(response),
                    id: response.topic_id,
                    partitions: response.partitions as usize,
                    offsets: response.offsets,
                    missing: missing!(response),
                });
            }
        }
    }

    /// Makes the cluster the current owner of its backup again. With `force`, does so even if the other
    /// cluster may be running.
    pub async fn reclaim_backup(&self, force: bool, validate_only: bool) -> Result<ReclaimPlan, ClientError> {
        let mut connection = self.controller().await?;
        let response =
            connection.call(&ReclaimBackupRequest { force, validate_only, ..Default::default() }).await?;
        check(|| "reclaiming the backup".to_owned(), response.error_code, response.error_message.as_deref())?;
        Ok(ReclaimPlan {
            is_takeover: response.is_takeover,
            has_lost_points: response.has_lost_points,
            other: response.has_point.then(|| origin!(response)),
            unknown_topics: response.unknown_topics.iter().map(ToString::to_string).collect(),
        })
    }

    /// Lists the objects in the bucket that the cluster does not reference.
    pub async fn quarantined_objects(&self) -> Result<Vec<QuarantinedObject>, ClientError> {
        let mut connection = self.controller().await?;
        let response = connection.call(&ListQuarantineRequest::default()).await?;
        check(
            || "listing the quarantine".to_owned(),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let objects = response.objects.iter().map(|object| QuarantinedObject {
            name: object.name.to_string(),
            partition: object.partition.as_deref().map(str::to_owned),
            since_ms: Some(object.since_ms).filter(|ms| *ms >= 0),
            deleted_after_ms: Some(object.deleted_after_ms).filter(|ms| *ms >= 0),
        });
        Ok(objects.collect())
    }

    /// Makes a partition's leader rebuild its missing offsets from the chunks of `generations`.
    pub async fn rebuild_log(
        &self,
        leader: i32,
        partition: &TopicPartition,
        generations: &[u64],
        validate_only: bool,
    ) -> Result<Vec<RebuiltRange>, ClientError> {
        let mut connection = self.broker(leader).await?;
        let request = RebuildLogRequest {
            token: new_token(),
            topic: partition.topic.as_str().into(),
            partition: partition.partition,
            generations: generations.iter().map(|generation| *generation as i64).collect(),
            validate_only,
            ..Default::default()
        };
        loop {
            let response = connection.call(&request).await?;
            check(
                || format!("rebuilding {partition}"),
                response.error_code,
                response.error_message.as_deref(),
            )?;
            if !response.is_running {
                let ranges = response.ranges.iter().map(|range| RebuiltRange {
                    offsets: range.start_offset..range.end_offset,
                    generation: Some(range.generation as u64).filter(|generation| *generation != 0),
                    is_chosen: range.is_chosen,
                });
                return Ok(ranges.collect());
            }
        }
    }
}
