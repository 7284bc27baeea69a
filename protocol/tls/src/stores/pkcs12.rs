//! PKCS#12 stores, and encrypted PKCS#8 keys.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive};
use rustls::pki_types::PrivateKeyDer;

use super::ReadError;
use super::store::{Purpose, Store};
use crate::der::{SEQUENCE, element, is_truncated};

pub(super) const CONVERSION: &str =
    "convert it with: keytool -importkeystore -srckeystore FILE -destkeystore NEW.p12 -deststoretype PKCS12";

pub(super) fn parse(bytes: &[u8], password: Option<&str>, purpose: Purpose<'_>) -> Result<Store, ReadError> {
    let archive =
        Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default()).map_err(|error| {
            match (error, password, purpose) {
                (Error::MacError(_), None, Purpose::Trust) => ReadError::Pkcs12TruststorePasswordMissing,
                (Error::MacError(_), None, _) => ReadError::Pkcs12KeystorePasswordMissing,
                (Error::MacError(_), ..) => ReadError::Pkcs12PasswordWrong,
                _ if is_truncated(bytes) => ReadError::Pkcs12Truncated,
                (error, ..) => ReadError::Pkcs12Unsupported(Box::new(error)),
            }
        })?;
    // A store that OpenSSL made of certificates alone marks none as trusted.
    let is_wanted = |bag: &&CertificateBag| {
        matches!(purpose, Purpose::Identity(_))
            || bag.trusted
            || bag.local_key_id.is_some()
            || archive.keys.is_empty()
    };
    let certificates = archive.certs.iter().filter(is_wanted).map(|bag| bag.cert.as_der().to_vec().into());
    Ok(Store { certificates: certificates.collect(), keys: keys(&archive) })
}

/// Decrypts an `EncryptedPrivateKeyInfo` by wrapping it in a PKCS#12 store (RFC 7292). The PKCS#8 libraries
/// lack PBE-SHA1-3DES, which keys made for Kafka use because older JDKs lack PBES2.
pub(super) fn decrypt_key(
    encrypted: &[u8],
    password: &str,
) -> Result<Vec<PrivateKeyDer<'static>>, ReadError> {
    const VERSION: &[u8] = b"\x02\x01\x03";
    const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
    const SHROUDED_KEY_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
    const OCTET_STRING: u8 = 0x04;
    const EXPLICIT: u8 = 0xa0;
    let typed = |oid: &[u8], value: &[u8]| element(SEQUENCE, &[oid, &element(EXPLICIT, &[value])]);
    let list_of = |entry: &[u8]| typed(DATA, &element(OCTET_STRING, &[&element(SEQUENCE, &[entry])]));
    let store = element(SEQUENCE, &[VERSION, &list_of(&list_of(&typed(SHROUDED_KEY_BAG, encrypted)))]);
    match Pkcs12Archive::from_pkcs12(&store, password) {
        Ok(archive) => Ok(keys(&archive)),
        Err(Error::UnsupportedEncryptionScheme | Error::InvalidParameters) => {
            Err(ReadError::KeyEncryptionUnsupported)
        }
        Err(_) => Err(ReadError::KeyPasswordWrong),
    }
}

fn keys(archive: &Pkcs12Archive) -> Vec<PrivateKeyDer<'static>> {
    archive.keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_file_gets_the_advice_to_convert_it() {
        let file = element(SEQUENCE, &[&[0; 300]]);
        let error = |bytes| parse(bytes, None, Purpose::Trust).err().unwrap().to_string();
        assert!(error(&file).contains(CONVERSION));
        assert!(error(&file[..200]).contains("is truncated"));
    }
}
