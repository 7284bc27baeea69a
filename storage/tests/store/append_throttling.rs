//! Tests of append throttling: a producer that is faster than the flusher is slowed down as the cache fills,
//! but never stalls. Time is measured in executor iterations.

use crate::harness::*;
use futures::FutureExt;
use protocol::records::BatchOptions;
use std::{future::poll_fn, rc::Rc, task::Poll};
use storage::{StoreConfig, disk::SimDisk};

/// The appends that the producer attempts per executor iteration.
const ATTEMPTS_PER_ITERATION: usize = 2;
const APPENDS: usize = 4000;

fn config() -> StoreConfig {
    let mut config = small_store_config(0, 1);
    config.journal.file_bytes = 256 << 10;
    config.journal.max_files = 8;
    config.cache_bytes = 2 << 20;
    config
}

/// Polls each of the store's ready tasks once.
async fn yield_once() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Returns whether each append attempt was admitted, and the peak utilization of the cache.
fn run_fast_producer() -> (Vec<bool>, f64) {
    let disk = SimDisk::new(3);
    // Small segments slow the flusher down, because each roll takes many operations.
    let log_config = Rc::new(small_log_config());
    let specs: Vec<_> = (0..2).map(|p| spec(p, &log_config)).collect();
    let mut run = Run::open(&disk, config(), specs.clone()).unwrap();
    let bytes = batch(BatchOptions::default(), 0, 4, 1000, NOW);
    let (mut attempts, mut peak_utilization) = (Vec::new(), 0f64);
    for i in 0..APPENDS {
        let has_capacity = run.store.has_capacity();
        if has_capacity {
            append(&run.log(&specs[i % specs.len()]), &bytes).unwrap();
        }
        attempts.push(has_capacity);
        let stats = run.store.stats();
        peak_utilization =
            peak_utilization.max(stats.pinned_bytes as f64 / (config().cache_bytes / 4 * 3) as f64);
        if i % ATTEMPTS_PER_ITERATION == 0 {
            run.pool.run_until(yield_once());
        }
        assert!(run.loop_results.borrow().is_empty());
    }
    // Capacity must become available again once the store is idle.
    run.settle();
    assert!(run.store.wait_for_capacity().now_or_never().is_some());
    (attempts, peak_utilization)
}

#[test]
fn a_producer_that_is_faster_than_the_flusher_is_slowed_down_smoothly_and_never_stalls() {
    let (attempts, peak_utilization) = run_fast_producer();
    let first_pause = attempts.iter().position(|admitted| !admitted).expect("the flusher is slower");
    let pauses: Vec<usize> = attempts[first_pause..]
        .split(|admitted| *admitted)
        .map(<[bool]>::len)
        .filter(|len| *len > 0)
        .collect();
    let longest = pauses.iter().max().copied().unwrap_or(0);
    let throttled = &attempts[first_pause..];
    let share = throttled.iter().filter(|admitted| **admitted).count() as f64 / throttled.len() as f64;
    assert!(share < 0.95, "the flusher keeps up: {share}");
    assert!(longest <= 40, "{longest} tries without success, {share} on average");
    assert!(peak_utilization < 1.0, "{peak_utilization}");
}
