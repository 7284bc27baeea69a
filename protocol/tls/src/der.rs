//! Splits and builds DER elements.

use x509_parser::asn1_rs::{Any, FromDer};

pub(crate) const SEQUENCE: u8 = 0x30;

/// The content of the SEQUENCE at the start of `bytes`, and the bytes after it.
pub(crate) fn split_sequence(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, element) = Any::from_der(bytes).ok().filter(|_| bytes[0] == SEQUENCE)?;
    Some((element.data, rest))
}

/// Whether the first element is longer than `bytes`.
pub(crate) fn is_truncated(bytes: &[u8]) -> bool {
    Any::from_der(bytes).is_err_and(|error| error.is_incomplete())
}

/// An element whose content is the concatenation of `parts`.
pub(crate) fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let length = &length[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ ..0x80 => [&[tag, short as u8], &content[..]].concat(),
        _ => [&[tag, 0x80 | length.len() as u8], length, &content].concat(),
    }
}
