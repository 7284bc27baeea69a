//! Connections between brokers. A connection delivers in order. When it breaks, a suffix of its in-flight
//! messages is lost, and the others may arrive after the next connection is established.
//!
//! A message sent in a blocked direction is dropped, and the connection later times out. If the block ends
//! first, subsequent messages still arrive until the timeout.

use std::collections::{BTreeMap, BTreeSet};

use coord::types::BrokerId;

use super::random::Random;

/// Identifies a message between two brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MessageId {
    /// The id of the connection.
    pub connection: u64,
    /// The message's position within its direction of the connection.
    pub sequence: u64,
}

/// One direction of a connection.
#[derive(Debug, Clone, Copy, Default)]
struct Direction {
    sent: u64,
    delivered: u64,
    last_arrival_us: u64,
}

/// A broken connection that may still deliver messages.
#[derive(Debug, Clone, Copy)]
struct BrokenConnection {
    connection: u64,
    /// The sequence number of the last message that still arrives, for each direction.
    last_surviving: [u64; 2],
}

#[derive(Debug, Default)]
struct PeerConnection {
    connection: u64,
    is_up: bool,
    directions: [Direction; 2],
    broken: Vec<BrokenConnection>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SendOutcome {
    /// The message arrives at this time in µs, unless the connection breaks.
    Arrives(u64, MessageId),
    /// There is no connection.
    Lost,
    /// The direction is blocked, so the connection will time out.
    Blocked,
}

#[derive(Debug, Default)]
pub(crate) struct Network {
    pairs: BTreeMap<(BrokerId, BrokerId), PeerConnection>,
    /// The blocked directions, as sender and receiver.
    blocked: BTreeSet<(BrokerId, BrokerId)>,
    /// The maximum extra delay of most messages. One in eight may get up to eight times as much.
    jitter_us: u64,
}

/// The minimum delay of a message.
const LATENCY_US: u64 = 150;

fn pair(a: BrokerId, b: BrokerId) -> (BrokerId, BrokerId) {
    (a.min(b), a.max(b))
}

fn direction(from: BrokerId, to: BrokerId) -> usize {
    usize::from(from > to)
}

impl Network {
    pub(crate) fn new(jitter_us: u64) -> Self {
        Network { jitter_us, ..Network::default() }
    }

    /// A random delay for one message, ignoring the messages ahead of it.
    pub(crate) fn delay_us(&self, random: &mut Random) -> u64 {
        let max_us = if random.one_in(8) { self.jitter_us * 8 } else { self.jitter_us };
        LATENCY_US + random.below(max_us + 1)
    }

    fn is_blocked(&self, from: BrokerId, to: BrokerId) -> bool {
        self.blocked.contains(&(from, to))
    }

    /// Blocks traffic in one direction.
    pub(crate) fn block(&mut self, from: BrokerId, to: BrokerId) {
        self.blocked.insert((from, to));
    }

    pub(crate) fn unblock(&mut self, from: BrokerId, to: BrokerId) {
        self.blocked.remove(&(from, to));
    }

    pub(crate) fn unblock_all(&mut self) {
        self.blocked.clear();
    }

    /// Whether neither direction is blocked.
    pub(crate) fn is_reachable(&self, a: BrokerId, b: BrokerId) -> bool {
        !self.is_blocked(a, b) && !self.is_blocked(b, a)
    }

    /// The id of the current connection between two brokers, if any.
    pub(crate) fn connection(&self, a: BrokerId, b: BrokerId) -> Option<u64> {
        self.pairs.get(&pair(a, b)).filter(|state| state.is_up).map(|state| state.connection)
    }

    pub(crate) fn send(
        &mut self,
        from: BrokerId,
        to: BrokerId,
        now_us: u64,
        random: &mut Random,
    ) -> SendOutcome {
        let delay_us = self.delay_us(random);
        let is_blocked = self.is_blocked(from, to);
        let Some(state) = self.pairs.get_mut(&pair(from, to)).filter(|state| state.is_up) else {
            return SendOutcome::Lost;
        };
        if is_blocked {
            return SendOutcome::Blocked;
        }
        let stream = &mut state.directions[direction(from, to)];
        stream.sent += 1;
        stream.last_arrival_us = (stream.last_arrival_us + 1).max(now_us + delay_us);
        SendOutcome::Arrives(
            stream.last_arrival_us,
            MessageId { connection: state.connection, sequence: stream.sent },
        )
    }

