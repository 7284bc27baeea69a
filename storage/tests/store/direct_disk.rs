//! Tests of `DirectDisk` in a temporary directory, on a glommio executor.

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use glommio::{LocalExecutorBuilder, io::DmaFile};
use protocol::records::CRC_START;
use std::{
    cell::Cell,
    future::Future,
    io,
    path::PathBuf,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use storage::{
    LeaderEpoch, Offset, PartitionId, TopicIdPartition,
    disk::{
        BLOCK, DirectDisk, Disk, DiskFile, DiskObserver, FileAccess, FileRing, FsOperation, IoBuf, OpenMode,
        zero_fill,
    },
    journal::{CommitSeq, Durability, EntryHeader, EntryKind, Journal, JournalConfig, JournalEvent},
    record_log::RecordLog,
};
use uuid::Uuid;

/// Runs `work` through glommio, and on I/O threads with direct and with buffered files.
fn on_disk<F: Future<Output = ()> + 'static>(work: impl FnOnce(DirectDisk, PathBuf) -> F + Clone + 'static) {
    on_glommio(work.clone());
    for access in [FileAccess::Direct, FileAccess::Buffered] {
        let work = work.clone();
        on_glommio(move |_, dir| async move {
            work(DirectDisk::on_threads(&dir, 16 << 20, access).await.expect("a disk"), dir).await;
        });
    }
}

/// Runs `work` on its own executor, with a temporary directory.
fn on_glommio<F: Future<Output = ()> + 'static>(work: impl FnOnce(DirectDisk, PathBuf) -> F + 'static) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_owned();
    LocalExecutorBuilder::default().make().expect("io_uring is allowed").run(async move {
        let disk = DirectDisk::new(&path, 16 << 20).await.expect("a disk");
        work(disk, path).await;
    });
}

fn header(offset: i64) -> EntryHeader {
    EntryHeader {
        kind: EntryKind::Batch,
        partition: TopicIdPartition::new(Uuid::from_u128(7), PartitionId(1)),
        base_offset: Offset(offset),
        last_offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
    }
}

/// Counts in-progress and completed operations.
#[derive(Debug, Default)]
struct Counter {
    in_progress: Cell<usize>,
    completed: Cell<usize>,
}

impl DiskObserver for Counter {
    fn on_start(&self) {
        self.in_progress.set(self.in_progress.get() + 1);
    }

    fn on_finish(&self) {
        self.in_progress.set(self.in_progress.get() - 1);
        self.completed.set(self.completed.get() + 1);
    }
}

#[test]
fn an_observer_is_notified_of_the_start_and_end_of_every_operation() {
    on_glommio(|disk, dir| async move {
        let counter = Rc::new(Counter::default());
        let disk = disk.with_observer(counter.clone());
        let file = disk.open(&dir.join("file"), OpenMode::CREATE_NEW).await.expect("created");
        let buffer = disk.alloc(BLOCK).freeze();
        let mut write = Box::pin(file.write_at(0, &buffer, BLOCK));
        assert!(futures::poll!(&mut write).is_pending());
        assert_eq!((counter.in_progress.get(), counter.completed.get()), (1, 1), "opened, and writing");
        write.await.expect("written");
        file.sync_data().await.expect("synced");
        file.read_at(0, BLOCK).await.expect("read");
        file.truncate(0).await.expect("truncated");
        assert!(disk.open(&dir.join("none"), OpenMode::READ).await.is_err());
        file.close().await.expect("closed");
        disk.list(&dir).await.expect("listed");
        disk.sync_dir(&dir).await.expect("synced");
        assert_eq!((counter.in_progress.get(), counter.completed.get()), (0, 9));
    });
}

#[test]
fn a_file_reports_its_modification_time_and_whether_it_is_hard_linked() {
    on_disk(|disk, dir| async move {
        let names = ["linked", "single"].map(|name| dir.join(name));
        let mut shared = Vec::new();
        for path in &names {
            let file = disk.open(path, OpenMode::CREATE_NEW).await.expect("created");
            if path == &names[0] {
                std::fs::hard_link(path, dir.join("second")).expect("linked");
            }
            shared.push(file.is_hard_linked().await.expect("stat"));
            file.truncate(5).await.expect("truncated");
        }
        assert_eq!(shared, [true, false]);
        disk.set_modified(&names[1], 1_700_000_000_123).await.expect("set");
        let found = disk.scan_dirs(vec![dir], "none").await.expect("scanned");
        let files: Vec<_> =
            found[0].files.iter().map(|f| (f.name.as_str(), f.bytes, f.is_hard_linked)).collect();
        assert_eq!(files, [("linked", 5, true), ("second", 5, true), ("single", 5, false)]);
        assert_eq!(found[0].files[2].modified_ms, 1_700_000_000_123);
        assert!(found[0].files[0].modified_ms > 1_700_000_000_123);
    });
}

