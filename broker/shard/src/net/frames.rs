//! Splits a connection's input into frames: a four-byte length followed by that many bytes.
//!
//! Input is received into a buffer that all connections of the shard share ([`super::shared_buffers`]):
//!
//! - Complete Produce requests may borrow that buffer, because they usually release it in their first poll.
//! - Other complete requests may wait for a long time, so those that arrived together are copied into one
//!   allocation.
//! - A partial frame gets its final buffer immediately, and the rest is received directly into it.
//!
//! An idle connection thus holds no buffer, a burst of small requests costs one system call, and only the
//! start of a large request is copied.
//!
//! Every frame that is not borrowed is charged to the memory budget until its last slice is dropped. A large
//! frame is charged as it arrives, so announcing one without sending it uses little of the budget. One
//! partial frame at a time may exceed the budget, so that partial frames cannot deadlock.

use std::fmt;

use broker_runtime::budget::{Budget, Permit, charged};
use broker_transport::net::LENGTH_BYTES;
use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::ApiKey;

use super::shared_buffers::SharedBuffer;

/// The smallest request: key, version and correlation id.
pub(crate) const FRAME_BYTES_MIN: usize = 8;
/// The memory charged per frame in addition to its length.
const FRAME_OVERHEAD_BYTES: usize = 256;
/// The initial charge for a large partial frame. The charge doubles as data arrives.
const INITIAL_CHARGE_BYTES: usize = 256 * 1024;

/// The inclusive range of valid frame lengths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameLengths {
    pub min: usize,
    pub max: usize,
    /// The setting that determines `max`.
    pub setting: &'static str,
}

/// The reason why a frame cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FramingError {
    /// The length is negative, too small for a request, or above `socket.request.max.bytes`
    /// (`sasl.server.max.receive.size` before authentication).
    InvalidLength {
        /// The four bytes as received.
        bytes: [u8; 4],
        lengths: FrameLengths,
    },
    /// There is no memory for a frame of this size.
    OutOfMemory {
        /// The announced length.
        length: usize,
    },
}

impl fmt::Display for FramingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FramingError::InvalidLength {
                bytes: [b'G', b'E', b'T', b' '] | [b'P', b'O', b'S', b'T'] | [b'H', b'E', b'A', b'D'],
                ..
            } => f.write_str("received HTTP on a Kafka listener"),
            FramingError::InvalidLength { bytes: [0x16, 0x03, _, _], .. } => {
                f.write_str("received a TLS handshake on a plaintext listener")
            }
            FramingError::InvalidLength { bytes, lengths: FrameLengths { min, max, setting } } => write!(
                f,
                "invalid request size {}: must be between {min} and {max} bytes ({setting})",
                i32::from_be_bytes(*bytes)
            ),
            FramingError::OutOfMemory { length } => {
                write!(f, "not enough memory for a request of {length} bytes")
            }
        }
    }
}

/// The result of `FrameReader::step`.
pub(crate) enum Step {
    /// A complete frame, without its length prefix.
    Frame(Bytes),
    /// All input has been consumed.
    NeedInput,
    /// The budget is exhausted. Await the permit, pass it to [`FrameReader::grant`], and continue.
    NeedBudget(BoxFuture<'static, Permit>),
}

/// Received bytes that have not been parsed yet.
#[derive(Default)]
pub(crate) struct Input<'a> {
    bytes: &'a [u8],
    /// The buffer that contains `bytes`, if frames may borrow from it.
    buffer: Option<&'a SharedBuffer>,
    lent: Option<Bytes>,
}

