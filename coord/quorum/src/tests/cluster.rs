//! A simulated cluster of controllers with their disks and network.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use coord_base::types::BrokerId;

use super::super::journal::{JournalRecord, bootstrap, recover};
use super::super::output::{CommittedEntry, ConfirmedRead, LogPosition, PersistRequest};
use super::super::{MemberChange, MessageError, QuorumConfig, QuorumError, QuorumMessage, QuorumNode};

struct Controller {
    node: Option<QuorumNode>,
    durable: Vec<Vec<u8>>,
    unsynced: VecDeque<PersistRequest>,
    /// The values of the committed entries, in order.
    image: Vec<u64>,
}

/// A simulated quorum that panics when an invariant is violated.
pub(super) struct Cluster {
    controllers: BTreeMap<BrokerId, Controller>,
    pub(super) network: Vec<(BrokerId, BrokerId, Vec<u8>)>,
    seed: u64,
    /// A node whose inbound and outbound messages are dropped.
    pub(super) isolated: Option<BrokerId>,
    /// A node that is isolated and receives no ticks.
    pub(super) frozen: Option<BrokerId>,
    /// A voter was rolled back, so Raft no longer guarantees agreement.
    pub(super) may_diverge: bool,
    pub(super) committed: BTreeMap<u64, CommittedEntry>,
    pub(super) leaders: BTreeMap<u64, BrokerId>,
    /// The last confirmed read of each controller.
    pub(super) reads: BTreeMap<BrokerId, ConfirmedRead>,
    pub(super) messages_sent: u64,
    /// The first messages sent, and all snapshot messages.
    pub(super) sample: Vec<Vec<u8>>,
}

fn encode_image(image: &[u64]) -> Bytes {
    image.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<u8>>().into()
}

fn decode_image(data: &[u8]) -> Vec<u64> {
    data.chunks_exact(8).map(|chunk| u64::from_be_bytes(chunk.try_into().expect("8 bytes"))).collect()
}

impl Cluster {
    pub(super) fn new(voters: i32, seed: u64) -> Self {
        let ids: Vec<BrokerId> = (0..voters).map(BrokerId).collect();
        let mut cluster = Cluster {
            controllers: BTreeMap::new(),
            network: Vec::new(),
            seed,
            isolated: None,
            frozen: None,
            may_diverge: false,
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            reads: BTreeMap::new(),
            messages_sent: 0,
            sample: Vec::new(),
        };
        for id in &ids {
            let journal = bootstrap(&ids, Bytes::new());
            cluster.add(*id, journal);
        }
        cluster
    }

    fn add(&mut self, id: BrokerId, journal: Vec<JournalRecord>) {
        let durable = journal.iter().map(JournalRecord::encode).collect();
        let controller = Controller { node: None, durable, unsynced: VecDeque::new(), image: Vec::new() };
        self.controllers.insert(id, controller);
        self.restart(id);
    }

    /// Starts a controller with an empty disk.
    pub(super) fn join(&mut self, id: BrokerId) {
        self.add(id, Vec::new());
    }

    pub(super) fn ids(&self) -> Vec<BrokerId> {
        self.controllers.keys().copied().collect()
    }

    pub(super) fn is_up(&self, id: BrokerId) -> bool {
        self.controllers[&id].node.is_some()
    }

    pub(super) fn node(&self, id: BrokerId) -> &QuorumNode {
        self.controllers[&id].node.as_ref().expect("the node is up")
    }

    pub(super) fn image(&self, id: BrokerId) -> &[u64] {
        &self.controllers[&id].image
    }

    pub(super) fn applied(&self, id: BrokerId) -> u64 {
        self.node(id).applied().index
    }

    pub(super) fn restart(&mut self, id: BrokerId) {
        let controller = self.controllers.get_mut(&id).expect("a controller");
        let records =
            controller.durable.iter().map(|bytes| JournalRecord::decode(bytes).expect("a valid record"));
        let recovered = recover(records).expect("a journal without gaps");
        controller.image =
            recovered.snapshot.as_ref().map_or(Vec::new(), |snapshot| decode_image(&snapshot.data));
        let config = QuorumConfig {
            node_id: id,
            election_ticks: 10,
            heartbeat_ticks: 2,
            message_bytes_max: 200,
            uncommitted_bytes_max: 1 << 20,
            seed: self.seed,
        };
        controller.node = Some(QuorumNode::new(config, &recovered).expect("a valid journal"));
        self.process_output(id);
    }

    pub(super) fn back_up(&self, id: BrokerId) -> Vec<Vec<u8>> {
        self.controllers[&id].durable.clone()
    }

    pub(super) fn restore(&mut self, id: BrokerId, backup: Vec<Vec<u8>>) {
        self.crash(id, 0);
        self.controllers.get_mut(&id).expect("a controller").durable = backup;
        self.restart(id);
    }

    /// Crashes a node. Only its first `surviving` unsynced writes reach the disk.
    pub(super) fn crash(&mut self, id: BrokerId, surviving: usize) {
        let controller = self.controllers.get_mut(&id).expect("a controller");
        controller.node = None;
        let surviving = surviving.min(controller.unsynced.len());
        let surviving: Vec<PersistRequest> = controller.unsynced.drain(..surviving).collect();
        surviving.into_iter().for_each(|persist| write(controller, persist));
        controller.unsynced.clear();
    }

