//! Crash-safe replacement of segments with their cleaned or repaired version.
//!
//! 1. The new segment is written to `<base>.log.cleaned` and synced.
//! 2. It is renamed to `<base>.<end>.swap`, where `base..end` are the offsets that it replaces. Once this
//!    name is durable, the swap is committed, and recovery completes it if necessary.
//! 3. The segments with base offsets in that range are removed durably, with their indexes.
//! 4. The file is renamed to `<base>.log`.
//!
//! The new transaction index is written to `<base>.txnindex.cleaned` before step 2, and renamed between steps
//! 3 and 4.
//!
//! A crash therefore leaves one of three states: all old segments and a `.cleaned` file, which is discarded;
//! a `.swap` file and some old segments, which are removed; or only the new segment. An empty new segment is
//! removed in step 4, unless it is the first of the log, whose name records the log's start, or the result of
//! an uninterrupted repair. Recovery need not distinguish a repair: its missing offsets are checkpointed
//! before step 2, and are then repaired as part of the preceding segment.

use std::{
    path::{Path, PathBuf},
    rc::Rc,
};

use crate::aborted::AbortedTxnEntry;
use crate::disk::{DELETED_FILE_SUFFIX, Disk, DiskFile, OpenMode};
use crate::error::StorageError;
use crate::partition::aborted;
use crate::partition::directory::{remove_segment, write_file};
use crate::partition::index::SegmentIndex;
use crate::partition::log::LogInner;
use crate::partition::repair::rewrite::RepairOutcome;
use crate::partition::segment::{SegmentMeta, file_name, parse_file_name};
use crate::retained::SegmentPosition;
use crate::store::ShardStore;
use crate::types::Offset;

const LOGGER: &str = "storage::partition::cleaner::swap";

const CLEANED_SUFFIX: &str = "log.cleaned";
const SWAP_SUFFIX: &str = "swap";
const CLEANED_TXN_INDEX_SUFFIX: &str = "txnindex.cleaned";

/// A segment produced by compaction or repair.
pub(crate) struct NewSegment {
    /// The complete, synced temporary file.
    pub path: PathBuf,
    /// The effect on the log's damage, if this is a repair.
    pub repair: Option<RepairOutcome>,
    pub segment: SegmentMeta,
    pub index: SegmentIndex,
    pub aborted: Vec<AbortedTxnEntry>,
}

/// Name of a segment that is being written.
pub(crate) fn cleaned_name(base_offset: Offset) -> String {
    file_name(base_offset, CLEANED_SUFFIX)
}

/// The name of a swap file that replaces the offsets `base..end`.
fn swap_name(base: Offset, end: Offset) -> String {
    file_name(base, &format!("{:020}.{SWAP_SUFFIX}", end.0))
}

fn parse_swap_name(name: &str) -> Option<(Offset, Offset)> {
    let (base, rest) = parse_file_name(name)?;
    let (end, suffix) = parse_file_name(rest)?;
    (suffix == SWAP_SUFFIX).then_some((base, end))
}

/// Whether recovery may add this file to the log to complete a swap.
pub(crate) fn is_swap_file(name: &str) -> bool {
    parse_swap_name(name).is_some()
        || parse_file_name(name).is_some_and(|(_, suffix)| suffix == CLEANED_TXN_INDEX_SUFFIX)
}

