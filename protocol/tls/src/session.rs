//! A sans-I/O TLS session for clients and servers. It decrypts received bytes and encrypts plaintext into
//! records.
//!
//! Records are decrypted in place in the receive buffer. Only an incomplete record or handshake message is
//! buffered between receives.

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncryptError, InsufficientSizeError, UnbufferedStatus,
};
use rustls::{CipherSuite, Error};

/// The maximum size of a record, including its header and encryption overhead.
pub const RECORD_BYTES_MAX: usize = RECORD_PLAINTEXT_BYTES + 2048 + HEADER_BYTES;
/// The maximum plaintext size of one record.
pub const RECORD_PLAINTEXT_BYTES: usize = 16 * 1024;
/// Type, version, length.
const HEADER_BYTES: usize = 5;
/// The maximum per-record overhead with the offered cipher suites.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// An unbuffered rustls client or server connection.
pub trait Side: Send {
    /// The side-specific connection data of rustls.
    type Data;
    /// Delegates to the rustls method of the same name.
    fn process_tls_records<'c, 'i>(
        &'c mut self,
        incoming: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data>;
    fn is_handshaking(&self) -> bool;
    /// Whether there are pending TLS protocol messages to send.
    fn wants_write(&self) -> bool;
    /// The peer's certificate or raw public key, if it has presented one.
    fn certificate(&self) -> Option<&[u8]>;
    /// The negotiated cipher suite.
    fn cipher(&self) -> Option<CipherSuite>;
}

macro_rules! side {
    ($connection:ty, $data:ty) => {
        impl Side for $connection {
            type Data = $data;
            fn process_tls_records<'c, 'i>(
                &'c mut self,
                incoming: &'i mut [u8],
            ) -> UnbufferedStatus<'c, 'i, $data> {
                (**self).process_tls_records(incoming)
            }
            fn is_handshaking(&self) -> bool {
                (**self).is_handshaking()
            }
            fn wants_write(&self) -> bool {
                (**self).wants_write()
            }
            fn certificate(&self) -> Option<&[u8]> {
                Some(self.peer_certificates()?.first()?.as_ref())
            }
            fn cipher(&self) -> Option<CipherSuite> {
                Some(self.negotiated_cipher_suite()?.suite())
            }
        }
    };
}
side!(UnbufferedServerConnection, ServerConnectionData);
side!(UnbufferedClientConnection, ClientConnectionData);

/// The client or server end of a TLS session.
pub struct Session<S> {
    side: S,
    /// The received bytes of an incomplete record or handshake message.
    incoming: Vec<u8>,
    has_sent_close_notify: bool,
    /// Set after an error. rustls must not be called again, because it would look for the rest of a handshake
    /// flight that has been discarded.
    has_failed: bool,
}

/// The result of processing received bytes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DecryptOutcome {
    /// The number of plaintext bytes.
    pub bytes: usize,
    /// TLS protocol messages to send to the peer.
    pub reply: Vec<u8>,
    /// Whether the peer has sent close_notify.
    pub is_peer_closed: bool,
}

/// Encrypted records at the start of a reusable buffer. The rest of the buffer is not cleared.
#[derive(Debug)]
pub struct RecordBuffer<'a> {
    /// Grows as needed.
    pub buffer: &'a mut Vec<u8>,
    /// The number of bytes that the records occupy.
    pub filled: usize,
}

/// A fatal session error.
#[derive(Debug, PartialEq)]
pub struct SessionError {
    pub error: Error,
    /// The encoded alert to send to the peer.
    pub alert: Vec<u8>,
}

impl<S: Side> Session<S> {
    pub fn new(side: S) -> Session<S> {
        Session { side, incoming: Vec::new(), has_sent_close_notify: false, has_failed: false }
    }

    pub fn is_handshaking(&self) -> bool {
        self.side.is_handshaking()
    }

    /// The number of bytes that are buffered between receives.
    pub fn buffered_bytes(&self) -> usize {
        self.incoming.len()
    }

