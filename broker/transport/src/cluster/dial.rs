//! Opens links to other nodes, with backoff for reconnects.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use broker_config::{ClusterTls, HostPort};
use broker_runtime::{self as runtime, TcpStream};
use coord::types::BrokerId;
use storage::data_dir::FormatVersion;
use uuid::Uuid;

use super::cipher::HandshakeStream;
use super::downgrade::is_tls_rejection;
use super::error::{HandshakeVerdict, LinkError};
use super::handshake::{self, Challenge, Hello, OPENING_BYTES, Transcript, WELCOME_BYTES};
use super::info::ClusterInfo;
use super::link::{self, Link};
use super::purpose::Purpose;
use super::state::Cluster;
use crate::net::{resolver, socket};

const LOGGER: &str = "broker::cluster::dial";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for the TLS handshake and the exchange of proofs: for each on the dialer, and for both
/// together on the acceptor.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest delay between two attempts to dial a node.
pub const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Exponential backoff with jitter.
#[derive(Debug, Default)]
pub struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Records a failure and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.next_delay_with(runtime::random_bits())
    }

    /// Like `next_delay`, with the caller's uniformly random bits for the jitter.
    pub fn next_delay_with(&mut self, random_bits: u64) -> Duration {
        let ceiling = BACKOFF_MAX.min(BACKOFF_MIN * 2u32.saturating_pow(self.failures.min(10)));
        self.failures += 1;
        let jitter = random_bits % 1024;
        ceiling / 2 + ceiling / 2 * jitter as u32 / 1024
    }

    /// Resets the backoff after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Whether exactly one attempt has failed since the last success. Callers log only that failure at info
    /// level.
    pub fn is_first_failure(&self) -> bool {
        self.failures == 1
    }
}

/// The information that a node reports about itself in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerInfo {
    /// Nil if the node does not belong to a cluster yet.
    pub cluster_id: Uuid,
    /// The newest format version that the node supports.
    pub format_version: FormatVersion,
}

impl Cluster {
    /// Opens a link to `node` at `address`, without retries.
    pub async fn dial(
        &self,
        node: BrokerId,
        address: &HostPort,
        purpose: Purpose,
    ) -> Result<Rc<Link>, LinkError> {
        let (connection, challenge) = self.connect(node, address, purpose).await?;
        Ok(self.new_link(connection.stream, connection.tls, node, purpose, challenge.payload_bytes_max))
    }

    /// Authenticates a node, and returns its cluster id and format version.
    pub async fn fetch_peer_info(&self, node: BrokerId, address: &HostPort) -> Result<PeerInfo, LinkError> {
        // Every node of every release serves this purpose.
        let (_, Challenge { cluster_id, format_version, .. }) =
            self.connect(node, address, Purpose::Control).await?;
        Ok(PeerInfo { cluster_id, format_version: FormatVersion::from_level(format_version.into()) })
    }

    /// Authenticates whichever node is at an address, and returns its id.
    pub async fn identify(&self, address: &HostPort) -> Result<BrokerId, LinkError> {
        Ok(self.connect(handshake::ANY_NODE, address, Purpose::Control).await?.1.from)
    }

    async fn connect(
        &self,
        node: BrokerId,
        address: &HostPort,
        purpose: Purpose,
    ) -> Result<(HandshakeStream, Challenge), LinkError> {
        let info = self.info.as_ref().ok_or(LinkError::NoCluster)?;
        let mut last_error = LinkError::UnknownNode(node);
        for target in resolver::resolve(&address.host, address.port).await? {
            match self.negotiate(info, target, node, purpose).await {
                Ok(connected) => {
                    self.counters.dialed.increment();
                    return Ok(connected);
                }
                Err(error @ (LinkError::Io(_) | LinkError::TimedOut | LinkError::Closed)) => {
                    last_error = error
                }
                Err(error) => return Err(error),
            }
        }
        Err(last_error)
    }

