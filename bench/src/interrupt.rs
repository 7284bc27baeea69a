//! SIGINT and SIGTERM handling. The first signal ends the run early with a report; a later one terminates the
//! process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

/// The shell's conventional exit status after SIGINT.
const EXIT_CODE: i32 = 128 + SIGINT;
/// Signals within this time count as one, because tools such as `timeout` send each signal twice.
const DEBOUNCE_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Flags {
    /// Set when a signal arrives.
    is_interrupted: Arc<AtomicBool>,
    /// If set, the next signal terminates the process.
    is_armed: Arc<AtomicBool>,
}

static FLAGS: OnceLock<Flags> = OnceLock::new();

/// The interrupt state of one run.
pub(crate) struct InterruptWatcher<'a> {
    flags: &'a Flags,
    interrupted_at: Option<Instant>,
}

/// Installs the signal handlers. Before the first call, signals terminate the process.
pub(crate) fn listen() -> InterruptWatcher<'static> {
    let flags = FLAGS.get_or_init(|| {
        let flags = Flags::default();
        for signal in [SIGINT, SIGTERM] {
            // On failure, the signal keeps its previous disposition.
            let _ = flag::register_conditional_shutdown(signal, EXIT_CODE, Arc::clone(&flags.is_armed));
            let _ = flag::register(signal, Arc::clone(&flags.is_interrupted));
        }
        flags
    });
    InterruptWatcher::new(flags)
}

impl<'a> InterruptWatcher<'a> {
    fn new(flags: &'a Flags) -> InterruptWatcher<'a> {
        flags.is_interrupted.store(false, Ordering::Relaxed);
        flags.is_armed.store(false, Ordering::Relaxed);
        InterruptWatcher { flags, interrupted_at: None }
    }

    /// Whether a signal has arrived. Call it periodically: it also arms termination once the debounce time
    /// has passed.
    pub(crate) fn is_interrupted(&mut self, now: Instant) -> bool {
        if !self.flags.is_interrupted.load(Ordering::Relaxed) {
            return false;
        }
        let interrupted_at = *self.interrupted_at.get_or_insert(now);
        if now.duration_since(interrupted_at) >= DEBOUNCE_TIME {
            self.flags.is_armed.store(true, Ordering::Relaxed);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_signal_is_ignored_and_a_later_one_terminates_the_process() {
        let flags = Flags::default();
        let mut watcher = InterruptWatcher::new(&flags);
        let start = Instant::now();
        let mut poll = |after| {
            let is_interrupted = watcher.is_interrupted(start + after);
            (is_interrupted, flags.is_armed.load(Ordering::Relaxed))
        };
        assert_eq!(poll(Duration::ZERO), (false, false));
        flags.is_interrupted.store(true, Ordering::Relaxed);
        assert_eq!(poll(DEBOUNCE_TIME * 5), (true, false));
        assert_eq!(poll(DEBOUNCE_TIME * 5 + DEBOUNCE_TIME / 2), (true, false));
        assert_eq!(poll(DEBOUNCE_TIME * 6), (true, true));
        InterruptWatcher::new(&flags);
        assert!(!flags.is_armed.load(Ordering::Relaxed), "a new run resets the flags");
    }
}
