//! Clients for each combination of identity and entry point.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use brokerctl::zookeeper::Zookeeper;
use protocol::Request;
use protocol::frame::{decode_response, encode_request};
use protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use protocol::sasl::plain;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned};

use super::deployment::{Deployment, Node, PASSWORD, issue};
use crate::client::read_frame;
use crate::harness::http::TOKEN;
use crate::harness::{DEADLINE, RunningBroker};
use crate::identities::resumption::{self, handshake};
use crate::tls::Authority;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    /// Presents no credentials.
    Anonymous,
    /// Claims to be the super user, with a wrong password or token, or a certificate of another listener's
    /// CA.
    WrongSecret,
    /// `alice`, who is authenticated and has no ACLs.
    User,
    /// `admin`, or the holder of the admin token.
    SuperUser,
}

pub(crate) enum Client<'d> {
    Kafka(Kafka),
    Zookeeper(Box<Zookeeper>),
    Http { node: &'d RunningBroker, token: &'static str },
}

trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

/// A Kafka connection that keeps sending after a failed handshake or login, so that the broker must reject
/// its requests.
pub(crate) struct Kafka(Box<dyn Stream>);

impl Kafka {
    /// Sends a request. Returns `None` if the broker has closed the connection.
    pub(crate) fn call<'a, M: Request<'a>, R>(
        &mut self,
        request: &M,
        version: i16,
        read: impl for<'r> FnOnce(M::Response<'r>) -> R,
    ) -> Option<R> {
        let frame = encode_request(1, Some("test"), request, version).expect("encodable").concat();
        self.0.write_all(&frame).ok()?;
        let response = read_frame(&mut self.0)?;
        Some(read(decode_response(&response, version).expect("decodable").1))
    }

    fn log_in(mut self, identity: Identity) -> Kafka {
        let (user, password) = match identity {
            Identity::Anonymous => return self,
            Identity::WrongSecret => ("admin", "a guess"),
            Identity::User => ("alice", PASSWORD),
            Identity::SuperUser => ("admin", PASSWORD),
        };
        let handshake = SaslHandshakeRequest { mechanism: plain::NAME.into() };
        assert_eq!(self.call(&handshake, 1, |response| response.error_code), Some(0));
        let auth_bytes = plain::Login::message(user, password).into();
        let request = SaslAuthenticateRequest { auth_bytes, ..Default::default() };
        let is_authenticated = self.call(&request, 2, |response| response.error_code) == Some(0);
        assert_eq!(is_authenticated, identity != Identity::WrongSecret);
        self
    }
}

fn tcp(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the node listens");
    stream.set_read_timeout(Some(DEADLINE)).expect("a valid timeout");
    stream.set_nodelay(true).expect("a TCP socket");
    stream
}

fn tls(address: SocketAddr, config: &Arc<ClientConfig>) -> StreamOwned<ClientConnection, TcpStream> {
    let name = "localhost".try_into().expect("a valid name");
    StreamOwned::new(ClientConnection::new(Arc::clone(config), name).expect("a session"), tcp(address))
}

/// `certificate` gives the issuer and the common name of the client certificate, if any.
fn tls_config(deployment: &Deployment, certificate: Option<(&Authority, &str)>) -> Arc<ClientConfig> {
    let pem = certificate.map(|(ca, name)| issue(ca, name));
    resumption::client(&rustls::version::TLS13, &deployment.ca, pem.as_deref())
}

fn certificate_of(deployment: &Deployment, identity: Identity) -> Option<(&Authority, &'static str)> {
    match identity {
        Identity::Anonymous => None,
        Identity::WrongSecret => Some((&deployment.partner_ca, "admin")),
        Identity::User => Some((&deployment.ca, "alice")),
        Identity::SuperUser => Some((&deployment.ca, "admin")),
    }
}

pub(crate) fn plaintext(deployment: &Deployment, node: Node, _: Identity) -> Client<'_> {
    Client::Kafka(Kafka(Box::new(tcp(deployment.listener(node, "PLAINTEXT")))))
}

pub(crate) fn sasl_plaintext(deployment: &Deployment, node: Node, identity: Identity) -> Client<'_> {
    Client::Kafka(Kafka(Box::new(tcp(deployment.listener(node, "SASL_PLAINTEXT")))).log_in(identity))
}

pub(crate) fn sasl_ssl(deployment: &Deployment, node: Node, identity: Identity) -> Client<'_> {
    let stream = tls(deployment.listener(node, "SASL_SSL"), &tls_config(deployment, None));
    Client::Kafka(Kafka(Box::new(stream)).log_in(identity))
}

pub(crate) fn ssl(deployment: &Deployment, node: Node, identity: Identity) -> Client<'_> {
    let config = tls_config(deployment, certificate_of(deployment, identity));
    Client::Kafka(Kafka(Box::new(tls(deployment.listener(node, "SSL"), &config))))
}

/// Connects twice and returns the second connection, which resumes the TLS session of the first.
pub(crate) fn ssl_resumed(deployment: &Deployment, node: Node, identity: Identity) -> Client<'_> {
    let config = tls_config(deployment, certificate_of(deployment, identity));
    let address = deployment.listener(node, "SSL");
    assert_eq!(handshake(&config, address), Some(HandshakeKind::Full));
    let mut stream = tls(address, &config);
    stream.conn.complete_io(&mut stream.sock).expect("a handshake");
    assert_eq!(stream.conn.handshake_kind(), Some(HandshakeKind::Resumed));
    Client::Kafka(Kafka(Box::new(stream)))
}

/// Offers the SSL listener a session ticket of the listener that accepts the identity's handshake.
pub(crate) fn ssl_foreign_ticket(deployment: &Deployment, node: Node, identity: Identity) -> Client<'_> {
    let config = tls_config(deployment, certificate_of(deployment, identity));
    let issuer = if identity == Identity::Anonymous { "SASL_SSL" } else { "PARTNER" };
    assert_eq!(handshake(&config, deployment.listener(node, issuer)), Some(HandshakeKind::Full));
    Client::Kafka(Kafka(Box::new(tls(deployment.listener(node, "SSL"), &config))))
}

pub(crate) fn zookeeper(deployment: &Deployment, node: Node, identity: Identity) -> Client<'_> {
    let mut session = crate::znodes::connect(deployment.node(node));
    let credentials: &[u8] = match identity {
        Identity::Anonymous => return Client::Zookeeper(Box::new(session)),
        Identity::WrongSecret | Identity::User => b"super:a guess",
        Identity::SuperUser => b"super:admin",
    };
    let request = protocol::zookeeper::Request::Auth { scheme: "digest", credentials };
    session.call(&request, |_| ()).expect("any digest is accepted");
    Client::Zookeeper(Box::new(session))
}

pub(crate) fn http(deployment: &Deployment, node: Node, identity: Identity) -> Client<'_> {
    let token = match identity {
        Identity::Anonymous => "",
        Identity::WrongSecret | Identity::User => "a guess at the token",
        Identity::SuperUser => TOKEN,
    };
    Client::Http { node: deployment.node(node), token }
}

/// Connects from 127.0.0.2, which the node treats as a remote host.
pub(crate) fn from_another_host(address: SocketAddr) -> Kafka {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).expect("a loopback address");
    socket.connect(&address.into()).expect("the node listens");
    socket.set_read_timeout(Some(DEADLINE)).expect("a valid timeout");
    Kafka(Box::new(TcpStream::from(socket)))
}

pub(crate) fn from_this_host(address: SocketAddr) -> Kafka {
    Kafka(Box::new(tcp(address)))
}
