//! SCRAM: mutual authentication without sending the password (RFC 5802, 7677). Without channel binding, as in
//! Kafka.
//!
//! ```text
//! client: n,,n=USER,r=CLIENT'S NONCE[,tokenauth=true]
//! server: r=BOTH NONCES,s=SALT,i=ITERATIONS
//! client: c=biws,r=BOTH NONCES,p=PROOF
//! server: v=SIGNATURE, or e=ERROR
//! ```

use std::fmt::Write;
use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::SaslError;
use crate::crypto::constant_time_eq;

/// The minimum iteration count of a credential, as in Kafka and RFC 7677.
pub const ITERATIONS_MIN: u32 = 4096;
/// The maximum iteration count of a credential, as in Kafka.
pub const ITERATIONS_MAX: u32 = 16_384;

/// A SCRAM mechanism, identified by its hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// SCRAM-SHA-256
    Sha256,
    /// SCRAM-SHA-512
    Sha512,
}

impl Mechanism {
    pub const ALL: [Mechanism; 2] = [Mechanism::Sha256, Mechanism::Sha512];

    /// The SASL mechanism name.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Sha256 => "SCRAM-SHA-256",
            Mechanism::Sha512 => "SCRAM-SHA-512",
        }
    }

    pub fn from_name(name: &str) -> Option<Mechanism> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The mechanism's code in Kafka's SCRAM credential requests.
    pub fn wire(self) -> i8 {
        match self {
            Mechanism::Sha256 => 1,
            Mechanism::Sha512 => 2,
        }
    }

    pub fn from_wire(number: i8) -> Option<Mechanism> {
        Self::ALL.into_iter().find(|mechanism| mechanism.wire() == number)
    }

    /// The length of the mechanism's keys.
    pub fn key_bytes(self) -> usize {
        match self {
            Mechanism::Sha256 => 32,
            Mechanism::Sha512 => 64,
        }
    }

    /// HMAC with the mechanism's hash function.
    pub fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), message).as_ref().to_vec()
    }

    fn hash(self, message: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), message).as_ref().to_vec()
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Mechanism::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Mechanism::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    /// The salted password of RFC 5802: one block of PBKDF2, with at least one iteration. Takes milliseconds
    /// by design.
    pub fn salt_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.key_bytes()];
        pbkdf2::derive(self.algorithms().1, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    /// Derives the keys that a server stores from a salted password.
    pub fn keys(self, salted_password: &[u8]) -> ServerKeys {
        let client_key = self.hmac(salted_password, b"Client Key");
        ServerKeys {
            stored_key: self.hash(&client_key),
            server_key: self.hmac(salted_password, b"Server Key"),
        }
    }
}

/// Encodes in standard, padded base64, as in SCRAM messages and the users file.
pub fn to_base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

/// The inverse of `to_base64`.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok()
}

/// The keys that a server stores for a password. They alone do not suffice to log in, but allow offline
/// guessing of the password.
#[derive(Clone, PartialEq, Eq)]
pub struct ServerKeys {
    /// Verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the server's final message.
    pub server_key: Vec<u8>,
}

impl std::fmt::Debug for ServerKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ServerKeys(..)")
    }
}

impl ServerKeys {
    /// Verifies the client's proof, and returns the server signature if it is valid.
    pub fn verify(&self, mechanism: Mechanism, auth_message: &[u8], proof: &[u8]) -> Option<Vec<u8>> {
        let signature = mechanism.hmac(&self.stored_key, auth_message);
        if proof.len() != signature.len() {
            return None;
        }
        let client_key: Vec<u8> = signature.iter().zip(proof).map(|(a, b)| a ^ b).collect();
        constant_time_eq(&mechanism.hash(&client_key), &self.stored_key)
            .then(|| mechanism.hmac(&self.server_key, auth_message))
    }

    /// Whether these keys were derived from `salted_password`.
    pub fn matches_password(&self, mechanism: Mechanism, salted_password: &[u8]) -> bool {
        constant_time_eq(&mechanism.keys(salted_password).stored_key, &self.stored_key)
    }
}

const NAME: &str = "SCRAM";

fn malformed(problem: &'static str) -> SaslError {
    SaslError { mechanism: NAME, problem }
}

/// The client's first message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientFirst<'a> {
    /// The identity to act as. Empty means `user`.
    pub authorization_id: String,
    pub user: String,
    /// The client's nonce.
    pub nonce: &'a str,
    /// Whether the client authenticates with a delegation token (KIP-48).
    pub is_token: bool,
    /// The GS2 header, which the final message repeats: `n,,`.
    pub gs2_header: &'a str,
    /// The message without its GS2 header (`client-first-message-bare`). It is part of the auth message.
    pub bare: &'a str,
}

