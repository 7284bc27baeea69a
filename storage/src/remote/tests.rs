//! Tests of the formats, retention and cache of tiered storage. Reads are tested in the simulator.

use proptest::prelude::*;

use super::cache::Cache;
use super::chunk::Footer;
use super::codec::{Document, FormatError, Wire};
use super::*;
use crate::partition::Seed;
use crate::{LeaderEpoch, LogConfig, Offset};

/// Five chunks of 10 records and 100 bytes, one second apart. The first three are in a page.
fn paged_manifest() -> (Manifest, Vec<Extent>) {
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
fn retention_removes_whole_chunks_and_removes_a_page_with_its_last_chunk() {
    for (retention_ms, retention_bytes, deleted_below, garbage, start, bytes) in [
        (-1, -1, 0, vec![], 0, 500),
        (-1, -1, 15, vec![0], 15, 400),
        (3000, -1, 0, vec![0, 1], 20, 300),
        (-1, 250, 0, vec![0, 1, 2, 99], 30, 200),
        (-1, -1, 70, vec![0, 1, 2, 99, 3, 4], 70, 0),
    ] {
        let (mut manifest, chunks) = paged_manifest();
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
fn corruption_is_distinguished_from_a_newer_version() {
    let bytes = paged_manifest().0.to_bytes();
    assert_eq!(
        (Manifest::from_bytes(&bytes), Page::from_bytes(&bytes)),
        (Ok(paged_manifest().0), Err(FormatError::Content))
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
fn an_unread_value_is_evicted_only_if_it_is_abandoned_or_readers_wait_for_memory() {
    let mut cache = Cache::new(20);
    assert_eq!([1, 2, 3].map(|key| cache.reserve(key, 10)), [true, true, false]);
    [1, 2].iter().for_each(|key| cache.complete(key, Ok(())));
    cache.unpin(&2);
    assert_eq!([3, 4].map(|key| cache.reserve(key, 10)), [true, false]);
    (0..10).for_each(|_| cache.tick(false));
    assert!(cache.reserve(4, 10));
    assert_eq!(([1, 2, 3, 4].map(|key| cache.contains(&key)), cache.used), ([false, false, true, true], 20));
    cache.complete(&3, Ok(()));
    cache.tick(true);
    assert_eq!([5, 6].map(|key| cache.reserve(key, 10)), [true, false]);
}

#[test]
fn points_expire_only_before_a_complete_point_of_the_same_owner() {
    let point = |owner, sequence, oldest_kept, is_complete| RestorePointId {
        owner,
        sequence,
        number: sequence,
        oldest_kept,
        time_ms: 10 * sequence as i64,
        is_complete,
    };
    let mut ids =
        vec![point(1, 1, 0, true), point(1, 2, 0, true), point(1, 3, 2, false), point(1, 4, 2, false)];
    assert!(ids.iter().all(|id| RestorePointId::parse(&id.file()) == Some(*id)
        && RestorePointId::parse(&(id.file() + "#1")).is_none()));
    let points = RestorePoints::new(ids.clone());
    assert_eq!(
        (&points.expired[..], points.horizon(1), points.oldest_needed(1, 99)),
        (&ids[..1], Some(ids[1]), 2)
    );
    assert_eq!(
        [points.at(19, true), points.at(99, false), points.at(39, true)],
        [None, Some(ids[1]), Some(ids[2])]
    );
    ids.push(point(2, 1, 0, true));
    let points = RestorePoints::new(ids.clone());
    assert_eq!((points.kept.len(), points.horizon(2), points.next_number(2)), (4, None, 2));
    ids.extend([point(2, 2, 1, true), point(1, 5, 2, true)]);
    let points = RestorePoints::new(ids.clone());
    assert_eq!(
        (&points.expired[..], points.horizon(2), points.has_predecessor(2)),
        (&ids[..1], Some(ids[4]), true)
    );
    assert_eq!([points.conflicting_owner(2, 10), points.conflicting_owner(1, 0)], [Some(1), None]);
    let later = RestorePoints::new([point(1, 1, 0, true), point(2, 3, 0, true)]);
    assert_eq!([later.conflicting_owner(2, i64::MAX), later.conflicting_owner(2, 9)], [None, Some(1)]);
}

fn found_chunk(writer: u64, start: i64, end: i64) -> FoundChunk {
    let object = ObjectId { generation: 7, writer, nonce: start as u64 };
    let extent = Extent { object, start: Offset(start), end: Offset(end), ..paged_manifest().1[0] };
    FoundChunk::new(extent, LeaderEpoch(0))
}

#[test]
fn covering_a_range_prefers_the_latest_writer_and_marks_gaps_as_lost() {
    let chunks =
        [found_chunk(1, 0, 15), found_chunk(2, 0, 10), found_chunk(2, 10, 20), found_chunk(2, 30, 45)];
    let entries = cover_range(&chunks, Offset(5)..Offset(40), 7, 0);
    let actual = entries.iter().map(|FoundChunk { extent, .. }| {
        (extent.start.0, extent.end.0, extent.object.writer, extent.is_lost())
    });
    assert_eq!(
        Vec::from_iter(actual),
        [(5, 10, 2, false), (10, 20, 2, false), (20, 30, 0, true), (30, 45, 2, false)]
    );
}

#[test]
fn a_footer_is_found_after_records_that_imitate_one() {
    let object = paged_manifest().0.object(1);
    let forged = Footer { object, blocks: Vec::new(), aborted: Vec::new() }.to_bytes();
    let mut batch = protocol::records::BatchBuilder::new(Default::default());
    batch.append(5, None, Some(&forged), &[]);
    let (batch, mut chunk) = (batch.build().unwrap(), ChunkBuilder::new(object, Offset::ZERO, 100, 0));
    chunk.add(&batch).unwrap();
    let (extent, footer) = chunk.finish(Vec::new());
    let find = |bytes: &[u8]| {
        super::rebuild::find_footer(bytes, object, bytes.len() as u64).map(|found| found.map(|found| found.1))
    };
    assert_eq!(find(&[&batch[..], &footer].concat()), Ok(Some(extent)));
    assert!(find(&batch).is_err());
}

#[test]
fn transactions_without_a_commit_marker_count_as_aborted() {
    use protocol::records::{BatchBuilder, BatchOptions, EndTxnMarker, assign, end_txn_marker, iter_batches};
    let data = |producer_id| {
        let options = BatchOptions {
            producer_id,
            producer_epoch: 0,
            base_sequence: 0,
            is_transactional: true,
            ..Default::default()
        };
        let mut batch = BatchBuilder::new(options);
        batch.append(0, None, None, &[]);
        batch.build().unwrap()
    };
    let marker = |producer_id, committed| {
        end_txn_marker(producer_id, 0, EndTxnMarker { committed, coordinator_epoch: 0 }, 0)
    };
    let (mut chunk, mut transactions) = (
        ChunkBuilder::new(paged_manifest().0.object(1), Offset::ZERO, 100, 0),
        TransactionTracker::default(),
    );
    for (offset, batch) in
        [data(1), data(2), data(3), marker(2, false), marker(1, true), data(1)].into_iter().enumerate()
    {
        let mut batch = Vec::from(batch);
        assign(&mut batch, offset as i64, 0, None);
        iter_batches(&batch).flatten().for_each(|batch| transactions.observe(&batch));
        chunk.add(&batch).unwrap();
    }
    let aborted = Footer::from_bytes(&transactions.finish(chunk).1).unwrap().aborted;
    let actual = aborted.iter().map(|entry| {
        (entry.producer_id.0, entry.first_offset.0, entry.marker_offset.0, entry.last_stable_offset.0)
    });
    assert_eq!(Vec::from_iter(actual), [(2, 1, 3, 0), (1, 5, 6, 2), (3, 2, 6, 7)]);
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
        prop_assert!(reencodes::<RestorePoint>(&bytes) && reencodes::<PackIndex>(&bytes) && reencodes::<ClusterInfo>(&bytes));
        let object = ObjectId { generation: 0, writer: 0, nonce: 0 };
        let tail = [b"CHNK\0\x01", &bytes[..]].concat();
        prop_assert!(!matches!(super::rebuild::find_footer(&tail, object, tail.len() as u64), Ok(Some(_))));
    }

    #[test]
    fn a_marker_is_parsed_only_from_its_own_name(topic: u128, partition in 0..i32::MAX, ids: [u64; 3], time_ms in 0..i64::MAX, suffix in "[-#a-z ]{1,3}") {
        let id = crate::TopicIdPartition::new(uuid::Uuid::from_u128(topic), crate::PartitionId(partition));
        let marker = Marker { id, object: ObjectId { generation: ids[0], writer: ids[1], nonce: ids[2] }, time_ms };
        prop_assert_eq!((Marker::parse(&marker.file()), Marker::parse(&(marker.file() + &suffix))), (Some(marker), None));
        prop_assert_eq!(ObjectId::parse_name(&marker.object.name(id)), Some(marker.object));
    }

    #[test]
    fn covering_a_range_includes_each_offset_once(chunks in prop::collection::vec((0..3u64, 0..50i64, 1..20i64), 0..8), start in 0..30i64, length in 1..40i64) {
        let chunks: Vec<_> = chunks.into_iter().map(|(writer, start, length)| found_chunk(writer, start, start + length)).collect();
        let mut next = Offset(start);
        for FoundChunk { extent, .. } in cover_range(&chunks, next..Offset(start + length), 7, 0) {
            let is_held = chunks.iter().any(|chunk| chunk.extent.start < extent.end && extent.start < chunk.extent.end);
            prop_assert_eq!((extent.start, extent.is_lost()), (std::mem::replace(&mut next, extent.end), !is_held));
        }
        prop_assert!(next.0 >= start + length);
    }
}

#[test]
fn a_truncated_manifest_supersedes_its_predecessors_and_keeps_their_objects() {
    let old = Manifest::new(Manifest::new_generation(2, u64::MAX), LeaderEpoch(1), Offset(0));
    let twice = old.after_truncation().after_truncation();
    assert!(twice.is_truncation_of(&old) && twice.generations().contains(&old.generation));
    assert!(Manifest::matches_epoch(twice.generation, 2));
    assert!(!twice.is_truncation_of(&twice) && !old.descendant(7).is_truncation_of(&old));
}
