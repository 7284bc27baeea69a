//! Receives requests, and starts each as soon as its frame is complete.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use broker_transport::net::{LENGTH_BYTES, socket};
use bytes::Bytes;
use futures::AsyncRead;

use super::{CloseReason, Driver, Request, RequestState};
use crate::net::frames::{FRAME_BYTES_MIN, FrameLengths, Input, Step};
use crate::net::shared_buffers::{RECEIVE_BUFFER_BYTES, SharedBuffer};

/// After a frame of at least this size, the next receive into the shared buffer is short, so that little of a
/// large frame is copied.
const LARGE_FRAME_BYTES: usize = 32 * 1024;
const SHORT_RECEIVE_BYTES: usize = 4096;

/// The size of the shortest SASL PLAIN message.
const LOGIN_BYTES_MIN: usize = 4;

/// The result of one read attempt.
enum Received {
    Something,
    NothingNow,
}

impl Driver {
    /// Reads once and starts the complete requests. Returns whether it made progress.
    pub(super) fn poll_requests(&mut self, cx: &mut Context<'_>) -> Result<bool, CloseReason> {
        if let Some(permit) = &mut self.awaited_budget {
            let Poll::Ready(permit) = permit.as_mut().poll(cx) else { return Ok(false) };
            self.awaited_budget = None;
            self.reader.grant(permit);
            if !self.reader.has_carry() {
                self.begin_requests(Input::default())?;
                return Ok(true);
            }
        }
        if !self.reader.has_carry() && self.stream.is_silent(cx) || self.must_not_read() {
            return Ok(false);
        }
        if self.reader.has_carry() {
            let carry = self.reader.take_carry();
            self.begin_requests(Input::new(&carry))?;
            return Ok(true);
        }
        if self.tls.is_some() {
            return Ok(matches!(self.poll_sealed(cx)?, Received::Something));
        }
        let received = match self.poll_directly(cx)? {
            Some(received) => received,
            None => self.poll_shared(cx)?,
        };
        Ok(matches!(received, Received::Something))
    }

    /// Receives the rest of a partly received frame into its own buffer.
    fn poll_directly(&mut self, cx: &mut Context<'_>) -> Result<Option<Received>, CloseReason> {
        let Some((buffer, allowed)) = self.reader.direct() else { return Ok(None) };
        self.net.counters.receives.increment();
        match socket::poll_receive(&mut self.stream, buffer, allowed, cx) {
            Poll::Ready(Ok(0)) => Err(CloseReason::EndOfStream),
            Poll::Ready(Ok(received)) => {
                self.note_received(received);
                self.begin_requests(Input::default())?;
                Ok(Some(Received::Something))
            }
            Poll::Ready(Err(error)) => Err(CloseReason::Failed(error.kind())),
            Poll::Pending => Ok(Some(Received::NothingNow)),
        }
    }

    /// Receives into one of the shard's shared buffers. No buffer is held while waiting for input.
    fn poll_shared(&mut self, cx: &mut Context<'_>) -> Result<Received, CloseReason> {
        let mut buffer = self.net.receive_buffers.take();
        let result = self.poll_buffer(cx, &mut buffer);
        self.net.receive_buffers.put_back(buffer);
        result
    }

    fn poll_buffer(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut SharedBuffer,
    ) -> Result<Received, CloseReason> {
        let carry = self.reader.take_carry();
        assert!(carry.len() < LENGTH_BYTES, "longer carry is parsed before receiving");
        let memory = buffer.writable().expect("a taken buffer is not shared");
        memory[..carry.len()].copy_from_slice(&carry);
        let limit = if self.last_frame_was_large { SHORT_RECEIVE_BYTES } else { RECEIVE_BUFFER_BYTES };
        self.net.counters.receives.increment();
        match Pin::new(&mut self.stream).poll_read(cx, &mut memory[carry.len()..limit]) {
            Poll::Ready(Ok(0)) => Err(CloseReason::EndOfStream),
            Poll::Ready(Ok(received)) => {
                self.note_received(received);
                let filled = carry.len() + received;
                // Lent frames bypass the budget, so copy them when it is low: copies wait for memory.
                let may_stay =
                    self.net.receive_buffers.may_lend() && self.net.budget.has(RECEIVE_BUFFER_BYTES);
                self.begin_requests(match may_stay {
                    true => Input::lent(buffer, filled),
                    false => Input::new(&buffer.as_ref()[..filled]),
                })?;
                Ok(Received::Something)
            }
            Poll::Ready(Err(error)) => Err(CloseReason::Failed(error.kind())),
            Poll::Pending => {
                self.reader.keep(&mut Input::new(&carry));
                Ok(Received::NothingNow)
            }
        }
    }

    /// Receives ciphertext into one shared buffer, and decrypts it into another, or into the buffer of a
    /// partial frame.
    fn poll_sealed(&mut self, cx: &mut Context<'_>) -> Result<Received, CloseReason> {
        let mut sealed = self.net.receive_buffers.take();
        let mut opened = self.net.receive_buffers.take();
        let outcome = self.poll_opened(cx, &mut sealed, &mut opened);
        self.net.receive_buffers.put_back(sealed);
        self.net.receive_buffers.put_back(opened);
        outcome
    }

