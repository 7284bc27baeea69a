//! Allocator tuning, heap trimming and memory statistics.

use std::time::Duration;

use crate::cgroup::CgroupLimits;

/// Intervals between checks of the resident set size: far below the limit, near it, and the maximum backoff
/// while trimming frees nothing. When load shifts from produce to fetch, the resident set grows as fast as
/// the disk reads: by over a megabyte per millisecond.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
const WATCH_INTERVAL_MIN: Duration = Duration::from_millis(8);
const WATCH_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// A trim counts as effective if it frees at least this fraction (1/n) of the limit.
const EFFECTIVE_TRIM_DIVISOR: u64 = 32;

/// Makes malloc serve large allocations, such as request frames, from the heap. By default it maps each one
/// anew, and the kernel zeroes its pages. Call this once, at the start of `main`.
pub fn tune_allocator() {
    // SAFETY: mallopt only sets parameters of the allocator; no other thread runs yet.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 32 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 64 << 20);
    }
}

/// Starts a permanent thread that trims the heap whenever the resident set exceeds `memory_bytes`.
///
/// Live memory is bounded elsewhere, but the fragments left by a peak of one kind of allocation cannot serve
/// a peak of another kind.
pub fn spawn_trimmer(memory_bytes: u64) -> std::io::Result<()> {
    let watch = move || {
        let mut interval = WATCH_INTERVAL;
        loop {
            std::thread::sleep(interval);
            let before = resident_bytes();
            if before <= memory_bytes {
                interval = if before > memory_bytes / 8 * 7 { WATCH_INTERVAL_MIN } else { WATCH_INTERVAL };
                continue;
            }
            trim();
            // Back off while trimming is ineffective.
            let is_effective =
                before.saturating_sub(resident_bytes()) >= memory_bytes / EFFECTIVE_TRIM_DIVISOR;
            interval = if is_effective { WATCH_INTERVAL_MIN } else { (interval * 2).min(WATCH_INTERVAL_MAX) };
        }
    };
    std::thread::Builder::new().name("memory".into()).spawn(watch)?;
    Ok(())
}

/// Returns the allocator's free memory to the system.
pub fn trim() {
    crate::allocator::release_cached_mappings();
    // SAFETY: `malloc_trim` may be called at any time from any thread.
    unsafe { libc::malloc_trim(0) };
}

/// The machine's memory or the cgroup limit, whichever is lower.
pub fn available_to_process(cgroup: &CgroupLimits) -> u64 {
    cgroup.memory_bytes.unwrap_or(u64::MAX).min(machine_bytes())
}

fn machine_bytes() -> u64 {
    // SAFETY: sysconf only reads numbers.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) }).unwrap_or(0) * page_bytes()
}

/// The page size: 4, 16 or 64 KiB, depending on the kernel.
pub fn page_bytes() -> u64 {
    // SAFETY: sysconf only reads numbers.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("Linux has a page size")
}

/// Resident memory of this process.
pub fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm")
        .ok()
        .and_then(|text| text.split_whitespace().nth(1).and_then(|pages| pages.parse::<u64>().ok()));
    pages.unwrap_or(0) * page_bytes()
}
