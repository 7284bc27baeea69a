//! The wire format of replication links. Performs no I/O.
//!
//! The leader's shard opens the link and sends appends, and the follower sends replies. Each frame carries
//! many partitions.
//!
//! ```text
//! appends    kind u8 (= 1) | partitions u32 | for each: header | all batches, in partition order | seeds
//! seed       index of its partition u32 | length u32 | storage::partition::Seed
//!            only for tiered topics, which need format version 2
//! header     topic id 16 | partition i32 | leader epoch i32 | round u32 | previous end i64
//!            | previous epoch i32 | high watermark i64
//!            | log start i64 | log end i64 | consumer start i64 | bytes of batches u32
//! replies    kind u8 (= 2) | credit bytes u64 | partitions u32
//!            | for each: topic id 16 | partition i32 | broker epoch i64 | leader epoch i32 | body
//! body       1 (durable) | durable end i64
//!            2 (position) | has round u8 | round u32 | epoch i32 | end i64
//!            3 (stale leader)
//!            4 (log start) | log start i64
//! ```
//! Integers are big-endian. "Credit bytes" is flow control credit: the size of the appends frames that the
//! follower has processed since its last replies frame.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use coord::replica::{Append, Reply, ReplyBody};
use protocol::wire::Few;
use storage::partition::Seed;
use storage::remote::codec::Document;
use storage::{LeaderEpoch, Offset, PartitionId, TopicIdPartition};
use uuid::Uuid;

const KIND_APPENDS: u8 = 1;
const KIND_REPLIES: u8 = 2;
/// The size of an appends frame's header: kind (1) and partition count (4).
const APPENDS_HEADER_BYTES: usize = 5;
/// The per-partition overhead of an appends frame.
pub(crate) const PARTITION_HEADER_BYTES: usize = 16 + 4 + 4 + 4 + 8 + 4 + 8 * 4 + 4;
/// The size of a seed's header: partition index (4) and length (4).
pub(crate) const SEED_HEADER_BYTES: usize = 8;
/// The size of a replies frame's header: kind (1), credit bytes (8) and partition count (4).
const REPLIES_HEADER_BYTES: usize = 13;
const REPLY_BYTES_MIN: usize = 16 + 4 + 8 + 4 + 1;
const REPLY_BYTES_MAX: usize = REPLY_BYTES_MIN + 17;

const BODY_DURABLE: u8 = 1;
const BODY_POSITION: u8 = 2;
const BODY_STALE_LEADER: u8 = 3;
const BODY_LOG_START: u8 = 4;

/// The error for a frame that cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed replication frame: {0}")]
pub(crate) struct MalformedFrame(pub &'static str);

/// One partition's part of a decoded appends frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionAppends {
    pub id: TopicIdPartition,
    pub append: Append,
    /// The first offset that consumers may read from the leader's local log. May be in the middle of a batch.
    pub consumer_start_offset: Offset,
    /// Complete record batches, concatenated.
    pub batches: Bytes,
    /// The initial state for a tiered log, in case the follower must truncate it fully and start at a new
    /// offset. Present in every message that starts at the leader's log start offset, unless that is 0.
    pub seed: Option<Box<Seed>>,
}

/// One partition's reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionReply {
    pub id: TopicIdPartition,
    pub reply: Reply,
}

/// A frame of replies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Replies {
    /// Flow control credit: the bytes of appends frames processed since the last replies frame.
    pub credit_bytes: u64,
    /// The replies, in the order in which they were produced.
    pub replies: Vec<PartitionReply>,
}

/// Builds an appends frame without copying the batches.
#[derive(Debug, Default)]
pub(crate) struct AppendsBuilder {
    partition_headers: BytesMut,
    partition_count: u32,
    batches: Vec<Bytes>,
    seeds: BytesMut,
    payload_bytes: usize,
}

