//! Tests of a running journal: group commit, backpressure, recycling and waiters.

use super::harness::*;
use crate::{
    JournalError,
    disk::sim::{SimDisk, SimOp, Survival},
    journal::{CommitSeq, Durability, Journal, JournalConfig, Scan},
};
use futures::{FutureExt, executor::LocalPool, future::join_all};
use std::{cell::RefCell, rc::Rc};

fn model() -> SharedModel {
    Rc::new(RefCell::new(Default::default()))
}

#[test]
fn a_commit_of_one_small_entry_takes_one_block_and_has_a_packed_copy() {
    let (disk, model) = (SimDisk::new(1), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let big = append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, &[7; 12_000])
            .expect("journal has space");
        journal.durable(big.commit).await.expect("a healthy disk");
        let small = append(&journal, &shared, batch_header(partition(0), 1), Durability::Sync, &[8; 200])
            .expect("journal has space");
        journal.durable(small.commit).await.expect("a healthy disk");
        let commit = shared.borrow().last_commit.clone().expect("a commit");
        assert_eq!((commit.seq, commit.bytes), (small.commit, 4096));
        let payload = shared.borrow().appended[1].payload.clone();
        assert_eq!(commit.buffer.slice(small.location.range()), payload);
        assert_eq!(commit.packed.as_ref().unwrap().slice(small.location.range().start..), payload);
    })
    .expect("invariants hold");
}

#[test]
fn appends_that_arrive_during_a_write_share_the_next_commit() {
    let (disk, model) = (SimDisk::new(2), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let append_one = |i| {
            append(&journal, &shared, batch_header(partition(0), i), Durability::Sync, &[1; 100])
                .expect("journal has space")
        };
        let first = append_one(0).commit;
        while shared.borrow().last_commit.is_none() {
            yield_now().await;
        }
        let second = append_one(1).commit;
        assert_eq!(second, first.next(), "the first commit is already in flight");
        for i in 2..20 {
            assert_eq!(append_one(i).commit, second);
        }
        journal.durable(second).await.expect("a healthy disk");
        assert_eq!(shared.borrow().done, [first, second]);
    })
    .expect("invariants hold");
}

#[test]
fn an_entry_above_the_commit_size_gets_its_own_commit_and_one_above_the_file_size_is_rejected() {
    let (disk, model) = (SimDisk::new(3), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let append_one =
            |len| append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, &vec![1; len]);
        let commits: Vec<_> = [100, 40_000, 100]
            .into_iter()
            .map(|len| append_one(len).expect("journal has space").commit)
            .collect();
        assert_eq!(commits, [CommitSeq(1), CommitSeq(2), CommitSeq(3)]);
        assert!(matches!(append_one(64 << 10), Err(JournalError::TooLarge { .. })));
        journal.durable(CommitSeq(3)).await.expect("a healthy disk");
    })
    .expect("invariants hold");
    assert_eq!(verify(&disk, &model).expect("invariants hold").len(), 3);
}

#[test]
fn a_full_ring_rejects_appends_until_a_file_is_released() {
    let (disk, model) = (SimDisk::new(4), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let append_one =
            || append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, &[1; 10_000]);
        let mut appended = 0;
        loop {
            match append_one() {
                Ok(entry) => journal.durable(entry.commit).await.expect("a healthy disk"),
                Err(JournalError::Full)
                    if journal.pressure().free_files == 0 && journal.pressure().used_files == 4 =>
                {
                    break;
                }
                Err(JournalError::Full) => yield_now().await,
                Err(error) => panic!("{error}"),
            }
            appended += 1;
            assert!(appended < 1000, "the ring never fills up");
        }
        let pressure = journal.pressure();
        assert_eq!((pressure.utilization(), pressure.oldest_unreleased), (1.0, CommitSeq(1)));
        let oldest = pressure.oldest_file_last_commit.expect("a full file");
        release(&journal, &shared, oldest);
        while journal.pressure().used_files == 4 || append_one().is_err() {
            yield_now().await;
        }
        journal.durable(journal.last_appended()).await.expect("a healthy disk");
    })
    .expect("invariants hold");
    assert_eq!(journal_files(&disk).len(), 4);
    verify(&disk, &model).expect("invariants hold");
}

