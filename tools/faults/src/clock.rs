//! An `LD_PRELOAD` library that shifts the wall clock by an offset that is read from a file.
//!
//! The file named in `JUMPING_CLOCK` holds the offset in nanoseconds, as a signed 64-bit integer in native
//! byte order. It is memory-mapped, so a change takes effect immediately, like `date -s`. As on a real
//! machine, only the realtime clocks jump, and monotonic clocks do not. The library affects programs that
//! call libc's `clock_gettime`, as Rust programs do.

use std::ffi::{CStr, c_int};
use std::mem;
use std::ptr;
use std::sync::atomic::{AtomicI64, AtomicPtr, Ordering};

const PATH_VARIABLE: &CStr = c"JUMPING_CLOCK";
const NANOS_PER_SECOND: i64 = 1_000_000_000;

type ClockGettime = unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> c_int;

/// libc's `clock_gettime`, resolved on first use.
static REAL_CLOCK_GETTIME: AtomicPtr<libc::c_void> = AtomicPtr::new(ptr::null_mut());
/// The mapped offset, initialized on first use.
static OFFSET_NANOS: AtomicPtr<AtomicI64> = AtomicPtr::new(ptr::null_mut());
/// The target of [`OFFSET_NANOS`] if there is no file.
static ZERO_OFFSET: AtomicI64 = AtomicI64::new(0);

/// Calls libc's `clock_gettime`, and adds the offset to the wall clock.
///
/// # Safety
/// As for libc: `time` must be null or valid for writing a `timespec`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    // SAFETY: the caller upholds libc's contract.
    let result = unsafe { real_clock_gettime()(clock, time) };
    if result == 0 && matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) {
        let offset = offset_nanos();
        if offset != 0 {
            // SAFETY: the call has succeeded, so `time` points to a timespec that it has filled.
            let time = unsafe { &mut *time };
            let nanos = time.tv_nsec + offset.rem_euclid(NANOS_PER_SECOND);
            time.tv_sec += offset.div_euclid(NANOS_PER_SECOND) + nanos / NANOS_PER_SECOND;
            time.tv_nsec = nanos % NANOS_PER_SECOND;
        }
    }
    result
}

fn real_clock_gettime() -> ClockGettime {
    let mut symbol = REAL_CLOCK_GETTIME.load(Ordering::Acquire);
    if symbol.is_null() {
        // SAFETY: the name is NUL-terminated.
        symbol = unsafe { libc::dlsym(libc::RTLD_NEXT, c"clock_gettime".as_ptr()) };
        if symbol.is_null() {
            // SAFETY: `abort` has no preconditions.
            unsafe { libc::abort() };
        }
        REAL_CLOCK_GETTIME.store(symbol, Ordering::Release);
    }
    // SAFETY: the pointer is libc's `clock_gettime`, which has this signature.
    unsafe { mem::transmute::<*mut libc::c_void, ClockGettime>(symbol) }
}

fn offset_nanos() -> i64 {
    let mut mapped = OFFSET_NANOS.load(Ordering::Acquire);
    if mapped.is_null() {
        mapped = map_offset_file().unwrap_or(ptr::from_ref(&ZERO_OFFSET).cast_mut());
        // Racing threads may map the file twice, which is harmless.
        OFFSET_NANOS.store(mapped, Ordering::Release);
    }
    // SAFETY: the pointer refers to `ZERO_OFFSET` or to a mapping that is never unmapped. Both are aligned
    // and large enough.
    unsafe { (*mapped).load(Ordering::Relaxed) }
}

/// Maps the offset file. Uses only libc, because any other code might call `clock_gettime` itself.
fn map_offset_file() -> Option<*mut AtomicI64> {
    // SAFETY: the strings are NUL-terminated. The descriptor is open during `mmap`, and the mapping outlives
    // it.
    unsafe {
        let path = libc::getenv(PATH_VARIABLE.as_ptr());
        if path.is_null() {
            return None;
        }
        let file = libc::open(path, libc::O_RDONLY | libc::O_CLOEXEC);
        if file < 0 {
            return None;
        }
        let mapped =
            libc::mmap(ptr::null_mut(), size_of::<AtomicI64>(), libc::PROT_READ, libc::MAP_SHARED, file, 0);
        libc::close(file);
        (mapped != libc::MAP_FAILED).then(|| mapped.cast())
    }
}