    /// The peer's certificate or raw public key, if it has presented one.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.side.certificate()
    }

    /// The negotiated cipher suite.
    pub fn cipher(&self) -> Option<CipherSuite> {
        self.side.cipher()
    }

    /// The maximum number of bytes to receive next so that their plaintext fits in `capacity`.
    pub fn receive_limit(&self, capacity: usize) -> usize {
        capacity.saturating_sub(self.incoming.len())
    }

    /// Decrypts `received` in place, and passes the plaintext of each record to `on_plaintext`.
    ///
    /// # Errors
    /// The session has failed: send the alert and close the connection.
    pub fn decrypt(
        &mut self,
        received: &mut [u8],
        mut on_plaintext: impl FnMut(&[u8]),
    ) -> Result<DecryptOutcome, SessionError> {
        let on_plaintext = &mut on_plaintext;
        let mut outcome = DecryptOutcome::default();
        // Complete the buffered partial record, then decrypt the following records in place.
        let (first, rest) = received.split_at_mut(self.missing_bytes(received));
        if !self.incoming.is_empty() || rest.is_empty() {
            self.incoming.extend_from_slice(first);
            self.process_buffered(on_plaintext, &mut outcome)?;
        }
        if rest.is_empty() {
            return Ok(outcome);
        }
        if self.incoming.is_empty() {
            let consumed = self.process(rest, on_plaintext, &mut outcome)?;
            self.incoming = rest[consumed..].to_vec();
        } else {
            // A handshake message continues in the next record.
            self.incoming.extend_from_slice(rest);
            self.process_buffered(on_plaintext, &mut outcome)?;
        }
        Ok(outcome)
    }

    /// The number of bytes of `received` that complete the buffered record, or all of them if that is
    /// unknown.
    fn missing_bytes(&self, received: &[u8]) -> usize {
        if self.side.is_handshaking() {
            return received.len();
        }
        if self.incoming.is_empty() {
            return 0;
        }
        let mut header = self.incoming.iter().chain(received).skip(HEADER_BYTES - 2);
        let (Some(high), Some(low)) = (header.next(), header.next()) else { return received.len() };
        let record = HEADER_BYTES + usize::from(u16::from_be_bytes([*high, *low]));
        record.checked_sub(self.incoming.len()).map_or(received.len(), |missing| missing.min(received.len()))
    }

    fn process_buffered(
        &mut self,
        on_plaintext: &mut impl FnMut(&[u8]),
        outcome: &mut DecryptOutcome,
    ) -> Result<(), SessionError> {
        let mut incoming = std::mem::take(&mut self.incoming);
        let consumed = self.process(&mut incoming, on_plaintext, outcome)?;
        incoming.drain(..consumed);
        // Release the buffer, so that an idle connection holds no memory.
        incoming.shrink_to(if incoming.is_empty() { 0 } else { RECORD_BYTES_MAX });
        self.incoming = incoming;
        Ok(())
    }

    /// Processes all complete records, and returns the number of bytes consumed from `incoming`.
    fn process(
        &mut self,
        incoming: &mut [u8],
        on_plaintext: &mut impl FnMut(&[u8]),
        outcome: &mut DecryptOutcome,
    ) -> Result<usize, SessionError> {
        let mut consumed = 0;
        loop {
            let UnbufferedStatus { discard, state, .. } =
                self.side.process_tls_records(&mut incoming[consumed..]);
            let mut should_continue = true;
            match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(Ok(record)) = traffic.next_record() {
                        outcome.bytes += record.payload.len();
                        on_plaintext(record.payload);
                    }
                }
                Ok(ConnectionState::EncodeTlsData(mut data)) => {
                    append(&mut outcome.reply, 0, |out| data.encode(out).map_err(encode_error));
                }
                Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                Ok(ConnectionState::PeerClosed) => outcome.is_peer_closed = true,
                // Early data is never enabled, so it cannot occur here.
                Ok(_) => should_continue = false,
                Err(error) => return Err(SessionError { error, alert: self.fail() }),
            }
            consumed += discard;
            if !should_continue {
                return Ok(consumed);
            }
        }
    }

    /// Marks the session as failed, and returns the alert for the peer.
    fn fail(&mut self) -> Vec<u8> {
        self.has_failed = true;
        let mut alert = Vec::new();
        while self.side.wants_write() {
            let Ok(ConnectionState::EncodeTlsData(mut data)) = self.side.process_tls_records(&mut []).state
            else {
                break;
            };
            append(&mut alert, 0, |out| data.encode(out).map_err(encode_error));
        }
        alert
    }

    /// Encrypts `plaintext` and appends the records. Returns `None` if the session is not usable.
    pub fn encrypt(&mut self, plaintext: &[u8], records: &mut RecordBuffer<'_>) -> Option<()> {
        if self.has_failed {
            return None;
        }
        let ConnectionState::WriteTraffic(mut traffic) =
            self.side.process_tls_records(&mut self.incoming).state.ok()?
        else {
            return None;
        };
        records.filled =
            write(records.buffer, records.filled, max_encrypted_bytes(plaintext.len()), |out| {
                traffic.encrypt(plaintext, out).map_err(encrypt_error)
            })?;
        Some(())
    }

    /// Encodes a close_notify alert. Returns `None` on later calls, or if the session is not usable.
    pub fn close_notify(&mut self) -> Option<Vec<u8>> {
        if self.has_failed || std::mem::replace(&mut self.has_sent_close_notify, true) {
            return None;
        }
        let ConnectionState::WriteTraffic(mut traffic) =
            self.side.process_tls_records(&mut self.incoming).state.ok()?
        else {
            return None;
        };
        let mut alert = Vec::new();
        append(&mut alert, RECORD_OVERHEAD_BYTES, |out| {
            traffic.queue_close_notify(out).map_err(encrypt_error)
        })?;
        Some(alert)
    }
}

