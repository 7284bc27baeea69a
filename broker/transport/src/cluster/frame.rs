//! Frames: what goes over a link once it is open.
//!
//! ```text
//! frame := length u32 | CRC-32C of the payload u32 | payload
//! ```
//! Integers are big-endian. The length is checked against what this node takes before anything is allocated, and memory is taken as bytes come in: announcing
//! much and sending nothing takes nothing.
//!
//! What a node takes does not depend on its settings: whatever the leader of a partition has accepted has to fit into the logs of its followers, and whatever a
//! broker has accepted for the active controller has to get there. The acceptor of a link says what it takes ([`super::handshake`]).

use bytes::Bytes;

use super::error::LinkError;
use super::purpose::Purpose;

/// Length and checksum.
pub const HEADER_BYTES: usize = 8;

/// The longest payload that this node takes: the largest batch that a log holds, and what goes along with it.
pub const PAYLOAD_BYTES_MAX: usize = (1 << 30) + (4 << 20);

/// A node that does not say what it takes has room for this many bytes around a request.
const CONTROL_EXTRA_BYTES: usize = 1 << 10;
/// And takes so many times the largest request from a leader.
const REPLICATION_SHARE: usize = 2;
/// And messages of the quorum, of which a metadata snapshot is one, up to this size.
const QUORUM_BYTES_MAX: usize = 512 << 20;

/// The longest payload that each end of a link takes. Bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// This end.
    pub here: usize,
    /// The other end.
    pub there: usize,
    /// Whether the other end has said so; otherwise it goes by its own settings, and most nodes of a cluster have the same.
    pub is_said: bool,
}

impl Limits {
    /// `said` is what the other end has said, 0 if nothing; `request_bytes_max` is this node's `socket.request.max.bytes`.
    pub fn new(purpose: Purpose, said: u32, request_bytes_max: usize) -> Limits {
        let there = match purpose {
            _ if said > 0 => said as usize,
            Purpose::Quorum => QUORUM_BYTES_MAX,
            Purpose::Control | Purpose::Transactions | Purpose::Console | Purpose::Znodes => {
                request_bytes_max + CONTROL_EXTRA_BYTES
            }
            Purpose::Replication | Purpose::Repair => request_bytes_max * REPLICATION_SHARE,
        };
        Limits { here: PAYLOAD_BYTES_MAX, there: there.min(PAYLOAD_BYTES_MAX), is_said: said > 0 }
    }
}

/// What stands in front of a payload of these segments.
pub fn header(segments: &[Bytes]) -> [u8; HEADER_BYTES] {
    let length: usize = segments.iter().map(Bytes::len).sum();
    let length = u32::try_from(length).expect("a payload is far below 4 GiB");
    let checksum = segments.iter().fold(0, |checksum, segment| crc32c::crc32c_append(checksum, segment));
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_be_bytes());
    header[4..].copy_from_slice(&checksum.to_be_bytes());
    header
}

/// What a header says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announced {
    /// Length of the payload.
    pub length: usize,
    checksum: u32,
}

impl Announced {
    /// Reads a header; a payload of more than `limit` bytes is refused.
    pub fn read(header: &[u8; HEADER_BYTES], limit: usize) -> Result<Announced, LinkError> {
        let number = |at: usize| u32::from_be_bytes(header[at..at + 4].try_into().expect("four bytes"));
        let length = number(0) as usize;
        if length > limit {
            return Err(LinkError::Garbage(format!("frame of {length} bytes exceeds the limit of {limit}")));
        }
        Ok(Announced { length, checksum: number(4) })
    }

    /// Checks the payload.
    pub fn check(&self, payload: &[u8]) -> Result<(), LinkError> {
        match crc32c::crc32c(payload) == self.checksum {
            true => Ok(()),
            false => Err(LinkError::Garbage("frame checksum mismatch".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_covers_all_segments_and_an_oversized_length_is_refused() {
        let segments = [Bytes::from_static(b"ab"), Bytes::new(), Bytes::from_static(b"cde")];
        let header = header(&segments);
        let announced = Announced::read(&header, 5).unwrap();
        assert_eq!(announced.length, 5);
        assert!(announced.check(b"abcde").is_ok());
        assert!(announced.check(b"abcdf").is_err());
        assert!(Announced::read(&header, 4).is_err());
    }

    #[test]
    fn a_node_that_does_not_say_what_it_takes_is_believed_to_have_the_same_settings() {
        for purpose in Purpose::ALL {
            let limits = Limits::new(purpose, 5_000, 1_000);
            assert_eq!(limits, Limits { here: PAYLOAD_BYTES_MAX, there: 5_000, is_said: true });
        }
        let guessed = Purpose::ALL.map(|purpose| Limits::new(purpose, 0, 10_000));
        assert_eq!(
            guessed.map(|limits| limits.there),
            [512 << 20, 11_024, 20_000, 11_024, 11_024, 11_024, 20_000]
        );
        assert!(guessed.iter().all(|limits| !limits.is_said && limits.here == PAYLOAD_BYTES_MAX));
    }
}
