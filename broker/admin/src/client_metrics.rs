//! The task that owns the store of client metrics.

use std::time::Duration;

use broker_runtime::clock;
use broker_server::client_metrics::{Jobs, Store};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the jobs in order. While the store is empty, it has no timer.
pub(crate) async fn run(mut store: Store, mut jobs: Jobs) {
    let mut next_expiry = Instant::now();
    loop {
        let received = match store.is_empty() {
            true => Ok(jobs.recv().await),
            false => timeout_at(next_expiry, jobs.recv()).await,
        };
        if Instant::now() >= next_expiry {
            store.expire(clock::monotonic_ms());
            next_expiry = Instant::now() + EXPIRY_INTERVAL;
        }
        match received {
            Ok(Some(job)) => job(&mut store),
            Ok(None) => return,
            Err(_elapsed) => {}
        }
        // The console shares this thread.
        yield_now().await;
    }
}
