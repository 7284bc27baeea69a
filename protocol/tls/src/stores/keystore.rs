//! Finds a key's certificate, and orders its chain.

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::StoreError;
use super::store::{Purpose, Source, Store};

/// The locations of an endpoint's own certificate and key.
pub struct Keystore<'a> {
    /// The certificates, in any order.
    pub certificates: Source<'a>,
    /// `None` if the key is stored with the certificates.
    pub key: Option<Source<'a>>,
    /// `ssl.keystore.password`
    pub password: Option<&'a str>,
    /// `ssl.key.password`; the default is the store's password.
    pub key_password: Option<&'a str>,
}

impl Keystore<'_> {
    /// The first usable key with its chain. Of several keys, those of valid end-entity certificates come
    /// first.
    pub fn load(&self, provider: &CryptoProvider) -> Result<CertifiedKey, StoreError> {
        let with_keys = Purpose::Identity(self.key_password.or(self.password));
        let purpose = if self.key.is_some() { Purpose::Trust } else { with_keys };
        let mut store = Store::read(self.certificates, self.password, purpose)?;
        if store.certificates.is_empty() {
            return Err(StoreError::NoCertificate { store: self.certificates.to_string() });
        }
        if let Some(key) = self.key {
            store.keys = Store::read(key, self.password, with_keys)?.keys;
        }
        let key_source = self.key.unwrap_or(self.certificates);
        let parsed: Result<Vec<_>, _> = store
            .certificates
            .iter()
            .map(|der| X509Certificate::from_der(der).map(|(_, cert)| cert))
            .collect();
        let parsed = parsed.map_err(|error| StoreError::InvalidCertificate {
            store: self.certificates.to_string(),
            error,
        })?;
        let (mut candidates, mut problem) = (Vec::new(), StoreError::NoKey { store: key_source.to_string() });
        for key in store.keys {
            let Ok(key) = provider.key_provider.load_private_key(key) else {
                problem = StoreError::UnsupportedKey { store: key_source.to_string() };
                continue;
            };
            problem = StoreError::KeyMismatch {
                key_store: key_source.to_string(),
                store: self.certificates.to_string(),
            };
            let public = key.public_key();
            let leaves = parsed.iter().filter(|cert| public.as_deref() == Some(cert.public_key().raw));
            candidates.extend(leaves.map(|leaf| (leaf, key.clone())));
        }
        let rank =
            |leaf: &X509Certificate<'_>| (!leaf.validity().is_valid(), leaf.is_ca(), is_issuer(leaf, leaf));
        let (leaf, key) = candidates.into_iter().min_by_key(|(leaf, _)| rank(leaf)).ok_or(problem)?;
        Ok(CertifiedKey::new(chain_of(leaf, &parsed), key))
    }
}

fn is_issuer(issuer: &X509Certificate<'_>, issued: &X509Certificate<'_>) -> bool {
    issuer.subject().to_string().eq_ignore_ascii_case(&issued.issuer().to_string())
}

/// The leaf and all of its issuers, nearest first. A cross-signed CA has several certificates.
fn chain_of(leaf: &X509Certificate<'_>, all: &[X509Certificate<'_>]) -> Vec<CertificateDer<'static>> {
    let (mut chain, mut next) = (vec![leaf], 0);
    while let Some(issued) = chain.get(next).copied() {
        for issuer in all.iter().filter(|cert| is_issuer(cert, issued)) {
            if chain.iter().all(|known| known.as_raw() != issuer.as_raw()) {
                chain.push(issuer);
            }
        }
        next += 1;
    }
    chain.into_iter().map(|certificate| certificate.as_raw().to_vec().into()).collect()
}
