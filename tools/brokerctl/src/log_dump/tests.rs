//! Tests of the log dump, on generated segment and index files.

use std::{fs, path::Path};

use protocol::{
    compression::Compression,
    records::{BatchBuilder, BatchOptions, EndTxnMarker, RecordHeader, assign, end_txn_marker},
};

use super::*;

const NOW_MS: i64 = 1_700_000_000_000;

fn batch(base_offset: i64, compression: Compression) -> Vec<u8> {
    let options =
        BatchOptions { base_offset, compression, partition_leader_epoch: 3, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    let headers = [RecordHeader { key: b"trace", value: Some(b"17") }];
    builder.append(NOW_MS, Some(b"user-1"), Some(b"hello"), &headers);
    builder.append(NOW_MS + 1, None, Some(&[0, 0xff]), &[]);
    builder.build().unwrap().to_vec()
}

/// Writes a partition of two segments, with offsets 0-3 and 10-11. The first has indexes.
fn write_partition(directory: &Path) {
    fs::create_dir_all(directory).unwrap();
    let first = batch(0, Compression::None);
    let second = batch(2, Compression::Zstd);
    let mut index = Vec::new();
    index.extend(2u32.to_be_bytes());
    index.extend((first.len() as u32).to_be_bytes());
    let mut time_index = (NOW_MS + 1).to_be_bytes().to_vec();
    time_index.extend(2u32.to_be_bytes());
    fs::write(directory.join("00000000000000000000.log"), [first, second].concat()).unwrap();
    fs::write(directory.join("00000000000000000000.index"), index).unwrap();
    fs::write(directory.join("00000000000000000000.timeindex"), time_index).unwrap();
    let mut third = batch(10, Compression::Lz4);
    third.extend([0; 4096]);
    fs::write(directory.join("00000000000000000010.log"), third).unwrap();
}

fn args(path: &Path) -> LogDumpArgs {
    LogDumpArgs {
        paths: vec![path.to_owned()],
        records: false,
        json: false,
        quiet: false,
        from: None,
        to: None,
    }
}

fn run_dump(args: &LogDumpArgs) -> (String, Result<(), LogDumpError>) {
    let mut out = Vec::new();
    let result = dump(args, &mut out);
    (String::from_utf8(out).unwrap(), result)
}

#[test]
fn a_dump_continues_after_holes() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("00000000000000000000.log.damaged.lost");
    let batches = [2, 10, 20].map(|offset| batch(offset, Compression::None));
    // The first header straddles two read windows.
    fs::write(&path, [vec![0; (1 << 20) - 5], batches.join(&[0; 5000][..])].concat()).unwrap();
    let (text, result) = run_dump(&args(&path));
    assert!(matches!(result, Err(LogDumpError::Damaged(1))), "{result:?}");
    assert_eq!(["baseOffset: ", "continuing at"].map(|part| text.matches(part).count()), [3, 3], "{text}");
}

#[test]
fn a_corrupt_base_offset_does_not_hide_later_batches() {
    let data = tempfile::tempdir().unwrap();
    fs::write(data.path().join("recycled"), "").unwrap();
    let [first, corrupt, third, fourth] =
        [0, 2 + (1 << 32), 4, 6].map(|offset| batch(offset, Compression::None));
    for (suffix, hole_bytes) in [("log", 0), ("log.damaged.lost", 0), ("log.damaged.lost", 5000)] {
        let path = data.path().join(format!("00000000000000000000.{suffix}"));
        let hole = vec![0; hole_bytes];
        fs::write(&path, [&first, &corrupt, &hole, &third, &fourth].map(Vec::as_slice).concat()).unwrap();
        let (text, result) = run_dump(&args(&path));
        assert!(matches!(result, Err(LogDumpError::Damaged(1))), "{result:?}");
        assert_eq!(["baseOffset: ", "out of order"].map(|part| text.matches(part).count()), [4, 1], "{text}");
    }
}

