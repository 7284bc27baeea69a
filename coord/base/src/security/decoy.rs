//! The salt and iteration count that SCRAM shows for a user that does not exist, so that clients cannot
//! enumerate users.
//!
//! Real credentials differ by the tool that made them: in the salt's length and format, in the iteration
//! count, and in whether both mechanisms share a salt. A decoy takes these from a real user and the salt's
//! content from a keyed hash of the name, so it is the same on every broker. A password change affects it
//! only by changing those properties.

use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism};

use super::Credentials;

/// The public part of a credential that does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoy {
    pub salt: Vec<u8>,
    pub iterations: u32,
}

/// The length of the salts that this project's tools generate.
const SALT_BYTES: usize = 16;

impl Decoy {
    /// The decoy for a user and a mechanism. `key` is secret and the same on all brokers.
    pub fn for_user(credentials: &Credentials, key: &[u8], user: &str, mechanism: Mechanism) -> Decoy {
        let template_user = template_user(credentials, key, user);
        let fallback = credentials.for_user(template_user).next().map(|(_, credential)| credential);
        let exact = credentials.get(template_user, mechanism);
        // Mechanisms that share a salt for the template user also share one in the decoy.
        let same_salt = exact.and_then(|exact| {
            credentials.for_user(template_user).find(|(_, other)| other.salt == exact.salt)
        });
        let label = same_salt.map_or(mechanism, |(first, _)| first);
        let seed = Mechanism::Sha256.hmac(key, format!("{}\0{user}", label.name()).as_bytes());
        match exact.or(fallback) {
            Some(template) => {
                Decoy { salt: salt_like(&template.salt, &seed), iterations: template.iterations }
            }
            None => Decoy { salt: as_uuid(expand(&seed, SALT_BYTES)), iterations: ITERATIONS_MIN },
        }
    }

    /// The decoy for a delegation token, whose real salt is random in every exchange.
    pub fn for_token(random: &str) -> Decoy {
        Decoy { salt: expand(random.as_bytes(), SALT_BYTES), iterations: ITERATIONS_MIN }
    }

    /// The hashes to compute so that a failed PLAIN login takes as long for an unknown user as for a real
    /// user whose credentials for `mechanisms` are checked. Each is a mechanism and an iteration count.
    pub fn cost(
        credentials: &Credentials,
        key: &[u8],
        user: &str,
        mechanisms: &[Mechanism],
    ) -> Vec<(Mechanism, u32)> {
        let template_user = template_user(credentials, key, user);
        let mut hashes: Vec<_> = mechanisms
            .iter()
            .filter_map(|&mechanism| Some((mechanism, credentials.get(template_user, mechanism)?.iterations)))
            .collect();
        if hashes.is_empty() {
            hashes.extend(mechanisms.first().map(|&mechanism| (mechanism, ITERATIONS_MIN)));
        }
        hashes
    }
}

/// The real user whose credentials the decoy imitates. An existing user that lacks the requested mechanism is
/// its own template.
fn template_user<'a>(credentials: &'a Credentials, key: &[u8], user: &'a str) -> &'a str {
    let nearest = credentials.nearest_user(&Mechanism::Sha256.hmac(key, b"model"), user);
    nearest.filter(|_| credentials.for_user(user).next().is_none()).unwrap_or(user)
}

fn salt_like(template: &[u8], seed: &[u8]) -> Vec<u8> {
    const ALPHANUMERIC: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    let consists_of = |alphabet: &[u8]| template.iter().all(|byte| alphabet.contains(byte));
    if (22..=26).contains(&template.len()) && consists_of(&ALPHANUMERIC[..36]) {
        return kafka_salt(seed);
    }
    let random = expand(seed, template.len());
    if template.len() == SALT_BYTES && as_uuid(template.to_vec()) == template {
        return as_uuid(random);
    }
    match [&ALPHANUMERIC[..16], ALPHANUMERIC].into_iter().find(|alphabet| consists_of(alphabet)) {
        Some(alphabet) => random.iter().map(|byte| alphabet[usize::from(*byte) % alphabet.len()]).collect(),
        None => random,
    }
}

