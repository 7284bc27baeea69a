//! Fuzzes schema parsing and record conversion under a memory bound. The input is a schema, a zero byte and a
//! record. Printing and reparsing an accepted schema must preserve its record names.

#![no_main]

use protocol_fuzz::MemoryBound;
use schemas::json::Json;
use schemas::registry::Record;
use schemas::{Format, ParsedSchema, RECORD_BYTES_MAX, Source};

const AVRO: MemoryBound = MemoryBound { constant_bytes: 1 << 20, factor: 256 };
const PROTOBUF: MemoryBound = MemoryBound { constant_bytes: 2 << 20, factor: 1024 };
const JSON_SCHEMA: MemoryBound = MemoryBound { constant_bytes: 2 << 20, factor: 512 };
/// A few bytes of Avro can stand for an array of nulls of any length, so only the limit on a record bounds
/// the result.
const RECORD: MemoryBound = MemoryBound { constant_bytes: 4 * RECORD_BYTES_MAX, factor: 1024 };

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let (text, payload) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let _ = Record::decode(Some(text), Some(payload));
    for (format, bound) in [(Format::Avro, AVRO), (Format::Json, JSON_SCHEMA), (Format::Protobuf, PROTOBUF)] {
        let parse = |text: String| {
            let source = Source { format, text, references: Vec::new() };
            bound.check(source.text.len(), || ParsedSchema::new(&source))
        };
        let Ok(schema) = parse(String::from_utf8_lossy(text).into()) else { continue };
        if let Ok(stored) = schema.text(false).and_then(parse) {
            assert_eq!(stored.record_names(), schema.record_names());
        }
        // These compile regular expressions and expand references, whose cost the text does not bound.
        RECORD.check(text.len(), || {
            drop((
                schema.strict_validation_error(),
                schema.identity(true),
                schema.incompatibilities(&schema),
            ));
        });
        if let Ok(json) = RECORD.check(bytes.len(), || schema.decode(payload)) {
            assert!(!json.contains('\n'));
        }
        if RECORD.check(bytes.len(), || schema.encode(payload, None)).is_ok() {
            assert!(Json::parse(payload).is_ok());
        }
    }
});