#[test]
fn a_ring_that_is_released_in_time_recycles_its_files_without_growing() {
    let (disk, model) = (SimDisk::new(5), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        for i in 0..200 {
            let header = batch_header(partition(i as u64 % 4), i);
            let appended =
                append_or_release(&journal, &shared, header, Durability::Sync, &[i as u8; 5000]).await;
            let commit = appended.expect("journal has space").commit;
            journal.durable(commit).await.expect("a healthy disk");
            release(&journal, &shared, CommitSeq(commit.0.saturating_sub(2)));
            for _ in 0..40 {
                yield_now().await;
            }
        }
    })
    .expect("invariants hold");
    let files = journal_files(&disk);
    assert_eq!(files.len(), 2, "{files:?}");
    assert!(files.iter().all(|file| *file > dir().join("00000000000000000020.journal")), "{files:?}");
    let remaining = verify(&disk, &model).expect("invariants hold");
    assert!(remaining.len() < 20);
}

#[test]
fn a_new_file_is_zero_filled_only_until_the_ring_needs_it() {
    const FILE_BYTES: u64 = 8 << 20;
    let writes_for_third_file = |filled_bytes: u64| {
        let (disk, model, writes) = (SimDisk::new(5), model(), Rc::new(std::cell::Cell::new(0)));
        let config = JournalConfig { file_bytes: FILE_BYTES, ..config() };
        let (shared, observed_disk, counter) = (model.clone(), disk.clone(), writes.clone());
        with_journal(&disk, config, &model, move |journal, _| async move {
            let commit = async |offset, bytes| {
                let (header, payload) = (batch_header(partition(0), offset), vec![1; bytes as usize]);
                let appended =
                    append(&journal, &shared, header, Durability::Sync, &payload).expect("journal has space");
                journal.durable(appended.commit).await.expect("a healthy disk");
            };
            commit(0, FILE_BYTES / 8 * 7).await;
            observed_disk.set_latency(move |operation| {
                counter.update(|writes| writes + u64::from(operation == SimOp::Write));
                async {}.boxed_local()
            });
            commit(1, filled_bytes).await;
            while journal.pressure().ready_bytes < FILE_BYTES {
                yield_now().await;
            }
        })
        .expect("invariants hold");
        writes.get()
    };
    assert!(writes_for_third_file(FILE_BYTES / 16 * 9) > 30, "zero-filling takes one write per 256 KiB");
    assert_eq!(writes_for_third_file(FILE_BYTES / 4 * 3), 2, "the commit and the new file's header");
}

#[test]
fn a_ring_does_not_grow_with_the_number_of_crashes() {
    let (mut disk, model) = (SimDisk::new(13), model());
    for crash in 0..20 {
        let shared = model.clone();
        with_journal(&disk, config(), &model, move |journal, _| async move {
            // Recovery does the same once all data is in segments.
            release(&journal, &shared, journal.durable_end());
            for i in 0..3 {
                let entry = batch_header(partition(0), 3 * crash + i);
                let appended = append_or_release(&journal, &shared, entry, Durability::Sync, &[1; 100]).await;
                journal.durable(appended.expect("journal has space").commit).await.expect("a healthy disk");
            }
        })
        .expect("invariants hold");
        disk = disk.crash(Survival::Nothing, 1);
        let files = journal_files(&disk);
        assert_eq!(files.len(), 2, "after crash {crash}: {files:?}");
    }
}

#[test]
fn thousands_of_waiters_are_woken_even_if_some_were_dropped() {
    let (disk, model) = (SimDisk::new(6), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let commit = append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, b"one")
            .expect("journal has space")
            .commit;
        let mut waiters: Vec<_> = (0..40_000).map(|_| journal.durable(commit)).collect();
        for waiter in waiters.iter_mut().step_by(2) {
            assert!(waiter.now_or_never().is_none());
        }
        waiters.truncate(20_000);
        assert!(join_all(waiters).await.iter().all(Result::is_ok));
        journal.durable(CommitSeq::NONE).await.expect("CommitSeq::NONE is always durable");
    })
    .expect("invariants hold");
}

