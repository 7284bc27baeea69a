//! Fuzzes subject parsing. The input is used as a certificate, and as a common name with an arbitrary ASN.1
//! tag.

#![no_main]

use kafka_tls::subject::Subject;

/// A DER element of up to 255 bytes.
fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = u8::try_from(content.len()).expect("a short element");
    let head: &[u8] = if length < 128 { &[tag, length] } else { &[tag, 0x81, length] };
    [head, &content].concat()
}

fn certificate(common_name: &[u8]) -> Vec<u8> {
    let sequence = |parts: &[&[u8]]| element(0x30, parts);
    let (algorithm, bits, time) =
        (sequence(&[b"\x06\x03\x2b\x65\x70"]), b"\x03\x01\x00", b"\x17\x0d200101000000Z");
    let subject = sequence(&[&element(0x31, &[&sequence(&[b"\x06\x03\x55\x04\x03", common_name])])]);
    let (validity, key) = (sequence(&[time, time]), sequence(&[&algorithm, bits]));
    let signed = sequence(&[b"\x02\x01\x01", &algorithm, &sequence(&[]), &validity, &subject, &key]);
    sequence(&[&signed, &algorithm, bits])
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    Subject::from_der(bytes);
    let Some((tag, value)) = bytes.split_first().filter(|(_, value)| value.len() <= 100) else { return };
    let name = Subject::from_der(&certificate(&element(*tag, &[value]))).name;
    // No value may inject a second attribute.
    let unescaped = name.replace("\\\\", "").replace("\\,", "").replace("\\+", "");
    assert!(name.is_empty() || name.starts_with("CN=") && !unescaped.contains([',', '+']), "{name:?}");
});
