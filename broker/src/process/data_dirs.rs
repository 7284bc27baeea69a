//! Opens and locks the data directories at startup, and decides which of them are offline. See
//! [`broker_config::directories`].

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use broker_config::Config;
use broker_config::directories::{
    DirectoryList, DirectoryMarker, DirectoryState, LIST_FILE, ListedDirectory, normalize,
};
use broker_config::identity::{self, Identity};
use broker_engine::node::{DataDirs, Error, ExtraDir};
use storage::data_dir::{self, DataDir, DataDirError};
use uuid::Uuid;

use super::disk_watch;

const LOGGER: &str = "broker::process::data_dirs";

/// The locks on the online directories, released on drop.
pub(super) struct Locks(Vec<DataDir>);

impl Locks {
    /// Returns the latest modification time of the journals and checkpoints in these directories.
    pub(crate) fn last_written(&self) -> Option<SystemTime> {
        self.0.iter().filter_map(DataDir::last_written).max()
    }
}

/// Rejects directories that are listed twice, or one inside another.
pub(super) fn check(config: &Config) -> Result<(), Error> {
    let resolve = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| normalize(path));
    let paths: Vec<PathBuf> = config.data_dirs().map(resolve).collect();
    for (index, path) in paths.iter().enumerate() {
        if let Some(other) =
            paths[..index].iter().find(|other| path.starts_with(other) || other.starts_with(path))
        {
            let (path, other) = (path.display(), other.display());
            return Err(Error::Other(format!("the data directories {other} and {path} overlap")));
        }
    }
    Ok(())
}

/// Opens all directories that can be used, and sets up new ones.
pub(super) fn open(config: &Config) -> Result<(Locks, DataDirs), Error> {
    let primary = &config.data_dir;
    let extras: Vec<PathBuf> = config.extra_data_dirs.0.iter().map(|path| normalize(path)).collect();
    let mut dirs = DataDirs::new(primary.clone(), config.cordoned_paths());
    if DirectoryMarker::exists_in(primary) {
        return Err(unusable_dir_error(
            primary,
            "is one of a node's extra_data_dirs; data_dir, or the first entry of log.dirs, must be the directory with metadata.log",
        ));
    }
    // Check before writing anything, because the primary directory may be an empty mount point.
    if read_list(primary)?.is_none()
        && let Some(marked) = extras.iter().find(|path| DirectoryMarker::exists_in(path))
    {
        let problem = format!(
            "does not list {}, which has data; mount the right disk, or empty all data directories to start as a new node",
            marked.display()
        );
        return Err(unusable_dir_error(primary, &problem));
    }
    let mut locks = vec![data_dir::open(primary).map_err(|error| Error::Other(error.to_string()))?];
    let mut list = match read_list(primary)? {
        Some(list) => list,
        None if extras.is_empty() => return Ok((Locks(locks), dirs)),
        None => {
            // The list's `node` UUID must be durable before a marker refers to it.
            let list = DirectoryList { node: Uuid::new_v4(), directories: Vec::new() };
            list.write(primary).map_err(dir_error(primary))?;
            list
        }
    };
    let found = read_markers(&mut list, &extras, disk_watch::timeout(config))?;
    for (path, marker) in extras.iter().zip(found) {
        let marker = match marker {
            Some(marker) => marker,
            None if list.by_path(path).is_some() => continue,
            None => set_up(&mut list, path)?,
        };
        let listed = list.by_id(marker.id).expect("it was found or set up");
        // Rewriting the marker tests whether the disk accepts writes.
        let opened = data_dir::open(path).and_then(|lock| match marker.write(path) {
            Err(source) if source.kind() != io::ErrorKind::StorageFull => {
                Err(DataDirError::Io { path: path.clone(), source })
            }
            _ => Ok(lock),
        });
        match opened {
            Ok(lock) => locks.push(lock),
            Err(DataDirError::Io { source, .. }) => {
                listed.problem = source.to_string();
                continue;
            }
            Err(error) => return Err(Error::Other(error.to_string())),
        }
        if !(listed.generation..=listed.generation_max).contains(&marker.generation) {
            let is_newer = marker.generation > listed.generation_max;
            let (restored, other) = if is_newer { (primary, path) } else { (path, primary) };
            broker_log::warn!(
                path = %restored.display(),
                newer = %other.display(),
                "a data directory was restored from a backup, and is older than another one"
            );
            dirs.is_primary_outdated |= is_newer;
            clear_registration(primary).map_err(dir_error(primary))?;
        }
        listed.problem.clear();
        dirs.add_online(marker.id, ExtraDir { path: path.clone(), was_opened: marker.generation > 0 });
    }
    for listed in list.directories.iter().filter(|listed| listed.state != DirectoryState::Replaced) {
        if dirs.ids.position(listed.id).is_none() {
            broker_log::error!(
                path = %listed.path.display(),
                problem = listed.problem,
                "a data directory is offline, and so are its replicas; see 'brokerctl disk list'"
            );
            dirs.add_offline(listed.id, listed.path.clone());
        }
    }
    tolerate_full_disk(primary, list.write(primary))?;
    Ok((Locks(locks), dirs))
}

