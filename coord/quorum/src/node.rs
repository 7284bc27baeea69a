//! The Raft state machine of one controller.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use coord_base::codec::{Reader, RecordError, Writer};
use coord_base::splitmix::mix;
use coord_base::types::BrokerId;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, EntryType, HardState, Message, MessageType,
};
use raft::{Config, INVALID_ID, RawNode, SnapshotStatus, StateRole};
use thiserror::Error;

use super::divergence;
use super::journal::{JournalRecord, JournalSnapshot, RecoveredState};
use super::log::{Log, broker_id, from_hard_state, from_raft_entry, from_raft_snapshot, members, raft_id};
use super::membership::{MemberChange, MemberStatus, Members};
use super::message::{DIVERGED, MessageError, QuorumMessage};
use super::output::{
    CommittedEntry, ConfirmedRead, LeaderChange, LogPosition, Output, PersistRequest, QuorumSnapshot,
};
use super::pre_votes::{PreVotes, UNVERIFIED};

/// The Raft settings of a controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumConfig {
    pub node_id: BrokerId,
    /// The minimum election timeout. The actual timeout is randomized up to twice this value.
    pub election_ticks: usize,
    /// Ticks between two heartbeats of the leader.
    pub heartbeat_ticks: usize,
    /// The maximum size of the entries in one message. A larger entry is sent alone.
    pub message_bytes_max: u64,
    /// The size of uncommitted proposals beyond which new ones are rejected.
    pub uncommitted_bytes_max: u64,
    /// The seed for election timeouts.
    pub seed: u64,
}

/// The reason why a quorum operation failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum QuorumError {
    #[error("this node is not the metadata quorum leader; the leader is node {leader}")]
    NotLeader {
        /// The current leader, or [`BrokerId::NONE`].
        leader: BrokerId,
    },
    /// Too many bytes are uncommitted, a leadership transfer is in progress, or a new leader cannot serve
    /// reads yet.
    #[error("the metadata quorum is not accepting proposals")]
    Busy,
    /// The previous membership change is not committed yet.
    #[error("another quorum membership change is in progress")]
    ChangeInProgress,
    /// The learner is too far behind to be promoted.
    #[error("node {0} has not caught up with the metadata log")]
    NotCaughtUp(BrokerId),
    /// The change is invalid for the current membership.
    #[error("node {0} {1}")]
    InvalidChange(BrokerId, &'static str),
    /// `raft` has rejected the recovered state or the settings.
    #[error("the metadata log is corrupt: {0}")]
    Damaged(String),
}

/// Messages that wait for records to be durable.
struct PendingMessages {
    /// The number of the `raft::Ready` that produced the messages.
    ready_number: u64,
    /// The last [`PersistRequest`] that has to be durable first.
    persist_number: u64,
    messages: Vec<QuorumMessage>,
}

/// A member of the quorum. After every input, the caller must process [`QuorumNode::output`].
pub struct QuorumNode {
    config: QuorumConfig,
    raft: RawNode<Log>,
    members: Members,
    /// The index of the last membership change or of the snapshot that includes it.
    members_index: u64,
    pending: VecDeque<PendingMessages>,
    /// The numbers of the last [`PersistRequest`] issued and of the last durable one.
    last_issued_persist: u64,
    last_durable_persist: u64,
    applied: LogPosition,
    known_leader: LeaderChange,
    /// The commit index must be persisted, because it has passed an entry that must stay committed across a
    /// restart.
    must_persist_commit: bool,
    rewrite: Option<PersistRequest>,
    /// The sequence number of the last ReadIndex request.
    last_read: u64,
    pre_votes: PreVotes,
    /// The term whose leader was reported down, until this node has reacted to a rival candidate.
    leader_down_term: Option<u64>,
    /// The last term whose leader proved to have all entries committed here. `None` if there was none since
    /// startup.
    verified_term: Option<u64>,
    has_diverged: bool,
    /// Members that have reported to this leader that they have diverged.
    diverged_members: BTreeSet<BrokerId>,
    /// Outgoing messages that do not originate in `raft`.
    outbox: Vec<Message>,
}

