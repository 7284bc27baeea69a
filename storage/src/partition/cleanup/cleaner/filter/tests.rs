//! Tests of the batch filter.

use protocol::{
    compression::Compression,
    records::{BatchOptions, EndTxnMarker, assign, end_txn_marker, iter_batches},
};

use super::*;
use crate::aborted::AbortedTxnEntry;
use crate::planted::Planted;
use crate::types::ProducerId;

const NOW: i64 = 1_000_000;
const DAY: i64 = 86_400_000;

type Row<'a> = (&'a str, Option<&'a str>);

fn batch(options: BatchOptions, rows: &[Row<'_>]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    for (i, (key, value)) in rows.iter().enumerate() {
        let key = (!key.is_empty()).then_some(key.as_bytes());
        builder.append(100 + i as i64, key, value.map(str::as_bytes), &[]);
    }
    builder.build().unwrap().to_vec()
}

fn options_at(base_offset: i64) -> BatchOptions {
    BatchOptions { base_offset, partition_leader_epoch: 3, ..BatchOptions::default() }
}

fn rules(batches: &[Vec<u8>], map_end: i64) -> FilterRules {
    rules_with(batches, map_end, &[])
}

fn rules_with(batches: &[Vec<u8>], map_end: i64, aborted: &[AbortedTxnEntry]) -> FilterRules {
    let mut map = OffsetMap::new(100, 1 << 20, &[7; 16]);
    let aborted_ranges = Arc::new(AbortedRanges::new(aborted, Planted::default()));
    for batch in batches {
        assert_eq!(map_keys(&mut map, &aborted_ranges, batch, Offset(0)), Ok(None));
    }
    FilterRules {
        is_fully_replicated: true,
        map,
        map_end: Offset(map_end),
        now_ms: NOW,
        delete_retention_ms: DAY,
        last_records: AHashMap::new(),
        aborted_ranges,
    }
}

fn last_record_at(offset: i64) -> LastRecord {
    LastRecord { last_data_offset: Some(offset), last_offset: offset }
}

fn run(rules: &FilterRules, batches: &[Vec<u8>]) -> FilterResult {
    let (mut state, bytes) = (FilterState::default(), Bytes::from(batches.concat()));
    // The first batch must not count as the start of a leader epoch.
    state.begins_epoch(&BatchView::parse(&bytes).unwrap());
    filter(rules, &mut state, &bytes).unwrap()
}

/// (offset, key, value) of every record.
fn records(bytes: &[u8]) -> Vec<(i64, String, Option<String>)> {
    let text = |b: &[u8]| String::from_utf8(b.to_vec()).unwrap();
    let mut parsed = Vec::new();
    for batch in iter_batches(bytes) {
        let batch = batch.unwrap();
        batch.check_crc().unwrap();
        let payload = decompress(&batch, 1 << 20).unwrap();
        for record in RecordIter::new(&batch, &payload) {
            let record = record.unwrap();
            parsed.push((record.offset, record.key.map(text).unwrap_or_default(), record.value.map(text)));
        }
    }
    parsed
}

#[test]
fn the_latest_record_of_each_key_keeps_its_offset_with_or_without_compression() {
    for compression in [Compression::None, Compression::Gzip, Compression::Lz4, Compression::Zstd] {
        let options = |base| BatchOptions { compression, ..options_at(base) };
        let input = [
            batch(options(10), &[("a", Some("1")), ("b", Some("2")), ("a", Some("3"))]),
            batch(options(13), &[("a", Some("4"))]),
            batch(options(14), &[("c", Some("5")), ("b", Some("6"))]),
        ];
        let filtered = run(&rules(&input, 16), &input);
        let expected =
            [(13, "a", "4"), (14, "c", "5"), (15, "b", "6")].map(|(o, k, v)| (o, k.into(), Some(v.into())));
        assert_eq!(records(&filtered.bytes), expected);
        assert_eq!(filtered.batches.len(), 2, "an emptied batch is removed");
        assert_eq!((filtered.stats.records_read, filtered.stats.records_kept), (6, 3));
        assert!(!filtered.is_unchanged);
        let again = run(&rules(&input, 16), std::slice::from_ref(&filtered.bytes));
        assert!(again.is_unchanged && again.bytes == filtered.bytes, "cleaning is idempotent");
    }
}

