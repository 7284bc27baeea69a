//! Passes the shard's events about the quorum, its replicas and its logs to other brokers, clients and the
//! oracle.

use broker_engine::replication::Host;
use coord::metadata::decode_entry;
use coord::replica::Role;
use coord::types::LeaderEpoch;
use storage::{Offset, TopicIdPartition};

use super::serve::fetched;
use super::{Env, Message, Out, Process};
use crate::message::Address;
use crate::shard::Event;

impl Process {
    pub(super) fn shard_tells(&mut self, event: Event, env: &mut Env<'_>) {
        match event {
            Event::Send(Address::Broker(to), message) => self.send(to, message, env),
            Event::Send(client, message) => env.out.push(Out::Send(client, message)),
            Event::Opened(_) => self.has_logs = true,
            Event::Deleted(id) => {
                env.trace.note_partition(id, || format!("broker {} drops {id}", self.id));
            }
            Event::QuorumLeader(change) => {
                if change.leader.is_some() {
                    env.oracle.quorum_leads(change.term, change.leader);
                    env.trace.note(|| {
                        format!(
                            "broker {} sees controller {} of term {}",
                            self.id, change.leader, change.term
                        )
                    });
                }
            }
            Event::ControllerActivated => {
                env.oracle.count("active controllers", 1);
                env.trace.note(|| format!("broker {} is the active controller", self.id));
            }
            Event::EntryCommitted(entry) => {
                env.oracle.entry_committed(self.id, &entry);
                env.trace.note(|| {
                    let records = decode_entry(&entry.data).unwrap_or_default();
                    format!("broker {} commits {:?} {records:?}", self.id, entry.position)
                });
            }
            Event::SnapshotRestored(position) => {
                env.oracle.count("quorum snapshots restored", 1);
                env.trace.note(|| format!("broker {} restores a snapshot at {position:?}", self.id));
            }
            Event::Applied(index, image) => env.oracle.image_at(self.id, index, &image),
            Event::Replaced => env.out.push(Out::Exit("its registration has been replaced")),
            Event::HighWatermark(id, epoch, to) => self.high_watermark_advanced(id, epoch, to, env),
            Event::Role(id, epoch, role) => self.role_changed(id, epoch, role, env),
            Event::Read { id, request: (client, number), result, aborted, .. } => {
                let response = fetched(id, result, aborted, env);
                env.out.push(Out::Send(client, Message::Response(number, response)));
            }
            Event::Trimmed => {
                for id in env.shard.ids() {
                    self.follow_log_start(id, env);
                }
            }
            Event::DeletionAcknowledged(id, before) => env.oracle.deleted(id, before),
            Event::Cleaned(id, left) => env.oracle.cleaned(id, self.id, &left),
            Event::Verified(id, content) => env.oracle.repaired(id, self.id, &content),
            Event::Cut { id, restart_at, truncate_to } => {
                if let Some((start, log)) = restart_at.zip(env.shard.log(id)) {
                    env.oracle.seeded(&log, start);
                }
                env.oracle.count("restarts of a log", u64::from(restart_at.is_some()));
                env.oracle.count("truncations", u64::from(truncate_to.is_some()));
            }
            Event::Failed(why) => {
                env.trace.note(|| format!("broker {} cannot go on: {why}", self.id));
                env.out.push(Out::Exit("its disk has failed"));
            }
            Event::Broken(id, text) => env.oracle.fail(id, format!("broker {}: {text}", self.id)),
            Event::Note(id, text) => env.trace.note_partition(id, || text),
            Event::Queue(seen) => {
                env.trace.note(|| format!("broker {} {seen:?}", self.id));
                env.oracle.queue_event(seen);
            }
            Event::Count(what) => env.oracle.count(what, 1),
            // `Machine::next_event` has already handled these.
            Event::Created(..)
            | Event::Appended(..)
            | Event::Durable(..)
            | Event::CutBegins(_)
            | Event::NotLoaded(_) => {}
        }
    }

    fn high_watermark_advanced(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        high_watermark: Offset,
        env: &mut Env<'_>,
    ) {
        self.follow_log_start(id, env);
        let Some(known) = env.shard.known_mut(id) else { return };
        let (last_epoch, last) = known.last_shown;
        if epoch == last_epoch && high_watermark < last {
            let text =
                format!("broker {}: high watermark goes back from {last} to {high_watermark}", self.id);
            env.oracle.fail(Some(id), text);
        }
        known.last_shown = (epoch, high_watermark);
        env.trace.mix(high_watermark.0 as u64);
        env.oracle.shown(id, (self.id, epoch), &known.memory, known.shown, high_watermark);
        known.shown = known.shown.max(high_watermark);
        let offsets = env
            .shard
            .log(id)
            .map(|log| storage::LogOffsets { log_start_offset: log.local_start_offset(), ..log.offsets() });
        // The high watermark may have advanced since the event.
        if let Some(offsets) = offsets.filter(|offsets| offsets.high_watermark == high_watermark)
            && let Some(known) = env.shard.known(id)
        {
            env.oracle.stable(id, self.id, &offsets, &known.memory);
        }
    }

    fn role_changed(&self, id: TopicIdPartition, epoch: LeaderEpoch, role: Role, env: &mut Env<'_>) {
        let Some(broker_epoch) = env.shard.shard().replicas().broker_epoch() else { return };
        self.follow_log_start(id, env);
        if let Role::Leader { .. } = role
            && let Some(known) = env.shard.known(id)
        {
            env.oracle.leads(id, epoch, (self.id, broker_epoch), &known.memory);
        }
    }

    /// Updates and checks the log start offset, which retention, DeleteRecords or the leader may have
    /// advanced.
    fn follow_log_start(&self, id: TopicIdPartition, env: &mut Env<'_>) {
        if let Some(start) = env.shard.follow_log_start(id) {
            env.oracle.log_begins(id, self.id, start);
        }
    }
}
