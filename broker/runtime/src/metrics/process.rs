//! The CPU time, memory, descriptors and disk I/O of this process, as Linux reports them.

use std::time::Duration;

use super::{Kind, Samples};
use crate::{limits, memory};

/// The CPU time that the calling thread has used.
pub fn thread_cpu_time() -> Duration {
    cpu_time(libc::CLOCK_THREAD_CPUTIME_ID)
}

fn cpu_time(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: clock_gettime writes only to `time`, which outlives the call.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Adds the metrics of the process. Those that the kernel does not report are omitted.
pub fn collect(samples: &mut Samples) {
    let cpu_seconds = cpu_time(libc::CLOCK_PROCESS_CPUTIME_ID).as_secs_f64();
    let help = "User and system CPU time, in seconds.";
    samples.number("process_cpu_seconds_total", Kind::Counter, help, &[], cpu_seconds);
    let help = "Resident memory size in bytes.";
    samples.gauge("process_resident_memory_bytes", help, &[], memory::resident_bytes() as f64);
    if let Ok(limit) = limits::raise(libc::RLIMIT_NOFILE) {
        samples.gauge("process_max_fds", "Limit of open file descriptors.", &[], limit as f64);
    }
    if let Some(count) = open_descriptors() {
        samples.gauge("process_open_fds", "Open file descriptors.", &[], count as f64);
    }
    let io = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    for (field, help) in [
        ("read_bytes", "Bytes that the process has read from disks."),
        ("write_bytes", "Bytes that the process has written to disks."),
    ] {
        let value = io.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(": ")?.parse().ok());
        if let Some(bytes) = value {
            samples.counter(&format!("kafka_server_kafkaserver_linux_disk_{field}"), help, &[], bytes);
        }
    }
}

fn open_descriptors() -> Option<u64> {
    const DIRECTORY: &str = "/proc/self/fd";
    // Since Linux 6.2, the directory's size is the count, which saves listing every connection.
    match std::fs::metadata(DIRECTORY).ok()?.len() {
        0 => Some(std::fs::read_dir(DIRECTORY).ok()?.count() as u64),
        count => Some(count),
    }
}