#[test]
fn a_filtered_batch_keeps_offsets_sequences_epoch_codec_and_timestamps() {
    let options = BatchOptions {
        compression: Compression::Gzip,
        producer_id: 5,
        producer_epoch: 2,
        base_sequence: 40,
        ..options_at(10)
    };
    let input = [batch(options, &[("a", Some("1")), ("b", Some("2")), ("a", Some("3")), ("b", Some("4"))])];
    let mut r = rules(&input, 15);
    r.map.put(b"b", Offset(14));
    let filtered = run(&r, &input);
    let kept = BatchView::parse(&filtered.bytes).unwrap();
    assert_eq!((kept.base_offset(), kept.last_offset(), kept.record_count()), (10, 13, 1));
    assert_eq!((kept.base_sequence(), kept.last_sequence(), kept.leader_epoch()), (40, 43, 3));
    assert_eq!((kept.producer_id(), kept.producer_epoch()), (5, 2));
    assert_eq!(kept.compression(), Ok(Compression::Gzip));
    assert_eq!(kept.max_timestamp(), 102, "the max timestamp covers only the retained records");
    let payload = decompress(&kept, 1000).unwrap();
    let record = RecordIter::new(&kept, &payload).next().unwrap().unwrap();
    assert_eq!((record.offset, record.timestamp), (12, 102));
}

#[test]
fn a_tombstone_is_removed_only_after_its_delete_horizon() {
    let input =
        [batch(options_at(0), &[("a", Some("1")), ("b", Some("2"))]), batch(options_at(2), &[("a", None)])];
    let mut r = rules(&input, 4);
    let first = run(&r, &input);
    assert_eq!(records(&first.bytes), [(1, "b".into(), Some("2".into())), (2, "a".into(), None)]);
    let horizon = |bytes: &[u8]| iter_batches(bytes).last().unwrap().unwrap().delete_horizon_ms();
    assert_eq!(horizon(&first.bytes), Some(NOW + DAY));
    let timestamp = |bytes: &[u8]| {
        let batch = iter_batches(bytes).last().unwrap().unwrap();
        RecordIter::new(&batch, batch.payload()).next().unwrap().unwrap().timestamp
    };
    assert_eq!(timestamp(&first.bytes), 100, "the record's own timestamp stays");
    r.now_ms = NOW + DAY - 1;
    let second = run(&r, std::slice::from_ref(&first.bytes));
    assert!(second.is_unchanged, "the horizon is set once");
    r.now_ms = NOW + DAY;
    r.is_fully_replicated = false;
    assert!(run(&r, std::slice::from_ref(&first.bytes)).is_unchanged, "a replica may lack the tombstone");
    r.is_fully_replicated = true;
    let third = run(&r, &[first.bytes]);
    assert_eq!(records(&third.bytes), [(1, "b".into(), Some("2".into()))]);
    assert_eq!(third.stats.tombstones_removed, 1);
}

#[test]
fn the_last_batch_of_a_producer_and_of_the_pass_are_retained_as_empty_batches() {
    let idempotent = |base_offset, base_sequence| BatchOptions {
        producer_id: 9,
        producer_epoch: 0,
        base_sequence,
        ..options_at(base_offset)
    };
    let input = [
        batch(idempotent(0, 0), &[("a", Some("1"))]),
        batch(idempotent(1, 1), &[("a", Some("2")), ("a", Some("3"))]),
        batch(options_at(3), &[("a", Some("4"))]),
        batch(options_at(4), &[("a", Some("5"))]),
    ];
    let mut r = rules(&input, 5);
    r.map.put(b"a", Offset(9));
    r.last_records.insert(9, last_record_at(2));
    let filtered = run(&r, &input);
    let remaining: Vec<_> = iter_batches(&filtered.bytes).map(|b| b.unwrap()).collect();
    let headers: Vec<_> = remaining
        .iter()
        .map(|b| (b.base_offset(), b.last_offset(), b.record_count(), b.last_sequence()))
        .collect();
    assert_eq!(headers, [(1, 2, 0, 2), (4, 4, 0, -1)]);
    remaining.iter().for_each(|b| b.check_crc().unwrap());
    assert!(filtered.batches.iter().all(|b| b.max_timestamp == -1), "an empty batch has no timestamp");
    let again = run(&r, std::slice::from_ref(&filtered.bytes));
    assert!(again.is_unchanged, "an empty batch that is needed stays");
    r.last_records.insert(9, last_record_at(20));
    r.map_end = Offset(6);
    assert!(run(&r, &[filtered.bytes]).bytes.is_empty(), "an unneeded empty batch is removed");
}

