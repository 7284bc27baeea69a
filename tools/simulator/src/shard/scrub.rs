//! Runs the broker's scrub, and detects when a damaged node is repaired.

use std::rc::Rc;

use broker_engine::controller::ControllerHost;
use broker_engine::logs::scrub;
use broker_engine::replication::Host;
use storage::PartitionLog;

use super::event::Event;
use super::host::Shard;
use super::incarnation::read_up_to;

/// Scrubs only occasionally, so that readers often hit damage first. Must not run concurrently with
/// compaction.
pub(super) async fn scrub(shard: &Rc<Shard>) {
    // The logs may lack acknowledged data, as after a restore from a backup, and startup has not marked them
    // as stale yet.
    if shard.read_identity().is_ok_and(|identity| identity.is_some_and(|identity| identity.has_stale_logs)) {
        return;
    }
    let (damage_count, stats) = (shard.disks.damage_count.get(), shard.store().stats());
    if stats.is_bypassing_journal && stats.direct_bytes > 0 {
        shard.events.push(Event::Count("journal bypasses seen"));
    }
    if stats.undrained_bytes > 0 {
        shard.events.push(Event::Count("retained files seen"));
    }
    // If an undamaged node has repaired a segment since the last call, it has mistaken intact data for
    // damage.
    let repaired = (damage_count == 0).then_some(stats.repaired_segments);
    // A write of a segment's last block can undo a flip on the disk, while the read cache keeps it.
    let may_cache_flip = |repaired| shard.repaired_before_flip.get() == Some(repaired);
    let counts = shard.repaired_segments.replace(repaired).zip(repaired);
    if counts.is_some_and(|(before, now)| before != now && !may_cache_flip(before)) {
        shard.emit(Event::Violation(None, "an intact log was treated as damaged".to_owned()));
    }
    let is_due = shard.random.borrow_mut().one_in(if damage_count > 0 { 3 } else { 20 });
    if is_due {
        scrub::pass(&**shard, 0, async |_| shard.yield_briefly().await).await;
    }
    let logs = shard.store().partitions().into_iter().filter_map(|id| shard.store().partition(&id));
    let (damaged, intact): (Vec<_>, Vec<_>) = logs.partition(PartitionLog::is_damaged);
    if let Some(log) = damaged.first() {
        if shard.disks.damage_count.get() == 0 && !may_cache_flip(stats.repaired_segments) {
            shard.emit(Event::Violation(Some(log.id()), format!("a log is damaged: {:?}", log.damage())));
        }
        return;
    }
    if !is_due || damage_count == 0 {
        return;
    }
    for log in intact {
        let truncations = log.truncations_and_repairs();
        let Ok(content) = read_up_to(&log, log.offsets().high_watermark).await else { return };
        if log.is_damaged() || log.truncations_and_repairs() != truncations {
            return;
        }
        shard.emit(Event::committed_content(&log, content));
    }
    if shard.disks.damage_count.get() == damage_count && !shard.disks.logs.has_hidden_corruption() {
        shard.disks.damage_count.set(0);
        shard.emit(Event::Count("repaired nodes"));
    }
}
