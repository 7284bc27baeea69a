//! Producing record batches.

use std::time::Duration;

use bytes::Bytes;
use protocol::error::ErrorCode;
use protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use protocol::messages::{InitProducerIdRequest, ProduceRequest};
use protocol::wire::{Few, Message};
use uuid::Uuid;

use crate::error::missing_result;
use crate::{Client, ClientError, RETRY_BACKOFF, Topic, Transport, check};

/// A record batch for one partition.
#[derive(Debug, Clone)]
pub struct ProduceBatch {
    /// The partition index.
    pub partition: i32,
    /// The encoded batch.
    pub records: Bytes,
    /// 0, 1, or -1 for all in-sync replicas.
    pub acks: i16,
}

/// The leader's result for an appended batch.
#[derive(Debug, Clone, Copy, Default)]
pub struct AppendInfo {
    /// The base offset, which is unknown with `acks=0` and for some duplicates.
    pub offset: Option<i64>,
    /// The timestamp, if the topic uses `LogAppendTime`.
    pub log_append_time_ms: Option<i64>,
}

impl<T: Transport> Client<T> {
    /// Sends a batch once.
    pub async fn produce_to(
        &self,
        leader: i32,
        topic: &str,
        topic_id: Uuid,
        batch: &ProduceBatch,
    ) -> Result<AppendInfo, ClientError> {
        let data = PartitionProduceData {
            index: batch.partition,
            records: Some(batch.records.clone().into()),
            ..Default::default()
        };
        let data = TopicProduceData {
            name: topic.into(),
            topic_id,
            partition_data: Few::one(data),
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: batch.acks,
            timeout_ms: self.timeout_ms(),
            topic_data: Few::one(data),
            ..Default::default()
        };
        let mut connection = self.broker(leader).await?;
        if batch.acks == 0 {
            return connection.send(&request).await.map(|()| AppendInfo::default());
        }
        let response = connection.call(&request).await?;
        let action = || format!("producing to {topic}-{}", batch.partition);
        let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
        let result = result.ok_or_else(|| missing_result(action()))?;
        // A duplicate means that an earlier attempt succeeded.
        if ErrorCode(result.error_code) != ErrorCode::DUPLICATE_SEQUENCE_NUMBER {
            let cause =
                result.record_errors.iter().find_map(|error| error.batch_index_error_message.as_deref());
            check(action, result.error_code, cause.or(result.error_message.as_deref()))?;
        }
        let [offset, log_append_time_ms] =
            [result.base_offset, result.log_append_time_ms].map(|value| (value >= 0).then_some(value));
        Ok(AppendInfo { offset, log_append_time_ms })
    }

    /// Sends a batch to the partition's leader. After a retriable error it refreshes `topic` and resends, for
    /// up to `retry_timeout`.
    ///
    /// Resending can duplicate records unless the batch has a producer id.
    pub async fn produce(
        &self,
        topic: &mut Topic,
        batch: &ProduceBatch,
        retry_timeout: Duration,
    ) -> Result<Option<i64>, ClientError> {
        let deadline = self.transport().now().saturating_add(retry_timeout);
        loop {
            let result = match self.leader(topic, batch.partition).await {
                Ok(leader) => self.produce_to(leader, &topic.name, topic.id, batch).await,
                Err(error) => Err(error),
            };
            if !result.as_ref().is_err_and(ClientError::is_retriable) || self.transport().now() >= deadline {
                return result.map(|appended| appended.offset);
            }
            self.transport().sleep(RETRY_BACKOFF).await;
            self.reset();
            if let Ok(refreshed) = self.topic(&topic.name, false).await {
                *topic = refreshed;
            }
        }
    }

    /// Obtains a producer id and epoch for an idempotent producer, retrying on retriable error codes.
    pub async fn init_producer_id(&self) -> Result<(i64, i16), ClientError> {
        let attempt = async || self.try_init_producer_id(self.config().request_timeout).await;
        self.retry(attempt, |error| error.code().is_some_and(ErrorCode::is_retriable)).await
    }

    /// One attempt at [`Client::init_producer_id`], with an explicit timeout.
    pub async fn try_init_producer_id(&self, timeout: Duration) -> Result<(i64, i16), ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        let mut connection = self.any().await?;
        let response = connection.call_with(&request, InitProducerIdRequest::VERSIONS, timeout).await?;
        check(|| "requesting a producer id".to_owned(), response.error_code, None)?;
        Ok((response.producer_id, response.producer_epoch))
    }
}
