//! The file that a mirror's `bucket.config` names: the source's settings for its bucket.

use std::io;
use std::path::{Path, PathBuf};

/// The settings, with the names and meanings that they have in a broker's config file.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketFile {
    pub remote_url: String,
    pub remote_endpoint: Option<String>,
    pub remote_region: Option<String>,
    #[serde(default = "default_credentials")]
    pub remote_credentials: String,
    pub restore_point_key_file: Option<PathBuf>,
    /// The id of the backup, if the bucket has several.
    pub backup: Option<String>,
}

fn default_credentials() -> String {
    crate::Config::default().remote_credentials
}

impl BucketFile {
    /// Errors do not quote the file's lines, because a wrong file may hold secrets.
    pub fn read(path: &Path) -> io::Result<BucketFile> {
        toml::from_str(&std::fs::read_to_string(path)?)
            .map_err(|error| io::Error::other(format!("invalid TOML settings: {}", error.message())))
    }
}
