//! A model test of the group coordinator: random members check its invariants and its recovery from crashes.
//!
//! Members follow the protocol or send arbitrary requests. A crash discards the coordinator and all unsent
//! responses, and a new coordinator replays the log. The log is compacted occasionally, like the real
//! partition.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use coord::config::group::GroupCoordinatorConfig;
use coord::coordinator::{Coordinator, CoordinatorRecord};
use coord::group::classic::ClassicGroupState;
use coord::group::{
    Group, GroupCoordinator, GroupRecord, GroupReply, Now, Output, ReplyToken, RequestContext,
};
use proptest::prelude::*;
use protocol::ErrorCode;
use protocol::messages::join_group::JoinGroupRequestProtocol;
use protocol::messages::leave_group::MemberIdentity;
use protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_fetch::OffsetFetchRequestGroup;
use protocol::messages::sync_group::SyncGroupRequestAssignment;
use protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use storage::clock::{MonotonicMs, ValidatedWallClockMs, WallClockMs};

const GROUPS: [&str; 2] = ["g", "h"];
const MEMBERS: usize = 5;
const GROUP_MAX_SIZE: usize = 3;

#[derive(Debug, Clone)]
enum Step {
    /// A member takes its next protocol step, unless it awaits a response.
    Poll(usize),
    /// A member joins, regardless of its state.
    Join {
        member: usize,
        forget_id: bool,
        protocols: u8,
    },
    Sync(usize),
    Heartbeat(usize),
    Leave(usize),
    Commit {
        member: usize,
        partition: i32,
        as_member: bool,
    },
    Advance(i64),
    /// Sets the offset of the wall clock, in milliseconds.
    SetClock(i64),
    /// The next append is rejected.
    RejectAppend,
    Crash,
    Compact,
    DeleteGroups,
    DeleteTopic,
}

fn step() -> impl Strategy<Value = Step> {
    let member = 0..MEMBERS;
    prop_oneof![
        20 => member.clone().prop_map(Step::Poll),
        4 => (member.clone(), any::<bool>(), 1..8u8)
            .prop_map(|(member, forget_id, protocols)| Step::Join { member, forget_id, protocols }),
        2 => member.clone().prop_map(Step::Sync),
        4 => member.clone().prop_map(Step::Heartbeat),
        1 => member.clone().prop_map(Step::Leave),
        6 => (member, 0..3i32, any::<bool>())
            .prop_map(|(member, partition, as_member)| Step::Commit { member, partition, as_member }),
        6 => prop_oneof![4 => 0..3_000i64, 2 => 3_000..20_000i64, 1 => Just(100_000_000)].prop_map(Step::Advance),
        1 => prop_oneof![Just(0), -100_000_000..100_000_000i64].prop_map(Step::SetClock),
        1 => Just(Step::RejectAppend),
        1 => Just(Step::Crash),
        1 => Just(Step::Compact),
        1 => Just(Step::DeleteGroups),
        1 => Just(Step::DeleteTopic),
    ]
}

/// The client-side state of a member.
#[derive(Debug, Default, Clone)]
struct Member {
    id: String,
    generation: i32,
    members_to_assign: Vec<String>,
    joined: bool,
    assignment: Option<Vec<u8>>,
    pending_request: Option<ReplyToken>,
}

/// The state of a group as observed in responses.
#[derive(Debug, Default)]
struct ObservedGroup {
    /// The highest generation in any response.
    generation: i32,
    /// The leader of each generation.
    leaders: BTreeMap<i32, String>,
    /// Assignments by generation and member id.
    assignments: BTreeMap<(i32, String), Vec<u8>>,
}

