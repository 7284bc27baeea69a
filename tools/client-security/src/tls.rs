//! What a client agrees on with brokers.

use std::path::Path;
use std::sync::Arc;

use broker_tls::ciphers;
use broker_tls::trusted::{Entry, is_ca};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, SupportedProtocolVersion, version,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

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
    let provider = ciphers::provider_of(tls.cipher_suites.as_deref());
    let provider = Arc::new(provider.map_err(|error| SettingsError(format!("ssl.cipher.suites {error}")))?);
    let wrong = |error: Error| SettingsError(format!("TLS: {error}"));
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(tls.protocols.as_deref())?)
        .map_err(wrong)?;
    let verifier = BrokerVerifier::new(tls, provider)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let config = match &tls.certificate {
        None => builder.with_no_client_auth(),
        Some(file) => {
            let key_file = tls.key.as_ref().unwrap_or(file);
            let key = PrivateKeyDer::from_pem_file(key_file).map_err(|error| {
                SettingsError(format!("{}: cannot read a private key: {error}", key_file.display()))
            })?;
            builder.with_client_auth_cert(certificates(file)?, key).map_err(wrong)?
        }
    };
    Ok(Arc::new(config))
}

/// Where the trusted certificates come from, and the certificates.
fn truststore(tls: &Tls) -> Result<(String, Vec<CertificateDer<'static>>), SettingsError> {
    if let (None, Some(text)) = (&tls.authorities, &tls.inline_authorities) {
        const SETTING: &str = "ssl.truststore.certificates";
        // Continuation lines of a properties file are joined, and PEM needs its markers on lines of their own.
        let markers = ["-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"];
        let text =
            markers.iter().fold(text.clone(), |text, marker| text.replace(marker, &format!("\n{marker}\n")));
        let all: Result<_, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        return Ok((SETTING.to_owned(), all.map_err(|error| SettingsError(format!("{SETTING}: {error}")))?));
    }
    let system = || SYSTEM_AUTHORITIES.iter().map(Path::new).find(|file| file.exists());
    let file =
        tls.authorities.as_deref().or_else(system).ok_or_else(|| {
            SettingsError("no system CA bundle found; set ssl.truststore.location".to_owned())
        })?;
    Ok((file.display().to_string(), certificates(file)?))
}

fn versions(enabled: Option<&str>) -> Result<Vec<&'static SupportedProtocolVersion>, SettingsError> {
    let is_enabled = |name: &str| enabled.is_none_or(|list| list.split(',').any(|one| one.trim() == name));
    let all = [("TLSv1.3", &version::TLS13), ("TLSv1.2", &version::TLS12)];
    let versions: Vec<_> =
        all.into_iter().filter_map(|(name, one)| is_enabled(name).then_some(one)).collect();
    if versions.is_empty() {
        return Err(SettingsError("ssl.enabled.protocols must include TLSv1.2 or TLSv1.3".to_owned()));
    }
    Ok(versions)
}

fn crls(file: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, SettingsError> {
    let wrong = |error: String| SettingsError(format!("ssl.crl.location {}: {error}", file.display()));
    let all =
        CertificateRevocationListDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let all = all.map_err(|error| wrong(error.to_string()))?;
    if all.is_empty() { Err(wrong("the file contains no CRL".to_owned())) } else { Ok(all) }
}

/// An error of a session in words that say what to do.
pub fn explained(error: &Error) -> String {
    use CertificateError::{Expired, ExpiredContext, UnknownIssuer};
    match error {
        Error::InvalidMessage(_) => "the response is not TLS; if the listener is unencrypted, set security.protocol to PLAINTEXT or SASL_PLAINTEXT".to_owned(),
        Error::InvalidCertificate(UnknownIssuer) => {
            "the broker's certificate is not signed by a trusted CA; add the CA certificate, which must have CA:TRUE, to ssl.truststore.location".to_owned()
        }
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => "the broker's certificate has expired".to_owned(),
        Error::InvalidCertificate(_) => format!("cannot verify the broker's certificate: {error}"),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the broker requires a client certificate; set ssl.keystore.location".to_owned()
        }
        other => other.to_string(),
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let wrong = |error: String| SettingsError(format!("{}: {error}", file.display()));
    let all = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let all = all.map_err(|error| wrong(error.to_string()))?;
    if all.is_empty() { Err(wrong("the file contains no certificate".to_owned())) } else { Ok(all) }
}

/// Trusts a certificate that chains to a CA in the truststore or, as the JDK does, is itself in it.
#[derive(Debug)]
struct BrokerVerifier {
    /// None if no entry is a CA.
    chains: Option<Arc<WebPkiServerVerifier>>,
    entries: Vec<Entry>,
    algorithms: WebPkiSupportedAlgorithms,
    /// False with an empty `ssl.endpoint.identification.algorithm`.
    checks_name: bool,
}

impl BrokerVerifier {
    fn new(tls: &Tls, provider: Arc<CryptoProvider>) -> Result<BrokerVerifier, SettingsError> {
        let (source, trusted) = truststore(tls)?;
        let crls = tls.crls.as_deref().map(crls).transpose()?.unwrap_or_default();
        let parsed_crls: Result<Vec<_>, _> =
            crls.iter().map(|der| CertificateRevocationList::from_der(der)).collect();
        let parsed_crls = parsed_crls.map_err(|error| SettingsError(format!("ssl.crl.location: {error}")))?;
        let (mut entries, mut roots) = (Vec::new(), RootCertStore::empty());
        for der in &trusted {
            // Lists of systems have some that nobody can use.
            let Ok((_, certificate)) = X509Certificate::from_der(der) else { continue };
            if !is_ca(&certificate) || roots.add(der.clone()).is_ok() {
                entries.push(Entry::new(der, &certificate, parsed_crls.iter().map(|(_, crl)| crl)));
            }
        }
        if entries.is_empty() {
            return Err(SettingsError(format!(
                "{source}: none of the {} certificates is usable",
                trusted.len()
            )));
        }
        let algorithms = provider.signature_verification_algorithms;
        let chains = (!roots.is_empty()).then(|| {
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
                .with_crls(crls.iter().cloned())
                .allow_unknown_revocation_status()
                .build()
        });
        let chains = chains.transpose().map_err(|error| SettingsError(format!("TLS: {error}")))?;
        Ok(BrokerVerifier { chains, entries, algorithms, checks_name: tls.checks_name })
    }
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
        use CertificateError::{NotValidForName, NotValidForNameContext, UnknownIssuer};
        let outcome = if let Some(entry) = self.entries.iter().find(|entry| entry.is(end_entity)) {
            entry.verify(now)?;
            verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)
        } else {
            let chains = self.chains.as_ref().ok_or(UnknownIssuer)?;
            chains.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now).map(drop)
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
        crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
