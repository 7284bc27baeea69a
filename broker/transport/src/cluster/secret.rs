//! The cluster secret, and HMAC proofs of possession.

use std::fmt;
use std::path::{Path, PathBuf};

use protocol::crypto::{constant_time_eq, hmac_sha256};

/// The minimum length of a secret. A shorter one could be guessed.
const SECRET_BYTES_MIN: usize = 16;

pub(crate) const PROOF_BYTES: usize = 32;

/// A shared secret, such as the one that authenticates the nodes of a cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Why the file of a secret is unusable.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("cannot read {setting} {file}: {error}")]
    Unreadable { setting: &'static str, file: PathBuf, error: std::io::Error },
    #[error(
        "{setting} {file} must contain at least {SECRET_BYTES_MIN} bytes; generate one with: head -c 32 \
         /dev/urandom | base64 > {file}"
    )]
    TooShort { setting: &'static str, file: PathBuf },
}

impl Secret {
    /// Ignores trailing whitespace, which editors add. Returns `None` if the secret is too short.
    pub fn new(bytes: &[u8]) -> Option<Secret> {
        let bytes = bytes.trim_ascii_end();
        (bytes.len() >= SECRET_BYTES_MIN).then(|| Secret(bytes.to_vec()))
    }

    /// Reads the secret from a file. `setting` names the config in error messages.
    pub fn read(setting: &'static str, file: &Path) -> Result<Secret, SecretError> {
        let bytes = std::fs::read(file).map_err(|error| SecretError::Unreadable {
            setting,
            file: file.to_owned(),
            error,
        })?;
        Secret::new(&bytes).ok_or_else(|| SecretError::TooShort { setting, file: file.to_owned() })
    }

    /// Compares the secret with `other` in constant time.
    pub fn matches(&self, other: &[u8]) -> bool {
        const ROLE: &str = "comparison";
        Secret::new(other).is_some_and(|other| self.verify_proof(ROLE, &[], &other.proof(ROLE, &[])))
    }

    /// Computes an HMAC that proves possession of the secret, and is valid only for `role` and `messages`.
    pub fn proof(&self, role: &str, messages: &[&[u8]]) -> [u8; PROOF_BYTES] {
        // The concatenation is unambiguous: no role is a prefix of another, and at most one message varies
        // in length.
        hmac_sha256(&self.0, &[&[role.as_bytes()], messages].concat())
    }

    /// Checks `proof` against [`Secret::proof`] in constant time.
    pub fn verify_proof(&self, role: &str, messages: &[&[u8]], proof: &[u8]) -> bool {
        constant_time_eq(&self.proof(role, messages), proof)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_valid_only_for_its_secret_role_and_messages() {
        let secret = Secret::new(b"0123456789abcdef\n").unwrap();
        assert_eq!(Some(&secret), Secret::new(b"0123456789abcdef").as_ref());
        let proof = secret.proof("dialer", &[b"a", b"b"]);
        assert!(secret.verify_proof("dialer", &[b"a", b"b"], &proof));
        assert!(!secret.verify_proof("acceptor", &[b"a", b"b"], &proof));
        assert!(!secret.verify_proof("dialer", &[b"a", b"c"], &proof));
        assert!(!secret.verify_proof("dialer", &[b"a", b"b"], &proof[..31]));
        let other = Secret::new(b"0123456789abcdeX").unwrap();
        assert!(!other.verify_proof("dialer", &[b"a", b"b"], &proof));
        assert!(Secret::new(b"too short").is_none());
        assert!(
            secret.matches(b"0123456789abcdef")
                && !secret.matches(b"0123456789abcdeX")
                && !secret.matches(b"")
        );
        assert_eq!(format!("{secret:?}"), "Secret(..)");
    }
}
