//! The quorum's node, its journal, and what is committed: the controller's image has it at once, and the shard when its turn comes.

use broker_engine::metadata::backlog::Committed;
use bytes::Bytes;
use coord::metadata::{MetadataImage, decode_entry, encode_entry};
use coord::quorum::{CommittedEntry, Output, QuorumMessage};
use coord::types::BrokerId;

use super::{Env, Message, Out, Process, Registration};

/// An image as the data of a snapshot.
pub fn encode_image(image: &MetadataImage) -> Bytes {
    encode_entry(&image.snapshot()).into()
}

/// The image of a snapshot's data; an empty one at the beginning of a cluster.
pub fn decode_image(data: &Bytes) -> MetadataImage {
    let mut image = MetadataImage::new();
    if !data.is_empty() {
        let records = decode_entry(data).expect("snapshots are encoded here");
        image.replay_all(&records).expect("a snapshot is a whole image");
    }
    image
}

impl Process {
    pub(super) fn quorum_received(&mut self, peer: BrokerId, bytes: &Bytes, env: &mut Env<'_>) {
        let message = QuorumMessage::decode(bytes).expect("messages are encoded here");
        if message.is_snapshot() {
            self.send(peer, Message::SnapshotArrived, env);
        }
        self.quorum.receive(peer, message).expect("it is for this node and from that one");
    }

    /// Does everything that the quorum's node wants done.
    pub(super) fn carry_out_quorum(&mut self, env: &mut Env<'_>) {
        loop {
            let output = self.quorum.output();
            if output.is_empty() {
                return;
            }
            let Output { persist, messages, snapshot, committed, wants_snapshot, leader } = output;
            persist.into_iter().for_each(|persist| env.journal.push(persist));
            if let Some(snapshot) = snapshot {
                env.trace
                    .note(|| format!("broker {} restores a snapshot at {:?}", self.id, snapshot.position));
                env.oracle.count("quorum snapshots restored", 1);
                self.image = decode_image(&snapshot.data);
                let image = Box::new(self.image.clone());
                self.publish(Committed::Snapshot(snapshot.position.index, image), env);
            }
            for entry in &committed {
                self.apply(entry, env);
            }
            if let Some(change) = leader
                && change.leader.is_some()
            {
                env.oracle.quorum_leads(change.term, change.leader);
                env.trace.note(|| {
                    format!("broker {} sees controller {} of term {}", self.id, change.leader, change.term)
                });
            }
            if wants_snapshot {
                self.quorum.snapshot_taken(encode_image(&self.image));
            }
            for message in messages {
                let to = message.to();
                if message.is_snapshot() && !self.connected.contains_key(&to) {
                    self.quorum.snapshot_sent(to, false);
                } else if message.is_snapshot() {
                    self.snapshots_sent.insert(to);
                }
                self.send(to, Message::Quorum(message.encode().into()), env);
            }
            env.oracle.image_at(self.id, self.quorum.applied().index, &self.image);
        }
    }

    fn apply(&mut self, entry: &CommittedEntry, env: &mut Env<'_>) {
        env.oracle.entry_committed(self.id, entry);
        let mut records = Vec::new();
        if !entry.data.is_empty() {
            records = decode_entry(&entry.data).expect("entries are encoded here");
            if let Err(error) = self.image.replay_all(&records) {
                env.oracle.fail(None, format!("broker {}: {error}", self.id));
            }
            env.trace.note(|| format!("broker {} applies {:?} {records:?}", self.id, entry.position));
        }
        self.publish(Committed::Entry(entry.position.index, records), env);
        self.decision_applied(entry.position, env);
    }

    /// What is committed reaches the shard. Its logs are opened when this process is registered; before, the metadata speaks of an earlier one.
    fn publish(&mut self, committed: Committed, env: &mut Env<'_>) {
        let registered =
            self.image.broker(self.id).filter(|broker| broker.incarnation_id == self.incarnation_id);
        let registered = registered.map(|broker| broker.broker_epoch);
        if let Registration::Registered(known) = self.registration
            && registered != Some(known)
        {
            return env.out.push(Out::Exit("its registration has been replaced"));
        }
        if let Err(error) = env.shard.shard().take(committed) {
            env.oracle.fail(None, format!("broker {}: {error}", self.id));
        }
        if let (Some(epoch), Registration::Unknown) = (registered, self.registration) {
            env.trace.note(|| format!("broker {} is registered with epoch {epoch}", self.id));
            self.registration = Registration::Registered(epoch);
            env.shard.open();
        }
    }
}