impl AppendsBuilder {
    /// Adds a partition.
    pub(crate) fn put(
        &mut self,
        id: TopicIdPartition,
        append: &Append,
        consumer_start_offset: Offset,
        batches: Few<Bytes>,
    ) {
        let length: usize = batches.iter().map(Bytes::len).sum();
        let partition_headers = &mut self.partition_headers;
        put_id(partition_headers, &id);
        partition_headers.put_i32(append.leader_epoch.0);
        partition_headers.put_u32(append.round);
        partition_headers.put_i64(append.previous_end.0);
        partition_headers.put_i32(append.previous_epoch.0);
        partition_headers.put_i64(append.high_watermark.0);
        partition_headers.put_i64(append.log_start_offset.0);
        partition_headers.put_i64(append.log_end_offset.0);
        partition_headers.put_i64(consumer_start_offset.0);
        partition_headers.put_u32(u32::try_from(length).expect("a frame is smaller than 4 GiB"));
        self.partition_count += 1;
        self.payload_bytes += length;
        self.batches.extend(batches);
    }

    /// Adds an encoded [`Seed`] to the last partition.
    pub(crate) fn put_seed(&mut self, seed: &[u8]) {
        self.seeds.put_u32(self.partition_count - 1);
        self.seeds.put_u32(seed.len() as u32);
        self.seeds.extend_from_slice(seed);
        self.payload_bytes += SEED_HEADER_BYTES + seed.len();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.partition_count == 0
    }

    /// Returns the size of the encoded frame.
    pub(crate) fn bytes(&self) -> usize {
        APPENDS_HEADER_BYTES + self.partition_headers.len() + self.payload_bytes
    }

    /// Returns the frame as slices: the headers, the batches and any seeds.
    pub(crate) fn finish(self) -> Vec<Bytes> {
        let mut header = BytesMut::with_capacity(APPENDS_HEADER_BYTES + self.partition_headers.len());
        header.put_u8(KIND_APPENDS);
        header.put_u32(self.partition_count);
        header.extend_from_slice(&self.partition_headers);
        std::iter::once(header.freeze())
            .chain(self.batches)
            .chain((!self.seeds.is_empty()).then(|| self.seeds.freeze()))
            .collect()
    }
}

/// Decodes an appends frame. The batches are slices of `frame`.
pub(crate) fn decode_appends(mut frame: Bytes) -> Result<Vec<PartitionAppends>, MalformedFrame> {
    let truncated = MalformedFrame("truncated");
    if frame.try_get_u8().map_err(|_| truncated)? != KIND_APPENDS {
        return Err(MalformedFrame("expected appends"));
    }
    let count = frame.try_get_u32().map_err(|_| truncated)? as usize;
    let headers_bytes =
        count.checked_mul(PARTITION_HEADER_BYTES).filter(|bytes| *bytes <= frame.len()).ok_or(truncated)?;
    let mut partition_headers = frame.split_to(headers_bytes);
    let mut appends = Vec::with_capacity(count);
    for _ in 0..count {
        let id = get_id(&mut partition_headers);
        let append = Append {
            leader_epoch: LeaderEpoch(partition_headers.get_i32()),
            round: partition_headers.get_u32(),
            previous_end: Offset(partition_headers.get_i64()),
            previous_epoch: LeaderEpoch(partition_headers.get_i32()),
            high_watermark: Offset(partition_headers.get_i64()),
            log_start_offset: Offset(partition_headers.get_i64()),
            log_end_offset: Offset(partition_headers.get_i64()),
        };
        let consumer_start_offset = Offset(partition_headers.get_i64());
        let length = partition_headers.get_u32() as usize;
        let offsets =
            [append.previous_end, append.high_watermark, append.log_start_offset, append.log_end_offset];
        if offsets.iter().any(|offset| offset.0 < 0) || length > frame.len() {
            return Err(MalformedFrame("invalid offset or length"));
        }
        appends.push(PartitionAppends {
            id,
            append,
            consumer_start_offset,
            batches: frame.split_to(length),
            seed: None,
        });
    }
    while frame.len() >= SEED_HEADER_BYTES {
        let (index, length) = (frame.get_u32() as usize, frame.get_u32() as usize);
        let seed = Seed::from_bytes(frame.get(..length).ok_or(truncated)?).ok();
        let (partition, seed) = appends.get_mut(index).zip(seed).ok_or(MalformedFrame("invalid seed"))?;
        partition.seed = Some(Box::new(seed));
        frame.advance(length);
    }
    match frame.is_empty() {
        true => Ok(appends),
        false => Err(MalformedFrame("trailing bytes after the batches")),
    }
}

