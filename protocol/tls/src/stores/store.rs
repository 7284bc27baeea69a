//! The certificates and keys of one file or setting.

use std::fmt;
use std::io::Read;
use std::path::Path;

use protocol::redact;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{ReadError, StoreError, jks, pem, pkcs12};
use crate::der::SEQUENCE;

const STORE_BYTES_MAX: usize = 16 << 20;

/// The location of a store. The first field of each variant is the name of the setting, for error messages.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    /// A PEM, JKS or PKCS#12 file.
    File(&'a str, &'a Path),
    /// PEM text.
    Inline(&'a str, &'a str),
}

impl fmt::Display for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(setting, path) => write!(f, "{setting} {}", redact::path(path)),
            Source::Inline(setting, _) => f.write_str(setting),
        }
    }
}

/// Selects the entries to read from a store.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// The trusted entries. The JDK trusts only the first certificate of a key's chain.
    Trust,
    /// All certificates, and the keys. The field is the password of encrypted keys.
    Identity(Option<&'a str>),
}

#[derive(Default)]
pub(super) struct Store {
    pub certificates: Vec<CertificateDer<'static>>,
    pub keys: Vec<PrivateKeyDer<'static>>,
}

impl Store {
    pub(crate) fn read(
        source: Source<'_>,
        password: Option<&str>,
        purpose: Purpose<'_>,
    ) -> Result<Store, StoreError> {
        let store = match source {
            Source::Inline(_, text) => pem::parse(text.as_bytes(), purpose),
            Source::File(_, path) => {
                read_file(path).and_then(|bytes| Store::parse(&bytes, password, purpose))
            }
        };
        store.map_err(|error| StoreError::Unreadable { store: source.to_string(), error })
    }

    fn parse(bytes: &[u8], password: Option<&str>, purpose: Purpose<'_>) -> Result<Store, ReadError> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(bytes, password, purpose),
            [0xce, 0xce, 0xce, 0xce, ..] => Err(ReadError::Jceks),
            _ if X509Certificate::from_der(bytes).is_ok() => {
                Ok(Store { certificates: vec![bytes.to_vec().into()], keys: Vec::new() })
            }
            [SEQUENCE, 0x80..=0x84, ..] | [SEQUENCE, _, 2, ..] => pkcs12::parse(bytes, password, purpose),
            _ => pem::parse(bytes, purpose),
        }
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(STORE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    match read? {
        ..=STORE_BYTES_MAX => Ok(bytes),
        _ => Err(ReadError::TooLarge { max_bytes: STORE_BYTES_MAX }),
    }
}

/// The certificates of a truststore, at least one. A JKS file needs no password.
pub fn trusted_certificates(
    source: Source<'_>,
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let Store { certificates, .. } = Store::read(source, password, Purpose::Trust)?;
    if certificates.is_empty() {
        Err(StoreError::NoCertificate { store: source.to_string() })
    } else {
        Ok(certificates)
    }
}