/// An upper bound on the encrypted size of `plaintext_bytes`.
pub fn max_encrypted_bytes(plaintext_bytes: usize) -> usize {
    plaintext_bytes + plaintext_bytes.div_ceil(RECORD_PLAINTEXT_BYTES) * RECORD_OVERHEAD_BYTES
}

/// Appends the output of `encode` to `buffer`. Returns `None` if encoding fails.
fn append(
    buffer: &mut Vec<u8>,
    expected: usize,
    encode: impl FnMut(&mut [u8]) -> Result<usize, Option<usize>>,
) -> Option<()> {
    let length = buffer.len();
    let end = write(buffer, length, expected, encode);
    buffer.truncate(end.unwrap_or(length));
    end.map(|_| ())
}

/// Writes the output of `encode` at `start`, growing the buffer to the size that it requires. Returns the end
/// position, or `None` if encoding fails.
fn write(
    buffer: &mut Vec<u8>,
    start: usize,
    expected: usize,
    mut encode: impl FnMut(&mut [u8]) -> Result<usize, Option<usize>>,
) -> Option<usize> {
    let mut capacity = expected;
    loop {
        if buffer.len() < start + capacity {
            buffer.resize(start + capacity, 0);
        }
        match encode(&mut buffer[start..]) {
            Ok(written) => return Some(start + written),
            Err(Some(required)) if required > capacity => capacity = required,
            Err(_) => return None,
        }
    }
}

fn encode_error(error: EncodeError) -> Option<usize> {
    match error {
        EncodeError::InsufficientSize(InsufficientSizeError { required_size }) => Some(required_size),
        EncodeError::AlreadyEncoded => None,
    }
}

fn encrypt_error(error: EncryptError) -> Option<usize> {
    match error {
        EncryptError::InsufficientSize(InsufficientSizeError { required_size }) => Some(required_size),
        EncryptError::EncryptExhausted => None,
    }
}