impl QuorumNode {
    /// Creates a node from its recovered journal. The caller starts from the snapshot's image; later entries
    /// are output as committed again.
    pub fn new(config: QuorumConfig, recovered: &RecoveredState) -> Result<Self, QuorumError> {
        let log = Log::new(recovered);
        let applied = recovered
            .snapshot
            .as_ref()
            .map_or(LogPosition { term: 0, index: 0 }, |snapshot| snapshot.position);
        let raft_config = Config {
            id: raft_id(config.node_id),
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            applied: applied.index,
            max_size_per_msg: config.message_bytes_max,
            max_uncommitted_size: config.uncommitted_bytes_max,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&raft_config, log, &logger)
            .map_err(|error| QuorumError::Damaged(error.to_string()))?;
        let members = members(&raft.raft.prs().conf().to_conf_state());
        let known_leader = LeaderChange { leader: BrokerId::NONE, term: raft.raft.term };
        let mut node = QuorumNode {
            config,
            raft,
            members,
            members_index: applied.index,
            pending: VecDeque::new(),
            last_issued_persist: 0,
            last_durable_persist: 0,
            applied,
            known_leader,
            must_persist_commit: false,
            rewrite: None,
            last_read: 0,
            pre_votes: PreVotes::default(),
            leader_down_term: None,
            verified_term: None,
            has_diverged: false,
            diverged_members: BTreeSet::new(),
            outbox: Vec::new(),
        };
        node.set_election_timeout();
        Ok(node)
    }

    /// Replaces the random timeout that `raft` draws on every change of role or term with a deterministic
    /// one.
    fn set_election_timeout(&mut self) {
        let raft = &mut self.raft.raft;
        let role = match raft.state {
            StateRole::Follower => 0u64,
            StateRole::PreCandidate => 1,
            StateRole::Candidate => 2,
            StateRole::Leader => 3,
        };
        let mut bits = self.config.seed;
        for part in [raft.id, raft.term, role] {
            bits = mix(bits ^ part);
        }
        let spread = self.config.election_ticks as u64;
        raft.set_randomized_election_timeout(self.config.election_ticks + (bits % spread) as usize);
    }

    // ---- inputs

    /// Advances the logical clock by one tick.
    pub fn tick(&mut self) {
        if !self.is_restoring() && !self.has_diverged {
            self.raft.tick();
            if self.raft.raft.state == StateRole::PreCandidate && self.raft.raft.election_elapsed == 0 {
                self.pre_votes.begin_round();
            }
            self.release_pre_votes();
            self.step_down_if_removed();
            self.campaign_if_sole_voter();
        }
        self.set_election_timeout();
    }

    /// Whether a received snapshot is not durable yet. The node must not campaign until it is: `raft` would
    /// read the entries between its applied and commit indexes, which do not exist.
    fn is_restoring(&self) -> bool {
        self.applied.index > self.raft.raft.raft_log.applied
    }

    /// A node can win an election with an uncommitted entry that removes it from the voters. `raft` would
    /// keep it as the leader, which could then never be replaced.
    fn step_down_if_removed(&mut self) {
        if self.is_leader() && !self.members.voters.contains(&self.config.node_id) {
            let term = self.term();
            self.raft.raft.become_follower(term, INVALID_ID);
        }
    }

    /// The only voter need not wait for an election timeout.
    fn campaign_if_sole_voter(&mut self) {
        let is_sole_voter = self.members.voters == [self.config.node_id];
        if is_sole_voter && self.raft.raft.state == StateRole::Follower {
            // This fails only if the node cannot campaign at all.
            let _ = self.raft.campaign();
        }
    }