impl<'a> Input<'a> {
    /// Bytes that frames have to be copied from.
    pub(crate) fn new(bytes: &'a [u8]) -> Input<'a> {
        Input { bytes, ..Input::default() }
    }

    /// The first `filled` bytes of `buffer`, which frames may borrow.
    pub(crate) fn lent(buffer: &'a SharedBuffer, filled: usize) -> Input<'a> {
        Input { buffer: Some(buffer), ..Input::new(&buffer.as_ref()[..filled]) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn take(&mut self, bytes: usize) -> &'a [u8] {
        let (taken, rest) = self.bytes.split_at(bytes);
        self.bytes = rest;
        taken
    }

    /// Takes the first frame without copying, if it may borrow the buffer.
    fn take_borrowed(&mut self, length: usize) -> Option<Bytes> {
        let buffer = self.buffer.filter(|_| is_borrowable(self.bytes, length))?;
        let frame = &self.take(LENGTH_BYTES + length)[LENGTH_BYTES..];
        Some(self.lent.get_or_insert_with(|| buffer.lend()).slice_ref(frame))
    }
}

/// Whether the first frame in `bytes` is a complete Produce request, which usually releases its frame in its
/// first poll.
fn is_borrowable(bytes: &[u8], length: usize) -> bool {
    const PRODUCE: [u8; 2] = (ApiKey::Produce as i16).to_be_bytes();
    bytes.len() >= LENGTH_BYTES + length && bytes[LENGTH_BYTES..].starts_with(&PRODUCE)
}

/// A partially received frame.
struct PartialFrame {
    buffer: Vec<u8>,
    length: usize,
    charged: usize,
    permit: Permit,
}

/// One connection's input between receiving and dispatching.
#[derive(Default)]
pub(crate) struct FrameReader {
    /// Unparsed input, or an incomplete length prefix.
    unparsed: Vec<u8>,
    partial: Option<Box<PartialFrame>>,
    /// Complete frames with their length prefixes, in one allocation.
    complete: Bytes,
    granted: Option<Permit>,
    copied_bytes: u64,
}

impl FrameReader {
    /// Whether a frame is partially received, or saved input has not been parsed yet.
    pub(crate) fn is_inside_frame(&self) -> bool {
        self.partial.is_some() || !self.unparsed.is_empty()
    }

    /// Whether [`FrameReader::step`] can make progress without new input.
    pub(crate) fn has_parsable_input(&self) -> bool {
        self.has_frame()
            || self.unparsed.len() >= LENGTH_BYTES
            || (self.partial.is_some() && !self.unparsed.is_empty())
    }

    /// Whether a complete frame is buffered.
    pub(crate) fn has_frame(&self) -> bool {
        !self.complete.is_empty()
    }

    /// Takes the saved input, which must precede any new input.
    pub(crate) fn take_unparsed(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.unparsed)
    }

    /// Saves the rest of `input` for later.
    pub(crate) fn save_unparsed(&mut self, input: &mut Input<'_>) {
        assert!(self.unparsed.is_empty(), "unparsed input must be taken before more is saved");
        self.unparsed = input.take(input.bytes.len()).to_vec();
        self.copied_bytes += self.unparsed.len() as u64;
    }

    /// Returns and resets the count of copied bytes.
    pub(crate) fn take_copied_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.copied_bytes)
    }

    /// Supplies the permit from `Step::NeedBudget`.
    pub(crate) fn grant(&mut self, permit: Permit) {
        self.granted = Some(permit);
    }

    /// Returns the partial frame's buffer for a direct receive, and the number of already charged bytes that
    /// may be received. `None` if there is no partial frame or its charge is used up.
    pub(crate) fn partial_buffer(&mut self) -> Option<(&mut Vec<u8>, usize)> {
        let partial = self.partial.as_deref_mut()?;
        assert!(self.unparsed.is_empty(), "unparsed input must be parsed first");
        let available = partial.charged - partial.buffer.len();
        (available > 0).then_some((&mut partial.buffer, available))
    }