/// Reads the marker of each usable directory in `paths`. Updates `list` with the current paths, and with the
/// reasons why directories are offline.
fn read_markers(
    list: &mut DirectoryList,
    paths: &[PathBuf],
    timeout: Duration,
) -> Result<Vec<Option<DirectoryMarker>>, Error> {
    for listed in list.directories.iter_mut().filter(|listed| listed.state == DirectoryState::Active) {
        let is_configured = paths.contains(&listed.path);
        listed.problem =
            if is_configured { "it is empty or not mounted" } else { "it is not configured" }.to_owned();
    }
    // Reading a failed directory could hang.
    let failed: Vec<&PathBuf> = paths
        .iter()
        .filter(|path| list.by_path(path).is_some_and(|listed| listed.state == DirectoryState::Failed))
        .collect();
    let hanging =
        disk_watch::find_hung(paths.iter().filter(|path| !failed.contains(path)).cloned().collect(), timeout)
            .map_err(|error| Error::system("cannot start threads", error))?;
    let mut found: Vec<Option<DirectoryMarker>> = Vec::new();
    for path in paths {
        let read = if failed.contains(&path) {
            Ok(None)
        } else if hanging.contains(path) {
            Err(io::Error::other(disk_watch::hang_reason(path, timeout)))
        } else {
            DirectoryMarker::read(path)
        };
        let marker = match (read, list.by_path(path)) {
            (Err(error), Some(listed)) => {
                listed.problem = error.to_string();
                None
            }
            (read, _) => read.map_err(dir_error(path))?,
        };
        let Some(marker) = marker else {
            found.push(None);
            continue;
        };
        if marker.node != list.node {
            return Err(unusable_dir_error(path, "belongs to another node"));
        }
        if found.iter().flatten().any(|other| other.id == marker.id) {
            return Err(unusable_dir_error(path, "is a copy of another data directory"));
        }
        let listed = entry(list, marker.id, path);
        listed.path.clone_from(path);
        found.push(match listed.state {
            DirectoryState::Active => Some(marker),
            DirectoryState::Failed => None,
            DirectoryState::Replaced => {
                return Err(unusable_dir_error(
                    path,
                    "was replaced, so its data is outdated; empty it, or remove it from the configuration",
                ));
            }
        });
    }
    Ok(found)
}

/// Returns a directory's list entry, and adds it if it is missing after a crash or a restore.
fn entry<'l>(list: &'l mut DirectoryList, id: Uuid, path: &Path) -> &'l mut ListedDirectory {
    if list.by_id(id).is_none() {
        let (path, state) = (path.to_owned(), DirectoryState::Active);
        list.directories.push(ListedDirectory {
            id,
            path,
            state,
            problem: String::new(),
            generation: 0,
            generation_max: 0,
        });
    }
    list.by_id(id).expect("added above")
}

