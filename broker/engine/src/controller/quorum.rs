//! Drives [`QuorumNode`] on shard 0: ticks, the journal, messages and committed entries.
//!
//! Inputs are followed by [`Quorum::dispatch_output`], which passes records to the journal task, messages to
//! [`super::peers`], and committed entries to the [`super::apply`] task. None of this awaits, so inputs never
//! overlap.
//!
//! A standalone node has no periodic ticks and no messages: it elects itself once, and an entry is committed
//! when it is durable in the journal.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use coord::health::ExclusionReason;
use coord::metadata::decode_entry;
use coord::quorum::{
    ConfirmedRead, JournalRecord, LeaderChange, LogPosition, MemberChange, MemberStatus, Members,
    MessageError, PersistRequest, QuorumConfig, QuorumError, QuorumMessage, QuorumNode, RecoveredState,
};
use coord::recovery::{find_lost_topic, recoveries_before};
use coord::types::BrokerId;
use futures::future::{Either, select};
use storage::MonotonicMs;
use tokio::sync::{Notify, mpsc, oneshot};
use uuid::Uuid;

use super::apply::Stage;
use super::config::millis;
use super::host::{ControllerHost, QuorumEvent, fail};
use super::journal::{JournalSize, decode_image};
use super::metrics::QuorumCounters;
use super::peers::Peers;
use super::watched::Watched;
use super::{ControllerError, format};
use crate::metadata::backlog::{Batch, CommittedChange, next_batch};

const LOGGER: &str = "broker::controller::quorum";

/// The minimum election timeout, in ticks.
const ELECTION_TICKS: usize = 10;
/// The leader's heartbeat interval, in ticks.
const HEARTBEAT_TICKS: usize = 2;

/// The maximum total size of uncommitted proposals.
const UNCOMMITTED_BYTES_MAX: u64 = 256 << 20;

/// The quorum as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The leader, or [`BrokerId::NONE`].
    pub leader: BrokerId,
    pub term: u64,
    /// The last entry that is known to be committed.
    pub commit_index: u64,
    /// The last entry of this node's log.
    pub last_index: u64,
    /// All members; empty if this node does not lead.
    pub members: Vec<MemberStatus>,
}

impl Default for QuorumStatus {
    fn default() -> Self {
        QuorumStatus { leader: BrokerId::NONE, term: 0, commit_index: 0, last_index: 0, members: Vec::new() }
    }
}

/// The sender of a quorum message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageOrigin {
    pub node: BrokerId,
    /// The id of the node's data directory.
    pub directory: Uuid,
}

/// A caller that waits until an entry is committed or known to be lost.
struct CommitWaiter {
    position: LogPosition,
    since_ms: MonotonicMs,
    result_tx: oneshot::Sender<Result<u64, ControllerError>>,
}

/// This node's side of the metadata quorum; lives on shard 0.
pub struct Quorum<H: ControllerHost> {
    /// Weak because the shard owns the quorum.
    shard: Weak<H>,
    me: BrokerId,
    node: RefCell<QuorumNode>,
    journal: mpsc::UnboundedSender<PersistRequest>,
    journal_size: Rc<JournalSize>,
    /// The number of the last [`PersistRequest`] handed to the journal.
    submitted: Cell<u64>,
    /// The number of the last durable `PersistRequest`.
    durable: Watched<u64>,
    peers: Peers,
    backlog: RefCell<VecDeque<CommittedChange>>,
    /// Wakes the apply task whenever it may have work.
    pub(super) apply_signal: Notify,
    wants_snapshot: Cell<bool>,
    waiters: RefCell<VecDeque<CommitWaiter>>,
    leadership: Watched<LeaderChange>,
    read: Watched<ConfirmedRead>,
    /// Messages from other nodes are ignored until this is set.
    accepts_messages: Cell<bool>,
    /// The unregistered directory ids whose messages were ignored, so that each is logged only once.
    unknown_directories: RefCell<BTreeSet<Uuid>>,
    /// Whether the leader relies on entries that this node has acknowledged and then lost.
    has_lost_entries: Watched<bool>,
    /// Whether the leader's log is known to contain all entries that this node has committed.
    is_verified: Watched<bool>,
    /// When each member last responded, unless its link has closed since.
    last_response_ms: RefCell<BTreeMap<BrokerId, MonotonicMs>>,
    /// The candidate that this node has voted for in the current term.
    pub(super) voted_for: Cell<BrokerId>,
    pub(super) counters: QuorumCounters,
}

