//! Locks a data directory, and checks and raises its format version. The broker opens each directory at
//! startup, before any shard runs.

use std::{
    ffi::OsStr,
    fmt,
    fs::{self, File, TryLockError},
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

const LOGGER: &str = "storage::data_dir";

/// The version of the formats that nodes store and exchange. A data directory is marked with the lowest
/// version that can read its contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FormatVersion(pub u32);

impl FormatVersion {
    /// Releases 0.1.0 and 0.2.0.
    pub const V1: FormatVersion = FormatVersion(1);
    /// Release 0.3.0, once its upgrade is finalized.
    pub const V2: FormatVersion = FormatVersion(2);
    /// Release 0.4.0, once its upgrade is finalized.
    pub const V3: FormatVersion = FormatVersion(3);
    /// The newest version that this release supports.
    pub const NEWEST: FormatVersion = FormatVersion::V3;

    /// The version that a feature level stands for. Clusters of version 1 have no level.
    pub fn from_level(level: i16) -> FormatVersion {
        FormatVersion(level.max(1).unsigned_abs().into())
    }
}

impl fmt::Display for FormatVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

const LOCK_FILE: &str = ".lock";
const FORMAT_FILE: &str = "format";
/// The entries that hold credentials or client data. Older releases left them world-readable.
const PRIVATE_ENTRIES: [&str; 7] =
    ["metadata.log", "metadata.log.new", "moves", "reassigned", "shards", "strays", "topics"];
/// The permission bits of the group and of others.
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another broker holds the lock.
    #[error("{} is in use by another broker, which holds the lock on {LOCK_FILE}", .0.display())]
    Locked(PathBuf),
    /// The directory was written by a newer release.
    #[error("{} has format version {found}, but this broker supports up to {}: use a newer broker version", path.display(), FormatVersion::NEWEST)]
    NewerFormat { path: PathBuf, found: u32 },
    /// The format file cannot be parsed.
    #[error("{} is not a data directory of this broker: its \"{FORMAT_FILE}\" file is invalid", .0.display())]
    UnknownFormat(PathBuf),
    /// The directory has unrelated files and no format file.
    #[error("{} is not empty and is not a data directory of this broker; use a new subdirectory of it", .0.display())]
    Foreign(PathBuf),
    /// The directory belongs to an Apache Kafka broker.
    #[error("{} contains Apache Kafka data, which this broker cannot open and has not modified: use a new directory", .0.display())]
    KafkaData(PathBuf),
    #[error("cannot open the data directory {}: {source}{}", path.display(), permission_hint(source))]
    Io { path: PathBuf, source: io::Error },
}

/// A locked data directory. The lock is released on drop.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

/// Creates the directory if there is none, locks it, checks its format, and restricts existing data to its
/// owner.
///
/// # Errors
/// See [`DataDirError`].
pub fn open(path: &Path) -> Result<DataDir, DataDirError> {
    let io_error = |source| DataDirError::Io { path: path.to_owned(), source };
    fs::create_dir_all(path).map_err(io_error)?;
    let lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path.join(LOCK_FILE))
        .map_err(io_error)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(DataDirError::Locked(path.to_owned())),
        Err(TryLockError::Error(source)) => return Err(io_error(source)),
    }
    if !has_format(path)? {
        write_format(path, FormatVersion::V1).map_err(io_error)?;
    }
    if let Some((name, text)) = crate::store::recovery::layout::replacement_file(path).map_err(io_error)? {
        tracing::warn!(target: LOGGER, "the file \"{name}\" is missing or invalid; rebuilding it");
        write_file(path, name, &text).map_err(io_error)?;
    }
    for entry in PRIVATE_ENTRIES.map(|name| path.join(name)) {
        // Only the owner can change a mode, and a broker may have access through its group.
        if let Err(error) = restrict_to_owner(&entry) {
            tracing::warn!(target: LOGGER, path = %entry.display(), %error, "cannot remove other users' access; run chmod go= on it");
        }
    }
    Ok(DataDir { path: path.to_owned(), _lock: lock })
}

impl DataDir {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The latest modification time of the journals and checkpoints, if there are any. Must be called before
    /// any shard runs.
    pub fn last_written(&self) -> Option<SystemTime> {
        let entries = |directory: &Path| {
            fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
        };
        let generations = entries(&self.path.join("shards"));
        let shards = generations.flat_map(|generation| entries(&generation).collect::<Vec<_>>());
        let files = shards
            .flat_map(|shard| entries(&shard).chain(entries(&shard.join("journal"))).collect::<Vec<_>>());
        files.filter_map(|file| fs::metadata(file).and_then(|metadata| metadata.modified()).ok()).max()
    }
}

fn restrict_to_owner(path: &Path) -> io::Result<()> {
    let mode = match fs::metadata(path) {
        Ok(metadata) => metadata.permissions().mode(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if mode & GROUP_AND_OTHER_BITS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & !GROUP_AND_OTHER_BITS))
}

