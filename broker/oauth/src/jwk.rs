//! JSON Web Key Sets (RFC 7517) and signature verification with their keys (RFC 7518, 8037).
//!
//! Keys are parsed and selected as by Kafka's validator: a key that is malformed, of an unknown type or not
//! meant for signatures is skipped, and the rest of the set stays usable.

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use protocol::sasl::bearer::from_base64url;
use serde::Deserialize;
use serde_json::Value;

/// The verification keys of a key set.
#[derive(Default)]
pub struct KeySet {
    keys: Vec<Key>,
    /// How many keys were skipped.
    pub skipped: usize,
}

/// A verification key.
pub struct Key {
    id: Option<String>,
    algorithm: Option<String>,
    material: Material,
}

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// Each curve has one JWS algorithm.
    Curve {
        algorithm: &'static str,
        key: UnparsedPublicKey<Vec<u8>>,
    },
    Ed448(Box<ed448_goldilocks::VerifyingKey>),
    Secret(Vec<u8>),
}

/// Whether the symmetric keys of a set are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SymmetricKeys {
    /// The set is private to the broker.
    Use,
    /// The set is published, so anyone could sign tokens with them.
    Skip,
}

impl KeySet {
    /// Fails unless `text` is a JSON object with a `keys` array.
    pub fn parse(text: &[u8], symmetric: SymmetricKeys) -> Result<KeySet, serde_json::Error> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
        let document: Document = serde_json::from_slice(text)?;
        let keys = document.keys.iter().filter_map(Key::parse);
        let keys: Vec<Key> = keys
            .filter(|key| symmetric == SymmetricKeys::Use || !matches!(key.material, Material::Secret(_)))
            .collect();
        Ok(KeySet { skipped: document.keys.len() - keys.len(), keys })
    }

    /// The number of usable keys.
    pub fn usable(&self) -> usize {
        self.keys.len()
    }

    /// The keys that may have signed a token with this `alg` and `kid`. A key's own `alg` is only checked if
    /// several keys match.
    pub fn candidates(&self, algorithm: &str, id: Option<&str>) -> Vec<&Key> {
        let is_candidate = |key: &&Key| (id.is_none() || key.id.as_deref() == id) && key.supports(algorithm);
        let mut found: Vec<&Key> = self.keys.iter().filter(is_candidate).collect();
        if found.len() > 1 {
            found.retain(|key| {
                key.algorithm.as_deref().is_none_or(|key_algorithm| key_algorithm == algorithm)
            });
        }
        found
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Key> {
        let text = |name: &str| jwk[name].as_str();
        let bytes = |name: &str| from_base64url(text(name)?);
        let (usage, operations) = (&jwk["use"], &jwk["key_ops"]);
        let may_verify =
            operations.as_array().is_some_and(|listed| listed.iter().any(|operation| operation == "verify"));
        if !(usage.is_null() || usage == "sig") || !(operations.is_null() || may_verify) {
            return None;
        }
        // Providers disagree on leading zeros.
        let integer =
            |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        let curve = |algorithm, verifier: &'static dyn VerificationAlgorithm, coordinate_bytes: usize| {
            let mut point = vec![4];
            for coordinate in [integer("x")?, integer("y")?] {
                point.resize(point.len() + coordinate_bytes.checked_sub(coordinate.len())?, 0);
                point.extend(coordinate);
            }
            Some(Material::Curve { algorithm, key: UnparsedPublicKey::new(verifier, point) })
        };
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => Material::Rsa(RsaPublicKeyComponents { n: integer("n")?, e: integer("e")? }),
            ("EC", Some("P-256")) => curve("ES256", &signature::ECDSA_P256_SHA256_FIXED, 32)?,
            ("EC", Some("P-384")) => curve("ES384", &signature::ECDSA_P384_SHA384_FIXED, 48)?,
            ("EC", Some("P-521")) => curve("ES512", &signature::ECDSA_P521_SHA512_FIXED, 66)?,
            ("EC", Some("secp256k1")) => curve("ES256K", &signature::ECDSA_P256K1_SHA256_FIXED, 32)?,
            ("OKP", Some("Ed25519")) => Material::Curve {
                algorithm: "EdDSA",
                key: UnparsedPublicKey::new(&signature::ED25519, bytes("x")?),
            },
            ("OKP", Some("Ed448")) => {
                let point = bytes("x").filter(|x| is_canonical_ed448_point(x))?.try_into().ok()?;
                Material::Ed448(Box::new(ed448_goldilocks::VerifyingKey::from_bytes(&point).ok()?))
            }
            ("oct", _) => Material::Secret(bytes("k")?),
            _ => return None,
        };
        Some(Key { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), material })
    }

    fn supports(&self, algorithm: &str) -> bool {
        match &self.material {
            Material::Rsa(_) => rsa_parameters(algorithm).is_some(),
            Material::Curve { algorithm: key_algorithm, .. } => *key_algorithm == algorithm,
            Material::Ed448(_) => algorithm == "EdDSA",
            Material::Secret(_) => hmac_algorithm(algorithm).is_some(),
        }
    }

    /// Whether `signature` is this key's signature of `message`.
    pub fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        match &self.material {
            Material::Rsa(key) => rsa_parameters(algorithm)
                .is_some_and(|parameters| key.verify(parameters, message, signature).is_ok()),
            Material::Curve { algorithm: key_algorithm, key } => {
                *key_algorithm == algorithm && key.verify(message, signature).is_ok()
            }
            Material::Ed448(key) => {
                self.supports(algorithm)
                    && is_canonical_ed448_point(signature)
                    && ed448_goldilocks::Signature::try_from(signature)
                        .is_ok_and(|signature| key.verify_raw(&signature, message).is_ok())
            }
            // RFC 7518 requires a key at least as long as the hash.
            Material::Secret(secret) => hmac_algorithm(algorithm).is_some_and(|algorithm| {
                secret.len() >= algorithm.digest_algorithm().output_len()
                    && hmac::verify(&hmac::Key::new(algorithm, secret), message, signature).is_ok()
            }),
        }
    }
}

/// Whether the point that starts an Ed448 key or signature is encoded as RFC 8032, 5.2.3 requires: y is below
/// the field's prime, and the last byte holds only the sign of x. The library checks neither.
fn is_canonical_ed448_point(encoded: &[u8]) -> bool {
    // 2^448 - 2^224 - 1, big-endian.
    let mut prime = [0xff; 56];
    prime[27] = 0xfe;
    let Some((y, [last, ..])) = encoded.split_at_checked(prime.len()) else { return false };
    y.iter().rev().lt(&prime) && last & 0x7f == 0
}

fn rsa_parameters(algorithm: &str) -> Option<&'static signature::RsaParameters> {
    match algorithm {
        "RS256" => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Some(&signature::RSA_PSS_2048_8192_SHA256),
        "PS384" => Some(&signature::RSA_PSS_2048_8192_SHA384),
        "PS512" => Some(&signature::RSA_PSS_2048_8192_SHA512),
        _ => None,
    }
}

fn hmac_algorithm(algorithm: &str) -> Option<hmac::Algorithm> {
    match algorithm {
        "HS256" => Some(hmac::HMAC_SHA256),
        "HS384" => Some(hmac::HMAC_SHA384),
        "HS512" => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}
