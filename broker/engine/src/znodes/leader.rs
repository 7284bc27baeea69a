//! Runs the znode tree on the shard that leads its log. Processes each connection's input in order, and sends
//! responses once their records are committed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coord::types::LeaderEpoch;
use coord::znode::words::{Server, TargetServer};
use coord::znode::{ConnectionId, Delivery, Identity, Output, ZnodeCoordinator};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use protocol::zookeeper::{ErrorCode, LENGTH_BYTES, Word};
use storage::StorageError;

use super::host::ZnodeHost;
use crate::coordinators::decide::{decide, enqueue_event};
use crate::coordinators::host::CoordinatorHost;
use crate::coordinators::hosted::{CoordinatorEvent, Partition, PartitionState};
use crate::data::append_queue::AppendQueue;
use crate::data::leader_log::AckError;

/// The partition of `__znodes` that stores the tree.
pub const PARTITION: i32 = 0;
/// How often leadership is rechecked while waiting for a commit.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state of the shard that leads the tree, including the attached connections.
#[derive(Default)]
pub struct ZnodeLeader {
    connected: RefCell<BTreeSet<ConnectionId>>,
    /// The leader epoch in which the connections were attached.
    epoch: Cell<Option<LeaderEpoch>>,
    /// Set during a series of decisions, so that their deliveries are sent together.
    is_batching: Cell<bool>,
    /// Whether the `await_commits` task is running.
    is_awaiting_commit: Cell<bool>,
    /// The futures of [`ZnodeHost::audit_znode_change`] for uncommitted changes, in log order.
    audits: RefCell<Vec<LocalBoxFuture<'static, ()>>>,
}

impl ZnodeLeader {
    fn awaits_commit(&self, tree: &ZnodeCoordinator) -> bool {
        tree.awaits_commit() || !self.audits.borrow().is_empty()
    }
}

/// An input from a client connection.
#[derive(Debug)]
pub enum ConnectionEvent {
    Connected(SocketAddr, Server),
    /// The client authenticated with SASL or TLS.
    Authenticated(Identity),
    /// Complete frames, each with its length prefix.
    Frames(Bytes),
    Disconnected,
    /// A four-letter command. The connection closes after the response.
    FourLetterWord(Word, TargetServer),
}

/// Handles an event from a connection. Closes the connection if this shard does not host the tree, or if its
/// coordinator has failed.
pub fn handle_event<H: ZnodeHost>(host: &Rc<H>, connection: ConnectionId, event: ConnectionEvent) {
    AppendQueue::run(host, move |host| {
        let close =
            || host.deliver_to_client(connection, Delivery { should_close: true, ..Delivery::default() });
        let coordinators = CoordinatorHost::<ZnodeCoordinator>::coordinators(&**host);
        let Ok(partition) = coordinators.partition(PARTITION) else { return close() };
        let mut state = partition.state.borrow_mut();
        let leader = &host.znodes().leader;
        match &event {
            ConnectionEvent::Connected(..) => {
                leader.epoch.set(Some(partition.leader_epoch));
                leader.connected.borrow_mut().insert(connection);
            }
            ConnectionEvent::Disconnected => {
                leader.connected.borrow_mut().remove(&connection);
            }
            ConnectionEvent::Authenticated(_)
            | ConnectionEvent::Frames(_)
            | ConnectionEvent::FourLetterWord(..) => {}
        }
        let coordinator = match &mut *state {
            PartitionState::Active(coordinator) => coordinator,
            PartitionState::Loading => {
                drop(state);
                return defer_event(host, &partition, connection, event);
            }
            PartitionState::Failed => return close(),
        };
        leader.is_batching.set(true);
        match event {
            ConnectionEvent::Connected(address, server) => {
                coordinator.on_connected(connection, address, host.now());
                coordinator.set_server(connection, server);
            }
            ConnectionEvent::Frames(frames) => {
                for_each_frame(&frames, |frame| {
                    decide(host, &partition, coordinator, None, |tree, now| {
                        tree.handle_frame(connection, frame, now)
                    });
                });
            }
            ConnectionEvent::Authenticated(identity) => coordinator.on_authenticated(connection, identity),
            ConnectionEvent::Disconnected => coordinator.on_disconnected(connection),
            ConnectionEvent::FourLetterWord(word, target) => {
                let bytes = coordinator.handle_word(word, &host.server_info(target)).into_bytes();
                host.deliver_to_client(connection, Delivery { bytes, responses: 1, should_close: true });
            }
        }
        leader.is_batching.set(false);
        flush_deliveries(host, &partition, coordinator);
    });
}

