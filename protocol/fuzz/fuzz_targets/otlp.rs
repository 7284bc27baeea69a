//! Fuzzes the OTLP decoder for client metrics. The number of data points must be bounded by the input size.

#![no_main]

use protocol::otlp::{ATTRIBUTES_MAX, decode};

/// A tag, a length, and a tagged 64-bit value.
const POINT_BYTES_MIN: usize = 11;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut points = 0;
    let _ = decode(bytes, |point| {
        points += 1;
        assert!(point.resource.len().max(point.attributes.len()) <= ATTRIBUTES_MAX);
    });
    assert!(points * POINT_BYTES_MIN <= bytes.len());
});
