//! Scales the defaults of the journal and the free-space reserve down to a small volume or cache.

use std::path::Path;

use broker_config::ByteSize;
use broker_config::sources::MergedConfig;
use storage::disk::{FileSystemSpace, file_system_space};
use storage::store::reusable_journal_file_bytes;

const LOGGER: &str = "broker::process::volume";

/// The divisor of the volume size that gives the default limit for the journals, and also for the free-space
/// reserve.
const VOLUME_DIVISOR: u64 = 8;
/// The minimum journal file size, which holds a batch of the default `message.max.bytes`.
const JOURNAL_FILE_BYTES_MIN: u64 = 2 << 20;
const JOURNAL_FILES_MIN: u64 = 4;
/// A journal file can be retained only if the cache holds all its batches, and more, without pressure.
const JOURNAL_FILES_PER_CACHE: u64 = 4;
const JOURNAL_FILE_BYTES_MIN_FOR_CACHE: u64 = 8 << 20;

/// The number of shards whose smallest journals fill half of the volume that holds, or will hold, `data_dir`.
pub(super) fn shards_max(data_dir: &Path) -> u64 {
    let space = Path::new(".").join(data_dir).ancestors().find_map(|path| file_system_space(path).ok());
    let total_bytes = space.map(|space| space.total_bytes).filter(|bytes| *bytes > 0);
    total_bytes.map_or(u64::MAX, |bytes| bytes / (2 * JOURNAL_FILES_MIN * JOURNAL_FILE_BYTES_MIN))
}

/// Lowers the settings that are at their defaults, for a volume of `total_bytes` with the journals of
/// `shards` shards.
fn fit(MergedConfig { config, origins }: &mut MergedConfig, total_bytes: u64, shards: usize) {
    let before = (config.low_space_bytes, config.journal_file_bytes, config.journal_files_max);
    let share = total_bytes / VOLUME_DIVISOR;
    let journal_bytes = share / shards as u64;
    if !origins.contains_key("low_space_bytes") {
        config.low_space_bytes = config.low_space_bytes.min(ByteSize(share.next_multiple_of(1 << 20)));
    }
    // The number of files shrinks first, because a batch that exceeds a file is slow to write.
    if !origins.contains_key("journal_file_bytes") {
        let bytes = (journal_bytes / JOURNAL_FILES_MIN).next_multiple_of(JOURNAL_FILE_BYTES_MIN);
        config.journal_file_bytes =
            config.journal_file_bytes.min(ByteSize(bytes.max(JOURNAL_FILE_BYTES_MIN)));
    }
    if !origins.contains_key("journal_files_max") {
        let files = (journal_bytes / config.journal_file_bytes.0).max(JOURNAL_FILES_MIN);
        config.journal_files_max = config.journal_files_max.min(files.try_into().unwrap_or(u32::MAX));
    }
    if before != (config.low_space_bytes, config.journal_file_bytes, config.journal_files_max) {
        broker_log::info!(
            volume_bytes = total_bytes,
            low_space_bytes = %config.low_space_bytes,
            journal_file_bytes = %config.journal_file_bytes,
            journal_files_max = config.journal_files_max,
            "scaled defaults to the size of the volume"
        );
    }
}

/// Lowers the default journal file size for a shard with a cache of `cache_bytes` and `available_bytes` of
/// free disk space.
fn fit_cache(MergedConfig { config, origins }: &mut MergedConfig, cache_bytes: u64, available_bytes: u64) {
    let limit_bytes = (cache_bytes / JOURNAL_FILES_PER_CACHE).max(JOURNAL_FILE_BYTES_MIN_FOR_CACHE);
    // A batch that exceeds a file may need a retry.
    let batch_bytes = config.topic_defaults.get("message.max.bytes").and_then(|bytes| bytes.parse().ok());
    let bytes = u64::next_power_of_two(batch_bytes.map_or(0, |bytes: u32| u64::from(bytes) * 2))
        .max(1 << limit_bytes.ilog2());
    // Files of another size are removed only after their replacements have been created.
    let has_space = available_bytes >= bytes * JOURNAL_FILES_MIN;
    if has_space && bytes < config.journal_file_bytes.0 && !origins.contains_key("journal_file_bytes") {
        config.journal_file_bytes = ByteSize(bytes);
        broker_log::info!(
            cache_bytes,
            journal_file_bytes = %config.journal_file_bytes,
            "scaled the journal files to the size of the cache"
        );
    }
}

