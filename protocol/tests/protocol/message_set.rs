//! Tests of up- and down-conversion between record batches and the message sets of clients before Kafka 0.11.

use crate::counting_allocator::peak_of;
use crate::exercise_message_set::exercise_message_set;
use bytes::Bytes;
use proptest::{collection::vec, option, prelude::*};
use protocol::ErrorCode;
use protocol::compression::{
    Compression, CompressionError, Lz4HeaderChecksum, compress, decompress_bounded,
    rewrite_lz4_header_checksum,
};
use protocol::message_set::{
    ConvertedRecords, DownConversion, Magic, Message, UpConversion, down_convert, messages, up_convert,
};
use protocol::records::{
    BatchBuilder, BatchError, BatchOptions, BatchView, EndTxnMarker, RecordFault, RecordHeader, RecordIter,
    TimestampType, decompress, end_txn_marker,
};

const NOW_MS: i64 = 1_500_000_000_000;
const MAX_BYTES: usize = 1 << 20;
const LIMITS: UpConversion = UpConversion { max_message_bytes: MAX_BYTES, max_decompressed_bytes: MAX_BYTES };
const OLD_CODECS: [Compression; 4] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4];

/// Offset, timestamp, key and value.
type Row = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>);

/// The records of `python_rows` as kafka-python 2.2 encodes them, by magic and codec.
const WRITTEN_BY_KAFKA_PYTHON: [(Magic, &str); 8] = [
    (
        Magic::V0,
        "000000000000000000000012dcd921640000000000016b000000036f6e6500000000000000010000002eb4e4d09a0000ffffffff0000002074776f2074776f2074776f2074776f2074776f2074776f2074776f2074776f2000000000000000020000001296100b91000000000004676f6e65ffffffff",
    ),
    (
        Magic::V0,
        "00000000000000000000005b5054e0ed0001ffffffff0000004d1f8b08001f0e2d6b02ff63608003a13b371553c02cc66c20c19c9f970a95610462bd2d4f2ecc6260f80f04409e4249793e5e0cd5c90432779a00f744308f251d6826c80400faf8c5a476000000",
    ),
    (
        Magic::V0,
        "00000000000000000000007150216fd70002ffffffff0000006382534e415050590000000001000000010000004f76000019011012dcd92164050f20016b000000036f6e65050e5c0000010000002eb4e4d09a0000ffffffff0000002074776f7204000d3a58020000001296100b91000000000004676f6e65ffffffff",
    ),
    (
        Magic::V0,
        "00000000000000000000006e68768b000003ffffffff0000006004224d1860401a51000000160001005112dcd921640f0091016b000000036f6e650e00ff090000010000002eb4e4d09a0000ffffffff0000002074776f04000a003700c1000000020000001296100b910e009004676f6e65ffffffff00000000",
    ),
    (
        Magic::V1,
        "00000000000000000000001ad1403f0401000000015d3ef79800000000016b000000036f6e650000000000000001000000361f02d5d501000000015d3ef79801ffffffff0000002074776f2074776f2074776f2074776f2074776f2074776f2074776f2074776f2000000000000000020000001afbd5a0ba01000000015d3ef7980200000004676f6e65ffffffff",
    ),
    (
        Magic::V1,
        "00000000000000000000006e76f4ff7a01010000000000000000ffffffff000000581f8b08001f0e2d6b02ff63608003a98b0ef62c8c400663acddf7192011c66c20c19c9f970a550192349367ba7a15ae8af13f1000390a25e5f97831d40426903dbfaf2ed805370124c2920eb4036412009a80256e8e000000",
    ),
    (
        Magic::V1,
        "00000000000000000000008b1815ac2d01020000000000000000ffffffff0000007582534e41505059000000000100000001000000618e0100001901341ad1403f0401000000015d3ef798011820016b000000036f6e65010d01191c000000361f02d5d5010905262c01ffffffff0000002074776f720400013f2c000000020000001afbd5a0ba1542300200000004676f6e65ffffffff",
    ),
    (
        Magic::V1,
        "00000000000000000000008af1702af801030000000000000000ffffffff0000007404224d1868408e00000000000000715d00000016000100e01ad1403f0401000000015d3ef798180090016b000000036f6e650d0000190085000000361f02d5d52600cf01ffffffff0000002074776f04000a014000b50000020000001afbd5a0ba42000012009004676f6e65ffffffff00000000",
    ),
];