/// Raises the format version of a directory that this process has [opened](open), durably. It is never
/// lowered.
///
/// # Errors
/// The format file cannot be read or written.
pub fn raise_format(path: &Path, version: FormatVersion) -> io::Result<()> {
    if parse_format(&fs::read_to_string(path.join(FORMAT_FILE))?) < Some(version) {
        write_format(path, version)?;
        tracing::info!(target: LOGGER, %version, "raised the format version of the data directory");
    }
    Ok(())
}

fn permission_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; give the broker's user write access to it, or choose another directory"
        }
        _ => "",
    }
}

fn parse_format(text: &str) -> Option<FormatVersion> {
    text.strip_prefix("version: ")?.trim_end().parse().ok().map(FormatVersion)
}

/// Runs the checks of [`open`], except for the lock, without writing anything.
pub fn check(path: &Path) -> Result<(), DataDirError> {
    let io_error = |source| DataDirError::Io { path: path.to_owned(), source };
    let absolute = std::path::absolute(path).map_err(io_error)?;
    let nearest = absolute.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(&absolute);
    crate::disk::check_writable(&nearest.join(".")).map_err(io_error)?;
    if path.exists() {
        has_format(path)?;
        crate::store::recovery::layout::replacement_file(path).map_err(io_error)?;
    }
    Ok(())
}

/// Returns whether the directory has a valid format file, or false if one must be written. Fails if the
/// directory is unusable.
fn has_format(path: &Path) -> Result<bool, DataDirError> {
    let io_error = |source| DataDirError::Io { path: path.to_owned(), source };
    let read = fs::read(path.join(FORMAT_FILE)).map(|bytes| parse_format(&String::from_utf8_lossy(&bytes)));
    let is_missing = read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    match read {
        Ok(Some(found)) if found <= FormatVersion::NEWEST => Ok(true),
        Ok(Some(FormatVersion(found))) => Err(DataDirError::NewerFormat { path: path.to_owned(), found }),
        Err(error) if !is_missing => Err(io_error(error)),
        // The metadata log also records the version, and the file is raised to it before any partition is
        // opened.
        _ if path.join("metadata.log").exists()
            || ["shards", "topics"].iter().all(|name| path.join(name).is_dir()) =>
        {
            tracing::warn!(target: LOGGER, "the file \"{FORMAT_FILE}\" is missing or invalid; rebuilding it");
            Ok(false)
        }
        Ok(None) => Err(DataDirError::UnknownFormat(path.to_owned())),
        Err(_) => {
            for entry in fs::read_dir(path).map_err(io_error)? {
                let name = entry.map_err(io_error)?.file_name();
                // `lost+found` exists at the root of a file system, and a crash in `write_format` leaves
                // `format.tmp`.
                let is_harmless = [LOCK_FILE, "lost+found", "format.tmp"].iter().any(|known| name == *known);
                // The container image has these mount points in `/var/lib/kafka` and `/bitnami/kafka`.
                let is_unused = (name == "data" || name == "logs")
                    && fs::read_dir(path.join(&name)).is_ok_and(|mut entries| entries.next().is_none());
                if !is_harmless && !is_unused && !is_operator_file(&name) {
                    // This broker writes its own `meta.properties` only after the format file.
                    let is_kafka_dir = path.join("meta.properties").exists();
                    let foreign = if is_kafka_dir { DataDirError::KafkaData } else { DataDirError::Foreign };
                    return Err(foreign(path.to_owned()));
                }
            }
            Ok(false)
        }
    }
}

/// Returns whether a file may be the configuration, the broker's log output or the ready file, which
/// operators may keep in the data directory.
fn is_operator_file(name: &OsStr) -> bool {
    let extension = Path::new(name).extension().and_then(OsStr::to_str).unwrap_or_default();
    name != "meta.properties" && ["properties", "toml", "json", "log"].contains(&extension)
}

fn write_format(path: &Path, version: FormatVersion) -> io::Result<()> {
    write_file(path, FORMAT_FILE, &format!("version: {version}\n"))
}

