//! The secrets of delegation tokens. They are derived from the token id and a key that all brokers share, and
//! are never stored.

use broker_runtime::random_bits;
use broker_transport::cluster::Secret;
use coord::metadata::SecurityImage;
use coord::security::{DelegationToken, ScramCredential};
use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism, to_base64};

const ROLE: &str = "delegation token";

/// Derives a token's secret, which Kafka calls its HMAC. The secret's base64 form is the SCRAM password.
pub(crate) fn derive_secret(key: &Secret, id: &str) -> Vec<u8> {
    key.proof(ROLE, &[id.as_bytes()]).to_vec()
}

/// The token with this secret.
pub(crate) fn find<'i>(image: &'i SecurityImage, key: &Secret, secret: &[u8]) -> Option<&'i DelegationToken> {
    image.tokens.iter().find(|token| key.verify_proof(ROLE, &[token.id.as_bytes()], secret))
}

/// Derives the SCRAM credential of a token. Takes milliseconds of CPU time.
pub(crate) fn credential(key: &Secret, id: &str, mechanism: Mechanism) -> ScramCredential {
    let salt = [random_bits(), random_bits()].map(u64::to_be_bytes).concat();
    let salted = mechanism.salt_password(&to_base64(&derive_secret(key, id)), &salt, ITERATIONS_MIN);
    ScramCredential { salt, iterations: ITERATIONS_MIN, keys: mechanism.keys(&salted) }
}