    /// Handles a message from the node `from`.
    pub fn receive(&mut self, from: BrokerId, message: QuorumMessage) -> Result<(), MessageError> {
        if message.to() != self.config.node_id {
            return Err(MessageError::WrongRecipient(message.to()));
        }
        if message.from() != from {
            return Err(MessageError::WrongSender(message.from()));
        }
        if message.is_response() {
            self.diverged_members.remove(&from);
        }
        let (is_vote_request, message) = (message.is_vote_request(), message.raft);
        let remote_commit = LogPosition { term: message.commit_term, index: message.commit };
        match message.get_msg_type() {
            MessageType::MsgHeartbeat if self.has_diverged => {
                let (to, from, term) = (message.from, message.to, message.term);
                let mut response = Message { to, from, term, ..Message::default() };
                response.set_msg_type(DIVERGED);
                self.outbox.push(response);
            }
            _ if self.has_diverged => {}
            DIVERGED => self.diverged_members.extend(self.is_leader().then_some(from)),
            MessageType::MsgTimeoutNow if self.is_restoring() => {}
            _ if is_vote_request
                && divergence::conflicts_with_committed(&self.raft.raft.raft_log, remote_commit) => {}
            // Two leaders in one term: a rolled-back voter has voted twice. The leader without a majority
            // steps down, and then detects the divergence.
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
                if message.term == self.term() && self.has_other_leader_than(message.from) => {}
            // Only leaders of the current term or later are verified. A deposed leader may have different
            // entries, and acknowledgements from a previous disk of this node.
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
                if message.term >= self.term() =>
            {
                self.on_leader_message(message)?
            }
            MessageType::MsgRequestPreVote
                if self.leader_down_term == Some(self.term()) && self.raft.raft.leader_id == INVALID_ID =>
            {
                self.on_rival_pre_vote(message)
            }
            MessageType::MsgRequestPreVoteResponse if self.raft.raft.state == StateRole::PreCandidate => {
                if let Some(response) = self.pre_votes.receive(message, self.verified_term.is_some()) {
                    self.step(response);
                }
                self.release_pre_votes();
            }
            MessageType::MsgHeartbeatResponse
                if self.is_leader() && message.term == self.term() && message.commit > self.last_index() =>
            {
                // The member has committed more entries than this log holds. Append an empty entry, so that
                // the member has one to compare and detects the divergence.
                let _ = self.raft.propose(Vec::new(), Vec::new());
                self.step(message);
            }
            _ => self.step(message),
        }
        Ok(())
    }

    /// Whether a leader is known, and is a node other than `node`. `raft` never clears a learner's leader, so
    /// a leader counts only within the election timeout.
    fn has_other_leader_than(&self, node: u64) -> bool {
        let raft = &self.raft.raft;
        ![INVALID_ID, node].contains(&raft.leader_id) && raft.election_elapsed < self.config.election_ticks
    }

    fn step(&mut self, message: Message) {
        // A response from a removed member fails here, which is harmless.
        let _ = self.raft.step(message);
        self.set_election_timeout();
    }

    /// Handles a pre-vote request after the leader was reported down. All voters learn of that at about the
    /// same time, and a failed round would cost an election timeout.
    fn on_rival_pre_vote(&mut self, request: Message) {
        let (rival, queued) = (request.from, self.raft.raft.msgs.len());
        self.step(request);
        let Some(response) = self.raft.raft.msgs.get(queued) else { return };
        if response.reject {
            // The rival is behind. It may have ignored an earlier request, when it still trusted the leader.
            self.leader_down_term = None;
            self.campaign_after(0);
        } else if rival < self.raft.raft.id {
            // Withdraw, because two candidates that grant each other's pre-votes split the vote.
            self.leader_down_term = None;
            self.forget_leader();
        }
    }

    /// Becomes a follower without a leader, and restarts the election timeout.
    fn forget_leader(&mut self) {
        let term = self.term();
        self.raft.raft.become_follower(term, INVALID_ID);
        self.set_election_timeout();
    }

    /// Lets the election timeout expire after `ticks`, or immediately if that is 0.
    fn campaign_after(&mut self, ticks: usize) {
        let raft = &mut self.raft.raft;
        raft.election_elapsed = raft.randomized_election_timeout().saturating_sub(ticks + 1);
        self.tick();
    }

    fn release_pre_votes(&mut self) {
        if self.raft.raft.state != StateRole::PreCandidate {
            return;
        }
        let has_timed_out = self.raft.raft.election_elapsed >= self.config.election_ticks / 2;
        for vote in self.pre_votes.release(self.members.voters.len().saturating_sub(1), has_timed_out) {
            self.step(vote);
        }
    }

