//! The tree on the shard that has its log: what connections send comes in here, in order, and what they are told leaves when it is safe.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coord::types::LeaderEpoch;
use coord::znode::words::{Addressee, Server};
use coord::znode::{ConnectionId, Delivery, Identity, Output, ZnodeCoordinator};
use futures::FutureExt;
use protocol::zookeeper::{ErrorCode, LENGTH_BYTES, Word};
use storage::StorageError;

use super::host::ZnodeHost;
use crate::coordinators::decide::{decide, tell};
use crate::coordinators::host::CoordinatorHost;
use crate::coordinators::hosted::{News, Partition, PartitionState};
use crate::data::append_queue::AppendQueue;
use crate::data::led_log::NotAcknowledged;

/// The partition of `__znodes` that has the tree.
pub const PARTITION: i32 = 0;
/// After so long it is looked whether this broker still has the tree.
const LOOK: Duration = Duration::from_secs(5);

/// Who is connected to this shard's tree.
#[derive(Debug, Default)]
pub struct Home {
    connected: RefCell<BTreeSet<ConnectionId>>,
    /// The leader epoch in which they have connected.
    epoch: Cell<Option<LeaderEpoch>>,
    /// Several decisions are made one after the other: what they say leaves together.
    is_in_turn: Cell<bool>,
    /// A task waits for commits.
    is_following: Cell<bool>,
}

/// What comes from a connection.
#[derive(Debug)]
pub enum Incoming {
    /// It is new.
    Connected(SocketAddr, Server),
    /// Its client has authenticated by SASL or TLS.
    Authenticated(Identity),
    /// Whole frames, each with its length.
    Frames(Bytes),
    /// It is gone.
    Gone,
    /// It wants to know something and no more.
    Word(Word, Addressee),
}

/// Takes what comes from a connection. One that the tree does not know, because it was here in another leader's time, is ended.
pub fn take<H: ZnodeHost>(host: &Rc<H>, connection: ConnectionId, incoming: Incoming) {
    AppendQueue::run(host, move |host| {
        let end = || host.hand_out(connection, Delivery { is_end: true, ..Delivery::default() });
        let coordinators = CoordinatorHost::<ZnodeCoordinator>::coordinators(&**host);
        let Ok(partition) = coordinators.partition(PARTITION) else { return end() };
        let mut state = partition.state.borrow_mut();
        let home = &host.znodes().home;
        match &incoming {
            Incoming::Connected(..) => {
                home.epoch.set(Some(partition.leader_epoch));
                home.connected.borrow_mut().insert(connection);
            }
            Incoming::Gone => {
                home.connected.borrow_mut().remove(&connection);
            }
            Incoming::Authenticated(_) | Incoming::Frames(_) | Incoming::Word(..) => {}
        }
        let coordinator = match &mut *state {
            PartitionState::Active(coordinator) => coordinator,
            PartitionState::Loading => {
                drop(state);
                return take_later(host, &partition, connection, incoming);
            }
            PartitionState::Failed => return end(),
        };
        home.is_in_turn.set(true);
        match incoming {
            Incoming::Connected(address, server) => {
                coordinator.connected(connection, address, host.now());
                coordinator.arrived_at(connection, server);
            }
            Incoming::Frames(frames) => {
                each_frame(&frames, |frame| {
                    decide(host, &partition, coordinator, None, |tree, now| {
                        tree.frame(connection, frame, now)
                    });
                });
            }
            Incoming::Authenticated(identity) => coordinator.authenticated(connection, identity),
            Incoming::Gone => coordinator.disconnected(connection),
            Incoming::Word(word, asked) => {
                let bytes = coordinator.word(word, &host.facts(asked)).into_bytes();
                host.hand_out(connection, Delivery { bytes, answers: 1, is_end: true });
            }
        }
        home.is_in_turn.set(false);
        hand_out(host, &partition, coordinator);
    });
}

/// The log is being read: what comes meanwhile has its turn behind that. Words are for whoever wants to know how it is now.
fn take_later<H: ZnodeHost>(
    host: &Rc<H>,
    partition: &Rc<Partition<H, ZnodeCoordinator>>,
    connection: ConnectionId,
    incoming: Incoming,
) {
    let later = |news: News<ZnodeCoordinator>| tell(host, Rc::clone(partition), news);
    match incoming {
        Incoming::Connected(address, server) => later(Box::new(move |tree, now| {
            tree.connected(connection, address, now);
            tree.arrived_at(connection, server);
            Output::default()
        })),
        Incoming::Frames(frames) => each_frame(&frames, |frame| {
            let frame = Bytes::copy_from_slice(frame);
            later(Box::new(move |tree, now| tree.frame(connection, &frame, now)));
        }),
        Incoming::Authenticated(identity) => later(Box::new(move |tree, _| {
            tree.authenticated(connection, identity);
            Output::default()
        })),
        Incoming::Gone => later(Box::new(move |tree, _| {
            tree.disconnected(connection);
            Output::default()
        })),
        Incoming::Word(..) => {
            let bytes = b"This ZooKeeper instance is not currently serving requests\n".to_vec();
            host.hand_out(connection, Delivery { bytes, answers: 1, is_end: true });
        }
    }
}