#[test]
fn keyless_records_are_removed_and_unmapped_records_are_retained() {
    let input = [batch(options_at(0), &[("", Some("x")), ("a", Some("1")), ("a", Some("2")), ("", None)])];
    let mut r = rules(&input, 4);
    r.map_end = Offset(2);
    let filtered = run(&r, &input);
    let kept: Vec<_> = records(&filtered.bytes).iter().map(|(offset, ..)| *offset).collect();
    assert_eq!(kept, [2, 3], "offset 1 is superseded, 2 and 3 are beyond the map");
    assert_eq!(filtered.stats.keyless_removed, 1);
    assert_eq!(BatchView::parse(&filtered.bytes).unwrap().delete_horizon_ms(), None);
}

#[test]
fn mapping_returns_the_offset_at_which_the_map_filled_up() {
    let input =
        batch(options_at(5), &[("a", Some("1")), ("b", Some("1")), ("a", Some("2")), ("c", Some("1"))]);
    let mut map = OffsetMap::new(2, 1 << 20, &[0; 16]);
    while map.capacity() > 2 {
        map = OffsetMap::new(2, map.heap_bytes() - 24, &[0; 16]);
    }
    assert_eq!(map_keys(&mut map, &AbortedRanges::default(), &input, Offset(5)), Ok(Some(Offset(8))));
    assert_eq!((map.get(b"a"), map.get(b"b")), (Some(Offset(7)), Some(Offset(6))));
    let mut partial_map = OffsetMap::new(9, 1 << 20, &[0; 16]);
    assert_eq!(map_keys(&mut partial_map, &AbortedRanges::default(), &input, Offset(7)), Ok(None));
    assert_eq!((partial_map.get(b"b"), partial_map.get(b"a")), (None, Some(Offset(7))));
}