    /// Handles a message from the leader, unless its log conflicts with the local one.
    fn on_leader_message(&mut self, mut message: Message) -> Result<(), MessageError> {
        let log = &self.raft.raft.raft_log;
        if let Some(index) = divergence::find_conflict(log, &message) {
            self.diverge();
            return Err(MessageError::Diverged(index));
        }
        let (covers_committed, last_sent_index) =
            (divergence::covers_committed(log, &message), divergence::last_sent_index(&message));
        if message.get_msg_type() == MessageType::MsgHeartbeat {
            message.commit = self.verified_commit(&message)?;
        }
        let queued = self.raft.raft.msgs.len();
        self.step(message);
        for response in &mut self.raft.raft.msgs[queued..] {
            if response.get_msg_type() == MessageType::MsgAppendResponse && !response.reject {
                response.index = response.index.min(last_sent_index.unwrap_or(u64::MAX));
            }
        }
        if covers_committed {
            self.mark_verified();
        }
        Ok(())
    }

    fn mark_verified(&mut self) {
        (self.verified_term, self.pre_votes) = (Some(self.term()), PreVotes::default());
    }

    /// Leaves the quorum until the next start, because the leader lacks entries that are committed here. The
    /// log stays as it is.
    pub fn diverge(&mut self) {
        self.has_diverged = true;
        self.forget_leader();
    }

    /// Validates the commit index of a heartbeat. `raft` trusts it, but a restored log may lack that entry or
    /// have a different one.
    fn verified_commit(&self, heartbeat: &Message) -> Result<u64, MessageError> {
        let (log, acknowledged) = (&self.raft.raft.raft_log, heartbeat.commit);
        if acknowledged > log.last_index() {
            return Err(MessageError::LostEntries { acknowledged, last: log.last_index() });
        }
        match heartbeat.commit_term {
            _ if acknowledged <= log.committed => Ok(acknowledged),
            // Older releases do not send the term.
            0 if log.last_term() == heartbeat.term => Ok(acknowledged),
            0 => Ok(log.committed),
            term if log.match_term(acknowledged, term) => Ok(acknowledged),
            _ => Err(MessageError::LostEntries { acknowledged, last: log.committed }),
        }
    }

    /// Proposes an entry and returns its position. The entry is committed if that position appears in the
    /// output, and lost if another entry appears at its index. Until then the outcome is unknown.
    pub fn propose(&mut self, data: Vec<u8>) -> Result<LogPosition, QuorumError> {
        self.ensure_leader()?;
        self.raft.propose(Vec::new(), data).map_err(|_| QuorumError::Busy)?;
        Ok(self.last_position())
    }

    /// Starts a linearizable read (Raft's ReadIndex), which writes nothing, and returns its number. The
    /// output confirms it once a majority has responded to a heartbeat, and never if this node loses
    /// leadership first.
    pub fn read_index(&mut self) -> Result<u64, QuorumError> {
        self.ensure_leader()?;
        // `raft` drops the request until the leader has committed an entry of its term.
        if !self.is_active_leader() {
            return Err(QuorumError::Busy);
        }
        self.last_read += 1;
        self.raft.read_index(self.last_read.to_be_bytes().to_vec());
        Ok(self.last_read)
    }

    /// Proposes a membership change.
    pub fn change_members(&mut self, change: MemberChange) -> Result<LogPosition, QuorumError> {
        self.ensure_leader()?;
        self.check_change(change)?;
        let mut w = Writer::default();
        encode_change(&mut w, change);
        self.raft.propose_conf_change(w.bytes, raft_change(change)).map_err(|_| QuorumError::Busy)?;
        Ok(self.last_position())
    }