#[test]
fn quarantined_files_are_dumped_only_when_named_explicitly() {
    let data = tempfile::tempdir().unwrap();
    write_partition(data.path());
    for suffix in ["log.damaged", "log.1.damaged.lost", "salvaged", "salvaged.lost"] {
        let path = data.path().join(format!("00000000000000000020.{suffix}"));
        fs::write(&path, batch(20, Compression::None)).unwrap();
        let (text, result) = run_dump(&args(&path));
        assert!(result.is_ok() && text.contains("baseOffset: 20 "), "{suffix}: {result:?} {text}");
    }
    assert!(!run_dump(&args(data.path())).0.contains("baseOffset: 20 "));
}

#[test]
fn a_data_directory_is_dumped_segment_by_segment_in_order() {
    let data = tempfile::tempdir().unwrap();
    write_partition(&data.path().join("topics/orders-0"));
    fs::write(data.path().join("topics/orders-0/partition.metadata"), "x").unwrap();
    let (text, result) = run_dump(&args(data.path()));
    result.unwrap();
    let base_offsets: Vec<_> = text
        .lines()
        .filter_map(|line| line.strip_prefix("baseOffset: "))
        .map(|line| line.split(' ').next().unwrap())
        .collect();
    assert_eq!(base_offsets, ["0", "2", "10"]);
    assert!(text.contains("compresscodec: zstd"), "{text}");
    assert!(text.contains("offset: 2 position: "), "{text}");
    assert!(text.contains("4096 zero bytes"), "{text}");
    assert!(text.contains("2 batches, 4 records"), "{text}");
    assert!(!text.contains("CORRUPT"), "{text}");
}

#[test]
fn records_show_keys_values_headers_and_binary_values_in_hex() {
    let data = tempfile::tempdir().unwrap();
    write_partition(data.path());
    let (text, result) =
        run_dump(&LogDumpArgs { records: true, from: Some(3), to: Some(9), ..args(data.path()) });
    result.unwrap();
    let records: Vec<_> = text.lines().filter(|line| line.starts_with('|')).collect();
    assert_eq!(
        records,
        [
            format!(
                "| offset: 2 CreateTime: {NOW_MS} keySize: 6 valueSize: 5 headerKeys: [trace=17] key: user-1 payload: hello"
            ),
            format!(
                "| offset: 3 CreateTime: {} keySize: -1 valueSize: 2 headerKeys: [] payload: 0x00ff",
                NOW_MS + 1
            ),
        ]
    );
}

#[test]
fn every_json_line_is_a_complete_object() {
    let data = tempfile::tempdir().unwrap();
    write_partition(data.path());
    let (text, result) = run_dump(&LogDumpArgs { records: true, json: true, ..args(data.path()) });
    result.unwrap();
    let lines: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of_type = |name: &str| lines.iter().filter(|line| line["type"] == name).collect::<Vec<_>>();
    assert_eq!(of_type("batch").len(), 3);
    assert_eq!(of_type("batch")[2]["compression"], "lz4");
    assert_eq!(of_type("record").len(), 6);
    assert_eq!(of_type("record")[0]["key"], "user-1");
    assert_eq!(of_type("record")[1]["value"]["hex"], "00ff");
    assert_eq!(of_type("offset_index")[0]["offset"], 2);
    assert_eq!(of_type("time_index")[0]["timestamp"], NOW_MS + 1);
}

#[test]
fn a_flipped_bit_is_reported_with_its_batch_and_the_rest_is_still_read() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("00000000000000000000.log");
    let mut bytes =
        [batch(0, Compression::None), batch(2, Compression::None), batch(4, Compression::None)].concat();
    let size = bytes.len() / 3;
    bytes[size + 70] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let (text, result) = run_dump(&LogDumpArgs { quiet: true, ..args(&path) });
    assert!(matches!(result, Err(LogDumpError::Damaged(1))));
    assert!(text.contains(&format!("at position {size}: The record batch is corrupt")), "{text}");
    assert!(text.contains("3 batches, 6 records"), "{text}");
    assert_eq!(text.lines().count(), 2, "{text}");
}

