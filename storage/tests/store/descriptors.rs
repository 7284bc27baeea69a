//! Tests file descriptor exhaustion.

use glommio::LocalExecutorBuilder;
use std::fs::File;
use std::process::Command;
use std::sync::Mutex;
use storage::disk::{DirectDisk, Disk, DiskFile, OpenMode};
use tracing::{Event, Metadata, Subscriber, span};

/// Just enough for an executor and this test.
const OPEN_FILES: libc::rlim_t = 128;

/// Runs the current test again, alone in a child process. Returns false in that child.
fn passed_in_child_process() -> bool {
    const IS_CHILD: &str = "TEST_CHILD_PROCESS";
    if std::env::var_os(IS_CHILD).is_some() {
        return false;
    }
    let output = Command::new(std::env::current_exe().expect("the test executable"))
        .args(["--exact", std::thread::current().name().expect("named after the test")])
        .env(IS_CHILD, "1")
        .output()
        .expect("the child starts");
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
    true
}

fn lower_open_file_limit() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a valid rlimit that the kernel fills.
    assert_eq!(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) }, 0);
    limit.rlim_cur = OPEN_FILES;
    // SAFETY: the pointer is to a valid rlimit that the kernel reads.
    assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) }, 0);
}

#[test]
fn a_blocked_open_completes_when_descriptors_become_available() {
    // In this process, the other tests would run out of descriptors too.
    if passed_in_child_process() {
        return;
    }
    let temp_dir = tempfile::tempdir().expect("a directory");
    let dir = temp_dir.path().to_owned();
    lower_open_file_limit();
    LocalExecutorBuilder::default().make().expect("io_uring is allowed").run(async move {
        let disk = DirectDisk::new(&dir, 1 << 20).await.expect("a disk");
        let names = [dir.join("a"), dir.join("b")];
        let file = disk.open(&names[0], OpenMode::CREATE).await.expect("created");
        file.close().await.expect("closed");

        let held_files: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
        assert!(!held_files.is_empty());
        let path = dir.join("new");
        let mut opening = Box::pin(disk.open(&path, OpenMode::CREATE_NEW));
        // Operations that need no descriptor still proceed.
        for round in 0..20 {
            let opened = futures::poll!(&mut opening);
            assert!(opened.is_pending(), "{opened:?}");
            disk.rename(&names[round % 2], &names[(round + 1) % 2]).await.expect("renamed");
        }
        let mut syncing = Box::pin(disk.sync_dir(&dir));
        assert!(futures::poll!(&mut syncing).is_pending());
        drop(held_files);
        syncing.await.expect("synced");
        opening.await.expect("opened");
    });
}

/// Closes its files when the lack of descriptors is logged, which proves that an open has failed.
struct CloseOnExhaustion(Mutex<Vec<File>>);

impl Subscriber for CloseOnExhaustion {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "storage::disk::descriptors"
    }
    fn event(&self, _: &Event<'_>) {
        self.0.lock().expect("not poisoned").clear();
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn setting_the_modification_time_waits_for_a_descriptor() {
    if passed_in_child_process() {
        return;
    }
    let temp_dir = tempfile::tempdir().expect("a directory");
    let (dir, path) = (temp_dir.path().to_owned(), temp_dir.path().join("a"));
    std::fs::write(&path, b"").expect("created");
    lower_open_file_limit();
    LocalExecutorBuilder::default().make().expect("io_uring is allowed").run(async move {
        let disk = DirectDisk::new(&dir, 1 << 20).await.expect("a disk");
        let held_files: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
        let subscriber = CloseOnExhaustion(Mutex::new(held_files));
        tracing::subscriber::set_global_default(subscriber).expect("the only subscriber");
        disk.set_modified(&path, 1_000).await.expect("set");
    });
}