#[test]
fn a_rename_onto_a_link_to_the_same_file_removes_the_old_name() {
    on_disk(|disk, dir| async move {
        let [from, to] = ["from", "to"].map(|name| dir.join(name));
        std::fs::write(&from, "content").expect("written");
        disk.hard_link(&from, &to).await.expect("linked");
        disk.rename(&from, &to).await.expect("renamed");
        assert!(!from.exists());
        assert_eq!(std::fs::read(&to).expect("read"), b"content");
    });
}

#[test]
fn written_bytes_are_read_back_at_any_position_and_length() {
    on_disk(|disk, dir| async move {
        let file = disk.open(&dir.join("file"), OpenMode::CREATE_NEW).await.expect("created");
        let mut buffer = disk.alloc(3 * BLOCK);
        for (i, byte) in buffer.iter_mut().enumerate() {
            *byte = (i % 251) as u8;
        }
        let buffer = buffer.freeze();
        file.write_at(BLOCK as u64, &buffer, 2 * BLOCK).await.expect("written");
        file.sync_data().await.expect("synced");
        assert_eq!(file.len().await.expect("stat"), 3 * BLOCK as u64);
        for (pos, len) in [
            (0, 10),
            (4090, 20),
            (4096, 8192),
            (5000, 1),
            (5001, 4096),
            (12_000, 5000),
            (12_288, 1),
            (99_999, 9),
        ] {
            let read = file.read_at(pos as u64, len).await.expect("read");
            let expected: Vec<u8> = (pos..(pos + len).min(3 * BLOCK))
                .map(|at| if at < BLOCK { 0 } else { ((at - BLOCK) % 251) as u8 })
                .collect();
            assert_eq!(read, expected, "{len} bytes at {pos}");
        }
        let error = disk.open(&dir.join("file"), OpenMode::CREATE_NEW).await.expect_err("exists");
        assert_eq!(error.kind(), std::io::ErrorKind::AlreadyExists);
        assert!(disk.open(&dir.join("none"), OpenMode::READ).await.expect_err("none").is_not_found());
    });
}

#[test]
fn open_files_survive_a_rename_and_listings_reflect_changes() {
    on_disk(|disk, dir| async move {
        let sub = dir.join("a/b/c");
        disk.create_dir_all(&sub).await.expect("created");
        disk.create_dir_all(&sub).await.expect("it may exist");
        let file = disk.open(&sub.join("old"), OpenMode::CREATE).await.expect("created");
        zero_fill(&disk, &file, 0, 8 * BLOCK as u64).await.expect("written");
        disk.rename(&sub.join("old"), &sub.join("new")).await.expect("renamed");
        disk.sync_dir(&sub).await.expect("synced");
        file.truncate(5000).await.expect("truncated");
        assert_eq!(file.len().await.expect("stat"), 5000);
        let names: Vec<_> =
            disk.list(&sub).await.expect("list").into_iter().map(|entry| entry.name).collect();
        assert_eq!(names, ["new"]);
        assert!(disk.list(&dir).await.expect("list").iter().any(|entry| entry.name == "a" && entry.is_dir));
        disk.remove_dir(&sub).await.expect_err("not empty");
        disk.remove(&sub.join("new")).await.expect("removed");
        disk.remove_dir(&sub).await.expect("removed");
        assert!(disk.free_space(&dir).await.expect("statvfs") > 0);
        let remaining: Vec<_> =
            disk.list(&dir).await.expect("list").into_iter().map(|entry| entry.name).collect();
        assert_eq!(remaining, ["a"], "the probe file is gone");
    });
}

#[test]
fn batched_directory_operations_run_in_order_and_stop_at_an_error() {
    on_disk(|disk, dir| async move {
        let (sub, file) = (dir.join("sub"), dir.join("sub/file"));
        let steps = vec![
            FsOperation::CreateDir(sub.clone()),
            FsOperation::CreateDir(sub.clone()),
            FsOperation::WriteFile(dir.join("sub/beside"), b"longer than that".to_vec()),
            FsOperation::WriteFile(dir.join("sub/beside"), b"content".to_vec()),
            FsOperation::Rename { from: dir.join("sub/beside"), to: file.clone() },
        ];
        disk.execute_batch(steps).await.expect("done");
        if disk.can_sync_all(&dir).await.expect("probed") {
            disk.sync_all(&dir).await.expect("synced");
        }
        let opened = disk.open(&file, OpenMode::READ).await.expect("the file exists");
        assert_eq!(opened.read_at(0, 100).await.expect("read"), "content");
        let without_parent = vec![
            FsOperation::CreateDir(dir.join("not/there")),
            FsOperation::WriteFile(dir.join("not reached"), Vec::new()),
        ];
        assert!(disk.execute_batch(without_parent).await.expect_err("no parent").is_not_found());
        assert!(!dir.join("not reached").exists());
    });
}

