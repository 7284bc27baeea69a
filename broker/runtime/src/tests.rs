//! Tests of the workarounds for hazards in glommio and the shard's ring. Whether a hazard occurs depends on
//! timing and the file system, so only the workarounds are asserted. Some tests print whether the hazard
//! occurred (`--nocapture`).

use std::cell::Cell;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
use storage::disk::{BLOCK, Disk, DiskFile, FileAccess, OpenMode};
use tokio::sync::mpsc;

use crate::reactor::event_loop::with_glommio;
use crate::watchdog::{ProgressSignal, ShardWatchdog};
use crate::{EventLoopKind, ExecutorOptions, TcpStream, Timer, spawn_executor, timeout, yield_now};

/// The timeout that turns a hang into a failure. No passing test reaches it.
const DEADLINE: Duration = Duration::from_secs(60);

/// Polls `condition` for up to `limit`, and returns whether it became true.
fn wait_until(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline {
        if condition() {
            return true;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    condition()
}

#[test]
fn the_watchdog_wakes_a_shard_that_parks_with_ready_tasks() {
    // Hazard: with a short preemption timer glommio parks although a task is ready, often within
    // milliseconds.
    let signal: Arc<ProgressSignal> = Arc::default();
    let stop = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let options = ExecutorOptions { preempt_timer: Duration::from_micros(50), ..Default::default() };
    let executor = spawn_executor(options, {
        let (signal, stop) = (signal.clone(), stop.clone());
        move || async move {
            crate::spawn(signal.clone().run());
            let _work = signal.begin_work();
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                signal.record_progress();
                with_glommio(Timer::after(Duration::from_micros(20))).await;
            }
        }
    });
    let executor = executor.expect("an executor");
    let mut last = (signal.progress(), Instant::now());
    let is_stalled = wait_until(Duration::from_secs(4), || {
        if signal.progress() != last.0 {
            last = (signal.progress(), Instant::now());
        }
        last.0 > 0 && last.1.elapsed() > Duration::from_millis(300)
    });
    println!("without the watchdog: stalled = {is_stalled} after {} iterations", signal.progress());
    // With the watchdog, the shard makes progress whether or not it has stalled.
    let _watchdog = ShardWatchdog::start(vec![signal.clone()]).expect("a thread");
    let target = signal.progress() + 1000;
    assert!(wait_until(DEADLINE, || signal.progress() >= target));
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    executor.join().expect("a clean exit");
    println!("with it: {} wakes, {} of them rescues", signal.watchdog_wakes(), signal.watchdog_rescues());
}

#[test]
fn the_watchdog_wakes_a_shard_that_parks_during_disk_operations() {
    // Hazard: glommio parks with a completion pending, which would stall a recovery forever.
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_owned();
    let signal: Arc<ProgressSignal> = Arc::default();
    let _watchdog = ShardWatchdog::start(vec![signal.clone()]).expect("a thread");
    let options = ExecutorOptions { preempt_timer: Duration::from_micros(50), ..Default::default() };
    let executor = spawn_executor(options, {
        let signal = signal.clone();
        move || async move {
            crate::spawn(signal.clone().run());
            let disk = crate::disk::open(&path, 1 << 20, FileAccess::Direct, &signal).await.expect("a disk");
            let file = disk.open(&path.join("file"), OpenMode::CREATE_NEW).await.expect("created");
            let block = disk.alloc(BLOCK).freeze();
            for index in 0..200 {
                file.write_at(index * BLOCK as u64, &block, BLOCK).await.expect("written");
                file.preallocate((index + 2) * BLOCK as u64).await.expect("extended");
            }
            file.close().await.expect("closed");
        }
    });
    executor.expect("an executor").join().expect("a clean exit");
    println!("{} wakes, {} of them rescues", signal.watchdog_wakes(), signal.watchdog_rescues());
    assert_eq!(signal.in_flight(), 0, "nothing is in progress any more");
    // 400 writes and extensions, plus the open and the close. The probe's operations are not counted.
    assert_eq!(signal.progress(), 402);
}

#[test]
fn an_idle_executor_is_woken_by_a_ping_but_not_by_the_watchdog() {
    let signal: Arc<ProgressSignal> = Arc::default();
    let watchdog = ShardWatchdog::start(vec![signal.clone()]).expect("a thread");
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let executor = spawn_executor(ExecutorOptions::default(), {
        let signal = signal.clone();
        move || async move {
            crate::spawn(signal.run());
            let _ = stopped.await;
        }
    });
    assert!(wait_until(DEADLINE, || signal.pongs() == 1));
    // A ping can be lost like any wakeup, so it is retried.
    let responded = wait_until(DEADLINE, || {
        signal.ping();
        signal.pongs() >= 2
    });
    assert!(responded);
    assert_eq!(signal.watchdog_wakes(), 0);
    let _work = signal.begin_work();
    drop(stop);
    executor.expect("an executor").join().expect("a clean exit");
    drop(watchdog);
}

/// Whether glommio considers the file pollable, which it exposes only in its debug output.
async fn is_polled(path: &std::path::Path) -> bool {
    let file = glommio::io::OpenOptions::new().read(true).write(true).create(true).dma_open(path).await;
    let file = file.expect("direct I/O on the target directory's file system");
    let text = format!("{file:?}");
    assert!(text.contains("ollable"), "glommio no longer reports pollability: {text}");
    file.close().await.expect("closed");
    !text.contains("NonPollable")
}

#[test]
fn the_probe_disables_polled_io() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a directory on a disk");
    let (unprobed, probed) = (dir.path().join("unprobed"), dir.path().join("probed"));
    let hazard = spawn_executor(ExecutorOptions::default(), move || async move {
        with_glommio(is_polled(&unprobed)).await
    });
    println!("without the probe: polled = {}", hazard.expect("an executor").join().expect("a clean exit"));
    let probe_dir = dir.path().to_owned();
    let workaround = spawn_executor(ExecutorOptions::default(), move || async move {
        crate::probe::disable_polled_io(&probe_dir, 0).await.expect("probed");
        with_glommio(is_polled(&probed)).await
    });
    assert!(!workaround.expect("an executor").join().expect("a clean exit"));
}

