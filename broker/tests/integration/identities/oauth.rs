//! Tests that OAUTHBEARER accepts the same tokens as Kafka. The expectations come from
//! `tests/fixtures/Tokens.java`.

mod groups;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use broker_config::Config;
use broker_oauth::bearer::{BearerError, ClaimRules, TokenKeys};
use broker_oauth::jwk::{KeySet, SymmetricKeys};
use protocol::sasl::bearer;
use serde_json::Value;

use super::{authenticate, begin_login, launch};
use crate::harness::RunningBroker;
use crate::tls::{temp_dir, write_private};

/// A JSON Web Key Set with an extra member, `tokens`, that holds the test cases.
const FIXTURE: &str = include_str!("../../fixtures/tokens.json");
/// The cases that differ from Kafka. Tokens without `iat` are accepted, as in earlier releases.
const DIFFERENCES: [&str; 1] = ["iat absent"];

fn cases() -> Vec<Value> {
    let fixture: Value = serde_json::from_str(FIXTURE).expect("JSON");
    fixture["tokens"].as_array().expect("a list").clone()
}

fn token(name: &str) -> String {
    let case = cases().into_iter().find(|case| case["case"] == name).expect("a case of the fixture");
    case["token"].as_str().expect("text").to_owned()
}

fn validator(symmetric: SymmetricKeys) -> TokenKeys {
    TokenKeys::new(
        Config::default().claim_rules(),
        KeySet::parse(FIXTURE.as_bytes(), symmetric).expect("a key set"),
    )
}

const SECRET: [u8; 32] = [7; 32];
const HEADER: &str = r#"{"alg":"HS256"}"#;

/// The key set that verifies the tokens of `sign`.
fn secret_key_set() -> String {
    format!(r#"{{"keys":[{{"kty":"oct","k":"{}"}}]}}"#, URL_SAFE_NO_PAD.encode(SECRET))
}

fn secret_validator(rules: ClaimRules) -> TokenKeys {
    TokenKeys::new(rules, KeySet::parse(secret_key_set().as_bytes(), SymmetricKeys::Use).expect("a key set"))
}

fn sign(header: &str, claims: &str) -> String {
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &SECRET), signed.as_bytes());
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn start(dir: &std::path::Path, url: &str) -> RunningBroker {
    let settings = [
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl_plain_without_tls=true",
        "connection_failed_authentication_delay_ms=1",
        "sasl.oauthbearer.expected.issuer=https://login.example",
        "sasl.oauthbearer.expected.audience=kafka,second",
        &format!("sasl.oauthbearer.jwks.endpoint.url={url}"),
    ];
    launch(dir, &settings.map(str::to_owned))
}

/// The broker accepts the authorization id only if it is the token's user.
fn logs_in_as_alice(broker: &RunningBroker, token: &str) -> bool {
    let message = format!("n,a=alice,\u{1}auth=Bearer {token}\u{1}\u{1}");
    authenticate(&mut begin_login(broker, bearer::NAME), message.as_bytes()).is_some()
}

#[test]
fn tokens_are_accepted_and_rejected_as_in_kafka() {
    let dir = temp_dir();
    let broker =
        start(dir.path(), &format!("file://{}", write_private(dir.path(), "keys.json", FIXTURE).display()));
    let differs = |case: &&Value| {
        logs_in_as_alice(&broker, case["token"].as_str().expect("text")) != (case["user"] == "alice")
    };
    let cases = cases();
    let differences: Vec<&Value> = cases.iter().filter(differs).map(|case| &case["case"]).collect();
    assert_eq!(differences, DIFFERENCES);
}

#[test]
fn the_key_set_is_found_by_each_form_of_file_url() {
    for (prefix, name) in [("file:", "my keys"), ("file://", "my%20keys"), ("FILE://localhost", "my%20keys")]
    {
        let dir = temp_dir();
        write_private(dir.path(), "my keys", FIXTURE);
        let broker = start(dir.path(), &format!("{prefix}{}/{name}", dir.path().display()));
        assert!(logs_in_as_alice(&broker, &token("RS256")), "{prefix}");
    }
}

#[test]
fn symmetric_keys_of_a_published_key_set_are_not_used() {
    assert_eq!(validator(SymmetricKeys::Skip).check(&token("HS256"), 2000), Err(BearerError::UnknownKey));
}

#[test]
fn exp_and_nbf_allow_for_clock_skew() {
    let validator = validator(SymmetricKeys::Use);
    let is_valid = |case: &str, now_s: i64| validator.check(&token(case), now_s).is_ok();
    assert!(is_valid("exp 1000", 1029) && !is_valid("exp 1000", 1030));
    assert!(is_valid("nbf 1000", 970) && !is_valid("nbf 1000", 969));
}

