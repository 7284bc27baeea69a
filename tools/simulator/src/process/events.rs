//! Passes the shard's events about the quorum, its replicas and its logs to other brokers, clients and the
//! oracle.

use broker_engine::replication::Host;
use coord::metadata::decode_entry;
use coord::replica::Role;
use coord::types::LeaderEpoch;
use storage::{Offset, TopicIdPartition};

use super::requests::fetch_response;
use super::{Action, Env, Message, Process};
use crate::message::Address;
use crate::shard::Event;

impl Env<'_> {
    /// Whether the node's replica, in `epoch`, has yet to discard records that its partition has lost.
    pub(super) fn is_outdated(&self, id: TopicIdPartition, epoch: LeaderEpoch) -> bool {
        self.machine.model(id).is_some_and(|model| self.oracle.is_outdated(id, epoch, &model.appended))
    }
}

impl Process {
    pub(super) fn on_shard_event(&mut self, event: Event, env: &mut Env<'_>) {
        match event {
            Event::Send(Address::Broker(to), message) => self.send(to, message, env),
            Event::Send(client, message) => env.actions.push(Action::Send(client, message)),
            Event::Call(target, call) => env.actions.push(Action::Call(target, call)),
            Event::Opened(_) => self.are_logs_open = true,
            Event::Deleted(id) => {
                env.trace.note_partition(id, || format!("broker {} drops {id}", self.id));
            }
            Event::QuorumLeader(change) => {
                if change.leader.is_some() {
                    env.oracle.on_quorum_leader(change.term, change.leader);
                    env.trace.note(|| {
                        format!(
                            "broker {} sees controller {} of term {}",
                            self.id, change.leader, change.term
                        )
                    });
                }
            }
            Event::ControllerActivated => {
                env.machine.shard().refresh_mirrors();
                env.oracle.count("controller activations", 1);
                env.trace.note(|| format!("broker {} is the active controller", self.id));
            }
            Event::EntryCommitted(entry) => {
                env.oracle.on_entry_committed(self.id, &entry);
                env.trace.note(|| {
                    let records = decode_entry(&entry.data).unwrap_or_default();
                    format!("broker {} commits {:?} {records:?}", self.id, entry.position)
                });
            }
            Event::SnapshotRestored(position) => {
                env.oracle.count("quorum snapshots restored", 1);
                env.trace.note(|| format!("broker {} restores a snapshot at {position:?}", self.id));
            }
            Event::Applied(index, image) => env.oracle.check_image(self.id, index, &image),
            Event::RegistrationReplaced => {
                env.actions.push(Action::Exit("its registration has been replaced"))
            }
            Event::HighWatermark(id, epoch, to) => self.on_high_watermark(id, epoch, to, env),
            Event::Role(id, epoch, role) => self.on_role_changed(id, epoch, role, env),
            Event::Read { id, request: (client, correlation_id), result, aborted, .. } => {
                let epoch = env.machine.shard().replicas().get(&id).map(|replica| replica.leader_epoch());
                if let (Ok(batches), Some(epoch)) = (&result, epoch) {
                    env.oracle.check_served(id, (self.id, epoch), batches);
                }
                let response = fetch_response(id, result, aborted, env);
                env.actions.push(Action::Send(client, Message::Response(correlation_id, response)));
            }
            Event::LogStartsMayHaveAdvanced => {
                for id in env.machine.log_ids() {
                    self.update_log_start(id, env);
                }
            }
            // A former leader confirms a deletion that was complete before a rewind.
            Event::DeletionAcknowledged(id, epoch, _) if env.is_outdated(id, epoch) => {}
            Event::DeletionAcknowledged(id, _, before) => env.oracle.on_delete_acknowledged(id, before),
            Event::Compacted(id, _) | Event::CommittedContent(id, _)
                if env.is_outdated(id, LeaderEpoch(i32::MAX)) => {}
            Event::Compacted(id, retained) => env.oracle.on_compacted(id, self.id, &retained),
            Event::CommittedContent(id, content) => env.oracle.check_committed_content(id, self.id, &content),
            Event::Truncated { id, restart_at, truncate_to } => {
                if let Some((start, log)) = restart_at.zip(env.machine.log(id)) {
                    env.oracle.check_seeded_producers(&log, start);
                }
                env.oracle.count("full truncations", u64::from(restart_at.is_some()));
                env.oracle.count("truncations", u64::from(truncate_to.is_some()));
            }
            Event::Failed(reason) => {
                env.trace.note(|| format!("broker {} has a fatal error: {reason}", self.id));
                env.actions.push(Action::Exit("its disk has failed"));
            }
            Event::Violation(id, text) => env.oracle.fail(id, format!("broker {}: {text}", self.id)),
            Event::Note(id, text) => env.trace.note_partition(id, || text),
            Event::ClusterNote(text) => env.trace.note(|| text),
            Event::Share(share_event) => {
                env.trace.note(|| format!("broker {} {share_event:?}", self.id));
                env.oracle.on_share_event(share_event);
            }
            Event::Count(name) => env.oracle.count(name, 1),
            // `Machine::next_event` has already handled these.
            Event::Created(..)
            | Event::Appended(..)
            | Event::Durable(..)
            | Event::TruncationStarted(_)
            | Event::LoadFailed(_) => {}
        }
    }

    fn on_high_watermark(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        high_watermark: Offset,
        env: &mut Env<'_>,
    ) {
        self.update_log_start(id, env);
        let Some(model) = env.machine.model_mut(id) else { return };
        let (last_epoch, last) = model.last_high_watermark;
        if epoch == last_epoch && high_watermark < last {
            let text =
                format!("broker {}: high watermark decreases from {last} to {high_watermark}", self.id);
            env.oracle.fail(Some(id), text);
        }
        model.last_high_watermark = (epoch, high_watermark);
        env.trace.mix(high_watermark.0 as u64);
        if env.oracle.is_outdated(id, epoch, &model.appended) {
            return env.oracle.on_outdated_high_watermark(id, epoch, &model.appended, high_watermark);
        }
        env.oracle.on_high_watermark(
            id,
            (self.id, epoch),
            &model.appended,
            model.checked_end,
            high_watermark,
        );
        model.checked_end = model.checked_end.max(high_watermark);
        let offsets = env
            .machine
            .log(id)
            .map(|log| storage::LogOffsets { log_start_offset: log.local_start_offset(), ..log.offsets() });
        // The high watermark may have advanced since the event.
        if let Some(offsets) = offsets.filter(|offsets| offsets.high_watermark == high_watermark)
            && let Some(model) = env.machine.model(id)
        {
            env.oracle.check_last_stable_offset(id, self.id, &offsets, &model.appended);
        }
    }

    fn on_role_changed(&self, id: TopicIdPartition, epoch: LeaderEpoch, role: Role, env: &mut Env<'_>) {
        let Some(broker_epoch) = env.machine.shard().replicas().broker_epoch() else { return };
        self.update_log_start(id, env);
        if let Role::Leader { .. } = role
            && let Some(model) = env.machine.model(id)
        {
            env.oracle.follow_unclean_leader(id, epoch, model.appended.end());
            env.oracle.on_partition_leader(id, epoch, (self.id, broker_epoch), &model.appended);
        }
    }

    /// Updates and checks the log start offset, which retention, DeleteRecords or the leader may have
    /// advanced.
    fn update_log_start(&self, id: TopicIdPartition, env: &mut Env<'_>) {
        if let Some(start) = env.machine.update_log_start(id) {
            env.oracle.check_log_start(id, self.id, start);
        }
    }
}