impl<H: ControllerHost> Quorum<H> {
    /// Creates the quorum from the recovered state. The receiver yields the records for the journal to
    /// persist.
    pub fn new(
        shard: &Rc<H>,
        recovered: &RecoveredState,
        journal_size: Rc<JournalSize>,
    ) -> Result<(Rc<Quorum<H>>, mpsc::UnboundedReceiver<PersistRequest>), QuorumError> {
        let me = shard.broker_id();
        let config = QuorumConfig {
            node_id: me,
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: HEARTBEAT_TICKS,
            message_bytes_max: shard.controller_config().message_bytes_max,
            uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
            seed: shard.random_bits(),
        };
        let (journal, persists) = mpsc::unbounded_channel();
        let quorum = Quorum {
            shard: Rc::downgrade(shard),
            me,
            node: RefCell::new(QuorumNode::new(config, recovered)?),
            journal,
            journal_size,
            submitted: Cell::new(0),
            durable: Watched::default(),
            peers: Peers::default(),
            backlog: RefCell::default(),
            apply_signal: Notify::new(),
            wants_snapshot: Cell::new(false),
            waiters: RefCell::default(),
            leadership: Watched::default(),
            read: Watched::default(),
            accepts_messages: Cell::new(false),
            unknown_directories: RefCell::default(),
            has_lost_entries: Watched::default(),
            is_verified: Watched::default(),
            last_response_ms: RefCell::default(),
            voted_for: Cell::new(recovered.hard_state.voted_for),
            counters: QuorumCounters::default(),
        };
        Ok((Rc::new(quorum), persists))
    }

    fn shard(&self) -> Rc<H> {
        self.shard.upgrade().expect("the shard owns the quorum")
    }

    // ---- inputs

    /// Ticks until shutdown. A standalone node needs only one tick, to elect itself.
    pub async fn run_clock(self: Rc<Self>) {
        let shard = self.shard();
        let tick = shard.controller_config().election_timeout / ELECTION_TICKS as u32;
        self.input(QuorumNode::tick);
        if shard.controller_config().is_standalone() {
            return;
        }
        while !shard.is_closing() {
            shard.sleep(tick).await;
            self.input(QuorumNode::tick);
        }
    }

    /// Starts accepting messages from other nodes.
    pub fn accept_messages(&self) {
        self.accepts_messages.set(true);
    }

    /// Handles a message from a peer. Returns false if it is invalid.
    ///
    /// Votes and acknowledgements are ignored if the sender's directory id differs from the registered one,
    /// because it has lost its earlier votes and entries (KIP-853). Its other messages are subject to the
    /// usual log and term checks.
    pub fn receive(self: &Rc<Self>, sender: MessageOrigin, frame: &[u8]) -> bool {
        if !self.accepts_messages.get() {
            return true;
        }
        let from = sender.node;
        self.counters.received_bytes.add(frame.len() as u64);
        let message = match QuorumMessage::decode(frame) {
            Ok(message) => message,
            Err(error) => {
                self.shard().on_quorum_event(QuorumEvent::Rejected(&error));
                broker_log::warn!(node = from.0, %error, "rejected a metadata quorum message");
                return false;
            }
        };
        if message.is_response() {
            self.counters.responses.increment();
            if !self.has_expected_directory(sender) {
                return true;
            }
            self.last_response_ms.borrow_mut().insert(from, self.shard().now_ms());
        }
        if message.is_vote_request() {
            self.peers.redial(from);
        }
        if let Some((index, loss)) = self.snapshot_divergence(&message) {
            self.input(QuorumNode::diverge);
            self.shard().on_quorum_event(QuorumEvent::Rejected(&MessageError::Diverged(index)));
            self.report_divergence(from, &format!("the leader's snapshot lacks {loss}"));
            return true;
        }
        let result = self.input(|node| node.receive(from, message));
        if let Err(error) = &result {
            self.shard().on_quorum_event(QuorumEvent::Rejected(error));
        }
        if let Err(error @ MessageError::Diverged(_)) = &result {
            self.report_divergence(from, &error.to_string());
            return true;
        }
        if let Err(error @ MessageError::LostEntries { .. }) = &result {
            if self.has_lost_entries.set(true) {
                broker_log::warn!(node = from.0, %error, "this node has lost metadata log entries that it acknowledged");
            }
            return true;
        }
        if let Err(error) = &result {
            broker_log::warn!(node = from.0, %error, "rejected a metadata quorum message");
        }
        result.is_ok()
    }

