//! The two TOML files that record which data directories belong to a node.
//!
//! The primary directory, `data_dir`, lists the others in the file `directories`. Each of those has the file
//! `directory` with its id. A listed directory without this file is an unmounted or blank disk, and is only
//! reinitialized at an operator's request.

use std::io;
use std::path::{Path, PathBuf};

use coord::metadata::cordon;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Config;

/// The file name of the [`DirectoryList`].
pub const LIST_FILE: &str = "directories";
const MARKER_FILE: &str = "directory";

/// The file `directories`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryList {
    /// A random id that all directories of the node share.
    #[serde(with = "uuid_text")]
    pub node: Uuid,
    /// Every directory that the node has ever had, except the primary one.
    #[serde(default, rename = "directory")]
    pub directories: Vec<ListedDirectory>,
}

/// An entry of the [`DirectoryList`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedDirectory {
    /// The directory's id in the metadata.
    #[serde(with = "uuid_text")]
    pub id: Uuid,
    /// The last known path.
    pub path: PathBuf,
    pub state: DirectoryState,
    /// The reason that the directory was offline; empty if it was online at the last startup.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// The last confirmed [generation](DirectoryMarker::generation). A lower one in the marker means that the
    /// directory was restored from a backup.
    pub generation: u64,
    /// The highest generation that may have been written. A higher one in the marker means that the primary
    /// directory was restored.
    pub generation_max: u64,
}

/// Whether a directory is opened at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DirectoryState {
    /// Used whenever it is present.
    Active,
    /// Offline until an operator intervenes.
    Failed,
    /// Permanently retired: its replicas have been recreated elsewhere.
    Replaced,
}

/// The file `directory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryMarker {
    /// See [`DirectoryList::node`].
    #[serde(with = "uuid_text")]
    pub node: Uuid,
    /// See [`ListedDirectory::id`].
    #[serde(with = "uuid_text")]
    pub id: Uuid,
    /// Incremented once startup has opened the directory's logs, and at a clean shutdown.
    pub generation: u64,
}

impl DirectoryList {
    /// Reads the list in a primary directory; `None` if the node has never had other directories.
    pub fn read(primary: &Path) -> io::Result<Option<Self>> {
        read(&primary.join(LIST_FILE))
    }

    /// Replaces the list, atomically and durably.
    pub fn write(&self, primary: &Path) -> io::Result<()> {
        write(primary, LIST_FILE, self)
    }

    /// The directory that was last found at `path`, unless it is replaced.
    pub fn by_path(&mut self, path: &Path) -> Option<&mut ListedDirectory> {
        self.directories
            .iter_mut()
            .find(|listed| listed.path == path && listed.state != DirectoryState::Replaced)
    }

    pub fn by_id(&mut self, id: Uuid) -> Option<&mut ListedDirectory> {
        self.directories.iter_mut().find(|listed| listed.id == id)
    }
}

impl DirectoryMarker {
    /// Returns `None` if the marker or the directory does not exist.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        read(&directory.join(MARKER_FILE))
    }

    /// Whether the directory has a valid marker.
    pub fn exists_in(directory: &Path) -> bool {
        Self::read(directory).is_ok_and(|marker| marker.is_some())
    }

    /// Replaces the file, atomically and durably.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        write(directory, MARKER_FILE, self)
    }
}

impl Config {
    /// `data_dir`, then `extra_data_dirs`.
    pub fn data_dirs(&self) -> impl Iterator<Item = &PathBuf> {
        std::iter::once(&self.data_dir).chain(&self.extra_data_dirs.0)
    }

    /// `cordoned_log_dirs` with absolute paths.
    pub fn cordoned_paths(&self) -> String {
        let entry = |path: &PathBuf| match path.as_os_str() == cordon::ALL {
            true => cordon::ALL.to_owned(),
            false => path_text(path),
        };
        self.cordoned_log_dirs.0.iter().map(entry).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn check_cordoned(&self) -> Result<(), String> {
        let paths: Vec<String> = self.data_dirs().map(|path| path_text(path)).collect();
        cordon::validate(&self.cordoned_paths(), &paths).map_err(|error| error.to_string())
    }
}

/// The [normalized](normalize) path as text.
pub fn path_text(path: &Path) -> String {
    normalize(path).display().to_string()
}

/// The form in which the list and DescribeLogDirs name a directory: absolute, without `.` or a trailing
/// slash.
pub fn normalize(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components().collect()
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text?,
    };
    toml::from_str(&text).map(Some).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} is invalid: {}", path.display(), error.message()),
        )
    })
}

fn write(directory: &Path, name: &str, value: &impl Serialize) -> io::Result<()> {
    storage::data_dir::write_file(directory, name, &toml::to_string(value).map_err(io::Error::other)?)
}

/// Ids in Kafka's text form.
mod uuid_text {
    use serde::{Deserialize, Deserializer, Serializer, de};
    use uuid::Uuid;

    pub(super) fn serialize<S: Serializer>(id: &Uuid, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&protocol::uuid_text(*id))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Uuid, D::Error> {
        let id = protocol::parse_uuid_text(&String::deserialize(deserializer)?);
        id.filter(|id| !id.is_nil()).ok_or_else(|| de::Error::custom("invalid id"))
    }
}
