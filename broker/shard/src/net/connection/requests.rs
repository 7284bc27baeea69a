//! Receives requests, and starts each as soon as its frame is complete.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use broker_transport::net::{LENGTH_BYTES, socket};
use bytes::Bytes;
use futures::AsyncRead;
use protocol::ApiKey;

use super::{CloseReason, Driver, Request, RequestState};
use crate::net::frames::{FRAME_BYTES_MIN, FrameLengths, Input, Step};
use crate::net::shared_buffers::{RECEIVE_BUFFER_BYTES, SharedBuffer};

/// After a frame of at least this size, the next receive into the shared buffer is limited to
/// `SHORT_RECEIVE_BYTES`, so that little is copied if the next frame is large too. Does not apply with TLS.
const LARGE_FRAME_BYTES: usize = 32 * 1024;
const SHORT_RECEIVE_BYTES: usize = 4096;

/// The result of one read attempt.
enum ReadOutcome {
    Data,
    WouldBlock,
}

impl Driver {
    /// Reads once and starts the complete requests. Returns whether it made progress.
    pub(super) fn poll_requests(&mut self, cx: &mut Context<'_>) -> Result<bool, CloseReason> {
        if let Some(permit) = &mut self.pending_permit {
            let Poll::Ready(permit) = permit.as_mut().poll(cx) else { return Ok(false) };
            self.pending_permit = None;
            self.reader.grant(permit);
            if !self.reader.has_parsable_input() {
                self.start_requests(Input::default())?;
                return Ok(true);
            }
        }
        if !self.reader.has_parsable_input() && self.stream.is_read_pending(cx) || self.is_read_suspended() {
            return Ok(false);
        }
        if self.reader.has_parsable_input() {
            let unparsed = self.reader.take_unparsed();
            self.start_requests(Input::new(&unparsed))?;
            return Ok(true);
        }
        if self.tls.is_some() {
            return Ok(matches!(self.poll_tls(cx)?, ReadOutcome::Data));
        }
        let received = match self.poll_partial_frame(cx)? {
            Some(received) => received,
            None => self.poll_shared(cx)?,
        };
        Ok(matches!(received, ReadOutcome::Data))
    }

    /// Receives the rest of a partly received frame into its own buffer. Returns `None` if there is no such
    /// frame, or its memory charge is used up.
    fn poll_partial_frame(&mut self, cx: &mut Context<'_>) -> Result<Option<ReadOutcome>, CloseReason> {
        let Some((buffer, max_bytes)) = self.reader.partial_buffer() else { return Ok(None) };
        self.net.counters.receives.increment();
        match socket::poll_receive(&mut self.stream, buffer, max_bytes, cx) {
            Poll::Ready(Ok(0)) => Err(CloseReason::EndOfStream),
            Poll::Ready(Ok(received)) => {
                self.on_received(received);
                self.start_requests(Input::default())?;
                Ok(Some(ReadOutcome::Data))
            }
            Poll::Ready(Err(error)) => Err(CloseReason::SocketError(error.kind())),
            Poll::Pending => Ok(Some(ReadOutcome::WouldBlock)),
        }
    }

    /// Receives into one of the shard's shared buffers. No buffer is held while waiting for input.
    fn poll_shared(&mut self, cx: &mut Context<'_>) -> Result<ReadOutcome, CloseReason> {
        let mut buffer = self.net.receive_buffers.take();
        let result = self.poll_buffer(cx, &mut buffer);
        self.net.receive_buffers.put_back(buffer);
        result
    }

