//! The errors of keystores and truststores. None contains a key or a password.

use x509_parser::error::X509Error;
use x509_parser::nom;

use super::pkcs12::CONVERSION;

/// Why a store is unusable. `store` names its [`Source`](super::Source).
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{store}: {error}")]
    Unreadable { store: String, error: ReadError },
    #[error("{store} contains no certificate")]
    NoCertificate { store: String },
    #[error("{store}: invalid certificate: {error}")]
    InvalidCertificate { store: String, error: nom::Err<X509Error> },
    #[error("{store} contains no private key")]
    NoKey { store: String },
    #[error(
        "{store}: the key is not RSA with 2048 to 8192 bits, ECDSA or Ed25519; generate a new one, for \
         example with keytool -genkeypair -keyalg RSA"
    )]
    UnsupportedKey { store: String },
    #[error("the key in {key_store} does not belong to a certificate in {store}")]
    KeyMismatch { key_store: String, store: String },
}

/// Why a store cannot be read, parsed or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the file is larger than {max_bytes} bytes")]
    TooLarge { max_bytes: usize },
    #[error("JCEKS is not supported; {CONVERSION}")]
    Jceks,
    #[error("the format is not PEM, JKS or PKCS#12")]
    UnknownFormat,
    #[error("the JKS file is truncated")]
    JksTruncated,
    #[error("the JKS file needs a password; set ssl.keystore.password")]
    JksPasswordMissing,
    #[error("the store password is wrong, or the JKS file is corrupt")]
    JksPasswordWrong,
    #[error("the JKS file is corrupt")]
    JksCorrupt,
    #[error("cannot decrypt the key {alias:?}; check ssl.key.password")]
    JksKeyPasswordWrong { alias: String },
    #[error("a {label} has no END line; in a properties file, end all lines before it with a backslash")]
    PemEndMissing { label: String },
    #[error("a {label} has invalid base64")]
    PemInvalidBase64 { label: String },
    #[error("a PEM header is incomplete")]
    PemHeaderIncomplete,
    #[error(
        "the key has OpenSSL's legacy encryption; convert it with: openssl pkcs8 -topk8 -in KEY -out NEW"
    )]
    KeyEncryptionLegacy,
    #[error("the key is encrypted; set ssl.key.password")]
    KeyPasswordMissing,
    #[error("cannot decrypt the key; check ssl.key.password")]
    KeyPasswordWrong,
    #[error(
        "the key's encryption is not supported; convert it with: openssl pkcs8 -topk8 -v2 aes256 \
         -provider legacy -provider default -in KEY -out NEW"
    )]
    KeyEncryptionUnsupported,
    #[error("the PKCS#12 file needs a password; set ssl.truststore.password")]
    Pkcs12TruststorePasswordMissing,
    #[error("the PKCS#12 file needs a password; set ssl.keystore.password")]
    Pkcs12KeystorePasswordMissing,
    #[error("the store password is wrong, or the PKCS#12 file is corrupt")]
    Pkcs12PasswordWrong,
    #[error("the PKCS#12 file is truncated; copy it again")]
    Pkcs12Truncated,
    #[error("cannot read it as PKCS#12 ({0}); {CONVERSION}")]
    Pkcs12Unsupported(Box<p12_keystore::error::Error>),
}