    /// If the message is a snapshot that diverges from this node's history, returns its index and a
    /// description of what it lacks. A snapshot from a quorum recovery is exempt, because the operator has
    /// chosen its history.
    fn snapshot_divergence(&self, message: &QuorumMessage) -> Option<(u64, String)> {
        let snapshot = message.snapshot().filter(|_| !self.has_diverged())?;
        let (snapshot_index, commit_index) = (snapshot.position.index, self.last_committed().index);
        if snapshot_index < commit_index
            || recoveries_before(snapshot_index) != recoveries_before(commit_index)
        {
            return None;
        }
        let (earlier, later) = (self.shard().image(), decode_image(&snapshot.data).ok()?);
        let topic = find_lost_topic(&earlier, &later).map(|topic| format!("topic {topic}, or changes of it"));
        let records = later.lacks_records_of(&earlier).then(|| "committed metadata records".to_owned());
        Some((snapshot_index, topic.or(records)?))
    }

    /// Logs a divergence. A starting or controller-only node stays up to report its state. A serving broker
    /// stops, because it must not lead partitions based on metadata that the cluster does not have.
    fn report_divergence(&self, leader: BrokerId, evidence: &str) {
        let shard = self.shard();
        broker_log::error!(leader = leader.0, evidence, "{}", ExclusionReason::Diverged);
        if shard.controller_config().is_broker && shard.metadata().applied.stage() != Stage::Loading {
            shard.fail(ExclusionReason::Diverged.to_string());
        }
    }

    /// Whether this node has left the quorum because the leader lacks entries that this node has committed.
    pub fn has_diverged(&self) -> bool {
        self.node.borrow().has_diverged()
    }

    /// Waits until the leader is known to have all of this node's committed entries, or this node is found to
    /// have lost entries.
    pub(super) async fn wait_until_verified(&self) {
        select(
            pin!(self.is_verified.wait_for(|is_verified| is_verified)),
            pin!(self.wait_for_lost_entries()),
        )
        .await;
    }

    /// Waits until the leader is found to rely on entries that this node does not have.
    pub(super) async fn wait_for_lost_entries(&self) {
        self.has_lost_entries.wait_for(|is_lost| is_lost).await;
    }

    fn has_expected_directory(&self, sender: MessageOrigin) -> bool {
        let image = self.shard().image();
        let is_mismatch = image.node(sender.node).is_some_and(|known| known.directory != sender.directory);
        if is_mismatch && self.unknown_directories.borrow_mut().insert(sender.directory) {
            broker_log::warn!(
                node = sender.node.0,
                "a node's directory id differs from the registered one; ignoring its votes in the metadata quorum"
            );
        }
        !is_mismatch
    }

    /// Called when all persist requests up to `number` are durable.
    pub fn on_persisted(self: &Rc<Self>, number: u64) {
        self.input(|node| node.on_persisted(number));
        self.durable.set(number);
    }

    /// Waits until everything handed to the journal so far is durable.
    pub(super) async fn wait_until_synced(&self) {
        let submitted = self.submitted.get();
        self.durable.wait_for(|durable| durable >= submitted).await;
    }

    /// Called when the link to a member has closed or cannot be opened.
    pub(super) fn on_disconnected(self: &Rc<Self>, from: BrokerId) {
        self.last_response_ms.borrow_mut().remove(&from);
        self.input(|node| node.on_disconnected(from));
    }

    /// Called when a member refuses connections.
    pub(super) fn on_member_down(self: &Rc<Self>, member: BrokerId) {
        self.input(|node| node.on_peer_down(member));
    }

    /// Called when a snapshot has been sent or dropped.
    pub(super) fn on_snapshot_sent(&self, to: BrokerId, is_sent: bool) {
        // The resulting output is dispatched with the next tick.
        self.node.borrow_mut().report_snapshot(to, is_sent);
    }

    pub fn propose(self: &Rc<Self>, data: Vec<u8>) -> Result<LogPosition, ControllerError> {
        self.input(|node| node.propose(data)).map_err(ControllerError::from)
    }

    /// Returns an index that covers all entries committed before the call. Fails on a leader that has been
    /// replaced, even if it has not noticed yet.
    pub(super) async fn read_index(self: &Rc<Self>) -> Result<u64, ControllerError> {
        let known = self.leadership();
        let number = self.input(QuorumNode::read_index).map_err(|_| ControllerError::NotActive)?;
        let confirmed = pin!(self.read.wait_for(move |read| read.number >= number));
        match select(confirmed, pin!(self.wait_for_leadership(move |current| current != known))).await {
            Either::Left((read, _)) => Ok(read.index),
            Either::Right(_) => Err(ControllerError::NotActive),
        }
    }

