//! Retries of the console's requests to one partition, which wait out transient errors as a Kafka client
//! does.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use coord::metadata::TopicImage;
use kafka_client::{ClientError, RETRY_BACKOFF};
use protocol::records::BatchOptions;

use super::transport::REQUEST_TIMEOUT;
use super::{Operator, require_leader};
use crate::http::Response;

const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(5);
/// After a failed allocation, requests do not wait for another one for this long.
const PRODUCER_ID_BACKOFF: Duration = Duration::from_secs(30);

impl Operator<'_> {
    /// Calls `attempt` with the topic and the partition's current leader. Repeats it after a retriable error if
    /// it `is_idempotent`, and waits while there is no leader, until the request timeout.
    pub async fn on_leader<R>(
        self,
        topic: &str,
        partition: i32,
        is_idempotent: bool,
        mut attempt: impl AsyncFnMut(&TopicImage, i32) -> Result<R, ClientError>,
    ) -> Result<R, Response> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let image = self.topic(topic).await?;
            let failure = match require_leader(&image, partition) {
                Ok(leader) => match attempt(image.as_ref(), leader).await {
                    Err(error) if is_idempotent && error.is_retriable() => Response::from(error),
                    result => return result.map_err(Response::from),
                },
                Err(no_leader) => no_leader,
            };
            // Retrying at a limit would add to the overload.
            if failure.status == 429 || Instant::now() >= deadline {
                return Err(failure);
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }
}

/// A producer id and epoch that make one batch idempotent.
///
/// Ids are reused, so that a partition does not keep producer state for each request. Every batch has a new
/// epoch, which restarts the sequence on any partition (KIP-360).
pub struct ProducerLease {
    id: i64,
    epoch: i16,
}

impl ProducerLease {
    /// There are at most as many as there were concurrent requests.
    fn idle() -> MutexGuard<'static, Vec<ProducerLease>> {
        static IDLE: Mutex<Vec<ProducerLease>> = Mutex::new(Vec::new());
        IDLE.lock().expect("a panic ends the process")
    }

    /// Returns `None` if no id can be allocated, as while the metadata quorum is down.
    pub async fn acquire(operator: Operator<'_>) -> Option<ProducerLease> {
        static FAILED_AT: Mutex<Option<Instant>> = Mutex::new(None);
        let failed_at = || FAILED_AT.lock().expect("a panic ends the process");

        let idle = ProducerLease::idle().pop();
        if idle.is_some() || failed_at().is_some_and(|at| at.elapsed() < PRODUCER_ID_BACKOFF) {
            return idle;
        }
        let client = Operator::node(operator.admin).retrying_client(PRODUCER_ID_TIMEOUT);
        let Ok(Ok((id, epoch))) = tokio::time::timeout(PRODUCER_ID_TIMEOUT, client.init_producer_id()).await
        else {
            *failed_at() = Some(Instant::now());
            return None;
        };
        Some(ProducerLease { id, epoch })
    }

    pub fn batch_options(&self) -> BatchOptions {
        BatchOptions {
            producer_id: self.id,
            producer_epoch: self.epoch,
            base_sequence: 0,
            ..BatchOptions::default()
        }
    }

    /// Makes the id available again. Call it only after the batch was acknowledged.
    pub fn release(self) {
        if self.epoch < i16::MAX - 1 {
            ProducerLease::idle().push(ProducerLease { epoch: self.epoch + 1, ..self });
        }
    }
}
