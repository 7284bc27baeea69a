//! One shard's link state: its handlers by purpose, and the transfer of links between shards.

use std::cell::{Cell, RefCell};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use broker_runtime::budget::Budget;
use broker_runtime::metrics::{Counter, Samples};
use broker_runtime::placement::ShardId;
use broker_runtime::{Pulse, TcpStream};
use coord::types::BrokerId;
use uuid::Uuid;

use super::cipher::Sealed;
use super::frame::Limits;
use super::info::ClusterInfo;
use super::link::Link;
use super::purpose::Purpose;

/// Who dials does not say what it takes.
pub(super) const NOT_SAID: u32 = 0;

/// Takes a link that another node has opened.
pub type Handler = dyn Fn(Rc<Link>);

/// A link that has been taken in, on its way to the shard that serves it.
pub struct MovedLink {
    pub(super) socket: OwnedFd,
    pub(super) sealed: Option<Sealed>,
    pub(super) peer: BrokerId,
    pub(super) purpose: Purpose,
}

/// Gives a link to another shard, which calls [`Cluster::adopt`].
pub type HandOver = dyn Fn(ShardId, MovedLink);

/// The shards of this node.
pub(super) struct Neighbours {
    pub(super) shards: usize,
    pub(super) hand_over: Box<HandOver>,
}

/// One shard's side of the cluster's links.
pub struct Cluster {
    /// None on a node by itself.
    pub(super) info: Option<ClusterInfo>,
    /// The shard.
    pub(super) home: ShardId,
    /// `socket.request.max.bytes`
    pub(super) request_bytes_max: usize,
    pub(super) budget: Budget,
    pub(super) pulse: Arc<Pulse>,
    pub(super) handlers: RefCell<[Option<Rc<Handler>>; Purpose::ALL.len()]>,
    pub(super) neighbours: RefCell<Option<Neighbours>>,
    pub(super) cluster_id: Cell<Uuid>,
    /// Attempts of others to open a link that are under way.
    pub(super) attempts: Cell<usize>,
    pub(super) counters: Counters,
}

#[derive(Default)]
pub(super) struct Counters {
    pub(super) dialed: Counter,
    pub(super) accepted: Counter,
    pub(super) refused: Counter,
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
    pub(super) fn open(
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

    pub(super) fn handler(&self, purpose: Purpose) -> Option<Rc<Handler>> {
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
    pub fn collect(&self, shard: &str, samples: &mut Samples) {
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
            "Link attempts rejected because of a wrong secret, a wrong cluster id or a protocol violation.",
            &labels,
            refused.get(),
        );
    }
}
