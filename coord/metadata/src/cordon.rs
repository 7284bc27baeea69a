//! Cordoned data directories, which keep their replicas but get no new ones (KIP-1066).
//!
//! A broker registers with its paths and its static `cordoned.log.dirs`. The dynamic config overrides that
//! value, so a change takes effect as soon as its config record is replayed.

use std::path::Path;

use coord_base::config::broker::CORDONED_LOG_DIRS;
use coord_base::config::{ConfigResourceType, list_elements};
use coord_base::types::BrokerId;

use super::image::MetadataImage;

/// Stands for all directories of a broker.
pub const ALL: &str = "*";

impl MetadataImage {
    /// Whether a broker's online directory at `position` is cordoned.
    pub fn is_directory_cordoned(&self, id: BrokerId, position: usize) -> bool {
        let Some(dirs) = self.broker(id).map(|broker| &broker.log_dirs) else { return false };
        let dynamic =
            self.resource_configs(ConfigResourceType::Broker, &id.to_string()).get(CORDONED_LOG_DIRS);
        let path = dirs.paths.get(position).map(Path::new);
        list_elements(dynamic.unwrap_or(&dirs.cordoned))
            .any(|entry| entry == ALL || Some(Path::new(entry)) == path)
    }

    /// Whether all online directories of a broker are cordoned.
    pub fn is_cordoned(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| {
            (0..broker.log_dirs.count()).all(|position| self.is_directory_cordoned(id, position))
        })
    }
}

/// Why a value of `cordoned.log.dirs` is rejected.
#[derive(Debug, thiserror::Error)]
pub enum CordonError {
    #[error(
        "Invalid entry {entry} in {CORDONED_LOG_DIRS}: only * is possible until the broker restarts in \
         format version 2"
    )]
    PathsNotRegistered { entry: String },
    #[error("Invalid entry {entry} in {CORDONED_LOG_DIRS}: expected either *, or some of {}", .paths.join(","))]
    UnknownPath { entry: String, paths: Vec<String> },
    #[error("{CORDONED_LOG_DIRS} cannot be set for all brokers: specify a broker id")]
    ClusterWide,
}

/// Checks a value of `cordoned.log.dirs` against the `paths` of its broker.
pub fn validate(value: &str, paths: &[String]) -> Result<(), CordonError> {
    let is_known = |entry: &&str| paths.iter().any(|path| Path::new(path) == Path::new(entry));
    let Some(unknown) = list_elements(value).find(|entry| !is_known(entry) && value.trim() != ALL) else {
        return Ok(());
    };
    let entry = unknown.to_owned();
    Err(match paths {
        [] => CordonError::PathsNotRegistered { entry },
        _ => CordonError::UnknownPath { entry, paths: paths.to_vec() },
    })
}
