//! A member of a classic group that consumes the data partitions. Rebalancing is eager: each member revokes
//! all its partitions before it rejoins, and the group leader computes the assignment.
//!
//! The member follows the same ownership rules as a [`super::ConsumerGroupMember`]. It owns no partitions
//! until a heartbeat of its generation has succeeded, because only then does it know when its session can
//! expire. JoinGroup and SyncGroup have a long timeout unless the connection breaks. After the faults have
//! ended they have none, so that a request that the coordinator forgets is detected.

use protocol::ErrorCode;

use super::assignment::{Assignment, assign};
use super::membership::{
    CoordinatorLocation, CoordinatorRequest, OffsetOperation, OwnedPartitions, Ownership,
    is_session_expiring, next_heartbeat_us, next_tick_us,
};
use super::{ClientBase, ClientEnv};
use crate::message::{ClassicOperation, ClassicRequest, ClassicResponse, Generation, Request, Response};
use crate::oracle::Oracle;
use crate::settings;

const GROUP: &str = "classics";
/// The group's partition of `__consumer_offsets`.
const COORDINATOR_PARTITION: usize = 0;
/// The timeout of JoinGroup and SyncGroup.
const JOIN_TIMEOUT_US: u64 = settings::REBALANCE_TIMEOUT_MS as u64 * 1_000 + settings::REQUEST_TIMEOUT_US;

#[derive(Debug, Clone, Copy)]
enum RequestKind {
    Join,
    Sync,
    Heartbeat,
    Leave,
    Offset(OffsetOperation),
}

impl RequestKind {
    /// Whether the response may depend on other members.
    fn waits_for_others(self) -> bool {
        matches!(self, RequestKind::Join | RequestKind::Sync)
    }
}

#[derive(Debug)]
pub(crate) struct ClassicMember {
    ownership: Ownership,
    base: ClientBase<CoordinatorRequest<RequestKind>>,
    /// Empty until the coordinator assigns an id.
    member_id: String,
    /// `None` if the member has to join.
    generation: Option<Generation>,
    has_synced: bool,
    /// The assignment that was received but not adopted yet.
    assignment: Option<OwnedPartitions>,
    /// Whether a heartbeat has succeeded in this generation.
    is_session_confirmed: bool,
    /// When the last successful heartbeat was sent, or when the member joined.
    last_heartbeat_us: u64,
    next_heartbeat_us: u64,
    /// The last generation in which the member received an assignment.
    last_generation: i32,
    /// The end of the downtime between two incarnations.
    down_until_us: u64,
}

impl ClassicMember {
    pub(crate) fn new(number: usize) -> Self {
        ClassicMember {
            ownership: Ownership::new(GROUP, number),
            base: ClientBase::default(),
            member_id: String::new(),
            generation: None,
            has_synced: false,
            assignment: None,
            is_session_confirmed: false,
            last_heartbeat_us: 0,
            next_heartbeat_us: 0,
            last_generation: 0,
            down_until_us: 0,
        }
    }

    pub(super) fn tick(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.base.refresh_metadata(env);
        self.abandon_requests(env);
        if self.generation.is_some() && is_session_expiring(self.last_heartbeat_us, env.now_us) {
            self.revoke_all(env);
        }
        if env.now_us >= self.down_until_us {
            self.advance(env);
        }
        next_tick_us(env)
    }

    /// Abandons requests that have timed out or whose connection has broken. Occasionally abandons a
    /// JoinGroup or SyncGroup early.
    fn abandon_requests(&mut self, env: &mut ClientEnv<'_>) {
        let (now_us, faults_ended) = (env.now_us, env.faults_ended);
        let abandons_early = !faults_ended && env.random.one_in(200);
        let lost = self.base.abandon_if(|sent_us, sent| {
            let (broker, connection) = sent.to;
            let is_timed_out = match sent.kind.waits_for_others() {
                true => !faults_ended && (abandons_early || now_us > sent_us + JOIN_TIMEOUT_US),
                false => now_us > sent_us + settings::REQUEST_TIMEOUT_US,
            };
            is_timed_out || connection.is_none() || env.connection(broker) != connection
        });
        for sent in lost {
            self.on_request_failed(sent.kind, env);
        }
    }

