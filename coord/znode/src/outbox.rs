//! Holds responses and watch events, in order, until their records are committed.
//!
//! Each connection has a queue. Its first item is released when the zxid that it depends on is committed.
//! Later items wait behind it, regardless of their own zxids.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use storage::clock::MonotonicMs;

use super::watches::ConnectionId;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Item {
    /// A response, with the time at which it was queued.
    Response(Vec<u8>, MonotonicMs),
    /// A watch event.
    Event(Vec<u8>),
    /// Closes the connection.
    Close,
}

impl Item {
    fn bytes(&self) -> usize {
        match self {
            Item::Response(frame, _) | Item::Event(frame) => frame.len(),
            Item::Close => 0,
        }
    }
}

/// The queued items of one connection, each with the zxid that it depends on.
#[derive(Debug)]
struct Queue {
    items: VecDeque<(i64, Item)>,
    bytes: usize,
}

/// The data that is ready to send to one connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delivery {
    /// Whole frames.
    pub bytes: Vec<u8>,
    /// The number of frames that are responses.
    pub responses: usize,
    /// Whether to close the connection after these frames.
    pub should_close: bool,
}

/// Response latency statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Latencies {
    pub min_ms: i64,
    pub max_ms: i64,
    sum_ms: i64,
    count: i64,
}

impl Latencies {
    pub fn average_ms(&self) -> f64 {
        self.sum_ms as f64 / self.count.max(1) as f64
    }

    fn record(&mut self, ms: i64) {
        self.min_ms = if self.count == 0 { ms } else { self.min_ms.min(ms) };
        self.max_ms = self.max_ms.max(ms);
        self.sum_ms += ms;
        self.count += 1;
    }
}

/// The queues of all connections.
#[derive(Debug, Default)]
pub struct Outbox {
    /// The highest committed zxid.
    committed: i64,
    queues: BTreeMap<ConnectionId, Queue>,
    /// Connections with a queue, ordered by the zxid of its first item.
    waiting: BTreeSet<(i64, ConnectionId)>,
    ready: BTreeMap<ConnectionId, Delivery>,
    /// Bytes in `queues`.
    queued_bytes: usize,
    /// Bytes in `ready`.
    ready_bytes: usize,
    /// Response latencies since the last reset by the `srst` command.
    pub latencies: Latencies,
}

impl Outbox {
    /// The highest committed zxid.
    pub fn committed(&self) -> i64 {
        self.committed
    }

    /// The number of connections that wait for a commit.
    pub fn waiting_connections(&self) -> usize {
        self.queues.len()
    }

    /// The unsent bytes of all connections.
    pub fn bytes(&self) -> usize {
        self.queued_bytes + self.ready_bytes
    }

    /// The unsent bytes of one connection.
    pub fn bytes_for(&self, connection: ConnectionId) -> usize {
        self.queues.get(&connection).map_or(0, |queue| queue.bytes)
            + self.ready.get(&connection).map_or(0, |delivery| delivery.bytes.len())
    }

    /// Queues a response that depends on `zxid`. Its latency is measured from `now`.
    pub fn push_response(&mut self, connection: ConnectionId, zxid: i64, frame: Vec<u8>, now: MonotonicMs) {
        self.push(connection, zxid, Item::Response(frame, now));
    }

    /// Queues a watch event for the change at `zxid`.
    pub fn push_event(&mut self, connection: ConnectionId, zxid: i64, frame: Vec<u8>) {
        self.push(connection, zxid, Item::Event(frame));
    }

    /// Closes the connection after its queued items.
    pub fn push_close(&mut self, connection: ConnectionId, zxid: i64) {
        self.push(connection, zxid, Item::Close);
    }

    fn push(&mut self, connection: ConnectionId, zxid: i64, item: Item) {
        if let Some(queue) = self.queues.get_mut(&connection) {
            queue.bytes += item.bytes();
            self.queued_bytes += item.bytes();
            queue.items.push_back((zxid, item));
        } else if zxid <= self.committed {
            if let Item::Response(..) = item {
                self.latencies.record(0);
            }
            self.ready_bytes += self.ready.entry(connection).or_default().add(item);
        } else {
            self.queued_bytes += item.bytes();
            self.queues.insert(connection, Queue { bytes: item.bytes(), items: [(zxid, item)].into() });
            self.waiting.insert((zxid, connection));
        }
    }

    /// Discards the unsent items of a connection.
    pub fn remove_connection(&mut self, connection: ConnectionId) {
        if let Some(queue) = self.queues.remove(&connection)
            && let Some((zxid, _)) = queue.items.front()
        {
            self.waiting.remove(&(*zxid, connection));
            self.queued_bytes -= queue.bytes;
        }
        self.ready_bytes -= self.ready.remove(&connection).map_or(0, |delivery| delivery.bytes.len());
    }

