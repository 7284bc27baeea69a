//! This broker's extensions for a damaged backup or lost topic: verifying a point, restoring a topic, reclaiming and rebuilding.

use std::ops::Range;

use protocol::messages::{
    ListQuarantineRequest, RebuildLogRequest, ReclaimBackupRequest, RestoreTopicRequest,
    VerifyRestorePointRequest,
};
use uuid::Uuid;

use super::tiering::origin;
use crate::{Client, ClientError, PointOrigin, TopicPartition, Transport, check};

/// Something that a restore point lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingRecords {
    /// Unknown if a whole pack is lost.
    pub records: Option<(TopicPartition, Range<i64>)>,
    /// What is wrong with which object.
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
    /// The point.
    pub origin: PointOrigin,
    /// The size of the records that were read.
    pub read_bytes: u64,
    /// What it lacks.
    pub missing: Vec<MissingRecords>,
}

/// A topic that was restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredTopic {
    /// The point that it comes from.
    pub origin: PointOrigin,
    /// Its new id.
    pub id: Uuid,
    /// How many partitions it has.
    pub partitions: usize,
    /// How many offsets they span.
    pub offsets: i64,
    /// What they lack.
    pub missing: Vec<MissingRecords>,
}

/// Why a cluster is not the current owner of its backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReclaimPlan {
    /// Whether another cluster has taken over. Otherwise this one's disks are older than the bucket.
    pub is_takeover: bool,
    /// Whether this cluster's own points are gone.
    pub is_late: bool,
    /// The newest point of the other cluster.
    pub other: Option<PointOrigin>,
    /// The tiered topics in it that this cluster does not know.
    pub unknown_topics: Vec<String>,
}

/// An object or directory in the bucket that the cluster does not know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantinedObject {
    /// Its name.
    pub name: String,
    /// The partition that it was found with.
    pub partition: Option<String>,
    /// When it was first seen.
    pub since_ms: Option<i64>,
    /// The earliest time of its deletion, unless it is kept indefinitely.
    pub deleted_after_ms: Option<i64>,
}

/// Offsets that a tiered partition lacked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebuiltRange {
    /// The offsets.
    pub offsets: Range<i64>,
    /// A generation of chunks that has them. `None` if they stay missing.
    pub generation: Option<u64>,
    /// Whether that generation is used.
    pub is_chosen: bool,
}

/// Distinguishes the retries of a request from other requests.
fn new_token() -> i64 {
    Uuid::new_v4().as_u64_pair().1 as i64
}

impl<T: Transport> Client<T> {
    /// Has a broker verify a point. `on_progress` gets the bytes read so far.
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

    /// Returns when the topic exists.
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

    /// Makes the cluster the current owner of its backup again. `force`: even if the other cluster may be running.
    pub async fn reclaim_backup(&self, force: bool, validate_only: bool) -> Result<ReclaimPlan, ClientError> {
        let mut connection = self.controller().await?;
        let response =
            connection.call(&ReclaimBackupRequest { force, validate_only, ..Default::default() }).await?;
        check(|| "reclaiming the backup".to_owned(), response.error_code, response.error_message.as_deref())?;
        Ok(ReclaimPlan {
            is_takeover: response.is_takeover,
            is_late: response.is_late,
            other: response.has_point.then(|| origin!(response)),
            unknown_topics: response.unknown_topics.iter().map(ToString::to_string).collect(),
        })
    }

    /// What the bucket has and the cluster does not know.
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

    /// Has a partition's leader fill its missing offsets from these generations.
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
