//! What follows the source while a mirror copies, apart from records: group offsets, metadata and cuts.

use std::collections::BTreeSet;
use std::time::Duration;

use coord::metadata::decide::mirrors::Progress;
use coord::metadata::mirror::{Cut, GroupOffsets, MirrorTopics, Phase, Problem, ProblemKind};
use coord::mirror::{PendingCut, Reach};
use storage::MonotonicMs;
use uuid::Uuid;

use super::driver::{Check, Driver, source_problem};
use crate::mirror::source::SourceError;
use crate::mirror::sync::Sync;
use crate::mirror::{MirrorHost, groups};

const SYNC_INTERVAL_TICKS: u32 = 10;
const CUT_INTERVAL_TICKS: u32 = 5;
/// Limits the rate at which cuts are written to the metadata log.
const CUT_BYTES_PER_TICK: usize = 256 << 10;
/// How long cuts may fail before that is reported.
const CUT_FAILURE_TICKS: u32 = 60;

/// The passes over the source's metadata.
#[derive(Default)]
pub(super) struct Passes {
    pub sync: Sync,
    due_ms: MonotonicMs,
    /// The source's topics and partition counts in a cut that was taken before a complete pass.
    surveyed: BTreeSet<(Uuid, usize)>,
}

impl<H: MirrorHost> Driver<H> {
    pub(super) async fn follow_offsets(&self) {
        let mut copier = groups::Copier::default();
        loop {
            let next = self.host.sleep(self.ticks(1));
            let partitions = self.partitions().await;
            let advance = async |progress| self.advance(progress).await;
            let copied = copier.copy(&self.host, &self.name, &*self.source, &partitions, advance).await;
            self.report_lasting(Check::Offsets, copied.unwrap_or_else(|error| vec![source_problem(&error)]));
            next.await;
        }
    }

    pub(super) async fn follow_metadata(&self) {
        let mut passes = Passes::default();
        if self.status.phase == Phase::Promoting {
            return self.promote(&mut passes).await;
        }
        let mut usable_ms = self.after(CUT_FAILURE_TICKS);
        loop {
            let cut = self.mirror().and_then(|mirror| mirror.cut.clone());
            let bytes = cut.map_or(0, |cut| GroupOffsets::total_bytes(&cut.groups));
            let due_ms = self.after(CUT_INTERVAL_TICKS.max((bytes / CUT_BYTES_PER_TICK) as u32));
            self.pass_if_due(&mut passes).await;
            let mut followed = self.follow_cut(&mut passes).await;
            if self.mirror().is_some_and(|mirror| mirror.cut.as_ref().is_some_and(|cut| cut.is_provisional)) {
                followed = self.follow_cut(&mut passes).await;
            }
            match followed {
                Ok(()) => {
                    usable_ms = self.after(CUT_FAILURE_TICKS);
                    self.report(Check::Cuts, Vec::new());
                }
                Err(cause) if self.host.now_ms() > usable_ms => {
                    self.report(Check::Cuts, self.cut_problem(&cause))
                }
                Err(_) => {}
            }
            while let Ok(delay_ms @ 1..) = u64::try_from(due_ms - self.host.now_ms()) {
                // A failed pass is retried before its problem is reported.
                let ticks = if passes.due_ms <= self.host.now_ms() { 1 } else { CUT_INTERVAL_TICKS };
                self.host.sleep(Duration::from_millis(delay_ms).min(self.ticks(ticks))).await;
                self.pass_if_due(&mut passes).await;
            }
        }
    }

    pub(super) async fn pass_if_due(&self, passes: &mut Passes) {
        if passes.due_ms <= self.host.now_ms() {
            drop(self.pass(passes).await);
        }
    }