fn python_rows(magic: Magic) -> Vec<Row> {
    let time = |n| if magic == Magic::V1 { NOW_MS + n } else { -1 };
    vec![
        (0, time(0), Some(b"k".to_vec()), Some(b"one".to_vec())),
        (1, time(1), None, Some(b"two ".repeat(8))),
        (2, time(2), Some(b"gone".to_vec()), None),
    ]
}

fn hex(text: &str) -> Vec<u8> {
    let digit = |c: u8| (c as char).to_digit(16).unwrap() as u8;
    text.as_bytes().chunks(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}

fn rows_of_batch(batch: &[u8]) -> Vec<Row> {
    let batch = BatchView::parse(batch).unwrap();
    let payload = decompress(&batch, 1 << 30).unwrap();
    let records = RecordIter::new(&batch, &payload).map(Result::unwrap);
    let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
    records.map(|record| (record.offset, record.timestamp, owned(record.key), owned(record.value))).collect()
}

/// Reads a message set as old consumers do: decompresses wrappers, and makes their inner offsets absolute.
fn rows_of_set(message_set: &[u8]) -> Vec<Row> {
    let mut rows = Vec::new();
    let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
    for message in messages(message_set) {
        let message = message.unwrap();
        if message.compression == Compression::None {
            rows.push((message.offset, message.timestamp, owned(message.key), owned(message.value)));
            continue;
        }
        let mut value = message.value.unwrap().to_vec();
        if message.compression == Compression::Lz4 && message.magic == Magic::V0 {
            let written = value.clone();
            rewrite_lz4_header_checksum(&mut value, Lz4HeaderChecksum::WithMagic);
            assert_eq!(value, written, "the checksum is that of Kafka's first clients with LZ4");
            rewrite_lz4_header_checksum(&mut value, Lz4HeaderChecksum::Standard);
        }
        let plain = decompress_bounded(message.compression, &value, 1 << 30).unwrap();
        let inner: Vec<_> = messages(&plain).map(Result::unwrap).collect();
        let last = inner.last().unwrap().offset;
        let base = if message.magic == Magic::V1 { message.offset - last } else { 0 };
        assert_eq!(base + last, message.offset, "a wrapper has the offset of its last message");
        rows.extend(inner.iter().map(|inner| {
            let appended = message.timestamp_type == TimestampType::LogAppendTime;
            let timestamp = if appended { message.timestamp } else { inner.timestamp };
            (base + inner.offset, timestamp, owned(inner.key), owned(inner.value))
        }));
    }
    rows
}

fn batch(base_offset: i64, compression: Compression, values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset, compression, ..BatchOptions::default() });
    let header = RecordHeader { key: b"trace", value: None };
    for value in values {
        builder.append(NOW_MS, None, Some(value.as_bytes()), &[header]);
    }
    builder.build().unwrap()
}

fn conversion(magic: Magic, fetch_offset: i64) -> DownConversion {
    DownConversion { magic, fetch_offset, max_bytes: MAX_BYTES, max_decompressed_bytes: MAX_BYTES }
}

fn offsets(converted: &ConvertedRecords) -> Vec<i64> {
    rows_of_set(&converted.message_set).iter().map(|row| row.0).collect()
}

