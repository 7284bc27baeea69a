//! The coordinators of one kind on one shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::coordinator::{Coordinator, Now, OutputOf, ReplyToken};
use coord::types::LeaderEpoch;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{OptionFuture, Shared};
use protocol::ErrorCode;

use super::home::HomeTopic;
use super::host::CoordinatorHost;
use super::metrics::CoordinatorMetrics;
use super::timers::TimerArm;
use super::waiting::WaitingRoom;
use crate::data::led_log::{Appended, LedLog};
use crate::replication::Host;

/// The coordinators of one kind that a shard has: one for each partition of their topic that this broker leads and whose log the shard has.
pub struct Coordinators<H: Host, C: Coordinator> {
    topic: Cell<Option<HomeTopic>>,
    partitions: RefCell<BTreeMap<i32, Rc<Partition<H, C>>>>,
    /// Requests whose answer comes later.
    pub waiting: Rc<WaitingRoom<H, C>>,
    /// What the timer's task waits for.
    pub timer: TimerArm,
    /// What is counted.
    pub metrics: CoordinatorMetrics,
    next_token: Cell<u64>,
    pause: RefCell<Option<Shared<oneshot::Receiver<()>>>>,
}

/// One partition of the coordinators' topic.
pub struct Partition<H: Host, C: Coordinator> {
    /// Its index.
    pub index: i32,
    /// Its log.
    pub log: LedLog<H::Disk>,
    /// The epoch in which this broker leads it.
    pub leader_epoch: LeaderEpoch,
    /// How far its coordinator is.
    pub state: RefCell<PartitionState<C>>,
    /// What the coordinator has appended last.
    pub(super) last_appended: RefCell<Option<Appended<H::Disk>>>,
    /// What the coordinator has to hear as soon as it is loaded.
    later: RefCell<Vec<News<C>>>,
}

/// Something that happens to a coordinator without a request.
pub type News<C> = Box<dyn FnOnce(&mut C, Now) -> OutputOf<C>>;

/// How far a coordinator is.
pub enum PartitionState<C> {
    /// The partition is being read.
    Loading,
    /// It cannot be read: the log says why.
    Failed,
    /// It serves. (A box, because coordinators are large and states move.)
    Active(Box<C>),
}

impl<H: Host, C: Coordinator> Default for Coordinators<H, C> {
    fn default() -> Self {
        Coordinators {
            topic: Cell::new(None),
            partitions: RefCell::default(),
            waiting: Rc::default(),
            timer: TimerArm::default(),
            metrics: CoordinatorMetrics::default(),
            next_token: Cell::new(0),
            pause: RefCell::default(),
        }
    }
}

impl<H: Host, C: Coordinator> Coordinators<H, C> {
    /// Their topic, if it exists.
    pub fn topic(&self) -> Option<HomeTopic> {
        self.topic.get()
    }

    /// Notes that there is the topic now, or none any more: then its coordinators end, and whoever waits for them is told.
    pub fn set_topic(&self, topic: Option<HomeTopic>) {
        self.topic.set(topic);
        if topic.is_none() {
            self.partitions.borrow_mut().clear();
            self.waiting.release();
        }
    }

    /// Adds a partition that is about to be loaded.
    pub fn add(&self, index: i32, log: LedLog<H::Disk>, leader_epoch: LeaderEpoch) -> Rc<Partition<H, C>> {
        let partition = Rc::new(Partition {
            index,
            log,
            leader_epoch,
            state: RefCell::new(PartitionState::Loading),
            last_appended: RefCell::new(None),
            later: RefCell::default(),
        });
        self.partitions.borrow_mut().insert(index, Rc::clone(&partition));
        partition
    }

    /// Another broker leads the partition: its coordinator ends, and whoever waits for it is told.
    pub fn remove(&self, index: i32) {
        if self.partitions.borrow_mut().remove(&index).is_some() {
            self.waiting.release_partition(index);
        }
    }

    /// The partition, or what a client is told if it is not here.
    pub fn partition(&self, index: i32) -> Result<Rc<Partition<H, C>>, ErrorCode> {
        self.partitions.borrow().get(&index).cloned().ok_or(ErrorCode::NOT_COORDINATOR)
    }

    /// Whether this is still the partition's coordinator: one that has ended must not append any more, what it knows may be out of date.
    pub fn has(&self, partition: &Rc<Partition<H, C>>) -> bool {
        self.partitions.borrow().get(&partition.index).is_some_and(|current| Rc::ptr_eq(current, partition))
    }

    /// All partitions that this shard has, in the order of their indexes.
    pub fn partitions(&self) -> Vec<Rc<Partition<H, C>>> {
        self.partitions.borrow().values().cloned().collect()
    }

    /// Holds back responses and messages until the result is dropped.
    pub fn pause(&self) -> oneshot::Sender<()> {
        let (pause, ended) = oneshot::channel();
        self.pause.replace(Some(ended.shared()));
        pause
    }

    /// Waits for the end of a [pause](Self::pause).
    pub(crate) async fn resumed(&self) {
        let pause = self.pause.borrow().clone();
        OptionFuture::from(pause).await;
    }

    /// A token that nobody else has.
    pub fn next_token(&self) -> ReplyToken {
        let token = self.next_token.get();
        self.next_token.set(token + 1);
        ReplyToken(token)
    }
}

impl<H: Host, C: Coordinator> Partition<H, C> {
    /// Looks at the coordinator, if it serves.
    pub fn look<R>(&self, look: impl FnOnce(&C) -> R) -> Option<R> {
        match &*self.state.borrow() {
            PartitionState::Active(coordinator) => Some(look(coordinator)),
            PartitionState::Loading | PartitionState::Failed => None,
        }
    }
}

impl<H: CoordinatorHost<C>, C: Coordinator> Partition<H, C> {
    /// What the coordinator has appended last: everything is safe when that is.
    pub fn last_appended(&self) -> Option<Appended<H::Disk>> {
        self.last_appended.borrow().clone()
    }

    /// Keeps news until the coordinator is loaded.
    pub(super) fn keep_for_later(&self, news: News<C>) {
        self.later.borrow_mut().push(news);
    }

    /// What was kept.
    pub(super) fn take_later(&self) -> Vec<News<C>> {
        self.later.take()
    }
}

impl<C> PartitionState<C> {
    /// The coordinator, or what a client is told if it does not serve.
    pub fn active(&mut self) -> Result<&mut C, ErrorCode> {
        match self {
            PartitionState::Active(coordinator) => Ok(coordinator),
            PartitionState::Loading => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            PartitionState::Failed => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        }
    }
}
