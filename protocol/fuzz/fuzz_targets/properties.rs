//! Fuzzes the properties parser. Converting the line endings to CRLF must not change the result.

#![no_main]

use protocol::duration::duration_ms;
use protocol::properties::parse;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let settings = parse(bytes);
    assert!(duration_ms(&String::from_utf8_lossy(bytes)).is_none_or(|ms| ms >= 0));
    if let Ok(text) = std::str::from_utf8(bytes)
        && !text.contains(['\0', '\r', '\u{feff}'])
    {
        assert_eq!(parse(text.replace('\n', "\r\n").as_bytes()), settings);
    }
});