/// Returns how many replies are guaranteed to fit in a frame of this size, but at least 1.
pub(crate) fn max_replies(frame_bytes: usize) -> usize {
    (frame_bytes.saturating_sub(REPLIES_HEADER_BYTES) / REPLY_BYTES_MAX).max(1)
}

pub(crate) fn encode_replies(replies: &Replies) -> Bytes {
    let mut out = BytesMut::with_capacity(REPLIES_HEADER_BYTES + replies.replies.len() * REPLY_BYTES_MAX);
    out.put_u8(KIND_REPLIES);
    out.put_u64(replies.credit_bytes);
    out.put_u32(u32::try_from(replies.replies.len()).expect("fewer than 2^32 partitions"));
    for PartitionReply { id, reply } in &replies.replies {
        put_id(&mut out, id);
        out.put_i64(reply.broker_epoch);
        out.put_i32(reply.leader_epoch.0);
        match reply.body {
            ReplyBody::Durable { end } => {
                out.put_u8(BODY_DURABLE);
                out.put_i64(end.0);
            }
            ReplyBody::Position { round, epoch, end } => {
                out.put_u8(BODY_POSITION);
                out.put_u8(round.is_some().into());
                out.put_u32(round.unwrap_or_default());
                out.put_i32(epoch.0);
                out.put_i64(end.0);
            }
            ReplyBody::LogStart { start } => {
                out.put_u8(BODY_LOG_START);
                out.put_i64(start.0);
            }
            ReplyBody::StaleLeader => out.put_u8(BODY_STALE_LEADER),
        }
    }
    out.freeze()
}

pub(crate) fn decode_replies(mut frame: Bytes) -> Result<Replies, MalformedFrame> {
    let truncated = |_| MalformedFrame("truncated");
    if frame.try_get_u8().map_err(truncated)? != KIND_REPLIES {
        return Err(MalformedFrame("expected replies"));
    }
    let credit_bytes = frame.try_get_u64().map_err(truncated)?;
    let count = frame.try_get_u32().map_err(truncated)? as usize;
    if count > frame.len() / REPLY_BYTES_MIN {
        return Err(MalformedFrame("truncated"));
    }
    let mut replies = Vec::with_capacity(count);
    for _ in 0..count {
        if frame.len() < REPLY_BYTES_MIN {
            return Err(MalformedFrame("truncated"));
        }
        let id = get_id(&mut frame);
        let (broker_epoch, leader_epoch) = (frame.get_i64(), LeaderEpoch(frame.get_i32()));
        let body = match frame.get_u8() {
            BODY_DURABLE => ReplyBody::Durable { end: Offset(frame.try_get_i64().map_err(truncated)?) },
            BODY_POSITION => {
                let has_round = frame.try_get_u8().map_err(truncated)? != 0;
                let round = frame.try_get_u32().map_err(truncated)?;
                ReplyBody::Position {
                    round: has_round.then_some(round),
                    epoch: LeaderEpoch(frame.try_get_i32().map_err(truncated)?),
                    end: Offset(frame.try_get_i64().map_err(truncated)?),
                }
            }
            BODY_LOG_START => ReplyBody::LogStart { start: Offset(frame.try_get_i64().map_err(truncated)?) },
            BODY_STALE_LEADER => ReplyBody::StaleLeader,
            _ => return Err(MalformedFrame("unknown reply type")),
        };
        replies.push(PartitionReply { id, reply: Reply { broker_epoch, leader_epoch, body } });
    }
    match frame.is_empty() {
        true => Ok(Replies { credit_bytes, replies }),
        false => Err(MalformedFrame("trailing bytes after the replies")),
    }
}

fn put_id(out: &mut BytesMut, id: &TopicIdPartition) {
    out.extend_from_slice(id.topic_id.as_bytes());
    out.put_i32(id.partition.0);
}