/// Queues an event until the log is loaded. Four-letter commands report the current status, so they get an
/// immediate response.
fn defer_event<H: ZnodeHost>(
    host: &Rc<H>,
    partition: &Rc<Partition<H, ZnodeCoordinator>>,
    connection: ConnectionId,
    event: ConnectionEvent,
) {
    let defer =
        |callback: CoordinatorEvent<ZnodeCoordinator>| enqueue_event(host, Rc::clone(partition), callback);
    match event {
        ConnectionEvent::Connected(address, server) => defer(Box::new(move |tree, now| {
            tree.on_connected(connection, address, now);
            tree.set_server(connection, server);
            Output::default()
        })),
        ConnectionEvent::Frames(frames) => for_each_frame(&frames, |frame| {
            let frame = Bytes::copy_from_slice(frame);
            defer(Box::new(move |tree, now| tree.handle_frame(connection, &frame, now)));
        }),
        ConnectionEvent::Authenticated(identity) => defer(Box::new(move |tree, _| {
            tree.on_authenticated(connection, identity);
            Output::default()
        })),
        ConnectionEvent::Disconnected => defer(Box::new(move |tree, _| {
            tree.on_disconnected(connection);
            Output::default()
        })),
        ConnectionEvent::FourLetterWord(..) => {
            let bytes = b"This ZooKeeper instance is not currently serving requests\n".to_vec();
            host.deliver_to_client(connection, Delivery { bytes, responses: 1, should_close: true });
        }
    }
}

/// Passes the log end offset, the disk space status and the cluster metadata to the tree before a decision.
pub fn prepare_decision<H: ZnodeHost>(host: &H, tree: &mut ZnodeCoordinator, controller: i32) -> Output {
    let coordinators = CoordinatorHost::<ZnodeCoordinator>::coordinators(host);
    if let Ok(partition) = coordinators.partition(PARTITION) {
        let log = partition.log.log();
        tree.prepare(log.offsets().log_end_offset.0, log.is_replicated());
    }
    tree.set_low_on_space(matches!(host.store().writable(), Err(StorageError::LowSpace { .. })));
    tree.metadata_changed(&host.image(), controller)
}

/// Calls `visit` with each frame, without its length prefix.
fn for_each_frame(mut frames: &[u8], mut visit: impl FnMut(&[u8])) {
    while let Some((length, rest)) = frames.split_first_chunk::<LENGTH_BYTES>() {
        let length = u32::from_be_bytes(*length) as usize;
        let Some((frame, rest)) = rest.split_at_checked(length) else { return };
        visit(frame);
        frames = rest;
    }
}

/// Releases the responses of an applied decision for delivery, and sends them unless a batch of decisions is
/// in progress.
pub fn on_decision_applied<H: ZnodeHost>(
    host: &Rc<H>,
    partition: &Partition<H, ZnodeCoordinator>,
    coordinator: &mut ZnodeCoordinator,
) {
    coordinator.flush_responses();
    if !host.znodes().leader.is_batching.get() {
        flush_deliveries(host, partition, coordinator);
    }
}

fn flush_deliveries<H: ZnodeHost>(
    host: &Rc<H>,
    partition: &Partition<H, ZnodeCoordinator>,
    coordinator: &mut ZnodeCoordinator,
) {
    let leader = &host.znodes().leader;
    for change in coordinator.take_changes() {
        leader.audits.borrow_mut().extend(host.audit_znode_change(&change));
    }
    for (connection, delivery) in coordinator.take_deliveries() {
        if delivery.should_close {
            leader.connected.borrow_mut().remove(&connection);
        }
        host.deliver_to_client(connection, delivery);
    }
    for (connection, requester, command) in coordinator.take_admin_requests() {
        host.submit_cluster_command(connection, requester, command);
    }
    if leader.awaits_commit(coordinator) && !leader.is_awaiting_commit.replace(true) {
        host.spawn(await_commits(Rc::clone(host), partition.index).boxed_local());
    }
}