    /// Handles a request whose outcome is unknown, or that went to the wrong coordinator.
    fn on_request_failed(&mut self, kind: RequestKind, env: &mut ClientEnv<'_>) {
        self.base.needs_metadata = true;
        // After a failed SyncGroup, the member either retries it or rejoins.
        if matches!(kind, RequestKind::Sync) && env.random.one_in(2) {
            self.revoke_all(env);
        }
    }

    fn advance(&mut self, env: &mut ClientEnv<'_>) {
        if !env.faults_ended && env.random.one_in(300) {
            return self.restart(env);
        }
        if self.is_session_confirmed
            && env.random.one_in(3)
            && let Some(assignment) = self.assignment.take()
        {
            self.ownership.set_owned(assignment, env);
        }
        let Some(coordinator) = self.coordinator() else {
            self.base.needs_metadata = true;
            return;
        };
        let has_in_flight = |predicate: fn(RequestKind) -> bool| {
            self.base.in_flight.values().any(|(_, sent)| predicate(sent.kind))
        };
        let (is_waiting, is_busy) =
            (has_in_flight(RequestKind::waits_for_others), has_in_flight(|kind| !kind.waits_for_others()));
        let Some(generation) = &self.generation else {
            if self.base.in_flight.is_empty() {
                self.send(RequestKind::Join, ClassicOperation::Join, coordinator, env);
            }
            return;
        };
        if !self.has_synced && !is_waiting {
            let assignments = assign(generation, &self.base.metadata);
            self.send(RequestKind::Sync, ClassicOperation::Sync(assignments), coordinator, env);
        }
        if is_busy {
            return;
        }
        if env.now_us >= self.next_heartbeat_us {
            self.next_heartbeat_us = next_heartbeat_us(env);
            return self.send(RequestKind::Heartbeat, ClassicOperation::Heartbeat, coordinator, env);
        }
        let member = (&*self.member_id, self.generation_id());
        if let Some((operation, request)) =
            self.ownership.next_offset_request(&self.base.metadata, coordinator.id, member, env)
        {
            self.base.send_to_coordinator(RequestKind::Offset(operation), coordinator, request, env);
        }
    }

    fn coordinator(&self) -> Option<CoordinatorLocation> {
        CoordinatorLocation::find(&self.base.metadata, COORDINATOR_PARTITION)
    }

    fn generation_id(&self) -> i32 {
        self.generation.as_ref().map_or(-1, |generation| generation.id)
    }

    fn send(
        &mut self,
        kind: RequestKind,
        operation: ClassicOperation,
        coordinator: CoordinatorLocation,
        env: &mut ClientEnv<'_>,
    ) {
        let request = ClassicRequest {
            coordinator_partition: coordinator.id,
            group: GROUP.to_owned(),
            member_id: self.member_id.clone(),
            generation: self.generation_id(),
            operation,
        };
        self.base.send_to_coordinator(kind, coordinator, Request::Classic(request), env);
    }

    /// Leaves the group or crashes, and rejoins later as a new member. In-flight requests are abandoned.
    fn restart(&mut self, env: &mut ClientEnv<'_>) {
        self.revoke_all(env);
        if env.random.one_in(2)
            && !self.member_id.is_empty()
            && let Some(coordinator) = self.coordinator()
        {
            self.send(RequestKind::Leave, ClassicOperation::Leave, coordinator, env);
        }
        self.reset_member_id(env);
        self.down_until_us = env.now_us + env.random.between(10_000, 2_000_000);
    }

    fn reset_member_id(&mut self, env: &mut ClientEnv<'_>) {
        env.oracle.count("member id resets", 1);
        self.member_id.clear();
        self.revoke_all(env);
    }

    /// Revokes all partitions and abandons in-flight requests. The member has to rejoin.
    fn revoke_all(&mut self, env: &mut ClientEnv<'_>) {
        self.ownership.revoke_all(env);
        self.base.in_flight.clear();
        self.generation = None;
        self.has_synced = false;
        self.assignment = None;
        self.is_session_confirmed = false;
    }

