//! Compares two ways to send cold data to a socket: direct I/O with read-ahead in user space, and page cache
//! read-ahead with `sendfile`.
//!
//! In both, helper threads load the chunks, so that the sender does no disk I/O itself. Sender and helpers
//! share one core, and the receiver has another. Prints the throughput and the sending side's CPU time per
//! GB.
//!
//! Run `cargo bench -p storage --bench cold_read -- --file FILE` with a segment of several hundred MiB.
//! Without `--file`, a small file is read briefly as a smoke test.

#![allow(clippy::disallowed_methods, reason = "benchmarks read the clock")]

use std::{
    collections::VecDeque,
    fs::{File, OpenOptions},
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    os::{fd::AsRawFd, unix::fs::FileExt, unix::fs::OpenOptionsExt},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

/// The alignment of buffers and file positions for direct I/O.
const ALIGN: usize = 4096;
const RUN_TIME: Duration = Duration::from_secs(3);
const SMOKE_TEST_TIME: Duration = Duration::from_millis(50);

fn main() -> io::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let mut file_arg = None;
    while let Some(argument) = arguments.next() {
        if argument == "--file" {
            file_arg = arguments.next().map(PathBuf::from);
        }
    }
    let scratch = tempfile::tempdir()?;
    let (path, duration) = match file_arg {
        Some(path) => (path, RUN_TIME),
        None => {
            let path = scratch.path().join("segment");
            std::fs::write(&path, vec![7; 64 << 20])?;
            (path, SMOKE_TEST_TIME)
        }
    };
    let file_bytes = std::fs::metadata(&path)?.len();
    println!("{} of {} MiB", path.display(), file_bytes >> 20);
    for chunk_bytes in [256 << 10, 512 << 10, 1 << 20] {
        for read_ahead in [2, 4, 8] {
            let source = Source { path: path.clone(), file_bytes, chunk_bytes, read_ahead, duration };
            report("direct reads", &source, measure(&source, send_direct)?);
            report("sendfile", &source, measure(&source, send_from_page_cache)?);
        }
    }
    Ok(())
}

struct Source {
    path: PathBuf,
    file_bytes: u64,
    chunk_bytes: usize,
    /// The number of chunks that are loading or waiting for the sender.
    read_ahead: usize,
    duration: Duration,
}

struct Measurement {
    bytes: u64,
    wall: Duration,
    cpu: Duration,
}

fn report(name: &str, source: &Source, measurement: Measurement) {
    let gb = measurement.bytes as f64 / 1e9;
    println!(
        "{name:<13} {:>5} KiB x {}   {:.2} GB/s   {:.0} ms of processor time per GB",
        source.chunk_bytes >> 10,
        source.read_ahead,
        gb / measurement.wall.as_secs_f64(),
        measurement.cpu.as_secs_f64() * 1e3 / gb
    );
}

/// Runs one measurement. The helper threads inherit the sender's CPU affinity.
fn measure(
    source: &Source,
    send: fn(&Source, &mut TcpStream, &AtomicU64) -> io::Result<u64>,
) -> io::Result<Measurement> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut sender = TcpStream::connect(listener.local_addr()?)?;
    let (mut receiver, _) = listener.accept()?;
    let receiving = thread::spawn(move || {
        pin_to_core(1);
        let mut buffer = vec![0; 1 << 20];
        while receiver.read(&mut buffer).is_ok_and(|read| read > 0) {}
    });
    let helpers_ns = AtomicU64::new(0);
    let measurement = thread::scope(|scope| {
        let sending = scope.spawn(|| {
            pin_to_core(0);
            let started = Instant::now();
            let bytes = send(source, &mut sender, &helpers_ns)?;
            let sender_cpu = thread_cpu_time();
            let cpu = sender_cpu + Duration::from_nanos(helpers_ns.load(Ordering::Relaxed));
            io::Result::Ok(Measurement { bytes, wall: started.elapsed(), cpu })
        });
        sending.join().expect("the sender does not panic")
    });
    drop(sender);
    receiving.join().expect("the receiver does not panic");
    measurement
}

