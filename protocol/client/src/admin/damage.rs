//! This broker's extensions for damaged logs: DescribeLogDamage, VerifyLog and AcceptLogLoss.

use std::fmt;

use protocol::messages::accept_log_loss::AcceptLogLossRequest;
use protocol::messages::describe_log_damage::{self, DescribeLogDamageRequest};
use protocol::messages::verify_log::VerifyLogRequest;

use crate::{Client, ClientError, TopicPartition, Transport, check};

/// The kind of damage in a range of offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamageKind {
    /// The replica has lost these records.
    Missing,
    /// The segment with these offsets is corrupt, and not examined yet.
    Corrupt,
    /// The replica has lost the end of its log.
    LostEnd,
}

/// Damaged offsets of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DamagedRange {
    pub kind: DamageKind,
    /// The first offset.
    pub start: i64,
    /// The offset after the last one, if it is known.
    pub end: Option<i64>,
}

impl fmt::Display for DamagedRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offsets = match self.end {
            Some(end) if end > self.start => format!("offsets {} to {}", self.start, end - 1),
            _ => format!("offsets from {} on", self.start),
        };
        match self.kind {
            DamageKind::Missing => write!(f, "{offsets} are missing"),
            DamageKind::Corrupt => write!(f, "the segment with {offsets} is corrupt"),
            DamageKind::LostEnd => write!(f, "{offsets} may be lost"),
        }
    }
}

/// A replica that is known to be damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedReplica {
    pub partition: TopicPartition,
    pub broker: i32,
    /// Whether the replica is the leader.
    pub is_leader: bool,
    /// May be empty if the log is offline, or while a repaired compacted log is being aligned with the
    /// leader's.
    pub ranges: Vec<DamagedRange>,
    /// Why the log is offline, if it is.
    pub offline_reason: Option<String>,
}

impl<T: Transport> Client<T> {
    /// The damaged replicas of a broker. Fails with [`ClientError::Unsupported`] for other implementations
    /// and older releases.
    pub async fn damaged_replicas(&self, broker: i32) -> Result<Vec<DamagedReplica>, ClientError> {
        let mut connection = self.broker(broker).await?;
        let response = connection.call(&DescribeLogDamageRequest::default()).await?;
        check(|| format!("describing the logs of broker {broker}"), response.error_code, None)?;
        let range = |range: &describe_log_damage::DamagedRange<'_>| DamagedRange {
            kind: match range.kind {
                0 => DamageKind::Missing,
                2 => DamageKind::LostEnd,
                _ => DamageKind::Corrupt,
            },
            start: range.start_offset,
            end: Some(range.end_offset).filter(|end| *end >= 0),
        };
        let replicas = response.replicas.iter().map(|replica| DamagedReplica {
            partition: TopicPartition::new(replica.topic.as_ref(), replica.partition),
            broker,
            is_leader: replica.is_leader,
            ranges: replica.ranges.iter().map(range).collect(),
            offline_reason: replica.offline_reason.as_deref().map(str::to_owned),
        });
        Ok(replicas.collect())
    }

    /// Makes a broker verify its entire replica. Returns whether it was damaged; the broker may have repaired
    /// it since.
    pub async fn verify_log(&self, broker: i32, partition: &TopicPartition) -> Result<bool, ClientError> {
        let mut connection = self.broker(broker).await?;
        let mut request = VerifyLogRequest {
            topic: partition.topic.as_str().into(),
            partition: partition.partition,
            ..Default::default()
        };
        let mut was_damaged = false;
        loop {
            let response = connection.call(&request).await?;
            check(
                || format!("verifying {partition} on broker {broker}"),
                response.error_code,
                response.error_message.as_deref(),
            )?;
            was_damaged |= response.is_damaged;
            if response.next_offset <= request.from_offset {
                return Ok(was_damaged);
            }
            request.from_offset = response.next_offset;
        }
    }

    /// Makes a leader accept the loss of a range of records. With `force`, it does so even if a replica that
    /// may have them is down.
    pub async fn accept_log_loss(
        &self,
        leader: &DamagedReplica,
        range: DamagedRange,
        force: bool,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let request = AcceptLogLossRequest {
            topic: leader.partition.topic.as_str().into(),
            partition: leader.partition.partition,
            start_offset: range.start,
            end_offset: range.end.unwrap_or(-1),
            force,
            validate_only,
            ..Default::default()
        };
        let mut connection = self.broker(leader.broker).await?;
        let response = connection.call(&request).await?;
        check(
            || format!("repairing {}", leader.partition),
            response.error_code,
            response.error_message.as_deref(),
        )
    }
}
