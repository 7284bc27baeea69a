//! Java's JKS format.

use jks::{KeyStore, KeyStoreOptions};
use rustls::pki_types::PrivateKeyDer;
use sha1::{Digest, Sha1};

use super::store::{Purpose, Store};

const DIGEST_BYTES: usize = 20;
/// The format's fixed salt.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";

pub(super) fn parse(bytes: &[u8], password: Option<&str>, purpose: Purpose<'_>) -> Result<Store, String> {
    // The library verifies the digest only after it has trusted the file's lengths, and cannot skip it as the JDK does for a truststore without a password.
    let (body, stored) = bytes.split_last_chunk::<DIGEST_BYTES>().ok_or("the JKS file is truncated")?;
    let secret = password.unwrap_or_default().as_bytes();
    let digest = Sha1::digest([&utf_16(secret), DIGEST_SALT, body].concat());
    match (password, purpose) {
        _ if digest[..] == stored[..] => {}
        (None, Purpose::Trust) => {}
        (None, _) => return Err("the JKS file needs a password; set ssl.keystore.password".to_owned()),
        (Some(_), _) => return Err("the store password is wrong, or the JKS file is corrupt".to_owned()),
    }
    check_lengths(body).ok_or("the JKS file is corrupt")?;
    let options = KeyStoreOptions {
        ordered_aliases: true,
        case_exact_aliases: true,
        password_bytes: utf_16,
        ..Default::default()
    };
    let mut entries = KeyStore::with_options(options);
    entries
        .load(&[body, &digest].concat()[..], secret)
        .map_err(|error| format!("invalid JKS file: {error}"))?;
    let mut store = Store::default();
    for alias in entries.aliases() {
        let mut chain = entries.get_private_key_entry_certificate_chain(&alias).unwrap_or_default();
        match purpose {
            Purpose::Identity(key_password) if entries.is_private_key_entry(&alias) => {
                let entry =
                    entries.get_private_key_entry(&alias, key_password.unwrap_or_default().as_bytes());
                let entry =
                    entry.map_err(|_| format!("cannot decrypt the key {alias:?}; check ssl.key.password"))?;
                store.keys.push(PrivateKeyDer::Pkcs8(entry.private_key.into()));
            }
            _ => chain.truncate(1),
        }
        chain.extend(entries.get_trusted_certificate_entry(&alias).map(|entry| entry.certificate));
        store.certificates.extend(chain.into_iter().map(|certificate| certificate.content.into()));
    }
    Ok(store)
}

/// The library allocates whatever a length or count says, which would abort the process.
fn check_lengths(mut rest: &[u8]) -> Option<()> {
    const KEY_ENTRY: usize = 1;
    fn number(rest: &mut &[u8], width: usize) -> Option<usize> {
        Some(rest.split_off(..width)?.iter().fold(0, |value, byte| value << 8 | usize::from(*byte)))
    }
    fn skip_field(rest: &mut &[u8], length_width: usize) -> Option<()> {
        let length = number(rest, length_width)?;
        rest.split_off(..length).map(drop)
    }
    let rest = &mut rest;
    let (_magic, version, entries) = (number(rest, 4)?, number(rest, 4)?, number(rest, 4)?);
    for _ in 0..entries {
        let (tag, _alias, _timestamp) = (number(rest, 4)?, skip_field(rest, 2)?, number(rest, 8)?);
        let certificates =
            if tag == KEY_ENTRY { skip_field(rest, 4).and_then(|()| number(rest, 4))? } else { 1 };
        for _ in 0..certificates {
            if version > 1 {
                skip_field(rest, 2)?;
            }
            skip_field(rest, 4)?;
        }
    }
    Some(())
}

fn utf_16(password: &[u8]) -> Vec<u8> {
    String::from_utf8_lossy(password).encode_utf16().flat_map(u16::to_be_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_corrupt_length_is_trusted() {
        let header = b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01";
        let key_entry = b"\0\0\0\x01\0\x01a\0\0\0\0\0\0\0\0\0\0\0\x01k\0\0\0\x01\0\x05X.509\0\0\0\x01c";
        let valid = [&header[..], key_entry, &[0; DIGEST_BYTES]].concat();
        assert_eq!(parse(&valid, None, Purpose::Trust).map(|store| store.certificates.len()), Ok(1));
        for length_at in [8, 16, 27, 32, 36, 43] {
            let mut corrupt = valid.clone();
            corrupt[length_at] = 0xff;
            assert_eq!(
                parse(&corrupt, None, Purpose::Trust).err().as_deref(),
                Some("the JKS file is corrupt")
            );
        }
    }
}
