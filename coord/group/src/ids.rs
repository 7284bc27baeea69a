//! Generates random UUIDs, and the ids of classic members, which consist of a prefix and a UUID.

use std::rc::Rc;

/// The maximum length of a member id's prefix. Protocol strings are limited to 32,767 bytes, and the group
/// leader receives all ids.
const MAX_PREFIX_BYTES: usize = 1_024;

/// Generates UUIDs from a seed (SplitMix64), so that runs are reproducible.
#[derive(Debug)]
pub(super) struct IdGenerator {
    state: u64,
}

impl IdGenerator {
    pub(super) fn new(seed: u64) -> Self {
        IdGenerator { state: seed }
    }

    fn next(&mut self) -> u64 {
        protocol::splitmix::next(&mut self.state)
    }

    /// A random UUID (version 4).
    pub(super) fn uuid(&mut self) -> uuid::Uuid {
        let bits = u128::from(self.next()) << 64 | u128::from(self.next());
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
    }

    /// Generates a member id. `prefix` is the group instance id or the client id.
    pub(super) fn member_id(&mut self, prefix: &str) -> Rc<str> {
        let end = prefix.floor_char_boundary(MAX_PREFIX_BYTES);
        format!("{}-{}", &prefix[..end], self.uuid().hyphenated()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_ids_start_with_the_prefix_and_are_unique() {
        let mut ids = IdGenerator::new(1);
        let (first, second) = (ids.member_id("client"), ids.member_id("client"));
        assert!(first.starts_with("client-") && first.len() == "client-".len() + 36);
        assert_ne!(first, second);
    }

    #[test]
    fn a_long_prefix_is_truncated_at_a_character_boundary() {
        let id = IdGenerator::new(1).member_id(&"é".repeat(20_000));
        assert_eq!(id.len(), MAX_PREFIX_BYTES + 37);
    }
}
