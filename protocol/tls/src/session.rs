//! Either side of a TLS session, without a socket: received bytes to content, content to records.
//!
//! Records are opened where they were received. What is kept between two receives is the beginning of a record, 16 KiB at most.

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncryptError, InsufficientSizeError, UnbufferedStatus,
};
use rustls::{CipherSuite, Error};

/// The longest record: its content, and what is around it.
pub const RECORD_BYTES_MAX: usize = RECORD_CONTENT_BYTES + 2048 + HEADER_BYTES;
/// The most that one record holds.
pub const RECORD_CONTENT_BYTES: usize = 16 * 1024;
/// Type, version, length.
const HEADER_BYTES: usize = 5;
/// What a record is longer than its content, at most, with the ciphers that are offered.
const AROUND_BYTES: usize = 64;

/// Either side of a session.
pub trait Side: Send {
    /// What rustls has of this side.
    type Data;
    /// See rustls' function of this name.
    fn process_tls_records<'c, 'i>(
        &'c mut self,
        incoming: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data>;
    /// Whether the two sides have not agreed yet.
    fn is_handshaking(&self) -> bool;
    /// Whether the session has something to say for itself.
    fn wants_write(&self) -> bool;
    /// The other side's certificate or key, if it has shown one.
    fn certificate(&self) -> Option<&[u8]>;
    /// What the two sides have agreed on.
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

/// One side of a session.
pub struct Session<S> {
    side: S,
    /// The beginning of a record.
    incoming: Vec<u8>,
    has_said_goodbye: bool,
    /// After an error the session is asked for nothing more: it would look for what is left of a flight of messages, and that is gone.
    is_broken: bool,
}

/// What has come of received bytes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// Bytes of content.
    pub bytes: usize,
    /// What has to be sent for the session itself.
    pub reply: Vec<u8>,
    /// The other side sends no more.
    pub is_end: bool,
}

/// Records that were written to the front of memory, which may be used again and again: what is behind them stays as it is.
#[derive(Debug)]
pub struct Records<'a> {
    /// The memory; it grows if it has to.
    pub memory: &'a mut Vec<u8>,
    /// Bytes of the records.
    pub filled: usize,
}

/// Why a session ends.
#[derive(Debug, PartialEq)]
pub struct Broken {
    /// What is wrong.
    pub error: Error,
    /// What the other side is told.
    pub alert: Vec<u8>,
}

impl<S: Side> Session<S> {
    /// The session of this side.
    pub fn of(side: S) -> Session<S> {
        Session { side, incoming: Vec::new(), has_said_goodbye: false, is_broken: false }
    }

    /// Whether the two sides have not agreed yet.
    pub fn is_handshaking(&self) -> bool {
        self.side.is_handshaking()
    }

    /// Memory that is kept while nothing comes.
    pub fn kept_bytes(&self) -> usize {
        self.incoming.len()
    }