fn in_transaction(producer_id: i64, base_offset: i64, rows: &[Row<'_>]) -> Vec<u8> {
    let options =
        BatchOptions { is_transactional: true, producer_id, producer_epoch: 0, ..options_at(base_offset) };
    batch(options, rows)
}

fn marker(producer_id: i64, offset: i64, committed: bool) -> Vec<u8> {
    let marker = EndTxnMarker { committed, coordinator_epoch: 0 };
    let mut bytes = end_txn_marker(producer_id, 1, marker, 1).to_vec();
    assign(&mut bytes, offset, 3, None);
    bytes
}

fn aborted(producer_id: i64, first_offset: i64, marker: i64) -> AbortedTxnEntry {
    AbortedTxnEntry {
        producer_id: ProducerId(producer_id),
        first_offset: Offset(first_offset),
        marker_offset: Offset(marker),
        last_stable_offset: Offset(marker + 1),
    }
}

/// Base offset and number of records of each batch.
fn batches(bytes: &[u8]) -> Vec<(i64, i32)> {
    iter_batches(bytes).map(|b| b.unwrap()).map(|b| (b.base_offset(), b.record_count())).collect()
}

#[test]
fn aborted_records_are_removed_immediately_and_only_committed_ones_supersede_others() {
    let input = [
        batch(options_at(0), &[("a", Some("1")), ("b", Some("1"))]),
        in_transaction(1, 2, &[("a", Some("aborted")), ("c", Some("aborted"))]),
        in_transaction(2, 4, &[("b", Some("committed"))]),
        marker(1, 5, false),
        marker(2, 6, true),
        in_transaction(1, 7, &[("d", Some("committed"))]),
        marker(1, 8, true),
    ];
    let filtered = run(&rules_with(&input, 9, &[aborted(1, 2, 5)]), &input);
    assert_eq!(batches(&filtered.bytes), [(0, 1), (4, 1), (5, 1), (6, 1), (7, 1), (8, 1)]);
    let remaining = records(&filtered.bytes[..filtered.bytes.len() - input[6].len()]);
    let data_records = remaining.iter().filter(|(_, key, _)| "abcd".contains(key.as_str()));
    let remaining: Vec<_> = data_records.map(|(offset, key, _)| (*offset, key.as_str())).collect();
    assert_eq!(remaining, [(0, "a"), (4, "b"), (7, "d")]);
}

#[test]
fn a_marker_is_retained_until_its_horizon_or_while_it_is_the_producers_last() {
    let input = [
        in_transaction(1, 0, &[("a", Some("1"))]),
        marker(1, 1, false),
        marker(2, 2, true),
        batch(options_at(3), &[("a", None)]),
    ];
    let mut r = rules_with(&input, 9, &[aborted(1, 0, 1)]);
    r.last_records.insert(2, LastRecord { last_data_offset: None, last_offset: 2 });
    let mut state = FilterState::default();
    let first = filter(&r, &mut state, &Bytes::from(input.concat())).unwrap();
    assert_eq!(state.take_aborted_with_batches(), [Offset(1)]);
    let horizons = |bytes: &[u8]| -> Vec<_> {
        iter_batches(bytes).map(|b| b.unwrap()).map(|b| (b.base_offset(), b.delete_horizon_ms())).collect()
    };
    let horizon = Some(NOW + DAY);
    assert_eq!(horizons(&first.bytes), [(1, None), (2, horizon), (3, horizon)]);
    // The next pass finds no batch of the transaction and sets the horizon. A pass after the horizon removes
    // the marker.
    r.aborted_ranges = Arc::default();
    let second = filter(&r, &mut state, &Bytes::from(first.bytes)).unwrap();
    assert_eq!(state.take_aborted_with_batches(), []);
    assert_eq!(horizons(&second.bytes), [(1, horizon), (2, horizon), (3, horizon)]);
    let marker = EndTxnMarker::read(&BatchView::parse(&second.bytes).unwrap());
    assert_eq!(marker, Some(EndTxnMarker { committed: false, coordinator_epoch: 0 }));
    r.now_ms = NOW + DAY;
    assert_eq!(batches(&run(&r, &[second.bytes]).bytes), [(2, 1)]);
}

#[test]
fn a_corrupt_batch_fails_filtering_and_mapping() {
    let input = [batch(options_at(0), &[("a", Some("1"))]), batch(options_at(1), &[("a", Some("2"))])];
    let mut damaged = input.concat();
    let last = damaged.len() - 1;
    damaged[last] ^= 1;
    let r = rules(&input, 2);
    let bad = filter(&r, &mut FilterState::default(), &Bytes::from(damaged.clone())).unwrap_err();
    let position = input[0].len();
    assert!(
        matches!(bad, BadBatch { position: found, error: BatchError::CrcMismatch { .. } } if found == position)
    );
    assert!(map_keys(&mut rules(&[], 0).map, &r.aborted_ranges, &damaged, Offset(0)).is_err());
}

#[test]
fn the_start_of_a_leader_epoch_survives_as_an_empty_batch() {
    let later = |base| BatchOptions { partition_leader_epoch: 4, ..options_at(base) };
    let transactional = BatchOptions {
        producer_id: 5,
        producer_epoch: 0,
        base_sequence: 0,
        is_transactional: true,
        ..later(11)
    };
    let input = [
        batch(options_at(10), &[("a", Some("1"))]),
        batch(transactional, &[("b", Some("2")), ("b", Some("3"))]),
        batch(later(13), &[("b", Some("4"))]),
        batch(later(14), &[("b", Some("5"))]),
    ];
    let filtered = run(&rules(&input, 15), &input);
    let remaining = iter_batches(&filtered.bytes).flatten();
    let remaining: Vec<_> = remaining
        .map(|b| (b.base_offset()..b.next_offset(), b.leader_epoch(), b.record_count(), b.is_transactional()))
        .collect();
    assert_eq!(remaining, [(10..11, 3, 1, false), (11..13, 4, 0, false), (14..15, 4, 1, false)]);
    assert!(run(&rules(&input, 15), &[filtered.bytes]).is_unchanged);
}