struct World {
    coordinator: GroupCoordinator,
    config: Rc<GroupCoordinatorConfig>,
    log: Vec<(Bytes, Option<Bytes>)>,
    now_ms: i64,
    wall_ahead_ms: i64,
    next_token: u64,
    owners: BTreeMap<ReplyToken, usize>,
    members: Vec<Member>,
    observed: BTreeMap<&'static str, ObservedGroup>,
    /// Offsets whose commit was acknowledged.
    committed: BTreeMap<(String, i32), i64>,
    next_offset: i64,
    rejects_append: bool,
    crashes: u64,
}

fn group_of(member: usize) -> &'static str {
    GROUPS[member % GROUPS.len()]
}

/// Members 0 and 1 are static.
fn instance_of(member: usize) -> Option<&'static str> {
    ["zero", "one"].get(member).copied()
}

impl World {
    fn new() -> Self {
        let config = Rc::new(GroupCoordinatorConfig {
            group_max_size: GROUP_MAX_SIZE as _,
            offsets_retention_minutes: 600,
            ..GroupCoordinatorConfig::default()
        });
        let mut world = World {
            coordinator: GroupCoordinator::new(config.clone(), 1),
            config,
            log: Vec::new(),
            now_ms: 1_000,
            wall_ahead_ms: 0,
            next_token: 0,
            owners: BTreeMap::new(),
            members: vec![Member::default(); MEMBERS],
            observed: GROUPS.iter().map(|group| (*group, ObservedGroup::default())).collect(),
            committed: BTreeMap::new(),
            next_offset: 0,
            rejects_append: false,
            crashes: 0,
        };
        let output = world.coordinator.on_loaded(world.now());
        world.apply(output);
        world
    }

    fn now(&self) -> Now {
        Now {
            monotonic: MonotonicMs(self.now_ms),
            wall: WallClockMs(self.now_ms + self.wall_ahead_ms),
            validated: ValidatedWallClockMs(self.now_ms + self.wall_ahead_ms.min(0)),
        }
    }

    fn apply(&mut self, mut output: Output) -> Vec<(ReplyToken, GroupReply)> {
        let mut replies = Vec::new();
        if self.rejects_append && !output.records.is_empty() {
            self.rejects_append = false;
            output =
                self.coordinator.on_append_rejected(output, ErrorCode::COORDINATOR_NOT_AVAILABLE, self.now());
        }
        for record in &output.records {
            let (key, value) = record.encode().unwrap();
            self.coordinator.replay(record);
            if let GroupRecord::OffsetCommit(key, None) = record {
                self.committed.remove(&(key.group.to_string(), key.partition));
            }
            self.log.push((key, value));
        }
        replies.extend(output.replies);
        for (token, reply) in &replies {
            self.receive(*token, reply);
        }
        self.check();
        replies
    }

