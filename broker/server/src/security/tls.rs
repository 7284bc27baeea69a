//! Certificates and keys: read when the broker starts and whenever their files change, checked before they are used.
//!
//! Files are PEM. One with a mistake changes nothing: new connections get what was there, and the log says what is wrong.
//!
//! A resumed session skips client authentication. Each listener therefore has its own ticket key and session cache, and gets
//! new ones whenever its files are reloaded.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use broker_config::settings::security::ClientAuth;
use broker_config::{Config, Listener};
use broker_tls::subject::ends_s;
use broker_tls::truststore::Truststore;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::{ServerConfig, SupportedProtocolVersion, version};
use sha2::{Digest, Sha256};

/// What a listener's clients agree on with this broker.
#[derive(Debug, Clone)]
pub struct ListenerTls {
    /// For the sessions.
    pub config: Arc<ServerConfig>,
    /// When the certificate ends, in seconds since the epoch.
    pub ends_s: i64,
    /// The content of the files that it was made from.
    pub(crate) fingerprint: Fingerprint,
}

/// A hash of the content of files. Modification times are not enough: `cp -p` and image layers preserve them.
pub(crate) type Fingerprint = [u8; 32];

/// Reads what a listener needs; none if it has no TLS.
///
/// # Errors
/// Which setting or file is wrong, and why.
pub fn load(config: &Config, listener: &Listener) -> Result<Option<ListenerTls>, String> {
    if !listener.protocol.has_tls() {
        return Ok(None);
    }
    let own = config.for_listener(&listener.name)?;
    read(&own).map(Some).map_err(|error| format!("listener {}: {error}", listener.name))
}

fn read(config: &Config) -> Result<ListenerTls, String> {
    // Taken first, so that a change during reading causes another reload.
    let fingerprint = listener_fingerprint(config);
    let Some(keystore) = &config.ssl_keystore_location else {
        return Err("ssl_keystore_location is required: a PEM file with the certificate, any intermediate certificates and the private key".into());
    };
    let chain = certificates("ssl_keystore_location", keystore)?;
    let key_file = config.ssl_key_location.as_ref().unwrap_or(keystore);
    let key = PrivateKeyDer::from_pem_slice(&pem("ssl_key_location", key_file)?)
        .map_err(|error| format!("{} contains no usable private key ({error:?}); decrypt a password-protected key with: openssl pkey -in KEY -out NEW", key_file.display()))?;
    check_secrecy(key_file)?;
    let ends_s =
        ends_s(&chain[0]).ok_or_else(|| format!("cannot parse the certificate in {}", keystore.display()))?;
    let now_s =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64);
    if ends_s < now_s {
        return Err(format!("the certificate in {} has expired", keystore.display()));
    }
    let provider = Arc::new(config.crypto_provider()?);
    let versions: Vec<&'static SupportedProtocolVersion> =
        [("TLSv1.2", &version::TLS12), ("TLSv1.3", &version::TLS13)]
            .into_iter()
            .filter(|(name, _)| config.ssl_enabled_protocols.0.iter().any(|enabled| enabled == name))
            .map(|(_, version)| version)
            .collect();
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions)
        .map_err(|error| error.to_string())?;
    let builder = match config.ssl_client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        asked => {
            let Some(truststore) = &config.ssl_truststore_location else {
                return Err("ssl_client_auth requires ssl_truststore_location: a PEM file with the CAs that issue client certificates".into());
            };
            let trusted = certificates("ssl_truststore_location", truststore)?;
            let crls = config.ssl_crl_location.as_deref().map(crls).transpose()?.unwrap_or_default();
            let verifier = Truststore::new(&trusted, &crls, asked == ClientAuth::Required, provider);
            let verifier = verifier.map_err(|error| {
                format!("ssl_truststore_location {} or ssl_crl_location: {error}", truststore.display())
            })?;
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
    };
    // This also looks whether the key belongs to the certificate.
    let mut server = builder.with_single_cert(chain, key).map_err(|error| {
        format!(
            "cannot use the key in {} with the certificate in {}: {error}",
            key_file.display(),
            keystore.display()
        )
    })?;
    // All shards share this key, which rotates every 6 hours.
    server.ticketer = aws_lc_rs::Ticketer::new().map_err(|error| error.to_string())?;
    Ok(ListenerTls { config: Arc::new(server), ends_s, fingerprint })
}

fn crls(file: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
    let all: Result<Vec<_>, _> =
        CertificateRevocationListDer::pem_slice_iter(&pem("ssl_crl_location", file)?).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => {
            Err(format!("ssl_crl_location {} contains no CRL (-----BEGIN X509 CRL-----)", file.display()))
        }
        Err(error) => Err(format!("ssl_crl_location {}: {error:?}", file.display())),
    }
}

fn pem(setting: &str, file: &Path) -> Result<Vec<u8>, String> {
    let bytes = std::fs::read(file).map_err(|error| format!("{setting} {}: {error}", file.display()))?;
    if !bytes.windows(11).any(|part| part == b"-----BEGIN ") {
        return Err(format!(
            "{setting} {} is not a PEM file; convert a Java keystore with: keytool -importkeystore -srckeystore {0} -destkeystore all.p12 -deststoretype PKCS12 && openssl pkcs12 -in all.p12 -nodes -out all.pem",
            file.display()
        ));
    }
    Ok(bytes)
}

/// The certificates in a file.
///
/// # Errors
/// There are none, or they cannot be read.
pub fn certificates(setting: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem(setting, file)?).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(format!("{setting} {} contains no certificate", file.display())),
        Err(error) => Err(format!("{setting} {}: {error:?}", file.display())),
    }
}

/// A key that everybody on the machine may read is no secret.
fn check_secrecy(file: &Path) -> Result<(), String> {
    use std::os::unix::fs::PermissionsExt;
    let mode = std::fs::metadata(file).map_or(0, |known| known.permissions().mode());
    match mode & 0o007 {
        0 => Ok(()),
        _ => Err(format!("private key {} is world-readable; run: chmod o-rwx {0}", file.display())),
    }
}

pub(crate) fn fingerprint<'f>(files: impl IntoIterator<Item = &'f PathBuf>) -> Fingerprint {
    use std::os::unix::fs::PermissionsExt;
    let mut hash = Sha256::new();
    for file in files {
        hash.update(Sha256::digest(std::fs::read(file).unwrap_or_default()));
        // A key that was refused for its mode is loaded once that is corrected.
        hash.update(std::fs::metadata(file).map_or(0, |known| known.permissions().mode()).to_be_bytes());
    }
    hash.finalize().into()
}

pub(crate) fn listener_fingerprint(own: &Config) -> Fingerprint {
    let files = [
        &own.ssl_keystore_location,
        &own.ssl_key_location,
        &own.ssl_truststore_location,
        &own.ssl_crl_location,
    ];
    fingerprint(files.into_iter().flatten())
}
