//! TLS between a socket and its frames: what comes in is opened before the frame reader sees it, what goes out is sealed before it is sent.
//!
//! A session is plain data, so it moves between shards with its connection.
//! Answers are sealed shortly before they are sent, a part at a time: that takes longer than sending them, and others want their turn.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use kafka_tls::session::RECORD_CONTENT_BYTES;
use rustls::server::UnbufferedServerConnection;
use rustls::{Error, ServerConfig};

use super::send::Outgoing;

pub use kafka_tls::session::{Broken, Opened, Records, Session, Side, sealed_bytes};

/// So much is sealed ahead of what the socket has taken.
pub const SEAL_BYTES: usize = 64 * 1024;
/// The same while nobody else wants the core: a send costs the kernel something however short it is.
pub const SEAL_ALONE_BYTES: usize = 4 * SEAL_BYTES;

/// The session of a client's connection.
pub type Tls = Session<UnbufferedServerConnection>;

/// A session that begins with the client's next bytes.
pub fn server_session(config: Arc<ServerConfig>) -> Result<Box<Tls>, Error> {
    Ok(Box::new(Session::of(UnbufferedServerConnection::new(config)?)))
}

/// Takes at most [`SEAL_BYTES`] from the front of `outgoing`, and seals them.
pub fn seal<S: Side>(session: &mut Session<S>, outgoing: &mut Outgoing) -> Option<Bytes> {
    let mut memory = Vec::new();
    let filled = seal_into(session, outgoing, SEAL_BYTES, &mut memory)?;
    memory.truncate(filled);
    Some(Bytes::from(memory))
}

/// Takes at most `most` bytes from the front of `outgoing`, and writes their records to the front of `memory`; says how long these are.
pub fn seal_into<S: Side>(
    session: &mut Session<S>,
    outgoing: &mut Outgoing,
    most: usize,
    memory: &mut Vec<u8>,
) -> Option<usize> {
    let mut left = outgoing.bytes().min(most);
    let mut records = Records { memory, filled: 0 };
    let mut gathered = Vec::new();
    while left > 0 {
        let length = left.min(RECORD_CONTENT_BYTES);
        let first = outgoing.front().expect("so many bytes are left");
        if first.len() >= length {
            session.encrypt(&first[..length], &mut records)?;
            outgoing.advance(length);
        } else {
            // Each record costs 22 bytes and a start: small responses share one.
            gathered.clear();
            while gathered.len() < length {
                let next = outgoing.front().expect("so many bytes are left");
                let part = next.len().min(length - gathered.len());
                gathered.extend_from_slice(&next[..part]);
                outgoing.advance(part);
            }
            session.encrypt(&gathered, &mut records)?;
        }
        left -= length;
    }
    Some(records.filled)
}