#[test]
fn dropping_a_write_future_does_not_corrupt_later_buffers() {
    on_disk(|disk, dir| async move {
        let file = disk.open(&dir.join("file"), OpenMode::CREATE).await.expect("created");
        for round in 0..50u8 {
            let mut buffer = disk.alloc(64 << 10);
            buffer.fill(round);
            let buffer = buffer.freeze();
            let mut write = Box::pin(file.write_at(0, &buffer, 64 << 10));
            let _ = futures::poll!(&mut write);
            drop(write);
            drop(buffer);
        }
        let mut buffer = disk.alloc(64 << 10);
        buffer.fill(0xee);
        assert!(buffer.iter().all(|byte| *byte == 0xee));
        file.sync_data().await.expect("synced");
    });
}

/// A payload with a valid CRC at the position of a batch's checksum, which the journal relies on.
fn batch(i: usize) -> Vec<u8> {
    let mut batch = vec![i as u8; 1000 * (i + 1)];
    let checksum = crc32c::crc32c(&batch[CRC_START..]);
    batch[CRC_START - 4..CRC_START].copy_from_slice(&checksum.to_be_bytes());
    batch
}

#[test]
fn commit_slices_can_be_used_and_dropped_on_other_threads() {
    on_disk(|disk, dir| async move {
        let config = JournalConfig { file_bytes: 4 << 20, ..JournalConfig::new(Uuid::from_u128(9), 0) };
        let (journal, mut scan) =
            Journal::open(disk.clone(), &dir.join("journal"), config.clone()).await.expect("opens");
        assert!(scan.next().await.expect("reads").is_none());
        let (sender, receiver) = std::sync::mpsc::channel();
        journal.set_observer(move |event| {
            if let JournalEvent::Done(commit) = event {
                sender.send(commit.buffer.slice(..commit.bytes)).expect("the receiver is alive");
            }
        });
        let thread = std::thread::spawn(move || receiver.iter().map(|slice| slice.len()).sum::<usize>());
        let running = journal.clone();
        let run = glommio::spawn_local(async move { running.run().await });
        for i in 0..40 {
            let durability = if i % 4 == 3 { Durability::Write } else { Durability::Sync };
            let payload = batch(i as usize);
            let appended = journal
                .add_entry(&header(i), durability, &[&payload], |_| {})
                .expect("the journal has space");
            journal.durable(appended.commit).await.expect("durable");
        }
        journal.shutdown().await.expect("synced");
        run.await.expect("no disk error");
        drop(journal);
        assert!(thread.join().expect("no panic") >= (1..=40).map(|i| 1000 * i).sum());

        let (journal, mut scan) = Journal::open(disk, &dir.join("journal"), config).await.expect("opens");
        let mut entries = Vec::new();
        while let Some(commit) = scan.next().await.expect("reads") {
            entries.extend(commit.entries);
        }
        assert!(scan.damage().is_empty());
        assert_eq!(entries.len(), 40);
        for (i, entry) in entries.iter().enumerate() {
            assert_eq!(entry.header, header(i as i64));
            assert_eq!(entry.payload, batch(i));
        }
        assert_eq!(journal.durable_end(), CommitSeq(40));
    });
}

#[test]
fn a_record_log_survives_restarts_and_rewrites() {
    on_disk(|disk, dir| async move {
        let path = dir.join("records.log");
        for round in 0..3usize {
            let (mut log, records) = RecordLog::open(disk.clone(), &path).await.expect("opens");
            assert_eq!(records.len(), round * 21);
            for i in 0..20 {
                log.append(&[vec![i as u8; i * 100]]).await.expect("appends");
            }
            let (_, records) = RecordLog::open(disk.clone(), &path).await.expect("opens");
            let mut records: Vec<_> = records.into_iter().collect();
            records.push("one more".into());
            log.rewrite(&records).await.expect("rewrites");
        }
    });
}

#[test]
fn the_probe_runs_concurrently_on_many_executors() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_owned();
    let threads: Vec<_> = (0..4)
        .map(|_| {
            let path = path.clone();
            std::thread::spawn(move || {
                LocalExecutorBuilder::default().make().expect("io_uring is allowed").run(async move {
                    DirectDisk::new(&path, 1 << 20).await.expect("a disk");
                });
            })
        })
        .collect();
    for thread in threads {
        thread.join().expect("probes");
    }
    assert_eq!(std::fs::read_dir(dir.path()).expect("list").count(), 0);
}

