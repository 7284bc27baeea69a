//! A member of a streams group (KIP-1071). It runs active and standby tasks, and commits the offsets of the
//! active ones.
//!
//! It takes a while to adopt an assignment, and drops all tasks when it is fenced or its session may have
//! expired.

use std::collections::BTreeSet;

use protocol::ErrorCode;
use protocol::messages::streams_group_heartbeat::{
    AssignedTaskIds, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TaskIds,
    TopicInfo, Topology,
};

use super::share::{Home, Question, Share, Work, is_silent, next_heartbeat_us, next_turn_us};
use super::{Base, ClientEnv};
use crate::message::{Request, Response};
use crate::oracle::Oracle;
use crate::streams::{GROUP, PROCESSES, TOPICS, Task, Tasks};

/// The group's partition of `__consumer_offsets`.
const HOME: usize = 0;
/// Longer than a session, so that a member that sends heartbeats always revokes in time.
const REBALANCE_TIMEOUT_MS: i32 = 6_000;

#[derive(Debug, Clone, Copy)]
enum Sent {
    Heartbeat,
    Work(Work),
}

#[derive(Debug)]
pub struct StreamThread {
    share: Share,
    base: Base<Question<Sent>>,
    /// Each incarnation has its own member id.
    incarnation: u64,
    member_epoch: i32,
    running: Tasks,
    /// The assignment that was received but not adopted yet.
    pending: Option<Tasks>,
    /// When the last accepted heartbeat was sent.
    accepted_us: u64,
    next_heartbeat_us: u64,
}

impl StreamThread {
    /// The member with this index in [`PROCESSES`].
    pub fn new(number: usize) -> Self {
        StreamThread {
            share: Share::new(GROUP, number),
            base: Base::default(),
            incarnation: 0,
            member_epoch: 0,
            running: Tasks::default(),
            pending: None,
            accepted_us: 0,
            next_heartbeat_us: 0,
        }
    }

    fn member_id(&self) -> String {
        format!("thread-{}-{}", self.share.number, self.incarnation)
    }

    pub(super) fn turn(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.base.refresh(env);
        if !self.base.timed_out(env.now_us).is_empty() {
            self.request_failed();
        }
        if self.member_epoch > 0 && is_silent(self.accepted_us, env.now_us) {
            self.restart(env);
        }
        if env.random.one_in(3)
            && let Some(tasks) = self.pending.take()
        {
            self.run(tasks, env);
        }
        match Home::find(&self.base.metadata, HOME).filter(|_| !self.base.metadata.lacks_topics()) {
            None => self.base.wants_metadata = true,
            Some(home) if self.base.asked.is_empty() => self.send(home, env),
            Some(_) => {}
        }
        next_turn_us(env)
    }

    fn send(&mut self, home: Home, env: &mut ClientEnv<'_>) {
        if !env.is_ending && self.member_epoch > 0 && env.random.one_in(100) {
            if env.random.one_in(2) {
                self.send_heartbeat(-1, home, env);
            }
            self.restart(env);
            self.next_heartbeat_us = env.now_us + env.random.between(10_000, 1_000_000);
        } else if env.now_us >= self.next_heartbeat_us {
            self.next_heartbeat_us = next_heartbeat_us(env);
            self.send_heartbeat(self.member_epoch, home, env);
        } else if env.random.one_in(4)
            && let Some((work, request)) =
                self.share.work(&self.base.metadata, home.id, (&self.member_id(), self.member_epoch), env)
        {
            self.base.ask_coordinator(Sent::Work(work), home, request, env);
        }
    }

