//! The errors of setting up a bucket. URLs in them are already redacted.

use std::io;
use std::path::PathBuf;

/// An invalid setting of the bucket.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("remote_url = {url}: {error}")]
    Url { url: String, error: Box<UrlError> },
    #[error("remote_endpoint = {0}: expected an http:// or https:// URL")]
    InvalidEndpoint(String),
    #[error("remote_endpoint must not contain a user or password; use remote_credentials")]
    CredentialsInEndpoint,
    #[error("remote_credentials = {origin}: no keys found; provide {}, or set remote_credentials = instance to use the machine's identity", .sets.join(", or "))]
    NoCredentials { origin: String, sets: Vec<String> },
    #[error("remote_credentials: {path}: {error}")]
    CredentialsFile { path: PathBuf, error: FileError },
    #[error("restore_point_key_file: {path}: {error}")]
    KeyFile { path: PathBuf, error: FileError },
}

/// Why `remote_url` is unusable.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("expected s3://BUCKET, gs://BUCKET, az://CONTAINER or file:///DIRECTORY")]
    Syntax,
    #[error(transparent)]
    Prefix(#[from] object_store::path::Error),
    #[error(transparent)]
    Directory(#[from] io::Error),
    #[error(transparent)]
    LocalStore(#[from] object_store::Error),
    #[error("{}", crate::store::describe(.0))]
    Client(object_store::Error),
}

/// Why a file with credentials or keys is unusable.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0} is set twice; the file must have a single profile")]
    DuplicateVariable(String),
    #[error("expected one key per line, of at least {min_characters} random characters")]
    InvalidKeys { min_characters: usize },
}

/// The mode of a directory cannot be changed.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {error}")]
pub struct PermissionsError {
    pub path: PathBuf,
    pub error: io::Error,
}
