//! A coordinator decides, and what it wants done is done in one go: append, replay, answer.

use std::rc::Rc;

use coord::coordinator::{Coordinator, Now, Output, OutputOf, ReplyToken};
use coord::planted::PlantedBug;

use super::host::CoordinatorHost;
use super::hosted::{News, Partition, PartitionState};
use super::{append, messages};
use crate::data::append_queue::AppendQueue;
use crate::data::led_log::Appended;

/// An output whose refusal leads to records that are refused, too, is given up after so many rounds.
const REFUSALS_MAX: usize = 3;

/// An answer, and the append that has to be safe before it leaves.
pub type PendingReply<H, C> =
    (<C as Coordinator>::Reply, Option<Appended<<H as crate::replication::Host>::Disk>>);

/// Has the coordinator decide on something, after it has heard what is new, and does what follows. Returns the answer for `own`, the request
/// that has led to this, if it is there already.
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

/// Tells a partition's coordinator something as soon as there is room to append what follows, and the coordinator is loaded.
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
            // One that cannot be loaded now may be later.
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

/// Appends and replays the output's records, or has the coordinator go on without them; what remains to be said.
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
