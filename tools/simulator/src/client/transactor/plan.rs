//! The planned writes of one transaction, and their progress.

use std::collections::BTreeMap;

use bytes::Bytes;
use coord::transaction::Producer;
use coord::transaction::api::Partitions;
use protocol::records::{BatchBuilder, BatchOptions};
use storage::TopicIdPartition;

use crate::client::ClientEnv;
use crate::message::PartitionMetadata;
use crate::transactions::Work;

/// The maximum number of batches per transaction.
const WRITES_MAX: u64 = 4;

/// A batch that belongs to a transaction.
#[derive(Debug)]
pub(crate) struct Write {
    pub partition: TopicIdPartition,
    pub base_sequence: i32,
    pub bytes: Bytes,
    /// When the batch was first sent.
    pub invoked_us: Option<u64>,
    pub is_written: bool,
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub work: Work,
    pub writes: Vec<Write>,
    /// The partitions of the writes.
    pub partitions: Partitions,
    /// Whether the group's offset was rewound to the start of this transaction's input.
    pub is_rewound: bool,
}

/// The next sequence number of each partition that was written to.
pub(crate) type Sequences = BTreeMap<TopicIdPartition, i32>;

impl Plan {
    /// Plans random writes to some of `outputs`.
    pub(crate) fn generate(
        work: Work,
        producer: Producer,
        outputs: &[PartitionMetadata],
        sequences: &mut Sequences,
        env: &mut ClientEnv<'_>,
    ) -> Self {
        let mut plan = Plan { work, writes: Vec::new(), partitions: Partitions::new(), is_rewound: false };
        for _ in 0..env.random.between(1, WRITES_MAX) {
            let Some(output) = env.random.pick(outputs) else { break };
            plan.partitions.entry(output.topic.clone()).or_default().insert(output.id.partition.0);
            let records = env.random.between(1, 3) as i32;
            let next = sequences.entry(output.id).or_default();
            let base_sequence = *next;
            *next += records;
            let mut builder = BatchBuilder::new(BatchOptions {
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                base_sequence,
                is_transactional: true,
                ..BatchOptions::default()
            });
            for _ in 0..records {
                builder.append(
                    env.now_us as i64 / 1_000,
                    env.random_key().as_deref(),
                    Some(work.encode().as_bytes()),
                    &[],
                );
            }
            plan.writes.push(Write {
                partition: output.id,
                base_sequence,
                bytes: builder.build().expect("an uncompressed batch always builds"),
                invoked_us: None,
                is_written: false,
            });
        }
        plan
    }

    /// Whether a batch may be sent. Without an epoch per transaction, a leader may accept any sequence number
    /// from an unknown producer, so the partition's earlier batches must be acknowledged first.
    pub(crate) fn may_send(&self, index: usize, has_epoch_per_transaction: bool) -> bool {
        let before = self.writes[..index].iter();
        has_epoch_per_transaction
            || before
                .filter(|write| write.partition == self.writes[index].partition)
                .all(|write| write.is_written)
    }

    /// Whether all batches were acknowledged.
    pub(crate) fn is_fully_written(&self) -> bool {
        self.writes.iter().all(|write| write.is_written)
    }
}
