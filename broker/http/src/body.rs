//! Request bodies, within the memory budget.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};

use crate::limits::{Shortage, account};

/// The limit for a body, or for one object of a stream.
pub const BYTES_MAX: usize = 8 << 20;
/// A body, its parsed strings, and a Kafka request with its frame.
pub const COPIES: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(30);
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
    /// The next chunk, which the caller must charge.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let frame = match self {
            Body::Complete(bytes) => return Ok(bytes.take()),
            Body::Incoming(stream) => stream.frame().await.transpose(),
        };
        let frame = frame.map_err(|error| (400, format!("cannot read request body: {error}")))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// Reads the body, and charges [`COPIES`] of it to the request. If its length is known, it waits for that memory first.
    pub async fn read_all(&mut self) -> Result<Vec<u8>, BodyError> {
        let length = match self {
            Body::Incoming(stream) => usize::try_from(stream.size_hint().lower()).unwrap_or(usize::MAX),
            Body::Complete(bytes) => bytes.as_ref().map_or(0, Bytes::len),
        };
        if length > BYTES_MAX {
            return Err(too_large());
        }
        account::reserve(COPIES * length).await.map_err(no_memory)?;
        let (mut buffer, deadline) = (Vec::with_capacity(length), tokio::time::Instant::now() + TIMEOUT);
        while let Some(chunk) =
            tokio::time::timeout_at(deadline, self.next()).await.map_err(|_| timed_out())??
        {
            if buffer.len() + chunk.len() > BYTES_MAX {
                return Err(too_large());
            }
            if length == 0 {
                account::charge(COPIES * chunk.len()).map_err(no_memory)?;
            }
            buffer.extend_from_slice(&chunk);
        }
        Ok(buffer)
    }
}