    pub(super) async fn pass(&self, passes: &mut Passes) -> Result<(), SourceError> {
        // Slightly early, so that it coincides with a cut.
        let due_ms = self.after(SYNC_INTERVAL_TICKS - 1);
        let problems = passes.sync.run(&self.host, &self.name, &*self.source).await;
        self.report_call(Check::Pass, problems.clone());
        self.report(Check::Metadata, problems?);
        passes.due_ms = due_ms;
        Ok(())
    }

    /// Takes a fresh cut. If it has topics or partitions that are new, a pass creates their copies, so that the
    /// cut covers all that is selected.
    pub(super) async fn take_cut(&self, passes: &mut Passes) -> Result<Cut, SourceError> {
        let cut = self.source.cut(groups::bytes_max(&*self.host)).await?;
        let topics: BTreeSet<_> = cut.ends.iter().map(|(id, ends)| (*id, ends.len())).collect();
        if !topics.is_subset(&passes.surveyed) {
            self.pass(passes).await?;
        }
        passes.surveyed = topics;
        Ok(cut)
    }

    /// Takes a cut, and stores it once it is copied. The error is the reason why it is unusable.
    async fn follow_cut(&self, passes: &mut Passes) -> Result<(), String> {
        let Some(before) = self.mirror() else { return Ok(()) };
        let partitions = self.partitions().await;
        let cut = match self.take_cut(passes).await {
            Err(SourceError::Unsupported(_)) if before.cut.is_none() => return Ok(()),
            cut => cut.map_err(|error| error.to_string())?,
        };
        let Some(mirror) = self.mirror() else { return Ok(()) };
        let pending = PendingCut::new(cut, &before, &mirror).after(&partitions);
        if mirror.cut.as_deref().is_some_and(|stored| pending.has_state_of(stored)) {
            return Ok(());
        }
        let _charge = groups::charge(&*self.host, &pending.cut.groups);
        let topics = self.await_copied(&pending, passes).await.map_err(|reach| reach.to_string())?;
        let is_stored = self.advance(Progress::Cut(topics, pending.cut)).await;
        is_stored.then_some(()).ok_or_else(|| "the controller has not stored it".to_owned())
    }

    /// Waits until the logs have reached a cut, and returns the topics in that state.
    pub(super) async fn await_copied(
        &self,
        pending: &PendingCut,
        passes: &mut Passes,
    ) -> Result<MirrorTopics, Reach> {
        let (mut delay, mut least_lag, mut stalled_ms) = (self.ticks(1) / 100, i64::MAX, self.host.now_ms());
        loop {
            let earlier = self.mirror();
            let partitions = self.partitions().await;
            // A truncation may have followed the status.
            let mirror =
                self.mirror().filter(|now| earlier.is_some_and(|earlier| earlier.topics == now.topics));
            match mirror.map(|mirror| (pending.reach(&mirror, &partitions), mirror)) {
                Some((Reach::Complete, mirror)) => return Ok(mirror.topics.clone()),
                Some((Reach::Behind(lag), _)) if lag < least_lag => {
                    (least_lag, stalled_ms) = (lag, self.after(CUT_INTERVAL_TICKS))
                }
                // The source may have lost the cut's records, or deleted one of its topics.
                Some((reach @ Reach::Behind(_), _)) if self.host.now_ms() > stalled_ms => return Err(reach),
                Some((Reach::Behind(_), _)) | None => {}
                Some((reach, _)) => return Err(reach),
            }
            self.pass_if_due(passes).await;
            self.host.sleep(delay).await;
            delay = (delay * 3 / 2).min(self.ticks(1));
        }
    }

    fn cut_problem(&self, cause: &str) -> Vec<Problem> {
        let (kind, consequence) = match self.mirror().is_some_and(|mirror| mirror.cut.is_some()) {
            true => (ProblemKind::Sync, "is outdated or unavailable, and compaction and retention stop"),
            false => (ProblemKind::Notice, "is unavailable"),
        };
        let message =
            format!("The mirror has no recent cut, so a consistent failover {consequence}: {cause}");
        vec![Problem::new(kind, "", message)]
    }
}
