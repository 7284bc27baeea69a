//! Translates the producer ids of copied transactions into ids that this cluster never allocates.
//!
//! The translation is an XOR with a key of both clusters. It is its own inverse, so a failback returns the
//! original ids, and a chain of mirrors gives the same ids as a direct mirror.

use storage::ProducerId;
use twox_hash::XxHash3_64;

/// Bits 40 to 62. Allocated ids stay below them, and the sign is unchanged.
const KEY_MASK: i64 = i64::MAX >> 40 << 40;

/// The key between two clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdMap(pub i64);

impl ProducerIdMap {
    pub fn new(source_cluster_id: &str, local_cluster_id: &str) -> ProducerIdMap {
        let hash = |cluster_id: &str| XxHash3_64::oneshot(cluster_id.as_bytes()) as i64;
        let key = (hash(source_cluster_id) ^ hash(local_cluster_id)) & KEY_MASK;
        // Zero would leave the ids unchanged.
        ProducerIdMap(if key == 0 { KEY_MASK } else { key })
    }

    pub fn translate(self, id: ProducerId) -> ProducerId {
        if id.0 < 0 { id } else { ProducerId(id.0 ^ self.0 & KEY_MASK) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translation_is_its_own_inverse_and_composes() {
        let map = ProducerIdMap::new;
        for id in [0, 7, 1 << 33].map(ProducerId) {
            let copied = map("a", "b").translate(id);
            assert!(copied.0 >= 1 << 40);
            assert_eq!(map("b", "a").translate(copied), id);
            assert_eq!(map("b", "c").translate(copied), map("a", "c").translate(id));
        }
        assert_eq!(map("a", "b").translate(ProducerId::NONE), ProducerId::NONE);
        assert_ne!(map("a", "a").translate(ProducerId(7)), ProducerId(7));
    }
}
