//! TLS between a socket and its frames. Incoming data is decrypted before framing, and outgoing data is
//! encrypted before it is sent.
//!
//! A session is plain data, so it can move between shards with its connection. Responses are encrypted in
//! chunks just before they are sent, because encryption takes longer than sending and must not starve other
//! tasks.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use kafka_tls::session::RECORD_CONTENT_BYTES;
use rustls::server::UnbufferedServerConnection;
use rustls::{Error, ServerConfig};

use super::send::Outgoing;

pub use kafka_tls::session::{Broken, Opened, Records, Session, Side, sealed_bytes};

/// The maximum plaintext that is encrypted ahead of the socket.
pub const SEAL_BYTES: usize = 64 * 1024;
/// The same limit while no other task needs the core. Larger chunks amortize the fixed cost of a send.
pub const SEAL_ALONE_BYTES: usize = 4 * SEAL_BYTES;

/// The TLS session of a client connection.
pub type Tls = Session<UnbufferedServerConnection>;

/// Creates a session that expects a ClientHello.
pub fn server_session(config: Arc<ServerConfig>) -> Result<Box<Tls>, Error> {
    Ok(Box::new(Session::of(UnbufferedServerConnection::new(config)?)))
}

/// Removes up to [`ENCRYPT_CHUNK_BYTES`] from the front of `outgoing`, and encrypts them.
pub fn seal<S: Side>(session: &mut Session<S>, outgoing: &mut Outgoing) -> Option<Bytes> {
    let mut memory = Vec::new();
    let filled = seal_into(session, outgoing, SEAL_BYTES, &mut memory)?;
    memory.truncate(filled);
    Some(Bytes::from(memory))
}

/// Removes up to `max_bytes` from the front of `outgoing`, and writes them as TLS records to the start of
/// `memory`. Returns the length of the records.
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
        let first = outgoing.front().expect("the queue holds the remaining bytes");
        if first.len() >= length {
            session.encrypt(&first[..length], &mut records)?;
            outgoing.advance(length);
        } else {
            // Each record costs 22 bytes and a cipher setup, so small responses share one.
            gathered.clear();
            while gathered.len() < length {
                let next = outgoing.front().expect("the queue holds the remaining bytes");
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
