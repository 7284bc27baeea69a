//! Truststore entries, and the rules for trusting one as a peer or as a CA.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{CertificateRevocationList, X509Certificate, X509Version};

/// A certificate in a truststore.
#[derive(Debug)]
pub struct Entry {
    certificate: CertificateDer<'static>,
    not_before_s: i64,
    not_after_s: i64,
    is_revoked: bool,
}

impl Entry {
    /// `certificate` is `der`, parsed.
    pub fn new<'a, 'c: 'a>(
        der: &CertificateDer<'static>,
        certificate: &X509Certificate<'_>,
        mut crls: impl Iterator<Item = &'a CertificateRevocationList<'c>>,
    ) -> Entry {
        Entry {
            certificate: der.clone(),
            not_before_s: certificate.validity().not_before.timestamp(),
            not_after_s: certificate.validity().not_after.timestamp(),
            is_revoked: crls.any(|crl| revokes(crl, certificate)),
        }
    }

    /// Whether `presented` is exactly this certificate.
    pub fn matches(&self, presented: &CertificateDer<'_>) -> bool {
        self.certificate[..] == presented[..]
    }

    /// Fails if the certificate is revoked or outside its validity period.
    pub fn verify(&self, now: UnixTime) -> Result<(), CertificateError> {
        match now.as_secs() as i64 {
            _ if self.is_revoked => Err(CertificateError::Revoked),
            now_s if now_s < self.not_before_s => Err(CertificateError::NotValidYet),
            now_s if now_s > self.not_after_s => Err(CertificateError::Expired),
            _ => Ok(()),
        }
    }
}

/// The rule of the JDK's `PKIXValidator` for trust anchors. Certificates before version 3 have no extensions;
/// unlike in the JDK, they count as CAs only if self-issued.
pub fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    let may_sign =
        certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    match certificate.version() {
        X509Version::V3 => certificate.is_ca() && may_sign,
        _ => certificate.subject().as_raw() == certificate.issuer().as_raw(),
    }
}

fn revokes(crl: &CertificateRevocationList<'_>, certificate: &X509Certificate<'_>) -> bool {
    crl.issuer().as_raw() == certificate.issuer().as_raw()
        && crl.iter_revoked_certificates().any(|revoked| *revoked.serial() == certificate.serial)
}