/// Completes interrupted swaps and removes unfinished files. `names` are the files in the directory. Must run
/// before the segments are loaded. Returns whether the directory must be listed again.
pub(crate) async fn recover<D: Disk>(
    disk: &D,
    directory: &Path,
    names: impl Iterator<Item = &str> + Clone,
) -> Result<bool, StorageError> {
    let mut has_changed = false;
    let has_swap_file = |base| names.clone().filter_map(parse_swap_name).any(|(swapped, _)| swapped == base);
    for name in names.clone() {
        if name.ends_with(DELETED_FILE_SUFFIX) {
            disk.remove_in_background(&directory.join(name)).await?;
        }
        let is_unfinished = parse_file_name(name).is_some_and(|(base, suffix)| match suffix {
            CLEANED_TXN_INDEX_SUFFIX => !has_swap_file(base),
            suffix => suffix == CLEANED_SUFFIX,
        });
        if is_unfinished {
            disk.remove(&directory.join(name)).await?;
            has_changed = true;
        }
    }
    for (base, end) in names.clone().filter_map(parse_swap_name) {
        has_changed = true;
        let segment = |name: &str| {
            let (offset, suffix) = parse_file_name(name)?;
            matches!(suffix, "log" | "index" | "timeindex").then_some(offset)
        };
        let offsets = || names.clone().filter_map(segment);
        let replaced: Vec<Offset> = offsets().filter(|offset| (base..end).contains(offset)).collect();
        let is_first = offsets().all(|offset| offset >= base);
        let file = disk.open(&directory.join(swap_name(base, end)), OpenMode::READ).await?;
        let is_empty = file.len().await? == 0;
        file.close().await?;
        let cleaned_txn_index = file_name(base, CLEANED_TXN_INDEX_SUFFIX);
        let has_txn_index = names.clone().any(|name| name == cleaned_txn_index);
        complete_swap(disk, directory, (base, end), &replaced, has_txn_index, is_empty && !is_first).await?;
        tracing::info!(target: LOGGER, directory = %directory.display(), %base, %end, "completed an interrupted segment swap");
    }
    Ok(has_changed)
}

/// Performs steps 3 and 4 of the swap.
async fn complete_swap<D: Disk>(
    disk: &D,
    directory: &Path,
    (base, end): (Offset, Offset),
    replaced: &[Offset],
    has_txn_index: bool,
    discards_new_segment: bool,
) -> Result<(), StorageError> {
    for offset in replaced {
        assert!(
            *offset == base || (base..end).contains(offset),
            "segment {offset} is not replaced by {base} to {end}"
        );
        remove_segment(disk, directory, *offset).await?;
    }
    disk.sync_dir(directory).await?;
    if has_txn_index {
        let cleaned = directory.join(file_name(base, CLEANED_TXN_INDEX_SUFFIX));
        disk.rename(&cleaned, &directory.join(file_name(base, aborted::SUFFIX))).await?;
        disk.sync_dir(directory).await?;
    }
    let swap = directory.join(swap_name(base, end));
    match discards_new_segment {
        true => disk.remove(&swap).await?,
        false => disk.rename(&swap, &directory.join(file_name(base, "log"))).await?,
    }
    disk.sync_dir(directory).await?;
    Ok(())
}

/// Clears the state set by [`LogInner::prepare_swap`] when dropped, whether or not the segments were
/// replaced.
struct PreparedSwapGuard<'a, D: Disk>(&'a LogInner<D>, &'a [SegmentMeta]);

impl<D: Disk> Drop for PreparedSwapGuard<'_, D> {
    fn drop(&mut self) {
        let mut state = self.0.state.borrow_mut();
        self.1
            .iter()
            .for_each(|old| state.update_segment(old.base_offset, |segment| segment.size_after_swap = None));
    }
}

