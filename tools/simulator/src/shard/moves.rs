//! Moves of replicas to another data directory.
//!
//! A simulated broker has only one shard, so the replica resumes in its old directory. To check the copy, a
//! temporary store opens it on a snapshot of the disk that simulates a power loss.

use std::path::Path;
use std::pin::pin;
use std::rc::Rc;

use broker_engine::data::host::AppendHost;
use broker_engine::logs::moves::set_directory;
use broker_engine::metadata::assignment;
use broker_engine::replication::Host;
use futures::future::{Either, select, try_join_all};
use storage::disk::SimDisk;
use storage::disk::sim::Survival;
use storage::store::{LogMove, MoveError, remove_staged};
use storage::{PartitionLog, PartitionSpec, ShardStore, StoreConfig};

use super::event::Event;
use super::host::Shard;
use super::incarnation::read_up_to;

const TARGET: &str = "/second";

/// Moves a random replica of the shard, and checks the copy.
pub(super) async fn move_replica(shard: &Rc<Shard>, config: StoreConfig) {
    let specs = assignment::assigned_logs(shard, &shard.image());
    let Some(spec) = shard.random.borrow_mut().pick(&specs) else { return };
    let (id, was_intact) = (spec.id(), shard.disks.damage_count.get() == 0);
    let Some(log) = shard.store().partition(&id) else { return };
    let repaired = shard.store().stats().repaired_segments;
    // An injected fault may fail the move, which is not a violation.
    if let Ok(mut copy) = copy_live(shard, &log).await {
        set_directory(shard, id, true, None).await;
        // Check the copy only if its source is intact: the copy inherits any undetected damage, and a
        // reassignment may have deleted the source by now.
        if copy.finish().await.is_ok()
            && log.is_movable()
            && was_intact
            && shard.disks.damage_count.get() == 0
            && shard.store().stats().repaired_segments == repaired
        {
            shard.emit(match check_copy(shard, &log, spec, config).await {
                Ok(()) => Event::Count("replicas copied to another directory"),
                Err(error) => Event::Violation(Some(id), format!("the copy of a moved log: {error}")),
            });
        }
        set_directory(shard, id, false, None).await;
    }
    let _ = remove_staged(&shard.disks.logs, Path::new(TARGET), id).await;
}

/// Copies slowly, so that truncation, retention and compaction change the log during the copy.
async fn copy_live(shard: &Shard, log: &PartitionLog<SimDisk>) -> Result<LogMove<SimDisk>, MoveError> {
    let mut copy = LogMove::begin(log.clone(), Path::new(TARGET)).await?;
    let pace = async |_, _| {
        let pause_us = 500 << shard.random.borrow_mut().below(7);
        shard.timers.sleep(pause_us).await;
        true
    };
    for _ in 0..2 {
        copy.pass(&pace).await?;
    }
    Ok(copy)
}

async fn check_copy(
    shard: &Shard,
    source: &PartitionLog<SimDisk>,
    spec: &PartitionSpec,
    config: StoreConfig,
) -> Result<(), Box<dyn std::error::Error>> {
    let summary = |log: &PartitionLog<SimDisk>| {
        let offsets = log.offsets();
        let last_epoch = (offsets.log_end_offset > log.local_start_offset())
            .then(|| log.epoch_of_record(storage::Offset(offsets.log_end_offset.0 - 1)));
        (log.local_start_offset()..offsets.log_end_offset, last_epoch, log.producers())
    };
    let (expected, committed) = (summary(source), source.offsets().high_watermark);
    let disk = shard.disks.logs.after_power_loss(Survival::AnySubset, shard.random.borrow_mut().bits());
    disk.set_free_space(1 << 40);
    let config = StoreConfig { data_dir: TARGET.into(), ..config };
    let (store, _) = ShardStore::open(disk, config, Vec::new(), shard.now_ms()).await?;
    let checked = async {
        let log = store.adopt_staged(spec).await?.ok_or("the staged copy is missing")?;
        let found = summary(&log);
        if found != expected || !log.is_movable() {
            return Err(format!("expected {expected:?}, found {found:?} with {:?}", log.damage()).into());
        }
        let content = read_up_to(&log, committed.min(found.0.end)).await?;
        shard.emit(Event::committed_content(&log, content));
        Ok(())
    };
    match select(pin!(checked), try_join_all(store.run())).await {
        Either::Left((checked, _)) => checked,
        Either::Right((ended, _)) => Err(format!("the temporary store stopped: {ended:?}").into()),
    }
}
