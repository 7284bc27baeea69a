//! Links between the nodes of a cluster: TCP between two processes that have proved to each other that they know the cluster's secret.
//!
//! - [`secret`]: the secret, and what is proved with it;
//! - [`cipher`]: what encrypts a link;
//! - [`handshake`]: the messages with which a link begins, byte by byte;
//! - [`frame`]: what goes over it afterwards, and its limits;
//! - [`link`]: an open link: frames out, frames in;
//! - [`dial`]: opens links, and opens them again; [`downgrade`]: when a link may fall back to clear text;
//! - [`accept`]: takes links in, and hands them to whoever serves their [`Purpose`].
//!
//! Whoever wants to talk dials: [`Cluster::dial`] gives a [`Link`] to a node. Whoever wants to listen registers with
//! [`Cluster::serve`]; a link arrives on the shard that the kernel has given it to, so the same handler has to be registered on every shard that
//! shall take links. Links for replication go on from there to the shard that most likely owns what they bring ([`Cluster::share`]). A link is one
//! ordered stream in both directions; it says when it is broken, and is never repaired: what was under way on it is for its user to repeat.
//!
//! The secret keeps strangers and mistakes out. What is sent between machines is encrypted unless `cluster_tls` says otherwise.

mod accept;
pub(crate) mod cipher;
mod dial;
mod downgrade;
mod frame;
mod handshake;
mod link;
mod secret;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use coord::types::BrokerId;
use uuid::Uuid;

pub use accept::listen;
pub use dial::Backoff;
pub use frame::Limits;
pub use link::Link;
pub use secret::Secret;

use broker_config::{ClusterTls, Config, HostPort};
use broker_runtime::budget::Budget;
use broker_runtime::metrics::Counter;
use broker_runtime::placement::ShardId;
use broker_runtime::{Pulse, TcpStream};

use cipher::{LinkKeys, Sealed};
use downgrade::TlsPeers;

pub use broker_config::CLUSTER_LISTENER;

/// Who dials does not say what it takes.
const NOT_SAID: u32 = 0;

/// What a link is for. Its two ends agree on it in the beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// Messages of the metadata quorum, from the dialer to the acceptor; each frame is one.
    Quorum,
    /// Requests of the dialer to the active controller, and its answers.
    Control,
    /// Batches from a leader's shard to a follower's node, and acknowledgements.
    Replication,
    /// What coordinators of transactions and leaders of partitions ask of each other, and the answers.
    Transactions,
    /// What operators ask of a node through the console of another one, and the answers. Nodes of version 1 do not take such links.
    Console,
    /// ZooKeeper's clients of the dialer, for the node that has the tree. Nodes of version 1 do not take such links.
    Znodes,
}

impl Purpose {
    /// All of them.
    pub const ALL: [Purpose; 6] = [
        Purpose::Quorum,
        Purpose::Control,
        Purpose::Replication,
        Purpose::Transactions,
        Purpose::Console,
        Purpose::Znodes,
    ];

    fn wire(self) -> u8 {
        match self {
            Purpose::Quorum => 1,
            Purpose::Control => 2,
            Purpose::Replication => 3,
            Purpose::Transactions => 4,
            Purpose::Console => 5,
            Purpose::Znodes => 6,
        }
    }

    fn from_wire(number: u8) -> Option<Purpose> {
        Purpose::ALL.into_iter().find(|purpose| purpose.wire() == number)
    }
}