    /// Parses the next frame, consuming bytes from `input`.
    pub(crate) fn step(
        &mut self,
        input: &mut Input<'_>,
        lengths: FrameLengths,
        budget: &Budget,
    ) -> Result<Step, FramingError> {
        if self.partial.is_some() {
            return Ok(self.continue_partial(input, budget));
        }
        if let Some(frame) = self.next_complete() {
            return Ok(Step::Frame(frame));
        }
        let Some((prefix, rest)) = input.bytes.split_first_chunk::<LENGTH_BYTES>() else {
            self.save_unparsed(input);
            return Ok(Step::NeedInput);
        };
        let length =
            valid_length(*prefix, lengths).ok_or(FramingError::InvalidLength { bytes: *prefix, lengths })?;
        if let Some(frame) = input.take_borrowed(length) {
            return Ok(Step::Frame(frame));
        }
        let complete = complete_frames(input, lengths);
        let first_charge = match complete.bytes {
            0 => length.min(INITIAL_CHARGE_BYTES.max(rest.len())),
            bytes => bytes,
        };
        let charge = first_charge + complete.frames.max(1) * FRAME_OVERHEAD_BYTES;
        let permit = match self.granted.take().or_else(|| budget.try_acquire(charge)) {
            Some(permit) => permit,
            None => {
                let budget = budget.clone();
                return Ok(Step::NeedBudget(Box::pin(async move { budget.acquire(charge).await })));
            }
        };
        if complete.frames > 0 {
            self.copied_bytes += complete.bytes as u64;
            self.complete = charged(input.take(complete.bytes).to_vec(), permit);
            return Ok(Step::Frame(self.next_complete().expect("a complete frame is buffered")));
        }
        let mut buffer = Vec::new();
        buffer.try_reserve_exact(length).map_err(|_| FramingError::OutOfMemory { length })?;
        buffer.extend_from_slice(rest);
        self.copied_bytes += rest.len() as u64;
        *input = Input::default();
        self.partial = Some(Box::new(PartialFrame { buffer, length, charged: first_charge, permit }));
        Ok(Step::NeedInput)
    }

    fn next_complete(&mut self) -> Option<Bytes> {
        let prefix = *self.complete.first_chunk::<LENGTH_BYTES>()?;
        let frame = self.complete.split_to(LENGTH_BYTES + i32::from_be_bytes(prefix) as usize);
        Some(frame.slice(LENGTH_BYTES..))
    }

    fn continue_partial(&mut self, input: &mut Input<'_>, budget: &Budget) -> Step {
        let partial = self.partial.as_deref_mut().expect("checked by the caller");
        if let Some(permit) = self.granted.take() {
            partial.permit.merge(permit);
            partial.charged = next_charge(partial);
        }
        let missing = partial.length - partial.buffer.len();
        let taken = input.bytes.len().min(missing).min(partial.charged - partial.buffer.len());
        partial.buffer.extend_from_slice(input.take(taken));
        self.copied_bytes += taken as u64;
        if partial.buffer.len() == partial.length {
            let partial = *self.partial.take().expect("checked above");
            return Step::Frame(charged(partial.buffer, partial.permit));
        }
        if partial.buffer.len() < partial.charged {
            return Step::NeedInput;
        }
        let more = next_charge(partial) - partial.charged;
        if !partial.permit.is_overdrawn() {
            match budget.try_acquire(more) {
                Some(permit) => partial.permit.merge(permit),
                None => {
                    let budget = budget.clone();
                    return Step::NeedBudget(Box::pin(async move { budget.acquire_more(more).await }));
                }
            }
        }
        partial.charged += more;
        if input.is_empty() { Step::NeedInput } else { self.continue_partial(input, budget) }
    }
}

/// A run of complete frames.
#[derive(Default)]
struct CompleteFrames {
    frames: usize,
    /// Includes the length prefixes.
    bytes: usize,
}

/// Measures the valid, complete frames at the start of `input`, up to the first that can borrow the buffer.
fn complete_frames(input: &Input<'_>, lengths: FrameLengths) -> CompleteFrames {
    let mut complete = CompleteFrames::default();
    while let remaining = &input.bytes[complete.bytes..]
        && let Some((prefix, rest)) = remaining.split_first_chunk::<LENGTH_BYTES>()
        && let Some(length) = valid_length(*prefix, lengths)
        && length <= rest.len()
        && !(input.buffer.is_some() && is_borrowable(remaining, length))
    {
        complete.frames += 1;
        complete.bytes += LENGTH_BYTES + length;
        // A run of tiny SASL messages would be charged up to 64 times its size.
        if length < FRAME_BYTES_MIN {
            break;
        }
    }
    complete
}

/// Decodes a length prefix. Returns `None` if it is out of range.
fn valid_length(prefix: [u8; LENGTH_BYTES], lengths: FrameLengths) -> Option<usize> {
    let length = usize::try_from(i32::from_be_bytes(prefix)).ok()?;
    (lengths.min..=lengths.max).contains(&length).then_some(length)
}