/// Sets the fixed bits of a version 4 UUID, which some tools, such as `brokerctl user hash`, use as a salt.
fn as_uuid(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes
}

/// A 130-bit number in base 36, as Kafka's `ScramFormatter.secureRandomBytes` produces.
fn kafka_salt(seed: &[u8]) -> Vec<u8> {
    let mut number = expand(seed, 17);
    number[0] &= 0b11;
    let mut digits = Vec::new();
    while number.iter().any(|byte| *byte != 0) {
        let mut remainder = 0;
        for byte in &mut number {
            let dividend = remainder << 8 | u32::from(*byte);
            (*byte, remainder) = ((dividend / 36) as u8, dividend % 36);
        }
        digits.extend(char::from_digit(remainder, 36).map(|digit| digit as u8));
    }
    digits.reverse();
    digits
}

fn expand(seed: &[u8], length: usize) -> Vec<u8> {
    (0u32..).flat_map(|block| Mechanism::Sha256.hmac(seed, &block.to_be_bytes())).take(length).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::ScramCredential;

    fn add(credentials: &mut Credentials, user: &str, salts: [&[u8]; 2], iterations: u32) {
        for (mechanism, salt) in Mechanism::ALL.into_iter().zip(salts) {
            let credential = ScramCredential { salt: salt.to_vec(), iterations, keys: mechanism.keys(salt) };
            credentials.set(user, mechanism, Some(credential));
        }
    }

    fn decoys(credentials: &Credentials, user: &str) -> [Decoy; 2] {
        Mechanism::ALL.map(|mechanism| Decoy::for_user(credentials, b"key", user, mechanism))
    }

    #[test]
    fn decoys_imitate_each_kind_of_real_credential() {
        let mut credentials = Credentials::default();
        let uuid = as_uuid(vec![0xff; 16]);
        add(&mut credentials, "alice", [&uuid, &uuid], 4096);
        add(&mut credentials, "bob", [b"1k3x9zq0w8e7r6t5y4u3i2o1pa", b"mn3x9zq0w8e7r6t5y4u3i2o1p"], 8192);
        let mut counts = [0; 2];
        for user in (0..500).map(|number| format!("user-{number}")) {
            let [first, second] = decoys(&credentials, &user);
            counts[usize::from(first.iterations == 8192)] += 1;
            if first.iterations == 4096 {
                assert_eq!((&first, as_uuid(first.salt.clone())), (&second, second.salt.clone()));
            } else {
                assert_ne!(first.salt, second.salt);
                let text = String::from_utf8(first.salt).unwrap();
                assert!(text.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase()));
                assert!((22..=25).contains(&text.len()) || (text.len() == 26 && text.starts_with('1')));
            }
            for mechanisms in [&Mechanism::ALL[..], &[Mechanism::Sha512]] {
                let expected: Vec<_> =
                    mechanisms.iter().map(|&mechanism| (mechanism, second.iterations)).collect();
                assert_eq!(Decoy::cost(&credentials, b"key", &user, mechanisms), expected);
            }
        }
        assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
    }

    #[test]
    fn a_decoy_depends_on_the_key_and_not_on_other_users_passwords() {
        let mut credentials = Credentials::default();
        add(&mut credentials, "bob", [&[0xf1; 20], &[0xf2; 20]], 4096);
        let before = decoys(&credentials, "unknown");
        add(&mut credentials, "bob", [&[0xf3; 20], &[0xf4; 20]], 4096);
        add(&mut credentials, "alice", [&[0xf5; 20], &[0xf6; 20]], 4096);
        assert_eq!(decoys(&credentials, "unknown"), before);
        assert_ne!(decoys(&credentials, "other-unknown"), before);
        assert_ne!(Decoy::for_user(&credentials, b"other", "unknown", Mechanism::Sha256), before[0]);
    }
}
