//! Graceful termination.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGINT, SIGTERM};

use super::CtlError;

/// Returns a flag that SIGINT or SIGTERM sets. A second signal terminates the process immediately.
pub(crate) fn stop_on_signals() -> Result<Arc<AtomicBool>, CtlError> {
    let stop = Arc::new(AtomicBool::new(false));
    let io_error = |source| CtlError::Io { context: "cannot install a signal handler".to_owned(), source };
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&stop))
            .map_err(io_error)?;
        signal_hook::flag::register(signal, Arc::clone(&stop)).map_err(io_error)?;
    }
    Ok(stop)
}
