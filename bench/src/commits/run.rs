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
use crate::crew::{Seconds, Worker};
use crate::error::{BenchError, CONNECTION_LOST};
use crate::member::Member;
use crate::stats::Interval;
use crate::timeline::Timeline;

const TICK: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The configuration of a worker, which is sent to its thread.
pub struct WorkerSetup {
    args: CommitsArgs,
    brokers: Brokers,
    /// The partitions that each of its members commits.
    members: Vec<Vec<i32>>,
}

impl WorkerSetup {
    /// Configures worker `index` of `workers`. Members are assigned to workers round-robin.
    pub fn new(
        args: &CommitsArgs,
        brokers: &Brokers,
        partitions: i32,
        number: usize,
        workers: usize,
    ) -> WorkerSetup {
        let of_member = |member: usize| {
            let count = i32::from(args.partitions_per_commit).min(partitions);
            (0..count).map(|n| (member as i32 + n) % partitions).collect()
        };
        let members = (number..usize::from(args.members)).step_by(workers).map(of_member).collect();
        WorkerSetup { args: args.clone(), brokers: brokers.clone(), members }
    }
}

/// The statistics that the members of a worker share.
struct Tally {
    clock: Clock,
    timeline: Timeline,
    last_completion_ns: Cell<u64>,
    has_failed: Cell<bool>,
}

impl Tally {
    /// Advances the timeline and returns the interval that contains `now_ns`.
    fn interval_at(&self, now_ns: u64) -> RefMut<'_, Interval> {
        self.timeline.roll(now_ns);
        self.timeline.current()
    }

    fn count_commit(&self, began_ns: u64) {
        let now_ns = self.clock.now_ns();
        self.last_completion_ns.set(now_ns);
        let mut interval = self.interval_at(now_ns);
        interval.latency.saturating_record(now_ns - began_ns);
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
    type End = u64;

    async fn prepare(self) -> Result<Self::Ready, BenchError> {
        let WorkerSetup { args, brokers, members } = self;
        // Members commit their configured partitions, regardless of the group's assignment.
        let nothing = || Subscription { topic: args.topic.clone(), partitions: Vec::new() };
        let join = async || {
            let mut member =
                Member::join(&brokers, &args.group, nothing(), usize::from(args.members)).await?;
            member.connect().await?;
            Ok::<_, ClientError>(member)
        };
        let connected = try_join_all(members.iter().map(|_| join())).await?;
        Ok(connected.into_iter().zip(members).collect())
    }

    async fn run(members: Self::Ready, clock: Clock, seconds: Seconds) -> Result<u64, BenchError> {
        let tally = Rc::new(Tally {
            clock,
            timeline: Timeline::new(seconds),
            last_completion_ns: Cell::new(0),
            has_failed: Cell::new(false),
        });
        sleep(clock.until(0)).await;
        let work = members.into_iter().map(|(member, partitions)| {
            let tally = Rc::clone(&tally);
            broker_runtime::spawn_task(async move { commit_until_end(member, &tally, &partitions).await })
        });
        // The commits in flight at the end count too: they are the slowest ones if the broker has stalled.
        let members = match select(join_all(work), pin!(hand_over_seconds(&tally))).await {
            Either::Left((members, _)) => members,
            Either::Right((never, _)) => match never {},
        };
        let members: Vec<Member> = members.into_iter().collect::<Result<_, _>>()?;
        tally.timeline.finish(clock.now_ns(), 0);
        join_all(members.into_iter().map(Member::leave)).await;
        Ok(tally.last_completion_ns.get())
    }
}

async fn commit_until_end(
    mut member: Member,
    tally: &Tally,
    partitions: &[i32],
) -> Result<Member, BenchError> {
    let mut offset = 0;
    loop {
        let began_ns = tally.clock.now_ns();
        if began_ns >= tally.timeline.end_ns() || tally.has_failed.get() {
            return Ok(member);
        }
        let offsets: Vec<(i32, i64)> = partitions.iter().map(|partition| (*partition, offset)).collect();
        let outcome = member.commit(&offsets).await;
        offset += 1;
        match outcome {
            Ok(()) => tally.count_commit(began_ns),
            Err(error) => recover(&mut member, tally, error).await?,
        }
    }
}

/// Counts a failed commit and prepares the member for the next one.
async fn recover(member: &mut Member, tally: &Tally, error: ClientError) -> Result<(), BenchError> {
    match error.code() {
        Some(code) => {
            tally.interval_at(tally.clock.now_ns()).count_error(code.name(), 1);
            sleep(RETRY_PAUSE).await;
        }
        None if error.is_retriable() => tally.count_lost_connection(),
        None => return tally.fail(error),
    }
    // After a retriable failure, the next commit is rejected and the member rejoins then.
    if ClassicMember::must_rejoin(&error)
        && let Err(error) = member.rejoin().await
        && !error.is_retriable()
    {
        return tally.fail(error);
    }
    reconnect(member, tally).await
}

/// Restores the member's connection if it has none, retrying until the run ends.
async fn reconnect(member: &mut Member, tally: &Tally) -> Result<(), BenchError> {
    while tally.clock.now_ns() < tally.timeline.end_ns() && !tally.has_failed.get() {
        match member.connect().await {
            Ok(()) => return Ok(()),
            Err(error) if error.is_retriable() => sleep(RETRY_PAUSE).await,
            Err(error) => return tally.fail(error),
        }
    }
    Ok(())
}

/// Advances the timeline, so that intervals are published even if no commit completes.
async fn hand_over_seconds(tally: &Tally) -> Infallible {
    loop {
        sleep(TICK).await;
        tally.timeline.roll(tally.clock.now_ns());
    }
}
