//! The secrets of delegation tokens. They follow from the token's id and a key that all brokers have, and are kept nowhere.

use broker_runtime::random_bits;
use broker_transport::cluster::Secret;
use coord::metadata::SecurityImage;
use coord::security::{DelegationToken, ScramCredential};
use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism, to_base64};

const ROLE: &str = "delegation token";

/// The secret of a token; in base64 it is the password.
pub fn secret_of(key: &Secret, id: &str) -> Vec<u8> {
    key.proof(ROLE, &[id.as_bytes()]).to_vec()
}

/// The token with this secret.
pub fn find<'i>(image: &'i SecurityImage, key: &Secret, secret: &[u8]) -> Option<&'i DelegationToken> {
    image.tokens.iter().find(|token| key.is_proof(ROLE, &[token.id.as_bytes()], secret))
}

/// What a client with the token is checked by. It takes milliseconds.
pub fn credential(key: &Secret, id: &str, mechanism: Mechanism) -> ScramCredential {
    let salt = [random_bits(), random_bits()].map(u64::to_be_bytes).concat();
    let salted = mechanism.salt_password(&to_base64(&secret_of(key, id)), &salt, ITERATIONS_MIN);
    ScramCredential { salt, iterations: ITERATIONS_MIN, keys: mechanism.keys(&salted) }
}