/// Why there is no link, or none any more.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The node's address is not known.
    #[error("the address of node {0} is not known")]
    UnknownNode(BrokerId),
    /// This node is by itself.
    #[error("this node belongs to no cluster")]
    NoCluster,
    /// The connection could not be made, or broke.
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    /// The other side did not say what it has to in time.
    #[error("the other side is silent")]
    Silent,
    /// The other side does not know the secret, or is no node at all.
    #[error("the other side does not prove that it knows the cluster's secret")]
    NotProved,
    /// Here all links are encrypted.
    #[error(
        "the other side does not encrypt: it has cluster_tls = \"off\", or is of an earlier version, and this one has cluster_tls = \"required\""
    )]
    NotEncrypted,
    /// The TLS handshake failed with a node that supports it.
    #[error("the TLS handshake failed although node {0} supports encryption: not falling back to clear text")]
    Downgrade(BrokerId),
    /// The other side said something that it should not.
    #[error("the other side breaks the rules: {0}")]
    Garbage(String),
    /// The other side has proved itself and does not want the link.
    #[error("refused by the other side: {0}")]
    Refused(handshake::Verdict),
    /// This side does not want the link.
    #[error("refused: {0}")]
    Unwanted(handshake::Verdict),
    /// The other side takes no frames of this size. The link stays open: nothing of the frame was sent.
    #[error("a frame of {bytes} bytes cannot be sent; the other side takes {bytes_max}")]
    TooLarge {
        /// The payload. Bytes.
        bytes: usize,
        /// What the other side takes. Bytes.
        bytes_max: usize,
    },
    /// The link was closed.
    #[error("the link is closed")]
    Closed,
}

/// What is the same on all shards of a node that belongs to a cluster.
#[derive(Debug, Clone)]
pub struct ClusterInfo {
    /// This node.
    pub me: BrokerId,
    /// By it the nodes know each other.
    pub secret: Secret,
    /// Which links are encrypted.
    pub tls: ClusterTls,
    /// By what; none if no link is.
    pub keys: Option<LinkKeys>,
    /// The nodes that are known to support encryption.
    pub tls_peers: TlsPeers,
    /// Where the internal listener is, with the actual port.
    pub address: SocketAddr,
    /// Where others reach it.
    pub advertised: HostPort,
}

/// Where the internal listener has to be; none on a node by itself.
pub fn listen_address(config: &Config) -> Option<&HostPort> {
    if config.controller_quorum_voters.is_empty() {
        return None;
    }
    config.cluster_listen.as_ref().or_else(|| config.voter_address())
}

/// Reads the secret, and works out what others are told.
pub fn info(config: &Config, address: SocketAddr) -> Result<ClusterInfo, String> {
    let file: &PathBuf = config.cluster_secret_file.as_ref().expect("checked with the configuration");
    let listened = config.cluster_listen.as_ref();
    let advertised = match (config.voter_address(), &config.cluster_advertise, listened) {
        (Some(voter), ..) => voter.clone(),
        (None, Some(advertised), _) => advertised.clone(),
        (None, None, listened) => {
            let host = listened.map_or_else(|| address.ip().to_string(), |listened| listened.host.clone());
            HostPort { host, port: address.port() }
        }
    };
    let tls = config.cluster_tls;
    let keys = (tls != ClusterTls::Off).then(LinkKeys::new).transpose()?;
    Ok(ClusterInfo {
        me: BrokerId(config.node_id),
        secret: Secret::read("cluster_secret_file", file)?,
        tls,
        keys,
        tls_peers: TlsPeers::default(),
        address,
        advertised,
    })
}

/// Takes a link that another node has opened.
pub type Handler = dyn Fn(Rc<Link>);

/// A link that has been taken in, on its way to the shard that serves it.
pub struct MovedLink {
    socket: OwnedFd,
    sealed: Option<Sealed>,
    peer: BrokerId,
    purpose: Purpose,
}

/// Gives a link to another shard, which calls [`Cluster::adopt`].
pub type HandOver = dyn Fn(ShardId, MovedLink);

/// The shards of this node.
struct Neighbours {
    shards: usize,
    hand_over: Box<HandOver>,
}