#[test]
fn a_signed_token_with_ambiguous_or_inconsistent_claims_is_rejected() {
    let validator =
        secret_validator(ClaimRules { user_claim: "name".to_owned(), ..Config::default().claim_rules() });
    let is_valid = |header: &str, claims: &str| {
        validator.check(&sign(header, &format!(r#"{{"name":"ann",{claims}}}"#)), 1000).is_ok()
    };
    for claims in [
        r#""exp":2000,"iat":2000,"sub":"a","jti":"b","iss":"c","aud":["d"]"#,
        r#""exp":2e3,"iat":null,"roles":[{"a":1.5,"b":true},{"a":-1,"name":null}]"#,
    ] {
        assert!(is_valid(HEADER, claims), "{claims}");
    }
    for claims in [
        r#""exp":2000,"sub":"ann","sub":"admin""#,
        r#""exp":2000,"n\u0061me":"admin""#,
        r#""exp":1,"exp":2000"#,
        r#""exp":2000,"roles":[{"a":1,"a":2}]"#,
        r#""exp":2000,"iat":2001"#,
        r#""exp":2000,"iat":"1000""#,
        r#""exp":2000,"iat":-1"#,
        r#""exp":1000,"nbf":1001"#,
        r#""exp":1e300"#,
        r#""exp":9223372036854775807"#,
        r#""exp":2000,"nbf":-1e300"#,
        r#""exp":2000,"sub":1"#,
        r#""exp":2000,"jti":1"#,
        r#""exp":2000,"iss":1"#,
        r#""exp":2000,"aud":1"#,
    ] {
        assert!(!is_valid(HEADER, claims), "{claims}");
    }
    for header in [r#"{"alg":"HS256","typ":"JWT","typ":"x"}"#, r#"["HS256",null,null,null,null]"#] {
        assert!(!is_valid(header, r#""exp":2000"#), "{header}");
    }
}

#[test]
fn a_modified_or_truncated_token_is_rejected() {
    let (validator, token) = (validator(SymmetricKeys::Use), token("ES256"));
    validator.check(&token, 2000).expect("valid");
    for index in 0..token.len() {
        for character in ["A", "z", ".", "=", "\0", "é"] {
            let mut changed = token.clone();
            changed.replace_range(index..=index, character);
            assert!(changed == token || validator.check(&changed, 2000).is_err(), "{index}: {character:?}");
        }
        assert!(validator.check(&token[..index], 2000).is_err(), "truncated at {index}");
    }
}

#[test]
fn an_ed448_token_with_other_claims_or_a_forged_signature_is_rejected() {
    let (validator, token, other) = (validator(SymmetricKeys::Use), token("Ed448"), token("exp 1000"));
    validator.check(&token, 1000).expect("valid");
    let parts: Vec<&str> = token.split('.').collect();
    let (header, claims, signature) = (parts[0], parts[1], parts[2]);
    let other_claims = other.split('.').nth(1).expect("three parts");
    let forged = [
        (other_claims, signature.to_owned()),
        (claims, String::new()),
        (claims, signature[4..].to_owned()),
        (claims, format!("{signature}AAAA")),
        (claims, "A".repeat(signature.len())),
        (claims, "_".repeat(signature.len())),
    ];
    for (claims, signature) in forged {
        assert!(validator.check(&format!("{header}.{claims}.{signature}"), 1000).is_err(), "{signature}");
    }
}

#[test]
fn an_ed448_key_that_is_not_canonically_encoded_is_skipped() {
    let usable = |x: &str| {
        let set = serde_json::json!({ "keys": [{ "kty": "OKP", "crv": "Ed448", "x": x }] });
        KeySet::parse(set.to_string().as_bytes(), SymmetricKeys::Skip).expect("a key set").usable()
    };
    let ending_in = |end| {
        usable(&format!("mBjpL9pB0a_WkmsVtDQAviuIXM88yPhi6K7P-HxgIou1hh-nPho6aQqnxB0Bn6X4f_oNhiACL6{end}"))
    };
    assert_eq!(ending_in("aA"), 1);
    // Bits 0 to 6 of the last byte.
    assert_eq!(["aB", "aC", "aE", "aI", "aQ", "ag", "bA"].map(ending_in), [0; 7]);
    // The point with y = 19, and the same with the field's prime added.
    assert_eq!(usable("EwAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"), 1);
    assert_eq!(usable("EgAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAP____________________________________8A"), 0);
}

#[test]
fn a_key_with_any_member_damaged_does_not_affect_the_others() {
    let fixture: Value = serde_json::from_str(FIXTURE).expect("JSON");
    let keys = fixture["keys"].as_array().expect("a list");
    let intact = keys.iter().find(|key| key["kid"] == "ec").expect("a key of the fixture");
    let token = token("no kid");
    for key in keys {
        for member in key.as_object().expect("an object").keys() {
            for damage in
                [Value::Null, 7.into(), "".into(), "?".into(), "_".repeat(200).into(), vec![1].into()]
            {
                let mut damaged = key.clone();
                damaged[member] = damage;
                let text = format!("\u{feff}{}", serde_json::json!({ "keys": [damaged, intact] }));
                let set = KeySet::parse(text.as_bytes(), SymmetricKeys::Use).expect("a key set");
                assert!(
                    TokenKeys::new(Config::default().claim_rules(), set).check(&token, 2000).is_ok(),
                    "{text}"
                );
            }
        }
    }
}
