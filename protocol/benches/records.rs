//! Benchmarks of record batches: validation (with the CRC alone as a baseline), building, iteration and
//! compression.
//!
//! `cargo bench -p protocol --bench records`

use std::hint::black_box;

use bytes::Bytes;
use divan::{Bencher, counter::BytesCount};
use protocol::{
    compression::Compression,
    records::{
        BatchBuilder, BatchOptions, BatchView, Depth, RecordIter, ValidationLimits, decompress, validate,
    },
};

const NOW_MS: i64 = 1_700_000_000_000;

/// The batch size in bytes, the record size in bytes, and the codec.
#[derive(Clone, Copy)]
struct Shape(usize, usize, Compression);

impl std::fmt::Display for Shape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} KiB of {} B, {}", self.0 >> 10, self.1, self.2)
    }
}

fn shapes(codecs: &[Compression]) -> impl Iterator<Item = Shape> {
    codecs.iter().flat_map(|codec| [Shape(1 << 20, 1 << 10, *codec), Shape(16 << 10, 100, *codec)])
}

const UNCOMPRESSED: [Compression; 1] = [Compression::None];
const ALL_CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

/// Text-like values that compress about as well as JSON does.
fn values(record_bytes: usize) -> Vec<Vec<u8>> {
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    (0..64)
        .map(|_| {
            (0..record_bytes)
                .map(|index| {
                    state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    if index % 3 == 0 {
                        b'0' + (state >> 60) as u8
                    } else {
                        b"{\"id\": , \"name\""[index % 15]
                    }
                })
                .collect()
        })
        .collect()
}

fn batch(Shape(batch_bytes, record_bytes, compression): Shape, values: &[Vec<u8>]) -> Bytes {
    let options = BatchOptions { compression, ..BatchOptions::default() };
    let mut builder = BatchBuilder::with_capacity(options, batch_bytes);
    for (value, timestamp) in values.iter().cycle().zip(NOW_MS..) {
        if builder.uncompressed_size() + record_bytes + 16 > batch_bytes {
            break;
        }
        builder.append(timestamp, None, Some(value), &[]);
    }
    builder.build().expect("the codec works")
}

/// Measures `work` on a batch of this shape, in uncompressed bytes per second.
fn measure<T>(bencher: Bencher, shape: Shape, work: impl Fn(&Bytes, BatchView<'_>) -> T) {
    let batch = batch(shape, &values(shape.1));
    let view = BatchView::parse(&batch).expect("just built");
    bencher.counter(BytesCount::new(shape.0)).bench_local(|| work(black_box(&batch), black_box(view)));
}

fn limits(depth: Depth) -> ValidationLimits {
    ValidationLimits { max_message_bytes: usize::MAX, depth, ..ValidationLimits::default() }
}

#[divan::bench(args = shapes(&UNCOMPRESSED))]
fn crc(bencher: Bencher, shape: Shape) {
    measure(bencher, shape, |_, view| view.computed_crc());
}

#[divan::bench(args = shapes(&UNCOMPRESSED))]
fn validate_header(bencher: Bencher, shape: Shape) {
    let limits = limits(Depth::Header);
    measure(bencher, shape, |batch, _| validate(batch, &limits, NOW_MS).expect("valid"));
}

#[divan::bench(args = shapes(&ALL_CODECS))]
fn validate_records(bencher: Bencher, shape: Shape) {
    let limits = limits(ValidationLimits::default().depth);
    measure(bencher, shape, |batch, _| validate(batch, &limits, NOW_MS).expect("valid"));
}

#[divan::bench(args = shapes(&UNCOMPRESSED))]
fn iterate(bencher: Bencher, shape: Shape) {
    measure(bencher, shape, |_, view| {
        RecordIter::new(&view, view.payload())
            .map(|record| record.expect("valid").value.map_or(0, <[u8]>::len))
            .sum::<usize>()
    });
}

#[divan::bench(args = shapes(&ALL_CODECS[1..]))]
fn decompress_records(bencher: Bencher, shape: Shape) {
    measure(bencher, shape, |_, view| decompress(&view, usize::MAX).expect("valid").len());
}

#[divan::bench(args = shapes(&ALL_CODECS))]
fn build(bencher: Bencher, shape: Shape) {
    let values = values(shape.1);
    bencher.counter(BytesCount::new(shape.0)).bench(|| batch(shape, &values));
}

fn main() {
    divan::main();
}