/// Returns the frame's next total charge. It doubles, so that even the largest frame needs few steps.
fn next_charge(partial: &PartialFrame) -> usize {
    partial.length.min(partial.charged * 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::shared_buffers::{RECEIVE_BUFFER_BYTES, SharedBuffers};
    use futures::FutureExt;

    const UP_TO_1_MIB: FrameLengths = FrameLengths { min: FRAME_BYTES_MIN, max: 1 << 20, setting: "limit" };

    fn frame(body: &[u8]) -> Vec<u8> {
        [&(body.len() as i32).to_be_bytes(), body].concat()
    }

    /// Feeds `wire` in chunks of `chunk_bytes`, and collects the frames.
    fn split(wire: &[u8], chunk_bytes: usize, budget: &Budget) -> Result<Vec<Bytes>, FramingError> {
        let mut reader = FrameReader::default();
        let mut frames = Vec::new();
        for chunk in wire.chunks(chunk_bytes) {
            let mut input = reader.take_unparsed();
            input.extend_from_slice(chunk);
            let mut input = Input::new(&input);
            loop {
                match reader.step(&mut input, UP_TO_1_MIB, budget)? {
                    Step::Frame(frame) => frames.push(frame),
                    Step::NeedInput => break,
                    Step::NeedBudget(permit) => reader.grant(permit.now_or_never().expect("enough budget")),
                }
            }
            assert!(input.is_empty());
        }
        Ok(frames)
    }

    #[test]
    fn frames_are_reassembled_from_any_chunking() {
        let bodies: Vec<Vec<u8>> =
            [8, 9, 100, 4096, 600_000, 8].iter().map(|n| (0..*n).map(|b| b as u8).collect()).collect();
        let wire: Vec<u8> = bodies.iter().flat_map(|body| frame(body)).collect();
        for chunk_bytes in [1, 3, 7, 1000, 65_536, wire.len()] {
            let budget = Budget::new(1 << 30);
            assert_eq!(split(&wire, chunk_bytes, &budget).expect("valid"), bodies, "chunks of {chunk_bytes}");
            assert_eq!(budget.used_bytes(), 0, "all slices are dropped");
        }
    }

    #[test]
    fn empty_frames_are_charged_one_at_a_time() {
        let (budget, mut reader) = (Budget::new(1 << 30), FrameReader::default());
        let step = reader.step(&mut Input::new(&[0; 4096]), FrameLengths { min: 0, ..UP_TO_1_MIB }, &budget);
        assert!(matches!(&step, Ok(Step::Frame(frame)) if frame.is_empty()));
        assert!(!reader.has_frame());
    }

    #[test]
    fn frames_that_arrive_together_share_a_charge_and_precede_a_later_error() {
        let budget = Budget::new(1 << 30);
        let mut reader = FrameReader::default();
        let wire = [frame(&[1; 8]), frame(&[2; 20]), frame(&[3; 4])].concat();
        let mut input = Input::new(&wire);
        let mut step = || reader.step(&mut input, UP_TO_1_MIB, &budget);
        let (Ok(Step::Frame(first)), Ok(Step::Frame(second))) = (step(), step()) else {
            panic!("expected two frames")
        };
        assert_eq!((&first[..], &second[..]), (&[1; 8][..], &[2; 20][..]));
        assert!(matches!(step(), Err(FramingError::InvalidLength { bytes: [0, 0, 0, 4], .. })));
        let both = (2 * LENGTH_BYTES + 8 + 20 + 2 * FRAME_OVERHEAD_BYTES) as u64;
        assert_eq!(budget.used_bytes(), both);
        drop(first);
        assert_eq!(budget.used_bytes(), both, "the frames share one allocation");
        drop(second);
        assert_eq!(budget.used_bytes(), 0, "the reader holds no charge");
    }

    #[test]
    fn only_produce_requests_borrow_the_receive_buffer() {
        let budget = Budget::new(1 << 30);
        let bodies = [[0; 8], [0; 8], [1; 8], [2; 8], [0; 8]];
        let mut wire: Vec<u8> = bodies.iter().flat_map(|body| frame(body)).collect();
        wire.extend(&frame(&[0; 8])[..10]);
        let mut buffer = SharedBuffers::new(RECEIVE_BUFFER_BYTES).take();
        buffer.writable().expect("not shared")[..wire.len()].copy_from_slice(&wire);
        let mut input = Input::lent(&buffer, wire.len());
        let mut reader = FrameReader::default();
        let frames: Vec<Bytes> = bodies
            .iter()
            .map(|_| match reader.step(&mut input, UP_TO_1_MIB, &budget) {
                Ok(Step::Frame(frame)) => frame,
                _ => panic!("expected a complete frame"),
            })
            .collect();
        assert_eq!(frames, bodies.map(|body| body.to_vec()));
        let is_borrowed = |frame: &Bytes| buffer.as_ref().as_ptr_range().contains(&frame.as_ptr());
        assert_eq!(frames.iter().map(is_borrowed).collect::<Vec<_>>(), [true, true, false, false, true]);
        assert_eq!(budget.used_bytes() as usize, 2 * (LENGTH_BYTES + 8 + FRAME_OVERHEAD_BYTES));
        // The last frame is incomplete.
        assert!(matches!(reader.step(&mut input, UP_TO_1_MIB, &budget), Ok(Step::NeedInput)));
        assert!(input.is_empty() && reader.is_inside_frame());
        assert_eq!(reader.take_copied_bytes() as usize, 2 * (LENGTH_BYTES + 8) + 6);
        drop((input, frames));
        assert!(buffer.writable().is_some(), "the buffer is reusable");
    }

    #[test]
    fn out_of_range_lengths_are_rejected() {
        let budget = Budget::new(1 << 30);
        for prefix in
            [[0xff; 4], [0x7f, 0xff, 0xff, 0xff], [0, 0, 0, 7], [0, 0x10, 0, 1], *b"GET ", [0x16, 3, 1, 2]]
        {
            assert_eq!(
                split(&prefix, 4, &budget),
                Err(FramingError::InvalidLength { bytes: prefix, lengths: UP_TO_1_MIB })
            );
        }
        assert_eq!(
            FramingError::InvalidLength { bytes: *b"GET ", lengths: UP_TO_1_MIB }.to_string(),
            "received HTTP on a Kafka listener"
        );
        let lengths = FrameLengths { min: 4, max: 9, setting: "login.limit" };
        assert_eq!(
            FramingError::InvalidLength { bytes: [0, 0, 0, 10], lengths }.to_string(),
            "invalid request size 10: must be between 4 and 9 bytes (login.limit)"
        );
    }

    #[test]
    fn a_frame_that_is_announced_but_not_sent_takes_little_of_the_budget() {
        let budget = Budget::new(1 << 30);
        let mut reader = FrameReader::default();
        let wire = (1i32 << 20).to_be_bytes();
        assert!(matches!(reader.step(&mut Input::new(&wire), UP_TO_1_MIB, &budget), Ok(Step::NeedInput)));
        assert_eq!(budget.used_bytes(), (INITIAL_CHARGE_BYTES + FRAME_OVERHEAD_BYTES) as u64);
    }

    #[test]
    fn a_frame_waits_for_the_budget_and_then_completes() {
        let budget = Budget::new(1000);
        let held = budget.try_acquire(1000).expect("free");
        let wire = frame(&[7; 100]);
        let mut input = Input::new(&wire);
        let mut reader = FrameReader::default();
        let Ok(Step::NeedBudget(mut permit)) = reader.step(&mut input, UP_TO_1_MIB, &budget) else {
            panic!("must wait")
        };
        assert!(permit.as_mut().now_or_never().is_none());
        assert_eq!(input.bytes.len(), wire.len(), "no input is consumed while waiting");
        drop(held);
        reader.grant(permit.now_or_never().expect("free again"));
        let Ok(Step::Frame(body)) = reader.step(&mut input, UP_TO_1_MIB, &budget) else {
            panic!("expected a complete frame")
        };
        assert_eq!(body, &[7; 100][..]);
    }
}
