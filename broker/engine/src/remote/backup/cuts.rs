//! The steps of a restore point on one shard: pausing transactions, and recording each log's *cut*, the
//! offset at which the log ends in the restore point.
//!
//! Logs are cut at their high watermarks, which cover everything that clients have seen as committed.
//! Transaction coordinators keep appending during the pause, but send neither responses nor markers, so no
//! transaction begins, grows or ends beyond their recorded state.

use std::cell::RefMut;
use std::rc::Rc;
use std::time::Duration;

use coord::names::{GROUP_METADATA_TOPIC, ZNODES_TOPIC, is_internal};
use coord::remote::{Leadership, Report};
use futures::channel::oneshot;
use storage::disk::Disk;
use storage::partition::Cut;
use storage::{PartitionLog, ProducerId};

use crate::remote::RemoteHost;

/// The number of ticks after which a shard discards a round whose pack the controller has not requested.
const ROUND_TIMEOUT_TICKS: i64 = 20;

/// One shard's state for one attempt to create a restore point.
pub(super) struct Round<D: Disk> {
    token: u64,
    /// The guard that ends the pause when dropped, and the state of the coordinators at its start.
    pause: Option<(oneshot::Sender<()>, Report)>,
    pub logs: Vec<CutLog<D>>,
}

pub(super) struct CutLog<D: Disk> {
    pub log: PartitionLog<D>,
    pub leadership: Leadership,
    pub cut: Cut,
}

pub(super) fn leadership_of(log: &PartitionLog<impl Disk>) -> Option<Leadership> {
    Some(Leadership {
        id: log.id(),
        epoch: log.leadership_epoch()?,
        is_tiered: log.config().tiering.is_some(),
    })
}

/// Like `leadership_of`, but `None` while the log's high watermark may be behind that of an earlier leader.
pub(crate) fn established_leadership<H: RemoteHost>(
    host: &H,
    log: &PartitionLog<H::Disk>,
) -> Option<Leadership> {
    let leadership = leadership_of(log).filter(|_| log.check_readable().is_ok() && !log.is_unverified())?;
    let replica = host.replicas().get(&log.id()).filter(|replica| replica.leader_epoch() == leadership.epoch);
    replica.map_or(!log.is_replicated(), |replica| replica.is_high_watermark_current()).then_some(leadership)
}

/// Whether packs hold the whole log of this topic. The transaction log is excluded because transactional ids
/// do not survive a restore, and the catalog because each manifest is saved with its log.
pub(super) fn is_packed_internal_topic(topic: &str) -> bool {
    [GROUP_METADATA_TOPIC, ZNODES_TOPIC, coord::names::SCHEMAS_TOPIC].contains(&topic)
}

fn round<H: RemoteHost>(host: &H, token: u64) -> Option<RefMut<'_, Round<H::Disk>>> {
    RefMut::filter_map(host.remote().backup.round.borrow_mut(), |round| {
        round.as_mut().filter(|round| round.token == token)
    })
    .ok()
}

pub(crate) fn run_after<H: RemoteHost>(host: &Rc<H>, delay: Duration, action: impl FnOnce(&H) + 'static) {
    let shard = Rc::clone(host);
    host.spawn(Box::pin(async move {
        shard.sleep(delay).await;
        action(&shard);
    }));
}

pub(super) fn prepare<H: RemoteHost>(host: &Rc<H>, token: u64) -> Report {
    host.remote().backup.round.replace(Some(Round { token, pause: None, logs: Vec::new() }));
    run_after(host, host.remote().settings.ticks(ROUND_TIMEOUT_TICKS), move |host| drop(end(host, token)));
    let config = host.log_config(&Default::default());
    let policy: Vec<_> =
        [config.cleanup_compact.then_some("compact"), config.cleanup_delete.then_some("delete")]
            .into_iter()
            .flatten()
            .collect();
    let topic_defaults = vec![
        format!("cleanup.policy={}", policy.join(",")),
        format!("retention.bytes={}", config.retention_bytes),
        format!("retention.ms={}", config.retention_ms),
    ];
    Report {
        topic_defaults,
        has_znodes: host.has_znodes(),
        key_sample: host.remote().bucket().ok().and_then(|bucket| bucket.encrypt(b"")),
        ..Report::default()
    }
}

/// Pauses the shard's transaction coordinators until the guard is dropped. Reports the loaded ones, and their
/// committing producers.
pub(crate) fn pause_transactions(host: &impl RemoteHost) -> (oneshot::Sender<()>, Report) {
    let (coordinators, mut state) = (&host.transactions().coordinators, Report::default());
    for partition in coordinators.partitions() {
        partition.inspect(|coordinator| {
            state.logs.push(Leadership {
                id: partition.log.log().id(),
                epoch: partition.leader_epoch,
                is_tiered: false,
            });
            state.committing.extend(coordinator.committing().map(ProducerId));
        });
    }
    (coordinators.pause(), state)
}

pub(super) fn pause<H: RemoteHost>(host: &Rc<H>, token: u64, timeout_ms: u32) -> Option<Report> {
    round(&**host, token).map(|mut round| round.pause = Some(pause_transactions(&**host)))?;
    run_after(host, Duration::from_millis(timeout_ms.into()), move |host| drop(resume(host, token)));
    Some(Report::default())
}

pub(super) fn cut(host: &impl RemoteHost, token: u64, internal_topics: bool) -> Option<Report> {
    let (mut round, mut report) = (round(host, token)?, Report::default());
    let logs = host.store().partitions().into_iter().filter_map(|id| host.store().partition(&id));
    for log in logs.filter(|log| {
        if internal_topics { is_packed_internal_topic(log.topic()) } else { !is_internal(log.topic()) }
    }) {
        if let Some(leadership) = established_leadership(host, &log) {
            report.logs.push(leadership);
            round.logs.push(CutLog { cut: log.cut(), log, leadership });
        }
    }
    Some(report)
}

pub(super) fn resume(host: &impl RemoteHost, token: u64) -> Option<Report> {
    Some(round(host, token)?.pause.take()?.1)
}

pub(super) fn end<H: RemoteHost>(host: &H, token: u64) -> Option<Round<H::Disk>> {
    host.remote().backup.round.borrow_mut().take_if(|round| round.token == token)
}
