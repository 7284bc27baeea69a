//! What a client agrees on with brokers.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

use crate::ciphers;
use crate::settings::{SettingsError, Tls};

/// Where systems keep the authorities that they trust.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
    "/etc/ssl/ca-bundle.pem",
];

/// What all connections of a client share.
///
/// # Errors
/// A file cannot be read, or has nothing of use.
pub fn client_config(tls: &Tls) -> Result<Arc<ClientConfig>, SettingsError> {
    let mut roots = RootCertStore::empty();
    let system = || SYSTEM_AUTHORITIES.iter().map(Path::new).find(|file| file.exists());
    let authorities = tls.authorities.as_deref().or_else(system).ok_or_else(|| {
        SettingsError(
            "this machine has no list of trusted authorities: give ssl.truststore.location".to_owned(),
        )
    })?;
    let mut unread = 0;
    let trusted = certificates(authorities)?;
    for authority in trusted.iter().cloned() {
        // Lists of systems have some that nobody can use.
        unread += usize::from(roots.add(authority).is_err());
    }
    if roots.is_empty() {
        return Err(SettingsError(format!(
            "{}: none of {unread} authorities can be used",
            authorities.display()
        )));
    }
    let provider = Arc::new(ciphers::provider());
    let wrong = |error: Error| SettingsError(format!("TLS: {error}"));
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(wrong)?;
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map_err(|error| SettingsError(format!("TLS: {error}")))?;
    let verifier = BrokerVerifier { chains: verifier, trusted, checks_name: tls.checks_name };
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let config = match &tls.certificate {
        None => builder.with_no_client_auth(),
        Some(file) => {
            let key_file = tls.key.as_ref().unwrap_or(file);
            let key = PrivateKeyDer::from_pem_file(key_file).map_err(|error| {
                SettingsError(format!("{}: no private key that can be used ({error:?})", key_file.display()))
            })?;
            builder.with_client_auth_cert(certificates(file)?, key).map_err(wrong)?
        }
    };
    Ok(Arc::new(config))
}

/// An error of a session in words that say what to do.
pub fn explained(error: &Error) -> String {
    use CertificateError::{Expired, ExpiredContext, UnknownIssuer};
    match error {
        Error::InvalidMessage(_) => "what it sends is no TLS: is its listener one without, for security.protocol=PLAINTEXT or SASL_PLAINTEXT?".to_owned(),
        Error::InvalidCertificate(UnknownIssuer) => {
            "no authority that is trusted here has signed its certificate: ssl.truststore.location names a file with them".to_owned()
        }
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => "its certificate has expired".to_owned(),
        Error::InvalidCertificate(_) => format!("its certificate is not accepted: {error}"),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "it wants to see a certificate: ssl.keystore.location names a file with one".to_owned()
        }
        other => other.to_string(),
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let wrong = |error: String| SettingsError(format!("{}: {error}", file.display()));
    let all = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let all = all.map_err(|error| wrong(format!("{error:?}")))?;
    if all.is_empty() { Err(wrong("it has no certificate".to_owned())) } else { Ok(all) }
}

/// Trusts a certificate that chains to the truststore or, as the JDK does, is itself in it.
#[derive(Debug)]
struct BrokerVerifier {
    chains: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
    /// False with an empty `ssl.endpoint.identification.algorithm`.
    checks_name: bool,
}

impl ServerCertVerifier for BrokerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{BadSignature, NotValidForName, NotValidForNameContext, Other, UnknownIssuer};
        let is_listed = || self.trusted.iter().any(|trusted| trusted[..] == end_entity[..]);
        let outcome = match self.chains.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        ) {
            // The validity period is checked before the issuer and before `CA:TRUE`, which is reported as `Other`.
            Err(Error::InvalidCertificate(UnknownIssuer | BadSignature | Other(_))) if is_listed() => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)
            }
            outcome => outcome.map(drop),
        };
        match outcome {
            Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
                if !self.checks_name =>
            {
                Ok(ServerCertVerified::assertion())
            }
            outcome => outcome.map(|()| ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