/// One shard's side of the cluster's links.
pub struct Cluster {
    /// None on a node by itself.
    info: Option<ClusterInfo>,
    /// The shard.
    home: ShardId,
    /// `socket.request.max.bytes`
    request_bytes_max: usize,
    budget: Budget,
    pulse: Arc<Pulse>,
    handlers: RefCell<[Option<Rc<Handler>>; Purpose::ALL.len()]>,
    neighbours: RefCell<Option<Neighbours>>,
    cluster_id: Cell<Uuid>,
    /// Attempts of others to open a link that are under way.
    attempts: Cell<usize>,
    counters: Counters,
}

#[derive(Default)]
struct Counters {
    dialed: Counter,
    accepted: Counter,
    refused: Counter,
}

impl Cluster {
    /// Without links, and without a cluster that it knows.
    pub fn new(
        info: Option<ClusterInfo>,
        home: ShardId,
        request_bytes_max: usize,
        budget: Budget,
        pulse: Arc<Pulse>,
    ) -> Rc<Cluster> {
        Rc::new(Cluster {
            info,
            home,
            request_bytes_max,
            budget,
            pulse,
            handlers: RefCell::default(),
            neighbours: RefCell::default(),
            cluster_id: Cell::new(Uuid::nil()),
            attempts: Cell::new(0),
            counters: Counters::default(),
        })
    }

    /// A link on a stream whose other side has proved itself, and has said that it takes payloads of so many bytes.
    fn open(
        &self,
        stream: TcpStream,
        sealed: Option<Sealed>,
        peer: BrokerId,
        purpose: Purpose,
        said_bytes_max: u32,
    ) -> Rc<Link> {
        let limits = Limits::new(purpose, said_bytes_max, self.request_bytes_max);
        Rc::new(Link::new(stream, sealed, peer, purpose, limits, self.budget.clone()))
    }

    /// From now on links of this purpose that arrive on this shard are given to `handler`, which spawns what serves them.
    pub fn serve(&self, purpose: Purpose, handler: impl Fn(Rc<Link>) + 'static) {
        self.handlers.borrow_mut()[usize::from(purpose.wire()) - 1] = Some(Rc::new(handler));
    }

    /// From now on links for replication that arrive on this shard go to the one that has the dialing shard's number, modulo `shards`: between nodes with as
    /// many shards a partition has the same owner on both, so nothing of it crosses from core to core.
    /// Where it does, a follower can need twice the processor time.
    pub fn share(&self, shards: usize, hand_over: impl Fn(ShardId, MovedLink) + 'static) {
        *self.neighbours.borrow_mut() = Some(Neighbours { shards, hand_over: Box::new(hand_over) });
    }

    /// Serves a link that another shard of this node has taken in.
    pub fn adopt(&self, moved: MovedLink) {
        // Not open yet: the dialer tries again.
        let Some(handler) = self.handler(moved.purpose) else { return };
        handler(self.open(TcpStream::adopt(moved.socket), moved.sealed, moved.peer, moved.purpose, NOT_SAID));
    }

    fn handler(&self, purpose: Purpose) -> Option<Rc<Handler>> {
        self.handlers.borrow()[usize::from(purpose.wire()) - 1].clone()
    }

    /// The cluster is known from now on: nodes of another one are refused.
    pub fn know(&self, cluster_id: Uuid) {
        self.cluster_id.set(cluster_id);
    }

    /// The cluster; nil as long as it is not known.
    pub fn cluster_id(&self) -> Uuid {
        self.cluster_id.get()
    }

    /// Adds this shard's metrics.
    pub fn collect(&self, shard: &str, samples: &mut broker_runtime::metrics::Samples) {
        let labels = [("shard", shard)];
        let Counters { dialed, accepted, refused } = &self.counters;
        samples.counter("broker_links_dialed_total", "Links opened to other nodes.", &labels, dialed.get());
        samples.counter(
            "broker_links_accepted_total",
            "Links opened by other nodes.",
            &labels,
            accepted.get(),
        );
        samples.counter(
            "broker_links_refused_total",
            "Attempts to open a link that were refused: wrong secret, wrong cluster, garbage.",
            &labels,
            refused.get(),
        );
    }
}