    /// Proposes a membership change, and returns its index once it is committed.
    pub async fn change_members(self: &Rc<Self>, change: MemberChange) -> Result<u64, ControllerError> {
        let position = self.input(|node| node.change_members(change))?;
        self.wait_for_commit(position).await
    }

    /// Like [`Quorum::change_members`], but returns once the change is in this node's log. It may never be
    /// committed.
    pub(super) async fn append_member_change(
        self: &Rc<Self>,
        change: MemberChange,
    ) -> Result<(), ControllerError> {
        self.input(|node| node.change_members(change))?;
        self.wait_until_synced().await;
        Ok(())
    }

    /// Starts a leadership transfer to the most up-to-date responsive voter, and returns that voter. `None`
    /// if there is none, or this node is not the leader.
    pub fn transfer_leadership(self: &Rc<Self>) -> Option<BrokerId> {
        let members = self.status().members;
        let others =
            members.iter().filter(|member| member.is_voter && member.is_active && member.id != self.me);
        let successor = others.max_by_key(|member| member.matched)?.id;
        self.input(|node| node.transfer_leadership(successor)).ok().map(|()| successor)
    }

    fn input<R>(self: &Rc<Self>, input: impl FnOnce(&mut QuorumNode) -> R) -> R {
        let result = input(&mut self.node.borrow_mut());
        if let Err(error) = self.dispatch_output() {
            fail(&*self.shard(), &error);
        }
        result
    }

    // ---- outputs

    /// Passes the node's output to the journal, the peers and the apply task.
    fn dispatch_output(self: &Rc<Self>) -> Result<(), ControllerError> {
        let shard = self.shard();
        let output = self.node.borrow_mut().output();
        for persist in output.persist {
            self.submitted.set(persist.number);
            self.update_metrics(&persist);
            // The receiver is dropped only at shutdown, or after a journal failure, which stops the node.
            let _ = self.journal.send(persist);
        }
        for message in output.messages {
            self.peers.send(&shard, self, message);
        }
        if let Some(snapshot) = output.snapshot {
            shard.on_quorum_event(QuorumEvent::SnapshotRestored(snapshot.position));
            let image = Box::new(decode_image(&snapshot.data)?);
            format::raise(&*shard, image.format_version())?;
            self.backlog.borrow_mut().push_back(CommittedChange::Snapshot(snapshot.position.index, image));
        }
        for entry in &output.committed {
            shard.on_quorum_event(QuorumEvent::Committed(entry));
            let index = entry.position.index;
            let records = match entry.data.is_empty() {
                true => Vec::new(),
                false => decode_entry(&entry.data).map_err(|error| {
                    ControllerError::Failed(format!("invalid metadata log entry {index}: {error}"))
                })?,
            };
            format::on_records_committed(&*shard, &records)?;
            self.backlog.borrow_mut().push_back(CommittedChange::Entry(index, records));
            self.complete_waiters(entry.position);
        }
        if let Some(read) = output.read {
            self.read.set(read);
        }
        if output.wants_snapshot {
            self.wants_snapshot.set(true);
        }
        self.update_leadership();
        self.apply_signal.notify_one();
        Ok(())
    }

    fn update_metrics(&self, persist: &PersistRequest) {
        let is_leader = self.node.borrow().leader() == self.me;
        for record in &persist.records {
            match record {
                JournalRecord::HardState(state) => self.voted_for.set(state.voted_for),
                // A rewrite repeats entries that have been counted.
                JournalRecord::Entry(_) if persist.rewrites => {}
                JournalRecord::Entry(_) if is_leader => self.counters.appended_entries.increment(),
                JournalRecord::Entry(_) => self.counters.received_entries.increment(),
                JournalRecord::Snapshot(_) => {}
            }
        }
    }

    /// Completes the waiters for all entries up to `committed`.
    fn complete_waiters(&self, committed: LogPosition) {
        let mut waiters = self.waiters.borrow_mut();
        while waiters.front().is_some_and(|waiter| waiter.position.index <= committed.index) {
            let CommitWaiter { position, since_ms, result_tx } = waiters.pop_front().expect("checked above");
            self.counters.commits.increment();
            self.counters.commit_time_ms.add((self.shard().now_ms() - since_ms).max(0) as u64);
            let is_lost = position.index == committed.index && position.term != committed.term;
            // The caller may have stopped waiting.
            let _ =
                result_tx.send(if is_lost { Err(ControllerError::NotActive) } else { Ok(position.index) });
        }
    }

