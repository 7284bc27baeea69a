//! Formats, retention and the cache. The simulator tests reads.

use proptest::prelude::*;

use super::cache::Cache;
use super::chunk::Footer;
use super::codec::{Document, FormatError, Wire};
use super::*;
use crate::{LeaderEpoch, LogConfig, Offset};

/// Five chunks of 10 records and 100 bytes, one second apart. The first three are in a page.
fn paged() -> (Manifest, Vec<Extent>) {
    let mut manifest = Manifest::new(7, LeaderEpoch(0), Offset(0));
    for n in 0..5 {
        let chunk = Extent {
            object: manifest.object(n as u64),
            is_page: false,
            start: Offset(10 * n),
            end: Offset(10 * n + 10),
            bytes: 100,
            index_bytes: 1,
            max_timestamp: 1000 * n,
            created_ms: 0,
        };
        assert_eq!(
            (manifest.add(chunk, LeaderEpoch(0)), manifest.add(chunk, LeaderEpoch(0))),
            (Some(()), None)
        );
    }
    let chunks = manifest.extents.clone();
    let page = Page { object: manifest.object(99), chunks: chunks[..3].to_vec() };
    manifest.replace(&page.chunks, vec![page.extent(1)]).unwrap();
    (manifest, chunks)
}

#[test]
fn retention_removes_whole_chunks_and_a_page_with_its_last_one() {
    for (retention_ms, retention_bytes, deleted_below, garbage, start, bytes) in [
        (-1, -1, 0, vec![], 0, 500),
        (-1, -1, 15, vec![0], 15, 400),
        (3000, -1, 0, vec![0, 1], 20, 300),
        (-1, 250, 0, vec![0, 1, 2, 99], 30, 200),
        (-1, -1, 70, vec![0, 1, 2, 99, 3, 4], 70, 0),
    ] {
        let (mut manifest, chunks) = paged();
        manifest.raise_log_start(Offset(deleted_below));
        let removed = manifest.expire(
            &chunks,
            &LogConfig { retention_ms, retention_bytes, ..LogConfig::default() },
            50,
            5000,
        );
        assert_eq!(removed.iter().map(|object| object.nonce).collect::<Vec<_>>(), garbage);
        assert_eq!((manifest.log_start.0, manifest.end.0, manifest.bytes()), (start, start.max(50), bytes));
    }
}

#[test]
fn damage_and_newer_versions_are_told_apart() {
    let bytes = paged().0.to_bytes();
    assert_eq!(
        (Manifest::from_bytes(&bytes), Page::from_bytes(&bytes)),
        (Ok(paged().0), Err(FormatError::Content))
    );
    for at in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 4;
        assert_eq!(Manifest::from_bytes(&flipped), Err(FormatError::Checksum));
        assert!(Manifest::from_bytes(&bytes[..at]).is_err());
    }
    let mut newer = b"MANI\0\x02".to_vec();
    crc32c::crc32c(&newer).put(&mut newer);
    assert_eq!(Manifest::from_bytes(&newer), Err(FormatError::Version(2)));
}

#[test]
fn only_values_that_were_read_or_abandoned_make_room() {
    let mut cache = Cache::new(20);
    assert_eq!([1, 2, 3].map(|key| cache.reserve(key, 10)), [true, true, false]);
    [1, 2].iter().for_each(|key| cache.arrived(key, Ok(())));
    cache.unpin(&2);
    assert_eq!([3, 4].map(|key| cache.reserve(key, 10)), [true, false]);
    (0..10).for_each(|_| cache.tick(false));
    assert!(cache.reserve(4, 10));
    assert_eq!(([1, 2, 3, 4].map(|key| cache.contains(&key)), cache.used), ([false, false, true, true], 20));
    cache.arrived(&3, Ok(()));
    cache.tick(true);
    assert_eq!([5, 6].map(|key| cache.reserve(key, 10)), [true, false]);
}

#[test]
fn points_expire_only_behind_a_complete_one_of_the_latest_owner() {
    let point = |owner, sequence, oldest_kept, is_complete| PointId {
        owner,
        sequence,
        number: sequence,
        oldest_kept,
        time_ms: 10 * sequence as i64,
        is_complete,
    };
    let mut ids =
        vec![point(1, 1, 0, true), point(1, 2, 0, true), point(1, 3, 2, false), point(1, 4, 2, false)];
    assert!(
        ids.iter().all(
            |id| PointId::parse(&id.file()) == Some(*id) && PointId::parse(&(id.file() + "#1")).is_none()
        )
    );
    let points = Points::new(ids.clone());
    assert_eq!(
        (&points.expired[..], points.horizon(1), points.oldest_needed(1, 99)),
        (&ids[..1], Some(ids[1]), 2)
    );
    assert_eq!(
        [points.at(19, true), points.at(99, false), points.at(39, true)],
        [None, Some(ids[1]), Some(ids[2])]
    );
    ids.push(point(2, 1, 0, true));
    let points = Points::new(ids.clone());
    assert_eq!((points.kept.len(), points.horizon(2), points.next_number(2)), (4, None, 2));
    ids.extend([point(2, 2, 1, true), point(1, 5, 2, true)]);
    assert_eq!(Points::new(ids.clone()).kept, ids[4..6]);
}

fn reencodes<T: Wire>(bytes: &[u8]) -> bool {
    let (mut rest, mut out) = (bytes, Vec::new());
    T::take(&mut rest).is_none_or(|value| {
        value.put(&mut out);
        [&out, rest].concat() == bytes
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(38), ..ProptestConfig::default() })]
    #[test]
    fn any_bytes_are_rejected_or_encode_the_same(bytes in prop::collection::vec(prop_oneof![8 => Just(0), 2 => Just(1), 1 => any::<u8>()], 0..300)) {
        prop_assert!(reencodes::<Manifest>(&bytes) && reencodes::<Page>(&bytes) && reencodes::<Footer>(&bytes) && reencodes::<Seed>(&bytes));
        prop_assert!(reencodes::<Point>(&bytes) && reencodes::<PackIndex>(&bytes));
    }
}
