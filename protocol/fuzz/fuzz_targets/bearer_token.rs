//! Fuzzes JWT validation under a memory bound. The input is used as a key set, as a token, and as the header
//! and claims of a validly signed token.

#![no_main]

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use broker_oauth::bearer::{ClaimRules, TokenKeys};
use broker_oauth::jwk::{KeySet, SymmetricKeys};
use protocol_fuzz::MemoryBound;

const SECRET: [u8; 32] = [7; 32];
const NOW_S: i64 = 1000;
const JWT: MemoryBound = MemoryBound { constant_bytes: 4 << 10, factor: 192 };

fn validator(keys: KeySet) -> TokenKeys {
    TokenKeys::new(
        ClaimRules {
            issuer: None,
            audience: Vec::new(),
            user_claim: "sub".into(),
            groups_claim: Some("a.b".into()),
            skew_s: 0,
        },
        keys,
    )
}

fn sign(header: &[u8], claims: &[u8]) -> String {
    let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &SECRET), message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let (header, claims) = (br#"{"alg":"HS256"}"#, br#"{"sub":"alice","exp":2000}"#);
    if let Ok(published) = JWT.check(bytes.len(), || KeySet::parse(bytes, SymmetricKeys::Skip)) {
        assert!(validator(published).check(&sign(header, claims), NOW_S).is_err());
    }
    let keys = format!(r#"{{"keys":[{{"kty":"oct","k":"{}"}}]}}"#, URL_SAFE_NO_PAD.encode(SECRET));
    let validator = validator(KeySet::parse(keys.as_bytes(), SymmetricKeys::Use).expect("a key set"));
    let check = |token: &str| JWT.check(token.len(), || validator.check(token, NOW_S));
    assert!(check(&String::from_utf8_lossy(bytes)).is_err());
    for token in [sign(bytes, claims), sign(header, bytes)] {
        if let Ok(bearer) = check(&token) {
            assert!(!bearer.user.is_empty() && bearer.expires_at_s >= NOW_S, "{bearer:?}");
        }
    }
});