#[test]
fn a_failure_is_reported_to_waiters_and_later_appends_are_rejected() {
    let (disk, model) = (SimDisk::new(7), model());
    let (shared, failing) = (model.clone(), disk.clone());
    with_journal(&disk, config(), &model, |journal, _| async move {
        let append_one =
            || append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, b"one");
        let first = append_one().expect("journal has space").commit;
        journal.durable(first).await.expect("a healthy disk");
        failing.fail_after(SimOp::Write, 0);
        let second = append_one().expect("journal has space").commit;
        let waiters = join_all((0..100).map(|_| journal.durable(second))).await;
        assert!(waiters.iter().all(|outcome| matches!(outcome, Err(JournalError::Failed(_)))));
        assert!(matches!(append_one(), Err(JournalError::Failed(_))));
        assert!(shared.borrow().failed.is_some());
        journal.durable(first).await.expect("a confirmed commit stays confirmed");
    })
    .expect("invariants hold");
}

#[test]
fn written_commits_are_confirmed_before_a_sync_and_lost_without_one() {
    let (disk, model) = (SimDisk::new(8), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let append_one = |durability| {
            append(&journal, &shared, batch_header(partition(0), 0), durability, b"one")
                .expect("journal has space")
                .commit
        };
        journal.durable(append_one(Durability::Write)).await.expect("a healthy disk");
        assert_eq!((journal.durable_end(), journal.synced_end()), (CommitSeq(1), CommitSeq(0)));
        journal.sync_now().await.expect("a healthy disk");
        assert_eq!(journal.synced_end(), CommitSeq(1));
        journal.durable(append_one(Durability::Write)).await.expect("a healthy disk");
        journal.durable(append_one(Durability::Sync)).await.expect("a healthy disk");
        assert_eq!(journal.synced_end(), CommitSeq(3), "a synced commit also syncs its predecessors");
        journal.durable(append_one(Durability::Write)).await.expect("a healthy disk");
    })
    .expect("invariants hold");
    let after = disk.crash(Survival::Nothing, 1);
    assert_eq!(verify(&after, &model).expect("invariants hold").len(), 3);
}

#[test]
fn a_clean_shutdown_after_everything_was_released_leaves_nothing_to_read() {
    let (disk, model) = (SimDisk::new(9), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let commit = append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, b"one")
            .expect("journal has space")
            .commit;
        journal.durable(commit).await.expect("a healthy disk");
        release(&journal, &shared, commit);
        journal.shutdown().await.expect("a healthy disk");
        let rejected = append(&journal, &shared, batch_header(partition(0), 1), Durability::Sync, b"two");
        assert!(matches!(rejected, Err(JournalError::Closed)));
    })
    .expect("invariants hold");
    assert_eq!(verify(&disk, &model).expect("invariants hold"), []);
}

#[test]
fn a_ring_without_space_to_grow_resumes_appends_after_a_release() {
    let (disk, model) = (SimDisk::new(10), model());
    let (shared, full_disk) = (model.clone(), disk.clone());
    with_journal(&disk, config(), &model, |journal, _| async move {
        full_disk.fill_up();
        let append_one =
            || append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, &[1; 10_000]);
        let mut rejections = 0;
        while rejections < 100 {
            match append_one() {
                Ok(entry) => journal.durable(entry.commit).await.expect("a healthy disk"),
                Err(error) => {
                    assert!(matches!(error, JournalError::Full), "{error}");
                    rejections += 1;
                    yield_now().await;
                }
            }
        }
        assert_eq!(journal.pressure().used_files, 2);
        release(&journal, &shared, journal.durable_end());
        while append_one().is_err() {
            yield_now().await;
        }
        journal.durable(journal.last_appended()).await.expect("a healthy disk");
    })
    .expect("invariants hold");
}

#[test]
fn a_journal_can_be_read_without_being_opened_for_writing() {
    let (disk, model) = (SimDisk::new(12), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let commit = append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, b"one")
            .expect("journal has space")
            .commit;
        journal.durable(commit).await.expect("a healthy disk");
    })
    .expect("invariants hold");
    let before = disk.operations();
    LocalPool::new().run_until(async {
        let mut scan = Scan::open(disk.clone(), dir()).await.expect("opens");
        assert_eq!(read_all(&mut scan).await.expect("reads").len(), 1);
        assert_eq!(scan.journal_id(), Some(config().new_journal_id));
    });
    assert_eq!(disk.operations(), before);
}