    fn update_leadership(&self) {
        let node = self.node.borrow();
        // A log that holds at most the bootstrap entry needs no verification: it has no history that the
        // leader could lack.
        self.is_verified.set(node.is_verified() || node.last_index() <= 1);
        let current = LeaderChange { leader: node.leader(), term: node.term() };
        if self.leadership.set(current) {
            self.counters.time_election(current.leader, self.shard().now_ms());
            self.shard().on_quorum_event(QuorumEvent::Leader(current));
            broker_log::info!(
                leader = current.leader.0,
                term = current.term,
                "metadata quorum leader or term changed"
            );
        }
        if current.leader != self.me {
            // This node cannot know whether the waiters' entries will be committed.
            self.waiters
                .take()
                .into_iter()
                .for_each(|waiter| drop(waiter.result_tx.send(Err(ControllerError::NotActive))));
        }
    }

    // ---- queries

    /// Resolves with the entry's index once it is committed. An error means that the entry is lost or its
    /// outcome is unknown.
    pub fn wait_for_commit(
        &self,
        position: LogPosition,
    ) -> impl Future<Output = Result<u64, ControllerError>> + use<H> {
        let (result_tx, result_rx) = oneshot::channel();
        if self.last_committed().index >= position.index {
            let _ = result_tx.send(Ok(position.index));
        } else {
            let since_ms = self.shard().now_ms();
            self.waiters.borrow_mut().push_back(CommitWaiter { position, since_ms, result_tx });
        }
        async move { result_rx.await.unwrap_or(Err(ControllerError::Stopped)) }
    }

    /// The current term, if this node is the leader and all entries of earlier terms are committed.
    pub fn active_term(&self) -> Option<u64> {
        let node = self.node.borrow();
        node.is_active_leader().then(|| node.term())
    }

    /// The last entry that is known to be committed.
    pub fn last_committed(&self) -> LogPosition {
        self.node.borrow().applied()
    }

    /// The current leader and term.
    pub fn leadership(&self) -> LeaderChange {
        self.leadership.get()
    }

    /// Waits until the leader and term satisfy `condition`.
    pub(super) async fn wait_for_leadership(&self, condition: impl Fn(LeaderChange) -> bool) {
        self.leadership.wait_for(condition).await;
    }

    pub fn members(&self) -> Members {
        self.node.borrow().members().clone()
    }

    /// The quorum's state, for DescribeQuorum, metrics and health checks.
    pub fn status(&self) -> QuorumStatus {
        let (node, shard, last_response_ms) =
            (self.node.borrow(), self.shard(), self.last_response_ms.borrow());
        let timeout_ms = millis(shard.controller_config().election_timeout);
        // Raft's own flag is cleared once per election timeout, so it would intermittently show healthy
        // members as inactive.
        let with_activity = |member: MemberStatus| {
            let has_responded = last_response_ms
                .get(&member.id)
                .is_some_and(|response_ms| shard.now_ms() - *response_ms < timeout_ms);
            MemberStatus { is_active: has_responded || member.id == self.me, ..member }
        };
        QuorumStatus {
            leader: node.leader(),
            term: node.term(),
            commit_index: node.applied().index,
            last_index: node.last_index(),
            members: node.member_status().into_iter().map(with_activity).collect(),
        }
    }

    /// The members with an open outbound link.
    pub fn connected_members(&self) -> Vec<BrokerId> {
        self.peers.connected_members()
    }

    /// The members that refuse connections, and since when.
    pub(super) fn down_members(&self) -> Vec<(BrokerId, MonotonicMs)> {
        self.peers.down_members()
    }

    /// The committed entries that the apply task has not taken yet.
    pub(super) fn backlog(&self) -> std::cell::Ref<'_, VecDeque<CommittedChange>> {
        self.backlog.borrow()
    }

    /// Removes the oldest item of the backlog.
    pub(super) fn take_committed(&self) -> Option<CommittedChange> {
        self.backlog.borrow_mut().pop_front()
    }

    /// Removes the next batch for the shards from the backlog. Also returns the index of its last entry.
    pub(super) fn take_batch(&self) -> Option<(u64, Batch)> {
        next_batch(&mut self.backlog.borrow_mut())
    }

    /// Whether a snapshot should be taken as soon as all committed entries are applied.
    pub(super) fn wants_snapshot(&self) -> bool {
        let bytes_min = self.shard().controller_config().snapshot_bytes_min;
        self.wants_snapshot.get()
            || self.journal_size.has_grown(bytes_min) && self.node.borrow().entries_since_snapshot() > 0
    }

    /// Compacts the log into a snapshot. `image` must be the state after the last committed entry.
    pub(super) fn on_snapshot_taken(self: &Rc<Self>, image: Bytes) {
        self.wants_snapshot.set(false);
        self.input(|node| node.compact(image));
    }
}
