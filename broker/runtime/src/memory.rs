//! The allocator's set-up, and how much memory there is.

use std::time::Duration;

use crate::cgroup::GroupLimits;

/// How often the resident set is checked: far from the limit, near it, and at the least when nothing can be given back. Under load it grows by tens of
/// megabytes within the first interval.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
const WATCH_INTERVAL_MIN: Duration = Duration::from_millis(25);
const WATCH_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// Giving back is of use if that was at least this part of the memory allowed.
const USEFUL_SHARE: u64 = 32;

/// Large frames are allocated and freed all the time. By default the C library maps each anew and the kernel zeroes its pages; kept on the
/// heap, they are reused. Call it once, first thing in `main`.
pub fn tune_allocator() {
    // SAFETY: mallopt only sets parameters of the allocator; no other thread runs yet.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 32 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 64 << 20);
    }
}

/// Gives back what the allocator keeps without use whenever the process takes more than `memory_bytes`. What is in use is bounded elsewhere; but after
/// a peak of one kind of memory, holes in it cannot serve a peak of another kind. Starts a thread for the life of the process.
pub fn keep_within(memory_bytes: u64) -> std::io::Result<()> {
    let watch = move || {
        let mut pause = WATCH_INTERVAL;
        loop {
            std::thread::sleep(pause);
            let before = resident_bytes();
            if before <= memory_bytes {
                pause = if before > memory_bytes / 8 * 7 { WATCH_INTERVAL_MIN } else { WATCH_INTERVAL };
                continue;
            }
            trim();
            // While it is of no use it is tried less and less often.
            let is_of_use = before.saturating_sub(resident_bytes()) >= memory_bytes / USEFUL_SHARE;
            pause = if is_of_use { WATCH_INTERVAL_MIN } else { (pause * 2).min(WATCH_INTERVAL_MAX) };
        }
    };
    std::thread::Builder::new().name("memory".into()).spawn(watch)?;
    Ok(())
}

/// Returns the allocator's free memory to the system.
pub fn trim() {
    crate::allocator::give_back();
    // SAFETY: a plain call, allowed at any time from any thread.
    unsafe { libc::malloc_trim(0) };
}

/// Memory that the machine, or the control groups if they have less, give this process.
pub fn available_to_process(groups: &GroupLimits) -> u64 {
    groups.memory_bytes.unwrap_or(u64::MAX).min(machine_bytes())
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
