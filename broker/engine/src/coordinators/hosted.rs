//! The coordinators of one kind on one shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::coordinator::{Coordinator, Now, OutputOf, ReplyToken};
use coord::types::LeaderEpoch;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::Shared;
use protocol::ErrorCode;

use super::delayed::DelayedReplies;
use super::host::CoordinatorHost;
use super::location::CoordinatorTopic;
use super::metrics::CoordinatorMetrics;
use super::timers::CoordinatorTimer;
use crate::data::leader_log::{Appended, LeaderLog};
use crate::replication::Host;

/// A shard's coordinators of one kind: one for each partition of their topic that this broker leads and this
/// shard owns.
pub struct Coordinators<H: Host, C: Coordinator> {
    topic: Cell<Option<CoordinatorTopic>>,
    partitions: RefCell<BTreeMap<i32, Rc<Partition<H, C>>>>,
    /// Requests that a later decision completes.
    pub delayed: Rc<DelayedReplies<H, C>>,
    pub timer: CoordinatorTimer,
    pub metrics: CoordinatorMetrics,
    next_token: Cell<u64>,
    /// A restore point and a mirror's cut may overlap.
    pauses: RefCell<Vec<Shared<oneshot::Receiver<()>>>>,
}

/// One partition of the coordinators' topic.
pub struct Partition<H: Host, C: Coordinator> {
    pub index: i32,
    pub log: LeaderLog<H::Disk>,
    /// The leader epoch in which the coordinator was started.
    pub leader_epoch: LeaderEpoch,
    pub state: RefCell<PartitionState<C>>,
    /// The coordinator's latest append.
    pub(super) last_appended: RefCell<Option<Appended<H::Disk>>>,
    /// Events to deliver once the coordinator is loaded.
    deferred_events: RefCell<Vec<CoordinatorEvent<C>>>,
}

/// An input to a coordinator that is not a client request.
pub type CoordinatorEvent<C> = Box<dyn FnOnce(&mut C, Now) -> OutputOf<C>>;

/// The load state of a coordinator.
pub enum PartitionState<C> {
    /// The partition is being read.
    Loading,
    /// The last attempt to load has failed, and the error was logged. Retriable failures are retried.
    Failed,
    /// Serving requests. Boxed because coordinators are large and the state is moved.
    Active(Box<C>),
}

impl<H: Host, C: Coordinator> Default for Coordinators<H, C> {
    fn default() -> Self {
        Coordinators {
            topic: Cell::new(None),
            partitions: RefCell::default(),
            delayed: Rc::default(),
            timer: CoordinatorTimer::default(),
            metrics: CoordinatorMetrics::default(),
            next_token: Cell::new(0),
            pauses: RefCell::default(),
        }
    }
}

impl<H: Host, C: Coordinator> Coordinators<H, C> {
    /// The coordinators' topic, if it exists.
    pub fn topic(&self) -> Option<CoordinatorTopic> {
        self.topic.get()
    }

    /// Sets the topic. `None` drops all coordinators and fails their delayed requests.
    pub fn set_topic(&self, topic: Option<CoordinatorTopic>) {
        self.topic.set(topic);
        if topic.is_none() {
            self.partitions.borrow_mut().clear();
            self.delayed.fail_all();
        }
    }

    /// Adds a partition that is about to be loaded.
    pub fn add(&self, index: i32, log: LeaderLog<H::Disk>, leader_epoch: LeaderEpoch) -> Rc<Partition<H, C>> {
        let partition = Rc::new(Partition {
            index,
            log,
            leader_epoch,
            state: RefCell::new(PartitionState::Loading),
            last_appended: RefCell::new(None),
            deferred_events: RefCell::default(),
        });
        self.partitions.borrow_mut().insert(index, Rc::clone(&partition));
        partition
    }

    /// Drops the partition's coordinator, and fails its delayed requests.
    pub fn remove(&self, index: i32) {
        if self.partitions.borrow_mut().remove(&index).is_some() {
            self.delayed.fail_partition(index);
        }
    }

    /// Returns the partition, or `NOT_COORDINATOR` if this shard does not host it.
    pub fn partition(&self, index: i32) -> Result<Rc<Partition<H, C>>, ErrorCode> {
        self.partitions.borrow().get(&index).cloned().ok_or(ErrorCode::NOT_COORDINATOR)
    }

    /// Whether `partition` is still the current instance. A removed coordinator may be stale and must not
    /// append.
    pub fn is_current(&self, partition: &Rc<Partition<H, C>>) -> bool {
        self.partitions.borrow().get(&partition.index).is_some_and(|current| Rc::ptr_eq(current, partition))
    }

    /// All hosted partitions, ordered by index.
    pub fn partitions(&self) -> Vec<Rc<Partition<H, C>>> {
        self.partitions.borrow().values().cloned().collect()
    }

    /// Holds back replies and messages until the returned sender is dropped.
    pub fn pause(&self) -> oneshot::Sender<()> {
        let (pause, ended) = oneshot::channel();
        let mut pauses = self.pauses.borrow_mut();
        pauses.retain(|earlier| earlier.clone().now_or_never().is_none());
        pauses.push(ended.shared());
        pause
    }

    /// Waits for the end of the current [pauses](Self::pause).
    pub(crate) async fn wait_until_resumed(&self) {
        self.pauses.borrow_mut().retain(|pause| pause.peek().is_none());
        let pauses = self.pauses.borrow().clone();
        for pause in pauses {
            _ = pause.await;
        }
    }

    /// Returns a unique reply token.
    pub fn next_token(&self) -> ReplyToken {
        let token = self.next_token.get();
        self.next_token.set(token + 1);
        ReplyToken(token)
    }
}

impl<H: Host, C: Coordinator> Partition<H, C> {
    /// Calls the closure with the coordinator, if it is active.
    pub fn inspect<R>(&self, inspect: impl FnOnce(&C) -> R) -> Option<R> {
        match &*self.state.borrow() {
            PartitionState::Active(coordinator) => Some(inspect(coordinator)),
            PartitionState::Loading | PartitionState::Failed => None,
        }
    }
}

impl<H: CoordinatorHost<C>, C: Coordinator> Partition<H, C> {
    /// The coordinator's latest append. Once it is committed, so are all earlier ones.
    pub fn last_appended(&self) -> Option<Appended<H::Disk>> {
        self.last_appended.borrow().clone()
    }

    /// Queues an event until the coordinator is loaded.
    pub(super) fn defer_event(&self, event: CoordinatorEvent<C>) {
        self.deferred_events.borrow_mut().push(event);
    }

    pub(super) fn take_deferred_events(&self) -> Vec<CoordinatorEvent<C>> {
        self.deferred_events.take()
    }
}

impl<C> PartitionState<C> {
    /// Returns the coordinator, or the error code for clients if it is not active.
    pub fn active(&mut self) -> Result<&mut C, ErrorCode> {
        match self {
            PartitionState::Active(coordinator) => Ok(coordinator),
            PartitionState::Loading => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            PartitionState::Failed => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        }
    }
}
