//! A memory-bounded cache of downloaded values. Performs no I/O.
//!
//! A value's memory is reserved before its request starts, and the value is *pinned* until it is read or
//! abandoned, or readers wait for memory. Unpinned values are evicted in LRU order.

use std::collections::BTreeMap;
use std::task::Poll;

use super::RemoteError;

/// The number of ticks for which a failure is cached. The next read after that retries.
const FAILURE_TICKS: u32 = 2;
/// A value that stays unread for this many ticks is unpinned, because its reader has probably left. A failure
/// that is not retried is forgotten after the same time.
const PINNED_TICKS: u32 = 10;

pub(super) type Loaded<V> = Poll<Result<V, RemoteError>>;

struct Slot<V> {
    value: Loaded<V>,
    bytes: usize,
    /// The slot's key in `unpinned`; `None` while it is pinned.
    last_use: Option<u64>,
    /// Ticks since the download completed.
    ticks: u32,
}

pub(super) struct Cache<K, V> {
    slots: BTreeMap<K, Slot<V>>,
    unpinned: BTreeMap<u64, K>,
    /// Failures that may be retried, with their age in ticks. Readers get the error until a retry succeeds,
    /// so that a persistent failure does not look like a slow bucket.
    retryable: BTreeMap<K, (RemoteError, u32)>,
    lru_clock: u64,
    pub limit: usize,
    pub used: usize,
    pub pinned: usize,
}

impl<K: Ord + Copy, V: Clone> Cache<K, V> {
    pub(crate) fn new(limit: usize) -> Self {
        Cache {
            slots: BTreeMap::new(),
            unpinned: BTreeMap::new(),
            retryable: BTreeMap::new(),
            lru_clock: 0,
            limit,
            used: 0,
            pinned: 0,
        }
    }

    pub(crate) fn get(&self, key: &K) -> Option<Loaded<V>> {
        let slot = self.slots.get(key)?;
        Some(
            self.retryable
                .get(key)
                .map_or_else(|| slot.value.clone(), |(error, _)| Poll::Ready(Err(error.clone()))),
        )
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.slots.contains_key(key)
    }

    /// Reserves memory for a value that is about to be requested, evicting unpinned values as needed. A value
    /// larger than the limit is admitted if nothing else is pinned. Returns false if the pinned values leave
    /// no room.
    pub(crate) fn reserve(&mut self, key: K, bytes: usize) -> bool {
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

    pub(crate) fn complete(&mut self, key: &K, value: Result<V, RemoteError>) {
        self.retryable.remove(key);
        self.slots.get_mut(key).expect("a pending slot is pinned").value = Poll::Ready(value);
    }

    /// Marks a downloaded value as read, which makes it evictable and the most recently used.
    pub(crate) fn unpin(&mut self, key: &K) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        self.lru_clock += 1;
        match slot.last_use.replace(self.lru_clock) {
            Some(earlier) => drop(self.unpinned.remove(&earlier)),
            None => self.pinned -= slot.bytes,
        }
        self.unpinned.insert(self.lru_clock, *key);
    }

    fn remove(&mut self, key: &K) {
        self.unpin(key);
        self.unpinned.remove(&self.lru_clock);
        self.used -= self.slots.remove(key).expect("the slot exists").bytes;
    }

    /// Expires failures and unpins abandoned values. If `is_starved` (readers are waiting for memory), unpins
    /// all downloaded values.
    pub(crate) fn tick(&mut self, is_starved: bool) {
        self.retryable.values_mut().for_each(|(_, ticks)| *ticks += 1);
        self.retryable.retain(|key, (_, ticks)| *ticks < PINNED_TICKS || self.slots.contains_key(key));
        let (mut failed, mut abandoned) = (Vec::new(), Vec::new());
        for (key, slot) in self.slots.iter_mut().filter(|(_, slot)| slot.value.is_ready()) {
            slot.ticks = slot.ticks.saturating_add(1);
            if let Poll::Ready(Err(error)) = &slot.value
                && slot.ticks >= FAILURE_TICKS
            {
                self.retryable.insert(*key, (error.clone(), 0));
                failed.push(*key);
            } else if slot.last_use.is_none() && (is_starved || slot.ticks >= PINNED_TICKS) {
                abandoned.push(*key);
            }
        }
        failed.iter().for_each(|key| self.remove(key));
        abandoned.iter().for_each(|key| self.unpin(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_reported_until_its_retry_succeeds() {
        let mut cache = Cache::new(10);
        cache.reserve(1, 1);
        cache.complete(&1, Err(RemoteError::NoBucket));
        (0..FAILURE_TICKS).for_each(|_| cache.tick(false));
        assert_eq!(cache.get(&1), None);
        cache.reserve(1, 1);
        (0..2 * PINNED_TICKS).for_each(|_| cache.tick(false));
        assert_eq!(cache.get(&1), Some(Poll::Ready(Err(RemoteError::NoBucket))));
        cache.complete(&1, Ok('a'));
        assert_eq!(cache.get(&1), Some(Poll::Ready(Ok('a'))));
    }
}
