//! A small blocking client for ZooKeeper's protocol: one session over one connection.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use client_security::Connector;
use kafka_client::Credentials;
use kafka_kerberos::ClientExchange;
use protocol::sasl::digest_md5::Response;
use protocol::zookeeper::{
    ConnectRequest, ConnectResponse, ErrorCode, Event, EventKind, JuteError, LENGTH_BYTES, OpCode, Reader,
    Reply, ReplyHeader, Request, RequestHeader, Writer, xid,
};

use crate::socket::Socket;

/// Larger frames from a server are rejected as invalid.
const FRAME_BYTES_MAX: usize = 256 << 20;
/// A server closes new connections during a leader election.
const CONNECT_RETRIES: u32 = 15;
const CONNECT_BACKOFF: Duration = Duration::from_millis(200);

/// An error of the ZooKeeper client.
#[derive(Debug, thiserror::Error)]
pub enum ZookeeperError {
    /// No server could be reached.
    #[error("cannot connect to a ZooKeeper server at {address}: {source}")]
    Connect { address: String, source: io::Error },
    /// The connection was lost. A request in flight may have been applied.
    #[error("lost the connection to {address}: {source}")]
    Connection { address: String, source: io::Error },
    /// The response cannot be decoded.
    #[error("invalid response from {address}: {source}")]
    Protocol { address: String, source: JuteError },
    /// The server returned an error code, or authentication failed.
    #[error("{context}: {}", .code.name())]
    Rejected {
        /// The path or operation that failed.
        context: String,
        code: ErrorCode,
    },
}

/// A session with a server.
#[derive(Debug)]
pub struct Zookeeper {
    stream: Socket,
    connector: Connector,
    address: String,
    session_id: i64,
    password: Vec<u8>,
    timeout: Duration,
    next_xid: i32,
    last_zxid: i64,
    events: VecDeque<(EventKind, String)>,
}

impl Zookeeper {
    /// Opens a session at `HOST:PORT`.
    ///
    /// # Errors
    /// Fails if the server is unreachable.
    pub fn connect(address: &str, timeout: Duration) -> Result<Self, ZookeeperError> {
        Self::connect_with(&Connector::default(), address, timeout)
    }

