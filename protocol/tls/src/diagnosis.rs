//! Explains a failed TLS session in terms of the settings that fix it.

use rustls::{CertificateError, Error, InvalidMessage};

use crate::session::SessionError;

impl SessionError {
    /// An explanation for the log.
    pub fn reason(&self) -> String {
        explain(&self.error)
    }

    /// Whether the client's certificate was missing or rejected.
    pub fn is_certificate_error(&self) -> bool {
        matches!(self.error, Error::NoCertificatesPresented | Error::InvalidCertificate(_))
    }
}

/// Describes the error, with advice on how to fix it.
fn explain(error: &Error) -> String {
    match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => "received plaintext on a TLS listener; the client needs security.protocol=SSL or SASL_SSL"
            .to_owned(),
        Error::AlertReceived(alert) => {
            format!("the client rejected this broker's certificate or TLS version ({alert:?})")
        }
        Error::NoCertificatesPresented => {
            "the client sent no certificate, but ssl.client.auth is required".to_owned()
        }
        Error::InvalidCertificate(problem) => {
            format!("client certificate rejected: {}", explain_certificate_error(problem))
        }
        other => format!("TLS: {other}"),
    }
}

/// Describes why a client certificate was rejected.
fn explain_certificate_error(problem: &CertificateError) -> String {
    let message = match problem {
        CertificateError::UnknownIssuer => "it is not signed by a CA in ssl.truststore.location",
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "it has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it is not valid yet; check the clocks"
        }
        CertificateError::Revoked => "it is revoked (ssl.crl.location)",
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "it is not valid for client authentication (needs extendedKeyUsage=clientAuth)"
        }
        other => {
            let problem = format!("{other:?}");
            let advice = if problem.contains("UnsupportedCertVersion") {
                "; an intermediate CA has an X.509 version 1 certificate: pass -extfile to openssl x509 -req to create version 3"
            } else if problem.contains("CaUsedAsEndEntity") {
                "; it has CA:TRUE, so it is trusted only if it is itself in ssl.truststore.location"
            } else {
                ""
            };
            return problem + advice;
        }
    };
    message.to_owned()
}
