//! Batches the reports of a shard's partitions. A report may be lost, so its sender repeats it until the
//! metadata shows its effect.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::metadata::mirror::{LeaderEvent, LeaderReport};
use storage::{TopicIdPartition, WakeSignal};

use super::partition::Partition;
use crate::mirror::{MirrorHost, control};

const REPORTS_PER_REQUEST: usize = 1000;

/// The latest unsent report of each partition.
#[derive(Default)]
pub(super) struct Queue {
    unsent: RefCell<BTreeMap<TopicIdPartition, LeaderReport>>,
    added: WakeSignal,
}

impl Queue {
    pub(super) fn cancel(&self, id: TopicIdPartition) {
        self.unsent.borrow_mut().remove(&id);
    }
}

pub(super) fn send(host: &impl MirrorHost, partition: &Partition, event: LeaderEvent) {
    let queue = &host.mirrors().leader.reports;
    let report = LeaderReport { id: partition.id, leader_epoch: partition.leader_epoch, event };
    queue.unsent.borrow_mut().insert(partition.id, report);
    queue.added.wake();
}

/// Like [`send`], but does not replace an unsent report.
pub(super) fn send_if_idle(host: &impl MirrorHost, partition: &Partition, event: LeaderEvent) {
    if !host.mirrors().leader.reports.unsent.borrow().contains_key(&partition.id) {
        send(host, partition, event);
    }
}

/// Sends the queued reports, one request at a time.
pub(super) async fn run<H: MirrorHost>(host: Rc<H>) {
    let queue = &host.mirrors().leader.reports;
    loop {
        let next = || Some(queue.unsent.borrow_mut().pop_first()?.1);
        let reports: Vec<_> = std::iter::from_fn(next).take(REPORTS_PER_REQUEST).collect();
        match reports.is_empty() {
            true => queue.added.wait().await,
            false => _ = control::report(&host, reports).await,
        }
    }
}
