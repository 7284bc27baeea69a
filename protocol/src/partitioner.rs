//! Partitioning by key, compatible with Kafka's default partitioner. All clients must agree on it, or the
//! records of one key are spread over several partitions.

/// The partition of a record with this key in a topic of `partitions` partitions
/// (`BuiltInPartitioner.partitionForKey`).
///
/// # Panics
/// If `partitions` is 0.
pub fn partition_for_key(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % partitions
}

/// Chooses a partition for a record without a key, round-robin by `counter` among the partitions that have a
/// leader, or among all if none has one.
///
/// # Panics
/// If `partitions` is 0.
pub fn partition_without_key(counter: usize, partitions: u32, has_leader: impl Fn(u32) -> bool) -> u32 {
    let available: Vec<u32> = (0..partitions).filter(|partition| has_leader(*partition)).collect();
    match available.len() {
        0 => (counter % partitions as usize) as u32,
        count => available[counter % count],
    }
}

/// Kafka's murmur2 (`Utils.murmur2`): the 32-bit variant with its fixed seed.
pub fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    const SEED: u32 = 0x9747_b28c;
    let mut hash = SEED ^ data.len() as u32;
    let mut words = data.chunks_exact(4);
    for word in &mut words {
        let mut k = u32::from_le_bytes([word[0], word[1], word[2], word[3]]).wrapping_mul(M);
        k = (k ^ (k >> 24)).wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ k;
    }
    let rest = words.remainder();
    if !rest.is_empty() {
        for (position, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * position);
        }
        hash = hash.wrapping_mul(M);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}

/// The partition of a coordinator's topic for a group id, transactional id or other coordinator key. It must
/// match Kafka's `Utils.abs(groupId.hashCode()) % partitions`, because external tools compute it too.
pub fn partition_of_group(group_id: &str, partitions: i32) -> i32 {
    let hash = java_hash(group_id);
    // `i32::MIN.abs()` overflows.
    let hash = if hash == i32::MIN { 0 } else { hash.abs() };
    hash % partitions
}

/// Java's `String.hashCode`, over UTF-16 code units.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_without_a_key_avoid_offline_partitions() {
        let chosen = |has_leader: fn(u32) -> bool| {
            [0, 1, 2].map(|counter| partition_without_key(counter, 3, has_leader))
        };
        assert_eq!(chosen(|partition| partition != 1), [0, 2, 0]);
        assert_eq!(chosen(|_| false), [0, 1, 2]);
    }

    #[test]
    fn murmur2_matches_kafka_test_vectors() {
        for (text, hash) in [
            ("21", -973_932_308i32),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(text.as_bytes()) as i32, hash, "{text}");
        }
    }

    #[test]
    fn keys_reach_every_partition() {
        let mut seen = [false; 16];
        (0..1000).for_each(|key: i32| seen[partition_for_key(&key.to_be_bytes(), 16) as usize] = true);
        assert!(seen.iter().all(|seen| *seen));
    }

    #[test]
    fn group_partitions_match_java() {
        // From a JVM: "…".hashCode().
        for (text, hash) in
            [("", 0), ("a", 97), ("my-group", -1_906_497_762), ("grüße", 98_768_023), ("😀", 1_772_899)]
        {
            assert_eq!(java_hash(text), hash, "{text}");
        }
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(partition_of_group("polygenelubricants", 50), 0);
        assert_eq!(partition_of_group("my-group", 50), 12);
    }
}
