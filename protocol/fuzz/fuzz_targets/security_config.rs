//! Fuzzes the parsers for JAAS configuration, provider references, Kerberos rules, DIGEST-MD5 responses and
//! PEM. JAAS parsing has a memory bound.

#![no_main]

use kafka_kerberos::LocalRules;
use kafka_tls::stores::{Source, trusted_certificates};
use protocol::jaas::{parse_file, parse_modules, quote};
use protocol::providers::Providers;
use protocol::sasl::digest_md5::Response;
use protocol_fuzz::MemoryBound;

const JAAS: MemoryBound = MemoryBound { constant_bytes: 4 << 10, factor: 256 };

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = &*String::from_utf8_lossy(bytes);
    let _ = JAAS.check(text.len(), || parse_file(text));
    let _ = JAAS.check(text.len(), || parse_modules(text));
    let _ = Response::parse(text.as_bytes(), "");
    let modules = parse_modules(&format!("M required a={};", quote(text))).expect("a quoted value");
    assert_eq!(modules[0].option("a"), Some(text));
    assert_eq!(Providers::default().literal_part(text), text);
    let _ = LocalRules::parse(&format!("RULE:[1:{text}")).map(|rules| rules.user("a@R", "R"));
    let _ = trusted_certificates(Source::Inline("", &format!("-----BEGIN {text}")), None);
});
