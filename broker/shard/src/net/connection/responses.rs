//! Sends responses in request order, batching those that are ready.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use broker_transport::net::tls::{
    ENCRYPT_CHUNK_BYTES, UNCONTENDED_ENCRYPT_CHUNK_BYTES, encrypt, encrypt_into,
};
use bytes::Bytes;
use protocol::wire::Few;

use super::{CloseReason, DispatchOutcome, Driver, RequestState, YIELD_BYTES};

/// The size up to which ready responses are gathered into one send.
const GATHER_BYTES: usize = 256 * 1024;

impl Driver {
    /// Sends the ready responses at the front of the queue. Returns whether it made progress.
    pub(super) fn poll_responses(&mut self, cx: &mut Context<'_>) -> Result<bool, CloseReason> {
        let mut progressed = false;
        loop {
            progressed |= self.gather();
            if !self.encrypt_pending() {
                return Err(CloseReason::Rejected("the TLS session cannot encrypt any more data".to_owned()));
            }
            if self.outgoing.bytes() == 0 {
                return Ok(progressed);
            }
            self.net.counters.sends.increment();
            // One large send is cheapest, but smaller sends let other work run in between.
            let limit = if self.has_other_work() { YIELD_BYTES } else { usize::MAX };
            let counters = &self.net.zero_copy_counters;
            match self.outgoing.poll_send(&mut self.stream, limit, &mut self.zero_copy, counters, cx) {
                Poll::Ready(Ok(sent)) => {
                    self.net.counters.sent_bytes.add(sent as u64);
                    self.connection.activity.borrow_mut().sent_bytes += sent as u64;
                    self.bytes_since_yield += sent;
                    self.on_sent();
                    progressed = true;
                    if self.should_yield() {
                        return Ok(progressed);
                    }
                }
                Poll::Ready(Err(error)) => return Err(CloseReason::SocketError(error.kind())),
                Poll::Pending => return Ok(progressed),
            }
        }
    }

    /// Moves ready responses from the front of the request queue to the send queue.
    fn gather(&mut self) -> bool {
        let mut progressed = false;
        while self.unsent_bytes() < GATHER_BYTES {
            let Some(request) = self.requests.front_mut() else { break };
            if let RequestState::Running(future) = &mut request.state {
                match future.as_mut().poll(&mut Context::from_waker(&self.connection.waker)) {
                    Poll::Ready(outcome) => {
                        self.completed_bytes += outcome.bytes();
                        request.state = RequestState::Done(outcome);
                    }
                    Poll::Pending => break,
                }
            }
            let request = self.requests.pop_front().expect("checked above");
            (self.net.services.record_request)(request.api_key, request.received_at.elapsed());
            let RequestState::Done(outcome) = request.state else { unreachable!("polled above") };
            self.completed_bytes -= outcome.bytes();
            progressed = true;
            match outcome {
                DispatchOutcome::Respond(segments) => self.push(segments),
                DispatchOutcome::RespondAndClose(segments, reason) => {
                    self.push(segments);
                    self.close_after_flush(reason);
                }
                DispatchOutcome::NoResponse => {}
                DispatchOutcome::Close(reason) => self.close_after_flush(reason),
            }
        }
        if progressed {
            self.update_in_flight();
        }
        if self.requests.is_empty() && self.requests.capacity() > 8 {
            self.requests = VecDeque::new();
        }
        progressed
    }

    fn push(&mut self, segments: Few<Bytes>) {
        let before = self.unsent_bytes();
        match self.tls {
            Some(_) => self.plaintext.push(segments),
            None => self.outgoing.push(segments),
        }
        self.outgoing_charge.grow(self.unsent_bytes() - before);
    }

    /// Encrypts the next chunk of responses if the send queue is short. Returns `false` if encryption fails.
    fn encrypt_pending(&mut self) -> bool {
        let max_bytes =
            if self.has_other_work() { ENCRYPT_CHUNK_BYTES } else { UNCONTENDED_ENCRYPT_CHUNK_BYTES };
        let Some(tls) = &mut self.tls else { return true };
        if self.plaintext.bytes() == 0 || self.outgoing.bytes() >= ENCRYPT_CHUNK_BYTES {
            return true;
        }
        let buffers = &self.net.encrypt_buffers;
        let ciphertext = if buffers.may_lend() {
            let mut buffer = buffers.take();
            let memory = buffer.writable().expect("a taken buffer is not shared");
            let filled = encrypt_into(tls, &mut self.plaintext, max_bytes, memory);
            let ciphertext = filled.map(|filled| buffer.lend().slice(..filled));
            buffers.put_back(buffer);
            ciphertext
        } else {
            // Slow clients hold all the shared buffers, so allocate.
            encrypt(tls, &mut self.plaintext)
        };
        let is_ok = ciphertext.is_some();
        self.outgoing.push(ciphertext);
        is_ok
    }

    /// Drops the remaining requests, and closes the connection once the send queue is empty.
    fn close_after_flush(&mut self, reason: String) {
        self.requests.clear();
        self.update_in_flight();
        self.completed_bytes = 0;
        self.close_reason = Some(CloseReason::Rejected(reason));
    }
}
