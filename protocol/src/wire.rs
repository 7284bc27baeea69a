//! Kafka's primitive types on the wire, and the traits that all messages share.
//!
//! Integers are big-endian. Strings, bytes and arrays have a length prefix: two or four bytes or, in
//! *flexible* versions (KIP-482), an unsigned varint of the length plus one, where zero means null. Every
//! struct of a flexible version ends with its tagged fields.

mod decoder;
mod encoder;
mod error;
mod few;
mod records_field;
mod tagged;

use std::ops::RangeInclusive;

pub use decoder::{Decoder, MEMORY_FACTOR};
pub use encoder::{Encoder, ZERO_COPY_BYTES_MIN};
pub use error::{DecodeError, EncodeError};
pub use few::Few;
pub use records_field::Records;
pub use tagged::TaggedFields;

/// A message of the protocol: a request, a response, a header, or a record that a coordinator stores.
///
/// `'a` is the lifetime of the frame that decoded strings, bytes and records point into.
pub trait Message<'a>: Sized {
    /// Kafka's name of the message.
    const NAME: &'static str;
    /// The API key of a request or response; -1 for other messages.
    const KEY: i16;
    /// The versions that can be encoded and decoded.
    const VERSIONS: RangeInclusive<i16>;
    /// The first version with compact lengths and tagged fields; `i16::MAX` if there is none.
    const FLEXIBLE_FROM: i16;

    /// Decodes the message at the current position of `d`. Trailing bytes are left to the caller
    /// ([`Decoder::finish`] rejects them).
    fn decode(d: &mut Decoder<'a>, version: i16) -> Result<Self, DecodeError>;

    /// Appends the message to `e`. Fails if a non-ignorable field is set but does not exist in `version`.
    fn encode(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError>;

    /// The `throttle_time_ms` of a response; 0 if it has no such field.
    fn throttle_time_ms(&self) -> i32 {
        0
    }

    /// A copy of a response with another `throttle_time_ms`; none if it has no such field. Versions without
    /// the field omit it.
    fn with_throttle_time_ms(&self, _throttle_time_ms: i32) -> Option<Self> {
        None
    }

    /// Whether the version has compact lengths and tagged fields.
    fn flexible(version: i16) -> bool {
        version >= Self::FLEXIBLE_FROM
    }
}

/// A request, with its associated response type.
pub trait Request<'a>: Message<'a> {
    /// The response, which has the same versions.
    type Response<'r>: Message<'r>;
}

/// The imports of the generated code.
pub(crate) mod generated {
    pub(crate) use super::{
        DecodeError, Decoder, EncodeError, Encoder, Few, MEMORY_FACTOR, Message, Records, Request,
        TaggedFields, check_decode_version, check_encode_version,
    };
    pub(crate) use std::{borrow::Cow, ops::RangeInclusive};
    pub(crate) use uuid::Uuid;
}

pub(crate) fn check_decode_version<'a, M: Message<'a>>(version: i16) -> Result<(), DecodeError> {
    if M::VERSIONS.contains(&version) {
        Ok(())
    } else {
        Err(DecodeError::UnsupportedVersion { message: M::NAME, version })
    }
}

pub(crate) fn check_encode_version<'a, M: Message<'a>>(version: i16) -> Result<(), EncodeError> {
    if M::VERSIONS.contains(&version) {
        Ok(())
    } else {
        Err(EncodeError::UnsupportedVersion { message: M::NAME, version })
    }
}
