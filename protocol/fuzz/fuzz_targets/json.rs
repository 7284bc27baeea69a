//! Fuzzes the JSON parser under a memory bound. An accepted value must round-trip through printing and
//! parsing.

#![no_main]

use protocol_fuzz::MemoryBound;
use schemas::json::Json;

const JSON: MemoryBound = MemoryBound { constant_bytes: 4 << 10, factor: 128 };

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(json) = JSON.check(bytes.len(), || Json::parse(bytes)) {
        let text = json.to_string();
        assert_eq!(Json::parse(text.as_bytes()).expect("printed JSON").to_string(), text);
    }
});
