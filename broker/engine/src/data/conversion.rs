//! Converts between record batches and message sets, only for clients before Kafka 0.11.
//!
//! Small uncompressed data is converted inline. Everything else, especially recompression, runs on the
//! low-priority threads of `broker_runtime::background`, so that it does not block the shard.

use broker_runtime::Background;
use broker_runtime::budget::{self, Budget};
use bytes::Bytes;
use protocol::message_set::{
    ConvertedRecords, DownConversion, UpConversion, down_convert, is_wrapper, up_convert,
};
use protocol::records::{BatchError, iter_batches};
use protocol::wire::Few;

/// The maximum decompressed size of one batch or wrapper message. Matches the limit of
/// [`crate::data::append`].
pub const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;
/// The maximum uncompressed size that is converted inline, which is cheaper than a handoff to another thread.
const INLINE_BYTES_MAX: usize = 64 << 10;

pub struct ProducedMessageSet {
    pub message_set: Bytes,
    /// The topic's `max.message.bytes`.
    pub max_message_bytes: usize,
}

/// Up-converts each message set to one record batch, in order.
pub async fn to_batches(
    background: &Background,
    produced: Vec<ProducedMessageSet>,
) -> Vec<Result<Bytes, BatchError>> {
    let bytes: usize = produced.iter().map(|input| input.message_set.len()).sum();
    let is_cheap = bytes <= INLINE_BYTES_MAX && !produced.iter().any(|input| is_wrapper(&input.message_set));
    let convert = move || {
        let batch = |input: ProducedMessageSet| {
            let max_message_bytes = input.max_message_bytes;
            up_convert(
                &input.message_set,
                UpConversion { max_message_bytes, max_decompressed_bytes: DECOMPRESSED_BYTES_MAX },
            )
        };
        produced.into_iter().map(batch).collect()
    };
    if is_cheap { convert() } else { background.run(convert).await }
}

/// Batches that were read for a consumer.
pub struct FetchedBatches {
    /// Whole batches.
    pub slices: Few<Bytes>,
    pub options: DownConversion,
}

/// Down-converts the batches of one fetch, in order. The results share `max_bytes`, which only the first
/// message of a message set may exceed.
pub async fn to_message_sets(
    background: &Background,
    fetched: Vec<FetchedBatches>,
    max_bytes: usize,
) -> Vec<Result<ConvertedRecords, BatchError>> {
    let slices = || fetched.iter().flat_map(|input| &input.slices);
    let bytes: usize = slices().map(Bytes::len).sum();
    let is_compressed =
        |slice: &Bytes| iter_batches(slice).flatten().any(|batch| batch.attributes().codec_id() != 0);
    let is_cheap = bytes <= INLINE_BYTES_MAX && !slices().any(is_compressed);
    let convert = move || {
        let mut remaining = max_bytes.max(1);
        let message_set = |input: FetchedBatches| {
            if remaining == 0 {
                return Ok(ConvertedRecords {
                    next_offset: input.options.fetch_offset,
                    ..ConvertedRecords::default()
                });
            }
            let options =
                DownConversion { max_bytes: input.options.max_bytes.min(remaining), ..input.options };
            let converted = down_convert(&input.slices, options)?;
            remaining = remaining.saturating_sub(converted.message_set.len());
            Ok(converted)
        };
        fetched.into_iter().map(message_set).collect()
    };
    if is_cheap { convert() } else { background.run(convert).await }
}

/// Charges a conversion's output to `budget` until its last slice is dropped.
pub fn charged(budget: &Budget, output: Vec<u8>) -> Bytes {
    let mut charge = budget.charge();
    charge.grow_to(output.len());
    budget::charged(output, charge)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use protocol::compression::Compression;
    use protocol::message_set::Magic;
    use protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn fetched(values: usize, compression: Compression) -> FetchedBatches {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        (0..values).for_each(|_| builder.append(0, None, Some(&[7; 100]), &[]));
        let (magic, max_decompressed_bytes) = (Magic::V1, DECOMPRESSED_BYTES_MAX);
        FetchedBatches {
            slices: Few::one(builder.build().expect("small")),
            options: DownConversion { magic, fetch_offset: 0, max_bytes: 1 << 20, max_decompressed_bytes },
        }
    }

    #[test]
    fn only_small_uncompressed_batches_are_converted_inline() {
        let background = Background::start(1).expect("threads");
        // Occupy the thread, or it could finish a conversion before the first poll.
        let (_release, released) = std::sync::mpsc::channel::<()>();
        drop(background.run(move || released.recv()));
        let is_inline = |input| to_message_sets(&background, vec![input], 1 << 20).now_or_never().is_some();
        assert!(is_inline(fetched(10, Compression::None)));
        assert!(!is_inline(fetched(1_000, Compression::None)));
        assert!(!is_inline(fetched(10, Compression::Gzip)));
    }

    #[test]
    fn the_message_sets_of_one_response_share_its_size_limit() {
        let background = Background::start(1).expect("threads");
        let inputs = (0..3).map(|_| fetched(10, Compression::None)).collect();
        // Each message has 34 bytes of overhead.
        let sets = to_message_sets(&background, inputs, 134 * 15).now_or_never().expect("converted inline");
        let summarize =
            |set: Result<ConvertedRecords, _>| set.map(|set| (set.message_set.len() / 134, set.next_offset));
        assert_eq!(
            sets.into_iter().map(summarize).collect::<Vec<_>>(),
            [Ok((10, 10)), Ok((5, 5)), Ok((0, 0))]
        );
    }
}