#[test]
fn a_held_commit_is_written_once_all_holds_are_released_and_later_appends_queue_behind_it() {
    let (disk, model) = (SimDisk::new(2), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let append_one = |i| {
            append(&journal, &shared, batch_header(partition(0), i), Durability::Sync, &[1; 100])
                .expect("journal has space")
        };
        let first = append_one(0).commit;
        journal.hold(first);
        journal.hold(first);
        for _ in 0..100 {
            yield_now().await;
        }
        assert_eq!(shared.borrow().last_commit.as_ref().map(|commit| commit.seq), None);
        let second = append_one(1).commit;
        assert_eq!(second, first.next(), "the held commit is sealed");
        journal.release_hold(first);
        for _ in 0..100 {
            yield_now().await;
        }
        assert_eq!(shared.borrow().last_commit.as_ref().map(|commit| commit.seq), None);
        journal.release_hold(first);
        journal.durable(second).await.expect("a healthy disk");
        assert_eq!(shared.borrow().done, [first, second]);
    })
    .expect("invariants hold");
}

#[test]
fn an_out_of_space_error_while_syncing_a_recycled_file_is_fatal() {
    let (disk, model) = (SimDisk::new(13), model());
    let (shared, failing) = (model.clone(), disk.clone());
    with_journal(&disk, config(), &model, |journal, _| async move {
        let append_one =
            || append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, &[1; 10_000]);
        while journal.pressure().used_files < 3 {
            match append_one() {
                Ok(entry) => journal.durable(entry.commit).await.expect("a healthy disk"),
                Err(_) => yield_now().await,
            }
        }
        settle().await;
        // Commits use O_DSYNC, so the next explicit sync is for a recycled file.
        failing.fill_up_after(SimOp::Sync, 0);
        release(&journal, &shared, journal.durable_end());
        settle().await;
        assert!(shared.borrow().failed.is_some());
        assert!(matches!(append_one(), Err(JournalError::Failed(_))));
    })
    .expect("invariants hold");
}

/// Appends until an entry is rejected, then waits for the journal to become idle. Returns the number of
/// entries added.
async fn fill(journal: &Journal<SimDisk>, model: &SharedModel) -> usize {
    let mut count = 0;
    while let Ok(entry) =
        append(journal, model, batch_header(partition(0), 1), Durability::Sync, &[1; 10_000])
    {
        journal.durable(entry.commit).await.expect("a healthy disk");
        count += 1;
    }
    settle().await;
    count
}

async fn settle() {
    for _ in 0..2000 {
        yield_now().await;
    }
}

fn file_count(journal: &Journal<SimDisk>) -> usize {
    let pressure = journal.pressure();
    pressure.used_files + pressure.free_files
}

#[test]
fn files_that_cannot_be_replaced_stay_in_the_ring_until_space_is_freed() {
    let (disk, model) = (SimDisk::new(10), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        fill(&journal, &shared).await;
    })
    .expect("invariants hold");
    let (shared, full_disk) = (model.clone(), disk.clone());
    // Files of another size cannot be reused.
    let larger = JournalConfig { file_bytes: 128 << 10, max_files: 8, ..config() };
    with_journal(&disk, larger, &model, |journal, _| async move {
        full_disk.fill_up();
        settle().await;
        let before = file_count(&journal);
        release(&journal, &shared, journal.durable_end());
        fill(&journal, &shared).await;
        release(&journal, &shared, journal.durable_end());
        settle().await;
        assert_eq!(file_count(&journal), before);
        let operations = full_disk.operations();
        journal.retry_maintenance();
        settle().await;
        assert!((1..20).contains(&(full_disk.operations() - operations)), "exactly one retry");
        full_disk.clear_disk_full();
        journal.retry_maintenance();
        settle().await;
        assert!(fill(&journal, &shared).await > 0);
        let sizes =
            journal_files(&full_disk).into_iter().filter_map(|path| Some(full_disk.content(&path)?.len()));
        assert!(
            sizes.eq(std::iter::repeat_n(128 << 10, file_count(&journal))),
            "all old files were replaced"
        );
    })
    .expect("invariants hold");
    verify(&disk, &model).expect("invariants hold");
}

