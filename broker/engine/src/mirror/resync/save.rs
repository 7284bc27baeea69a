//! Copies the records that a truncation removes to `NAME.diverged`, with their keys, values, timestamps and
//! headers. So it does with the earlier records of transactions that are committed in the suffix, because the
//! new history may abort them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use coord::config::{MIRROR_ROLE, ROLE_DIVERGED};
use coord::metadata::decide::DecideContext;
use coord::metadata::decide::mirrors::{create_diverged_topic, diverged_topic_name};
use coord::metadata::mirror::LeaderEvent;
use protocol::client::isolation::AbortedTransactions;
use protocol::compression::CompressionError;
use protocol::messages::fetch::AbortedTransaction;
use protocol::records::{
    BatchBuilder, BatchError, BatchOptions, BatchView, RecordHeader, RecordIter, decompress, iter_batches,
};
use storage::{Offset, PartitionId, TopicIdPartition};

use super::plan::Plan;
use super::reader::READ_BYTES;
use super::{Attempt, LOGGER, MirrorHost, ResyncError, TRIES};
use crate::data::append::DECOMPRESSED_BATCH_BYTES_MAX;
use crate::share::peers;

/// The headers that are added to each record.
const HEADERS: [&str; 4] =
    ["__mirror.partition", "__mirror.offset", "__mirror.leader.epoch", "__mirror.transaction"];

/// How far a leader has saved a suffix, so that a retry does not save it again.
#[derive(Clone, Copy)]
pub(in crate::mirror) struct Checkpoint {
    /// The start of the suffix.
    end: Offset,
    target: TopicIdPartition,
    next_offset: Offset,
}

pub(super) type SharedCheckpoint = Rc<Cell<Option<Checkpoint>>>;

/// One read of the log, and what decides which of its records are saved.
struct Piece {
    batches: Bytes,
    partition: PartitionId,
    /// Earlier records are deleted, or saved already.
    first_offset: Offset,
    /// The start of the suffix.
    end: Offset,
    /// See [`Plan::open`].
    open_at_end: BTreeMap<i64, Offset>,
    /// The first offsets of the transactions that have no marker at all.
    open: BTreeMap<i64, Offset>,
    aborted: Vec<AbortedTransaction<'static>>,
    /// The uncompressed size at which a batch is full.
    max_bytes: usize,
}

impl<H: MirrorHost> Attempt<H> {
    /// Returns once the records are committed.
    pub(super) async fn save(&self, plan: &Plan) -> Result<(), ResyncError> {
        let (log, log_start) = (&self.log, self.log.exact_log_start_offset()?);
        let end = if plan.truncation.restarts { log_start } else { plan.truncation.end };
        let (mut target, first_offset) = match self.checkpoint.get() {
            Some(saved) if saved.end == end && self.host.image().partition(saved.target).is_some() => {
                (Some(saved.target), saved.next_offset.max(log_start))
            }
            _ => (None, log_start),
        };
        let (mut from, log_end) = (
            plan.open.values().copied().fold(end, Offset::min).max(first_offset),
            log.offsets().log_end_offset,
        );
        let producers = log.producers().into_iter();
        let open: BTreeMap<_, _> = producers
            .filter_map(|producer| Some((producer.producer_id.0, producer.transaction_start?)))
            .collect();
        let mut charge = self.host.fetch_budget().charge();
        charge.set(3 * READ_BYTES);
        while from < log_end {
            let unreadable = || ResyncError::Blocked(format!("the log returns no records at offset {from}"));
            let mut read = self.read_slices(from..log_end).await?.ok_or_else(unreadable)?;
            let aborted = log.aborted_transactions(from, &mut read).await?.into_iter().map(|aborted| {
                AbortedTransaction {
                    producer_id: aborted.producer_id.0,
                    first_offset: aborted.first_offset.0,
                    ..Default::default()
                }
            });
            let piece = Piece {
                batches: read.slices.concat().into(),
                partition: log.id().partition,
                first_offset,
                end,
                open_at_end: plan.open.clone(),
                open: open.clone(),
                aborted: aborted.collect(),
                max_bytes: READ_BYTES
                    .min(log.config().segment_bytes as usize / 4)
                    .min(log.config().max_message_bytes as usize),
            };
            let converted = self.convert(Arc::new(piece)).await;
            if matches!(converted, Err(ResyncError::Batch(_))) {
                // Records the damage, so that it is repaired.
                log.verify_segment(from, async |_| storage::wake::yield_now().await).await?;
            }
            for (batch, next_offset) in converted? {
                let id = match target {
                    Some(id) => id,
                    None => *target.insert(self.create_target().await?),
                };
                self.append(id, batch).await?;
                self.checkpoint.set(Some(Checkpoint { end, target: id, next_offset }));
            }
            from = read.next_offset;
        }
        if let Some(id) = target {
            self.host.image().topic_by_id(id.topic_id).ok_or(ResyncError::Outdated)?;
            let (topic, partition) = (&**log.topic(), log.id().partition.0);
            broker_log::warn!(topic, partition, from = end.0, to = log_end.0, "saved divergent records");
        }
        Ok(())
    }