impl<'a> ClientFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Result<ClientFirst<'a>, SaslError> {
        let text = std::str::from_utf8(message).map_err(|_| malformed("invalid UTF-8"))?;
        let rest = text
            .strip_prefix("n,")
            .or_else(|| text.strip_prefix("y,"))
            .ok_or(malformed("channel binding flag is missing or unsupported"))?;
        let (authorization_id, bare) = rest.split_once(',').ok_or(malformed("truncated GS2 header"))?;
        let authorization_id = match authorization_id {
            "" => String::new(),
            id => unescape_name(id.strip_prefix("a=").ok_or(malformed("invalid authorization id"))?)?,
        };
        let mut fields = bare.split(',');
        let user =
            fields.next().and_then(|field| field.strip_prefix("n=")).ok_or(malformed("missing user name"))?;
        let nonce =
            fields.next().and_then(|field| field.strip_prefix("r=")).ok_or(malformed("missing nonce"))?;
        if user.is_empty() || nonce.is_empty() {
            return Err(malformed("empty user name or nonce"));
        }
        let is_token = fields.any(|field| field == "tokenauth=true");
        let gs2_header = &text[..text.len() - bare.len()];
        Ok(ClientFirst { authorization_id, user: unescape_name(user)?, nonce, is_token, gs2_header, bare })
    }
}

/// The client's last message.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientFinal<'a> {
    /// The decoded `c=` attribute.
    pub channel_binding: Vec<u8>,
    /// The client's nonce followed by the server's.
    pub nonce: &'a str,
    /// The client's proof that it knows the password.
    pub proof: Vec<u8>,
    /// The message without the proof. It is part of the auth message.
    pub without_proof: &'a str,
}

impl<'a> ClientFinal<'a> {
    pub fn parse(message: &'a [u8]) -> Result<ClientFinal<'a>, SaslError> {
        let text = std::str::from_utf8(message).map_err(|_| malformed("invalid UTF-8"))?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(malformed("missing proof"))?;
        let mut fields = without_proof.split(',');
        let channel_binding = fields.next().and_then(|field| from_base64(field.strip_prefix("c=")?));
        let channel_binding = channel_binding.ok_or(malformed("missing or invalid channel binding"))?;
        let nonce =
            fields.next().and_then(|field| field.strip_prefix("r=")).ok_or(malformed("missing nonce"))?;
        let proof = BASE64.decode(proof).map_err(|_| malformed("invalid base64 in proof"))?;
        Ok(ClientFinal { channel_binding, nonce, proof, without_proof })
    }
}

/// The server's first message.
pub fn server_first(nonce: &str, salt: &[u8], iterations: u32) -> String {
    format!("r={nonce},s={},i={iterations}", BASE64.encode(salt))
}

/// The server's final message after a valid proof.
pub fn server_final(signature: &[u8]) -> String {
    format!("v={}", BASE64.encode(signature))
}

/// The `AuthMessage` of RFC 5802, which both sides sign.
pub fn auth_message(client_first_bare: &str, server_first: &str, client_final_without_proof: &str) -> String {
    [client_first_bare, server_first, client_final_without_proof].join(",")
}

/// Escapes `=` and `,` in a user name.
fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape_name(name: &str) -> Result<String, SaslError> {
    let mut parts = name.split('=');
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (character, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(malformed("invalid escape sequence in name")),
        };
        result.push(character);
        result.push_str(rest);
    }
    Ok(result)
}

/// The client's side of an exchange.
pub struct Client {
    mechanism: Mechanism,
    password: String,
    first_bare: String,
    nonce: String,
    expected_signature: Option<Vec<u8>>,
}

impl Client {
    /// Begins an exchange; `nonce` is random, without commas.
    pub fn new(mechanism: Mechanism, user: &str, password: &str, nonce: &str) -> Client {
        let first_bare = format!("n={},r={nonce}", escape_name(user));
        let (password, nonce) = (password.to_owned(), nonce.to_owned());
        Client { mechanism, password, first_bare, nonce, expected_signature: None }
    }

    /// Begins an exchange with a delegation token, whose secret in base64 is the password.
    pub fn with_token(mechanism: Mechanism, id: &str, secret: &str, nonce: &str) -> Client {
        let mut client = Client::new(mechanism, id, secret, nonce);
        client.first_bare.push_str(",tokenauth=true");
        client
    }

    pub fn first_message(&self) -> String {
        format!("n,,{}", self.first_bare)
    }

