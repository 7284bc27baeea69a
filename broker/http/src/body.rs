//! Request bodies, within the memory budget.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};

use tokio::time::{Instant, timeout_at};

use crate::limits::{MEMORY, Shortage, account};

/// The limit for a body, or for one object of a stream.
pub const BYTES_MAX: usize = 8 << 20;
/// A body, its parsed strings, and a Kafka request with its frame.
pub const COPIES: usize = 4;
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// How long memory stays reserved for the part of a body that has not arrived.
const LEASE: Duration = Duration::from_millis(250);
/// What is reserved for a body of unknown length.
const EXPECTED_BYTES: usize = 1 << 20;
/// Brackets and commas in a body that is parsed with serde.
const JSON_TOKENS_MAX: usize = 100_000;
/// A `serde_json::Value` with one member takes 700 bytes for three tokens.
const JSON_TOKEN_BYTES: usize = 240;

/// An HTTP status and a message.
pub type BodyError = (u16, String);

pub enum Body {
    /// From a connection.
    Incoming(Incoming),
    /// From a Kafka request.
    Complete(Option<Bytes>),
}

pub fn too_large() -> BodyError {
    (413, format!("request body exceeds the limit of {BYTES_MAX} bytes"))
}

pub fn timed_out() -> BodyError {
    (408, "timed out reading request body".to_owned())
}

fn no_memory(shortage: Shortage) -> BodyError {
    (shortage.status(), format!("cannot read request body: {shortage}"))
}

/// Parses a body, and charges the result to the request.
pub fn parse_json<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    let tokens = schemas::json::structure(body).take(JSON_TOKENS_MAX + 1).count();
    if tokens > JSON_TOKENS_MAX {
        return Err((413, format!("request body exceeds the limit of {JSON_TOKENS_MAX} JSON tokens")));
    }
    account::charge(tokens * JSON_TOKEN_BYTES).map_err(no_memory)?;
    serde_json::from_slice(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body))
        .map_err(|error| (400, format!("invalid request body: {error}")))
}

impl Body {
    /// Zero for a chunked body.
    pub fn known_length(&self) -> usize {
        match self {
            Body::Incoming(stream) => usize::try_from(stream.size_hint().lower()).unwrap_or(usize::MAX),
            Body::Complete(bytes) => bytes.as_ref().map_or(0, Bytes::len),
        }
    }

    /// The next chunk, which the caller must charge.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let frame = match self {
            Body::Complete(bytes) => return Ok(bytes.take()),
            Body::Incoming(stream) => stream.frame().await.transpose(),
        };
        let frame = frame.map_err(|error| (400, format!("cannot read request body: {error}")))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// Reads the body, and charges [`COPIES`] of it to the request.
    ///
    /// A large body first waits for all its memory, so that partial bodies cannot fill the budget. A slow one then gives back what it
    /// does not use yet.
    pub async fn read_all(&mut self) -> Result<Vec<u8>, BodyError> {
        let length = self.known_length();
        if length > BYTES_MAX {
            return Err(too_large());
        }
        let (mut buffer, deadline) = (Vec::new(), Instant::now() + TIMEOUT);
        let (mut memory, mut lease_end) = (MEMORY.empty(account::tenant()), None);
        loop {
            let chunk = match timeout_at(lease_end.unwrap_or(deadline), self.next()).await {
                Ok(chunk) => chunk?,
                Err(_) => {
                    lease_end.take().ok_or_else(timed_out)?;
                    memory.resize(buffer.len()).map_err(no_memory)?;
                    continue;
                }
            };
            let Some(chunk) = chunk else { break };
            let received = buffer.len() + chunk.len();
            if received > BYTES_MAX {
                return Err(too_large());
            }
            if memory.amount() == 0 && COPIES * received > account::FREE_BYTES {
                let expected = if length == 0 { EXPECTED_BYTES } else { length };
                memory =
                    Box::pin(MEMORY.wait(account::tenant(), COPIES * expected)).await.map_err(no_memory)?;
                lease_end = Some(Instant::now() + LEASE);
            }
            if (1..received).contains(&memory.amount()) {
                memory.resize(received).map_err(no_memory)?;
            }
            buffer.extend_from_slice(&chunk);
        }
        if memory.amount() == 0 {
            return account::charge(COPIES * buffer.len()).map(|()| buffer).map_err(no_memory);
        }
        let held = memory.split(COPIES * buffer.len());
        let missing = COPIES * buffer.len() - held.amount();
        drop(memory);
        account::adopt(held);
        account::reserve(missing).await.map_err(no_memory)?;
        Ok(buffer)
    }
}
