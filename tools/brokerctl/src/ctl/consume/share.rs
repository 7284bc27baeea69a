//! Consuming as a member of a share group. A record is acknowledged only after its output was flushed.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use protocol::client::text::printable;
use protocol::error::ErrorCode;

use super::ConsumeArgs;
use super::printer::Printer;
use crate::client::{
    Acknowledgement, BlockingShareConsumer, Client, ClientError, ConsumeError, ShareConsumer,
    ShareFetchOptions, Topic, TopicPartition,
};
use crate::ctl::CtlError;
use crate::ctl::group::find_share_group;
use crate::ctl::signals::stop_on_signals;

/// Without `--follow`, how long to wait for unfinished records that are not delivered.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Fetches are sized so that printing one takes at most this long, which is well within the shortest lock of
/// 15 s.
const PRINT_TARGET: Duration = Duration::from_secs(1);
const FIRST_FETCH_RECORDS: u64 = 16;

/// Joins `group`, prints and acknowledges records, and leaves.
pub(crate) fn read(
    args: &ConsumeArgs,
    group: &str,
    topics: &BTreeMap<String, Topic>,
    printer: Printer<'_>,
    client: &mut Client,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    if find_share_group(client, group)?.is_none() {
        notice!(
            "brokerctl: share group '{}' is new; it starts at share.auto.offset.reset, by default the end of the log",
            printable(group)
        );
    }
    let mut reader = ShareReader {
        args,
        group,
        printer,
        consumer: ShareConsumer::new(group, topics.keys().cloned().collect()),
        partitions: topics.values().flat_map(Topic::topic_partitions).collect(),
        printed: 0,
        fetch_records: FIRST_FETCH_RECORDS,
        first_record_at: None,
        idle_since: None,
    };
    let result = reader.run(client, out);
    let closed = client.close_share_consumer(reader.consumer);
    result.and(closed.map_err(CtlError::from))
}

struct ShareReader<'a> {
    args: &'a ConsumeArgs,
    group: &'a str,
    printer: Printer<'a>,
    consumer: BlockingShareConsumer,
    partitions: Vec<TopicPartition>,
    printed: u64,
    fetch_records: u64,
    first_record_at: Option<Instant>,
    /// Since when nothing was delivered, and the lag at that time.
    idle_since: Option<(Instant, i64)>,
}

impl ShareReader<'_> {
    fn run(&mut self, client: &mut Client, out: &mut dyn Write) -> Result<(), CtlError> {
        let stop = stop_on_signals()?;
        while !stop.load(Ordering::Relaxed) && !self.is_finished(client)? {
            let polled = self.poll(client, out);
            if matches!(polled, Err(CtlError::Io { .. })) {
                return polled;
            }

            // Releasing now would redeliver the records immediately, until they reach the delivery limit.
            let acknowledged = match self.args.release {
                true => {
                    client.acknowledge_gaps(&mut self.consumer).or_else(|error| match error.is_retriable() {
                        true => Ok(()),
                        false => Err(error.into()),
                    })
                }
                false => self.acknowledge(client),
            };
            polled.and(acknowledged)?;
        }
        self.acknowledge(client)
    }

    fn poll(&mut self, client: &mut Client, out: &mut dyn Write) -> Result<(), CtlError> {
        let max_records =
            self.fetch_records.min(self.args.count.map_or(u64::MAX, |count| count - self.printed));
        let options =
            ShareFetchOptions { max_records: max_records as i32, record_limit: true, ..Default::default() };
        let (printed_before, mut started_at) = (self.printed, None);
        let fetches_before = self.consumer.acquiring_fetches();
        let result = client.poll_share(&mut self.consumer, options, |delivery| {
            if self.args.count == Some(self.printed) {
                return Ok(Acknowledgement::Release);
            }
            self.first_record_at.get_or_insert(*started_at.get_or_insert_with(Instant::now));
            self.printer.print(delivery.partition, delivery.record, Some(delivery.delivery_count), out)?;
            out.flush().map_err(CtlError::stdout)?;
            self.printed += 1;
            Ok::<_, CtlError>(self.args.acknowledgement())
        });
        if let Some(started_at) = started_at {
            self.fetch_records = next_fetch_records(self.printed - printed_before, started_at.elapsed());
        } else if self.consumer.acquiring_fetches() > fetches_before {
            // Offsets that compaction has removed count toward the fetch's limit.
            self.fetch_records = next_fetch_records(self.fetch_records, Duration::ZERO);
        }
        match result {
            Err(ConsumeError::Client(error @ ClientError::NoLeader { .. })) if self.args.follow => {
                notice!("brokerctl: {}; waiting for a leader", printable(&error.to_string()));
                Ok(())
            }
            result => Ok(result?),
        }
    }

    fn acknowledge(&mut self, client: &mut Client) -> Result<(), CtlError> {
        let Err(error) = client.acknowledge(&mut self.consumer) else { return Ok(()) };
        let is_transient = error.is_retriable() || error.code() == Some(ErrorCode::INVALID_RECORD_STATE);
        let error = CtlError::WithOutcome {
            cause: Box::new(error.into()),
            outcome: "the last records printed may be delivered again",
        };
        if !(is_transient && self.args.follow) {
            return Err(error);
        }
        notice!("brokerctl: {}", printable(&error.to_string()));
        Ok(())
    }

    fn is_finished(&mut self, client: &mut Client) -> Result<bool, CtlError> {
        if self.args.count == Some(self.printed) {
            return Ok(true);
        }
        let held = self.first_record_at.zip(self.consumer.lock_duration()).filter(|_| self.args.release);
        if held.is_some_and(|(since, lock_duration)| since.elapsed() >= lock_duration / 2) {
            notice!("brokerctl: stopping before the locks of the printed records expire");
            return Ok(true);
        }
        if self.args.follow || !self.consumer.is_idle() {
            self.idle_since = None;
            return Ok(false);
        }
        // An empty response alone proves nothing: the leader may still be loading the share partition.
        let offsets = client.retry(async |client| client.share_offsets(self.group).await)?;
        let lags: Vec<_> =
            self.partitions.iter().filter_map(|partition| offsets.get(partition).lag).collect();
        let remaining = lags.iter().sum::<i64>() - if self.args.release { self.printed as i64 } else { 0 };
        // The lag also falls while the leader skips aborted or expired records.
        self.idle_since.take_if(|(_, lag)| remaining < *lag);
        let has_timed_out =
            self.idle_since.get_or_insert((Instant::now(), remaining)).0.elapsed() >= IDLE_TIMEOUT;
        if has_timed_out && remaining > 0 {
            notice!(
                "brokerctl: stopping at a lag of {remaining}; those records are locked, delayed, paused, assigned to other members, or waiting for their dead letters"
            );
        }
        Ok(has_timed_out || remaining <= 0 && lags.len() == self.partitions.len())
    }
}

/// Grows by doubling, because a pipe's buffer hides the speed of its reader at first.
fn next_fetch_records(printed: u64, elapsed: Duration) -> u64 {
    let fitting = (printed as f64 * PRINT_TARGET.div_duration_f64(elapsed)) as u64;
    fitting.min(2 * printed).clamp(1, ShareFetchOptions::default().max_records as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fetch_size_follows_the_speed_of_the_output() {
        let next = |printed, ms| next_fetch_records(printed, Duration::from_millis(ms));
        assert_eq!([next(16, 0), next(400, 1), next(400, 4_000), next(1, 9_000)], [32, 500, 100, 1]);
    }
}