#[test]
fn kafka_python_message_sets_are_up_converted_in_every_format_and_codec() {
    for (index, (magic, set)) in WRITTEN_BY_KAFKA_PYTHON.into_iter().enumerate() {
        let codec = OLD_CODECS[index % 4];
        let batch = up_convert(&hex(set), LIMITS).unwrap();
        assert_eq!(rows_of_batch(&batch), python_rows(magic), "{magic:?} {codec}");
        assert_eq!(BatchView::parse(&batch).unwrap().compression(), Ok(codec), "the codec stays");
    }
}

#[test]
fn uncompressed_messages_are_encoded_as_kafka_python_does() {
    for (magic, set) in [WRITTEN_BY_KAFKA_PYTHON[0], WRITTEN_BY_KAFKA_PYTHON[4]] {
        let batch = up_convert(&hex(set), LIMITS).unwrap();
        assert_eq!(down_convert(&[batch], conversion(magic, 0)).unwrap().message_set, hex(set));
    }
}

#[test]
fn corruption_and_truncation_of_a_message_set_are_detected() {
    for (_, set) in WRITTEN_BY_KAFKA_PYTHON {
        let good = hex(set);
        for position in 8..good.len() {
            let mut bad = good.clone();
            bad[position] ^= 1 << (position % 8);
            // The leader assigns offsets, so the CRC does not cover them.
            let is_offset = messages(&good).scan(0, |at, message| {
                let start = *at;
                *at += message.unwrap().size();
                Some((start..start + 8).contains(&position))
            });
            if !is_offset.into_iter().any(|is_offset| is_offset) {
                assert!(up_convert(&bad, LIMITS).is_err(), "byte {position}");
            }
        }
        for length in 1..good.len() {
            let message_ends = messages(&good).scan(0, |at, message| {
                *at += message.unwrap().size();
                Some(*at)
            });
            if !message_ends.into_iter().any(|end| end == length) {
                assert!(up_convert(&good[..length], LIMITS).is_err(), "cut at {length}");
            }
        }
    }
}

#[test]
fn invalid_message_sets_are_rejected_with_the_kafka_error_code() {
    let message = Message {
        offset: 0,
        magic: Magic::V1,
        compression: Compression::None,
        timestamp_type: TimestampType::CreateTime,
        timestamp: NOW_MS,
        key: None,
        value: Some(b"value"),
    };
    let set = |message: Message<'_>| {
        let mut out = Vec::new();
        message.write(&mut out);
        out
    };
    let wrapped = |inner: &[u8]| {
        let mut value = Vec::new();
        compress(Compression::Gzip, None, inner, &mut value).unwrap();
        set(Message { compression: Compression::Gzip, value: Some(&value), ..message })
    };
    let mismatched_magic = wrapped(&set(Message { magic: Magic::V0, ..message }));
    let corrupt = {
        let mut inner = set(message);
        *inner.last_mut().unwrap() ^= 1;
        wrapped(&inner)
    };
    let appended = Message { timestamp_type: TimestampType::LogAppendTime, ..message };
    let empty = set(Message { compression: Compression::Gzip, value: None, ..message });
    let cases = [
        (wrapped(&wrapped(&set(message))), ErrorCode::INVALID_RECORD),
        (mismatched_magic, ErrorCode::INVALID_RECORD),
        (empty, ErrorCode::INVALID_RECORD),
        (wrapped(&[]), ErrorCode::INVALID_RECORD),
        ([wrapped(&set(message)), set(message)].concat(), ErrorCode::INVALID_RECORD),
        ([set(message), wrapped(&set(message))].concat(), ErrorCode::INVALID_RECORD),
        (corrupt, ErrorCode::CORRUPT_MESSAGE),
        (set(appended), ErrorCode::INVALID_TIMESTAMP),
        (set(Message { value: Some(&vec![0; MAX_BYTES]), ..message }), ErrorCode::MESSAGE_TOO_LARGE),
        (wrapped(&vec![0; MAX_BYTES + 1]), ErrorCode::MESSAGE_TOO_LARGE),
        (set(Message { compression: Compression::Zstd, ..message }), ErrorCode::UNSUPPORTED_COMPRESSION_TYPE),
        (vec![], ErrorCode::INVALID_RECORD),
    ];
    for (index, (bytes, code)) in cases.into_iter().enumerate() {
        assert_eq!(up_convert(&bytes, LIMITS).unwrap_err().code(), code, "case {index}");
    }
    assert!(up_convert(&wrapped(&set(message)), LIMITS).is_ok());
}