    fn poll_buffer(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut SharedBuffer,
    ) -> Result<ReadOutcome, CloseReason> {
        let unparsed = self.reader.take_unparsed();
        assert!(unparsed.len() < LENGTH_BYTES, "any complete length prefix is parsed before receiving");
        let memory = buffer.writable().expect("a taken buffer is not shared");
        memory[..unparsed.len()].copy_from_slice(&unparsed);
        let limit = if self.last_frame_was_large { SHORT_RECEIVE_BYTES } else { RECEIVE_BUFFER_BYTES };
        self.net.counters.receives.increment();
        match Pin::new(&mut self.stream).poll_read(cx, &mut memory[unparsed.len()..limit]) {
            Poll::Ready(Ok(0)) => Err(CloseReason::EndOfStream),
            Poll::Ready(Ok(received)) => {
                self.on_received(received);
                let filled = unparsed.len() + received;
                // Frames that borrow the buffer bypass the budget. When the budget is low, copy them instead,
                // so that they wait for memory.
                let can_lend = self.net.receive_buffers.may_lend()
                    && self.net.budget.has_available(RECEIVE_BUFFER_BYTES);
                self.start_requests(match can_lend {
                    true => Input::lent(buffer, filled),
                    false => Input::new(&buffer.as_ref()[..filled]),
                })?;
                Ok(ReadOutcome::Data)
            }
            Poll::Ready(Err(error)) => Err(CloseReason::SocketError(error.kind())),
            Poll::Pending => {
                self.reader.save_unparsed(&mut Input::new(&unparsed));
                Ok(ReadOutcome::WouldBlock)
            }
        }
    }

    /// Receives ciphertext into one shared buffer, and decrypts it into another, or into the buffer of a
    /// partial frame.
    fn poll_tls(&mut self, cx: &mut Context<'_>) -> Result<ReadOutcome, CloseReason> {
        let mut ciphertext = self.net.receive_buffers.take();
        let mut plaintext = self.net.receive_buffers.take();
        let outcome = self.poll_decrypt(cx, &mut ciphertext, &mut plaintext);
        self.net.receive_buffers.put_back(ciphertext);
        self.net.receive_buffers.put_back(plaintext);
        outcome
    }

    fn poll_decrypt(
        &mut self,
        cx: &mut Context<'_>,
        ciphertext: &mut SharedBuffer,
        plaintext: &mut SharedBuffer,
    ) -> Result<ReadOutcome, CloseReason> {
        let tls = self.tls.as_mut().expect("checked by the caller");
        let ciphertext = ciphertext.writable().expect("a taken buffer is not shared");
        let limit = tls.receive_limit(RECEIVE_BUFFER_BYTES - LENGTH_BYTES);
        self.net.counters.receives.increment();
        let received = match Pin::new(&mut self.stream).poll_read(cx, &mut ciphertext[..limit]) {
            Poll::Ready(Ok(0)) => return Err(CloseReason::EndOfStream),
            Poll::Ready(Ok(received)) => received,
            Poll::Ready(Err(error)) => return Err(CloseReason::SocketError(error.kind())),
            Poll::Pending => return Ok(ReadOutcome::WouldBlock),
        };
        let unparsed = self.reader.take_unparsed();
        assert!(unparsed.len() < LENGTH_BYTES, "any complete length prefix is parsed before receiving");
        let memory = plaintext.writable().expect("a taken buffer is not shared");
        memory[..unparsed.len()].copy_from_slice(&unparsed);
        let was_handshaking = tls.is_handshaking();
        let mut filled = unparsed.len();
        let mut partial = self.reader.partial_buffer();
        let outcome = tls.decrypt(&mut ciphertext[..received], |mut content| {
            if let Some((frame, max_bytes)) = &mut partial {
                let (taken, rest) = content.split_at(content.len().min(*max_bytes));
                frame.extend_from_slice(taken);
                *max_bytes -= taken.len();
                content = rest;
            }
            memory[filled..filled + content.len()].copy_from_slice(content);
            filled += content.len();
        });
        let outcome = outcome.and_then(|decrypted| {
            if was_handshaking && let Some(certificate) = tls.certificate() {
                self.connection.auth_state.borrow_mut().record_certificate(certificate)?;
            }
            if was_handshaking && !tls.is_handshaking() {
                self.connection.activity.borrow_mut().tls_cipher = tls.cipher();
            }
            Ok(decrypted)
        });
        self.on_received(received);
        self.update_tls_charge();
        let decrypted = match outcome {
            Ok(decrypted) => decrypted,
            Err(failure) => {
                let (reason, is_certificate_error) = (failure.reason(), failure.is_certificate_error());
                self.outgoing.push([Bytes::from(failure.alert)]);
                if is_certificate_error {
                    (self.net.services.on_certificate_rejected)(&self.connection, &reason);
                    return Err(CloseReason::CertificateRejected(reason));
                }
                return Err(CloseReason::Rejected(reason));
            }
        };
        self.outgoing.push([Bytes::from(decrypted.reply)]);
        let can_lend =
            self.net.receive_buffers.may_lend() && self.net.budget.has_available(RECEIVE_BUFFER_BYTES);
        self.start_requests(match can_lend {
            true => Input::lent(plaintext, filled),
            false => Input::new(&plaintext.as_ref()[..filled]),
        })?;
        if decrypted.is_peer_closed {
            return Err(CloseReason::EndOfStream);
        }
        Ok(ReadOutcome::Data)
    }