    /// Connects to one address, with encryption according to `cluster_tls`, and authenticates both sides.
    async fn negotiate(
        &self,
        info: &ClusterInfo,
        target: SocketAddr,
        node: BrokerId,
        purpose: Purpose,
    ) -> Result<(HandshakeStream, Challenge), LinkError> {
        let authenticate =
            |connection, is_fallback| self.authenticate(info, connection, node, purpose, is_fallback);
        let mut stream = connect_to(target).await?;
        let Some(keys) = &info.keys else { return authenticate(HandshakeStream::plain(stream), false).await };
        let is_auto = info.tls == ClusterTls::Auto;
        if is_auto && socket::local_address(&stream).is_ok_and(|local| local.ip() == target.ip()) {
            match authenticate(HandshakeStream::plain(stream), false).await {
                // A node on this host that requires encryption closes a plaintext link.
                Err(LinkError::Io(_)) => stream = connect_to(target).await?,
                outcome => return outcome,
            }
        }
        let encrypted = runtime::timeout(HANDSHAKE_TIMEOUT, HandshakeStream::connect_tls(stream, keys)).await;
        match encrypted.unwrap_or(Err(LinkError::TimedOut)) {
            Ok(connection) => authenticate(connection, false).await,
            Err(error) if is_auto && is_tls_rejection(&error) => {
                let plain = authenticate(HandshakeStream::plain(connect_to(target).await?), true).await?;
                broker_log::warn!(node = node.0, %target, "link is not encrypted: the node does not support TLS");
                Ok(plain)
            }
            Err(error) => Err(error),
        }
    }

    /// Performs mutual authentication. `is_fallback` means that the connection is plaintext because the TLS
    /// handshake failed.
    async fn authenticate(
        &self,
        info: &ClusterInfo,
        mut connection: HandshakeStream,
        node: BrokerId,
        purpose: Purpose,
        is_fallback: bool,
    ) -> Result<(HandshakeStream, Challenge), LinkError> {
        let (cluster_id, nonce) = (self.cluster_id(), handshake::nonce());
        let shard = (self.shard_id.0 % 256) as u8;
        let hello = Hello { purpose, from: info.node_id, to: node, shard, cluster_id, nonce };
        let result =
            runtime::timeout(HANDSHAKE_TIMEOUT, dial_handshake(info, &mut connection, &hello, is_fallback))
                .await;
        let challenge = result.unwrap_or(Err(LinkError::TimedOut))?;
        if connection.tls.is_some() {
            info.tls_peers.insert(node);
        }
        Ok((connection, challenge))
    }
}

async fn connect_to(target: SocketAddr) -> Result<TcpStream, LinkError> {
    let stream = TcpStream::connect(target, CONNECT_TIMEOUT).await?;
    link::configure_socket(&stream)?;
    Ok(stream)
}

/// Runs the dialer's side of the handshake, and returns the acceptor's verified challenge.
async fn dial_handshake(
    info: &ClusterInfo,
    stream: &mut HandshakeStream,
    hello: &Hello,
    is_fallback: bool,
) -> Result<Challenge, LinkError> {
    let hello_bytes = hello.encode();
    stream.write_all(&hello_bytes).await?;
    let mut challenge_bytes = [0; OPENING_BYTES];
    stream.read_exact(&mut challenge_bytes).await?;
    let challenge = Challenge::decode(&challenge_bytes)?;
    // A forged `tls` field passes this check, but fails the proofs.
    if is_fallback && !info.tls_peers.allows_plaintext(hello.to, challenge.tls) {
        let error = LinkError::Downgrade(hello.to);
        broker_log::warn!(node = hello.to.0, %error, "cannot open a link");
        return Err(error);
    }
    let transcript =
        Transcript { hello: hello_bytes, challenge: challenge_bytes, key: stream.acceptor_key.clone() };
    stream.write_all(&transcript.proof(&info.secret)).await?;
    let mut welcome = [0; WELCOME_BYTES];
    // An acceptor that rejects the proof closes the connection without a response.
    stream.read_exact(&mut welcome).await.map_err(|_| LinkError::AuthenticationFailed)?;
    match transcript.check_welcome(&info.secret, &welcome)? {
        HandshakeVerdict::WrongNode if hello.to == handshake::ANY_NODE => Ok(challenge),
        HandshakeVerdict::Accepted if challenge.from != hello.to => {
            Err(LinkError::RejectedLocally(HandshakeVerdict::WrongNode))
        }
        HandshakeVerdict::Accepted if !handshake::same_cluster(challenge.cluster_id, hello.cluster_id) => {
            Err(LinkError::RejectedLocally(HandshakeVerdict::WrongCluster))
        }
        HandshakeVerdict::Accepted => Ok(challenge),
        verdict => Err(LinkError::RejectedByPeer(verdict)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_a_limit_and_resets_after_success() {
        let mut backoff = Backoff::default();
        let delays: Vec<Duration> = (0..12).map(|_| backoff.next_delay()).collect();
        assert!(delays[0] <= BACKOFF_MIN && delays[0] >= BACKOFF_MIN / 2);
        assert!(delays[11] >= BACKOFF_MAX / 2 && delays.iter().all(|delay| *delay <= BACKOFF_MAX));
        backoff.reset();
        assert!(backoff.next_delay() <= BACKOFF_MIN);
        assert!(backoff.is_first_failure());
    }
}