    fn check_change(&self, change: MemberChange) -> Result<(), QuorumError> {
        if self.raft.raft.has_pending_conf() {
            return Err(QuorumError::ChangeInProgress);
        }
        let invalid = |id, reason| Err(QuorumError::InvalidChange(id, reason));
        let is_voter = |id| self.members.voters.contains(&id);
        let is_learner = |id| self.members.learners.contains(&id);
        match change {
            MemberChange::AddLearner(id) if is_voter(id) || is_learner(id) => {
                invalid(id, "is already a member")
            }
            MemberChange::Promote(id) if !is_learner(id) => invalid(id, "is not an observer"),
            MemberChange::Promote(id) if !self.has_caught_up(id) => Err(QuorumError::NotCaughtUp(id)),
            MemberChange::Demote(id) if !is_voter(id) => invalid(id, "is not a voter"),
            MemberChange::Remove(id) | MemberChange::Demote(id) if id == self.config.node_id => {
                invalid(id, "is the leader and must transfer leadership first")
            }
            MemberChange::Remove(id) if !is_voter(id) && !is_learner(id) => invalid(id, "is not a member"),
            _ => Ok(()),
        }
    }

    /// A learner may be promoted only once it has all committed entries. Otherwise commits could stall until
    /// it catches up.
    fn has_caught_up(&self, id: BrokerId) -> bool {
        let committed = self.raft.raft.raft_log.committed;
        self.raft.raft.prs().get(raft_id(id)).is_some_and(|progress| progress.matched >= committed)
    }

    /// Transfers leadership to another voter, before this node stops or is removed.
    pub fn transfer_leadership(&mut self, to: BrokerId) -> Result<(), QuorumError> {
        self.ensure_leader()?;
        self.raft.transfer_leader(raft_id(to));
        self.set_election_timeout();
        Ok(())
    }

    /// Reports that a [`PersistRequest`] and all earlier ones are durable.
    pub fn on_persisted(&mut self, number: u64) {
        assert!(number <= self.last_issued_persist, "persist request {number} was never issued");
        self.last_durable_persist = self.last_durable_persist.max(number);
    }

    /// Reports whether a snapshot message was delivered.
    pub fn report_snapshot(&mut self, to: BrokerId, is_delivered: bool) {
        let status = if is_delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raft.report_snapshot(raft_id(to), status);
    }

    /// Reports that the connection to a node was lost.
    pub fn on_disconnected(&mut self, from: BrokerId) {
        self.raft.report_unreachable(raft_id(from));
    }

    /// Reports that a node no longer accepts connections. If it was the leader, this node campaigns without
    /// waiting for the election timeout. A false report is harmless: voters in contact with the leader deny
    /// the pre-vote.
    pub fn on_peer_down(&mut self, node: BrokerId) {
        let raft = &self.raft.raft;
        if raft.state != StateRole::Follower || raft.leader_id != raft_id(node) {
            return;
        }
        self.leader_down_term = Some(raft.term);
        self.forget_leader();
        // Campaign in the order of ids, because simultaneous candidates split the vote.
        let me = self.config.node_id;
        self.campaign_after(self.members.voters.iter().filter(|id| **id < me && **id != node).count());
    }

    /// Compacts the log. `data` is the image after all entries that were output as committed so far.
    pub fn compact(&mut self, data: Bytes) {
        if self.applied.index == self.raft.store().snapshot_index() {
            return;
        }
        let snapshot = JournalSnapshot { position: self.applied, members: self.members.clone(), data };
        self.raft.mut_store().compact(snapshot);
        self.last_issued_persist += 1;
        let records = self.raft.store().records();
        self.rewrite = Some(PersistRequest { number: self.last_issued_persist, rewrites: true, records });
    }

    // ---- outputs

    /// Takes all pending work for the caller.
    pub fn output(&mut self) -> Output {
        let mut output = Output::default();
        output.persist.extend(self.rewrite.take());
        output.messages = wire_messages(std::mem::take(&mut self.outbox));
        loop {
            self.release_pending(&mut output);
            if !self.raft.has_ready() {
                break;
            }
            self.take_ready(&mut output);
        }
        self.set_election_timeout();
        self.report_leader_change(&mut output);
        output.wants_snapshot = self.raft.store().take_snapshot_request();
        output
    }

    /// Releases the messages whose records are now durable.
    fn release_pending(&mut self, output: &mut Output) {
        while self.pending.front().is_some_and(|pending| pending.persist_number <= self.last_durable_persist)
        {
            let pending = self.pending.pop_front().expect("the front was just checked");
            self.raft.on_persist_ready(pending.ready_number);
            self.advance_applied_to_snapshot();
            output.messages.extend(pending.messages);
        }
    }

