//! A promotion: ends the source's writes, and copies up to a final cut.
//!
//! This broker is fenced and takes that cut itself. For Kafka, it is the state that has not changed for a while.

use std::collections::{BTreeMap, BTreeSet};

use coord::metadata::decide::mirrors::Progress;
use coord::metadata::health::ProblemKind as HealthKind;
use coord::metadata::mirror::{Cut, CutEnd, Mirror, Problem, ProblemKind};
use coord::mirror::PendingCut;
use storage::{PartitionId, TopicIdPartition};

use super::driver::{Check, Driver, source_problem};
use super::follow::Passes;
use crate::controller::health;
use crate::mirror::source::{SourceError, SourceTopic};
use crate::mirror::{MirrorHost, groups};

/// How long Kafka's logs and group offsets must stay unchanged.
const QUIET_TICKS: u32 = 3;
/// How often the mirror catches up before it fences a source that keeps ahead of it.
const CATCH_UP_ROUNDS_MAX: usize = 3;

/// Why an attempt has not completed the promotion.
#[derive(Debug, thiserror::Error)]
enum Delay {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("{0}")]
    Waiting(String),
}

impl<H: MirrorHost> Driver<H> {
    pub(super) async fn promote(&self, passes: &mut Passes) {
        let (mut delay, mut is_caught_up, mut is_fenced) = (self.ticks(1) / 50, false, false);
        loop {
            let attempt = async {
                if !is_caught_up {
                    self.catch_up(passes).await?;
                    self.check_feasible(passes).await?;
                    is_caught_up = true;
                }
                self.copy_final_cut(passes, &mut is_fenced).await
            };
            let problem = match attempt.await {
                Ok(()) => None,
                Err(Delay::Source(error)) => Some(source_problem(&error)),
                Err(Delay::Waiting(cause)) => {
                    let kind = if is_fenced { ProblemKind::NotWritable } else { ProblemKind::Notice };
                    Some(Problem::new(kind, "", format!("The promotion is waiting: {cause}.")))
                }
            };
            self.report_lasting(Check::Switch, problem.into_iter().collect());
            self.pass_if_due(passes).await;
            self.host.sleep(delay).await;
            delay = (delay * 3 / 2).min(self.ticks(1));
        }
    }

    /// Copies the backlog while the source still accepts producers.
    async fn catch_up(&self, passes: &mut Passes) -> Result<(), Delay> {
        self.pass(passes).await?;
        for _ in 0..CATCH_UP_ROUNDS_MAX {
            let Some(mirror) = self.mirror() else { break };
            let pending = PendingCut::new(self.observe(&mirror).await?, &mirror, &mirror);
            let brief_ms = self.after(1);
            self.await_copied(&pending, passes).await.map_err(waiting)?;
            if self.host.now_ms() < brief_ms {
                break;
            }
        }
        Ok(())
    }

    /// Fails if the promotion could not complete, so that the source is not fenced in vain.
    async fn check_feasible(&self, passes: &mut Passes) -> Result<(), Delay> {
        let Some(mirror) = self.mirror() else { return Ok(()) };
        let problems = health::problems(&*self.host).unwrap_or_default();
        if let Some(full) = problems.iter().find(|problem| problem.kind == HealthKind::ProduceRejected) {
            return Err(waiting(&full.text));
        }
        self.check_pass(passes)?;
        let mut cut = match self.take_cut(passes).await {
            Err(SourceError::Unsupported(_)) => self.observe(&mirror).await?,
            cut => cut?,
        };
        // The fence ends open transactions.
        cut.ends.values_mut().flatten().for_each(|end| end.is_final |= *end != CutEnd::UNKNOWN);
        self.check_final(&cut, &mirror)
    }

    async fn copy_final_cut(&self, passes: &mut Passes, is_fenced: &mut bool) -> Result<(), Delay> {
        let Some(before) = self.mirror() else { return Ok(()) };
        let cut = match self.fence(&before).await {
            Ok(()) => {
                *is_fenced = true;
                self.take_cut(passes).await?
            }
            Err(SourceError::Unsupported(_)) => self.await_quiet(&before).await?,
            Err(error) => return Err(error.into()),
        };
        self.check_final(&cut, &before)?;
        // The last records may need the latest schemas and ACLs.
        self.pass(passes).await?;
        self.check_pass(passes)?;
        let pending = PendingCut::new(cut, &before, &before);
        let topics = self.await_copied(&pending, passes).await.map_err(waiting)?;
        // The next pass applies them, now that the logs are complete.
        if passes.sync.withholds_configs {
            return Err(waiting("changes of topic configs are not applied yet"));
        }
        // A topic that has just been linked is not fenced.
        if topics.keys().eq(before.topics.keys()) {
            self.advance(Progress::Promoted(topics, pending.cut)).await;
        }
        Ok(())
    }