#[test]
fn a_mid_batch_fetch_trims_uncompressed_messages_but_not_wrappers() {
    let plain = [batch(10, Compression::None, &["a", "b", "c"]), batch(13, Compression::None, &["d"])];
    let converted = down_convert(&plain, conversion(Magic::V1, 11)).unwrap();
    assert_eq!((offsets(&converted), converted.next_offset), (vec![11, 12, 13], 14));
    assert_eq!(converted.record_count, 3);
    let compressed = [batch(10, Compression::Gzip, &["a", "b", "c"]), batch(13, Compression::Lz4, &["d"])];
    for magic in [Magic::V0, Magic::V1] {
        let converted = down_convert(&compressed, conversion(magic, 11)).unwrap();
        assert_eq!((offsets(&converted), converted.next_offset), (vec![10, 11, 12, 13], 14));
        assert_eq!(converted.record_count, 4);
        let converted = down_convert(&compressed, conversion(magic, 13)).unwrap();
        assert_eq!(offsets(&converted), [13], "a batch that was read is left out");
    }
}

#[test]
fn control_records_are_omitted_but_advance_the_next_offset() {
    let marker = end_txn_marker(7, 0, EndTxnMarker { committed: true, coordinator_epoch: 0 }, NOW_MS);
    let only_marker = down_convert(std::slice::from_ref(&marker), conversion(Magic::V1, 0)).unwrap();
    assert_eq!(only_marker, ConvertedRecords { next_offset: 1, ..ConvertedRecords::default() });
    let slices = [marker, batch(1, Compression::None, &["a"])];
    assert_eq!(offsets(&down_convert(&slices, conversion(Magic::V1, 0)).unwrap()), [1]);
}

#[test]
fn zstd_is_rejected_in_the_first_batch_and_otherwise_ends_the_set() {
    let slices = [batch(0, Compression::Snappy, &["a"]), batch(1, Compression::Zstd, &["b"])];
    let converted = down_convert(&slices, conversion(Magic::V1, 0)).unwrap();
    assert_eq!((offsets(&converted), converted.next_offset), (vec![0], 1));
    let error = down_convert(&slices, conversion(Magic::V1, 1)).unwrap_err();
    assert_eq!(error.code(), ErrorCode::UNSUPPORTED_COMPRESSION_TYPE);
}

#[test]
fn a_message_set_ends_at_its_limit_but_has_at_least_one_message() {
    for codec in OLD_CODECS {
        let slices: Vec<_> = (0..10).map(|n| batch(n, codec, &["0123456789"])).collect();
        let all = down_convert(&slices, conversion(Magic::V1, 0)).unwrap();
        let size = all.message_set.len() / 10;
        for (max_bytes, count) in [(0, 1), (size, 1), (size * 3, 3), (size * 4 - 1, 3)] {
            let limited = DownConversion { max_bytes, ..conversion(Magic::V1, 0) };
            let converted = down_convert(&slices, limited).unwrap();
            let expected: Vec<i64> = (0..count).collect();
            assert_eq!((offsets(&converted), converted.next_offset), (expected, count), "{codec}");
        }
    }
}

