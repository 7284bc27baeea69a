//! The frame format of an open link.
//!
//! ```text
//! frame := length u32 | CRC-32C of the payload u32 | payload
//! ```
//! Integers are big-endian. The length is checked against this node's limit before anything is allocated, and
//! the buffer grows as data arrives, so a peer cannot reserve much memory just by announcing a large frame.
//!
//! A node's limit does not depend on its settings: any batch that a leader accepts must reach its followers,
//! and any request that a broker accepts must reach the active controller. The acceptor advertises its limit
//! in the [`super::handshake`].

use bytes::Bytes;

use super::error::LinkError;
use super::purpose::Purpose;

/// The size of the length and checksum fields.
pub(crate) const HEADER_BYTES: usize = 8;

/// The largest payload that this node accepts: the largest batch that a log can hold, plus overhead.
pub(crate) const PAYLOAD_BYTES_MAX: usize = (1 << 30) + (4 << 20);

/// The bytes by which a control, transaction, console or znode frame may exceed the maximum request size, for
/// a peer that advertises no limit.
const CONTROL_EXTRA_BYTES: usize = 1 << 10;
/// The replication and repair frame limit of a peer that advertises none, as a multiple of the maximum
/// request size.
const REPLICATION_MULTIPLIER: usize = 2;
/// The quorum frame limit of a peer that advertises none. It also bounds the metadata snapshots that are
/// sent to such a peer.
const QUORUM_BYTES_MAX: usize = 512 << 20;

/// The maximum payload size at each end of a link, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameLimits {
    pub local: usize,
    pub peer: usize,
    /// Whether the peer advertised its limit. Otherwise the limit depends on the peer's settings, which are
    /// assumed to equal this node's.
    pub is_advertised: bool,
}

impl FrameLimits {
    /// `advertised` is the peer's limit, or 0 if unknown. `request_bytes_max` is this node's
    /// `socket.request.max.bytes`.
    pub fn new(purpose: Purpose, advertised: u32, request_bytes_max: usize) -> FrameLimits {
        let peer = match purpose {
            _ if advertised > 0 => advertised as usize,
            Purpose::Quorum => QUORUM_BYTES_MAX,
            Purpose::Control | Purpose::Transactions | Purpose::Console | Purpose::Znodes => {
                request_bytes_max + CONTROL_EXTRA_BYTES
            }
            Purpose::Replication | Purpose::Repair => request_bytes_max * REPLICATION_MULTIPLIER,
        };
        FrameLimits {
            local: PAYLOAD_BYTES_MAX,
            peer: peer.min(PAYLOAD_BYTES_MAX),
            is_advertised: advertised > 0,
        }
    }
}

/// Encodes the header for the payload `segments`.
pub(crate) fn header(segments: &[Bytes]) -> [u8; HEADER_BYTES] {
    let length: usize = segments.iter().map(Bytes::len).sum();
    let length = u32::try_from(length).expect("a payload is far below 4 GiB");
    let checksum = segments.iter().fold(0, |checksum, segment| crc32c::crc32c_append(checksum, segment));
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_be_bytes());
    header[4..].copy_from_slice(&checksum.to_be_bytes());
    header
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub length: usize,
    checksum: u32,
}

impl FrameHeader {
    /// Decodes a header, and rejects payloads larger than `limit`.
    pub(crate) fn decode(header: &[u8; HEADER_BYTES], limit: usize) -> Result<FrameHeader, LinkError> {
        let read_u32 =
            |offset: usize| u32::from_be_bytes(header[offset..offset + 4].try_into().expect("four bytes"));
        let length = read_u32(0) as usize;
        if length > limit {
            return Err(LinkError::ProtocolViolation(format!(
                "frame of {length} bytes exceeds the limit of {limit}"
            )));
        }
        Ok(FrameHeader { length, checksum: read_u32(4) })
    }

    pub(crate) fn verify_checksum(&self, payload: &[u8]) -> Result<(), LinkError> {
        match crc32c::crc32c(payload) == self.checksum {
            true => Ok(()),
            false => Err(LinkError::ProtocolViolation("frame checksum mismatch".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_covers_all_segments_and_an_oversized_length_is_rejected() {
        let segments = [Bytes::from_static(b"ab"), Bytes::new(), Bytes::from_static(b"cde")];
        let header = header(&segments);
        let decoded = FrameHeader::decode(&header, 5).unwrap();
        assert_eq!(decoded.length, 5);
        assert!(decoded.verify_checksum(b"abcde").is_ok());
        assert!(decoded.verify_checksum(b"abcdf").is_err());
        assert!(FrameHeader::decode(&header, 4).is_err());
    }

    #[test]
    fn a_peer_without_an_advertised_limit_is_assumed_to_have_the_same_settings() {
        for purpose in Purpose::ALL {
            let limits = FrameLimits::new(purpose, 5_000, 1_000);
            assert_eq!(limits, FrameLimits { local: PAYLOAD_BYTES_MAX, peer: 5_000, is_advertised: true });
        }
        let assumed = Purpose::ALL.map(|purpose| FrameLimits::new(purpose, 0, 10_000));
        assert_eq!(
            assumed.map(|limits| limits.peer),
            [512 << 20, 11_024, 20_000, 11_024, 11_024, 11_024, 20_000]
        );
        assert!(assumed.iter().all(|limits| !limits.is_advertised && limits.local == PAYLOAD_BYTES_MAX));
    }
}