#[test]
fn garbage_or_a_truncated_tail_ends_the_segment() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("00000000000000000000.log");
    let good = batch(0, Compression::Gzip);
    for tail in [batch(2, Compression::None)[..90].to_vec(), vec![7; 5000], vec![1; 3]] {
        fs::write(&path, [good.clone(), tail.clone()].concat()).unwrap();
        let (text, result) = run_dump(&args(&path));
        assert!(matches!(result, Err(LogDumpError::Damaged(1))));
        assert!(text.contains(&format!("at position {}: ", good.len())), "{text}");
        assert!(text.contains(&format!("the remaining {} bytes", tail.len())), "{text}");
        assert!(text.contains("1 batches, 2 records"), "{text}");
    }
}

#[test]
fn out_of_order_offsets_are_reported_as_damage() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("00000000000000000002.log");
    fs::write(&path, [batch(2, Compression::None), batch(3, Compression::None)].concat()).unwrap();
    let (text, result) = run_dump(&args(&path));
    assert!(result.is_err());
    assert!(text.contains("base offset 3 is out of order, expected at least 4"), "{text}");
}

#[test]
fn dangling_index_entries_are_reported_as_damage() {
    let data = tempfile::tempdir().unwrap();
    write_partition(data.path());
    let path = data.path().join("00000000000000000000.index");
    let mut bytes = fs::read(&path).unwrap();
    bytes.extend([0; 64]);
    fs::write(&path, &bytes).unwrap();
    run_dump(&args(&path)).1.expect("preallocated space is not damage");
    bytes[7] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let (text, result) = run_dump(&args(&path));
    assert!(matches!(result, Err(LogDumpError::Damaged(1))));
    assert!(text.contains("no batch with offset 2 starts at position"), "{text}");
}

#[test]
fn transaction_markers_show_their_result_and_coordinator_epoch() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("00000000000000000000.log");
    let marker = EndTxnMarker { committed: false, coordinator_epoch: 5 };
    let mut bytes = end_txn_marker(9, 1, marker, NOW_MS).to_vec();
    assign(&mut bytes, 0, 0, None);
    fs::write(&path, bytes).unwrap();
    let (text, _) = run_dump(&LogDumpArgs { records: true, ..args(&path) });
    assert!(text.contains("endTxnMarker: ABORT coordinatorEpoch: 5"), "{text}");
}

/// Writes a transaction index of `entries`, and a segment in which producer 9 aborts at offset 2 and producer
/// 8 commits at offset 3.
fn write_aborted_partition(directory: &Path, entries: &[(i16, [i64; 4])]) {
    let marker = |producer_id, committed, offset| {
        let marker = EndTxnMarker { committed, coordinator_epoch: 5 };
        let mut bytes = end_txn_marker(producer_id, 1, marker, NOW_MS).to_vec();
        assign(&mut bytes, offset, 0, None);
        bytes
    };
    let segment = [batch(0, Compression::None), marker(9, false, 2), marker(8, true, 3)].concat();
    fs::write(directory.join("00000000000000000000.log"), segment).unwrap();
    let mut index = Vec::new();
    for (version, values) in entries {
        index.extend(version.to_be_bytes());
        values.iter().for_each(|value| index.extend(value.to_be_bytes()));
    }
    fs::write(directory.join("00000000000000000000.txnindex"), index).unwrap();
}