    fn poll_opened(
        &mut self,
        cx: &mut Context<'_>,
        sealed: &mut SharedBuffer,
        opened: &mut SharedBuffer,
    ) -> Result<Received, CloseReason> {
        let tls = self.tls.as_mut().expect("checked by the caller");
        let sealed = sealed.writable().expect("a taken buffer is not shared");
        let limit = tls.receive_limit(RECEIVE_BUFFER_BYTES - LENGTH_BYTES);
        self.net.counters.receives.increment();
        let received = match Pin::new(&mut self.stream).poll_read(cx, &mut sealed[..limit]) {
            Poll::Ready(Ok(0)) => return Err(CloseReason::EndOfStream),
            Poll::Ready(Ok(received)) => received,
            Poll::Ready(Err(error)) => return Err(CloseReason::Failed(error.kind())),
            Poll::Pending => return Ok(Received::NothingNow),
        };
        let carry = self.reader.take_carry();
        assert!(carry.len() < LENGTH_BYTES, "longer carry is parsed before receiving");
        let memory = opened.writable().expect("a taken buffer is not shared");
        memory[..carry.len()].copy_from_slice(&carry);
        let was_handshaking = tls.is_handshaking();
        let mut filled = carry.len();
        let mut begun = self.reader.direct();
        let outcome = tls.open(&mut sealed[..received], |mut content| {
            if let Some((frame, allowed)) = &mut begun {
                let (taken, rest) = content.split_at(content.len().min(*allowed));
                frame.extend_from_slice(taken);
                *allowed -= taken.len();
                content = rest;
            }
            memory[filled..filled + content.len()].copy_from_slice(content);
            filled += content.len();
        });
        let outcome = outcome.and_then(|found| {
            if was_handshaking && let Some(certificate) = tls.certificate() {
                self.connection.login.borrow_mut().present(certificate)?;
            }
            Ok(found)
        });
        self.note_received(received);
        self.note_tls_bytes();
        let found = match outcome {
            Ok(found) => found,
            Err(broken) => {
                let (reason, is_about_certificate) = (broken.reason(), broken.is_about_certificate());
                self.outgoing.push([Bytes::from(broken.alert)]);
                if is_about_certificate {
                    (self.net.services.certificate_refused)(&self.connection, &reason);
                    return Err(CloseReason::NotLetIn(reason));
                }
                return Err(CloseReason::Refused(reason));
            }
        };
        self.outgoing.push([Bytes::from(found.reply)]);
        let may_stay = self.net.receive_buffers.may_lend() && self.net.budget.has(RECEIVE_BUFFER_BYTES);
        self.begin_requests(match may_stay {
            true => Input::lent(opened, filled),
            false => Input::new(&opened.as_ref()[..filled]),
        })?;
        if found.is_end {
            return Err(CloseReason::EndOfStream);
        }
        Ok(Received::Something)
    }

    fn note_received(&mut self, bytes: usize) {
        self.net.counters.received_bytes.add(bytes as u64);
        self.bytes_since_turn += bytes;
        self.connection.progress_ms.set(self.net.now_ms());
    }

    /// Starts the complete requests in `input` until reading is suspended, and saves the remaining input.
    fn begin_requests(&mut self, mut input: Input<'_>) -> Result<(), CloseReason> {
        let begun = self.begin_whole_requests(&mut input);
        if begun.is_ok() && !input.is_empty() {
            self.reader.keep(&mut input);
        }
        self.net.counters.copied_bytes.add(self.reader.take_copied_bytes());
        begun
    }

    fn begin_whole_requests(&mut self, input: &mut Input<'_>) -> Result<(), CloseReason> {
        loop {
            let limits = &self.net.limits;
            let lengths = match self.connection.is_let_in.get() {
                true => FrameLengths { least: FRAME_BYTES_MIN, most: limits.frame_bytes_max },
                // Raw SASL tokens have no request header.
                false => FrameLengths { least: LOGIN_BYTES_MIN, most: limits.login_frame_bytes_max },
            };
            let step = self.reader.step(input, lengths, &self.net.budget);
            match step.map_err(CloseReason::Garbage)? {
                Step::Frame(frame) => self.begin(frame),
                Step::NeedInput => return Ok(()),
                Step::NeedBudget(permit) => {
                    self.awaited_budget = Some(permit);
                    return Ok(());
                }
            }
            if (!input.is_empty() || self.reader.has_frame()) && self.must_not_read() {
                return Ok(());
            }
        }
    }

    fn begin(&mut self, frame: Bytes) {
        self.last_frame_was_large = frame.len() >= LARGE_FRAME_BYTES;
        let api_key = i16::from_be_bytes([frame[0], frame[1]]);
        let received = Instant::now();
        let in_flight = self.net.pulse.begin();
        let mut future = (self.net.services.dispatch)(&self.connection, frame);
        let state = match future.as_mut().poll(&mut Context::from_waker(&self.connection.task)) {
            Poll::Ready(outcome) => {
                self.done_bytes += outcome.bytes();
                RequestState::Done(outcome)
            }
            Poll::Pending => RequestState::Running(future),
        };
        self.requests.push_back(Request { state, received, api_key, _in_flight: in_flight });
        self.note_requests();
    }
}
