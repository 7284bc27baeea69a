//! One shard's link state: its handlers by purpose, and the transfer of links between shards.

use std::cell::{Cell, RefCell};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use broker_runtime::budget::Budget;
use broker_runtime::metrics::{Counter, Samples};
use broker_runtime::placement::ShardId;
use broker_runtime::{ProgressSignal, TcpStream};
use coord::types::BrokerId;
use uuid::Uuid;

use super::cipher::LinkTls;
use super::frame::FrameLimits;
use super::info::ClusterInfo;
use super::link::Link;
use super::purpose::Purpose;

/// The placeholder for a dialer's frame limit, which the handshake does not carry.
pub(super) const LIMIT_NOT_ADVERTISED: u32 = 0;

/// The callback for an accepted link.
pub(crate) type Handler = dyn Fn(Rc<Link>);

/// An accepted link in transit to the shard that will serve it.
pub struct MovedLink {
    pub(super) socket: OwnedFd,
    pub(super) tls: Option<LinkTls>,
    pub(super) peer: BrokerId,
    pub(super) purpose: Purpose,
}

/// Gives a link to another shard, which calls [`Cluster::adopt`].
pub(crate) type HandOver = dyn Fn(ShardId, MovedLink);

/// Moves accepted links to other shards of this node.
pub(super) struct LinkRouter {
    pub(super) shards: usize,
    pub(super) hand_over: Box<HandOver>,
}

/// One shard's side of the cluster's links.
pub struct Cluster {
    /// `None` on a standalone node.
    pub(super) info: Option<ClusterInfo>,
    pub(super) shard_id: ShardId,
    /// `socket.request.max.bytes`
    pub(super) request_bytes_max: usize,
    pub(super) budget: Budget,
    pub(super) progress_signal: Arc<ProgressSignal>,
    pub(super) handlers: RefCell<[Option<Rc<Handler>>; Purpose::ALL.len()]>,
    pub(super) router: RefCell<Option<LinkRouter>>,
    pub(super) cluster_id: Cell<Uuid>,
    /// The number of incoming handshakes in progress.
    pub(super) handshakes: Cell<usize>,
    pub(super) counters: Counters,
}

#[derive(Default)]
pub(super) struct Counters {
    pub(super) dialed: Counter,
    pub(super) accepted: Counter,
    pub(super) rejected: Counter,
}

impl Cluster {
    /// Starts with no handlers and an unknown cluster id.
    pub fn new(
        info: Option<ClusterInfo>,
        shard_id: ShardId,
        request_bytes_max: usize,
        budget: Budget,
        progress_signal: Arc<ProgressSignal>,
    ) -> Rc<Cluster> {
        Rc::new(Cluster {
            info,
            shard_id,
            request_bytes_max,
            budget,
            progress_signal,
            handlers: RefCell::default(),
            router: RefCell::default(),
            cluster_id: Cell::new(Uuid::nil()),
            handshakes: Cell::new(0),
            counters: Counters::default(),
        })
    }

    /// Wraps an authenticated stream. `advertised_bytes_max` is the peer's frame limit, or 0.
    pub(super) fn new_link(
        &self,
        stream: TcpStream,
        tls: Option<LinkTls>,
        peer: BrokerId,
        purpose: Purpose,
        advertised_bytes_max: u32,
    ) -> Rc<Link> {
        let limits = FrameLimits::new(purpose, advertised_bytes_max, self.request_bytes_max);
        Rc::new(Link::new(stream, tls, peer, purpose, limits, self.budget.clone()))
    }

    /// Registers the handler for links of `purpose` that this shard accepts. The handler spawns the task that
    /// serves the link.
    pub fn serve(&self, purpose: Purpose, handler: impl Fn(Rc<Link>) + 'static) {
        self.handlers.borrow_mut()[usize::from(purpose.to_wire()) - 1] = Some(Rc::new(handler));
    }

    /// Makes this shard pass replication links to the shard with the dialer's shard id, modulo `shards`.
    ///
    /// Between nodes with equal shard counts, a partition usually has the same shard on both, so its data
    /// does not cross cores. Crossing cores can double a follower's CPU time.
    pub fn enable_handover(&self, shards: usize, hand_over: impl Fn(ShardId, MovedLink) + 'static) {
        *self.router.borrow_mut() = Some(LinkRouter { shards, hand_over: Box::new(hand_over) });
    }

    /// Serves a link that another shard of this node has accepted.
    pub fn adopt(&self, moved: MovedLink) {
        // Without a handler, this shard is still starting, and the dialer will retry.
        let Some(handler) = self.handler(moved.purpose) else { return };
        handler(self.new_link(
            TcpStream::from_fd(moved.socket),
            moved.tls,
            moved.peer,
            moved.purpose,
            LIMIT_NOT_ADVERTISED,
        ));
    }

    pub(super) fn handler(&self, purpose: Purpose) -> Option<Rc<Handler>> {
        self.handlers.borrow()[usize::from(purpose.to_wire()) - 1].clone()
    }

    /// Sets the cluster id. Nodes of other clusters are rejected from then on.
    pub fn set_cluster_id(&self, cluster_id: Uuid) {
        self.cluster_id.set(cluster_id);
    }

    /// Nil until the cluster id is known.
    pub fn cluster_id(&self) -> Uuid {
        self.cluster_id.get()
    }

    /// Adds this shard's metrics.
    pub fn collect(&self, shard: &str, samples: &mut Samples) {
        let labels = [("shard", shard)];
        let Counters { dialed, accepted, rejected } = &self.counters;
        samples.counter("broker_links_dialed_total", "Links opened to other nodes.", &labels, dialed.get());
        samples.counter(
            "broker_links_accepted_total",
            "Links opened by other nodes.",
            &labels,
            accepted.get(),
        );
        samples.counter(
            "broker_links_refused_total",
            "Incoming links rejected, for example because of a wrong secret, a timeout or too many handshakes.",
            &labels,
            rejected.get(),
        );
    }
}