    fn send_heartbeat(&mut self, member_epoch: i32, home: Home, env: &mut ClientEnv<'_>) {
        let entry = |(id, partition): &Task| TaskIds {
            subtopology_id: id.clone().into(),
            partitions: vec![*partition],
            ..Default::default()
        };
        // A report would release the tasks that it is about to adopt.
        let reported = self.pending.is_none().then_some(&self.running);
        let request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.member_id().into(),
            member_epoch,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            process_id: Some(PROCESSES[self.share.number].into()),
            topology: (member_epoch == 0).then(topology),
            active_tasks: reported.map(|tasks| tasks.active.iter().map(entry).collect()),
            standby_tasks: reported.map(|tasks| tasks.standby.iter().map(entry).collect()),
            warmup_tasks: reported.map(|_| Vec::new()),
            ..Default::default()
        };
        self.base.ask_coordinator(
            Sent::Heartbeat,
            home,
            Request::StreamsHeartbeat(home.id, Box::new(request)),
            env,
        );
    }

    fn run(&mut self, tasks: Tasks, env: &mut ClientEnv<'_>) {
        let partitions = self.base.metadata.data_partitions();
        let inputs = partitions
            .filter(|partition| tasks.active.contains(&(partition.topic.clone(), partition.id.partition.0)));
        self.share.owns(inputs.map(|partition| partition.id).collect(), env);
        if let Some((id, partition)) = env.oracle.streams.set(self.share.number, tasks.clone()) {
            env.oracle.fail(
                None,
                format!("process {} runs task {id}_{partition} twice", PROCESSES[self.share.number]),
            );
        }
        if !tasks.standby.is_empty() {
            env.oracle.count("assignments with standby tasks", 1);
        }
        self.running = tasks;
    }

    fn restart(&mut self, env: &mut ClientEnv<'_>) {
        self.incarnation += 1;
        self.base.asked.clear();
        self.abandon_tasks(env);
    }

    fn abandon_tasks(&mut self, env: &mut ClientEnv<'_>) {
        (self.member_epoch, self.pending) = (0, None);
        self.run(Tasks::default(), env);
    }

    /// The next heartbeat reports the running tasks, and its response corrects them.
    fn request_failed(&mut self) {
        self.pending = None;
        self.base.wants_metadata = true;
    }

    pub(super) fn response(&mut self, number: u64, response: &Response, env: &mut ClientEnv<'_>) {
        let Some(question) = self.base.answered(number, response) else { return };
        match (question.what, response) {
            (Sent::Heartbeat, Response::StreamsHeartbeat(response, epoch)) if *epoch >= question.epoch => {
                match ErrorCode(response.error_code) {
                    ErrorCode::NONE => self.accepted(question.asked_us, response, env),
                    ErrorCode::FENCED_MEMBER_EPOCH
                    | ErrorCode::UNKNOWN_MEMBER_ID
                    | ErrorCode::GROUP_ID_NOT_FOUND => self.abandon_tasks(env),
                    _ => self.request_failed(),
                }
            }
            (Sent::Heartbeat, _) => self.request_failed(),
            (Sent::Work(work), _) => {
                self.base.wants_metadata |= !self.share.worked(&question.with(work), response, env)
            }
        }
    }

    fn accepted(
        &mut self,
        sent_us: u64,
        response: &StreamsGroupHeartbeatResponse<'_>,
        env: &mut ClientEnv<'_>,
    ) {
        if response.member_epoch < self.member_epoch {
            env.oracle.fail(
                None,
                format!("the epoch of {} decreases to {}", self.member_id(), response.member_epoch),
            );
        }
        (self.member_epoch, self.accepted_us) = (response.member_epoch, sent_us);
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            self.pending = Some(Tasks { active: task_set(active), standby: task_set(standby) });
        }
    }

    pub(super) fn unfinished(&self, oracle: &Oracle) -> Option<String> {
        let (standbys, tasks) =
            (oracle.streams.standby_count(), self.base.metadata.data_partitions().count());
        self.share
            .unfinished(&self.base.metadata, oracle)
            .or_else(|| (standbys != tasks).then(|| format!("{standbys} of {tasks} tasks have a standby")))
    }
}

fn task_set(entries: &[AssignedTaskIds<'_>]) -> BTreeSet<Task> {
    entries
        .iter()
        .flat_map(|entry| {
            entry.partitions.iter().map(|partition| (entry.subtopology_id.to_string(), *partition))
        })
        .collect()
}

fn topology() -> Topology<'static> {
    let subtopologies = TOPICS.map(|topic| Subtopology {
        subtopology_id: topic.into(),
        source_topics: vec![topic.into()],
        state_changelog_topics: vec![TopicInfo { name: topic.into(), ..Default::default() }],
        ..Default::default()
    });
    Topology { subtopologies: subtopologies.into(), ..Default::default() }
}
