//! X.509 version 1 end-entity certificates, which `openssl x509 -req` creates and the JDK accepts.
//!
//! rustls validates only version 3. A version 1 certificate means the same as a version 3 one without
//! extensions, so it is presented to rustls in that form, and the issuer's signature is verified over the
//! original bytes. All other checks stay rustls's own.

use std::sync::OnceLock;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::prelude::{FromDer, TbsCertificate};

use crate::der::{SEQUENCE, element, split_sequence};

/// `[0] { INTEGER 2 }`. Version 1 omits this field.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];

/// The certificate in the form that rustls parses.
pub fn upgraded<'c>(certificate: &'c CertificateDer<'_>) -> CertificateDer<'c> {
    match split_sequence(certificate).and_then(|(content, _)| split_sequence(content)) {
        Some((fields, signature)) if !fields.starts_with(&VERSION_3[..1]) => {
            element(SEQUENCE, &[&element(SEQUENCE, &[VERSION_3, fields]), signature]).into()
        }
        _ => certificate[..].into(),
    }
}

/// The provider for chain validation of [`upgraded`] certificates.
pub fn chain_provider(provider: &CryptoProvider) -> CryptoProvider {
    static ALGORITHMS: OnceLock<Vec<&dyn SignatureVerificationAlgorithm>> = OnceLock::new();
    let mut provider = provider.clone();
    // Our providers differ only in their cipher suites.
    let all = &mut provider.signature_verification_algorithms.all;
    *all = ALGORITHMS
        .get_or_init(|| all.iter().map(|inner| &*Box::leak(Box::new(EitherVersion(*inner))) as _).collect());
    provider
}

#[derive(Debug)]
struct EitherVersion(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for EitherVersion {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let verify = |message: &[u8]| self.0.verify_signature(key, message, signature);
        verify(message).or_else(|invalid| verify(&original(message).ok_or(invalid)?))
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

/// The signed part as it was before the upgrade. Without extensions, it cannot act as a CA.
fn original(signed: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = TbsCertificate::from_der(signed).ok()?;
    let fields = split_sequence(signed)?.0.strip_prefix(VERSION_3)?;
    parsed.extensions().is_empty().then(|| element(SEQUENCE, &[fields]))
}
