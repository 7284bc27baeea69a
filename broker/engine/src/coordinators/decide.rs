//! Executes a coordinator's decision without yielding: appends its records, replays them and dispatches its
//! replies.

use std::rc::Rc;

use coord::coordinator::{Coordinator, Now, Output, OutputOf, ReplyToken};
use coord::planted::PlantedBug;

use super::host::CoordinatorHost;
use super::hosted::{CoordinatorEvent, Partition, PartitionState};
use super::{append, messages};
use crate::data::append_queue::AppendQueue;
use crate::data::leader_log::Appended;

/// The maximum number of rejected appends per output. The coordinator may respond to a rejected append with
/// new records, which may be rejected too.
const APPEND_ATTEMPTS_MAX: usize = 3;

/// A reply, and the append that must be committed before it is sent.
pub(crate) type PendingReply<H, C> =
    (<C as Coordinator>::Reply, Option<Appended<<H as crate::replication::Host>::Disk>>);

/// Updates the coordinator's view of the metadata, then runs `decision` and executes its output. Returns the
/// reply for `caller_token`, if the output has one.
pub(crate) fn decide<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Partition<H, C>,
    coordinator: &mut C,
    caller_token: Option<ReplyToken>,
    decision: impl FnOnce(&mut C, Now) -> OutputOf<C>,
) -> Option<PendingReply<H, C>> {
    let now = host.now();
    let metadata_output = host.refresh_metadata(coordinator, now);
    if !metadata_output.is_empty() {
        execute(host, partition, coordinator, metadata_output, None, now);
    }
    let output = decision(coordinator, now);
    execute(host, partition, coordinator, output, caller_token, now)
}

/// Delivers an event to a partition's coordinator, once it is loaded and the store has capacity.
pub(crate) fn enqueue_event<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: Rc<Partition<H, C>>,
    event: CoordinatorEvent<C>,
) {
    AppendQueue::run(host, move |host| {
        if !host.coordinators().is_current(&partition) {
            return;
        }
        match &mut *partition.state.borrow_mut() {
            PartitionState::Active(coordinator) => {
                decide(host, &partition, coordinator, None, event);
            }
            // A failed load may succeed on a retry.
            PartitionState::Loading | PartitionState::Failed => partition.defer_event(event),
        }
    });
}

fn execute<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Partition<H, C>,
    coordinator: &mut C,
    output: OutputOf<C>,
    caller_token: Option<ReplyToken>,
    now: Now,
) -> Option<PendingReply<H, C>> {
    let Output { replies, messages, .. } = append_and_replay(host, partition, coordinator, output, now);
    let last_appended = partition.last_appended();
    if !messages.is_empty() {
        messages::send_when_committed(host, partition, messages);
    }
    let mut caller_reply = None;
    for (token, reply) in replies {
        if caller_token == Some(token) {
            caller_reply = Some((reply, last_appended.clone()));
        } else {
            host.coordinators().delayed.complete(token, (reply, last_appended.clone()));
        }
    }
    host.after_decision(partition, coordinator);
    if let Some(deadline_ms) = coordinator.next_deadline_ms() {
        host.coordinators().timer.schedule(deadline_ms);
    }
    caller_reply
}

/// Appends and replays the output's records, and reports a rejected append to the coordinator. Returns the
/// output whose replies and messages are to be sent.
fn append_and_replay<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Partition<H, C>,
    coordinator: &mut C,
    mut output: OutputOf<C>,
    now: Now,
) -> OutputOf<C> {
    for _ in 0..APPEND_ATTEMPTS_MAX {
        let mut appended_count = 0;
        let error = loop {
            if appended_count == output.records.len() {
                return output;
            }
            match append::append(
                host,
                partition,
                &output.records[appended_count..],
                output.transaction,
                now.wall,
            ) {
                Ok((appended, count)) => {
                    partition.last_appended.replace(Some(appended));
                    let records = &output.records[appended_count..appended_count + count];
                    let is_visible = host.replicas().planted().has(PlantedBug::PendingOffsetsVisible);
                    records.iter().for_each(|record| match output.transaction.filter(|_| !is_visible) {
                        Some(producer) => coordinator.replay_in_transaction(record, producer.id),
                        None => coordinator.replay(record),
                    });
                    host.count_appended(records);
                    appended_count += count;
                }
                Err(code) => break code,
            }
        };
        host.coordinators().metrics.rejected_appends.increment();
        output.records.drain(..appended_count);
        output = coordinator.on_append_rejected(output, error, now);
    }
    output
}