#[test]
fn log_append_time_reaches_the_consumer() {
    for compression in OLD_CODECS {
        let options = BatchOptions { compression, log_append_time_ms: Some(77), ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(5, None, Some(b"a"), &[]);
        let converted = down_convert(&[builder.build().unwrap()], conversion(Magic::V1, 0)).unwrap();
        let message = messages(&converted.message_set).next().unwrap().unwrap();
        assert_eq!((message.timestamp_type, message.timestamp), (TimestampType::LogAppendTime, 77));
        assert_eq!(rows_of_set(&converted.message_set), [(0, 77, None, Some(b"a".to_vec()))]);
    }
}

#[test]
fn a_decompression_bomb_is_stopped_at_the_limit() {
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4] {
        let value = vec![0; 16 << 20];
        let mut compressed = Vec::new();
        compress(codec, None, &value, &mut compressed).unwrap();
        let wrapper = Message {
            offset: 0,
            magic: Magic::V1,
            compression: codec,
            timestamp_type: TimestampType::CreateTime,
            timestamp: 0,
            key: None,
            value: Some(&compressed),
        };
        let mut set = Vec::new();
        wrapper.write(&mut set);
        let limits = UpConversion { max_message_bytes: usize::MAX, max_decompressed_bytes: 1 << 20 };
        let (result, peak) = peak_of(|| up_convert(&set, limits));
        assert!(matches!(result, Err(BatchError::Compression(CompressionError::TooLarge { .. }))), "{codec}");
        assert!(peak < 4 << 20, "{codec}: {peak} bytes");
    }
}

#[test]
fn negative_lengths_are_rejected() {
    let mut set = hex(WRITTEN_BY_KAFKA_PYTHON[0].1)[..30].to_vec();
    set[18..22].copy_from_slice(&(-2i32).to_be_bytes());
    protocol::message_set::update_message_crc(&mut set);
    let fault = RecordFault::NegativeLength;
    assert_eq!(up_convert(&set, LIMITS), Err(BatchError::MalformedRecord { index: 0, fault }));
    set[8..12].copy_from_slice(&(-1i32).to_be_bytes());
    assert_eq!(up_convert(&set, LIMITS), Err(BatchError::InvalidLength(-1)));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(60) })]

    #[test]
    fn records_survive_both_conversions(
        samples in vec((0..1_000_000i64, option::of(vec(any::<u8>(), 0..40)), option::of(vec(0u8..4, 0..1000))), 1..40),
        codec in 0..4usize,
        base_offset in 0..1i64 << 40,
    ) {
        let options = BatchOptions { base_offset, compression: OLD_CODECS[codec], ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        for (timestamp, key, value) in &samples {
            builder.append(*timestamp, key.as_deref(), value.as_deref(), &[]);
        }
        let batch = builder.build().unwrap();
        let rows = rows_of_batch(&batch);
        for magic in [Magic::V0, Magic::V1] {
            let converted = down_convert(std::slice::from_ref(&batch), conversion(magic, base_offset)).unwrap();
            prop_assert_eq!(converted.next_offset, base_offset + samples.len() as i64);
            let seen = |offset: i64| {
                let time = |time| if magic == Magic::V1 { time } else { -1 };
                let rows = rows.iter().cloned();
                rows.map(|row| (row.0 - base_offset + offset, time(row.1), row.2, row.3)).collect::<Vec<_>>()
            };
            prop_assert_eq!(rows_of_set(&converted.message_set), seen(base_offset));
            let again = up_convert(&converted.message_set, LIMITS).unwrap();
            prop_assert_eq!(rows_of_batch(&again), seen(0));
        }
    }

    #[test]
    fn random_bytes_never_panic(
        start in 0..8usize,
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 0..6),
        noise in vec(any::<u8>(), 0..60),
    ) {
        let mut bytes = hex(WRITTEN_BY_KAFKA_PYTHON[start].1);
        for (index, byte) in changes {
            let index = index.index(bytes.len());
            bytes[index] = byte;
        }
        exercise_message_set(&bytes);
        exercise_message_set(&noise);
        bytes.extend(noise);
        exercise_message_set(&bytes);
    }
}
