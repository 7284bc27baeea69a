//! Any text as JAAS configuration, provider references, Kerberos rules, a DIGEST-MD5 response or PEM: a result or an error.

#![no_main]

use kafka_kerberos::LocalRules;
use kafka_tls::stores::{Source, trusted_certificates};
use protocol::jaas::{parse_file, parse_modules, quote};
use protocol::providers::Providers;
use protocol::sasl::digest_md5::Response;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let _ = (parse_file(text), parse_modules(text), Response::parse(text.as_bytes(), ""));
    let modules = parse_modules(&format!("M required a={};", quote(text))).expect("a quoted value");
    assert_eq!(modules[0].option("a"), Some(text));
    assert_eq!(Providers::default().literal_part(text), text);
    let _ = LocalRules::parse(&format!("RULE:[1:{text}")).map(|rules| rules.user("a@R", "R"));
    let _ = trusted_certificates(Source::Inline("", &format!("-----BEGIN {text}")), None);
});
