//! Filters a connection's requests before they reach the tree: authenticates the client, and routes requests
//! for other local clusters.

use std::net::SocketAddr;
use std::rc::Rc;

use broker_engine::znodes::connection::{Sink, ZnodeConnection};
use broker_engine::znodes::leader::ConnectionEvent;
use bytes::Bytes;
use coord::security::Principal;
use coord::znode::{ConnectionId, Delivery, Identity};
use protocol::zookeeper::{
    ConnectRequest, ConnectResponse, ErrorCode, LENGTH_BYTES, OpCode, Reader, ReplyHeader, Request,
    RequestHeader, Writer, xid,
};
use storage::data_dir::FormatVersion;

use super::chroots::Router;
use super::client_socket::ClientSocket;
use super::connection::Upstream;
use super::login::{self, Sasl};
use crate::net::service_connections::Registration;
use crate::shard::Shard;

/// The authentication and routing state of one connection.
pub(super) struct RequestFilter {
    shard: Rc<Shard>,
    id: ConnectionId,
    peer: SocketAddr,
    connection: Rc<ZnodeConnection>,
    registration: Registration,
    upstream: Upstream,
    /// None if the port does not offer SASL.
    sasl: Option<Sasl>,
    router: Option<Router>,
}

impl RequestFilter {
    pub(crate) fn new(
        shard: &Rc<Shard>,
        id: ConnectionId,
        peer: SocketAddr,
        client: &ClientSocket,
        upstream: Upstream,
    ) -> RequestFilter {
        upstream.send(shard, id, ConnectionEvent::Connected(peer, None));
        let sasl = (!shard.live_config().zookeeper.zookeeper_mechanisms().is_empty()).then(Sasl::default);
        RequestFilter {
            shard: Rc::clone(shard),
            id,
            peer,
            connection: Rc::clone(&client.connection),
            registration: client.register(peer),
            upstream,
            sasl,
            router: None,
        }
    }

    /// Handles the connect request. `is_private` means that another local cluster forwarded it.
    pub(crate) fn connect(&mut self, frame: Bytes, certificate: Option<&[u8]>, is_private: bool) {
        match certificate.map(login::certificate_identity) {
            Some(Some(identity)) => self.report_identity(identity),
            Some(None) => return self.reject("the client certificate is invalid or has expired"),
            None => {}
        }
        let registry = self.shard.broker.chroot_registry.as_ref().filter(|_| !is_private);
        self.router = registry.and_then(|directory| {
            Router::new(directory, &self.shard.config().zookeeper_kafka_chroot, &frame, &self.connection)
        });
        if let Some(router) = &self.router {
            self.shard.znodes.connections.register(self.id, Sink::Relay(router.sink()));
        }
        match ConnectRequest::read(&mut Reader::new(&frame[LENGTH_BYTES..])) {
            Ok(request)
                if self.router.is_some() && (request.session_id != 0 || request.last_zxid_seen > 0) =>
            {
                let mut writer = Writer::frame();
                ConnectResponse::expired(request.read_only).write(&mut writer);
                self.connection.enqueue(Delivery {
                    bytes: writer.into_frame(),
                    responses: 0,
                    should_close: true,
                });
            }
            _ => self.send_to_tree(frame, 1),
        }
    }

    /// Whether the port requires SASL, and the client has not authenticated yet.
    pub(crate) fn awaits_login(&self) -> bool {
        self.shard.config().zookeeper_security_protocol.has_sasl()
            && !matches!(self.sasl, Some(Sasl::Authenticated))
    }

    /// Handles `count` complete request frames.
    pub(crate) async fn handle_frames(&mut self, mut frames: Bytes, mut count: usize) {
        while count > 0 && !self.connection.is_closing.get() {
            if !self.awaits_login()
                && self.router.is_none()
                && matches!(self.sasl, None | Some(Sasl::Authenticated))
            {
                return self.send_to_tree(frames, count);
            }
            let frame = split_frame(&mut frames);
            count -= 1;
            self.handle_frame(frame).await;
        }
    }

