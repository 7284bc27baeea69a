//! Request bodies, within a memory budget.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit for a body, or for one object of a stream.
pub const BYTES_MAX: usize = 8 << 20;
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// An HTTP status and a message.
pub type BodyError = (u16, String);

pub enum Body {
    /// From a connection. What has been read is charged to `budget` until the request ends.
    Incoming { stream: Incoming, budget: Arc<Semaphore>, charge: Option<OwnedSemaphorePermit> },
    /// From a Kafka request, which is charged to its shard.
    Complete(Option<Bytes>),
}

pub fn too_large() -> BodyError {
    (413, format!("request body exceeds the limit of {BYTES_MAX} bytes"))
}

pub fn timed_out() -> BodyError {
    (408, "timed out reading request body".to_owned())
}

impl Body {
    /// Appends the next chunk to `buffer`, whose size replaces the charge. Returns false at the end.
    pub async fn read_more(&mut self, buffer: &mut Vec<u8>) -> Result<bool, BodyError> {
        let (stream, budget, charge) = match self {
            Body::Complete(bytes) => {
                return Ok(bytes.take().inspect(|bytes| buffer.extend_from_slice(bytes)).is_some());
            }
            Body::Incoming { stream, budget, charge } => (stream, budget, charge),
        };
        // A stream that has consumed its buffer may now stay idle.
        *charge = charge.take().and_then(|mut held| held.split(buffer.len()));
        let Some(frame) = stream.frame().await else { return Ok(false) };
        let frame = frame.map_err(|error| (400, format!("cannot read request body: {error}")))?;
        buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        charge.take();
        *charge = Arc::clone(budget).try_acquire_many_owned(buffer.len() as u32).ok();
        charge
            .as_ref()
            .map(|_| true)
            .ok_or_else(|| (429, "too many large requests are in progress; retry later".to_owned()))
    }

    pub async fn read_all(&mut self) -> Result<Vec<u8>, BodyError> {
        if matches!(self, Body::Incoming { stream, .. } if stream.size_hint().lower() > BYTES_MAX as u64) {
            return Err(too_large());
        }
        let (mut buffer, deadline) = (Vec::new(), tokio::time::Instant::now() + TIMEOUT);
        while tokio::time::timeout_at(deadline, self.read_more(&mut buffer))
            .await
            .map_err(|_| timed_out())??
        {
            if buffer.len() > BYTES_MAX {
                return Err(too_large());
            }
        }
        Ok(buffer)
    }
}