fn set_up(list: &mut DirectoryList, path: &Path) -> Result<DirectoryMarker, Error> {
    let _lock = match ["metadata.log", "shards", "topics"].iter().any(|name| path.join(name).exists()) {
        true => {
            return Err(unusable_dir_error(
                path,
                "has data that does not belong to this node; an added directory must be empty",
            ));
        }
        false => data_dir::open(path).map_err(|error| Error::Other(error.to_string()))?,
    };
    let marker = DirectoryMarker { node: list.node, id: Uuid::new_v4(), generation: 0 };
    marker.write(path).map_err(dir_error(path))?;
    entry(list, marker.id, path);
    broker_log::info!(path = %path.display(), "added a data directory");
    Ok(marker)
}

/// Makes the controller treat the whole node as restored from a backup, and trust none of the node's
/// replicas.
fn clear_registration(primary: &Path) -> io::Result<()> {
    let Some(stored) = identity::read(primary)? else { return Ok(()) };
    identity::write(primary, &Identity { registration_token: 0, pending_registration_token: 0, ..stored })
}

/// Advances the generations, so that an older backup of a single directory can be detected. All shards must
/// have opened their logs without appending yet, or have closed them.
pub(super) fn advance_generations(dirs: &DataDirs) -> Result<(), Error> {
    dirs.paths().for_each(super::sequence::advance);
    let primary = dirs.path(0);
    let Some(mut list) = read_list(primary)? else { return Ok(()) };
    let (node, mut markers) = (list.node, Vec::new());
    for position in 1..dirs.ids.count() {
        let (id, path) = (dirs.ids.id_at(position), dirs.path(position));
        let stored =
            DirectoryMarker::read(path).map_err(dir_error(path))?.map_or(0, |marker| marker.generation);
        let listed = entry(&mut list, id, path);
        listed.generation_max = listed.generation_max.max(stored).saturating_add(1);
        markers.push((path, DirectoryMarker { node, id, generation: listed.generation_max }));
    }
    if !tolerate_full_disk(primary, list.write(primary))? {
        return Ok(());
    }
    for (path, marker) in markers {
        if tolerate_full_disk(path, marker.write(path))? {
            entry(&mut list, marker.id, path).generation = marker.generation;
        }
    }
    tolerate_full_disk(primary, list.write(primary)).map(drop)
}

/// Whether a write to `directory` has succeeded. A full disk is not an error.
fn tolerate_full_disk(directory: &Path, outcome: io::Result<()>) -> Result<bool, Error> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(false),
        outcome => outcome.map(|()| true).map_err(dir_error(directory)),
    }
}

/// Marks the directory at `position` as failed, so that it stays offline from the next start on. The primary
/// directory is never marked, because the broker cannot start without it.
pub(super) fn record_failure(dirs: &DataDirs, position: usize, reason: &str) {
    let (primary, path) = (dirs.path(0), dirs.path(position));
    let record = || {
        let Some(mut list) = DirectoryList::read(primary)? else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let listed = entry(&mut list, dirs.ids.id_at(position), path);
        (listed.state, listed.problem) = (DirectoryState::Failed, reason.to_owned());
        list.write(primary)
    };
    match (position > 0).then(record) {
        None => {}
        Some(Ok(())) => {
            broker_log::error!(path = %path.display(), "a data directory has failed; the next start leaves it offline")
        }
        Some(Err(error)) => {
            broker_log::error!(path = %path.display(), %error, "cannot record the failure of a data directory")
        }
    }
}

fn read_list(primary: &Path) -> Result<Option<DirectoryList>, Error> {
    match DirectoryList::read(primary) {
        // The directory itself is unusable, which is reported when it is opened.
        Err(_) if !primary.join(LIST_FILE).exists() => Ok(None),
        read => read.map_err(|error| unusable_dir_error(primary, &format!("cannot be opened: {error}"))),
    }
}

fn unusable_dir_error(path: &Path, problem: &str) -> Error {
    Error::Other(format!("the data directory {} {problem}", path.display()))
}

fn dir_error(path: &Path) -> impl Fn(io::Error) -> Error {
    |source| Error::DataDir { path: path.to_owned(), source }
}
