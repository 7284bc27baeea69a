//! Fuzzes the JKS parser with arbitrary entries and a valid digest. It must not panic.

#![no_main]

use kafka_tls::stores::{Keystore, Source, trusted_certificates};

libfuzzer_sys::fuzz_target!(|entries: &[u8]| {
    let mut bytes = [b"\xfe\xed\xfe\xed", entries].concat();
    bytes.extend(protocol::crypto::sha1(&[b"Mighty Aphrodite", &bytes]));
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, bytes).expect("the temporary file is writable");
    let certificates = Source::File("", file.path());
    let _ = trusted_certificates(certificates, None);
    let keystore = Keystore { certificates, key: None, password: Some(""), key_password: None };
    let _ = keystore.load(&kafka_tls::ciphers::provider_of(None).expect("the default suites"));
});
