//! The task of one mirror in one status, and the problems that it stores in the metadata.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_runtime::join_all;
use coord::metadata::decide::mirrors::{Progress, advance_mirror};
use coord::metadata::mirror::{Mirror, MirrorStatus, Phase, Problem, ProblemKind, Switch, summarize};
use coord::mirror::PartitionStatus;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, select};
use storage::{MonotonicMs, WakeSignal};
use uuid::Uuid;

use super::LOGGER;
use crate::controller::commands::submit;
use crate::mirror::source::{Source, SourceError};
use crate::mirror::{MirrorHost, steps};

/// How long a failure that a leader change can cause must last before it is reported.
const GRACE_TICKS: u32 = 3;

/// Each check replaces its own earlier problems.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    Leaders,
    Offsets,
    /// Whether a pass of `sync` is possible, and what it has found.
    Pass,
    Metadata,
    Cuts,
    Switch,
}

pub(super) struct Driver<H> {
    pub host: Rc<H>,
    pub name: String,
    pub status: MirrorStatus,
    pub source: Rc<dyn Source>,
    pub metadata_changed: Rc<WakeSignal>,
    /// The problems of each check, and the time from which they are reported.
    findings: RefCell<BTreeMap<Check, (MonotonicMs, Vec<Problem>)>>,
}

impl<H: MirrorHost> Driver<H> {
    pub(super) fn new(host: &Rc<H>, mirror: &Mirror) -> Self {
        let status = mirror.status.clone();
        Driver {
            host: Rc::clone(host),
            name: mirror.name.clone(),
            source: host.open_source(&status.definition, Some(&status.source_cluster_id)),
            status,
            metadata_changed: WakeSignal::new(),
            findings: RefCell::default(),
        }
    }

    pub(super) async fn run(self) {
        let (work, checks): (Vec<LocalBoxFuture<'_, ()>>, &[Check]) = match self.status.phase {
            // A paused mirror keeps the problem that a restore has left.
            Phase::Paused | Phase::Stopped(Switch::Canceled) => return,
            Phase::Mirroring | Phase::Promoting | Phase::Resuming => {
                let mut work =
                    vec![self.follow_offsets().boxed_local(), self.follow_metadata().boxed_local()];
                work.extend((self.status.phase == Phase::Resuming).then(|| self.unfence().boxed_local()));
                (work, &[Check::Leaders, Check::Offsets, Check::Metadata])
            }
            Phase::Stopping(switch) => (vec![self.stop(switch).boxed_local()], &[Check::Leaders]),
            Phase::Stopped(switch) => (vec![self.watch_source(switch).boxed_local()], &[Check::Switch]),
            Phase::Fenced => {
                self.report_lasting(Check::Metadata, vec![self.fenced_problem()]);
                (
                    vec![self.end_transactions().boxed_local(), self.await_promotion().boxed_local()],
                    &[Check::Metadata],
                )
            }
        };
        let work = join_all(work).then(|_| std::future::pending::<()>());
        select(work.boxed_local(), self.publish(checks).boxed_local()).await;
        // This node is no longer the active controller.
        super::on_metadata_changed(&self.host);
    }

    /// Stores the problems whenever they change, while this node is the active controller. Those of an earlier
    /// task stay until all of `checks` have a result, so that a new controller does not report false health.
    async fn publish(&self, checks: &[Check]) {
        let mut inherited = self.mirror().map_or(Vec::new(), |mirror| mirror.problems.clone());
        while self.host.metadata().is_active() {
            let (now_ms, mut problems) = (self.host.now_ms(), BTreeSet::new());
            {
                let findings = self.findings.borrow();
                let is_due = |check| findings.get(check).is_some_and(|(due_ms, _)| *due_ms <= now_ms);
                if checks.iter().all(is_due) {
                    inherited.clear();
                }
                let due = findings.values().filter(|(due_ms, _)| *due_ms <= now_ms);
                problems.extend(due.flat_map(|(_, found)| found).chain(&inherited).cloned());
            }
            let problems = summarize(problems);
            if let Some(mirror) = self.mirror().filter(|mirror| mirror.problems != problems) {
                for problem in problems.iter().filter(|problem| !mirror.problems.contains(problem)) {
                    broker_log::warn!(mirror = self.name, topic = problem.topic, "{}", problem.message);
                }
                self.advance(Progress::Problems(problems)).await;
            }
            self.host.sleep(self.ticks(1) / 2).await;
        }
    }

    /// Replaces the problems of a check.
    pub(super) fn report(&self, check: Check, problems: Vec<Problem>) {
        self.findings.borrow_mut().insert(check, (self.host.now_ms(), problems));
    }

    /// Like [`report`](Self::report), but only once the check has been failing for a while.
    pub(super) fn report_lasting(&self, check: Check, problems: Vec<Problem>) {
        let mut findings = self.findings.borrow_mut();
        let due_ms = match findings.get(&check) {
            _ if problems.is_empty() => self.host.now_ms(),
            Some((due_ms, earlier)) if !earlier.is_empty() => *due_ms,
            _ => self.after(GRACE_TICKS),
        };
        findings.insert(check, (due_ms, problems));
    }

    /// Reports whether a call to the source has failed, and returns its result.
    pub(super) fn report_call<T>(&self, check: Check, result: Result<T, SourceError>) -> Option<T> {
        self.report_lasting(check, result.as_ref().err().map(source_problem).into_iter().collect());
        result.ok()
    }

    /// Collects the status of the partitions, and reports their leaders' problems.
    pub(super) async fn partitions(&self) -> Vec<PartitionStatus> {
        let partitions = steps::status(&self.host, &self.name).await;
        let problems: BTreeSet<_> = partitions.iter().filter_map(|status| status.problem.as_ref()).collect();
        let trimmed: BTreeSet<_> =
            partitions.iter().filter(|status| status.is_trimmed).map(|status| status.id.topic_id).collect();
        let trimmed = trimmed.into_iter().filter_map(|id| self.trimmed_problem(id));
        self.report_lasting(Check::Leaders, problems.into_iter().cloned().chain(trimmed).collect());
        partitions
    }

    fn trimmed_problem(&self, topic_id: Uuid) -> Option<Problem> {
        let message = format!(
            "the source may still have records that were removed here during a drill, or by a repair or rebuild; wait until it deletes them too, or copy the log again with 'brokerctl mirror resync {}'",
            self.name
        );
        Some(Problem::new(ProblemKind::Trimmed, &self.host.image().topic_by_id(topic_id)?.name, message))
    }

    pub(super) fn mirror(&self) -> Option<Arc<Mirror>> {
        self.host.image().mirrors().get(&self.name).cloned()
    }

    /// Commits a step, unless the mirror's status has changed. Returns whether it was taken.
    pub(super) async fn advance(&self, progress: Progress) -> bool {
        let (name, status) = (self.name.clone(), self.status.clone());
        let decide: crate::mirror::BoxedDecision<_> =
            Box::new(move |image, _| Ok(advance_mirror(image, &name, &status, progress)));
        submit(&self.host, decide).await.unwrap_or(false)
    }

    pub(super) fn ticks(&self, count: u32) -> Duration {
        self.host.mirrors().tick * count
    }

    pub(super) fn after(&self, ticks: u32) -> MonotonicMs {
        self.host.now_ms() + self.ticks(ticks).as_millis() as i64
    }
}

pub(super) fn source_problem(error: &SourceError) -> Problem {
    Problem::new(ProblemKind::Source, "", error)
}