    /// Opens a session with the TLS and SASL settings of `connector`. A user name and password select
    /// DIGEST-MD5.
    ///
    /// # Errors
    /// Fails if the server is unreachable or authentication fails.
    pub fn connect_with(
        connector: &Connector,
        address: &str,
        timeout: Duration,
    ) -> Result<Self, ZookeeperError> {
        let request = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            session_id: 0,
            password: &[],
            read_only: Some(false),
        };
        let mut retries = 0..CONNECT_RETRIES;
        loop {
            match Self::open(connector, address, &request, timeout) {
                Err(ZookeeperError::Connection { source, .. })
                    if matches!(
                        source.kind(),
                        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
                    ) && retries.next().is_some() =>
                {
                    std::thread::sleep(CONNECT_BACKOFF)
                }
                result => return result,
            }
        }
    }

    /// Resumes the session over a new connection, possibly to another server.
    ///
    /// # Errors
    /// Fails if the server is unreachable, or with SESSION_EXPIRED if the session has ended.
    pub fn reconnect(&self, address: &str) -> Result<Self, ZookeeperError> {
        let request = ConnectRequest {
            last_zxid_seen: self.last_zxid,
            timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            session_id: self.session_id,
            password: &self.password,
            read_only: Some(false),
        };
        Self::open(&self.connector, address, &request, self.timeout)
    }

    fn open(
        connector: &Connector,
        address: &str,
        request: &ConnectRequest<'_>,
        timeout: Duration,
    ) -> Result<Self, ZookeeperError> {
        let connect_error = |source| ZookeeperError::Connect { address: address.to_owned(), source };
        let stream = Socket::open(connector, address, timeout).map_err(connect_error)?;
        let mut client = Zookeeper {
            stream,
            connector: connector.clone(),
            address: address.to_owned(),
            session_id: 0,
            password: Vec::new(),
            timeout,
            next_xid: 1,
            last_zxid: request.last_zxid_seen,
            events: VecDeque::new(),
        };
        let mut writer = Writer::frame();
        request.write(&mut writer);
        client.send(writer)?;
        let frame = client.receive()?;
        let response = ConnectResponse::read(&mut Reader::new(&frame))
            .map_err(|source| client.protocol_error(source))?;
        if response.session_id == 0 {
            return Err(ZookeeperError::Rejected {
                context: "session".to_owned(),
                code: ErrorCode::SESSION_EXPIRED,
            });
        }
        client.session_id = response.session_id;
        client.password = response.password.to_vec();
        client.timeout = Duration::from_millis(u64::try_from(response.timeout_ms).unwrap_or_default());
        if let Some(credentials) = &connector.security.credentials {
            client.authenticate(credentials)?;
        }
        Ok(client)
    }

    fn authenticate(&mut self, credentials: &Credentials) -> Result<(), ZookeeperError> {
        let auth_error = |context: String| ZookeeperError::Rejected { context, code: ErrorCode::AUTH_FAILED };
        if let Some(identity) = &credentials.kerberos {
            let (mut exchange, mut challenge) = (ClientExchange::new(identity, &self.address), Vec::new());
            loop {
                let (token, is_last) =
                    exchange.step(&challenge).map_err(|error| auth_error(error.to_string()))?;
                challenge = self.sasl_step(&token)?;
                if is_last {
                    return Ok(());
                }
            }
        }
        let (challenge, nonce) = (self.sasl_step(&[])?, uuid::Uuid::new_v4().simple().to_string());
        let response = Response::for_challenge(&challenge, &credentials.user, &credentials.password, &nonce)
            .map_err(|error| auth_error(error.to_string()))?;
        let proof = self.sasl_step(response.message().as_bytes())?;
        match response.verify(&credentials.password) {
            Some(expected) if expected.as_bytes() == proof => Ok(()),
            _ => Err(auth_error("the server's proof of the password".to_owned())),
        }
    }

    fn sasl_step(&mut self, token: &[u8]) -> Result<Vec<u8>, ZookeeperError> {
        let mut writer = Writer::frame();
        RequestHeader { xid: self.next_xid, kind: OpCode::SASL }.write(&mut writer);
        writer.buffer(Some(token));
        self.send(writer)?;
        let frame = self.receive()?;
        let mut reader = Reader::new(&frame);
        match ReplyHeader::read(&mut reader).map_err(|source| self.protocol_error(source))?.error {
            ErrorCode::OK => Ok(reader
                .buffer()
                .map_err(|source| self.protocol_error(source))?
                .unwrap_or_default()
                .to_vec()),
            code => Err(ZookeeperError::Rejected { context: "SASL authentication".to_owned(), code }),
        }
    }

    pub fn session_id(&self) -> i64 {
        self.session_id
    }

    /// The negotiated session timeout.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    fn connection_error(&self, source: io::Error) -> ZookeeperError {
        ZookeeperError::Connection { address: self.address.clone(), source }
    }

    fn protocol_error(&self, source: JuteError) -> ZookeeperError {
        ZookeeperError::Protocol { address: self.address.clone(), source }
    }

    fn send(&mut self, writer: Writer) -> Result<(), ZookeeperError> {
        self.stream
            .write_all(&writer.into_frame())
            .and_then(|()| self.stream.flush())
            .map_err(|source| self.connection_error(source))
    }

    fn receive(&mut self) -> Result<Vec<u8>, ZookeeperError> {
        let mut length = [0; LENGTH_BYTES];
        self.stream.read_exact(&mut length).map_err(|source| self.connection_error(source))?;
        if let [0x15, 0x03, ..] = length {
            return Err(self.connection_error(io::Error::other(
                "the port uses TLS; pass --zookeeper-config with security.protocol=SSL or SASL_SSL",
            )));
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(self.protocol_error(JuteError::Length(length as i32)));
        }
        let mut frame = Vec::new();
        let read = (&mut self.stream).take(length as u64).read_to_end(&mut frame);
        match read {
            Ok(read) if read == length => Ok(frame),
            Ok(_) => Err(self.connection_error(io::ErrorKind::UnexpectedEof.into())),
            Err(source) => Err(self.connection_error(source)),
        }
    }

    /// Sends a request and passes its reply to `on_reply`. Watch events that arrive first are queued for
    /// [`Zookeeper::next_event`].
    ///
    /// # Errors
    /// Fails if the server rejects the request or the connection is lost.
    pub fn call<R>(
        &mut self,
        request: &Request<'_>,
        on_reply: impl FnOnce(Reply<'_>) -> R,
    ) -> Result<R, ZookeeperError> {
        let mut writer = Writer::frame();
        let request_xid = match request {
            Request::Ping => xid::PING,
            Request::Auth { .. } => xid::AUTH,
            Request::SetWatches { .. } => xid::SET_WATCHES,
            _ => {
                self.next_xid += 1;
                self.next_xid
            }
        };
        request.write(request_xid, &mut writer);
        self.send(writer)?;
        loop {
            let frame = self.receive()?;
            let mut reader = Reader::new(&frame);
            let header = ReplyHeader::read(&mut reader).map_err(|source| self.protocol_error(source))?;
            if header.xid == xid::EVENT {
                self.queue_event(&mut reader)?;
                continue;
            }
            self.last_zxid = self.last_zxid.max(header.zxid);
            if header.error != ErrorCode::OK {
                let context = describe_request(request);
                return Err(ZookeeperError::Rejected { context, code: header.error });
            }
            let reply =
                Reply::read(request.kind(), &mut reader).map_err(|source| self.protocol_error(source))?;
            return Ok(on_reply(reply));
        }
    }

    fn queue_event(&mut self, reader: &mut Reader<'_>) -> Result<(), ZookeeperError> {
        let event = Event::read(reader).map_err(|source| self.protocol_error(source))?;
        self.events.push_back((event.kind, event.path.into_owned()));
        Ok(())
    }

    /// Waits up to `timeout` for the next watch event, and sends pings to keep the session alive.
    ///
    /// # Errors
    /// Fails if the connection is lost.
    pub fn next_event(&mut self, timeout: Duration) -> Result<Option<(EventKind, String)>, ZookeeperError> {
        let start = Instant::now();
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            let remaining = timeout.saturating_sub(start.elapsed());
            if remaining.is_zero() {
                return Ok(None);
            }
            // Only the peek uses the short timeout, so that it cannot expire in the middle of a frame.
            let wait = remaining.min(self.timeout / 3).max(Duration::from_millis(1));
            self.stream.tcp().set_read_timeout(Some(wait)).map_err(|source| self.connection_error(source))?;
            let readable = self.stream.wait_for_data();
            self.stream
                .tcp()
                .set_read_timeout(Some(self.timeout))
                .map_err(|source| self.connection_error(source))?;
            match readable {
                Ok(false) => return Err(self.connection_error(io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {
                    let frame = self.receive()?;
                    let mut reader = Reader::new(&frame);
                    let header =
                        ReplyHeader::read(&mut reader).map_err(|source| self.protocol_error(source))?;
                    if header.xid == xid::EVENT {
                        self.queue_event(&mut reader)?;
                    }
                }
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    self.call(&Request::Ping, |_| ())?;
                }
                Err(source) => return Err(self.connection_error(source)),
            }
        }
    }

    /// Ends the session.
    ///
    /// # Errors
    /// Fails if the connection is lost. The session then expires after its timeout.
    pub fn close(mut self) -> Result<(), ZookeeperError> {
        self.call(&Request::Close, |_| ())
    }
}

/// Describes a request for an error message.
fn describe_request(request: &Request<'_>) -> String {
    match request {
        Request::Auth { scheme, .. } => format!("authentication with scheme {scheme}"),
        _ => request.path().unwrap_or("request").to_owned(),
    }
}