impl<D: Disk> LogInner<D> {
    /// Replaces the segments `old`, which end at `end`, with `content`. `truncations_and_repairs` is the
    /// log's count from before they were read. Returns false, and replaces nothing, if the segments have
    /// changed since, the log is not online, or the store is closing.
    ///
    /// # Errors
    /// A disk error after the swap is committed is fatal: the log goes offline and the store fails. The next
    /// startup completes the swap.
    pub(crate) async fn replace_segments(
        self: &Rc<Self>,
        store: &ShardStore<D>,
        old: &[SegmentMeta],
        end: Offset,
        truncations_and_repairs: u64,
        content: NewSegment,
    ) -> Result<bool, StorageError> {
        let NewSegment { path, repair, segment, index, aborted } = content;
        let has_txn_index = !aborted.is_empty();
        let new = SegmentMeta {
            has_txn_index: has_txn_index || segment.has_txn_index,
            txn_index_crc: aborted::checksum(&aborted),
            ..segment
        };
        let shared = &self.shared;
        // Copy the old segments' data out of retained files first: if recovery completes the swap, it must
        // not find retained spans of those segments.
        self.drain(SegmentPosition::new(old[0].base_offset, 0)..SegmentPosition::new(end, 0)).await?;
        shared.retained.sync_tombstones().await?;
        let _lock = shared.lock_maintenance().await;
        let Some(first_index) = self.find_closed_segments(old, end, truncations_and_repairs) else {
            return Ok(false);
        };
        let (disk, directory, base) = (&shared.disk, self.directory(), new.base_offset);
        let swap = directory.join(swap_name(base, end));
        let prepared = self.prepare_swap(store, old, &new, end, repair.as_ref()).await;
        // Later checkpoints list whichever files exist at that time.
        let _guard = PreparedSwapGuard(self, old);
        prepared?;
        if has_txn_index {
            let path = directory.join(file_name(base, CLEANED_TXN_INDEX_SUFFIX));
            write_file(disk, &path, &aborted::encode(&aborted)).await?;
        }
        disk.rename(&path, &swap).await?;

        self.state.borrow_mut().begin_swap();
        let replaced: Vec<Offset> = old.iter().map(|s| s.base_offset).collect();
        let discards_new_segment = new.size == 0 && first_index > 0 && repair.is_none();
        let result = async {
            disk.sync_dir(&directory).await?;
            complete_swap(disk, &directory, (base, end), &replaced, has_txn_index, discards_new_segment).await
        };
        let result = result.await;

        for segment in old {
            shared.files.remove(self.segment_key(segment));
        }
        shared.read_ahead.borrow_mut().remove_log(self.index);
        if let Err(error) = result {
            self.take_offline(format!(
                "segment swap failed and will be completed at the next start: {error}"
            ));
            self.state.borrow_mut().abort_swap();
            shared.fail(&error);
            shared.swap_completed.notify_all();
            return Err(error);
        }
        let new = self.state.borrow_mut().complete_swap(
            first_index..first_index + old.len(),
            new,
            !discards_new_segment,
            end,
        );
        if let Some(outcome) = &repair {
            self.state.borrow_mut().complete_repair(outcome, base..end);
        }
        if !discards_new_segment {
            let index = Rc::new(index);
            shared.files.put_index(self.segment_key(&new), index.clone());
            if let Err(error) = self.write_index_files(base, &index).await {
                tracing::warn!(target: LOGGER, %error, "cannot write index; it will be rebuilt on demand");
            }
        }
        shared.swap_completed.notify_all();
        Ok(true)
    }

    /// Writes a checkpoint that lets recovery accept either `old` or `new`, with the corresponding gaps and
    /// damage.
    async fn prepare_swap(
        &self,
        store: &ShardStore<D>,
        old: &[SegmentMeta],
        new: &SegmentMeta,
        end: Offset,
        repair: Option<&RepairOutcome>,
    ) -> Result<(), StorageError> {
        {
            let mut state = self.state.borrow_mut();
            match repair {
                Some(outcome) => state.prepare_repair(outcome, end),
                None => state.allow_gaps_below(end),
            }
            if !state.has_integrity_checkpoints {
                return Ok(());
            }
            for segment in old {
                state.update_segment(segment.base_offset, |segment| {
                    segment.size_after_swap =
                        Some(if segment.base_offset == new.base_offset { new.size } else { 0 });
                    segment.has_txn_index |= new.has_txn_index && repair.is_some();
                });
            }
        }
        self.sync_and_checkpoint(store).await
    }

