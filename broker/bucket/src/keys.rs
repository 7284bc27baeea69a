//! Encrypts the secrets in restore points: AES-256-GCM, stored as ciphertext, tag and a random nonce.

use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;

use crate::error::{FileError, OpenError};

const KEY_CHARACTERS_MIN: usize = 32;

/// The SHA-256 of each line of a file. The first key encrypts, and all decrypt.
#[derive(Debug, Default)]
pub(crate) struct Keys(Vec<RandomizedNonceKey>);

impl Keys {
    pub(crate) fn read(path: &Path) -> Result<Self, OpenError> {
        let text =
            std::fs::read(path).map(|bytes| protocol::properties::decode(&bytes)).map_err(FileError::Io);
        text.and_then(|text| Keys::parse(&text))
            .map_err(|error| OpenError::KeyFile { path: path.to_owned(), error })
    }

    fn parse(text: &str) -> Result<Self, FileError> {
        let lines: Vec<_> = text
            .split(['\r', '\n'])
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .collect();
        if lines.is_empty() || lines.iter().any(|line| line.len() < KEY_CHARACTERS_MIN) {
            return Err(FileError::InvalidKeys { min_characters: KEY_CHARACTERS_MIN });
        }
        let key = |line: &&str| {
            RandomizedNonceKey::new(&AES_256_GCM, digest(&SHA256, line.as_bytes()).as_ref())
                .expect("the digest has 256 bits")
        };
        Ok(Keys(lines.iter().map(key).collect()))
    }

    pub(crate) fn encrypt(&self, plaintext: &[u8]) -> Option<Bytes> {
        let (key, mut bytes) = (self.0.first()?, plaintext.to_vec());
        let nonce = key
            .seal_in_place_append_tag(Aad::empty(), &mut bytes)
            .expect("the plaintext is below the cipher's limit of 64 GiB");
        bytes.extend_from_slice(nonce.as_ref());
        Some(bytes.into())
    }

    pub(crate) fn decrypt(&self, stored: &[u8]) -> Option<Bytes> {
        let (ciphertext, nonce) = stored.split_last_chunk::<NONCE_LEN>()?;
        self.0.iter().find_map(|key| {
            key.open_in_place(Nonce::from(nonce), Aad::empty(), &mut ciphertext.to_vec())
                .ok()
                .map(|plaintext| Bytes::copy_from_slice(plaintext))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Keys;

    #[test]
    fn a_rotated_key_still_decrypts_and_another_does_not() {
        let (old, new) = ("a".repeat(32), "b".repeat(32));
        let stored = Keys::parse(&old).unwrap().encrypt(b"secret").unwrap();
        assert_eq!(
            Keys::parse(&format!("# keys\r\n{new}\r\n {old} \r\n")).unwrap().decrypt(&stored).unwrap(),
            "secret"
        );
        assert_eq!(Keys::parse(&new).unwrap().decrypt(&stored), None);
        assert!(Keys::parse("short").is_err() && Keys::parse("\n").is_err());
    }
}