/// The largest power-of-two journal file size that leaves the reserve free, but at least the minimum size and
/// the size of reusable files. A changed shard count needs new journals in addition to the old ones.
fn affordable_file_bytes(headroom_bytes: u64, shards: usize, reusable_bytes: Option<u64>) -> u64 {
    let bytes = (headroom_bytes / shards as u64 / JOURNAL_FILES_MIN).max(JOURNAL_FILE_BYTES_MIN);
    // Changing the size of existing files needs space too.
    (1 << bytes.ilog2()).max(reusable_bytes.unwrap_or(0) / JOURNAL_FILE_BYTES_MIN * JOURNAL_FILE_BYTES_MIN)
}

/// Fits the default settings to a shard's cache, and to the data directories with their numbers of shards.
pub(super) fn fit_defaults(settings: &mut MergedConfig, directories: Vec<(&Path, usize)>, cache_bytes: u64) {
    // ramfs and some FUSE file systems report no size.
    let space_of = |path| file_system_space(path).ok().filter(|space| space.total_bytes > 0);
    let volumes: Vec<_> =
        directories.into_iter().filter_map(|(path, shards)| Some((path, space_of(path)?, shards))).collect();
    let available = volumes.iter().map(|(_, space, shards)| space.available_bytes / *shards as u64);
    fit_cache(settings, cache_bytes, available.min().unwrap_or(u64::MAX));
    for (path, space, shards) in volumes {
        fit_directory(settings, path, space, shards);
    }
}

/// Fits the default settings to the size and the free space of a directory's volume.
fn fit_directory(settings: &mut MergedConfig, path: &Path, space: FileSystemSpace, shards: usize) {
    fit(settings, space.total_bytes, shards);
    let headroom_bytes = space.available_bytes.saturating_sub(settings.config.low_space_bytes.0);
    let affordable =
        ByteSize(affordable_file_bytes(headroom_bytes, shards, reusable_journal_file_bytes(path, shards)));
    if affordable < settings.config.journal_file_bytes && !settings.origins.contains_key("journal_file_bytes")
    {
        settings.config.journal_file_bytes = affordable;
        broker_log::warn!(
            path = %path.display(),
            journal_file_bytes = %affordable,
            "the volume is nearly full; journal files stay smaller until a restart with more free space"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reserve and file size in MiB, and the number of files.
    fn fitted(total_mib: u64, shards: usize, explicit: &[&str]) -> (u64, u64, u32) {
        let origins = explicit.iter().map(|name| (name.to_string(), String::new())).collect();
        let mut merged = MergedConfig { origins, ..MergedConfig::default() };
        fit(&mut merged, total_mib << 20, shards);
        let config = merged.config;
        (config.low_space_bytes.0 >> 20, config.journal_file_bytes.0 >> 20, config.journal_files_max)
    }

    #[test]
    fn new_journals_leave_the_reserve_free_and_existing_ones_keep_their_size() {
        let mib = |headroom_mib: u64, reusable| affordable_file_bytes(headroom_mib << 20, 24, reusable) >> 20;
        assert_eq!([mib(0, None), mib(1000, None), mib(8000, None)], [2, 8, 64]);
        assert_eq!([mib(0, Some(64 << 20)), mib(176, Some(2 << 20)), mib(8000, Some(2 << 20))], [64, 2, 64]);
    }

    #[test]
    fn a_journal_file_fits_in_a_quarter_of_the_cache() {
        let mib = |cache_mib: u64| {
            let mut merged = MergedConfig::default();
            fit_cache(&mut merged, cache_mib << 20, u64::MAX);
            merged.config.journal_file_bytes.0 >> 20
        };
        assert_eq!([8, 84, 155, 256, 4096].map(mib), [8, 16, 32, 64, 64]);
    }

    #[test]
    fn a_small_cache_does_not_shrink_the_files_on_a_full_disk_or_below_the_largest_batch() {
        let mut merged = MergedConfig::default();
        fit_cache(&mut merged, 16 << 20, 1 << 20);
        assert_eq!(merged.config.journal_file_bytes, ByteSize(64 << 20));
        merged.config.topic_defaults.insert("message.max.bytes".into(), "10000000".into());
        fit_cache(&mut merged, 16 << 20, u64::MAX);
        assert_eq!(merged.config.journal_file_bytes, ByteSize(32 << 20));
    }

    #[test]
    fn defaults_shrink_with_the_volume_and_explicit_values_are_kept() {
        assert_eq!(fitted(1 << 20, 8, &[]), (1024, 64, 16));
        assert_eq!(fitted(8192, 2, &[]), (1024, 64, 8));
        assert_eq!(fitted(1024, 2, &[]), (128, 16, 4));
        assert_eq!(fitted(256, 1, &[]), (32, 8, 4));
        assert_eq!(fitted(256, 16, &[]), (32, 2, 4));
        assert_eq!(
            fitted(256, 1, &["low_space_bytes", "journal_file_bytes", "journal_files_max"]),
            (1024, 64, 16)
        );
    }
}