    fn input<R>(&mut self, id: BrokerId, input: impl FnOnce(&mut QuorumNode) -> R) -> Option<R> {
        let result = self.controllers.get_mut(&id)?.node.as_mut().map(input);
        self.process_output(id);
        result
    }

    pub(super) fn tick(&mut self, id: BrokerId) {
        if self.frozen != Some(id) {
            self.input(id, QuorumNode::tick);
        }
    }

    pub(super) fn propose(&mut self, id: BrokerId, number: u64) -> Result<LogPosition, QuorumError> {
        self.input(id, |node| node.propose(number.to_be_bytes().to_vec())).expect("the node is up")
    }

    pub(super) fn read_index(&mut self, id: BrokerId) -> Result<u64, QuorumError> {
        self.input(id, QuorumNode::read_index).expect("the node is up")
    }

    pub(super) fn change(&mut self, id: BrokerId, change: MemberChange) -> Result<LogPosition, QuorumError> {
        self.input(id, |node| node.change_members(change)).expect("the node is up")
    }

    pub(super) fn transfer_leadership(&mut self, id: BrokerId, to: BrokerId) {
        self.input(id, |node| node.transfer_leadership(to))
            .expect("the node is up")
            .expect("the node is the leader");
    }

    /// Reports to `id` that `peer` is down.
    pub(super) fn report_down(&mut self, id: BrokerId, peer: BrokerId) {
        self.input(id, |node| node.on_peer_down(peer));
    }

    pub(super) fn snapshot(&mut self, id: BrokerId) {
        let image = encode_image(&self.controllers[&id].image);
        self.input(id, |node| node.compact(image));
    }

    pub(super) fn receive(
        &mut self,
        id: BrokerId,
        from: BrokerId,
        message: QuorumMessage,
    ) -> Result<(), MessageError> {
        self.input(id, |node| node.receive(from, message)).unwrap_or(Ok(()))
    }

    /// Makes all pending writes durable.
    pub(super) fn sync(&mut self, id: BrokerId) {
        while let Some(controller) = self.controllers.get_mut(&id)
            && let Some(persist) = controller.unsynced.pop_front()
        {
            let number = persist.number;
            write(controller, persist);
            self.input(id, |node| node.on_persisted(number));
        }
    }

    pub(super) fn deliver(&mut self, index: usize, duplicate: bool) {
        let (from, to, bytes) = match duplicate {
            true => self.network[index].clone(),
            false => self.network.remove(index),
        };
        if [self.isolated, self.frozen].iter().flatten().any(|id| *id == from || *id == to) {
            return;
        }
        let message = QuorumMessage::decode(&bytes).expect("a valid message");
        let is_snapshot = message.is_snapshot();
        match self.receive(to, from, message) {
            Err(MessageError::Diverged(_) | MessageError::LostEntries { .. }) if self.may_diverge => {}
            received => received.expect("the message is accepted"),
        }
        if is_snapshot {
            self.input(from, |node| node.report_snapshot(to, true));
        }
    }

    /// Ticks all nodes, syncing every write and delivering every message.
    pub(super) fn settle(&mut self, ticks: usize) {
        for _ in 0..ticks {
            for id in self.ids() {
                self.tick(id);
            }
            loop {
                self.ids().into_iter().for_each(|id| self.sync(id));
                if self.network.is_empty() {
                    break;
                }
                self.deliver(0, false);
            }
        }
    }

    /// Ticks until there is an active leader, and returns it.
    pub(super) fn elect(&mut self) -> BrokerId {
        for _ in 0..100 {
            self.settle(1);
            if let Some(id) = self
                .ids()
                .into_iter()
                .find(|id| self.frozen != Some(*id) && self.is_up(*id) && self.node(*id).is_active_leader())
            {
                return id;
            }
        }
        panic!("no leader was elected");
    }

    fn process_output(&mut self, id: BrokerId) {
        let controller = self.controllers.get_mut(&id).expect("a controller");
        let Some(node) = &mut controller.node else { return };
        let output = node.output();
        controller.unsynced.extend(output.persist);
        self.reads.extend(output.read.map(|read| (id, read)));
        if let Some(snapshot) = output.snapshot {
            controller.image = decode_image(&snapshot.data);
        }
        for entry in output.committed {
            if !entry.data.is_empty() {
                controller.image.extend(decode_image(&entry.data));
            }
            let known = self.committed.entry(entry.position.index).or_insert_with(|| entry.clone());
            assert!(*known == entry || self.may_diverge, "all nodes agree on every entry");
        }
        if let Some(change) = output.leader
            && change.leader.is_some()
        {
            let known = *self.leaders.entry(change.term).or_insert(change.leader);
            assert!(known == change.leader || self.may_diverge, "a term has one leader");
        }
        let expected: Vec<u64> = self
            .committed
            .range(..=controller.node.as_ref().expect("the node is up").applied().index)
            .flat_map(|(_, entry)| decode_image(&entry.data))
            .collect();
        assert!(controller.image == expected || self.may_diverge, "the image is a function of the log");
        for message in output.messages {
            let bytes = message.encode();
            self.messages_sent += 1;
            if self.sample.len() < 60 || message.is_snapshot() {
                self.sample.push(bytes.clone());
            }
            self.network.push((id, message.to(), bytes));
        }
        if output.wants_snapshot {
            self.snapshot(id);
        }
    }
}

fn write(controller: &mut Controller, persist: PersistRequest) {
    if persist.rewrites {
        controller.durable.clear();
    }
    controller.durable.extend(persist.records.iter().map(JournalRecord::encode));
}
