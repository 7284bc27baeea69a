//! Prints consumer events: records to standard output, notices and progress to standard error.

use std::io::{IsTerminal, Write, stdout};
use std::time::{Duration, Instant};

use protocol::client::text::printable;

use super::printer::Printer;
use crate::client::{Client, Consumer, ConsumerEvent};
use crate::ctl::CtlError;
use crate::ctl::progress::Progress;

/// A consumer and its output.
pub(crate) struct Reader<'a> {
    pub consumer: Consumer,
    printer: Printer<'a>,
    progress: Progress,
    idle_since: Instant,
}

impl<'a> Reader<'a> {
    /// Progress is shown only if the records do not go to a terminal.
    pub(crate) fn new(consumer: Consumer, printer: Printer<'a>) -> Reader<'a> {
        Reader {
            consumer,
            printer,
            progress: Progress::new(!stdout().is_terminal()),
            idle_since: Instant::now(),
        }
    }

    /// Whether no record has arrived for `timeout_ms`.
    pub(crate) fn is_idle(&self, timeout_ms: Option<u64>) -> bool {
        timeout_ms.is_some_and(|timeout_ms| self.idle_since.elapsed() >= Duration::from_millis(timeout_ms))
    }

    /// Refreshes the metadata. Returns the topics that were recreated.
    pub(crate) fn refresh(&mut self, client: &mut Client) -> Result<Vec<String>, CtlError> {
        let recreated = client.refresh_consumer(&mut self.consumer)?;
        let assigned = self.consumer.assignment();
        let is_assigned = |topic: &&String| assigned.iter().any(|partition| partition.topic == **topic);
        recreated.iter().filter(is_assigned).for_each(|topic| report_recreated(topic));
        Ok(recreated)
    }

    /// Polls once, and prints and flushes the records. Returns the topics that were recreated.
    pub(crate) fn poll(&mut self, client: &mut Client, out: &mut dyn Write) -> Result<Vec<String>, CtlError> {
        let (mut recreated, mut has_records) = (Vec::new(), false);
        let result = client.poll(&mut self.consumer, |event| {
            match event {
                ConsumerEvent::Record(partition, record) => {
                    self.printer.print(partition, record, None, out)?;
                    self.progress.add(1, record.size as u64);
                    has_records = true;
                }
                ConsumerEvent::FetchesDone => {
                    out.flush().map_err(CtlError::stdout)?;
                    self.progress.draw();
                }
                ConsumerEvent::OffsetReset { partition, from, to } => {
                    notice!(
                        "brokerctl: offset {from} of {partition} is out of range; resuming at offset {to}"
                    );
                }
                ConsumerEvent::TopicRecreated(topic) => {
                    report_recreated(topic);
                    recreated.push(topic.to_owned());
                }
                ConsumerEvent::WaitingForLeader(error) => {
                    notice!("brokerctl: {}; waiting for a leader", printable(&error.to_string()));
                }
            }
            Ok::<_, CtlError>(())
        });
        result?;
        // After the flush, because waiting for a slow reader of the output is not idle time.
        if has_records {
            self.idle_since = Instant::now();
        }
        Ok(recreated)
    }

    /// Updates the percentage in the progress line.
    pub(crate) fn update_progress(&mut self) {
        let (consumed, total) = self.consumer.progress();
        self.progress.set_fraction(consumed, total);
    }
}

fn report_recreated(topic: &str) {
    notice!("brokerctl: topic '{}' was recreated; reading it from the beginning", printable(topic));
}
