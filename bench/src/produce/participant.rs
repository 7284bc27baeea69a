//! Combines producers and consumers into one worker type, so that a run can have both.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::run::{ProducerSetup, ProducerSummary, ReadyProducer};
use crate::clock::Clock;
use crate::consume::{ConsumerSetup, ConsumerSummary, ReadyConsumer};
use crate::error::BenchError;
use crate::runner::{IntervalSender, Worker};

/// The role index of producers.
pub(crate) const PRODUCER_ROLE: usize = 0;
/// The role index of consumers.
pub(crate) const CONSUMER_ROLE: usize = 1;

/// One of a run's producers or consumers.
pub(crate) enum Participant {
    /// Dropping the guard signals to consumers that the producer has finished.
    Producer(Box<ProducerSetup>, RunningGuard),
    Consumer(Box<ConsumerSetup>),
}

/// Counts a producer as running until it is dropped.
pub(crate) struct RunningGuard(Arc<AtomicUsize>);

impl RunningGuard {
    pub(crate) fn new(count: &Arc<AtomicUsize>) -> RunningGuard {
        count.fetch_add(1, Ordering::AcqRel);
        RunningGuard(Arc::clone(count))
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A participant that waits for the start.
pub(crate) enum ReadyParticipant {
    Producer(Box<ReadyProducer>, RunningGuard),
    Consumer(Box<ReadyConsumer>),
}

pub(crate) enum ParticipantSummary {
    Producer(ProducerSummary),
    Consumer(ConsumerSummary),
}

impl Worker for Participant {
    type Ready = ReadyParticipant;
    type Summary = ParticipantSummary;

    fn role(&self) -> usize {
        match self {
            Participant::Producer(..) => PRODUCER_ROLE,
            Participant::Consumer(_) => CONSUMER_ROLE,
        }
    }

    async fn prepare(self) -> Result<ReadyParticipant, BenchError> {
        Ok(match self {
            Participant::Producer(setup, guard) => {
                ReadyParticipant::Producer(Box::new(setup.prepare().await?), guard)
            }
            Participant::Consumer(setup) => ReadyParticipant::Consumer(Box::new(setup.prepare().await?)),
        })
    }

    async fn run(
        ready: ReadyParticipant,
        clock: Clock,
        intervals: IntervalSender,
    ) -> Result<ParticipantSummary, BenchError> {
        match ready {
            ReadyParticipant::Producer(producer, guard) => {
                let summary = producer.run(clock, intervals).await;
                drop(guard);
                summary.map(ParticipantSummary::Producer)
            }
            ReadyParticipant::Consumer(consumer) => {
                consumer.run(clock, intervals).await.map(ParticipantSummary::Consumer)
            }
        }
    }
}
