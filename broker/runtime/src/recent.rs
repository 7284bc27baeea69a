//! A map of bounded size for keys that clients choose, such as client ids and addresses.

use std::hash::{BuildHasher, Hash, RandomState};
use std::marker::PhantomData;

use ahash::AHashMap;

/// Entries in each of the two generations.
const GENERATION_ENTRIES: usize = 10_000;

/// Keeps at least the 10,000 most recently used entries, and at most twice as many. Only a keyed hash of each
/// key is stored, so long keys cost nothing.
#[derive(Debug)]
pub struct RecentMap<K, V> {
    recent: AHashMap<u64, V>,
    older: AHashMap<u64, V>,
    hasher: RandomState,
    keys: PhantomData<K>,
}

impl<K, V> Default for RecentMap<K, V> {
    fn default() -> Self {
        Self {
            recent: AHashMap::new(),
            older: AHashMap::new(),
            hasher: RandomState::new(),
            keys: PhantomData,
        }
    }
}

impl<K: Hash, V: Default> RecentMap<K, V> {
    /// The value of a key. Does not count as a use.
    pub fn get(&self, key: &K) -> Option<&V> {
        let hash = self.hasher.hash_one(key);
        self.recent.get(&hash).or_else(|| self.older.get(&hash))
    }

    /// The value of a key, inserted as the default if it is missing.
    pub fn get_or_default(&mut self, key: &K) -> &mut V {
        let hash = self.hasher.hash_one(key);
        if !self.recent.contains_key(&hash) {
            let value = self.older.remove(&hash).unwrap_or_default();
            if self.recent.len() >= GENERATION_ENTRIES {
                self.older = std::mem::take(&mut self.recent);
            }
            self.recent.insert(hash, value);
        }
        self.recent.get_mut(&hash).expect("inserted above")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_keys_is_bounded_and_does_not_evict_keys_in_use() {
        let mut map = RecentMap::<usize, usize>::default();
        for key in 1..=10 * GENERATION_ENTRIES {
            *map.get_or_default(&key) = key;
            if key % GENERATION_ENTRIES == 1 {
                *map.get_or_default(&0) += 1;
            }
            assert!(map.recent.len() + map.older.len() <= 2 * GENERATION_ENTRIES);
        }
        assert_eq!((map.get(&0), map.get(&1)), (Some(&10), None));
    }
}