#[test]
fn aborted_transactions_are_printed_in_the_format_of_kafka_dump_log() {
    let data = tempfile::tempdir().unwrap();
    write_aborted_partition(data.path(), &[(0, [9, 0, 2, 3])]);
    let (text, result) = run_dump(&args(data.path()));
    result.unwrap();
    let line = "version: 0 producerId: 9 firstOffset: 0 lastOffset: 2 lastStableOffset: 3\n";
    assert!(text.contains(line) && text.contains(".txnindex: 1 entries, valid"), "{text}");
    let (text, _) = run_dump(&LogDumpArgs { json: true, ..args(data.path()) });
    assert!(text.contains(r#"{"type":"aborted_transaction","version":0,"producer_id":9,"#), "{text}");
}

#[test]
fn transaction_index_damage_is_reported_with_its_position() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("00000000000000000000.txnindex");
    let good = (0, [9, 0, 2, 3]);
    for (bad, reason) in [
        ((1, [9, 0, 2, 3]), "unsupported version 1, expected 0"),
        ((0, [9, 3, 3, 3]), "invalid transaction: producer id 9, offsets 3 to 3"),
        ((0, [0, 0, 0, 0]), "invalid transaction: producer id 0, offsets 0 to 0"),
        ((0, [9, 0, 2, 3]), "last offset 2 does not increase"),
        ((0, [9, 0, 3, 5]), "last stable offset 5 is beyond the end of the transaction"),
        ((0, [8, 0, 3, 4]), "the segment has no abort marker for producer id 8 at offset 3"),
        ((0, [9, 0, 4, 4]), "the segment has no abort marker for producer id 9 at offset 4"),
    ] {
        write_aborted_partition(data.path(), &[good, bad]);
        let (text, result) = run_dump(&LogDumpArgs { quiet: true, ..args(&path) });
        assert!(matches!(result, Err(LogDumpError::Damaged(1))), "{reason}");
        let line = format!("CORRUPT {} at position 34: {reason}\n", path.display());
        assert!(text.contains(&line), "{line} is missing in {text}");
    }
    write_aborted_partition(data.path(), &[good, good]);
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..50]).unwrap();
    let (text, _) = run_dump(&args(&path));
    assert!(text.contains("at position 34: truncated entry of 16 bytes"), "{text}");
}

#[test]
fn a_directory_without_segments_is_an_error() {
    let data = tempfile::tempdir().unwrap();
    assert!(matches!(run_dump(&args(data.path())).1, Err(LogDumpError::NoFiles(_))));
}

#[test]
fn leftover_data_in_a_recycled_active_segment_is_not_damage() {
    for leftover in [batch(0, Compression::None), vec![7; 500]] {
        let data = tempfile::tempdir().unwrap();
        let content = [batch(10, Compression::None), leftover].concat();
        fs::write(data.path().join("00000000000000000010.log"), content).unwrap();
        assert!(run_dump(&args(data.path())).1.is_err());
        fs::write(data.path().join("recycled"), "").unwrap();
        let (text, result) = run_dump(&args(data.path()));
        assert!(
            result.is_ok()
                && text.contains("leftover data in a recycled segment")
                && text.contains("1 batches"),
            "{text}"
        );
        fs::write(data.path().join("00000000000000000012.log"), "").unwrap();
        assert!(run_dump(&args(data.path())).1.is_err(), "a closed segment has no leftover data");
    }
}

#[test]
fn zeros_are_damage_only_in_place_of_the_records_of_a_closed_segment() {
    for batches in 0..=2 {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("00000000000000000000.log");
        let content = [0, 2].map(|offset| batch(offset, Compression::None))[..batches].concat();
        fs::write(&path, [content, vec![0; 5000]].concat()).unwrap();
        run_dump(&args(&path)).1.expect("an active segment may be preallocated");
        fs::write(data.path().join("00000000000000000004.log"), "").unwrap();
        let (text, result) = run_dump(&args(&path));
        assert_eq!(result.is_ok(), batches == 2, "{text}");
    }
}

#[test]
fn a_huge_batch_is_loaded_only_if_its_checksum_confirms_its_length() {
    let data = tempfile::tempdir().unwrap();
    fs::write(data.path().join("recycled"), "").unwrap();
    let path = data.path().join("00000000000000000000.log");
    let mut huge = BatchBuilder::new(BatchOptions { base_offset: 2, ..BatchOptions::default() });
    huge.append(NOW_MS, None, Some(&vec![7; 32 << 20]), &[]);
    let mut bytes = [batch(0, Compression::None), huge.build().unwrap().to_vec()].concat();
    // Adds 32 MiB to the first batch's length.
    bytes[8] ^= 2;
    fs::write(&path, bytes).unwrap();
    let (text, result) = run_dump(&args(&path));
    assert!(matches!(result, Err(LogDumpError::Damaged(1))), "{result:?}");
    assert!(text.contains("baseOffset: 2 ") && !text.contains("baseOffset: 0 "), "{text}");
}