    pub(super) fn on_response(&mut self, correlation_id: u64, response: &Response, env: &mut ClientEnv<'_>) {
        let Some(sent) = self.base.complete(correlation_id, response) else { return };
        if let RequestKind::Offset(operation) = sent.kind {
            let has_succeeded = self.ownership.on_offset_response(&sent.with_kind(operation), response, env);
            self.base.needs_metadata |= !has_succeeded;
            return;
        }
        match response {
            Response::Classic(result, epoch) if *epoch >= sent.epoch => match result {
                Ok(result) => self.on_success(&sent, result, env),
                Err(code) => self.on_error(sent.kind, *code, env),
            },
            _ => self.on_request_failed(sent.kind, env),
        }
    }

    fn on_error(&mut self, kind: RequestKind, code: ErrorCode, env: &mut ClientEnv<'_>) {
        match code {
            ErrorCode::UNKNOWN_MEMBER_ID => {
                env.oracle.count("members fenced", 1);
                self.reset_member_id(env);
            }
            // The member keeps its id, like the client library.
            ErrorCode::ILLEGAL_GENERATION | ErrorCode::REBALANCE_IN_PROGRESS => self.revoke_all(env),
            _ => self.on_request_failed(kind, env),
        }
    }

    fn on_success(
        &mut self,
        sent: &CoordinatorRequest<RequestKind>,
        response: &ClassicResponse,
        env: &mut ClientEnv<'_>,
    ) {
        match (sent.kind, response) {
            (RequestKind::Join, ClassicResponse::MemberIdRequired(member_id)) => {
                self.member_id = member_id.clone()
            }
            (RequestKind::Join, ClassicResponse::Joined(generation)) => self.on_joined(generation, env),
            (RequestKind::Sync, ClassicResponse::Assignment(bytes)) => self.on_synced(bytes, env),
            (RequestKind::Heartbeat, ClassicResponse::Ack) => {
                self.is_session_confirmed = true;
                self.last_heartbeat_us = sent.sent_us.max(self.last_heartbeat_us);
            }
            (kind, response) => self.fail(format!("receives {response:?} in response to {kind:?}"), env),
        }
    }

    fn on_joined(&mut self, generation: &Generation, env: &mut ClientEnv<'_>) {
        env.oracle.count("classic members joined", 1);
        let is_leader = generation.leader == self.member_id;
        if generation.member_id != self.member_id || is_leader != generation.members.contains(&self.member_id)
        {
            self.fail(format!("receives another member's JoinGroup response: {generation:?}"), env);
        }
        if generation.id < self.last_generation {
            self.fail(format!("regresses to generation {generation:?} after {}", self.last_generation), env);
        }
        self.generation = Some(generation.clone());
        self.last_heartbeat_us = env.now_us;
        self.next_heartbeat_us = env.now_us;
    }

    fn on_synced(&mut self, bytes: &[u8], env: &mut ClientEnv<'_>) {
        env.oracle.count("classic assignments", 1);
        let (Some(generation), assignment) = (&self.generation, Assignment::decode(bytes)) else { return };
        match assignment {
            Some(assignment)
                if (assignment.generation, &assignment.leader) == (generation.id, &generation.leader) =>
            {
                self.last_generation = generation.id;
                self.has_synced = true;
                self.assignment = Some(assignment.partitions);
            }
            assignment => self.fail(format!("gets {assignment:?} in generation {generation:?}"), env),
        }
    }

    fn fail(&self, text: String, env: &mut ClientEnv<'_>) {
        let ClassicMember { member_id, ownership, .. } = self;
        env.oracle.fail(None, format!("member {} ({member_id}) of {GROUP} {text}", ownership.number));
    }

    pub(super) fn pending_work(&self, oracle: &Oracle) -> Option<String> {
        let number = self.ownership.number;
        if !self.has_synced || self.assignment.is_some() {
            let in_flight: Vec<RequestKind> =
                self.base.in_flight.values().map(|(_, sent)| sent.kind).collect();
            return Some(format!("member {number} of {GROUP} has not rejoined, and waits for {in_flight:?}"));
        }
        self.ownership.pending_work(&self.base.metadata, oracle)
    }
}
