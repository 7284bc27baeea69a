//! The data directories that this process has found at startup.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_config::Config;
use broker_config::directories::{normalize, path_text};
use coord::metadata::LogDirs;
use storage::store::Device;
use uuid::Uuid;

/// An online directory other than the primary one.
#[derive(Debug, Clone)]
pub struct ExtraDir {
    pub path: PathBuf,
    /// Whether an earlier run has opened logs in the directory, so that it must have checkpoints.
    pub was_opened: bool,
}

/// The broker's data directories, which do not change while it runs. Online directories are indexed by their
/// position in [`LogDirs`].
#[derive(Debug)]
pub struct DataDirs {
    /// The directories as listed in the broker's registration.
    pub ids: LogDirs,
    /// The paths of the offline directories.
    pub offline: Vec<PathBuf>,
    /// Whether the primary directory was restored from a backup and is older than another directory, which
    /// may therefore have partitions that the metadata lacks.
    pub is_primary_outdated: bool,
    primary: PathBuf,
    extras: Vec<ExtraDir>,
}

impl DataDirs {
    /// Only the primary directory. For `cordoned`, see [`LogDirs::cordoned`].
    pub fn new(primary: PathBuf, cordoned: String) -> Self {
        DataDirs {
            ids: LogDirs { paths: vec![path_text(&primary)], cordoned, ..LogDirs::default() },
            offline: Vec::new(),
            is_primary_outdated: false,
            primary,
            extras: Vec::new(),
        }
    }

    /// Adds a directory at the next position.
    pub fn add_online(&mut self, id: Uuid, directory: ExtraDir) {
        self.ids.paths.insert(self.ids.count(), path_text(&directory.path));
        self.ids.online.push(id);
        self.extras.push(directory);
    }

    /// Adds a directory that has failed or is missing.
    pub fn add_offline(&mut self, id: Uuid, path: PathBuf) {
        self.ids.paths.push(path_text(&path));
        self.ids.offline.push(id);
        self.offline.push(path);
    }

    /// The directory at `position`, unless that is the primary one.
    pub fn extra(&self, position: usize) -> Option<&ExtraDir> {
        position.checked_sub(1).map(|index| &self.extras[index])
    }

    /// The path of the directory at `position`.
    pub fn path(&self, position: usize) -> &Path {
        self.extra(position).map_or(&self.primary, |extra| &extra.path)
    }

    /// The paths of the online directories, by position.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        (0..self.ids.count()).map(|position| self.path(position))
    }

    /// The I/O limits of each online directory, by position. Directories on one file system share them.
    pub fn devices(&self, config: &Config, shards: usize) -> Vec<Arc<Device>> {
        let limit_bytes = Some(config.disk_background_io_bytes.0 as usize).filter(|bytes| *bytes > 0);
        let mut file_systems: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (position, path) in self.paths().enumerate() {
            let file_system = path.metadata().map(|metadata| metadata.dev()).map_err(|_| position);
            file_systems.entry(file_system).or_default().push(position);
        }
        let mut devices = BTreeMap::new();
        for positions in file_systems.into_values() {
            let sharing = positions.iter().map(|position| self.ids.shards_at(*position, shards)).sum();
            let device = Arc::new(Device::new(sharing, limit_bytes));
            devices.extend(positions.into_iter().map(|position| (position, Arc::clone(&device))));
        }
        devices.into_values().collect()
    }

    /// The position of the online directory with this absolute path.
    pub fn find(&self, path: &Path) -> Option<usize> {
        self.paths().position(|known| normalize(known) == path)
    }
}
