//! Detects a `shards/` directory that was restored without the rest of its data directory. Recovery would
//! mistake newer records for the remains of a crash, and copy retained batches over segments that have been
//! compacted.
//!
//! A counter is stored in both the data directory and `shards/`, and advanced in `shards/` first. Neither a
//! crash nor an atomic snapshot can therefore leave `shards/` with the lower value. A missing or corrupt
//! counter file is ignored and rewritten.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use std::{fs, io, thread};

use broker_engine::node::Error;
use storage::data_dir::write_file;

const LOGGER: &str = "broker::process::data_dirs";

const FILE_NAME: &str = "sequence";
/// The interval between counter updates. A snapshot of `shards/` taken within this time before a crash may go
/// undetected.
const INTERVAL: Duration = Duration::from_secs(10);

/// Fails if `shards/` is older than the rest of `directory`.
pub(super) fn check(directory: &Path) -> Result<(), Error> {
    current(directory).map(drop).ok_or_else(|| {
        Error::Other(format!(
            "shards/ is older than the rest of the data directory {}. Put the current shards/ back, or restore the \
             whole backup to an empty directory. If neither is possible, move shards/ out of the data directory; see \
             docs/repair.md",
            directory.display()
        ))
    })
}

/// Advances the counter, so that all earlier copies of `shards/` can be detected.
pub(super) fn advance(directory: &Path) {
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock();
    let Some(text) = current(directory).map(|sequence| encode(sequence.saturating_add(1))) else { return };
    let write = |parent: &Path| write_file(parent, FILE_NAME, &text);
    // A full or failed disk is reported elsewhere.
    if let Err(error) = write(&directory.join("shards")).and_then(|()| write(directory)) {
        broker_log::debug!(path = %directory.display(), %error, "cannot advance the sequence number");
    }
}

/// Calls [`advance`] periodically until the process ends.
pub(super) fn keep_advancing(directories: Vec<PathBuf>) -> io::Result<()> {
    let work = move || {
        loop {
            thread::sleep(INTERVAL);
            directories.iter().for_each(|directory| advance(directory));
        }
    };
    thread::Builder::new().name("sequence".to_owned()).spawn(work).map(drop)
}

/// Returns the counter, or `None` if the value in `shards/` is lower than the data directory's.
fn current(directory: &Path) -> Option<u64> {
    // Read in the reverse order of the writes, because `--check` may run concurrently with a broker.
    let outer = read(directory).unwrap_or(0);
    let inner = read(&directory.join("shards")).unwrap_or(outer);
    (inner >= outer).then_some(inner)
}

fn read(parent: &Path) -> Option<u64> {
    let text = fs::read_to_string(parent.join(FILE_NAME)).ok()?;
    text.lines().next()?.parse().ok().filter(|sequence| encode(*sequence) == text)
}

/// Encodes the counter twice, so that corruption can be detected.
fn encode(sequence: u64) -> String {
    format!("{sequence}\n{sequence}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_lower_number_in_shards_is_rejected_and_it_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let parents = [dir.path().to_owned(), dir.path().join("shards")];
        fs::create_dir(&parents[1]).unwrap();
        for (texts, is_accepted, advanced) in [
            (["5\n5\n", "5\n5\n"], true, [6, 6]),
            (["5\n5\n", "6\n6\n"], true, [7, 7]),
            (["7\n5\n", "5\n5\n"], true, [6, 6]),
            (["15\n15\n", "1"], true, [16, 16]),
            (["5\n5\n", "4\n4\n"], false, [5, 4]),
        ] {
            parents.iter().zip(texts).for_each(|(parent, text)| write_file(parent, FILE_NAME, text).unwrap());
            assert_eq!(check(dir.path()).is_ok(), is_accepted, "{texts:?}");
            advance(dir.path());
            assert_eq!(parents.each_ref().map(|parent| read(parent).unwrap()), advanced, "{texts:?}");
        }
    }
}