/// The caller must have checked that `buffer` is long enough.
fn get_id(buffer: &mut Bytes) -> TopicIdPartition {
    let mut topic_id = [0; 16];
    buffer.copy_to_slice(&mut topic_id);
    TopicIdPartition::new(Uuid::from_bytes(topic_id), PartitionId(buffer.get_i32()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: i32) -> TopicIdPartition {
        TopicIdPartition::new(Uuid::from_u128(n as u128), PartitionId(n))
    }

    fn append(n: i64) -> Append {
        Append {
            leader_epoch: LeaderEpoch(n as i32),
            round: 3,
            previous_end: Offset(n),
            previous_epoch: LeaderEpoch::UNKNOWN,
            high_watermark: Offset(n + 1),
            log_start_offset: Offset(n + 2),
            log_end_offset: Offset(n + 3),
        }
    }

    fn appends_frame() -> Bytes {
        let mut builder = AppendsBuilder::default();
        builder.put(
            id(1),
            &append(7),
            Offset(9),
            vec![Bytes::from_static(b"ab"), Bytes::from_static(b"c")].into(),
        );
        builder.put(id(2), &append(8), Offset(8), Few::new());
        let size = builder.bytes();
        let frame = Bytes::from(builder.finish().concat());
        assert_eq!(frame.len(), size);
        frame
    }

    fn replies() -> Replies {
        let bodies = [
            ReplyBody::Durable { end: Offset(5) },
            ReplyBody::Position { round: Some(4), epoch: LeaderEpoch(2), end: Offset(6) },
            ReplyBody::Position { round: None, epoch: LeaderEpoch::UNKNOWN, end: Offset(0) },
            ReplyBody::StaleLeader,
        ];
        let reply = |body| Reply { broker_epoch: 12, leader_epoch: LeaderEpoch(3), body };
        let replies = bodies.map(|body| PartitionReply { id: id(4), reply: reply(body) });
        Replies { credit_bytes: 1 << 33, replies: replies.to_vec() }
    }

    #[test]
    fn frames_round_trip() {
        let appends = decode_appends(appends_frame()).unwrap();
        assert_eq!(appends.len(), 2);
        assert_eq!(
            (appends[0].id, appends[0].append, appends[0].consumer_start_offset),
            (id(1), append(7), Offset(9))
        );
        assert_eq!((&appends[0].batches[..], &appends[1].batches[..]), (&b"abc"[..], &b""[..]));
        assert_eq!(decode_replies(encode_replies(&replies())).unwrap(), replies());
    }

    #[test]
    fn max_replies_fit_in_a_frame() {
        let longest = replies().replies[1];
        for frame_bytes in [100, 1_000, 2_048] {
            let replies = vec![longest; max_replies(frame_bytes)];
            let frame = encode_replies(&Replies { credit_bytes: 0, replies });
            assert!(frame.len() <= frame_bytes && frame.len() + REPLY_BYTES_MAX > frame_bytes);
        }
        assert_eq!(max_replies(0), 1);
    }

    #[test]
    fn frames_with_missing_bytes_trailing_bytes_or_wrong_counts_are_rejected() {
        let (appends, replies) = (appends_frame(), encode_replies(&replies()));
        for len in 0..appends.len() {
            assert!(decode_appends(appends.slice(..len)).is_err(), "{len}");
        }
        for len in 0..replies.len() {
            assert!(decode_replies(replies.slice(..len)).is_err(), "{len}");
        }
        assert!(decode_appends(Bytes::from([&appends[..], b"x"].concat())).is_err());
        assert!(decode_replies(Bytes::from([&replies[..], b"x"].concat())).is_err());
        assert!(decode_appends(replies.clone()).is_err() && decode_replies(appends.clone()).is_err());
        for (frame, count_position) in [(&appends, 1), (&replies, 9)] {
            let mut inflated = frame.to_vec();
            inflated[count_position..count_position + 4].fill(0xff);
            let inflated = Bytes::from(inflated);
            assert!(decode_appends(inflated.clone()).is_err() && decode_replies(inflated).is_err());
        }
    }
}