    /// Computes the client's final message from the server's first. The iteration count is bounded, so that a
    /// server cannot make the client burn CPU time.
    pub fn final_message(&mut self, server_first: &[u8]) -> Result<String, SaslError> {
        let text = std::str::from_utf8(server_first).map_err(|_| malformed("invalid UTF-8"))?;
        let field = |name: &str| text.split(',').find_map(|field| field.strip_prefix(name));
        let nonce = field("r=")
            .filter(|nonce| nonce.starts_with(&self.nonce))
            .ok_or(malformed("missing or mismatched nonce"))?;
        let salt = field("s=")
            .and_then(|salt| BASE64.decode(salt).ok())
            .ok_or(malformed("missing or invalid salt"))?;
        let iterations = field("i=")
            .and_then(|count| count.parse().ok())
            .ok_or(malformed("missing or invalid iteration count"))?;
        if !(ITERATIONS_MIN..=1_000_000).contains(&iterations) {
            return Err(malformed("iteration count is out of range"));
        }
        let mechanism = self.mechanism;
        let salted = mechanism.salt_password(&self.password, &salt, iterations);
        let without_proof = format!("c=biws,r={nonce}");
        let signed = auth_message(&self.first_bare, text, &without_proof);
        let client_key = mechanism.hmac(&salted, b"Client Key");
        let signature = mechanism.hmac(&mechanism.hash(&client_key), signed.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let server_key = mechanism.keys(&salted).server_key;
        self.expected_signature = Some(mechanism.hmac(&server_key, signed.as_bytes()));
        let mut message = without_proof;
        let _ = write!(message, ",p={}", BASE64.encode(proof));
        Ok(message)
    }

    /// Whether the server's final message has a valid signature, which proves that the server has the user's
    /// credential.
    pub fn verify_server_final(&self, server_final: &[u8]) -> bool {
        let signature = server_final.strip_prefix(b"v=").and_then(|text| BASE64.decode(text).ok());
        matches!((&self.expected_signature, signature), (Some(expected), Some(signature)) if constant_time_eq(expected, &signature))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// RFC 7677, section 3.
    #[test]
    fn the_exchange_matches_the_rfc_example() {
        let mut client = Client::new(Mechanism::Sha256, "user", "pencil", "rOprNGfwEbeRWgbNEkqO");
        assert_eq!(client.first_message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let server_first =
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let last = client.final_message(server_first.as_bytes()).unwrap();
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(last, format!("c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p={proof}"));
        assert!(client.verify_server_final(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
        assert!(
            !client.verify_server_final(b"v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")
                && !client.verify_server_final(b"e=no")
        );
    }

    fn authenticates(mechanism: Mechanism, stored_password: &str, client_password: &str) -> bool {
        let keys = mechanism.keys(&mechanism.salt_password(stored_password, b"salt", ITERATIONS_MIN));
        let mut client = Client::new(mechanism, "a,b=c", client_password, "abc");
        let first = client.first_message();
        let first = ClientFirst::parse(first.as_bytes()).unwrap();
        assert_eq!((first.user.as_str(), first.nonce, first.is_token), ("a,b=c", "abc", false));
        let server_first = server_first("abcdef", b"salt", ITERATIONS_MIN);
        let last = client.final_message(server_first.as_bytes()).unwrap();
        let last = ClientFinal::parse(last.as_bytes()).unwrap();
        assert_eq!(last.nonce, "abcdef");
        let signed = auth_message(first.bare, &server_first, last.without_proof);
        let signature = keys.verify(mechanism, signed.as_bytes(), &last.proof);
        signature.is_some_and(|signature| client.verify_server_final(server_final(&signature).as_bytes()))
    }

    #[test]
    fn only_the_correct_password_authenticates() {
        for mechanism in Mechanism::ALL {
            assert!(authenticates(mechanism, "sécret", "sécret"));
            assert!(!authenticates(mechanism, "sécret", "secret"));
        }
    }

    #[test]
    fn malformed_messages_are_rejected() {
        for invalid in ["", "n", "n,,", "p=tls,,n=a,r=b", "n,,n=a", "n,,n=,r=b", "n,,n=a=,r=b", "n,b,n=a,r=b"]
        {
            assert!(ClientFirst::parse(invalid.as_bytes()).is_err(), "{invalid}");
        }
        for invalid in ["", "c=biws,r=a", "r=a,p=AA==", "c=biws,r=a,p=?"] {
            assert!(ClientFinal::parse(invalid.as_bytes()).is_err(), "{invalid}");
        }
        let token = ClientFirst::parse(b"n,a=x,n=id,r=b,tokenauth=true").unwrap();
        assert!(token.is_token && token.authorization_id == "x");
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(message: Vec<u8>, text in "[ncyrap=,a-z0-9]{0,40}") {
            for message in [&message[..], text.as_bytes()] {
                let _ = ClientFirst::parse(message);
                let _ = ClientFinal::parse(message);
                let _ = Client::new(Mechanism::Sha256, "u", "p", "n").final_message(message);
            }
        }

        #[test]
        fn escaped_names_round_trip(name in "[a,=2C3D]{1,12}") {
            prop_assert_eq!(unescape_name(&escape_name(&name)).unwrap(), name);
        }
    }
}