    /// Returns the index of `old` among the closed segments, if they are unchanged and end at `end`. Sizes
    /// alone do not prove that: after a truncation, new segments may have grown to the same size.
    fn find_closed_segments(
        &self,
        old: &[SegmentMeta],
        end: Offset,
        truncations_and_repairs: u64,
    ) -> Option<usize> {
        let state = self.state.borrow();
        if !state.is_online()
            || self.shared.flags.closing.get()
            || state.truncations_and_repairs != truncations_and_repairs
        {
            return None;
        }
        let first_index = state.segments.iter().position(|s| s.base_offset == old[0].base_offset)?;
        let found = state.segments.get(first_index..first_index + old.len())?;
        let are_same = found
            .iter()
            .zip(old)
            .all(|(a, b)| (a.base_offset, a.revision, a.size) == (b.base_offset, b.revision, b.size));
        let next = state.segments.get(first_index + old.len())?;
        (are_same && next.base_offset == end).then_some(first_index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::SimDisk;
    use futures::executor::block_on;
    use std::path::PathBuf;

    #[test]
    fn swap_file_names_contain_the_replaced_offset_range() {
        let name = swap_name(Offset(12), Offset(345));
        assert_eq!(name, "00000000000000000012.00000000000000000345.swap");
        assert_eq!(parse_swap_name(&name), Some((Offset(12), Offset(345))));
        for other in ["00000000000000000012.log", "00000000000000000012.log.cleaned", "12.345.swap"] {
            assert_eq!(parse_swap_name(other), None, "{other}");
        }
        assert_eq!(cleaned_name(Offset(12)), "00000000000000000012.log.cleaned");
    }

    /// Returns the file names that remain after recovering a directory. The files in `empty` have no data,
    /// and the files in `full` have one block.
    fn files_after_recovery(empty: &[&str], full: &[&str]) -> Vec<String> {
        block_on(async {
            let disk = SimDisk::new(1);
            let directory = PathBuf::from("/d");
            disk.create_dir_all(&directory).await.unwrap();
            for (names, len) in [(empty, 0), (full, 4096)] {
                for name in names {
                    let file = disk.open(&directory.join(name), OpenMode::CREATE).await.unwrap();
                    file.truncate(len).await.unwrap();
                }
            }
            recover(&disk, &directory, empty.iter().chain(full).copied()).await.unwrap();
            let remaining = disk.list(&directory).await.unwrap();
            remaining.into_iter().map(|entry| entry.name).collect()
        })
    }

    #[test]
    fn recovery_removes_unfinished_files_and_completes_committed_swaps() {
        let log = |n: i64| file_name(Offset(n), "log");
        let index = |n: i64| file_name(Offset(n), "index");
        let swap = |a: i64, b: i64| swap_name(Offset(a), Offset(b));
        assert_eq!(
            files_after_recovery(&[], &[&cleaned_name(Offset(0)), &log(0), &index(0)]),
            [index(0), log(0)]
        );
        let files = [log(0), index(0), log(10), log(20), index(20), swap(0, 20)];
        let files: Vec<&str> = files.iter().map(String::as_str).collect();
        assert_eq!(files_after_recovery(&[], &files), [log(0), index(20), log(20)]);
        assert_eq!(files_after_recovery(&[], &[&log(20), &swap(0, 20)]), [log(0), log(20)]);
        assert_eq!(files_after_recovery(&[&swap(10, 20)], &[&log(0), &log(10), &log(20)]), [log(0), log(20)]);
        assert_eq!(files_after_recovery(&[&swap(0, 20)], &[&log(0), &log(10), &log(20)]), [log(0), log(20)]);
    }

    #[test]
    fn the_transaction_index_is_swapped_with_its_segment() {
        let log = |n: i64| file_name(Offset(n), "log");
        let (txn_index, cleaned) =
            (file_name(Offset(0), "txnindex"), file_name(Offset(0), CLEANED_TXN_INDEX_SUFFIX));
        assert_eq!(files_after_recovery(&[], &[&cleaned, &log(0), &txn_index]), [log(0), txn_index.clone()]);
        let files = [log(0), txn_index.clone(), log(10), log(20), cleaned, swap_name(Offset(0), Offset(20))];
        let files: Vec<&str> = files.iter().map(String::as_str).collect();
        assert_eq!(files_after_recovery(&[], &files), [log(0), txn_index.clone(), log(20)]);
        // The index had already been renamed at the time of the crash.
        let files = [txn_index.clone(), log(20), swap_name(Offset(0), Offset(20))];
        let files: Vec<&str> = files.iter().map(String::as_str).collect();
        assert_eq!(files_after_recovery(&[], &files), [log(0), txn_index, log(20)]);
    }
}