/// Replaces the file `name` in the directory `path`, atomically and durably.
///
/// # Errors
/// The file cannot be written.
pub fn write_file(path: &Path, name: &str, text: &str) -> io::Result<()> {
    let temporary = path.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path.join(name))?;
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locked_directory_cannot_be_opened_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let first = open(&path).unwrap();
        assert!(matches!(open(&path), Err(DataDirError::Locked(_))));
        drop(first);
        open(&path).unwrap();
    }

    #[test]
    fn last_written_is_the_newest_journal_or_checkpoint_mtime() {
        let dir = tempfile::tempdir().unwrap();
        let data = open(dir.path()).unwrap();
        assert_eq!(data.last_written(), None);
        let journal = dir.path().join("shards/3/1/journal");
        fs::create_dir_all(&journal).unwrap();
        let at = |seconds| SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
        for (path, seconds) in [(&journal, 5), (&journal.parent().unwrap().to_owned(), 7), (&journal, 6)] {
            File::create(path.join(seconds.to_string())).unwrap().set_modified(at(seconds)).unwrap();
        }
        File::open(&journal).unwrap().set_modified(at(4)).unwrap();
        assert_eq!(data.last_written(), Some(at(7)));
    }

    #[test]
    fn only_empty_mount_points_of_the_image_are_tolerated() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("data")).unwrap();
        check(dir.path()).unwrap();
        fs::write(dir.path().join("data/format"), "").unwrap();
        assert!(matches!(check(dir.path()), Err(DataDirError::Foreign(_))));
    }

    #[test]
    fn the_shards_of_an_interrupted_migration_do_not_change_the_layout() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let layout = "version: 1\ngeneration: 1\nshards: 1\n";
        ["shards/1/0", "shards/1/1/journal"].iter().for_each(|name| fs::create_dir_all(path(name)).unwrap());
        fs::write(path("shards/1/1/journal/1.journal"), [[1; 4096], [0; 4096]].concat()).unwrap();
        fs::write(path("metadata.log"), "").unwrap();
        fs::write(path("layout"), layout).unwrap();
        drop(open(dir.path()).unwrap());
        assert_eq!(fs::read_to_string(path("layout")).unwrap(), layout);
    }

    #[test]
    fn lost_format_and_layout_files_are_rebuilt_unless_the_layout_is_ambiguous() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("metadata.log"), "").unwrap();
        ["shards/3/0", "shards/3/1/journal"].iter().for_each(|name| fs::create_dir_all(path(name)).unwrap());
        fs::write(path("shards/3/1/journal/1.journal"), [1; 8192]).unwrap();
        for damaged in
            ["", "version: 1\ngeneration: 2\nshards: 2\n", "version: 1\ngeneration: 3\nshards: 1\n"]
        {
            drop(open(dir.path()).unwrap());
            assert_eq!(fs::read_to_string(path("layout")).unwrap(), "version: 1\ngeneration: 3\nshards: 2\n");
            assert_eq!(fs::read_to_string(path(FORMAT_FILE)).unwrap(), "version: 1\n");
            fs::write(path("layout"), damaged).unwrap();
            fs::write(path(FORMAT_FILE), b"\xff").unwrap();
        }
        fs::create_dir_all(path("shards/4/0")).unwrap();
        fs::remove_file(path("layout")).unwrap();
        assert!(open(dir.path()).unwrap_err().to_string().contains("several generations"));
    }

    #[test]
    fn a_layout_file_that_names_an_older_generation_than_the_one_in_use_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("metadata.log"), "").unwrap();
        fs::write(path("layout"), "version: 1\ngeneration: 0\nshards: 1\n").unwrap();
        ["shards/0/0", "shards/1/1/journal"].iter().for_each(|name| fs::create_dir_all(path(name)).unwrap());
        fs::write(path("shards/1/1/journal/1.journal"), [0; 8192]).unwrap();
        drop(open(dir.path()).expect("an unfinished change has no commits"));
        fs::write(path("shards/1/1/journal/1.journal"), [1; 8192]).unwrap();
        for error in [check(dir.path()).unwrap_err(), open(dir.path()).unwrap_err()] {
            assert!(error.to_string().contains("move shards/0 out of shards/"), "{error}");
        }
        fs::remove_dir_all(path("shards/0")).unwrap();
        drop(open(dir.path()).unwrap());
        assert_eq!(fs::read_to_string(path("layout")).unwrap(), "version: 1\ngeneration: 1\nshards: 2\n");
    }

    #[test]
    fn a_newer_format_and_foreign_files_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path()).unwrap());
        fs::write(dir.path().join(FORMAT_FILE), "version: 4\n").unwrap();
        assert!(matches!(open(dir.path()), Err(DataDirError::NewerFormat { found: 4, .. })));
        fs::write(dir.path().join(FORMAT_FILE), "what?").unwrap();
        assert!(matches!(open(dir.path()), Err(DataDirError::UnknownFormat(_))));
        fs::remove_file(dir.path().join(FORMAT_FILE)).unwrap();
        fs::write(dir.path().join("server.properties"), "").unwrap();
        drop(open(dir.path()).unwrap());
        fs::remove_file(dir.path().join(FORMAT_FILE)).unwrap();
        fs::write(dir.path().join("thesis.tex"), "").unwrap();
        assert!(matches!(open(dir.path()), Err(DataDirError::Foreign(_))));
        fs::write(dir.path().join("meta.properties"), "version=1\nnode.id=1\n").unwrap();
        assert!(matches!(open(dir.path()), Err(DataDirError::KafkaData(_))));
    }
}
