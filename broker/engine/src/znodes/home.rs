//! Runs the znode tree on the shard that leads its log. Processes each connection's input in order, and sends
//! responses once their records are committed.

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

/// The partition of `__znodes` that stores the tree.
pub const PARTITION: i32 = 0;
/// How often leadership is rechecked while waiting for a commit.
const LOOK: Duration = Duration::from_secs(5);

/// The state of the shard that leads the tree, including the attached connections.
#[derive(Debug, Default)]
pub struct Home {
    connected: RefCell<BTreeSet<ConnectionId>>,
    /// The leader epoch in which the connections were attached.
    epoch: Cell<Option<LeaderEpoch>>,
    /// Set during a series of decisions, so that their deliveries are sent together.
    is_in_turn: Cell<bool>,
    /// Whether the `await_commits` task is running.
    is_following: Cell<bool>,
}

/// An input from a client connection.
#[derive(Debug)]
pub enum Incoming {
    Connected(SocketAddr, Server),
    /// The client authenticated with SASL or TLS.
    Authenticated(Identity),
    /// Complete frames, each with its length prefix.
    Frames(Bytes),
    Gone,
    /// A four-letter command. The connection closes after the response.
    Word(Word, Addressee),
}

/// Handles an event from a connection. Closes a connection that is unknown to the tree because it was
/// attached under another leader.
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

/// Queues an event until the log is loaded. Four-letter commands report the current status, so they get an
/// immediate response.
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

/// Passes the log end offset, the disk space status and the cluster metadata to the tree before a decision.
pub fn inform<H: ZnodeHost>(host: &H, tree: &mut ZnodeCoordinator, controller: i32) -> Output {
    let coordinators = CoordinatorHost::<ZnodeCoordinator>::coordinators(host);
    if let Ok(partition) = coordinators.partition(PARTITION) {
        let log = partition.log.log();
        tree.prepare(log.offsets().log_end_offset.0, log.is_replicated());
    }
    tree.set_low_on_space(matches!(host.store().writable(), Err(StorageError::LowSpace { .. })));
    tree.metadata_changed(&host.image(), controller)
}

/// Calls `visit` with each frame, without its length prefix.
fn each_frame(mut frames: &[u8], mut take: impl FnMut(&[u8])) {
    while let Some((length, rest)) = frames.split_first_chunk::<LENGTH_BYTES>() {
        let length = u32::from_be_bytes(*length) as usize;
        let Some((frame, rest)) = rest.split_at_checked(length) else { return };
        take(frame);
        frames = rest;
    }
}

/// Confirms the responses of an applied decision, and flushes them unless a batch of decisions is in
/// progress.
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

/// Reports commits to the tree for as long as responses are waiting for them.
async fn follow_commits<H: ZnodeHost>(host: Rc<H>, index: i32) {
    // Yield, because the caller still borrows the tree.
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
            // Losing leadership closes the connections, but this shard may have become the leader again.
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

/// Closes the connections of an earlier leader epoch. Their clients reconnect automatically.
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

/// Triggers the watches on the znodes that mirror the cluster metadata.
pub fn metadata_changed<H: ZnodeHost>(host: &Rc<H>) {
    if !host.znodes().home.connected.borrow().is_empty()
        && let Some(partition) = current(host, PARTITION)
    {
        // An empty decision suffices, because the metadata is refreshed before each decision.
        tell(host, partition, Box::new(|_, _| Output::default()));
    }
}

/// Completes a client's cluster command, and resumes the requests queued behind it.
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