/// Loads chunks on helper threads, and passes them to `send` in order. Returns the bytes sent.
fn load_and_send<T: Send>(
    source: &Source,
    helpers_ns: &AtomicU64,
    load: impl Fn(u64) -> io::Result<T> + Sync,
    mut send: impl FnMut(u64, T) -> io::Result<()>,
) -> io::Result<u64> {
    let chunks = source.file_bytes / source.chunk_bytes as u64;
    let (result_tx, result_rx) = mpsc::channel();
    let (request_tx, request_rx) = mpsc::channel::<u64>();
    let request_rx = Arc::new(std::sync::Mutex::new(request_rx));
    thread::scope(|scope| {
        for _ in 0..source.read_ahead {
            let (request_rx, result_tx, load) = (request_rx.clone(), result_tx.clone(), &load);
            scope.spawn(move || {
                loop {
                    let Ok(n) = request_rx.lock().expect("not poisoned").recv() else { break };
                    let _ = result_tx.send((n, load(n % chunks * source.chunk_bytes as u64)));
                }
                helpers_ns.fetch_add(thread_cpu_time().as_nanos() as u64, Ordering::Relaxed);
            });
        }
        let started = Instant::now();
        let mut waiting: VecDeque<Option<T>> = VecDeque::new();
        let (mut next, mut requested) = (0, 0);
        while started.elapsed() < source.duration {
            while requested < next + source.read_ahead as u64 {
                request_tx.send(requested).expect("the helpers are running");
                waiting.push_back(None);
                requested += 1;
            }
            while !matches!(waiting.front(), Some(Some(_))) {
                let (n, chunk) = result_rx.recv().expect("the helpers are running");
                waiting[(n - next) as usize] = Some(chunk?);
            }
            let chunk = waiting.pop_front().flatten().expect("the first chunk is loaded");
            send(next % chunks * source.chunk_bytes as u64, chunk)?;
            next += 1;
        }
        drop(request_tx);
        Ok(next * source.chunk_bytes as u64)
    })
}

fn send_direct(source: &Source, socket: &mut TcpStream, helpers_ns: &AtomicU64) -> io::Result<u64> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(&source.path)?;
    let free = std::sync::Mutex::new(Vec::new());
    let load = |position: u64| {
        let reused = free.lock().expect("not poisoned").pop();
        let mut memory: Vec<u8> = reused.unwrap_or_else(|| vec![0; source.chunk_bytes + ALIGN]);
        let start = memory.as_ptr().align_offset(ALIGN);
        file.read_exact_at(&mut memory[start..start + source.chunk_bytes], position)?;
        Ok((start, memory))
    };
    load_and_send(source, helpers_ns, load, |_, (start, memory)| {
        socket.write_all(&memory[start..start + source.chunk_bytes])?;
        free.lock().expect("not poisoned").push(memory);
        Ok(())
    })
}

fn send_from_page_cache(source: &Source, socket: &mut TcpStream, helpers_ns: &AtomicU64) -> io::Result<u64> {
    let file = File::open(&source.path)?;
    advise(&file, 0, 0, libc::POSIX_FADV_DONTNEED)?;
    let load = |position: u64| {
        advise(&file, position, source.chunk_bytes, libc::POSIX_FADV_WILLNEED)?;
        // Reading a byte blocks until its page is loaded. Pages may load out of order, so read one every 64
        // KiB.
        for offset in (0..source.chunk_bytes).step_by(64 << 10).map(|offset| offset + (64 << 10) - 1) {
            file.read_exact_at(&mut [0], position + offset as u64)?;
        }
        Ok(())
    };
    load_and_send(source, helpers_ns, load, |position, ()| {
        let mut offset = position as libc::off_t;
        let end = offset + source.chunk_bytes as libc::off_t;
        while offset < end {
            // SAFETY: both descriptors are open for the call, and `offset` outlives it.
            let sent = unsafe {
                libc::sendfile(socket.as_raw_fd(), file.as_raw_fd(), &mut offset, (end - offset) as usize)
            };
            if sent <= 0 {
                return Err(io::Error::last_os_error());
            }
        }
        // The data is read only once, and should not fill the page cache.
        advise(&file, position, source.chunk_bytes, libc::POSIX_FADV_DONTNEED)
    })
}

fn advise(file: &File, position: u64, len: usize, advice: i32) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the call takes no pointers.
    match unsafe { libc::posix_fadvise(file.as_raw_fd(), position as i64, len as i64, advice) } {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

fn thread_cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` outlives the call, which writes to it.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Best effort: the core may not exist.
fn pin_to_core(core: usize) {
    // SAFETY: a `cpu_set_t` of zeros is the empty set, and the kernel only reads it during the call.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(core, &mut set);
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set);
    }
}