    fn on_received(&mut self, bytes: usize) {
        self.net.counters.received_bytes.add(bytes as u64);
        self.connection.activity.borrow_mut().received_bytes += bytes as u64;
        self.bytes_since_yield += bytes;
        self.connection.last_progress_ms.set(self.net.now_ms());
    }

    /// Starts the complete requests in `input` until reading is suspended, and saves the remaining input.
    fn start_requests(&mut self, mut input: Input<'_>) -> Result<(), CloseReason> {
        let result = self.start_complete_requests(&mut input);
        if result.is_ok() && !input.is_empty() {
            self.reader.save_unparsed(&mut input);
        }
        self.net.counters.copied_bytes.add(self.reader.take_copied_bytes());
        result
    }

    fn start_complete_requests(&mut self, input: &mut Input<'_>) -> Result<(), CloseReason> {
        loop {
            let limits = &self.net.limits;
            let lengths = match self.connection.is_authenticated.get() {
                true => FrameLengths {
                    min: FRAME_BYTES_MIN,
                    max: limits.frame_bytes_max,
                    setting: "socket.request.max.bytes",
                },
                // Raw SASL messages have no request header, and a GSSAPI token can be empty.
                false => FrameLengths {
                    min: 0,
                    max: limits.sasl_frame_bytes_max,
                    setting: "sasl.server.max.receive.size",
                },
            };
            let step = self.reader.step(input, lengths, &self.net.budget);
            match step.map_err(CloseReason::InvalidFrame)? {
                Step::Frame(frame) => self.start_request(frame),
                Step::NeedInput => return Ok(()),
                Step::NeedBudget(permit) => {
                    self.pending_permit = Some(permit);
                    return Ok(());
                }
            }
            if (!input.is_empty() || self.reader.has_frame()) && self.is_read_suspended() {
                return Ok(());
            }
        }
    }

    fn start_request(&mut self, frame: Bytes) {
        self.last_frame_was_large = frame.len() >= LARGE_FRAME_BYTES;
        let received_at = Instant::now();
        let api_key = match frame.first_chunk() {
            Some(key) if !self.connection.auth_state.borrow().awaits_raw_message() => {
                self.connection.activity.borrow_mut().last_request_at = received_at;
                i16::from_be_bytes(*key)
            }
            _ => ApiKey::SaslAuthenticate as i16,
        };
        let in_flight = self.net.progress_signal.begin_work();
        let mut future = (self.net.services.dispatch)(&self.connection, frame);
        let state = match future.as_mut().poll(&mut Context::from_waker(&self.connection.waker)) {
            Poll::Ready(outcome) => {
                self.completed_bytes += outcome.bytes();
                RequestState::Done(outcome)
            }
            Poll::Pending => RequestState::Running(future),
        };
        self.requests.push_back(Request { state, received_at, api_key, _in_flight: in_flight });
        self.update_in_flight();
    }
}