    /// A received snapshot counts as applied once it is durable.
    fn advance_applied_to_snapshot(&mut self) {
        let log = &self.raft.raft.raft_log;
        let applied = self.applied.index.min(log.persisted);
        if applied > log.applied {
            self.raft.advance_apply_to(applied);
        }
    }

    fn take_ready(&mut self, output: &mut Output) {
        let mut ready = self.raft.ready();
        let mut records = Vec::new();
        let snapshot = ready.snapshot();
        if !snapshot.is_empty() {
            let snapshot = from_raft_snapshot(snapshot);
            self.raft.mut_store().restore(snapshot.clone());
            self.applied = snapshot.position;
            (self.members, self.members_index) = (snapshot.members.clone(), snapshot.position.index);
            output.committed.clear();
            output.snapshot =
                Some(QuorumSnapshot { position: snapshot.position, data: snapshot.data.clone() });
            records.push(JournalRecord::Snapshot(snapshot));
        }
        records.extend(ready.entries().iter().map(|entry| JournalRecord::Entry(from_raft_entry(entry))));
        self.raft.mut_store().append(ready.entries());
        if let Some(state) = ready.hs() {
            self.raft.mut_store().set_state(state.clone());
        }
        let committed = ready.take_committed_entries();
        self.apply(&committed, output);
        if let Some(read) = ready.take_read_states().pop() {
            let number = read.request_ctx.try_into().expect("the context is a read's number");
            output.read = Some(ConfirmedRead { number: u64::from_be_bytes(number), index: read.index });
        }
        if std::mem::take(&mut self.must_persist_commit) || ready.must_sync() {
            let state = self.hard_state();
            records.push(JournalRecord::HardState(from_hard_state(&state)));
        }
        if !records.is_empty() {
            self.last_issued_persist += 1;
            output.persist.push(PersistRequest {
                number: self.last_issued_persist,
                rewrites: false,
                records,
            });
        }
        for mut message in wire_messages(ready.take_messages()) {
            divergence::add_verification_fields(&self.raft.raft.raft_log, &mut message.raft);
            output.messages.push(message);
        }
        let mut messages = wire_messages(ready.take_persisted_messages());
        for QuorumMessage { raft } in messages.iter_mut().filter(|_| self.verified_term.is_none()) {
            if raft.get_msg_type() == MessageType::MsgRequestPreVoteResponse && !raft.reject {
                raft.reject_hint = UNVERIFIED;
            }
        }
        self.pending.push_back(PendingMessages {
            ready_number: ready.number(),
            persist_number: self.last_issued_persist,
            messages,
        });
        self.raft.advance_append_async(ready);
    }

    fn hard_state(&self) -> HardState {
        self.raft.raft.hard_state()
    }

    fn apply(&mut self, committed: &[raft::eraftpb::Entry], output: &mut Output) {
        for entry in committed {
            self.applied = LogPosition { term: entry.term, index: entry.index };
            let mut data = Bytes::new();
            if entry.get_entry_type() == EntryType::EntryNormal {
                data = entry.data.clone();
                // Persist the commit index, or a leader that has lost the entry could overwrite it after a
                // restart. A quorum of one has no such leader.
                self.must_persist_commit |= !data.is_empty() && self.members.voters != [self.config.node_id];
            } else {
                let change = decode_change(&entry.context).expect("only well-formed changes are proposed");
                let conf_state = self.raft.apply_conf_change(&raft_change(change));
                self.members = members(&conf_state.expect("changes are checked before they are proposed"));
                self.members_index = entry.index;
                self.must_persist_commit = true;
            }
            output.committed.push(CommittedEntry { position: self.applied, data });
        }
        if !committed.is_empty() {
            self.raft.advance_apply_to(self.applied.index);
        }
    }

    fn report_leader_change(&mut self, output: &mut Output) {
        let leader = LeaderChange { leader: self.leader(), term: self.term() };
        if leader != self.known_leader {
            self.diverged_members.clear();
            if self.is_leader() {
                self.mark_verified();
            }
            self.known_leader = leader;
            output.leader = Some(leader);
        }
    }

