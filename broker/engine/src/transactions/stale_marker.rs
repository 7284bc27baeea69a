//! Handles a coordinator's marker that the log rejects because it has seen a later producer epoch.
//!
//! Usually the marker is a late duplicate. But a log can also be ahead of the coordinator, if a client has
//! used an epoch that it was not assigned or the coordinator has lost records. The result depends on the
//! producer's open transaction in the log:
//!
//! | open transaction | result |
//! |---|---|
//! | began with an epoch that the marker ends | the marker is written with the log's epoch |
//! | none, and the marker commits | the same: it only confirms that earlier records are replicated |
//! | began later, or none and the marker aborts | PRODUCER_FENCED |
//!
//! After PRODUCER_FENCED, a coordinator that still waits for the marker retires the producer id.
//!
//! A late duplicate therefore never ends a later transaction.

use coord::transaction::Producer;
use coord::transaction::state::{LAST_EPOCH, TRANSACTION_VERSION_2};
use protocol::{ErrorCode, records};
use storage::{OpenTransaction, ProducerId, TopicIdPartition};

use super::host::TransactionHost;

/// The read size when searching for a transaction's first batch.
const READ_BYTES: usize = 64 << 10;

/// A snapshot of a producer's state in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProducerView {
    pub epoch: i16,
    pub open: Option<OpenTransaction>,
}

impl ProducerView {
    pub(crate) fn load<H: TransactionHost>(
        host: &H,
        partition: TopicIdPartition,
        producer_id: i64,
    ) -> Option<Self> {
        let (log, id) = (host.store().partition(&partition)?, ProducerId(producer_id));
        Some(ProducerView { epoch: log.producer_epoch(id)?, open: log.open_transaction(id) })
    }
}

/// Resolves a rejected marker of `producer`. On success, the marker may be written with the returned view's
/// epoch, provided that the view is still current.
///
/// # Errors
/// PRODUCER_FENCED as in the module's table. After any other error the coordinator sends the marker again.
pub(super) async fn resolve<H: TransactionHost>(
    host: &H,
    partition: TopicIdPartition,
    producer: Producer,
    is_commit: bool,
    transaction_version: i16,
) -> Result<ProducerView, ErrorCode> {
    let view = ProducerView::load(host, partition, producer.id).ok_or(ErrorCode::INVALID_PRODUCER_EPOCH)?;
    let may_be_written = match view.open {
        None if view.epoch <= producer.epoch => return Err(ErrorCode::INVALID_PRODUCER_EPOCH),
        None => is_commit,
        Some(open) => {
            let first_epoch = first_epoch(host, partition, producer.id, open).await?;
            let ends_own_epoch = transaction_version < TRANSACTION_VERSION_2 || producer.epoch > LAST_EPOCH;
            first_epoch < producer.epoch || first_epoch == producer.epoch && ends_own_epoch
        }
    };
    if may_be_written { Ok(view) } else { Err(ErrorCode::PRODUCER_FENCED) }
}

/// Returns the epoch of the open transaction's first remaining batch, or the transaction's latest epoch if no
/// batch remains.
async fn first_epoch<H: TransactionHost>(
    host: &H,
    partition: TopicIdPartition,
    producer_id: i64,
    open: OpenTransaction,
) -> Result<i16, ErrorCode> {
    let log = host.store().partition(&partition).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    let (mut next, end) = (open.start, log.offsets().log_end_offset);
    // A batch is not readable until its write to the journal has started.
    host.store().all_durable().await.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
    while next < end {
        let read = log.read(next, end, READ_BYTES, true).await.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
        for slice in &read.slices {
            for batch in records::iter_batches(slice) {
                let batch = batch.map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
                if batch.producer_id() == producer_id {
                    return Ok(batch.producer_epoch());
                }
            }
        }
        if read.next_offset <= next {
            break;
        }
        next = read.next_offset;
    }
    Ok(open.producer_epoch)
}
