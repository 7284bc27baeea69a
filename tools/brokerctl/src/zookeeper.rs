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
const CONNECT_PAUSE: Duration = Duration::from_millis(200);

/// An error of the ZooKeeper client.
#[derive(Debug, thiserror::Error)]
pub enum ZookeeperError {
    /// No server could be reached.
    #[error("cannot connect to a ZooKeeper server at {address}: {source}")]
    Connect {
        address: String,
        source: io::Error,
    },
    /// The connection was lost. A request in flight may have been applied.
    #[error("lost the connection to {address}: {source}")]
    Connection {
        address: String,
        source: io::Error,
    },
    /// The response cannot be decoded.
    #[error("invalid response from {address}: {source}")]
    Protocol {
        address: String,
        source: JuteError,
    },
    /// The server returned an error code, or authentication failed.
    #[error("{what}: {}", .code.name())]
    Refused {
        /// The path or operation that failed.
        what: String,
        code: ErrorCode,
    },
}

/// A session with a server.
#[derive(Debug)]
pub struct Zookeeper {
    stream: Socket,
    connector: Connector,
    address: String,
    session: i64,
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
        let nobody = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            session_id: 0,
            password: &[],
            read_only: Some(false),
        };
        let mut retries = 0..CONNECT_RETRIES;
        loop {
            match Self::open(connector, address, &nobody, timeout) {
                Err(ZookeeperError::Connection { source, .. })
                    if matches!(
                        source.kind(),
                        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
                    ) && retries.next().is_some() =>
                {
                    std::thread::sleep(CONNECT_PAUSE)
                }
                opened => return opened,
            }
        }
    }

    /// Resumes the session over a new connection, possibly to another server.
    ///
    /// # Errors
    /// Fails if the server is unreachable, or with SESSION_EXPIRED if the session has ended.
    pub fn reconnect(&self, address: &str) -> Result<Self, ZookeeperError> {
        let known = ConnectRequest {
            last_zxid_seen: self.last_zxid,
            timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            session_id: self.session,
            password: &self.password,
            read_only: Some(false),
        };
        Self::open(&self.connector, address, &known, self.timeout)
    }

    fn open(
        connector: &Connector,
        address: &str,
        request: &ConnectRequest<'_>,
        timeout: Duration,
    ) -> Result<Self, ZookeeperError> {
        let failed = |source| ZookeeperError::Connect { address: address.to_owned(), source };
        let stream = Socket::open(connector, address, timeout).map_err(failed)?;
        let mut client = Zookeeper {
            stream,
            connector: connector.clone(),
            address: address.to_owned(),
            session: 0,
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
        let response =
            ConnectResponse::read(&mut Reader::new(&frame)).map_err(|source| client.unreadable(source))?;
        if response.session_id == 0 {
            return Err(ZookeeperError::Refused {
                what: "session".to_owned(),
                code: ErrorCode::SESSION_EXPIRED,
            });
        }
        client.session = response.session_id;
        client.password = response.password.to_vec();
        client.timeout = Duration::from_millis(u64::try_from(response.timeout_ms).unwrap_or_default());
        if let Some(credentials) = &connector.security.credentials {
            client.authenticate(credentials)?;
        }
        Ok(client)
    }

    fn authenticate(&mut self, credentials: &Credentials) -> Result<(), ZookeeperError> {
        let failed = |what: String| ZookeeperError::Refused { what, code: ErrorCode::AUTH_FAILED };
        if let Some(identity) = &credentials.kerberos {
            let (mut exchange, mut challenge) = (ClientExchange::new(identity, &self.address), Vec::new());
            loop {
                let (token, is_last) = exchange.step(&challenge).map_err(failed)?;
                challenge = self.sasl_step(&token)?;
                if is_last {
                    return Ok(());
                }
            }
        }
        let (challenge, nonce) = (self.sasl_step(&[])?, uuid::Uuid::new_v4().simple().to_string());
        let response = Response::to(&challenge, &credentials.user, &credentials.password, &nonce)
            .map_err(|error| failed(error.to_string()))?;
        let proof = self.sasl_step(response.message().as_bytes())?;
        match response.verify(&credentials.password) {
            Some(expected) if expected.as_bytes() == proof => Ok(()),
            _ => Err(failed("the server's proof of the password".to_owned())),
        }
    }

    fn sasl_step(&mut self, token: &[u8]) -> Result<Vec<u8>, ZookeeperError> {
        let mut writer = Writer::frame();
        RequestHeader { xid: self.next_xid, kind: OpCode::SASL }.write(&mut writer);
        writer.buffer(Some(token));
        self.send(writer)?;
        let frame = self.receive()?;
        let mut reader = Reader::new(&frame);
        match ReplyHeader::read(&mut reader).map_err(|source| self.unreadable(source))?.error {
            ErrorCode::OK => {
                Ok(reader.buffer().map_err(|source| self.unreadable(source))?.unwrap_or_default().to_vec())
            }
            code => Err(ZookeeperError::Refused { what: "SASL authentication".to_owned(), code }),
        }
    }

    pub fn session(&self) -> i64 {
        self.session
    }

    /// The negotiated session timeout.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    fn broken(&self, source: io::Error) -> ZookeeperError {
        ZookeeperError::Connection { address: self.address.clone(), source }
    }

    fn unreadable(&self, source: JuteError) -> ZookeeperError {
        ZookeeperError::Protocol { address: self.address.clone(), source }
    }

    fn send(&mut self, writer: Writer) -> Result<(), ZookeeperError> {
        self.stream
            .write_all(&writer.into_frame())
            .and_then(|()| self.stream.flush())
            .map_err(|source| self.broken(source))
    }

    fn receive(&mut self) -> Result<Vec<u8>, ZookeeperError> {
        let mut length = [0; LENGTH_BYTES];
        self.stream.read_exact(&mut length).map_err(|source| self.broken(source))?;
        if let [0x15, 0x03, ..] = length {
            return Err(self.broken(io::Error::other(
                "the port uses TLS; pass --zookeeper-config with security.protocol=SSL or SASL_SSL",
            )));
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(self.unreadable(JuteError::Length(length as i32)));
        }
        let mut frame = Vec::new();
        let read = (&mut self.stream).take(length as u64).read_to_end(&mut frame);
        match read {
            Ok(read) if read == length => Ok(frame),
            Ok(_) => Err(self.broken(io::ErrorKind::UnexpectedEof.into())),
            Err(source) => Err(self.broken(source)),
        }
    }

    /// Sends a request and passes its reply to `on_reply`. Watch events that arrive first are queued for
    /// [`Zookeeper::next_event`].
    ///
    /// # Errors
    /// Fails if the server rejects the request or the connection is lost.
    pub fn ask<R>(
        &mut self,
        request: &Request<'_>,
        look: impl FnOnce(Reply<'_>) -> R,
    ) -> Result<R, ZookeeperError> {
        let mut writer = Writer::frame();
        let number = match request {
            Request::Ping => xid::PING,
            Request::Auth { .. } => xid::AUTH,
            Request::SetWatches { .. } => xid::SET_WATCHES,
            _ => {
                self.next_xid += 1;
                self.next_xid
            }
        };
        request.write(number, &mut writer);
        self.send(writer)?;
        loop {
            let frame = self.receive()?;
            let mut reader = Reader::new(&frame);
            let header = ReplyHeader::read(&mut reader).map_err(|source| self.unreadable(source))?;
            if header.xid == xid::EVENT {
                self.note_event(&mut reader)?;
                continue;
            }
            self.last_zxid = self.last_zxid.max(header.zxid);
            if header.error != ErrorCode::OK {
                let what = what_of(request);
                return Err(ZookeeperError::Refused { what, code: header.error });
            }
            let reply = Reply::read(request.kind(), &mut reader).map_err(|source| self.unreadable(source))?;
            return Ok(look(reply));
        }
    }

    fn note_event(&mut self, reader: &mut Reader<'_>) -> Result<(), ZookeeperError> {
        let event = Event::read(reader).map_err(|source| self.unreadable(source))?;
        self.events.push_back((event.kind, event.path.into_owned()));
        Ok(())
    }

    /// Waits up to `timeout` for the next watch event, and sends pings to keep the session alive.
    ///
    /// # Errors
    /// Fails if the connection is lost.
    pub fn event(&mut self, patience: Duration) -> Result<Option<(EventKind, String)>, ZookeeperError> {
        let began = Instant::now();
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            let left = patience.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Ok(None);
            }
            // Only the peek uses the short timeout, so that it cannot expire in the middle of a frame.
            let wait = left.min(self.timeout / 3).max(Duration::from_millis(1));
            self.stream.tcp().set_read_timeout(Some(wait)).map_err(|source| self.broken(source))?;
            let there = self.stream.wait_for_data();
            self.stream.tcp().set_read_timeout(Some(self.timeout)).map_err(|source| self.broken(source))?;
            match there {
                Ok(false) => return Err(self.broken(io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {
                    let frame = self.receive()?;
                    let mut reader = Reader::new(&frame);
                    let header = ReplyHeader::read(&mut reader).map_err(|source| self.unreadable(source))?;
                    if header.xid == xid::EVENT {
                        self.note_event(&mut reader)?;
                    }
                }
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    self.ask(&Request::Ping, |_| ())?;
                }
                Err(source) => return Err(self.broken(source)),
            }
        }
    }

    /// Ends the session.
    ///
    /// # Errors
    /// Fails if the connection is lost. The session then expires after its timeout.
    pub fn close(mut self) -> Result<(), ZookeeperError> {
        self.ask(&Request::Close, |_| ())
    }
}

/// Describes a request for an error message.
fn what_of(request: &Request<'_>) -> String {
    match request {
        Request::Auth { scheme, .. } => format!("authentication with scheme {scheme}"),
        _ => request.path().unwrap_or("request").to_owned(),
    }
}
