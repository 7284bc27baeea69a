//! A schema and, after a zero byte, a record. What is accepted must be stored and shown without loss.

#![no_main]

use schemas::json::Json;
use schemas::registry::Record;
use schemas::{Format, Parsed, Source};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let (text, payload) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let _ = Record::decode(Some(text), Some(payload));
    for format in [Format::Avro, Format::Json, Format::Protobuf] {
        let parse = |text: String| Parsed::new(&Source { format, text, references: Vec::new() });
        let Ok(schema) = parse(String::from_utf8_lossy(text).into()) else { continue };
        if let Ok(stored) = schema.text(false).and_then(parse) {
            assert_eq!(stored.record_names(), schema.record_names());
        }
        if let Ok(json) = schema.decode(payload) {
            assert!(!json.contains('\n'));
        }
        if schema.encode(payload, None).is_ok() {
            assert!(Json::parse(payload).is_ok());
        }
    }
});
