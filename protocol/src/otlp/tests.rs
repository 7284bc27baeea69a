//! Tests of the OTLP decoder.
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// A decoded point: its name, whether it is a counter, its attributes and its value.
type Sample = (String, bool, Vec<(String, String)>, f64);

/// Field 15 in each wire type.
const UNKNOWN_FIELDS: &[u8] = b"\x78\x81\x01\x7912345678\x7a\x01\xff\x7d1234";

fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![number << 3 | 2], content.len());
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    [&bytes[..], &[length as u8], content, UNKNOWN_FIELDS].concat()
}

/// The first attribute belongs to the resource. Names and resources follow their points, as protobuf allows.
fn encode((name, is_counter, attributes, value): &Sample) -> Vec<u8> {
    let mut pairs = attributes
        .iter()
        .map(|(key, value)| [field(1, key.as_bytes()), field(2, &field(1, value.as_bytes()))].concat());
    let resource = pairs.next().map(|pair| field(1, &pair)).unwrap_or_default();
    let mut point: Vec<u8> = pairs.flat_map(|pair| field(7, &pair)).collect();
    let data = if *is_counter {
        point.extend([0x31].into_iter().chain((*value as i64).to_le_bytes()));
        field(7, &[&field(1, &point)[..], b"\x10\x02\x18\x01"].concat())
    } else {
        point.extend([0x21].into_iter().chain(value.to_le_bytes()));
        field(5, &field(1, &point))
    };
    let metric = [data, field(1, name.as_bytes())].concat();
    field(1, &[field(2, &field(2, &metric)), field(1, &resource)].concat())
}

fn decoded(payload: &[u8]) -> Result<Vec<Sample>, OtlpError> {
    let mut samples = Vec::new();
    decode(payload, |point| {
        let attributes = point
            .resource
            .iter()
            .chain(point.attributes)
            .map(|(key, value)| (key.to_string(), value.to_string()));
        samples.push((point.name.to_owned(), point.is_counter, attributes.collect(), point.value));
    })?;
    Ok(samples)
}

fn sample() -> impl Strategy<Value = Sample> {
    let text = || vec(any::<char>(), 0..12).prop_map(String::from_iter);
    (text(), any::<bool>(), vec((text(), text()), 0..4), any::<i32>().prop_map(f64::from))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(714), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn encoded_points_are_decoded(samples in vec(sample(), 0..4)) {
        let payload: Vec<u8> = samples.iter().flat_map(encode).collect();
        prop_assert_eq!(decoded(&payload), Ok(samples));
    }

    #[test]
    fn a_truncated_payload_is_rejected(sample in sample(), end: prop::sample::Index) {
        let payload = encode(&sample);
        let end = 1 + end.index(payload.len() - UNKNOWN_FIELDS.len() - 1);
        prop_assert_eq!(decoded(&payload[..end]), Err(OtlpError::Truncated));
    }

    #[test]
    fn a_corrupt_byte_adds_no_points(sample in sample(), at: prop::sample::Index, byte: u8) {
        let mut payload = encode(&sample);
        *at.get_mut(&mut payload) = byte;
        prop_assert!(decoded(&payload).unwrap_or_default().len() <= 1);
    }
}

#[test]
fn malformed_payloads_name_their_fault() {
    assert_eq!(decoded(&[0xff; 11]), Err(OtlpError::Varint));
    assert_eq!(decoded(b"\x0b"), Err(OtlpError::Tag(11)));
    assert_eq!(decoded(&field(1, &field(2, &field(2, &field(1, b"\xff"))))), Err(OtlpError::Utf8));
    let crowded = (String::new(), false, vec![Default::default(); ATTRIBUTES_MAX + 2], 0.0);
    assert_eq!(decoded(&encode(&crowded)), Err(OtlpError::TooManyAttributes));
}

#[test]
fn scalar_attributes_become_text() {
    let values = [&b"\x10\x01"[..], b"\x18\x07", b"\x21\0\0\0\0\0\0\xf8\x3f", b"\x2a\x00"];
    assert_eq!(values.map(|value| scalar(value).unwrap()), ["true", "7", "1.5", ""]);
}