    /// Outdated configs could delete records. Without the source's schemas, consumers would fail, or decode records
    /// with a local schema of the same id.
    fn check_pass(&self, passes: &Passes) -> Result<(), Delay> {
        if let Some(topic) = &passes.sync.undescribed_topic {
            return Err(waiting(format!("the configs of {topic} do not follow the source")));
        }
        if !passes.sync.lacks_schemas {
            return Ok(());
        }
        Err(waiting(format!(
            "schemas do not follow the source. Fix that, or run 'brokerctl mirror update {} --no-schemas'",
            self.name
        )))
    }

    /// Fails unless the cut has the final end of each topic that the source still has.
    fn check_final(&self, cut: &Cut, mirror: &Mirror) -> Result<(), Delay> {
        let image = self.host.image();
        for (id, link) in &mirror.topics {
            let name = image.topic_by_id(*id).map_or("", |topic| &topic.name);
            let cause = match cut.ends.get(&link.source_topic_id) {
                // Missing permissions look the same, and must not lose records.
                None => {
                    "is deleted in the source, or may not be read. Grant READ, or save and delete its copy"
                }
                Some(ends) if ends.contains(&CutEnd::UNKNOWN) => {
                    "has a partition without a leader in the source"
                }
                Some(ends) if ends.iter().any(|end| !end.is_final) => "has an open transaction in the source",
                Some(_) => continue,
            };
            return Err(Delay::Waiting(format!("topic {name} {cause}")));
        }
        Ok(())
    }

    /// The state of a source that cannot be fenced, if it has stayed the same.
    async fn await_quiet(&self, mirror: &Mirror) -> Result<Cut, Delay> {
        let observe = async || {
            let groups = self.source.groups(groups::bytes_max(&*self.host)).await?.offsets;
            let cut = Cut { groups, ..self.observe(mirror).await? };
            Ok::<_, SourceError>(PendingCut::new(cut, mirror, mirror).cut)
        };
        let first = observe().await?;
        self.host.sleep(self.ticks(QUIET_TICKS)).await;
        let second = observe().await?;
        let offsets = |cut: &Cut| Vec::from_iter(cut.ends.values().flatten().map(|end| end.offset));
        if offsets(&first) != offsets(&second) {
            return Err(waiting(
                "the source cannot be made read-only, and still receives records. Stop its producers",
            ));
        }
        let moved = second.groups.iter().find(|group| {
            !first
                .groups
                .iter()
                .any(|earlier| earlier.group == group.group && earlier.offsets == group.offsets)
        });
        match moved {
            Some(group) => {
                Err(waiting(format!("group {} still commits in the source. Stop it", group.group)))
            }
            None => Ok(second),
        }
    }

    /// The source's current log ends. Those without an open transaction count as final.
    async fn observe(&self, mirror: &Mirror) -> Result<Cut, SourceError> {
        let ids: BTreeSet<_> = mirror.topics.values().map(|link| link.source_topic_id).collect();
        let mut topics = self.source.describe(Some(ids.iter().copied().collect())).await?.topics;
        topics.retain(|topic| ids.contains(&topic.id));
        self.observe_topics(&topics).await
    }

    pub(super) async fn observe_topics(&self, topics: &[SourceTopic]) -> Result<Cut, SourceError> {
        let (mut ends, mut partitions) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for topic in topics {
            let id = |index| TopicIdPartition::new(topic.id, PartitionId(index));
            partitions.extend((0..).map(id).zip(topic.leaders.iter().map(|(_, epoch)| *epoch)));
        }
        let ranges = self.source.log_ranges(partitions.iter().map(|(id, _)| *id).collect()).await?;
        for ((id, leader_epoch), range) in partitions.into_iter().zip(ranges) {
            ends.entry(id.topic_id).or_default().push(range.map_or(CutEnd::UNKNOWN, |range| CutEnd {
                offset: range.high_watermark,
                leader_epoch,
                is_final: range.last_stable_offset == range.high_watermark,
                log_start: range.log_start_offset,
            }));
        }
        Ok(Cut { time_ms: self.host.wall_clock_ms().0, ends, ..Cut::default() })
    }
}

fn waiting(cause: impl ToString) -> Delay {
    Delay::Waiting(cause.to_string())
}
