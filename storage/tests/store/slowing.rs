//! Tests of append throttling: a producer that is faster than the flusher is slowed down as the cache fills,
//! but never stalls. Time is measured in executor iterations.

use crate::harness::*;
use futures::FutureExt;
use protocol::records::BatchOptions;
use std::{future::poll_fn, rc::Rc, task::Poll};
use storage::{StoreConfig, disk::SimDisk};

/// The appends that the producer attempts per executor iteration.
const TRIES_PER_TURN: usize = 2;
const APPENDS: usize = 4000;

fn config() -> StoreConfig {
    let mut config = small_store_config(0, 1);
    config.journal.file_bytes = 256 << 10;
    config.journal.max_files = 8;
    config.cache_bytes = 2 << 20;
    config
}

/// Polls each of the store's ready tasks once.
async fn turn() {
    let mut is_over = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut is_over, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Returns whether each append attempt was admitted, and the peak utilization of the cache.
fn tries_of_a_hasty_producer() -> (Vec<bool>, f64) {
    let disk = SimDisk::new(3);
    // Small segments slow the flusher down, because each roll takes many operations.
    let log_config = Rc::new(small_log_config());
    let specs: Vec<_> = (0..2).map(|p| spec(p, &log_config)).collect();
    let mut run = Run::open(&disk, config(), specs.clone()).unwrap();
    let bytes = batch(BatchOptions::default(), 0, 4, 1000, NOW);
    let (mut tries, mut most_used) = (Vec::new(), 0f64);
    for i in 0..APPENDS {
        let has_room = run.store.has_room();
        if has_room {
            append(&run.log(&specs[i % specs.len()]), &bytes).unwrap();
        }
        tries.push(has_room);
        let stats = run.store.stats();
        most_used = most_used.max(stats.pinned_bytes as f64 / (config().cache_bytes / 4 * 3) as f64);
        if i % TRIES_PER_TURN == 0 {
            run.pool.run_until(turn());
        }
        assert!(run.ended.borrow().is_empty());
    }
    // Capacity must become available again once the store is idle.
    run.settle();
    assert!(run.store.wait_for_room().now_or_never().is_some());
    (tries, most_used)
}

#[test]
fn a_producer_that_is_faster_than_the_flusher_is_slowed_down_smoothly_and_never_stalls() {
    let (tries, most_used) = tries_of_a_hasty_producer();
    let first_pause = tries.iter().position(|admitted| !admitted).expect("the flusher is slower");
    let pauses: Vec<usize> =
        tries[first_pause..].split(|admitted| *admitted).map(<[bool]>::len).filter(|len| *len > 0).collect();
    let longest = pauses.iter().max().copied().unwrap_or(0);
    let slowed = &tries[first_pause..];
    let share = slowed.iter().filter(|admitted| **admitted).count() as f64 / slowed.len() as f64;
    assert!(share < 0.95, "the flusher keeps up: {share}");
    assert!(longest <= 40, "{longest} tries without success, {share} on average");
    assert!(most_used < 1.0, "{most_used}");
}
