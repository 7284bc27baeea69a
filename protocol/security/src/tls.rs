//! The rustls client configuration and the verification of broker certificates.

use std::path::Path;
use std::sync::Arc;

use kafka_tls::stores::{Keystore, Source, trusted_certificates};
use kafka_tls::trusted::{Entry, is_ca};
use kafka_tls::{ciphers, version1};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, SupportedProtocolVersion, version,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer, GeneralName, X509Certificate};

use crate::settings::{Secret, SettingsError, Tls};

/// Locations of the system CA bundle on common distributions.
const SYSTEM_CA_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
    "/etc/ssl/ca-bundle.pem",
];

/// Builds the TLS configuration that all connections of a client share.
///
/// # Errors
/// Fails if a setting is invalid, or a file is unreadable or has no usable certificate or key.
pub fn client_config(tls: &Tls) -> Result<Arc<ClientConfig>, SettingsError> {
    let provider = ciphers::provider_of(tls.cipher_suites.as_deref());
    let provider = Arc::new(provider.map_err(|error| SettingsError(format!("ssl.cipher.suites {error}")))?);
    let settings_error = |error: Error| SettingsError(format!("TLS: {error}"));
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(tls.protocols.as_deref())?)
        .map_err(settings_error)?;
    let verifier = BrokerVerifier::new(tls, provider)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let file = tls.certificate.as_deref().map(|file| Source::File("ssl.keystore.location", file));
    let inline =
        tls.inline_certificate.as_deref().map(|text| Source::Inline("ssl.keystore.certificate.chain", text));
    let Some(certificates) = file.or(inline) else { return Ok(Arc::new(builder.with_no_client_auth())) };
    let key_file = tls.key.as_deref().map(|file| Source::File("ssl.key.location", file));
    let keystore = Keystore {
        certificates,
        key: key_file.or(expose_secret(&tls.inline_key).map(|text| Source::Inline("ssl.keystore.key", text))),
        password: expose_secret(&tls.keystore_password),
        key_password: expose_secret(&tls.key_password),
    };
    let identity =
        keystore.load(builder.crypto_provider()).map_err(|error| SettingsError(error.to_string()))?;
    Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))))
}

fn expose_secret(secret: &Option<Secret>) -> Option<&str> {
    secret.as_ref().map(|secret| secret.0.as_str())
}

fn system_truststore() -> Option<&'static Path> {
    SYSTEM_CA_BUNDLES.into_iter().map(Path::new).find(|file| file.exists())
}

/// Returns a description of the truststore for error messages, and its certificates.
fn truststore(tls: &Tls) -> Result<(String, Vec<CertificateDer<'static>>), SettingsError> {
    let source = match (&tls.authorities, &tls.inline_authorities, system_truststore()) {
        (Some(file), ..) => Source::File("ssl.truststore.location", file),
        (None, Some(text), _) => Source::Inline("ssl.truststore.certificates", text),
        (None, None, Some(file)) => Source::File("the system CA bundle", file),
        _ => return Err(SettingsError("no system CA bundle found; set ssl.truststore.location".to_owned())),
    };
    Ok((
        source.to_string(),
        trusted_certificates(source, expose_secret(&tls.truststore_password))
            .map_err(|error| SettingsError(error.to_string()))?,
    ))
}

fn versions(enabled: Option<&str>) -> Result<Vec<&'static SupportedProtocolVersion>, SettingsError> {
    let is_enabled =
        |name: &str| enabled.is_none_or(|list| list.split(',').any(|entry| entry.trim() == name));
    let supported = [("TLSv1.3", &version::TLS13), ("TLSv1.2", &version::TLS12)];
    let versions: Vec<_> =
        supported.into_iter().filter_map(|(name, protocol)| is_enabled(name).then_some(protocol)).collect();
    if versions.is_empty() {
        return Err(SettingsError("ssl.enabled.protocols must include TLSv1.2 or TLSv1.3".to_owned()));
    }
    Ok(versions)
}

