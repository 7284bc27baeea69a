//! One poll: look up the offsets of new partitions, fetch from each leader, and decode the records.

use std::collections::BTreeMap;

use protocol::client::isolation::AbortedTransactions;
use protocol::error::ErrorCode;
use protocol::messages::fetch::PartitionData;
use protocol::records::{RecordIter, decompress, iter_batches};

use super::assignment::Position;
use super::{ConsumeError, Consumer, ConsumerConfig, ConsumerEvent};
use crate::{Client, ClientError, FetchRound, LogPosition, OffsetSpec, TopicPartition, Transport, check};

pub(crate) const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

impl Consumer {
    /// Fetches once from each leader and passes the records to `handle`. Call it until
    /// [`Consumer::is_finished`].
    ///
    /// After a retriable error it backs off and refreshes the metadata, so that the next poll retries.
    /// Available partitions are read in the meantime.
    ///
    /// # Errors
    /// A retriable error, or any error of a metadata refresh, once polls have failed for the client's retry
    /// timeout. [`ClientError::NoLeader`] once partitions have been offline that long and all others are at
    /// their end, unless `follow` is set. Any other error immediately.
    pub async fn poll<E>(
        &mut self,
        client: &Client<impl Transport>,
        mut handle: impl FnMut(ConsumerEvent<'_>) -> Result<(), E>,
    ) -> Result<(), ConsumeError<E>> {
        let mut failure = self.recovery.take_refresh_error();
        for partitions in
            self.leaders.route(self.unresolved.keys().cloned(), |partition| partition).by_leader.into_values()
        {
            match self.resolve(client, &partitions).await {
                Err(error) if error.is_retriable() => failure = Some(error),
                result => result?,
            }
        }
        let positions: Vec<_> = self.fetchable().collect();
        let mut round = FetchRound::new(&mut self.leaders, positions, self.config.fetch_options());
        let is_idle = round.is_done();
        while !round.is_done() && !self.is_at_record_limit() {
            match self.fetch(client, &mut round, &mut handle).await {
                Err(ConsumeError::Client(error)) if error.is_retriable() => failure = Some(error),
                result => result?,
            }
        }
        handle(ConsumerEvent::FetchesDone).map_err(ConsumeError::Handler)?;
        if self.is_finished() {
            return Ok(());
        }
        self.recover(client, failure, is_idle, &mut handle).await
    }

    /// Looks up the start and end offsets of unresolved partitions that have the same leader.
    async fn resolve(
        &mut self,
        client: &Client<impl Transport>,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let topics = || self.leaders.topics().values();
        let latest = client.offsets(topics(), partitions, self.config.end_spec()).await?;
        let until = match self.config.until {
            Some(until) => client.resolve_position(topics(), partitions, until, &latest).await?,
            None => latest.clone(),
        };
        let mut starts = BTreeMap::new();
        let mut lookups: Vec<(LogPosition, Vec<TopicPartition>)> = Vec::new();
        for partition in partitions.iter().cloned() {
            let start = self.unresolved[&partition];
            if let LogPosition::Offset(offset) = start {
                starts.insert(partition, offset);
            } else if let Some((_, same)) = lookups.iter_mut().find(|(position, _)| *position == start) {
                same.push(partition);
            } else {
                lookups.push((start, vec![partition]));
            }
        }
        for (start, partitions) in lookups {
            starts.extend(client.resolve_position(topics(), &partitions, start, &latest).await?);
        }
        for (partition, next) in starts {
            let Some(&latest) = latest.get(&partition) else { continue };
            let end = until.get(&partition).map_or(latest, |until| latest.min(*until));
            self.unresolved.remove(&partition);
            self.total_offsets += (end - next).max(0);
            self.positions.insert(partition, Position { next, end });
        }
        Ok(())
    }

    async fn fetch<E>(
        &mut self,
        client: &Client<impl Transport>,
        round: &mut FetchRound,
        handle: &mut impl FnMut(ConsumerEvent<'_>) -> Result<(), E>,
    ) -> Result<(), ConsumeError<E>> {
        let Consumer { config, leaders, positions, records_left, .. } = self;
        let mut out_of_range = Vec::new();
        let mut result = Ok(());
        let visit = |partition: &TopicPartition, data: &PartitionData<'_>| {
            let Some(position) = positions.get_mut(partition) else { return };
            if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE && config.reset_out_of_range {
                out_of_range.push(partition.clone());
            } else if result.is_ok() {
                result = deliver(config, partition, data, position, records_left, handle);
            }
        };
        client.fetch_next(leaders, round, visit).await?;
        result?;
        self.reset_positions(client, &out_of_range, handle).await
    }

    async fn reset_positions<E>(
        &mut self,
        client: &Client<impl Transport>,
        partitions: &[TopicPartition],
        handle: &mut impl FnMut(ConsumerEvent<'_>) -> Result<(), E>,
    ) -> Result<(), ConsumeError<E>> {
        if partitions.is_empty() {
            return Ok(());
        }
        let topics = || self.leaders.topics().values();
        let latest = client.offsets(topics(), partitions, self.config.end_spec()).await?;
        let mut resets = client.resolve_position(topics(), partitions, self.config.from, &latest).await?;
        if matches!(self.config.from, LogPosition::Offset(_)) {
            // A fixed offset may itself be out of range.
            let starts = client.offsets(topics(), partitions, OffsetSpec::Earliest).await?;
            let clamp = |(partition, to): (TopicPartition, i64)| {
                let to = to.min(*latest.get(&partition)?).max(*starts.get(&partition)?);
                Some((partition, to))
            };
            resets = resets.into_iter().filter_map(clamp).collect();
        }
        for (partition, to) in resets {
            if let Some(position) = self.positions.get_mut(&partition) {
                let from = std::mem::replace(&mut position.next, to);
                handle(ConsumerEvent::OffsetReset { partition: &partition, from, to })
                    .map_err(ConsumeError::Handler)?;
            }
        }
        Ok(())
    }
}

/// Passes the records of one partition's response to `handle`, and advances `position` past those that it
/// accepted.
fn deliver<E>(
    config: &ConsumerConfig,
    partition: &TopicPartition,
    data: &PartitionData<'_>,
    position: &mut Position,
    records_left: &mut Option<u64>,
    handle: &mut impl FnMut(ConsumerEvent<'_>) -> Result<(), E>,
) -> Result<(), ConsumeError<E>> {
    check(|| format!("fetching {partition} at offset {}", position.next), data.error_code, None)?;
    let invalid = |source| ConsumeError::InvalidBatch { partition: partition.clone(), source };
    let bytes = data.records.as_ref().map(|records| records.contiguous()).unwrap_or_default();
    let mut aborted = AbortedTransactions::new(data.aborted_transactions.as_deref());
    for batch in iter_batches(&bytes).allow_truncated_tail() {
        let batch = batch.map_err(invalid)?;
        batch.check_crc().map_err(invalid)?;
        if !aborted.is_aborted(&batch) && !batch.is_control() {
            let payload = decompress(&batch, MAX_DECOMPRESSED_BYTES).map_err(invalid)?;
            for record in RecordIter::new(&batch, &payload) {
                let record = record.map_err(invalid)?;
                if record.offset < position.next {
                    continue;
                }
                if !config.follow && record.offset >= position.end {
                    // Compaction may have removed the records just before the end.
                    position.next = position.end;
                    return Ok(());
                }
                if *records_left == Some(0) {
                    return Ok(());
                }
                handle(ConsumerEvent::Record(partition, &record)).map_err(ConsumeError::Handler)?;
                *records_left = records_left.map(|left| left - 1);
                position.next = record.offset + 1;
            }
        }
        position.next = position.next.max(batch.next_offset());
    }
    Ok(())
}
