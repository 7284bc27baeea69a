//! Sends responses in request order, batching those that are ready.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use broker_transport::net::tls::{SEAL_ALONE_BYTES, SEAL_BYTES, seal, seal_into};
use bytes::Bytes;
use protocol::wire::Few;

use super::{CloseReason, DispatchOutcome, Driver, RequestState, TURN_BYTES};

/// Ready responses are gathered into one send up to this size.
const GATHER_BYTES: usize = 256 * 1024;

impl Driver {
    /// Sends the ready responses at the front of the queue. Returns whether it made progress.
    pub(super) fn poll_answers(&mut self, cx: &mut Context<'_>) -> Result<bool, CloseReason> {
        let mut moved = false;
        loop {
            moved |= self.gather();
            if !self.seal() {
                return Err(CloseReason::Refused("the TLS session cannot encrypt any more data".to_owned()));
            }
            if self.outgoing.bytes() == 0 {
                return Ok(moved);
            }
            self.net.counters.sends.increment();
            // One large send is cheapest, but smaller sends let other work run in between.
            let limit = if self.others_wait() { TURN_BYTES } else { usize::MAX };
            let counters = &self.net.zero_copy_counters;
            match self.outgoing.poll_send(&mut self.stream, limit, &mut self.zero_copy, counters, cx) {
                Poll::Ready(Ok(sent)) => {
                    self.net.counters.sent_bytes.add(sent as u64);
                    self.bytes_since_turn += sent;
                    self.note_sent();
                    moved = true;
                    if self.turn_is_due() {
                        return Ok(moved);
                    }
                }
                Poll::Ready(Err(error)) => return Err(CloseReason::Failed(error.kind())),
                Poll::Pending => return Ok(moved),
            }
        }
    }

    /// Moves ready responses from the front of the request queue to the send queue.
    fn gather(&mut self) -> bool {
        let mut moved = false;
        while self.unsent_bytes() < GATHER_BYTES {
            let Some(request) = self.requests.front_mut() else { break };
            if let RequestState::Running(future) = &mut request.state {
                match future.as_mut().poll(&mut Context::from_waker(&self.connection.task)) {
                    Poll::Ready(outcome) => {
                        self.done_bytes += outcome.bytes();
                        request.state = RequestState::Done(outcome);
                    }
                    Poll::Pending => break,
                }
            }
            let request = self.requests.pop_front().expect("checked above");
            (self.net.services.record_request)(request.api_key, request.received.elapsed());
            let RequestState::Done(outcome) = request.state else { unreachable!("polled above") };
            self.done_bytes -= outcome.bytes();
            moved = true;
            match outcome {
                DispatchOutcome::Respond(segments) => self.push(segments),
                DispatchOutcome::RespondAndClose(segments, why) => {
                    self.push(segments);
                    self.end(why);
                }
                DispatchOutcome::NoResponse => {}
                DispatchOutcome::Close(why) => self.end(why),
            }
        }
        if moved {
            self.note_requests();
        }
        if self.requests.is_empty() && self.requests.capacity() > 8 {
            self.requests = VecDeque::new();
        }
        moved
    }

    fn push(&mut self, segments: Few<Bytes>) {
        let before = self.unsent_bytes();
        match self.tls {
            Some(_) => self.unsealed.push(segments),
            None => self.outgoing.push(segments),
        }
        self.outgoing_charge.grow(self.unsent_bytes() - before);
    }

    /// Encrypts the next chunk of responses if the send queue is short. Returns `false` if encryption fails.
    fn seal(&mut self) -> bool {
        let most = if self.others_wait() { SEAL_BYTES } else { SEAL_ALONE_BYTES };
        let Some(tls) = &mut self.tls else { return true };
        if self.unsealed.bytes() == 0 || self.outgoing.bytes() >= SEAL_BYTES {
            return true;
        }
        let buffers = &self.net.seal_buffers;
        let sealed = if buffers.may_lend() {
            let mut buffer = buffers.take();
            let memory = buffer.writable().expect("a taken buffer is not shared");
            let filled = seal_into(tls, &mut self.unsealed, most, memory);
            let sealed = filled.map(|filled| buffer.lend().slice(..filled));
            buffers.put_back(buffer);
            sealed
        } else {
            // Slow clients hold all the shared buffers, so allocate.
            seal(tls, &mut self.unsealed)
        };
        let is_sound = sealed.is_some();
        self.outgoing.push(sealed);
        is_sound
    }

    /// Drops the remaining requests, and closes the connection once the send queue is empty.
    fn end(&mut self, why: String) {
        self.requests.clear();
        self.note_requests();
        self.done_bytes = 0;
        self.ending = Some(CloseReason::Refused(why));
    }
}
