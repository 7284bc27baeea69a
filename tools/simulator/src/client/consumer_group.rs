//! A member of a consumer group (KIP-848) that subscribes to the data topics and commits offsets for its
//! partitions.
//!
//! It revokes partitions before it reports the revocation, uses only assigned partitions, and revokes all of
//! them when it is fenced or its session may have expired. A partition must therefore have at most one owner
//! at any time.

use protocol::ErrorCode;
use storage::TopicIdPartition;

use super::membership::{
    CoordinatorLocation, CoordinatorRequest, OffsetOperation, OwnedPartitions, Ownership,
    is_session_expiring, next_heartbeat_us, next_tick_us,
};
use super::{ClientBase, ClientEnv};
use crate::message::{GroupHeartbeat, Request, Response};
use crate::oracle::Oracle;

const GROUP: &str = "sharers";
/// The group's partition of `__consumer_offsets`.
const COORDINATOR_PARTITION: usize = 1;

#[derive(Debug, Clone, Copy)]
enum RequestKind {
    Heartbeat,
    Offset(OffsetOperation),
}

#[derive(Debug)]
pub(crate) struct ConsumerGroupMember {
    ownership: Ownership,
    base: ClientBase<CoordinatorRequest<RequestKind>>,
    /// Each incarnation has its own member id.
    incarnation: u64,
    member_epoch: i32,
    /// The assignment that was received but not adopted yet.
    assignment: Option<OwnedPartitions>,
    /// Whether the next heartbeat includes all fields, as it does when joining and after a failed heartbeat.
    needs_full_heartbeat: bool,
    /// When the last successful heartbeat was sent.
    last_heartbeat_us: u64,
    next_heartbeat_us: u64,
    /// The end of the downtime between two incarnations.
    down_until_us: u64,
}

impl ConsumerGroupMember {
    pub(crate) fn new(number: usize) -> Self {
        ConsumerGroupMember {
            ownership: Ownership::new(GROUP, number),
            base: ClientBase::default(),
            incarnation: 1,
            member_epoch: 0,
            assignment: None,
            needs_full_heartbeat: true,
            last_heartbeat_us: 0,
            next_heartbeat_us: 0,
            down_until_us: 0,
        }
    }

    fn member_id(&self) -> String {
        format!("member-{}-{}", self.ownership.number, self.incarnation)
    }

    pub(super) fn tick(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.base.refresh_metadata(env);
        if !self.base.take_timed_out(env.now_us).is_empty() {
            self.base.needs_metadata = true;
            self.needs_full_heartbeat = true;
            self.assignment = None;
        }
        if self.member_epoch > 0 && is_session_expiring(self.last_heartbeat_us, env.now_us) {
            self.reset_member_id(env);
        }
        if env.now_us >= self.down_until_us {
            self.advance(env);
        }
        next_tick_us(env)
    }

    fn advance(&mut self, env: &mut ClientEnv<'_>) {
        if !env.faults_ended && self.member_epoch > 0 && env.random.one_in(300) {
            return self.restart(env);
        }
        if env.random.one_in(3)
            && let Some(assignment) = self.assignment.take()
        {
            self.ownership.set_owned(assignment, env);
        }
        if !self.base.in_flight.is_empty() {
            return;
        }
        let Some(coordinator) = self.coordinator() else {
            self.base.needs_metadata = true;
            return;
        };
        if env.now_us >= self.next_heartbeat_us {
            self.next_heartbeat_us = next_heartbeat_us(env);
            return self.send_heartbeat(self.member_epoch, coordinator, env);
        }
        if self.assignment.is_some() {
            return;
        }
        let member_id = self.member_id();
        let member = (&*member_id, self.member_epoch);
        if let Some((operation, request)) =
            self.ownership.next_offset_request(&self.base.metadata, coordinator.id, member, env)
        {
            self.base.send_to_coordinator(RequestKind::Offset(operation), coordinator, request, env);
        }
    }

    fn coordinator(&self) -> Option<CoordinatorLocation> {
        CoordinatorLocation::find(&self.base.metadata, COORDINATOR_PARTITION)
    }

