//! The cursor of the binary formats is a `&[u8]` of the unread bytes. [`Buf`] reads numbers from it, and
//! [`SliceCursor`] reads slices and arrays. A read that fails consumes nothing.

pub use bytes::{Buf, TryGetError};

pub trait SliceCursor<'a> {
    /// Reads `len` bytes without copying them.
    fn try_get_slice(&mut self, len: usize) -> Result<&'a [u8], TryGetError>;

    fn try_get_array<const N: usize>(&mut self) -> Result<[u8; N], TryGetError>;
}

impl<'a> SliceCursor<'a> for &'a [u8] {
    #[inline]
    fn try_get_slice(&mut self, len: usize) -> Result<&'a [u8], TryGetError> {
        let (head, rest) =
            self.split_at_checked(len).ok_or(TryGetError { requested: len, available: self.len() })?;
        *self = rest;
        Ok(head)
    }

    #[inline]
    fn try_get_array<const N: usize>(&mut self) -> Result<[u8; N], TryGetError> {
        let (head, rest) =
            self.split_first_chunk::<N>().ok_or(TryGetError { requested: N, available: self.len() })?;
        *self = rest;
        Ok(*head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_past_the_end_consumes_nothing() {
        let mut bytes = &b"abc"[..];
        assert_eq!(bytes.try_get_array(), Ok(*b"a"));
        assert_eq!(bytes.try_get_array::<3>(), Err(TryGetError { requested: 3, available: 2 }));
        assert_eq!(bytes.try_get_slice(4), Err(TryGetError { requested: 4, available: 2 }));
        assert_eq!(bytes.try_get_slice(2), Ok(&b"bc"[..]));
        assert!(bytes.is_empty());
    }
}
