//! The encoding of tiered storage's objects, catalog records and messages.
//!
//! ```text
//! document = magic 4 bytes, version u16 (1), value, CRC-32C of the preceding bytes u32
//! ```
//! Integers are big-endian, a bool is one byte, a list is a u32 count and its elements, and an option is a
//! bool and its value. A struct is its fields in the order of its [`wire_struct!`](crate::wire_struct), and
//! an enum is a u8 and the variant's fields. A map is a list of keys, each followed by its value.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicIdPartition};

const VERSION: u16 = 1;

/// An error in decoding a [`Document`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("checksum mismatch")]
    Checksum,
    /// The document was written by a later release.
    #[error("format version {0} needs a newer broker")]
    Version(u16),
    /// The object has an unexpected size, or its checksum is valid but it is not the expected document.
    #[error("unexpected content")]
    Content,
}

/// A value with an encoding.
pub trait Wire: Sized {
    /// Appends the encoding.
    fn put(&self, out: &mut Vec<u8>);
    /// Decodes a value from the start of `bytes`, and advances past it.
    fn take(bytes: &mut &[u8]) -> Option<Self>;
}

/// A top-level value that is stored or sent with a magic number, a version and a checksum.
pub trait Document: Wire {
    /// Identifies the document type.
    const MAGIC: [u8; 4];

    /// Encodes the value with its magic number, version and checksum.
    fn to_bytes(&self) -> Bytes {
        let mut out = Self::MAGIC.to_vec();
        VERSION.put(&mut out);
        self.put(&mut out);
        crc32c::crc32c(&out).put(&mut out);
        out.into()
    }

    /// The inverse of [`to_bytes`](Self::to_bytes).
    fn from_bytes(bytes: &[u8]) -> Result<Self, FormatError> {
        let (body, _) = bytes
            .split_last_chunk()
            .filter(|(body, crc)| crc32c::crc32c(body).to_be_bytes() == **crc)
            .ok_or(FormatError::Checksum)?;
        let mut rest = body.strip_prefix(&Self::MAGIC).ok_or(FormatError::Content)?;
        match u16::take(&mut rest).ok_or(FormatError::Content)? {
            VERSION => Self::take(&mut rest).filter(|_| rest.is_empty()).ok_or(FormatError::Content),
            version => Err(FormatError::Version(version)),
        }
    }
}

/// Implements [`Wire`] for a struct by encoding the listed fields in order.
#[macro_export]
macro_rules! wire_struct {
    ($name:ty: $($field:tt),+) => {
        impl $crate::remote::codec::Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::remote::codec::Wire::put(&self.$field, out);)+
            }

            fn take(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::remote::codec::Wire::take(bytes)?),+ })
            }
        }
    };
}

/// Implements [`Wire`] for an enum of unit and tuple variants, with the given numbers as tags.
#[macro_export]
macro_rules! wire_enum {
    ($name:ty: $($number:literal $variant:ident $(($($field:ident),+))?),+) => {
        impl $crate::remote::codec::Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $(($($field),+))? => {
                        out.push($number);
                        $($($crate::remote::codec::Wire::put($field, out);)+)?
                    })+
                }
            }

            fn take(bytes: &mut &[u8]) -> Option<Self> {
                match bytes.split_off_first()? {
                    $($number => {
                        $($(let $field = $crate::remote::codec::Wire::take(bytes)?;)+)?
                        Some(Self::$variant $(($($field),+))?)
                    })+
                    _ => None,
                }
            }
        }
    };
}

macro_rules! wire_integers {
    ($($name:ty),+) => {$(
        impl Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                out.extend(self.to_be_bytes());
            }

            fn take(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self::from_be_bytes(bytes.split_off(..size_of::<Self>())?.try_into().ok()?))
            }
        }
    )+};
}

wire_integers!(u8, u16, i16, u32, i32, u64, i64, u128);
wire_struct!(Offset: 0);
wire_struct!(LeaderEpoch: 0);
wire_struct!(ProducerId: 0);
wire_struct!(PartitionId: 0);
wire_struct!(TopicIdPartition: topic_id, partition);

impl Wire for Uuid {
    fn put(&self, out: &mut Vec<u8>) {
        self.as_u128().put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        u128::take(bytes).map(Uuid::from_u128)
    }
}

impl Wire for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        out.extend_from_slice(self);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let length = u32::take(bytes)? as usize;
        bytes.split_off(..length).map(Bytes::copy_from_slice)
    }
}

impl Wire for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_list(self.as_bytes().iter(), out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        String::from_utf8(Wire::take(bytes)?).ok()
    }
}

impl Wire for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        u8::take(bytes).filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        if bool::take(bytes)? { T::take(bytes).map(Some) } else { Some(None) }
    }
}

impl<T: Wire> Wire for Range<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.start.put(out);
        self.end.put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(T::take(bytes)?..T::take(bytes)?)
    }
}

fn put_list<'a, T: Wire + 'a>(list: impl ExactSizeIterator<Item = &'a T>, out: &mut Vec<u8>) {
    (list.len() as u32).put(out);
    list.for_each(|element| element.put(out));
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_list(self.iter(), out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        (0..u32::take(bytes)?).map(|_| T::take(bytes)).collect()
    }
}

impl<T: Wire> Wire for VecDeque<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_list(self.iter(), out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Vec::take(bytes).map(Into::into)
    }
}

impl<K: Wire + Ord, V: Wire> Wire for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        (0..u32::take(bytes)?).map(|_| Some((K::take(bytes)?, V::take(bytes)?))).collect()
    }
}

impl<T: Wire> Wire for Arc<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        T::take(bytes).map(Arc::new)
    }
}