    /// The other side's certificate or key, if it has shown one.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.side.certificate()
    }

    /// What the two sides have agreed on.
    pub fn cipher(&self) -> Option<CipherSuite> {
        self.side.cipher()
    }

    /// How many bytes may be received at once so that their content fits `room`.
    pub fn receive_limit(&self, room: usize) -> usize {
        room.saturating_sub(self.incoming.len())
    }

    /// Opens received bytes, which are of no use any more then; `content` gets what is in them piece by piece.
    ///
    /// # Errors
    /// The session is over: send the alert and close.
    pub fn open(&mut self, received: &mut [u8], mut content: impl FnMut(&[u8])) -> Result<Opened, Broken> {
        let content = &mut content;
        let mut opened = Opened::default();
        // The record that has begun is completed, and those behind it are opened where they are.
        let (first, others) = received.split_at_mut(self.missing_bytes(received));
        if !self.incoming.is_empty() || others.is_empty() {
            self.incoming.extend_from_slice(first);
            self.open_kept(content, &mut opened)?;
        }
        if others.is_empty() {
            return Ok(opened);
        }
        if self.incoming.is_empty() {
            let used = self.process(others, content, &mut opened)?;
            self.incoming = others[used..].to_vec();
        } else {
            // A message of the session itself goes on in the next record.
            self.incoming.extend_from_slice(others);
            self.open_kept(content, &mut opened)?;
        }
        Ok(opened)
    }

    /// How much of `received` belongs to the record that has begun: all of it, if that cannot be told.
    fn missing_bytes(&self, received: &[u8]) -> usize {
        if self.side.is_handshaking() {
            return received.len();
        }
        if self.incoming.is_empty() {
            return 0;
        }
        let mut head = self.incoming.iter().chain(received).skip(HEADER_BYTES - 2);
        let (Some(high), Some(low)) = (head.next(), head.next()) else { return received.len() };
        let record = HEADER_BYTES + usize::from(u16::from_be_bytes([*high, *low]));
        record.checked_sub(self.incoming.len()).map_or(received.len(), |missing| missing.min(received.len()))
    }

    fn open_kept(&mut self, content: &mut impl FnMut(&[u8]), opened: &mut Opened) -> Result<(), Broken> {
        let mut incoming = std::mem::take(&mut self.incoming);
        let used = self.process(&mut incoming, content, opened)?;
        incoming.drain(..used);
        // An idle connection keeps no memory for it.
        incoming.shrink_to(if incoming.is_empty() { 0 } else { RECORD_BYTES_MAX });
        self.incoming = incoming;
        Ok(())
    }

    /// Opens the records that are whole; says how much of `incoming` is used up.
    fn process(
        &mut self,
        incoming: &mut [u8],
        content: &mut impl FnMut(&[u8]),
        opened: &mut Opened,
    ) -> Result<usize, Broken> {
        let mut used = 0;
        loop {
            let UnbufferedStatus { discard, state, .. } =
                self.side.process_tls_records(&mut incoming[used..]);
            let mut goes_on = true;
            match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(Ok(record)) = traffic.next_record() {
                        opened.bytes += record.payload.len();
                        content(record.payload);
                    }
                }
                Ok(ConnectionState::EncodeTlsData(mut data)) => {
                    append(&mut opened.reply, 0, |room| data.encode(room).map_err(encode_error));
                }
                Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                Ok(ConnectionState::PeerClosed) => opened.is_end = true,
                // Nothing offers early data, so there is none.
                Ok(_) => goes_on = false,
                Err(error) => return Err(Broken { error, alert: self.break_off() }),
            }
            used += discard;
            if !goes_on {
                return Ok(used);
            }
        }
    }

    /// Ends the session after an error; what the other side is told of it.
    fn break_off(&mut self) -> Vec<u8> {
        self.is_broken = true;
        let mut alert = Vec::new();
        while self.side.wants_write() {
            let Ok(ConnectionState::EncodeTlsData(mut data)) = self.side.process_tls_records(&mut []).state
            else {
                break;
            };
            append(&mut alert, 0, |room| data.encode(room).map_err(encode_error));
        }
        alert
    }

    /// Seals content, and adds its records. None if the session cannot be used any more.
    pub fn encrypt(&mut self, content: &[u8], records: &mut Records<'_>) -> Option<()> {
        if self.is_broken {
            return None;
        }
        let ConnectionState::WriteTraffic(mut traffic) =
            self.side.process_tls_records(&mut self.incoming).state.ok()?
        else {
            return None;
        };
        records.filled = write(records.memory, records.filled, sealed_bytes(content.len()), |room| {
            traffic.encrypt(content, room).map_err(encrypt_error)
        })?;
        Some(())
    }

    /// Says, once, that nothing more will be sent.
    pub fn goodbye(&mut self) -> Option<Vec<u8>> {
        if self.is_broken || std::mem::replace(&mut self.has_said_goodbye, true) {
            return None;
        }
        let ConnectionState::WriteTraffic(mut traffic) =
            self.side.process_tls_records(&mut self.incoming).state.ok()?
        else {
            return None;
        };
        let mut sealed = Vec::new();
        append(&mut sealed, AROUND_BYTES, |room| traffic.queue_close_notify(room).map_err(encrypt_error))?;
        Some(sealed)
    }
}

/// Room that is enough for so much content when it is sealed.
pub fn sealed_bytes(content: usize) -> usize {
    content + content.div_ceil(RECORD_CONTENT_BYTES) * AROUND_BYTES
}

/// Has `encode` write behind all that is there; none if it cannot.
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

/// Has `encode` write from `start` on, with as much room as it asks for, and says where that ends; none if it cannot.
fn write(
    memory: &mut Vec<u8>,
    start: usize,
    expected: usize,
    mut encode: impl FnMut(&mut [u8]) -> Result<usize, Option<usize>>,
) -> Option<usize> {
    let mut room = expected;
    loop {
        if memory.len() < start + room {
            memory.resize(start + room, 0);
        }
        match encode(&mut memory[start..]) {
            Ok(written) => return Some(start + written),
            Err(Some(required)) if required > room => room = required,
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