/// Runs a test on epoll, and on io_uring without and with `defer_taskrun`; returns the last outcome.
fn on_executor<F: Future<Output: Send> + 'static>(
    test: impl FnOnce() -> F + Clone + Send + 'static,
) -> F::Output {
    let loops =
        [(EventLoopKind::Epoll, false), (EventLoopKind::IoUring, false), (EventLoopKind::IoUring, true)];
    let [.., outcome] = loops.map(|(event_loop, defer_taskrun)| {
        let (options, test) =
            (ExecutorOptions { event_loop, defer_taskrun, ..Default::default() }, test.clone());
        let executor = spawn_executor(options, || timeout(DEADLINE, test()));
        executor.expect("an executor").join().expect("a clean exit").expect("no hang")
    });
    outcome
}

/// Returns a stream on this executor and its peer.
fn connection() -> (TcpStream, UnixStream) {
    let (local, peer) = UnixStream::pair().expect("a pair of sockets");
    local.set_nonblocking(true).expect("set");
    peer.set_read_timeout(Some(DEADLINE)).expect("set");
    (TcpStream::from_fd(local.into()), peer)
}

/// Spawns a task that increments `count` when it receives a byte. Returns the sending end.
fn spawn_byte_counter(count: &Rc<Cell<usize>>) -> UnixStream {
    let ((mut local, peer), count) = (connection(), Rc::clone(count));
    crate::spawn(async move {
        local.read_exact(&mut [0]).await.expect("one byte");
        count.update(|count| count + 1);
    });
    peer
}

#[test]
fn an_always_ready_task_does_not_starve_sockets_timers_or_glommio() {
    on_executor(|| async {
        let done = Rc::new(Cell::new(0));
        spawn_byte_counter(&done).write_all(&[1]).expect("sent");
        let counter = Rc::clone(&done);
        crate::spawn(async move {
            crate::sleep(Duration::from_millis(1)).await;
            if EventLoopKind::current() == EventLoopKind::IoUring {
                with_glommio(glommio::executor().spawn_blocking(|| ())).await;
            }
            counter.update(|count| count + 1);
        });
        while done.get() < 2 {
            yield_now().await;
        }
    });
}

#[test]
fn an_executor_waits_for_abandoned_blocking_operations_before_it_exits() {
    // Hazard: the blocking thread panics when it completes the first abandoned operation, and never runs the
    // rest.
    const OPERATIONS: usize = 1000;
    let completed = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&completed);
    let executor = spawn_executor(ExecutorOptions::default(), move || async move {
        for _ in 0..OPERATIONS {
            let count = Arc::clone(&count);
            let operation = glommio::executor().spawn_blocking(move || {
                std::hint::black_box(vec![1u8; 1 << 20]);
                count.fetch_add(1, Ordering::Relaxed);
            });
            let _ = operation.now_or_never();
        }
    });
    executor.expect("an executor").join().expect("a clean exit");
    assert_eq!(completed.load(Ordering::Relaxed), OPERATIONS);
}

