//! The worker of `bench commits`: its group members join, wait for the start, commit in a loop, and leave.

use std::cell::{Cell, RefMut};
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::sleep;
use futures::future::{Either, join_all, select, try_join_all};
use kafka_client::{ClassicMember, ClientError, Subscription};

use super::CommitsArgs;
use crate::client::Brokers;
use crate::clock::Clock;
use crate::error::{BenchError, CONNECTION_LOST};
use crate::member::Member;
use crate::runner::{IntervalSender, Worker};
use crate::stats::Interval;
use crate::timeline::Timeline;

const TICK: Duration = Duration::from_millis(20);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The configuration of a worker, which is sent to its thread.
pub(crate) struct WorkerSetup {
    args: CommitsArgs,
    brokers: Brokers,
    /// The partitions that each of its members commits.
    members: Vec<Vec<i32>>,
}

impl WorkerSetup {
    /// Configures worker `index` of `workers`. Members are assigned to workers round-robin.
    pub(crate) fn new(
        args: &CommitsArgs,
        brokers: &Brokers,
        partitions: i32,
        index: usize,
        workers: usize,
    ) -> WorkerSetup {
        let member_partitions = |member: usize| {
            let count = i32::from(args.partitions_per_commit).min(partitions);
            (0..count).map(|n| (member as i32 + n) % partitions).collect()
        };
        let members = (index..usize::from(args.members)).step_by(workers).map(member_partitions).collect();
        WorkerSetup { args: args.clone(), brokers: brokers.clone(), members }
    }
}

/// The statistics that the members of a worker share.
struct CommitStats {
    clock: Clock,
    timeline: Timeline,
    last_completion_ns: Cell<u64>,
    has_failed: Cell<bool>,
}

impl CommitStats {
    /// Advances the timeline and returns the interval that contains `now_ns`.
    fn interval_at(&self, now_ns: u64) -> RefMut<'_, Interval> {
        self.timeline.roll(now_ns);
        self.timeline.current()
    }

    fn count_commit(&self, start_ns: u64) {
        let now_ns = self.clock.now_ns();
        self.last_completion_ns.set(now_ns);
        let mut interval = self.interval_at(now_ns);
        interval.latency.saturating_record(now_ns - start_ns);
        interval.records += 1;
        interval.batches += 1;
        interval.requests += 1;
    }

    fn count_lost_connection(&self) {
        let mut interval = self.interval_at(self.clock.now_ns());
        interval.count_error(CONNECTION_LOST, 1);
        interval.reconnects += 1;
    }

    /// Stops all members of the worker with a fatal error.
    fn fail(&self, error: ClientError) -> Result<(), BenchError> {
        self.has_failed.set(true);
        Err(error.into())
    }
}

impl Worker for WorkerSetup {
    /// The members of the stable group, each with its partitions.
    type Ready = Vec<(Member, Vec<i32>)>;
    /// Completion time of the last commit, in nanoseconds since the start of the run.
    type Summary = u64;

    async fn prepare(self) -> Result<Self::Ready, BenchError> {
        let WorkerSetup { args, brokers, members } = self;
        // Members commit their configured partitions, regardless of the group's assignment.
        let no_partitions = || Subscription { topic: args.topic.clone(), partitions: Vec::new() };
        let join = async || {
            let mut member =
                Member::join(&brokers, &args.group, no_partitions(), usize::from(args.members)).await?;
            member.connect().await?;
            Ok::<_, ClientError>(member)
        };
        let connected = try_join_all(members.iter().map(|_| join())).await?;
        Ok(connected.into_iter().zip(members).collect())
    }

    async fn run(members: Self::Ready, clock: Clock, intervals: IntervalSender) -> Result<u64, BenchError> {
        let stats = Rc::new(CommitStats {
            clock,
            timeline: Timeline::new(intervals),
            last_completion_ns: Cell::new(0),
            has_failed: Cell::new(false),
        });
        sleep(clock.until(0)).await;
        let tasks = members.into_iter().map(|(member, partitions)| {
            let stats = Rc::clone(&stats);
            broker_runtime::spawn_task(async move { commit_until_end(member, &stats, &partitions).await })
        });
        // The commits in flight at the end count too: they are the slowest ones if the broker has stalled.
        let members = match select(join_all(tasks), pin!(publish_intervals(&stats))).await {
            Either::Left((members, _)) => members,
            Either::Right((never, _)) => match never {},
        };
        let members: Vec<Member> = members.into_iter().collect::<Result<_, _>>()?;
        stats.timeline.finish(clock.now_ns(), 0);
        join_all(members.into_iter().map(Member::leave)).await;
        Ok(stats.last_completion_ns.get())
    }
}

async fn commit_until_end(
    mut member: Member,
    stats: &CommitStats,
    partitions: &[i32],
) -> Result<Member, BenchError> {
    let mut offset = 0;
    loop {
        let start_ns = stats.clock.now_ns();
        if start_ns >= stats.timeline.end_ns() || stats.has_failed.get() {
            return Ok(member);
        }
        let offsets: Vec<(i32, i64)> = partitions.iter().map(|partition| (*partition, offset)).collect();
        let outcome = member.commit(&offsets).await;
        offset += 1;
        match outcome {
            Ok(()) => stats.count_commit(start_ns),
            Err(error) => recover(&mut member, stats, error).await?,
        }
    }
}

/// Counts a failed commit and prepares the member for the next one.
async fn recover(member: &mut Member, stats: &CommitStats, error: ClientError) -> Result<(), BenchError> {
    match error.code() {
        Some(code) => {
            stats.interval_at(stats.clock.now_ns()).count_error(code.name(), 1);
            sleep(RETRY_BACKOFF).await;
        }
        None if error.is_retriable() => stats.count_lost_connection(),
        None => return stats.fail(error),
    }
    // After a retriable failure, the next commit is rejected and the member rejoins then.
    if ClassicMember::must_rejoin(&error)
        && let Err(error) = member.rejoin().await
        && !error.is_retriable()
    {
        return stats.fail(error);
    }
    reconnect(member, stats).await
}

/// Restores the member's connection if it has none, retrying until the run ends.
async fn reconnect(member: &mut Member, stats: &CommitStats) -> Result<(), BenchError> {
    while stats.clock.now_ns() < stats.timeline.end_ns() && !stats.has_failed.get() {
        match member.connect().await {
            Ok(()) => return Ok(()),
            Err(error) if error.is_retriable() => sleep(RETRY_BACKOFF).await,
            Err(error) => return stats.fail(error),
        }
    }
    Ok(())
}

/// Advances the timeline, so that intervals are published even if no commit completes.
async fn publish_intervals(stats: &CommitStats) -> Infallible {
    loop {
        sleep(TICK).await;
        stats.timeline.roll(stats.clock.now_ns());
    }
}
