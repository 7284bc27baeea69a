//! Accepts incoming links and runs the acceptor's side of the handshake.

use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::rc::Rc;

use broker_config::ClusterTls;
use broker_runtime::placement::ShardId;
use broker_runtime::{self as runtime, TcpListener, TcpStream, descriptors};
use futures::AsyncReadExt;
use storage::data_dir::FormatVersion;

use super::cipher::{FIRST_BYTE, Wire};
use super::dial::HANDSHAKE_TIMEOUT;
use super::error::{LinkError, Verdict};
use super::frame::PAYLOAD_BYTES_MAX;
use super::handshake::{self, Challenge, Hello, OPENING_BYTES, TlsSupport, Transcript};
use super::info::ClusterInfo;
use super::link;
use super::purpose::Purpose;
use super::secret::PROOF_BYTES;
use super::state::{Cluster, Handler, MovedLink, NOT_SAID};
use crate::net::listener::accept;
use crate::net::socket;

const LOGGER: &str = "broker::cluster::accept";

/// The limit on concurrent handshakes per shard; further connections are closed. Each node of a cluster needs
/// only a few.
const ATTEMPTS_MAX: usize = 256;
/// The number of concurrent handshakes that may use the descriptors reserved for links.
const ATTEMPTS_RESERVED: usize = descriptors::LINKS_RESERVED / 3;
const BACKLOG: u32 = 128;

/// Starts accepting links on `socket`. Call it on each shard's executor, with that shard's socket.
pub fn listen(cluster: &Rc<Cluster>, socket: StdListener) -> io::Result<()> {
    let listener = TcpListener::listen(socket.into(), BACKLOG)?;
    runtime::spawn(accept_all(Rc::clone(cluster), listener));
    Ok(())
}

async fn accept_all(cluster: Rc<Cluster>, mut listener: TcpListener) {
    while let Some((stream, peer)) = accept(&mut listener).await {
        cluster.pulse.turn();
        let attempts = cluster.attempts.get();
        if attempts >= ATTEMPTS_MAX || attempts >= ATTEMPTS_RESERVED && descriptors::is_reserved(&stream) {
            cluster.counters.refused.increment();
            continue;
        }
        cluster.attempts.set(attempts + 1);
        let cluster = Rc::clone(&cluster);
        runtime::spawn(async move {
            cluster.take_in(stream, peer).await;
            cluster.attempts.set(cluster.attempts.get() - 1);
        });
    }
}

impl Cluster {
    async fn take_in(&self, stream: TcpStream, peer: SocketAddr) {
        let info = self.info.as_ref().expect("there is an internal listener only in a cluster");
        let opened = match link::set_up(&stream) {
            Ok(()) => runtime::timeout(HANDSHAKE_TIMEOUT, self.receive(info, stream)).await,
            Err(error) => Some(Err(error)),
        };
        match opened.unwrap_or(Err(LinkError::Silent)) {
            Ok((wire, hello, handler)) => {
                self.counters.accepted.increment();
                self.place(wire, &hello, &*handler);
            }
            // This node is still starting, and the peer will retry.
            Err(error @ LinkError::Unwanted(Verdict::NotServed)) => {
                broker_log::debug!(%peer, %error, "rejected a link")
            }
            // The peer is stopping, has cancelled its request, or is a TCP health check.
            Err(error) if error.is_disconnect() => {
                broker_log::debug!(%peer, %error, "peer disconnected during the handshake")
            }
            Err(error) => {
                self.counters.refused.increment();
                broker_log::warn!(%peer, %error, "rejected a link");
            }
        }
    }

    /// Serves the link here, or moves a replication link to the shard that matches the dialer's. The link
    /// stays if its descriptor cannot be duplicated.
    fn place(&self, wire: Wire, hello: &Hello, handler: &Handler) {
        let neighbours = self.neighbours.borrow();
        if let Some(neighbours) = neighbours.as_ref().filter(|_| hello.purpose == Purpose::Replication) {
            let shard = ShardId(usize::from(hello.shard) % neighbours.shards);
            if shard != self.home
                && let Ok(socket) = socket::duplicate(&wire.stream)
            {
                let moved =
                    MovedLink { socket, sealed: wire.sealed, peer: hello.from, purpose: hello.purpose };
                return (neighbours.hand_over)(shard, moved);
            }
        }
        handler(self.open(wire.stream, wire.sealed, hello.from, hello.purpose, NOT_SAID));
    }

    async fn receive(
        &self,
        info: &ClusterInfo,
        mut stream: TcpStream,
    ) -> Result<(Wire, Hello, Rc<Handler>), LinkError> {
        let mut heard = [0; OPENING_BYTES];
        stream.read_exact(&mut heard[..1]).await?;
        let mut stream = match &info.keys {
            Some(keys) if heard[0] == FIRST_BYTE => {
                let mut wire = Wire::accepting(stream, keys).await?;
                wire.read_exact(&mut heard[..1]).await?;
                wire
            }
            _ if info.tls == ClusterTls::Required => return Err(LinkError::NotEncrypted),
            _ => Wire::plain(stream),
        };
        stream.read_exact(&mut heard[1..]).await?;
        let hello = Hello::decode(&heard)?;
        let cluster_id = self.cluster_id();
        let payload_bytes_max = PAYLOAD_BYTES_MAX as u32;
        let nonce = handshake::nonce();
        let tls = if info.keys.is_some() { TlsSupport::Enabled } else { TlsSupport::Disabled };
        let format_version = FormatVersion::NEWEST.0 as u8;
        let said =
            Challenge { from: info.me, tls, format_version, payload_bytes_max, cluster_id, nonce }.encode();
        stream.write_all(&said).await?;
        let mut proof = [0; PROOF_BYTES];
        stream.read_exact(&mut proof).await?;
        let transcript = Transcript { hello: heard, challenge: said, key: stream.key.clone() };
        transcript.check_proof(&info.secret, &proof)?;
        if stream.sealed.is_some() {
            info.tls_peers.insert(hello.from);
        }
        if hello.to == info.me && !hello.cluster_id.is_nil() {
            info.first_caller.get_or_init(|| hello.from);
        }
        let handler = self.handler(hello.purpose);
        let verdict = match &handler {
            _ if !handshake::same_cluster(hello.cluster_id, cluster_id) => Verdict::OtherCluster,
            _ if hello.to != info.me || hello.from == info.me => Verdict::OtherNode,
            None => Verdict::NotServed,
            Some(_) => Verdict::Welcome,
        };
        stream.write_all(&transcript.welcome(&info.secret, verdict)).await?;
        match (verdict, handler) {
            (Verdict::Welcome, Some(handler)) => Ok((stream, hello, handler)),
            _ if hello.to == handshake::ANY_NODE => Err(LinkError::Unwanted(Verdict::NotServed)),
            (verdict, _) => Err(LinkError::Unwanted(verdict)),
        }
    }
}