    fn send_heartbeat(
        &mut self,
        member_epoch: i32,
        coordinator: CoordinatorLocation,
        env: &mut ClientEnv<'_>,
    ) {
        if self.needs_full_heartbeat {
            // The response will repeat the full assignment.
            self.assignment = None;
        }
        let heartbeat = GroupHeartbeat {
            coordinator_partition: coordinator.id,
            group: GROUP.to_owned(),
            member_id: self.member_id(),
            member_epoch,
            // Reporting the owned partitions now would release those that the member is about to adopt.
            owned: self.assignment.is_none().then(|| self.ownership.owned().iter().copied().collect()),
            is_full: self.needs_full_heartbeat,
        };
        self.base.send_to_coordinator(
            RequestKind::Heartbeat,
            coordinator,
            Request::GroupHeartbeat(heartbeat),
            env,
        );
    }

    /// Leaves the group or crashes, and rejoins later as a new member.
    fn restart(&mut self, env: &mut ClientEnv<'_>) {
        if env.random.one_in(2)
            && let Some(coordinator) = self.coordinator()
        {
            self.ownership.revoke_all(env);
            self.send_heartbeat(-1, coordinator, env);
        }
        self.reset_member_id(env);
        self.down_until_us = env.now_us + env.random.between(10_000, 2_000_000);
    }

    fn reset_member_id(&mut self, env: &mut ClientEnv<'_>) {
        env.oracle.count("member id resets", 1);
        self.incarnation += 1;
        self.base.in_flight.clear();
        self.revoke_all(env);
    }

    fn revoke_all(&mut self, env: &mut ClientEnv<'_>) {
        self.member_epoch = 0;
        self.ownership.revoke_all(env);
        self.assignment = None;
        self.needs_full_heartbeat = true;
    }

    pub(super) fn on_response(&mut self, correlation_id: u64, reply: &Response, env: &mut ClientEnv<'_>) {
        let Some(sent) = self.base.complete(correlation_id, reply) else { return };
        match (sent.kind, reply) {
            (RequestKind::Heartbeat, Response::GroupHeartbeat(result, epoch)) if *epoch >= sent.epoch => {
                match result {
                    Ok((member_epoch, assignment)) => {
                        self.on_heartbeat_accepted(&sent, *member_epoch, assignment, env)
                    }
                    Err(
                        ErrorCode::FENCED_MEMBER_EPOCH
                        | ErrorCode::UNKNOWN_MEMBER_ID
                        | ErrorCode::GROUP_ID_NOT_FOUND,
                    ) => {
                        env.oracle.count("members fenced", 1);
                        self.revoke_all(env);
                    }
                    Err(_) => self.needs_full_heartbeat = true,
                }
            }
            (RequestKind::Heartbeat, _) => {
                self.needs_full_heartbeat = true;
                self.base.needs_metadata = true;
            }
            (RequestKind::Offset(operation), response) => {
                let has_succeeded =
                    self.ownership.on_offset_response(&sent.with_kind(operation), response, env);
                self.base.needs_metadata |= !has_succeeded;
            }
        }
    }

    fn on_heartbeat_accepted(
        &mut self,
        sent: &CoordinatorRequest<RequestKind>,
        member_epoch: i32,
        assignment: &Option<Vec<TopicIdPartition>>,
        env: &mut ClientEnv<'_>,
    ) {
        if member_epoch < self.member_epoch {
            let text = format!("the epoch of {} decreases to {member_epoch}", self.member_id());
            env.oracle.fail(None, text);
        }
        self.member_epoch = member_epoch;
        self.last_heartbeat_us = sent.sent_us;
        self.needs_full_heartbeat = false;
        if let Some(assignment) = assignment {
            env.oracle.count("consumer group assignments", 1);
            self.assignment = Some(assignment.iter().copied().collect());
        }
    }

    pub(super) fn pending_work(&self, oracle: &Oracle) -> Option<String> {
        self.ownership.pending_work(&self.base.metadata, oracle)
    }
}