    /// Records the arrival of a message that is due. Returns false if it was lost with its connection.
    pub(crate) fn deliver(&mut self, from: BrokerId, to: BrokerId, id: MessageId) -> bool {
        let Some(state) = self.pairs.get_mut(&pair(from, to)) else { return false };
        let direction = direction(from, to);
        if id.connection == state.connection && state.is_up {
            state.directions[direction].delivered = id.sequence;
            return true;
        }
        let broken = state.broken.iter().find(|broken| broken.connection == id.connection);
        broken.is_some_and(|broken| id.sequence <= broken.last_surviving[direction])
    }

    /// Breaks the connection and returns its id, if there was one. In-flight messages to `dead` are lost.
    pub(crate) fn disconnect(
        &mut self,
        a: BrokerId,
        b: BrokerId,
        dead: Option<BrokerId>,
        random: &mut Random,
    ) -> Option<u64> {
        let (low, high) = pair(a, b);
        let state = self.pairs.get_mut(&(low, high))?;
        // Messages of earlier connections do not reach a dead process either.
        for broken in &mut state.broken {
            match dead {
                Some(dead) if dead == high => broken.last_surviving[0] = 0,
                Some(_) => broken.last_surviving[1] = 0,
                None => {}
            }
        }
        if !state.is_up {
            return None;
        }
        let mut last_surviving = [0; 2];
        for (index, receiver) in [(0, high), (1, low)] {
            let Direction { sent, delivered, .. } = state.directions[index];
            let survives = dead != Some(receiver) && random.one_in(2);
            last_surviving[index] =
                if survives { delivered + random.below(sent - delivered + 1) } else { delivered };
        }
        state.is_up = false;
        state.broken.push(BrokenConnection { connection: state.connection, last_surviving });
        if state.broken.len() > 4 {
            state.broken.remove(0);
        }
        Some(state.connection)
    }

    /// Establishes a connection and returns its id. Returns `None` if one exists or traffic is blocked.
    pub(crate) fn connect(&mut self, a: BrokerId, b: BrokerId) -> Option<u64> {
        if !self.is_reachable(a, b) {
            return None;
        }
        let state = self.pairs.entry(pair(a, b)).or_default();
        if state.is_up {
            return None;
        }
        state.connection += 1;
        state.is_up = true;
        state.directions = Default::default();
        Some(state.connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_preserves_order_and_a_broken_one_delivers_only_a_prefix() {
        let (a, b) = (BrokerId(0), BrokerId(1));
        for seed in 0..50 {
            let mut random = Random::new(seed);
            let mut network = Network::new(500);
            assert_eq!(network.send(a, b, 0, &mut random), SendOutcome::Lost);
            assert_eq!(network.connect(a, b), Some(1));
            let mut messages = Vec::new();
            for now_us in 0..20 {
                let SendOutcome::Arrives(at_us, id) = network.send(a, b, now_us, &mut random) else {
                    panic!()
                };
                messages.push((at_us, id));
            }
            assert!(messages.is_sorted_by_key(|(at_us, _)| *at_us));
            assert!(network.deliver(a, b, messages[0].1));
            assert_eq!(network.disconnect(a, b, None, &mut random), Some(1));
            assert_eq!(network.connect(b, a), Some(2));
            let arrived: Vec<bool> = messages[1..].iter().map(|(_, id)| network.deliver(a, b, *id)).collect();
            assert!(arrived.is_sorted_by(|earlier, later| earlier >= later), "{arrived:?}");
            network.disconnect(a, b, Some(b), &mut random);
            assert!(!messages[1..].iter().any(|(_, id)| network.deliver(a, b, *id)));
        }
    }

    #[test]
    fn a_block_applies_to_one_direction_and_prevents_new_connections() {
        let (a, b) = (BrokerId(0), BrokerId(1));
        let mut random = Random::new(1);
        let mut network = Network::default();
        network.connect(a, b);
        network.block(a, b);
        assert_eq!(network.send(a, b, 0, &mut random), SendOutcome::Blocked);
        assert!(matches!(network.send(b, a, 0, &mut random), SendOutcome::Arrives(..)));
        network.disconnect(a, b, None, &mut random);
        assert_eq!(network.connect(b, a), None);
        network.unblock(a, b);
        assert_eq!(network.connect(b, a), Some(2));
    }
}