    // ---- queries

    /// The current leader, or `BrokerId::NONE` if none is known.
    pub fn leader(&self) -> BrokerId {
        broker_id(self.raft.raft.leader_id)
    }

    pub fn term(&self) -> u64 {
        self.raft.raft.term
    }

    /// Whether this node is the leader and has applied all entries of earlier terms, so that it may process
    /// commands.
    pub fn is_active_leader(&self) -> bool {
        self.is_leader() && self.applied.term == self.term()
    }

    /// Whether the current leader is known to have all entries that are committed here.
    pub fn is_verified(&self) -> bool {
        self.leader().is_some() && self.verified_term == Some(self.term())
    }

    /// See [`QuorumNode::diverge`].
    pub fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// The last entry that was output as committed.
    pub fn applied(&self) -> LogPosition {
        self.applied
    }

    /// The index of the last entry in this node's log, committed or not.
    pub fn last_index(&self) -> u64 {
        self.raft.raft.raft_log.last_index()
    }

    /// The membership after all applied changes.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The number of entries applied since the last snapshot.
    pub fn entries_since_snapshot(&self) -> u64 {
        self.applied.index - self.raft.store().snapshot_index()
    }

    /// The leader's view of the members; empty on other nodes.
    pub fn member_status(&self) -> Vec<MemberStatus> {
        if !self.is_leader() {
            return Vec::new();
        }
        let status = |(id, progress): (&u64, &raft::Progress)| MemberStatus {
            id: broker_id(*id),
            is_voter: self.members.voters.contains(&broker_id(*id)),
            matched: progress.matched,
            is_active: progress.recent_active,
            has_diverged: self.diverged_members.contains(&broker_id(*id)),
            has_current_membership: *id == self.raft.raft.id
                || progress.committed_index >= self.members_index,
        };
        let mut members: Vec<MemberStatus> = self.raft.raft.prs().iter().map(status).collect();
        members.sort_by_key(|member| member.id);
        members
    }

    fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    fn ensure_leader(&self) -> Result<(), QuorumError> {
        if self.is_leader() { Ok(()) } else { Err(QuorumError::NotLeader { leader: self.leader() }) }
    }

    fn last_position(&self) -> LogPosition {
        LogPosition { term: self.term(), index: self.last_index() }
    }
}

fn wire_messages(messages: Vec<Message>) -> Vec<QuorumMessage> {
    messages.into_iter().filter(QuorumMessage::is_wire_message).map(|raft| QuorumMessage { raft }).collect()
}

fn raft_change(change: MemberChange) -> ConfChangeV2 {
    let (kind, id) = match change {
        MemberChange::AddLearner(id) | MemberChange::Demote(id) => (ConfChangeType::AddLearnerNode, id),
        MemberChange::Promote(id) => (ConfChangeType::AddNode, id),
        MemberChange::Remove(id) => (ConfChangeType::RemoveNode, id),
    };
    let mut single = ConfChangeSingle::default();
    single.set_change_type(kind);
    single.node_id = raft_id(id);
    let mut raft_change = ConfChangeV2::default();
    raft_change.mut_changes().push(single);
    raft_change
}

/// kind u8 (0 = add learner, 1 = promote, 2 = remove, 3 = demote) | node id i32
fn encode_change(w: &mut Writer, change: MemberChange) {
    let (kind, id) = match change {
        MemberChange::AddLearner(id) => (0, id),
        MemberChange::Promote(id) => (1, id),
        MemberChange::Remove(id) => (2, id),
        MemberChange::Demote(id) => (3, id),
    };
    w.u8(kind);
    w.i32(id.0);
}

pub(super) fn decode_change(bytes: &[u8]) -> Result<MemberChange, RecordError> {
    let mut r = Reader::new(bytes);
    let kind = r.u8("change type")?;
    let id = super::journal::decode_id(&mut r)?;
    match kind {
        0 => Ok(MemberChange::AddLearner(id)),
        1 => Ok(MemberChange::Promote(id)),
        2 => Ok(MemberChange::Remove(id)),
        3 => Ok(MemberChange::Demote(id)),
        _ => Err(RecordError::Invalid("change type")),
    }
}