#[test]
fn recycling_is_retried_after_the_header_write_runs_out_of_space() {
    for is_crash in [false, true] {
        let (disk, model) = (SimDisk::new(11), model());
        let (shared, full_disk) = (model.clone(), disk.clone());
        with_journal(&disk, config(), &model, move |journal, _| async move {
            fill(&journal, &shared).await;
            let before = (file_count(&journal), journal_files(&full_disk));
            full_disk.fill_up_for_writes("journal");
            release(&journal, &shared, journal.durable_end());
            settle().await;
            assert_eq!(file_count(&journal), before.0);
            assert_ne!(journal_files(&full_disk), before.1, "the files have new names and old headers");
            if is_crash {
                return;
            }
            full_disk.clear_disk_full();
            journal.retry_maintenance();
            settle().await;
            assert!(fill(&journal, &shared).await > 0);
            assert!(file_count(&journal) >= before.0);
        })
        .expect("invariants hold");
        let disk = disk.crash(Survival::AnySubset, 7);
        disk.clear_disk_full();
        verify(&disk, &model).expect("invariants hold");
        let shared = model.clone();
        with_journal(&disk, config(), &model, |journal, _| async move {
            release(&journal, &shared, journal.durable_end());
            settle().await;
            assert!(fill(&journal, &shared).await > 0);
        })
        .expect("invariants hold");
        verify(&disk, &model).expect("invariants hold");
    }
}

#[test]
fn a_journal_opens_on_a_full_disk_with_its_existing_files() {
    let (disk, model) = (SimDisk::new(14), model());
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let entry = append(&journal, &shared, batch_header(partition(0), 1), Durability::Sync, b"one");
        journal.durable(entry.expect("journal has space").commit).await.expect("a healthy disk");
    })
    .expect("invariants hold");
    disk.fill_up();
    let (shared, full_disk) = (model.clone(), disk.clone());
    let larger_ring = JournalConfig { initial_files: 3, ..config() };
    with_journal(&disk, larger_ring, &model, |journal, _| async move {
        assert!(fill(&journal, &shared).await > 0);
        assert_eq!(file_count(&journal), 2);
        full_disk.clear_disk_full();
        journal.retry_maintenance();
        settle().await;
        assert!(file_count(&journal) > 2 && fill(&journal, &shared).await > 0);
    })
    .expect("invariants hold");
}

fn with_oversized_files() -> JournalConfig {
    JournalConfig { oversized_file_bytes: 1 << 20, ..config() }
}

#[test]
fn entries_in_oversized_files_are_recovered() {
    for seed in crate::sweep::seeds(0..60) {
        let (disk, model) = (SimDisk::new(seed), model());
        let shared = model.clone();
        let load = Workload {
            seed,
            rounds: 1 + seed % 6,
            max_payload_bytes: 150_000,
            unsynced_tenths: 2,
            shuts_down: false,
        };
        with_journal(&disk, with_oversized_files(), &model, move |journal, _| async move {
            run_workload(journal.clone(), shared, load).await.expect("a healthy disk");
            assert!(file_count(&journal) <= config().max_files);
        })
        .expect("invariants hold");
        verify(&disk, &model).expect("invariants hold");
    }
}

#[test]
fn an_oversized_entry_does_not_block_other_entries() {
    let (disk, model) = (SimDisk::new(12), model());
    let (shared, full_disk) = (model.clone(), disk.clone());
    with_journal(&disk, with_oversized_files(), &model, |journal, _| async move {
        let append_one =
            |len| append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, &vec![1; len]);
        full_disk.fill_up();
        assert!(matches!(append_one(500_000), Err(JournalError::Full)));
        settle().await;
        assert!(append_one(40_000).is_ok() && append_one(40_000).is_ok(), "both files are still ready");
        full_disk.clear_disk_full();
        let added = append_or_release(
            &journal,
            &shared,
            batch_header(partition(0), 0),
            Durability::Sync,
            &vec![1; 500_000],
        )
        .await;
        journal.durable(added.expect("journal has space").commit).await.expect("a healthy disk");
        assert!(journal.pressure().used_bytes < journal.pressure().capacity_bytes);
        assert!(matches!(append_one(1 << 20), Err(JournalError::TooLarge { .. })));
    })
    .expect("invariants hold");
    verify(&disk, &model).expect("invariants hold");
}
