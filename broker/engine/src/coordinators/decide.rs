//! Executes a coordinator's decision without yielding: appends its records, replays them and dispatches its
//! replies.

use std::rc::Rc;

use coord::coordinator::{Coordinator, Now, Output, OutputOf, ReplyToken};
use coord::planted::PlantedBug;

use super::host::CoordinatorHost;
use super::hosted::{News, Partition, PartitionState};
use super::{append, messages};
use crate::data::append_queue::AppendQueue;
use crate::data::led_log::Appended;

/// A rejected append may produce new records, which may be rejected too. This limits the number of rounds.
const REFUSALS_MAX: usize = 3;

/// A reply, and the append that must be committed before it is sent.
pub type PendingReply<H, C> =
    (<C as Coordinator>::Reply, Option<Appended<<H as crate::replication::Host>::Disk>>);

/// Updates the coordinator's view of the metadata, then runs `decision` and executes its output. Returns the
/// reply for `caller_token`, if the output has one.
pub fn decide<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Partition<H, C>,
    coordinator: &mut C,
    own: Option<ReplyToken>,
    decision: impl FnOnce(&mut C, Now) -> OutputOf<C>,
) -> Option<PendingReply<H, C>> {
    let now = host.now();
    let news = host.inform(coordinator, now);
    if !news.is_empty() {
        carry_out(host, partition, coordinator, news, None, now);
    }
    let output = decision(coordinator, now);
    carry_out(host, partition, coordinator, output, own, now)
}

/// Delivers an event to a partition's coordinator, once it is loaded and the store has capacity.
pub fn tell<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: Rc<Partition<H, C>>,
    news: News<C>,
) {
    AppendQueue::run(host, move |host| {
        if !host.coordinators().has(&partition) {
            return;
        }
        match &mut *partition.state.borrow_mut() {
            PartitionState::Active(coordinator) => {
                decide(host, &partition, coordinator, None, news);
            }
            // A failed load may succeed on a retry.
            PartitionState::Loading | PartitionState::Failed => partition.keep_for_later(news),
        }
    });
}

fn carry_out<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Partition<H, C>,
    coordinator: &mut C,
    output: OutputOf<C>,
    own: Option<ReplyToken>,
    now: Now,
) -> Option<PendingReply<H, C>> {
    let Output { replies, messages, .. } = append_and_replay(host, partition, coordinator, output, now);
    let last_appended = partition.last_appended();
    if !messages.is_empty() {
        messages::send_when_safe(host, partition, messages);
    }
    let mut own_reply = None;
    for (token, reply) in replies {
        if own == Some(token) {
            own_reply = Some((reply, last_appended.clone()));
        } else {
            host.coordinators().waiting.answer(token, (reply, last_appended.clone()));
        }
    }
    host.carried_out(partition, coordinator);
    if let Some(deadline_ms) = coordinator.next_deadline_ms() {
        host.coordinators().timer.note_deadline(deadline_ms);
    }
    own_reply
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
    for _ in 0..REFUSALS_MAX {
        let mut done = 0;
        let refused = loop {
            if done == output.records.len() {
                return output;
            }
            match append::append(host, partition, &output.records[done..], output.transaction, now.wall) {
                Ok((appended, count)) => {
                    partition.last_appended.replace(Some(appended));
                    let records = &output.records[done..done + count];
                    let is_visible = host.replicas().planted().has(PlantedBug::PendingOffsetsVisible);
                    records.iter().for_each(|record| match output.transaction.filter(|_| !is_visible) {
                        Some(producer) => coordinator.replay_in_transaction(record, producer.id),
                        None => coordinator.replay(record),
                    });
                    host.count_appended(records);
                    done += count;
                }
                Err(code) => break code,
            }
        };
        host.coordinators().metrics.refused_appends.increment();
        output.records.drain(..done);
        output = coordinator.append_refused(output, refused, now);
    }
    output
}