#[test]
fn read_buffers_can_be_dropped_on_any_thread_and_outlive_the_disk() {
    let (sender, receiver) = std::sync::mpsc::channel::<bytes::Bytes>();
    let other_thread = std::thread::spawn(move || receiver.iter().map(|slice| slice.len()).sum::<usize>());
    let kept = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
    let kept_handle = kept.clone();
    on_disk(|disk, dir| async move {
        let file = disk.open(&dir.join("file"), OpenMode::CREATE).await.expect("created");
        let mut buffer = disk.alloc(1 << 20);
        for (i, byte) in buffer.iter_mut().enumerate() {
            *byte = (i / 1000) as u8;
        }
        file.write_at(0, &buffer.freeze(), 1 << 20).await.expect("written");
        for round in 0..50 {
            let read = file.read_at(round * 100, 500_000).await.expect("read");
            assert!(
                read.iter().enumerate().all(|(i, byte)| *byte == ((i + round as usize * 100) / 1000) as u8)
            );
            sender.send(read.slice(..1000)).expect("the receiver is alive");
            if round == 49 {
                kept_handle.borrow_mut().push(read);
            }
        }
    });
    assert_eq!(other_thread.join().expect("no panic"), 50_000 * kept.borrow().len());
    assert_eq!(kept.borrow().len(), 3, "one for each backend");
    for read in kept.borrow().iter() {
        assert!(read.iter().enumerate().all(|(i, byte)| *byte == ((i + 4900) / 1000) as u8));
    }
}

#[test]
fn a_file_that_is_renamed_while_it_is_being_opened_is_either_opened_or_not_found() {
    on_disk(|disk, dir| async move {
        let (path, other) = (dir.join("segment"), dir.join("segment.deleted"));
        std::fs::write(&path, b"content").expect("written");
        let is_done = Arc::new(AtomicBool::new(false));
        let (from, should_stop) = (path.clone(), is_done.clone());
        let renaming = std::thread::spawn(move || {
            while !should_stop.load(Ordering::Relaxed) {
                std::fs::rename(&from, &other)
                    .and_then(|()| std::fs::rename(&other, &from))
                    .expect("renamed");
            }
        });
        let (mut opened, mut missed) = (0, 0);
        while opened < 200 || missed < 200 {
            match disk.open(&path, OpenMode::READ).await {
                Ok(file) => {
                    assert_eq!(file.read_at(0, BLOCK).await.expect("read"), &b"content"[..]);
                    opened += 1;
                }
                Err(error) => {
                    assert!(error.is_not_found(), "{error}");
                    missed += 1;
                }
            }
        }
        is_done.store(true, Ordering::Relaxed);
        renaming.join().expect("no panic");
    });
}

#[test]
fn an_abandoned_open_leaks_no_descriptor() {
    on_disk(|disk, dir| async move {
        let counter = Rc::new(Counter::default());
        let (disk, path) = (disk.with_observer(counter.clone()), dir.join("segment"));
        std::fs::write(&path, b"content").expect("written");
        for _ in 0..20 {
            let mut opening = Box::pin(disk.open(&path, OpenMode::READ));
            // An I/O thread may have finished already.
            drop(futures::poll!(&mut opening));
            // Submits the open.
            disk.list(&dir).await.expect("listed");
        }
        let path = path.canonicalize().expect("it exists");
        let is_open = || {
            let descriptors = std::fs::read_dir("/proc/self/fd").expect("listed").flatten();
            descriptors.filter_map(|entry| std::fs::read_link(entry.path()).ok()).any(|target| target == path)
        };
        let mut attempts = 0..10_000;
        while counter.in_progress.get() > 0 || is_open() {
            assert!(attempts.next().is_some(), "the file stays open");
            disk.list(&dir).await.expect("listed");
        }
    });
}

/// A file system with space for one block.
#[derive(Debug)]
struct AlmostFull;

impl FileRing for AlmostFull {
    fn read(&self, _: Rc<DmaFile>, _: u64, _: IoBuf) -> LocalBoxFuture<'_, io::Result<IoBuf>> {
        unreachable!("the test only writes")
    }

    fn write(&self, _: Rc<DmaFile>, _: u64, bytes: Bytes) -> LocalBoxFuture<'_, io::Result<usize>> {
        Box::pin(async move { Ok(bytes.len().min(BLOCK)) })
    }

    fn sync_data(&self, _: Rc<DmaFile>) -> LocalBoxFuture<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

#[test]
fn a_short_write_means_that_the_disk_is_full() {
    on_glommio(|disk, dir| async move {
        let disk = disk.with_ring(Rc::new(AlmostFull));
        let file = disk.open(&dir.join("segment"), OpenMode::CREATE_NEW).await.expect("created");
        let error = file.write_at(0, &disk.alloc(2 * BLOCK).freeze(), 2 * BLOCK).await.expect_err("short");
        assert!(error.is_out_of_space(), "{error}");
    });
}
