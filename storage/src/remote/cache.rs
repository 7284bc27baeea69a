//! Downloaded values within a memory limit. Pure.
//!
//! A value is charged from before its request, and *pinned* until it is read. From then on the least recently used ones make room.

use std::collections::BTreeMap;
use std::task::Poll;

use super::RemoteError;

/// A failure is reported for so many ticks. The next read after that retries.
const FAILURE_TICKS: u32 = 2;
/// The reader of a value that stays unread for so long has probably left.
const PINNED_TICKS: u32 = 10;

pub(super) type Loaded<V> = Poll<Result<V, RemoteError>>;

struct Slot<V> {
    value: Loaded<V>,
    bytes: usize,
    /// Its key in `unpinned`.
    last_use: Option<u64>,
    /// Since it has arrived.
    ticks: u32,
}

pub(super) struct Cache<K, V> {
    slots: BTreeMap<K, Slot<V>>,
    unpinned: BTreeMap<u64, K>,
    uses: u64,
    pub limit: usize,
    pub used: usize,
    pub pinned: usize,
}

impl<K: Ord + Copy, V: Clone> Cache<K, V> {
    pub fn new(limit: usize) -> Self {
        Cache { slots: BTreeMap::new(), unpinned: BTreeMap::new(), uses: 0, limit, used: 0, pinned: 0 }
    }

    pub fn get(&self, key: &K) -> Option<Loaded<V>> {
        self.slots.get(key).map(|slot| slot.value.clone())
    }

    pub fn contains(&self, key: &K) -> bool {
        self.slots.contains_key(key)
    }

    /// Makes room for a value that is about to be requested. One that exceeds the limit by itself is admitted alone.
    pub fn reserve(&mut self, key: K, bytes: usize) -> bool {
        if self.pinned > 0 && self.pinned + bytes > self.limit {
            return false;
        }
        while self.used + bytes > self.limit
            && let Some((_, &oldest)) = self.unpinned.first_key_value()
        {
            self.remove(&oldest);
        }
        self.slots.insert(key, Slot { value: Poll::Pending, bytes, last_use: None, ticks: 0 });
        (self.used, self.pinned) = (self.used + bytes, self.pinned + bytes);
        true
    }

    pub fn arrived(&mut self, key: &K, value: Result<V, RemoteError>) {
        self.slots.get_mut(key).expect("it is pinned").value = Poll::Ready(value);
    }

    /// A value that has arrived was read.
    pub fn unpin(&mut self, key: &K) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        self.uses += 1;
        match slot.last_use.replace(self.uses) {
            Some(earlier) => drop(self.unpinned.remove(&earlier)),
            None => self.pinned -= slot.bytes,
        }
        self.unpinned.insert(self.uses, *key);
    }

    fn remove(&mut self, key: &K) {
        self.unpin(key);
        self.unpinned.remove(&self.uses);
        self.used -= self.slots.remove(key).expect("it was just seen").bytes;
    }

    /// While readers wait for memory, nothing that has arrived stays pinned.
    pub fn tick(&mut self, is_short: bool) {
        let (mut failed, mut abandoned) = (Vec::new(), Vec::new());
        for (key, slot) in self.slots.iter_mut().filter(|(_, slot)| slot.value.is_ready()) {
            slot.ticks = slot.ticks.saturating_add(1);
            if matches!(slot.value, Poll::Ready(Err(_))) && slot.ticks >= FAILURE_TICKS {
                failed.push(*key);
            } else if slot.last_use.is_none() && (is_short || slot.ticks >= PINNED_TICKS) {
                abandoned.push(*key);
            }
        }
        failed.iter().for_each(|key| self.remove(key));
        abandoned.iter().for_each(|key| self.unpin(key));
    }
}