    /// Converts a piece with increasing limits on a decompressed batch, and charges the budget for each.
    async fn convert(&self, piece: Arc<Piece>) -> Result<Vec<(Bytes, Offset)>, ResyncError> {
        // Kafka accepts batches that this broker would not.
        let limit_max = DECOMPRESSED_BATCH_BYTES_MAX.max(self.host.fetch_budget().total_bytes() as usize / 2);
        let (mut limit, mut charge, mut guard) = (4 * READ_BYTES, self.host.fetch_budget().charge(), None);
        loop {
            charge.set(2 * limit);
            let piece = Arc::clone(&piece);
            match self.host.offload(move || piece.convert(limit)).await {
                Err(BatchError::Compression(CompressionError::TooLarge { .. })) if limit < limit_max => {}
                Err(BatchError::Compression(CompressionError::TooLarge { .. })) => {
                    return Err(ResyncError::Blocked(format!(
                        "a batch decompresses to more than {} MiB, so it cannot be saved; raise the setting memory",
                        limit_max >> 20
                    )));
                }
                converted => return Ok(converted?),
            }
            if guard.is_none() {
                guard = Some(self.host.mirrors().resync.expanding.lock().await);
            }
            limit = limit_max.min(limit * 4);
        }
    }

    /// Returns the partition of `NAME.diverged`, once the controller has created it.
    async fn create_target(&self) -> Result<TopicIdPartition, ResyncError> {
        for _ in 0..TRIES {
            {
                let image = self.host.image();
                let topic = image.topic_by_id(self.log.id().topic_id).ok_or(ResyncError::Outdated)?;
                let name = diverged_topic_name(topic);
                let role =
                    image.topic(&name).and_then(|target| Some((target.id, target.configs.get(MIRROR_ROLE)?)));
                if let Some((id, _)) = role.filter(|(_, role)| *role == ROLE_DIVERGED) {
                    return Ok(TopicIdPartition::new(id, PartitionId(0)));
                }
                // The controller returns no error, but decides by the same rules.
                create_diverged_topic(
                    &image,
                    topic,
                    &mut DecideContext { random: &mut || self.host.random_bits() },
                )
                .map_err(|error| ResyncError::Blocked(format!("cannot create the topic {name}: {error}")))?;
            }
            self.report(LeaderEvent::HasSuffix);
            self.backoff().await?;
        }
        Err(ResyncError::Blocked("the controller does not respond".to_owned()))
    }

    async fn append(&self, target: TopicIdPartition, batch: Bytes) -> Result<(), ResyncError> {
        let mut tries = 1..TRIES;
        while let Err(code) = peers::append(&self.host, target, batch.clone()).await {
            let name =
                self.host.image().topic_by_id(target.topic_id).ok_or(ResyncError::Outdated)?.name.clone();
            if tries.next().is_none() || !code.is_retriable() {
                return Err(ResyncError::Blocked(format!("the topic {name} responds with {}", code.name())));
            }
            self.backoff().await?;
        }
        Ok(())
    }
}

impl Piece {
    /// The outcome of the batch's transaction; `None` if the batch is not saved.
    fn outcome(&self, aborted: &mut AbortedTransactions, batch: &BatchView<'_>) -> Option<&'static str> {
        let is_in = |transactions: &BTreeMap<i64, Offset>| {
            transactions.get(&batch.producer_id()).is_some_and(|first| first.0 < batch.next_offset())
        };
        let outcome = match aborted.is_aborted(batch) {
            _ if batch.is_control() => return None,
            true => "aborted",
            false if !batch.is_transactional() => "none",
            false if is_in(&self.open) => "open",
            false => "committed",
        };
        (batch.next_offset() > self.end.0 || outcome == "committed" && is_in(&self.open_at_end))
            .then_some(outcome)
    }

    /// Builds the batches for `NAME.diverged`, each with the offset after its last original record. They keep
    /// their codec, so that a large record still fits.
    fn convert(&self, decompressed_bytes_max: usize) -> Result<Vec<(Bytes, Offset)>, BatchError> {
        let (mut aborted, partition) =
            (AbortedTransactions::new(Some(&self.aborted)), self.partition.to_string());
        let (mut converted, mut current) = (Vec::new(), None::<(_, BatchBuilder)>);
        let mut next_offset = self.first_offset;
        for batch in iter_batches(&self.batches) {
            let batch = batch?;
            batch.check_crc()?;
            let Some(outcome) = self.outcome(&mut aborted, &batch).filter(|_| batch.record_count() > 0)
            else {
                continue;
            };
            let (compression, epoch) = (batch.compression()?, batch.leader_epoch().to_string());
            let payload = decompress(&batch, decompressed_bytes_max)?;
            for record in RecordIter::new(&batch, &payload) {
                let record = record?;
                if record.offset < self.first_offset.0 {
                    continue;
                }
                let is_full = |(codec, builder): &mut (_, BatchBuilder)| {
                    *codec != compression || builder.uncompressed_size() + record.size > self.max_bytes
                };
                if let Some((_, full)) = current.take_if(is_full) {
                    converted.push((full.build()?, next_offset));
                }
                next_offset = Offset(record.offset + 1);
                let new =
                    || (compression, BatchBuilder::new(BatchOptions { compression, ..Default::default() }));
                let offset = record.offset.to_string();
                let added = HEADERS.into_iter().zip([&*partition, &*offset, &*epoch, outcome]);
                let added = added
                    .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) });
                let headers: Vec<_> = record.headers.clone().chain(added).collect();
                current.get_or_insert_with(new).1.append(
                    record.timestamp,
                    record.key,
                    record.value,
                    &headers,
                );
            }
        }
        converted.extend(current.map(|(_, last)| last.build()).transpose()?.map(|last| (last, next_offset)));
        Ok(converted)
    }
}
