//! Converts between record batches and message sets, only for clients before Kafka 0.11.
//!
//! Small uncompressed data is converted inline. Everything else, especially recompression, runs on the
//! idle-priority threads of `broker_runtime::background`, so that it does not block the shard.

use broker_runtime::Background;
use broker_runtime::budget::{self, Budget};
use bytes::Bytes;
use protocol::message_set::{Converted, DownConversion, UpConversion, down_convert, is_wrapper, up_convert};
use protocol::records::{BatchError, iter_batches};
use protocol::wire::Few;

/// The maximum decompressed size of one batch or wrapper message. Matches the limit of
/// [`crate::data::append`].
pub const PLAIN_BYTES_MAX: usize = 128 << 20;
/// Converting up to this many uncompressed bytes is cheaper than a handoff to another thread.
const AT_ONCE_BYTES: usize = 64 << 10;

pub struct Produced {
    pub message_set: Bytes,
    /// The topic's `max.message.bytes`.
    pub max_message_bytes: usize,
}

/// Up-converts each message set to one record batch, in order.
pub async fn to_batches(background: &Background, produced: Vec<Produced>) -> Vec<Result<Bytes, BatchError>> {
    let bytes: usize = produced.iter().map(|one| one.message_set.len()).sum();
    let is_light = bytes <= AT_ONCE_BYTES && !produced.iter().any(|one| is_wrapper(&one.message_set));
    let convert = move || {
        let batch = |one: Produced| {
            let max_message_bytes = one.max_message_bytes;
            up_convert(&one.message_set, UpConversion { max_message_bytes, max_plain_bytes: PLAIN_BYTES_MAX })
        };
        produced.into_iter().map(batch).collect()
    };
    if is_light { convert() } else { background.run(convert).await }
}

/// Batches that were read for a consumer.
pub struct Fetched {
    /// Whole batches.
    pub slices: Few<Bytes>,
    pub wanted: DownConversion,
}

/// Down-converts the batches of one fetch, in order. The results total at most `max_bytes`, except for the
/// first message.
pub async fn to_message_sets(
    background: &Background,
    fetched: Vec<Fetched>,
    max_bytes: usize,
) -> Vec<Result<Converted, BatchError>> {
    let slices = || fetched.iter().flat_map(|one| &one.slices);
    let bytes: usize = slices().map(Bytes::len).sum();
    let is_compressed =
        |slice: &Bytes| iter_batches(slice).flatten().any(|batch| batch.attributes().codec_id() != 0);
    let is_light = bytes <= AT_ONCE_BYTES && !slices().any(is_compressed);
    let convert = move || {
        let mut left = max_bytes.max(1);
        let message_set = |one: Fetched| {
            if left == 0 {
                return Ok(Converted { next_offset: one.wanted.first_offset, ..Converted::default() });
            }
            let wanted = DownConversion { max_bytes: one.wanted.max_bytes.min(left), ..one.wanted };
            let converted = down_convert(&one.slices, wanted)?;
            left = left.saturating_sub(converted.message_set.len());
            Ok(converted)
        };
        fetched.into_iter().map(message_set).collect()
    };
    if is_light { convert() } else { background.run(convert).await }
}

/// Charges a conversion's output to `budget` until its last slice is dropped.
pub fn charged(budget: &Budget, made: Vec<u8>) -> Bytes {
    let mut charge = budget.charge();
    charge.grow_to(made.len());
    budget::charged(made, charge)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use protocol::compression::Compression;
    use protocol::message_set::Magic;
    use protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn fetched(values: usize, compression: Compression) -> Fetched {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        (0..values).for_each(|_| builder.append(0, None, Some(&[7; 100]), &[]));
        let (magic, max_plain_bytes) = (Magic::V1, PLAIN_BYTES_MAX);
        Fetched {
            slices: Few::one(builder.build().expect("small")),
            wanted: DownConversion { magic, first_offset: 0, max_bytes: 1 << 20, max_plain_bytes },
        }
    }

    #[test]
    fn small_plain_records_are_converted_at_once_and_all_else_in_the_background() {
        let background = Background::start(1).expect("threads");
        let at_once = |one| to_message_sets(&background, vec![one], 1 << 20).now_or_never().is_some();
        assert!(at_once(fetched(10, Compression::None)));
        assert!(!at_once(fetched(1_000, Compression::None)));
        assert!(!at_once(fetched(10, Compression::Gzip)));
    }

    #[test]
    fn the_message_sets_of_one_answer_share_its_limit() {
        let background = Background::start(1).expect("threads");
        let three = (0..3).map(|_| fetched(10, Compression::None)).collect();
        // Each message has 34 bytes of overhead.
        let sets = to_message_sets(&background, three, 134 * 15).now_or_never().expect("converted inline");
        let told = |set: Result<Converted, _>| set.map(|set| (set.message_set.len() / 134, set.next_offset));
        assert_eq!(sets.into_iter().map(told).collect::<Vec<_>>(), [Ok((10, 10)), Ok((5, 5)), Ok((0, 0))]);
    }
}
