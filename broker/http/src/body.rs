//! Request bodies, within the memory budget.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};

use tokio::time::{Instant, timeout_at};

use crate::limits::{LimitError, MEMORY, Share, account};

/// The size limit of a body, or of one object in a streamed body.
pub(crate) const BYTES_MAX: usize = 8 << 20;
/// The copies that are charged: the body, its parsed strings, the Kafka request and its frame.
pub(crate) const COPIES: usize = 4;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// How long memory stays reserved for the part of a body that has not arrived.
const LEASE: Duration = Duration::from_millis(250);
/// The assumed size of a body of unknown length.
const EXPECTED_BYTES: usize = 1 << 20;
/// The maximum number of brackets and commas in a body that is parsed with serde.
const JSON_TOKENS_MAX: usize = 100_000;
/// A `serde_json::Value` with one member takes 700 bytes for three tokens.
const JSON_TOKEN_BYTES: usize = 240;

/// An HTTP status and a message.
pub(crate) type BodyError = (u16, String);

pub enum Body {
    /// From a connection.
    Incoming(Incoming),
    /// From a Kafka request.
    Complete(Option<Bytes>),
}

pub(crate) fn too_large() -> BodyError {
    (413, format!("request body exceeds the limit of {BYTES_MAX} bytes"))
}

pub(crate) fn timed_out() -> BodyError {
    (408, "timed out reading request body".to_owned())
}

fn no_memory(shortage: LimitError) -> BodyError {
    (shortage.status(), format!("cannot read request body: {shortage}"))
}

/// Parses a body, and charges the result to the request.
pub(crate) fn parse_json<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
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

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let frame = match self {
            Body::Complete(bytes) => return Ok(bytes.take()),
            Body::Incoming(stream) => stream.frame().await.transpose(),
        };
        let frame = frame.map_err(|error| (400, format!("cannot read request body: {error}")))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// Reads the body, and charges [`COPIES`] of it to the request.
    pub async fn read_all(&mut self) -> Result<Vec<u8>, BodyError> {
        if self.known_length() > BYTES_MAX {
            return Err(too_large());
        }
        let (mut buffer, deadline) = (BodyBuffer::new(self), Instant::now() + TIMEOUT);
        while buffer.read_chunk(self, deadline).await? {
            if buffer.bytes.len() > BYTES_MAX {
                return Err(too_large());
            }
        }
        buffer.take(buffer.bytes.len()).await
    }
}

/// The received but unprocessed part of a body.
///
/// A large body first reserves all its memory, so that partial bodies cannot exhaust the budget. A slow body
/// then releases the unused part of the reservation.
pub(crate) struct BodyBuffer {
    bytes: Vec<u8>,
    expected_bytes: usize,
    /// Empty while `bytes` is small enough to need no charge.
    memory: Share,
    lease_end: Option<Instant>,
}

impl BodyBuffer {
    pub(crate) fn new(body: &Body) -> BodyBuffer {
        let length = Some(body.known_length()).filter(|length| (1..=BYTES_MAX).contains(length));
        BodyBuffer {
            bytes: Vec::new(),
            expected_bytes: length.unwrap_or(EXPECTED_BYTES),
            memory: MEMORY.empty(account::tenant()),
            lease_end: None,
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Appends the next chunk. Returns false at the end of the body.
    pub(crate) async fn read_chunk(&mut self, body: &mut Body, deadline: Instant) -> Result<bool, BodyError> {
        let chunk = loop {
            if let Ok(chunk) = timeout_at(self.lease_end.unwrap_or(deadline), body.next()).await {
                break chunk?;
            }
            self.lease_end.take().ok_or_else(timed_out)?;
            self.memory = self.memory.split(self.bytes.len());
        };
        let Some(chunk) = chunk else { return Ok(false) };
        let length = self.bytes.len() + chunk.len();
        if self.memory.amount() == 0 && COPIES * length > account::FREE_BYTES {
            let lease = MEMORY.wait(account::tenant(), COPIES * self.expected_bytes);
            self.memory = Box::pin(lease).await.map_err(no_memory)?;
            self.lease_end = Some(Instant::now() + LEASE);
        }
        if (1..length).contains(&self.memory.amount()) {
            let covered = timeout_at(deadline, self.memory.reserve_for_body(length)).await;
            covered.map_err(|_| timed_out())?.map_err(no_memory)?;
        }
        self.bytes.extend_from_slice(&chunk);
        Ok(true)
    }

    /// Removes the first `length` bytes, and charges [`COPIES`] of them to the request.
    pub(crate) async fn take(&mut self, length: usize) -> Result<Vec<u8>, BodyError> {
        let rest = self.bytes.split_off(length);
        self.bytes.shrink_to(2 * length);
        if self.memory.amount() == 0 {
            account::charge(COPIES * length).map_err(no_memory)?;
        } else {
            self.memory.reserve_for_body(COPIES * length + rest.len()).await.map_err(no_memory)?;
            account::adopt(self.memory.split(COPIES * length));
            (self.memory, self.lease_end) = (self.memory.split(rest.len()), None);
        }
        Ok(std::mem::replace(&mut self.bytes, rest))
    }
}