    /// Advances the committed zxid, and releases the items that waited for it.
    pub fn commit(&mut self, zxid: i64, now: MonotonicMs) {
        self.committed = self.committed.max(zxid);
        while let Some((_, connection)) =
            self.waiting.first().copied().filter(|(zxid, _)| *zxid <= self.committed)
        {
            self.waiting.pop_first();
            let queue = self.queues.get_mut(&connection).expect("a waiting connection has a queue");
            let delivery = self.ready.entry(connection).or_default();
            while let Some((_, item)) = queue.items.pop_front_if(|(zxid, _)| *zxid <= self.committed) {
                if let Item::Response(_, queued_at) = &item {
                    self.latencies.record(now - *queued_at);
                }
                queue.bytes -= item.bytes();
                self.queued_bytes -= item.bytes();
                self.ready_bytes += delivery.add(item);
            }
            match queue.items.front() {
                Some((zxid, _)) => {
                    self.waiting.insert((*zxid, connection));
                }
                None => {
                    self.queues.remove(&connection);
                }
            }
        }
    }

    /// Takes the data that is ready to send.
    pub fn take(&mut self) -> BTreeMap<ConnectionId, Delivery> {
        self.ready_bytes = 0;
        std::mem::take(&mut self.ready)
    }

    /// Whether any data is ready to send.
    pub fn has_ready_data(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether any item waits for a commit.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Asserts that `waiting` indexes exactly the queues, that their first items are uncommitted, and that
    /// the byte counts match.
    pub(super) fn check(&self) {
        let mut fronts = BTreeSet::new();
        for (connection, queue) in &self.queues {
            let (zxid, _) = queue.items.front().expect("an empty queue is removed");
            assert!(*zxid > self.committed, "{connection:?} waits for {zxid}, which is committed");
            assert_eq!(queue.bytes, queue.items.iter().map(|(_, item)| item.bytes()).sum::<usize>());
            fronts.insert((*zxid, *connection));
        }
        assert_eq!(self.waiting, fronts, "connections that wait for a commit");
        assert_eq!(self.queued_bytes, self.queues.values().map(|queue| queue.bytes).sum::<usize>());
        assert_eq!(self.ready_bytes, self.ready.values().map(|ready| ready.bytes.len()).sum::<usize>());
    }
}

impl Delivery {
    /// Appends an item, and returns the number of bytes added.
    fn add(&mut self, item: Item) -> usize {
        let before = self.bytes.len();
        match item {
            // Items after the close are dropped.
            _ if self.should_close => {}
            Item::Response(frame, _) => {
                self.responses += 1;
                self.append(frame);
            }
            Item::Event(frame) => self.append(frame),
            Item::Close => self.should_close = true,
        }
        self.bytes.len() - before
    }

    fn append(&mut self, frame: Vec<u8>) {
        if self.bytes.is_empty() {
            self.bytes = frame;
        } else {
            self.bytes.extend_from_slice(&frame);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ConnectionId = ConnectionId(1);
    const TWO: ConnectionId = ConnectionId(2);
    const NOW: MonotonicMs = MonotonicMs(0);

    fn bytes(outbox: &mut Outbox, connection: ConnectionId) -> Vec<u8> {
        outbox.ready.remove(&connection).unwrap_or_default().bytes
    }

    #[test]
    fn items_are_released_in_order_and_only_when_committed() {
        let mut outbox = Outbox::default();
        outbox.commit(5, NOW);
        outbox.push_response(ONE, 5, vec![1], NOW);
        outbox.push_response(ONE, 7, vec![2], NOW);
        outbox.push_event(ONE, 0, vec![3]);
        outbox.push_response(ONE, 9, vec![4], NOW);
        outbox.push_response(TWO, 8, vec![5], NOW);
        assert_eq!((bytes(&mut outbox, ONE), bytes(&mut outbox, TWO)), (vec![1], vec![]));
        outbox.commit(6, NOW);
        assert!(!outbox.has_ready_data() && outbox.is_waiting());
        outbox.commit(8, NOW);
        assert_eq!((bytes(&mut outbox, ONE), bytes(&mut outbox, TWO)), (vec![2, 3], vec![5]));
        outbox.push_close(ONE, 0);
        outbox.commit(9, NOW);
        let delivery = outbox.take().remove(&ONE).unwrap();
        assert_eq!(delivery, Delivery { bytes: vec![4], responses: 1, should_close: true });
        assert!(!outbox.is_waiting());
    }

    #[test]
    fn the_items_of_a_removed_connection_are_discarded() {
        let mut outbox = Outbox::default();
        outbox.push_response(ONE, 1, vec![1], NOW);
        outbox.remove_connection(ONE);
        outbox.commit(1, NOW);
        assert!(!outbox.has_ready_data() && !outbox.is_waiting());
    }
}
