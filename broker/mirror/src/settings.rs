//! How a mirror connects. Its secrets are in a file in `mirror_config_dir`, and a request can name no other
//! file.

use std::path::{Path, PathBuf};

use broker_engine::mirror::source::SourceError;
use coord::metadata::mirror::SourceLocation;
use kafka_security::{Connector, JvmOptions, Settings};
use protocol::client::parse_address;

/// The path of the file `name` in `mirror_config_dir`. It does not access the disk.
///
/// # Errors
/// Fails if there is no such directory setting, or if `name` is not a plain file name.
pub fn config_file(dir: Option<&Path>, name: &str) -> Result<PathBuf, SourceError> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\0']) {
        let reason = "a mirror's file must be a file name in mirror_config_dir, without '/' or a leading '.'";
        return Err(SourceError::Misconfigured(reason.to_owned()));
    }
    let unset =
        || format!("cannot read '{name}': set mirror_config_dir on every node, and put the file there");
    Ok(dir.ok_or_else(|| SourceError::Misconfigured(unset()))?.join(name))
}

/// The parts of a mirror's definition that lead to its source.
#[derive(Debug, Clone)]
pub(crate) struct Location {
    pub source: SourceLocation,
    pub config_dir: Option<PathBuf>,
    /// The cluster that every connection must lead to.
    pub cluster_id: Option<String>,
}

/// A location whose file has been read.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub bootstrap: Vec<String>,
    pub connector: Connector,
    pub cluster_id: Option<String>,
}

impl Location {
    /// Blocks, also for the first OAuth token.
    pub(crate) fn read(&self) -> Result<Endpoint, SourceError> {
        let invalid = |reason: &dyn std::fmt::Display| SourceError::Misconfigured(reason.to_string());
        let SourceLocation::Cluster(servers, file) = &self.source else {
            return Err(invalid(&"the address of the source is not known; set it with --from"));
        };
        let mut settings = Settings::default();
        if let Some(name) = file {
            let path = config_file(self.config_dir.as_deref(), name)?;
            // Reading a pipe would block for ever.
            if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
                return Err(invalid(&format!("{} is not a regular file", path.display())));
            }
            // KAFKA_OPTS configures this broker, whose credentials are not meant for another cluster.
            settings = Settings::read_with(&path, JvmOptions::default()).map_err(|error| invalid(&error))?;
        }
        let listed = Some(servers.join(",")).filter(|list| !list.is_empty()).or(settings.bootstrap);
        let listed = listed.ok_or_else(|| {
            invalid(&"the source has no address; use --from, or set bootstrap.servers in the client config")
        })?;
        let bootstrap: Result<_, _> = listed.split(',').map(parse_address).collect();
        Ok(Endpoint {
            bootstrap: bootstrap.map_err(|error| invalid(&error))?,
            connector: Connector::new(settings.security).map_err(|error| invalid(&error))?,
            cluster_id: self.cluster_id.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_cannot_leave_the_directory() {
        let dir = Some(Path::new("mirrors"));
        assert_eq!(config_file(dir, "east.properties"), Ok("mirrors/east.properties".into()));
        for name in ["", ".", "..", "../a", "/a", "a/b", "a\0"] {
            assert!(config_file(dir, name).is_err(), "{name:?}");
        }
        assert!(config_file(None, "a").unwrap_err().to_string().contains("set mirror_config_dir"));
    }
}