    async fn handle_frame(&mut self, frame: Bytes) {
        let mut reader = Reader::new(&frame[LENGTH_BYTES..]);
        let Ok(RequestHeader { xid, kind }) = RequestHeader::read(&mut reader) else {
            return self.connection.close();
        };
        let is_denied = self.awaits_login()
            && !matches!(kind, OpCode::PING | OpCode::CLOSE | OpCode::AUTH | OpCode::SASL);
        // Responses generated here or by another cluster must not overtake the tree's pending responses.
        while (is_denied || kind == OpCode::SASL || self.router.is_some())
            && self.connection.pending_requests.get() > 0
            && !self.connection.is_closing.get()
        {
            self.connection.capacity_signal.wait().await;
        }
        if is_denied {
            login::record_auth_failure(&self.shard, self.peer, "the ZooKeeper port requires SASL");
            self.respond(xid, Err(ErrorCode::SASL_REQUIRED));
        } else if let Some(sasl) = self.sasl.as_mut().filter(|_| kind == OpCode::SASL) {
            let token = reader.buffer().ok().flatten().unwrap_or_default();
            let Some((token, identity)) = sasl.step(&self.shard, self.peer, token).await else {
                return self.respond(xid, Err(ErrorCode::AUTH_FAILED));
            };
            identity.into_iter().for_each(|identity| self.report_identity(identity));
            self.respond(xid, Ok(token.as_deref()));
        } else if let Some(router) = &mut self.router {
            match router.forward(&frame).await {
                Ok(false) => self.send_to_tree(frame, 1),
                Ok(true) => self.keep_alive(),
                Err(_) => self.connection.close(),
            }
        } else {
            self.send_to_tree(frame, 1);
        }
    }

    fn keep_alive(&self) {
        let mut writer = Writer::frame();
        Request::Ping.write(xid::KEEP_ALIVE, &mut writer);
        self.upstream.send(&self.shard, self.id, ConnectionEvent::Frames(writer.into_frame().into()));
    }

    fn report_identity(&self, identity: Identity) {
        // An earlier release would close the relay link on this event, which disconnects all clients that
        // share it.
        if matches!(self.upstream, Upstream::Node(_))
            && self.shard.image().format_version() == FormatVersion::V1
        {
            return self.reject("ZooKeeper authentication requires format version 2; see docs/upgrade.md");
        }
        self.registration.connection.principal.get_or_init(|| Principal::user(&identity.id));
        self.upstream.send(&self.shard, self.id, ConnectionEvent::Authenticated(identity));
    }

    fn reject(&self, reason: &str) {
        login::record_auth_failure(&self.shard, self.peer, reason);
        self.connection.close();
    }

    /// Responds with a SASL token, or with an error that ends the connection.
    fn respond(&self, xid: i32, token: Result<Option<&[u8]>, ErrorCode>) {
        let mut writer = Writer::frame();
        ReplyHeader { xid, zxid: 0, error: token.err().unwrap_or(ErrorCode::OK) }.write(&mut writer);
        writer.buffer(token.unwrap_or_default());
        self.connection.enqueue(Delivery {
            bytes: writer.into_frame(),
            responses: 0,
            should_close: token.is_err(),
        });
    }

    fn send_to_tree(&self, frames: Bytes, count: usize) {
        if self.connection.is_closing.get() {
            return;
        }
        self.connection.pending_requests.update(|in_flight| in_flight + count);
        self.connection.pending_request_bytes.update(|bytes| bytes + frames.len());
        self.connection.update_memory_usage();
        self.upstream.send(&self.shard, self.id, ConnectionEvent::Frames(frames));
    }

    /// Notifies the tree that the connection has closed.
    pub(crate) fn close(self) {
        self.upstream.send(&self.shard, self.id, ConnectionEvent::Disconnected);
    }
}

/// Splits off the first frame, which must be complete.
pub(super) fn split_frame(frames: &mut Bytes) -> Bytes {
    let length = u32::from_be_bytes(*frames.first_chunk().expect("the frame is complete"));
    frames.split_to(LENGTH_BYTES + length as usize)
}
