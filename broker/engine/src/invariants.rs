//! Assertions that record where they ran, so that the simulator's tests can require that each is reached.

use std::cell::RefCell;
use std::collections::BTreeSet;

thread_local! {
    static REACHED: RefCell<BTreeSet<(u32, &'static str)>> = const { RefCell::new(BTreeSet::new()) };
}

/// Like `debug_assert!`, or with `always` as the first argument like `assert!`.
///
/// A failure aborts the broker, so `always` is only for cheap checks of local bookkeeping. Neither form is
/// for input from a peer, a disk or a bucket.
macro_rules! invariant {
    (always, $condition:expr, $message:literal) => {{
        if cfg!(debug_assertions) {
            $crate::invariants::record(file!(), line!());
        }
        assert!($condition, $message);
    }};
    ($condition:expr, $message:literal) => {
        if cfg!(debug_assertions) {
            $crate::invariants::invariant!(always, $condition, $message);
        }
    };
}
pub(crate) use invariant;

pub(crate) fn record(file: &'static str, line: u32) {
    REACHED.with_borrow_mut(|reached| reached.insert((line, file)));
}

/// Whether this thread has checked the invariant that starts at `line` of `file`. Always false without debug
/// assertions.
pub fn was_reached(file: &std::path::Path, line: u32) -> bool {
    REACHED.with_borrow(|reached| reached.iter().any(|(at, path)| *at == line && file.ends_with(path)))
}