    fn call(
        &mut self,
        member: usize,
        request: impl FnOnce(&mut GroupCoordinator, &RequestContext<'_>) -> Output,
    ) -> (ReplyToken, Option<GroupReply>) {
        self.next_token += 1;
        let token = ReplyToken(self.next_token);
        self.owners.insert(token, member);
        let client_id = format!("client-{member}");
        let context = RequestContext {
            api_version: if member == 4 { 3 } else { 5 },
            client_id: &client_id,
            client_host: "/10.0.0.1",
            rights: None,
            now: self.now(),
            token,
        };
        let output = request(&mut self.coordinator, &context);
        let replies = self.apply(output);
        (token, replies.into_iter().find(|(reply_token, _)| *reply_token == token).map(|(_, reply)| reply))
    }

    /// Delivers a response to its member, and checks it against the responses that other members received.
    fn receive(&mut self, token: ReplyToken, reply: &GroupReply) {
        let owner = self.owners.remove(&token).expect("every request gets one response");
        let observed = self.observed.get_mut(group_of(owner)).unwrap();
        let member = &mut self.members[owner];
        let is_current = member.pending_request == Some(token);
        if is_current {
            member.pending_request = None;
        }
        match reply {
            GroupReply::JoinGroup(reply) => match ErrorCode(reply.error_code) {
                ErrorCode::NONE => {
                    assert!(reply.generation_id >= observed.generation, "generations never go back");
                    observed.generation = reply.generation_id;
                    let is_leader = reply.leader == reply.member_id;
                    if is_leader && instance_of(owner).is_none() {
                        let leader = observed
                            .leaders
                            .entry(reply.generation_id)
                            .or_insert_with(|| reply.leader.to_string());
                        assert_eq!(*leader, reply.leader, "a generation has one leader");
                        assert!(
                            reply.members.iter().any(|member| member.member_id == reply.member_id)
                                || reply.members.is_empty()
                        );
                    }
                    if is_current {
                        member.id = reply.member_id.to_string();
                        member.generation = reply.generation_id;
                        member.members_to_assign =
                            reply.members.iter().map(|member| member.member_id.to_string()).collect();
                        (member.joined, member.assignment) = (true, None);
                    }
                }
                ErrorCode::MEMBER_ID_REQUIRED if is_current => member.id = reply.member_id.to_string(),
                ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID if is_current => {
                    *member = Member::default()
                }
                _ => {}
            },
            GroupReply::SyncGroup(reply) => match ErrorCode(reply.error_code) {
                ErrorCode::NONE if is_current => {
                    let key = (member.generation, member.id.clone());
                    let received = reply.assignment.to_vec();
                    let previous = observed.assignments.entry(key).or_insert_with(|| received.clone());
                    assert_eq!(*previous, received, "an assignment does not change within a generation");
                    member.assignment = Some(received);
                }
                ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID if is_current => {
                    *member = Member::default()
                }
                ErrorCode::NONE => {}
                _ if is_current => member.joined = false,
                _ => {}
            },
            GroupReply::Heartbeat(reply) => match ErrorCode(reply.error_code) {
                ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID
                    if member.pending_request.is_none() =>
                {
                    *member = Member::default();
                }
                ErrorCode::ILLEGAL_GENERATION | ErrorCode::REBALANCE_IN_PROGRESS => member.joined = false,
                _ => {}
            },
            _ => {}
        }
    }

    fn join(&mut self, index: usize, forget_id: bool, protocols: u8) {
        let id = if forget_id { String::new() } else { self.members[index].id.clone() };
        let names = ["a", "b", "c"].into_iter().enumerate().filter(|(bit, _)| protocols & (1 << bit) != 0);
        let protocols = names.map(|(_, name)| JoinGroupRequestProtocol {
            name: name.into(),
            metadata: subscription(name).into(),
            ..JoinGroupRequestProtocol::default()
        });
        let request = JoinGroupRequest {
            group_id: group_of(index).into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 15_000,
            member_id: id.into(),
            group_instance_id: instance_of(index).map(Into::into),
            protocol_type: "consumer".into(),
            protocols: protocols.collect(),
            ..JoinGroupRequest::default()
        };
        if forget_id {
            self.members[index] = Member::default();
        }
        self.expect_response(index);
        self.call(index, |coordinator, context| coordinator.join_group(context, &request));
    }

    /// Makes the member wait for the response to its next request, and ignore earlier ones.
    fn expect_response(&mut self, index: usize) {
        self.members[index].pending_request = Some(ReplyToken(self.next_token + 1));
    }

    fn sync(&mut self, index: usize) {
        let member = &self.members[index];
        let generation = member.generation;
        let assignments = member.members_to_assign.iter().map(|id| SyncGroupRequestAssignment {
            member_id: id.clone().into(),
            assignment: format!("{generation} {id}").into_bytes().into(),
            ..SyncGroupRequestAssignment::default()
        });
        let request = SyncGroupRequest {
            group_id: group_of(index).into(),
            generation_id: generation,
            member_id: member.id.clone().into(),
            group_instance_id: instance_of(index).map(Into::into),
            assignments: assignments.collect(),
            ..SyncGroupRequest::default()
        };
        self.expect_response(index);
        self.call(index, |coordinator, context| coordinator.sync_group(context, &request));
    }

    fn poll(&mut self, index: usize) {
        let member = &self.members[index];
        if member.pending_request.is_some() {
            return;
        }
        match (member.joined, &member.assignment) {
            (false, _) => self.join(index, false, 7),
            (true, None) => self.sync(index),
            (true, Some(_)) => self.heartbeat(index),
        }
    }

    fn heartbeat(&mut self, index: usize) {
        let member = &self.members[index];
        let request = HeartbeatRequest {
            group_id: group_of(index).into(),
            generation_id: member.generation,
            member_id: member.id.clone().into(),
            group_instance_id: instance_of(index).map(Into::into),
            ..HeartbeatRequest::default()
        };
        self.call(index, |coordinator, context| coordinator.heartbeat(context, &request));
    }

    fn leave(&mut self, index: usize) {
        let identity = MemberIdentity {
            member_id: self.members[index].id.clone().into(),
            group_instance_id: instance_of(index).map(Into::into),
            ..MemberIdentity::default()
        };
        let request = LeaveGroupRequest {
            group_id: group_of(index).into(),
            members: vec![identity],
            ..LeaveGroupRequest::default()
        };
        self.call(index, |coordinator, context| coordinator.leave_group(context, &request));
        if self.members[index].pending_request.is_none() {
            self.members[index] = Member::default();
        }
    }

    fn commit(&mut self, index: usize, partition: i32, as_member: bool) {
        self.next_offset += 1;
        let offset = self.next_offset;
        let member = &self.members[index];
        let request = OffsetCommitRequest {
            group_id: group_of(index).into(),
            generation_id_or_member_epoch: if as_member { member.generation } else { -1 },
            member_id: if as_member { member.id.clone().into() } else { "".into() },
            topics: vec![OffsetCommitRequestTopic {
                name: "topic".into(),
                partitions: vec![OffsetCommitRequestPartition {
                    partition_index: partition,
                    committed_offset: offset,
                    committed_metadata: Some("".into()),
                    ..OffsetCommitRequestPartition::default()
                }],
                ..OffsetCommitRequestTopic::default()
            }],
            ..OffsetCommitRequest::default()
        };
        let (_, reply) =
            self.call(index, |coordinator, context| coordinator.offset_commit(context, &request));
        let Some(GroupReply::OffsetCommit(reply)) = reply else { panic!("commits do not wait") };
        if reply.topics[0].partitions[0].error_code == 0 {
            self.committed.insert((group_of(index).to_owned(), partition), offset);
        }
        self.check();
    }

    fn advance(&mut self, ms: i64) {
        let end_ms = self.now_ms + ms;
        let mut rounds = 0;
        while let Some(due_ms) = self.coordinator.next_deadline_ms().filter(|due_ms| due_ms.0 <= end_ms) {
            self.now_ms = self.now_ms.max(due_ms.0);
            let output = self.coordinator.tick(self.now());
            self.apply(output);
            rounds += 1;
            assert!(rounds < 10_000, "timers keep firing");
        }
        self.now_ms = end_ms;
        // No request outlives the longest possible rebalance and session timeouts.
        if ms >= 100_000_000 {
            assert!(
                self.members.iter().all(|member| member.pending_request.is_none()),
                "a request waits forever"
            );
        }
    }

    fn replayed(&self) -> GroupCoordinator {
        let mut coordinator = GroupCoordinator::new(self.config.clone(), 1_000 + self.crashes);
        for (key, value) in &self.log {
            coordinator.replay(&GroupRecord::decode(key, value.as_deref()).unwrap());
        }
        coordinator
    }

    fn crash(&mut self) {
        self.crashes += 1;
        self.coordinator = self.replayed();
        let output = self.coordinator.on_loaded(self.now());
        self.owners.clear();
        for member in &mut self.members {
            if member.pending_request.take().is_some() {
                member.joined = false;
            }
        }
        // A generation without a recorded assignment may be reused after a crash.
        for (group_id, observed) in &mut self.observed {
            let generation = match self.coordinator.group(group_id) {
                Some(Group::Classic(group)) => group.generation_id(),
                _ => 0,
            };
            observed.generation = generation;
            observed.leaders.retain(|previous, _| *previous <= generation);
        }
        self.apply(output);
    }

    /// Keeps the last record of each key, and drops tombstones.
    fn compact(&mut self) {
        let last: BTreeMap<Bytes, usize> =
            self.log.iter().enumerate().map(|(index, (key, _))| (key.clone(), index)).collect();
        let log = std::mem::take(&mut self.log);
        let kept = log
            .into_iter()
            .enumerate()
            .filter(|(index, (key, value))| last[key] == *index && value.is_some());
        self.log = kept.map(|(_, record)| record).collect();
    }

    fn delete_groups(&mut self) {
        let groups = GROUPS.map(Into::into);
        let (_, reply) = self.call(0, |coordinator, context| coordinator.delete_groups(context, &groups));
        let Some(GroupReply::DeleteGroups(reply)) = reply else { panic!("deletions do not wait") };
        for result in reply.results.iter().filter(|result| result.error_code == 0) {
            assert!(
                self.committed.keys().all(|(group, _)| *group != result.group_id),
                "the group's offsets are deleted with it"
            );
            let observed = self.observed.get_mut(&*result.group_id).unwrap();
            *observed = ObservedGroup::default();
        }
    }

    fn run(&mut self, step: &Step) {
        match step {
            Step::Poll(member) => self.poll(*member),
            Step::Join { member, forget_id, protocols } => self.join(*member, *forget_id, *protocols),
            Step::Sync(member) if self.members[*member].pending_request.is_none() => self.sync(*member),
            Step::Sync(_) => {}
            Step::Heartbeat(member) => self.heartbeat(*member),
            Step::Leave(member) => self.leave(*member),
            Step::Commit { member, partition, as_member } => self.commit(*member, *partition, *as_member),
            Step::Advance(ms) => self.advance(*ms),
            Step::SetClock(ahead_ms) => self.wall_ahead_ms = *ahead_ms,
            Step::RejectAppend => self.rejects_append = true,
            Step::Crash => self.crash(),
            Step::Compact => self.compact(),
            Step::DeleteGroups => self.delete_groups(),
            Step::DeleteTopic => {
                let output = self.coordinator.on_topics_deleted(&["topic"]);
                self.apply(output);
            }
        }
        // The generation of a group that was removed starts over.
        for (group_id, observed) in &mut self.observed {
            if self.coordinator.group(group_id).is_none() {
                *observed = ObservedGroup::default();
            }
        }
    }

    /// Asserts the invariants.
    fn check(&self) {
        for (group_id, group) in self.coordinator.groups() {
            let Group::Classic(group) = group else { panic!("all members use the classic protocol") };
            // As in Kafka, a rebalance admits a full group in addition to the members that have not rejoined
            // yet.
            assert!(group.members().len() <= MEMBERS + GROUP_MAX_SIZE);
            let instances: BTreeSet<_> =
                group.members().filter_map(|member| member.group_instance_id.clone()).collect();
            let static_members = group.members().filter(|member| member.group_instance_id.is_some()).count();
            assert_eq!(instances.len(), static_members, "instance ids are unique");
            match group.state() {
                ClassicGroupState::Empty => assert_eq!(group.members().len(), 0),
                ClassicGroupState::Stable => {
                    assert!(group.members().len() > 0 && group.protocol_name().is_some());
                    assert!(group.leader_id().is_some_and(|leader| group.member(leader).is_some()));
                    for member in group.members() {
                        // The stored assignment equals the one that the member received, if any.
                        let received = self.observed[group_id]
                            .assignments
                            .get(&(group.generation_id(), member.member_id.to_string()));
                        assert!(received.is_none_or(|received| *received == *member.assignment));
                    }
                }
                _ => {}
            }
        }
        for ((group_id, partition), offset) in &self.committed {
            let committed = self.coordinator.offsets().get(group_id, "topic", *partition);
            assert!(
                committed.is_some_and(|committed| committed.offset >= *offset),
                "no committed offset is lost, and none goes back"
            );
        }
    }

    /// Asserts that replaying the log reproduces the coordinator's persistent state.
    fn check_replay(&self) {
        let replayed = self.replayed();
        assert_eq!(replayed.offsets(), self.coordinator.offsets());
        for (group_id, group) in self.coordinator.groups() {
            let Group::Classic(group) = group else { panic!("all members use the classic protocol") };
            if group.state() == ClassicGroupState::Stable {
                let Some(Group::Classic(copy)) = replayed.group(group_id) else {
                    panic!("{group_id} is lost")
                };
                let summaries = [group, copy].map(|group| {
                    let protocol = group.protocol_name().unwrap_or_default();
                    let members: Vec<_> = group
                        .members()
                        .map(|member| {
                            let timeouts = (member.session_timeout_ms, member.rebalance_timeout_ms);
                            let client = (member.client_id.clone(), member.client_host.clone());
                            let data = (member.metadata(protocol), member.assignment.clone());
                            (
                                member.member_id.clone(),
                                member.group_instance_id.clone(),
                                client,
                                timeouts,
                                data,
                            )
                        })
                        .collect();
                    let chosen = (group.protocol_type(), group.protocol_name(), group.leader_id());
                    (group.generation_id(), chosen.0, chosen.1, chosen.2, group.state_timestamp_ms(), members)
                });
                assert_eq!(summaries[0], summaries[1]);
            }
        }
        for (group_id, group) in replayed.groups() {
            let Group::Classic(group) = group else { panic!("all members use the classic protocol") };
            let has_state = !group.is_simple() || replayed.offsets().group(group_id).is_some();
            assert!(
                !has_state || self.coordinator.group(group_id).is_some(),
                "{group_id} was removed, but a replay restores it"
            );
        }
        let request = OffsetFetchRequestGroup {
            group_id: "g".into(),
            topics: None,
            ..OffsetFetchRequestGroup::default()
        };
        assert_eq!(replayed.offset_fetch(&request, true), self.coordinator.offset_fetch(&request, true));
    }
}

fn subscription(topic: &str) -> Vec<u8> {
    let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, u8::try_from(topic.len()).unwrap()];
    bytes.extend(topic.as_bytes());
    bytes.extend([0xff; 4]);
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: storage::sweep::cases(400), ..ProptestConfig::default() })]

    #[test]
    fn members_agree_offsets_are_kept_and_a_replay_restores_the_state(
        steps in prop::collection::vec(step(), 1..150),
    ) {
        let mut world = World::new();
        for step in &steps {
            world.run(step);
            world.check_replay();
        }
        world.advance(100_000_000);
        world.check_replay();
    }

    #[test]
    fn members_that_follow_the_protocol_form_a_stable_group(
        steps in prop::collection::vec(step(), 0..60),
    ) {
        let mut world = World::new();
        for step in &steps {
            world.run(step);
        }
        world.rejects_append = false;
        // The three members of `g`, which fill the group, poll once per second.
        for second in 0..200 {
            for member in [0, 2, 4] {
                world.poll(member);
            }
            world.advance(1_000);
            let _ = second;
        }
        let Some(Group::Classic(group)) = world.coordinator.group("g") else { panic!("no group") };
        prop_assert_eq!(group.state(), ClassicGroupState::Stable);
        prop_assert_eq!(group.members().len(), 3);
        for member in [0, 2, 4] {
            let expected = format!("{} {}", group.generation_id(), world.members[member].id);
            prop_assert_eq!(world.members[member].assignment.as_deref(), Some(expected.as_bytes()));
        }
    }
}