/// Reports commits to the tree for as long as responses are waiting for them.
async fn await_commits<H: ZnodeHost>(host: Rc<H>, index: i32) {
    // Yield, because the caller still borrows the tree.
    host.yield_now().await;
    while let Some(partition) = current_partition(&host, index) {
        let end = partition.log.log().offsets().log_end_offset;
        let audit_count = host.znodes().leader.audits.borrow().len();
        let result = match partition.last_appended() {
            Some(appended) => appended.acknowledged(&host, LEADER_CHECK_INTERVAL).await,
            None => Ok(()),
        };
        match result {
            Ok(()) => {}
            Err(AckError::TimedOut | AckError::NotEnoughReplicas) => continue,
            // Losing leadership closes the connections, but this shard may have become the leader again.
            Err(AckError::NotLeader)
                if current_partition(&host, index)
                    .is_some_and(|current| !Rc::ptr_eq(&current, &partition)) =>
            {
                continue;
            }
            Err(AckError::NotLeader | AckError::Storage(_)) => break,
        }
        let is_current =
            || current_partition(&host, index).is_some_and(|current| Rc::ptr_eq(&current, &partition));
        if audit_count > 0 && is_current() {
            let mut audits = host.znodes().leader.audits.take();
            host.znodes().leader.audits.replace(audits.split_off(audit_count.min(audits.len())));
            join_all(audits).await;
        }
        if !is_current() {
            continue;
        }
        let mut state = partition.state.borrow_mut();
        let Ok(coordinator) = state.active() else { break };
        coordinator.on_committed(end.0, host.now());
        if !host.znodes().leader.awaits_commit(coordinator) {
            host.znodes().leader.is_awaiting_commit.set(false);
            return flush_deliveries(&host, &partition, coordinator);
        }
        flush_deliveries(&host, &partition, coordinator);
    }
    host.znodes().leader.audits.take();
    host.znodes().leader.is_awaiting_commit.set(false);
}

fn current_partition<H: ZnodeHost>(host: &Rc<H>, index: i32) -> Option<Rc<Partition<H, ZnodeCoordinator>>> {
    CoordinatorHost::<ZnodeCoordinator>::coordinators(&**host).partition(index).ok()
}

/// Closes the connections of an earlier leader epoch. Their clients reconnect automatically.
pub fn on_leadership_changed<H: ZnodeHost>(host: &Rc<H>) {
    let leader = &host.znodes().leader;
    let Some(epoch) = leader.epoch.get() else { return };
    if current_partition(host, PARTITION).is_some_and(|partition| partition.leader_epoch == epoch) {
        return;
    }
    leader.epoch.set(None);
    leader.audits.take();
    for connection in leader.connected.take() {
        host.deliver_to_client(connection, Delivery { should_close: true, ..Delivery::default() });
    }
}

/// Triggers the watches on the znodes that mirror the cluster metadata.
pub fn on_metadata_changed<H: ZnodeHost>(host: &Rc<H>) {
    if !host.znodes().leader.connected.borrow().is_empty()
        && let Some(partition) = current_partition(host, PARTITION)
    {
        // An empty decision suffices, because the metadata is refreshed before each decision.
        enqueue_event(host, partition, Box::new(|_, _| Output::default()));
    }
}

/// Completes a client's cluster command, and resumes the requests queued behind it.
pub fn on_cluster_response<H: ZnodeHost>(
    host: &Rc<H>,
    connection: ConnectionId,
    outcome: Result<(), ErrorCode>,
) {
    AppendQueue::run(host, move |host| {
        let Some(partition) = current_partition(host, PARTITION) else { return };
        let mut state = partition.state.borrow_mut();
        let Ok(coordinator) = state.active() else { return };
        let leader = &host.znodes().leader;
        leader.is_batching.set(true);
        let mut queued_frames = Vec::new();
        decide(host, &partition, coordinator, None, |tree, _| {
            queued_frames = tree.on_admin_response(connection, outcome);
            Output::default()
        });
        for frame in queued_frames {
            decide(host, &partition, coordinator, None, |tree, now| {
                tree.handle_frame(connection, &frame, now)
            });
        }
        leader.is_batching.set(false);
        flush_deliveries(host, &partition, coordinator);
    });
}
