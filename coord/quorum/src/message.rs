//! The encoding of messages between controllers. Every length is checked against the remaining bytes, and
//! `raft`'s protobuf decoder never sees network input.
//!
//! Primitive types are those of [`coord_base::codec`]; entries and snapshots are those of [`super::journal`].
//!
//! ```text
//! message := version u8 (= 1) | kind u8 | to i32 | from i32 | term i64 | log_term i64 | index i64
//!            | commit i64 | commit_term i64
//!            | request_snapshot i64 | reject bool | reject_hint i64 | priority i64 | context bytes
//!            | entries list | snapshot bool, then the snapshot
//! ```
//!
//! In `MsgAppend`, `context` holds the index (u64) and checksum (u64) of the last non-empty entry at or below
//! `index`. If none follows the snapshot, it holds only the snapshot's index.

use coord_base::codec::{Reader, RecordError, Writer};
use coord_base::types::BrokerId;
use raft::eraftpb::{Message, MessageType};
use thiserror::Error;

use super::journal::{
    decode_bytes, decode_entry, decode_id, decode_snapshot, decode_unsigned, encode_bytes, encode_entry,
    encode_snapshot,
};
use super::log::{broker_id, from_raft_entry, from_raft_snapshot, raft_id, to_raft_entry, to_raft_snapshot};
use super::output::QuorumSnapshot;

const VERSION: u8 = 1;
/// The encoded size of an empty entry: position (16), kind (1) and length (4).
const MIN_ENTRY_BYTES: usize = 21;

/// The message types sent between nodes, indexed by wire id. Proposals are not among them: commands are
/// forwarded to the active controller, which proposes the resulting entries.
const WIRE_TYPES: [MessageType; 11] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    DIVERGED,
];

/// The message type with which a diverged node responds to a heartbeat. `raft` never sends this type.
/// Releases before 0.4.0 reject it and close the link.
pub(super) const DIVERGED: MessageType = MessageType::MsgUnreachable;

/// The reason why a message was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MessageError {
    #[error("cannot decode quorum message: {0}")]
    Malformed(#[from] RecordError),
    #[error("quorum message is addressed to node {0}")]
    WrongRecipient(BrokerId),
    /// The sender named in the message is not the peer that delivered it.
    #[error("quorum message claims to be from node {0}")]
    WrongSender(BrokerId),
    /// This node lacks entries that it acknowledged earlier, so its journal was lost or replaced.
    #[error(
        "this node acknowledged quorum entries up to {acknowledged}, but its metadata log ends at {last}: it has lost its disk"
    )]
    LostEntries {
        /// The index that the leader considers acknowledged.
        acknowledged: u64,
        /// This node's last index, or its commit index if it has a different entry at `acknowledged`.
        last: u64,
    },
    /// The leader lacks an entry that this node has committed. The node stops participating in the quorum.
    #[error("the leader's metadata log differs at entry {0}")]
    Diverged(u64),
}

/// A message from one controller to another.
#[derive(Debug, Clone, PartialEq)]
pub struct QuorumMessage {
    pub(super) raft: Message,
}

impl Eq for QuorumMessage {}

impl QuorumMessage {
    pub fn to(&self) -> BrokerId {
        broker_id(self.raft.to)
    }

    pub fn from(&self) -> BrokerId {
        broker_id(self.raft.from)
    }

    /// Whether the message carries a snapshot. The caller must report the success or failure of the transfer
    /// to the sending node, with [`QuorumNode::report_snapshot`](super::QuorumNode::report_snapshot).
    pub fn is_snapshot(&self) -> bool {
        self.raft.get_msg_type() == MessageType::MsgSnapshot
    }

    /// The snapshot that the message carries, if any.
    pub fn snapshot(&self) -> Option<QuorumSnapshot> {
        let snapshot = self.is_snapshot().then(|| from_raft_snapshot(self.raft.get_snapshot()))?;
        Some(QuorumSnapshot { position: snapshot.position, data: snapshot.data })
    }

    /// Whether the sender is a candidate that requests a vote or a pre-vote.
    pub fn is_vote_request(&self) -> bool {
        matches!(self.raft.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
    }

    /// Whether the message is a vote or an acknowledgement, which the receiver must ignore if the sender has
    /// lost its disk.
    pub fn is_response(&self) -> bool {
        matches!(
            self.raft.get_msg_type(),
            MessageType::MsgAppendResponse
                | MessageType::MsgRequestVoteResponse
                | MessageType::MsgHeartbeatResponse
                | MessageType::MsgRequestPreVoteResponse
        )
    }

    /// Whether messages of this type are sent to other nodes.
    pub(super) fn is_wire_message(raft: &Message) -> bool {
        WIRE_TYPES.contains(&raft.get_msg_type())
    }

    pub fn encode(&self) -> Vec<u8> {
        let raft = &self.raft;
        let mut w = Writer::default();
        w.u8(VERSION);
        let kind = WIRE_TYPES.iter().position(|kind| *kind == raft.get_msg_type());
        w.u8(kind.expect("a QuorumMessage has a wire type") as u8);
        w.i32(self.to().0);
        w.i32(self.from().0);
        for number in
            [raft.term, raft.log_term, raft.index, raft.commit, raft.commit_term, raft.request_snapshot]
        {
            w.i64(number as i64);
        }
        w.bool(raft.reject);
        w.i64(raft.reject_hint as i64);
        w.i64(raft.priority);
        encode_bytes(&mut w, &raft.context);
        w.len(raft.get_entries().len());
        raft.get_entries().iter().for_each(|entry| encode_entry(&mut w, &from_raft_entry(entry)));
        let has_snapshot = !raft.get_snapshot().is_empty();
        w.bool(has_snapshot);
        if has_snapshot {
            encode_snapshot(&mut w, &from_raft_snapshot(raft.get_snapshot()));
        }
        w.bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<QuorumMessage, MessageError> {
        let mut r = Reader::new(bytes);
        match r.u8("message version")? {
            VERSION => {}
            other => return Err(RecordError::UnknownEntryVersion(other).into()),
        }
        let kind = r.u8("message kind")?;
        let message_type = WIRE_TYPES.get(usize::from(kind));
        let mut raft = Message::default();
        raft.set_msg_type(*message_type.ok_or(RecordError::UnknownKind(kind))?);
        raft.to = raft_id(decode_id(&mut r)?);
        raft.from = raft_id(decode_id(&mut r)?);
        raft.term = decode_unsigned(&mut r, "term")?;
        raft.log_term = decode_unsigned(&mut r, "log term")?;
        raft.index = decode_unsigned(&mut r, "index")?;
        raft.commit = decode_unsigned(&mut r, "commit")?;
        raft.commit_term = decode_unsigned(&mut r, "commit term")?;
        raft.request_snapshot = decode_unsigned(&mut r, "requested snapshot")?;
        raft.reject = r.bool("reject")?;
        raft.reject_hint = decode_unsigned(&mut r, "reject hint")?;
        raft.priority = r.i64("priority")?;
        raft.context = decode_bytes(&mut r)?;
        let count = r.len(MIN_ENTRY_BYTES, "entries")?;
        for _ in 0..count {
            raft.mut_entries().push(to_raft_entry(&decode_entry(&mut r)?));
        }
        if r.bool("snapshot")? {
            raft.set_snapshot(to_raft_snapshot(&decode_snapshot(&mut r)?));
        }
        match r.remaining() {
            0 => Ok(QuorumMessage { raft }),
            extra => Err(RecordError::TrailingBytes { what: "quorum message", extra }.into()),
        }
    }
}