/// What the tree has to know before a decision: where its records go, and what the cluster is like.
pub fn inform<H: ZnodeHost>(host: &H, tree: &mut ZnodeCoordinator, controller: i32) -> Output {
    let coordinators = CoordinatorHost::<ZnodeCoordinator>::coordinators(host);
    if let Ok(partition) = coordinators.partition(PARTITION) {
        let log = partition.log.log();
        tree.prepare(log.offsets().log_end_offset.0, log.is_replicated());
    }
    tree.set_low_on_space(matches!(host.store().writable(), Err(StorageError::LowSpace { .. })));
    tree.metadata_changed(&host.image(), controller)
}

/// Calls `take` with each frame, without its length.
fn each_frame(mut frames: &[u8], mut take: impl FnMut(&[u8])) {
    while let Some((length, rest)) = frames.split_first_chunk::<LENGTH_BYTES>() {
        let length = u32::from_be_bytes(*length) as usize;
        let Some((frame, rest)) = rest.split_at_checked(length) else { return };
        take(frame);
        frames = rest;
    }
}

/// A decision is carried out: its answers count.
pub fn carried_out<H: ZnodeHost>(
    host: &Rc<H>,
    partition: &Partition<H, ZnodeCoordinator>,
    coordinator: &mut ZnodeCoordinator,
) {
    coordinator.settle();
    if !host.znodes().home.is_in_turn.get() {
        hand_out(host, partition, coordinator);
    }
}

fn hand_out<H: ZnodeHost>(
    host: &Rc<H>,
    partition: &Partition<H, ZnodeCoordinator>,
    coordinator: &mut ZnodeCoordinator,
) {
    let home = &host.znodes().home;
    for (connection, delivery) in coordinator.deliveries() {
        if delivery.is_end {
            home.connected.borrow_mut().remove(&connection);
        }
        host.hand_out(connection, delivery);
    }
    for (connection, asked) in coordinator.take_asked() {
        host.ask_cluster(connection, asked);
    }
    if coordinator.awaits_commit() && !home.is_following.replace(true) {
        host.spawn(follow_commits(Rc::clone(host), partition.index).boxed_local());
    }
}

/// Waits for what the tree has appended to be safe, as long as anybody waits for that.
async fn follow_commits<H: ZnodeHost>(host: Rc<H>, index: i32) {
    // The tree is in the middle of something.
    host.yield_now().await;
    while let Some(partition) = current(&host, index) {
        let end = partition.log.log().offsets().log_end_offset;
        let safe = match partition.last_appended() {
            Some(appended) => appended.acknowledged(&host, LOOK).await,
            None => Ok(()),
        };
        match safe {
            Ok(()) => {}
            Err(NotAcknowledged::Late | NotAcknowledged::NotEnoughReplicas) => continue,
            // Connections end with the leadership. It may have begun anew meanwhile.
            Err(NotAcknowledged::NotLeader)
                if current(&host, index).is_some_and(|current| !Rc::ptr_eq(&current, &partition)) =>
            {
                continue;
            }
            Err(NotAcknowledged::NotLeader | NotAcknowledged::Lost(_)) => break,
        }
        if current(&host, index).is_none_or(|current| !Rc::ptr_eq(&current, &partition)) {
            continue;
        }
        let mut state = partition.state.borrow_mut();
        let Ok(coordinator) = state.active() else { break };
        coordinator.committed(end.0, host.now());
        if !coordinator.awaits_commit() {
            host.znodes().home.is_following.set(false);
            return hand_out(&host, &partition, coordinator);
        }
        hand_out(&host, &partition, coordinator);
    }
    host.znodes().home.is_following.set(false);
}

fn current<H: ZnodeHost>(host: &Rc<H>, index: i32) -> Option<Rc<Partition<H, ZnodeCoordinator>>> {
    CoordinatorHost::<ZnodeCoordinator>::coordinators(&**host).partition(index).ok()
}

/// The leadership may have changed: connections of another epoch end, and their clients come back by themselves.
pub fn leadership_changed<H: ZnodeHost>(host: &Rc<H>) {
    let home = &host.znodes().home;
    let Some(epoch) = home.epoch.get() else { return };
    if current(host, PARTITION).is_some_and(|partition| partition.leader_epoch == epoch) {
        return;
    }
    home.epoch.set(None);
    for connection in home.connected.take() {
        host.hand_out(connection, Delivery { is_end: true, ..Delivery::default() });
    }
}

/// The cluster's metadata have changed: whoever watches what the tree shows of them hears of it.
pub fn metadata_changed<H: ZnodeHost>(host: &Rc<H>) {
    if !host.znodes().home.connected.borrow().is_empty()
        && let Some(partition) = current(host, PARTITION)
    {
        // What is new is told before each decision; there is nothing else to decide.
        tell(host, partition, Box::new(|_, _| Output::default()));
    }
}

/// The cluster's answer to what a client has asked for. The requests that came behind it go on.
pub fn answered<H: ZnodeHost>(host: &Rc<H>, connection: ConnectionId, outcome: Result<(), ErrorCode>) {
    AppendQueue::run(host, move |host| {
        let Some(partition) = current(host, PARTITION) else { return };
        let mut state = partition.state.borrow_mut();
        let Ok(coordinator) = state.active() else { return };
        let home = &host.znodes().home;
        home.is_in_turn.set(true);
        let mut later = Vec::new();
        decide(host, &partition, coordinator, None, |tree, _| {
            later = tree.answered(connection, outcome);
            Output::default()
        });
        for frame in later {
            decide(host, &partition, coordinator, None, |tree, now| tree.frame(connection, &frame, now));
        }
        home.is_in_turn.set(false);
        hand_out(host, &partition, coordinator);
    });
}