#[test]
fn one_poll_of_the_ring_reaps_all_completions() {
    // Hazard: the submission queue holds fewer than `SOCKETS` operations, and the kernel posts only some
    // completions per call.
    const SOCKETS: usize = 300;
    on_executor(|| async {
        let done = Rc::new(Cell::new(0));
        let peers: Vec<_> = (0..SOCKETS).map(|_| spawn_byte_counter(&done)).collect();
        crate::sleep(Duration::from_millis(1)).await;
        peers.iter().for_each(|mut peer| peer.write_all(&[1]).expect("sent"));
        Timer::after(Duration::ZERO).await;
        assert_eq!(done.get(), SOCKETS);
    });
}

#[test]
fn sockets_and_other_threads_wake_a_shard_wherever_it_sleeps() {
    // Hazard: glommio does not watch the shard's ring. Each lost wakeup costs a second, so repeated losses
    // exceed the deadline.
    async fn echo() {
        let ((mut local, mut peer), (sender, mut receiver)) = (connection(), mpsc::unbounded_channel());
        std::thread::spawn(move || {
            while let Ok(1) = peer.read(&mut [0]) {
                peer.write_all(&[1]).expect("sent");
                peer.read_exact(&mut [0]).expect("the second byte");
                sender.send(2).expect("the receiver is alive");
            }
        });
        for _ in 0..500 {
            let mut byte = [0];
            local.write_all(&byte).await.expect("sent");
            local.read_exact(&mut byte).await.expect("a response");
            local.write_all(&byte).await.expect("sent");
            assert_eq!((byte, receiver.recv().await), ([1], Some(2)));
        }
    }
    on_executor(echo);
    on_executor(|| with_glommio(echo()));
}

#[test]
fn a_polled_socket_is_closed_when_it_is_dropped_or_its_shard_stops() {
    // Hazard: the kernel keeps a socket open while a poll on it is pending.
    let mut surviving_peer = on_executor(|| async {
        let (mut local, mut peer) = connection();
        assert!(timeout(Duration::from_millis(1), local.read(&mut [0])).await.is_none());
        drop(local);
        crate::sleep(Duration::from_millis(1)).await;
        assert_eq!(peer.read(&mut [0]).expect("EOF"), 0);
        spawn_byte_counter(&Rc::default())
    });
    assert_eq!(surviving_peer.read(&mut [0]).expect("EOF"), 0);
}

#[test]
fn a_dropped_write_keeps_its_buffer_and_file_until_completion() {
    // Hazard: the buffer and the descriptor could be reused before the kernel accesses them.
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_owned();
    on_executor(move || async move {
        let disk =
            crate::disk::open(&path, 1 << 20, FileAccess::Direct, &Arc::default()).await.expect("a disk");
        let file = disk.open(&path.join("file"), OpenMode::CREATE).await.expect("created");
        file.truncate(0).await.expect("emptied");
        let mut block = disk.alloc(BLOCK);
        block.fill(7);
        let written = file.write_at(0, &block.freeze(), BLOCK).now_or_never();
        // An I/O thread may have finished already.
        assert!(written.is_none() || EventLoopKind::current() == EventLoopKind::Epoll);
        drop(file);
        disk.alloc(BLOCK).fill(8);
    });
    assert_eq!(std::fs::read(dir.path().join("file")).expect("the file exists"), [7; BLOCK]);
}

#[test]
fn a_read_that_is_dropped_does_not_write_to_a_reused_buffer() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_owned();
    std::fs::write(path.join("file"), [7; BLOCK + 3]).expect("written");
    let next = on_executor(move || async move {
        let disk =
            crate::disk::open(&path, 1 << 20, FileAccess::Direct, &Arc::default()).await.expect("a disk");
        let file = disk.open(&path.join("file"), OpenMode::READ).await.expect("opened");
        assert_eq!(file.read_at(1, 2 * BLOCK).await.expect("read")[..], [7; BLOCK + 2]);
        drop(file.read_at(0, BLOCK).now_or_never());
        let mut next = disk.alloc(BLOCK);
        next.fill(8);
        next
    });
    assert_eq!(next[..], [8; BLOCK]);
}

#[test]
fn a_connection_to_a_closed_port_is_refused() {
    let bound = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("a socket");
    bound.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a free port");
    let address = bound.local_addr().expect("bound").as_socket().expect("an address");
    let error = on_executor(move || TcpStream::connect(address, DEADLINE).map(|connected| connected.err()));
    assert_eq!(error.map(|error| error.kind()), Some(ErrorKind::ConnectionRefused));
}