fn crls(file: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, SettingsError> {
    let settings_error =
        |error: String| SettingsError(format!("ssl.crl.location {}: {error}", file.display()));
    let lists =
        CertificateRevocationListDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let lists = lists.map_err(|error| settings_error(error.to_string()))?;
    if lists.is_empty() { Err(settings_error("the file contains no CRL".to_owned())) } else { Ok(lists) }
}

/// Describes a TLS error and, where possible, how to fix it.
pub fn describe_error(error: &Error) -> String {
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

/// The JDK's fallback for a certificate without DNS names: its most specific common name is the host name
/// (RFC 2818).
fn has_common_name(der: &[u8], server_name: &ServerName<'_>) -> bool {
    let (Ok((_, certificate)), ServerName::DnsName(host)) = (X509Certificate::from_der(der), server_name)
    else {
        return false;
    };
    let Ok(alternatives) = certificate.subject_alternative_name() else { return false };
    if alternatives
        .iter()
        .flat_map(|names| &names.value.general_names)
        .any(|name| matches!(name, GeneralName::DNSName(_)))
    {
        return false;
    }
    let name = certificate
        .subject()
        .iter_common_name()
        .last()
        .and_then(|name| name.as_str().ok())
        .unwrap_or_default();
    match name.strip_prefix("*.") {
        Some(domain) => {
            host.as_ref().split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
        }
        None => host.as_ref().eq_ignore_ascii_case(name),
    }
}

/// rustls does not apply a CA's name constraints to common names.
fn has_name_constraints(der: &CertificateDer<'_>) -> bool {
    !X509Certificate::from_der(der)
        .is_ok_and(|(_, certificate)| matches!(certificate.name_constraints(), Ok(None)))
}

/// Trusts a certificate that chains to a CA in the truststore or, as the JDK does, is itself in it.
#[derive(Debug)]
struct BrokerVerifier {
    /// None if no entry is a CA.
    chain_verifier: Option<Arc<WebPkiServerVerifier>>,
    entries: Vec<Entry>,
    algorithms: WebPkiSupportedAlgorithms,
    /// False with an empty `ssl.endpoint.identification.algorithm`.
    verify_hostname: bool,
    /// The common name fallback requires a configured truststore without name constraints.
    allows_common_name: bool,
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
            // System CA bundles contain some unusable certificates.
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
        let chain_verifier = (!roots.is_empty()).then(|| {
            WebPkiServerVerifier::builder_with_provider(
                Arc::new(roots),
                Arc::new(version1::chain_provider(&provider)),
            )
            .with_crls(crls.iter().cloned())
            .allow_unknown_revocation_status()
            .build()
        });
        let chain_verifier =
            chain_verifier.transpose().map_err(|error| SettingsError(format!("TLS: {error}")))?;
        let allows_common_name = (tls.authorities.is_some() || tls.inline_authorities.is_some())
            && !trusted.iter().any(has_name_constraints);
        Ok(BrokerVerifier {
            allows_common_name,
            chain_verifier,
            entries,
            algorithms,
            verify_hostname: tls.verify_hostname,
        })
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
        let upgraded = version1::upgraded(end_entity);
        let is_common_name = || {
            self.allows_common_name
                && !intermediates.iter().any(has_name_constraints)
                && has_common_name(end_entity, server_name)
        };
        let outcome = if let Some(entry) = self.entries.iter().find(|entry| entry.matches(end_entity)) {
            entry.verify(now)?;
            verify_server_name(&ParsedCertificate::try_from(&upgraded)?, server_name)
        } else {
            let chain_verifier = self.chain_verifier.as_ref().ok_or(UnknownIssuer)?;
            chain_verifier
                .verify_server_cert(&upgraded, intermediates, server_name, ocsp_response, now)
                .map(drop)
        };
        match outcome {
            Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
                if !self.verify_hostname || is_common_name() =>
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
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, &version1::upgraded(certificate), signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, &version1::upgraded(certificate), signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
