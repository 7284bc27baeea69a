//! Verifies client certificates against a truststore and CRLs.
//!
//! As in the JDK, a certificate is trusted if it is itself in the truststore or chains to a CA that is. Only
//! CAs may issue certificates: rustls alone would treat every entry as one, so that a listed client could
//! issue itself any name. Unlike in the JDK, a listed certificate also has to be within its validity period.

use std::cmp::Reverse;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_parser::error::X509Error;
use x509_parser::nom;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use crate::trusted::{Entry, is_ca};
use crate::version1;

/// The client certificate verifier of one listener.
#[derive(Debug)]
pub struct Truststore {
    entries: Vec<Entry>,
    subjects: Vec<DistinguishedName>,
    /// Verifies chains; none if no entry is a CA.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
    is_certificate_required: bool,
}

/// Why certificates and CRLs cannot be used to verify clients.
#[derive(Debug, thiserror::Error)]
pub enum TruststoreError {
    #[error("invalid certificate: {0}")]
    InvalidCertificate(nom::Err<X509Error>),
    #[error("invalid CRL: {0}")]
    InvalidCrl(nom::Err<X509Error>),
    #[error(transparent)]
    InvalidRoot(#[from] rustls::Error),
    #[error(transparent)]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

impl Truststore {
    /// # Errors
    /// A certificate or CRL cannot be parsed.
    pub fn new(
        certificates: &[CertificateDer<'static>],
        crls: &[CertificateRevocationListDer<'static>],
        is_certificate_required: bool,
        provider: Arc<CryptoProvider>,
    ) -> Result<Truststore, TruststoreError> {
        let mut parsed_crls = Vec::new();
        for der in crls {
            let (_, crl) = CertificateRevocationList::from_der(der).map_err(TruststoreError::InvalidCrl)?;
            parsed_crls.push((crl, der));
        }
        // rustls consults only the first CRL of each issuer.
        parsed_crls
            .sort_by_key(|(crl, _)| Reverse((crl.last_update().timestamp(), crl.crl_number().cloned())));
        let (mut entries, mut subjects, mut roots) = (Vec::new(), Vec::new(), RootCertStore::empty());
        for der in certificates {
            let (_, certificate) =
                X509Certificate::from_der(der).map_err(TruststoreError::InvalidCertificate)?;
            if is_ca(&certificate) {
                roots.add(der.clone())?;
            }
            subjects.push(DistinguishedName::from(certificate.subject().as_raw().to_vec()));
            entries.push(Entry::new(der, &certificate, parsed_crls.iter().map(|(crl, _)| crl)));
        }
        let algorithms = provider.signature_verification_algorithms;
        let chains = (!roots.is_empty()).then(|| {
            WebPkiClientVerifier::builder_with_provider(
                Arc::new(roots),
                Arc::new(version1::chain_provider(&provider)),
            )
            .with_crls(parsed_crls.iter().map(|(_, der)| (*der).clone()))
            .allow_unknown_revocation_status()
            .build()
        });
        let chains = chains.transpose()?;
        Ok(Truststore { entries, subjects, chains, algorithms, is_certificate_required })
    }
}

impl ClientCertVerifier for Truststore {
    fn client_auth_mandatory(&self) -> bool {
        self.is_certificate_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(entry) = self.entries.iter().find(|entry| entry.matches(end_entity)) {
            entry.verify(now)?;
            return Ok(ClientCertVerified::assertion());
        }
        let chains = self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        chains.verify_client_cert(&version1::upgraded(end_entity), intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, &version1::upgraded(certificate), signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, &version1::upgraded(certificate), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
