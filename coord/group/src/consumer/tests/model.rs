//! A randomized model test of the consumer group invariants.
//!
//! Consumer protocol clients are well-behaved: they revoke partitions before acknowledging, use only assigned
//! partitions, drop all of them when fenced, and send heartbeats while they run. The test loses responses,
//! fails appends, kills, stops and restarts members, creates, grows and deletes topics, and crashes the
//! coordinator. Eager classic clients join the same group.

use std::collections::BTreeSet;

use coord_base::config::group::ConsumerGroupMigrationPolicy;
use proptest::prelude::*;

use super::super::ConsumerGroupState;
use super::classic::JoinParams;
use super::*;

const CLIENTS: usize = 6;
const CLASSIC_CLIENTS: usize = 3;
const TOPICS: [&str; 4] = ["ant", "bee", "cat", "dog"];
const HEARTBEAT_INTERVAL_MS: i64 = 5_000;

#[derive(Debug, Clone, PartialEq)]
enum Subscription {
    Names(Vec<usize>),
    Regex(&'static str),
}

#[derive(Debug, Clone)]
enum Step {
    /// A client starts, unless it is running. The flag selects static membership.
    Start(usize, Subscription, bool),
    /// A client leaves gracefully (temporarily, if it is static).
    Leave(usize),
    /// A client crashes.
    Kill(usize),
    /// A client sends a heartbeat. The response is lost if the flag is set.
    Heartbeat(usize, bool),
    /// A client sends a heartbeat whose records cannot be appended.
    FailedAppend(usize),
    /// A client applies the assignment that it last received.
    Apply(usize),
    /// A client changes its subscription.
    Subscribe(usize, Subscription),
    /// A classic client starts, unless it is running. It joins only if the group has members.
    StartClassic(usize),
    /// A classic client sends a heartbeat, and rejoins if required.
    HeartbeatClassic(usize),
    /// A classic client leaves gracefully (true) or crashes.
    StopClassic(usize, bool),
    /// Adds the given number of partitions to a topic, creating it if necessary. A count of 0 deletes the
    /// topic.
    Topic(usize, usize),
    /// Time advances, while all running clients apply assignments and send heartbeats on schedule.
    Wait(i64),
    /// The coordinator crashes.
    Crash,
}

#[derive(Debug, Clone)]
struct Client {
    id: String,
    instance: Option<String>,
    subscription: Subscription,
    /// The subscription that the coordinator has acknowledged.
    acked_subscription: Option<Subscription>,
    epoch: i32,
    /// The partitions that the client consumes.
    owned: Partitions,
    /// An assignment that the client has received but not applied yet.
    assignment: Option<Partitions>,
    /// Whether the next request includes all fields, as it does when joining and after an error or a lost
    /// response.
    send_full_request: bool,
}

/// An eager classic protocol client that subscribes to the first two topics.
#[derive(Debug, Clone, Default)]
struct ClassicClient {
    id: String,
    generation_id: i32,
    owned: Partitions,
    /// Whether the client must join or rejoin before it can consume.
    must_join: bool,
}

struct World {
    harness: Harness,
    clients: Vec<Option<Client>>,
    classic: Vec<Option<ClassicClient>>,
    /// How often each client has started. Each incarnation has its own member id.
    incarnations: [usize; CLIENTS],
    epochs: (i32, i32),
}

impl World {
    fn new() -> Self {
        // Downgrades are disabled, because classic groups are tested elsewhere.
        let config = GroupCoordinatorConfig {
            group_consumer_migration_policy: ConsumerGroupMigrationPolicy::Upgrade,
            ..GroupCoordinatorConfig::default()
        };
        World {
            harness: Harness::new(config, &[("ant", 3), ("bee", 5)]),
            clients: vec![None; CLIENTS],
            classic: vec![None; CLASSIC_CLIENTS],
            incarnations: [0; CLIENTS],
            epochs: (0, 0),
        }
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Start(index, subscription, is_static) => self.start(*index, subscription, *is_static),
            Step::Leave(index) => self.leave(*index),
            Step::Kill(index) => self.clients[*index] = None,
            Step::Heartbeat(index, lose_response) => self.heartbeat(*index, *lose_response, false),
            Step::FailedAppend(index) => self.heartbeat(*index, false, true),
            Step::Apply(index) => self.apply(*index),
            Step::Subscribe(index, subscription) => {
                if let Some(client) = &mut self.clients[*index] {
                    client.subscription = subscription.clone();
                }
            }
            Step::StartClassic(index) => {
                self.classic[*index]
                    .get_or_insert_with(|| ClassicClient { must_join: true, ..ClassicClient::default() });
                self.classic_heartbeat(*index);
            }
            Step::HeartbeatClassic(index) => self.classic_heartbeat(*index),
            Step::StopClassic(index, graceful) => {
                let stopped =
                    self.classic[*index].take().filter(|client| *graceful && self.has_member(&client.id));
                if let Some(client) = stopped {
                    self.harness.classic_leave(&client.id);
                }
            }
            Step::Topic(index, added) => self.change_topic(TOPICS[*index], *added),
            Step::Wait(ms) => self.wait(*ms),
            Step::Crash => self.harness.crash(),
        }
    }

    fn start(&mut self, index: usize, subscription: &Subscription, is_static: bool) {
        if self.clients[index].is_some() {
            return;
        }
        self.incarnations[index] += 1;
        self.clients[index] = Some(Client {
            id: format!("member-{index}-{}", self.incarnations[index]),
            instance: is_static.then(|| format!("instance-{index}")),
            subscription: subscription.clone(),
            acked_subscription: None,
            epoch: 0,
            owned: Partitions::default(),
            assignment: None,
            send_full_request: true,
        });
        self.heartbeat(index, false, false);
    }

    fn leave(&mut self, index: usize) {
        let Some(client) = self.clients[index].take() else { return };
        if client.epoch > 0 {
            let epoch = if client.instance.is_some() { -2 } else { -1 };
            let instance_id = client.instance.map(Into::into);
            self.harness.send(
                1,
                &ConsumerGroupHeartbeatRequest { instance_id, ..heartbeat_request(&client.id, epoch) },
            );
        }
    }

    fn heartbeat(&mut self, index: usize, lose_response: bool, fail_append: bool) {
        let Some(client) = &mut self.clients[index] else { return };
        if client.send_full_request {
            // The response to a full request repeats the assignment.
            client.assignment = None;
        }
        let mut request = ConsumerGroupHeartbeatRequest {
            instance_id: client.instance.clone().map(Into::into),
            // Omit the owned partitions until the assignment is applied: the coordinator would regard the
            // newly assigned partitions, which the list lacks, as revoked.
            topic_partitions: client.assignment.is_none().then(|| by_topic(&client.owned)),
            ..heartbeat_request(&client.id, client.epoch)
        };
        if client.send_full_request || client.acked_subscription.as_ref() != Some(&client.subscription) {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            let (names, regex) = match &client.subscription {
                Subscription::Names(names) => (names.iter().map(|name| TOPICS[*name].into()).collect(), ""),
                Subscription::Regex(regex) => (Vec::new(), *regex),
            };
            request.subscribed_topic_names = Some(names);
            request.subscribed_topic_regex = Some(regex.into());
        }
        let response = if fail_append {
            self.harness.send_with_failed_append(&request)
        } else {
            self.harness.send(1, &request)
        };
        let client = self.clients[index].as_mut().expect("the client is running");
        if lose_response {
            client.send_full_request = true;
            return;
        }
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => {
                assert!(response.member_epoch >= client.epoch, "the epoch of {} decreased", client.id);
                client.epoch = response.member_epoch;
                client.acked_subscription = Some(client.subscription.clone());
                client.send_full_request = false;
                if let Some(assignment) = assigned(&response) {
                    client.assignment = Some(assignment);
                }
            }
            ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::GROUP_ID_NOT_FOUND => {
                client.owned = Partitions::default();
                client.assignment = None;
                client.epoch = 0;
                client.send_full_request = true;
            }
            // The previous incarnation's session must expire first, or the append has failed.
            ErrorCode::UNRELEASED_INSTANCE_ID | ErrorCode::NOT_COORDINATOR => client.send_full_request = true,
            code => panic!("{code} for {request:?}: {:?}", response.error_message),
        }
    }

    /// Applies the pending assignment in one step. Real clients revoke partitions first and then add the new
    /// ones.
    fn apply(&mut self, index: usize) {
        if let Some(client) = &mut self.clients[index]
            && let Some(assignment) = client.assignment.take()
        {
            client.owned = assignment;
        }
    }

    fn has_member(&self, member_id: &str) -> bool {
        match self.harness.coordinator.group(GROUP) {
            Some(Group::Consumer(group)) => group.members().contains_key(member_id),
            _ => false,
        }
    }

    /// Simulates a classic client's heartbeat thread and its next poll in one step.
    fn classic_heartbeat(&mut self, index: usize) {
        let Some(client) = &mut self.classic[index] else { return };
        if !client.must_join {
            match self.harness.classic_heartbeat(&client.id, client.generation_id) {
                ErrorCode::NONE => {}
                ErrorCode::REBALANCE_IN_PROGRESS => client.must_join = true,
                ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION => {
                    *client = ClassicClient { must_join: true, ..ClassicClient::default() };
                }
                code => panic!("{code} for the heartbeat of {client:?}"),
            }
        }
        if client.must_join {
            client.owned = Partitions::default();
            let has_members = match self.harness.coordinator.group(GROUP) {
                Some(Group::Consumer(group)) => !group.is_empty(),
                _ => false,
            };
            // Joining an empty group would create a classic group.
            if has_members {
                self.classic_join(index);
            }
        }
    }

    fn classic_join(&mut self, index: usize) {
        let Some(client) = &mut self.classic[index] else { return };
        let params = JoinParams { member_id: &client.id, topics: &TOPICS[..2], ..JoinParams::default() };
        let token = self.harness.classic_join(&params);
        let joined = self.harness.take_join_response(token).expect("a consumer group responds immediately");
        assert_eq!(joined.error_code, 0);
        assert!(joined.generation_id >= client.generation_id, "the generation of {client:?} decreased");
        client.id = joined.member_id.to_string();
        client.generation_id = joined.generation_id;
        let sync_response = self.harness.classic_sync(&joined, &[]);
        match ErrorCode(sync_response.error_code) {
            ErrorCode::NONE => {
                client.owned = self.harness.assigned_partitions(&sync_response);
                client.must_join = false;
            }
            ErrorCode::REBALANCE_IN_PROGRESS => {}
            code => panic!("{code} for the SyncGroup of {client:?}"),
        }
    }

    fn change_topic(&mut self, name: &str, added: usize) {
        match (self.harness.topics.get(name), added) {
            (Some(_), 0) => self.harness.delete_topic(name),
            (Some((_, partitions)), added) => self.harness.set_topic(name, (partitions + added).min(12)),
            (None, 0) => {}
            (None, added) => self.harness.set_topic(name, added),
        }
    }

    fn wait(&mut self, ms: i64) {
        let until_ms = self.harness.now_ms + ms;
        while self.harness.now_ms < until_ms {
            self.harness.advance(HEARTBEAT_INTERVAL_MS.min(until_ms - self.harness.now_ms));
            for index in 0..CLIENTS {
                self.apply(index);
                self.heartbeat(index, false, false);
                self.check();
            }
            for index in 0..CLASSIC_CLIENTS {
                self.classic_heartbeat(index);
                self.check();
            }
        }
    }

    /// Checks the invariants that must hold after every step.
    fn check(&mut self) {
        let mut seen = BTreeSet::new();
        let consumers = self.clients.iter().flatten().map(|client| &client.owned);
        let classic = self.classic.iter().flatten().map(|client| &client.owned);
        for partition in consumers.chain(classic).flat_map(Partitions::iter) {
            assert!(seen.insert(partition), "two members use {partition}");
        }
        let Some(Group::Consumer(group)) = self.harness.coordinator.group(GROUP) else { return };
        let mut owned = BTreeSet::new();
        for (member_id, member) in group.members() {
            for partition in member.current.assigned.iter().chain(member.current.pending_revocation.iter()) {
                assert!(owned.insert(partition), "{partition} has two owners");
                assert_eq!(group.owner(partition), Some(member_id));
            }
            assert!(
                member.current.member_epoch <= group.assignment_epoch,
                "{member_id} is ahead of the assignment epoch"
            );
        }
        assert!(group.assignment_epoch <= group.group_epoch);
        let epochs = (group.group_epoch, group.assignment_epoch);
        assert!(epochs.0 >= self.epochs.0 && epochs.1 >= self.epochs.1, "an epoch decreased");
        self.epochs = epochs;
    }

    /// Checks that replaying the log reproduces the in-memory state.
    fn check_recovery(&self) {
        let recovered = self.harness.recovered();
        match (self.harness.coordinator.group(GROUP), recovered.group(GROUP)) {
            (Some(Group::Consumer(live)), Some(Group::Consumer(recovered))) => assert_eq!(live, recovered),
            (None, None) => {}
            (live, recovered) => panic!("in memory {live:?}, in the log {recovered:?}"),
        }
    }

    /// Checks that without further faults the group converges and every subscribed partition is consumed.
    fn check_convergence(&mut self) {
        // Wait for the sessions of old incarnations to expire, and for regular expressions to be refreshed
        // (10 s).
        self.wait(60_000 + 4 * HEARTBEAT_INTERVAL_MS);
        if self.clients.iter().flatten().next().is_none() {
            // Classic clients do not join an empty group.
            self.classic = vec![None; CLASSIC_CLIENTS];
            self.wait(i64::from(REBALANCE_TIMEOUT_MS));
        }
        let running = self.clients.iter().flatten().count() + self.classic.iter().flatten().count();
        let Some(Group::Consumer(group)) = self.harness.coordinator.group(GROUP) else {
            assert_eq!(running, 0);
            return;
        };
        assert_eq!(group.members().len(), running);
        let expected = if running == 0 { ConsumerGroupState::Empty } else { ConsumerGroupState::Stable };
        assert_eq!(group.state(), expected);
        let mut subscribed = BTreeSet::new();
        for client in self.clients.iter().flatten() {
            let names: Vec<&str> = match &client.subscription {
                Subscription::Names(names) => names.iter().map(|name| TOPICS[*name]).collect(),
                Subscription::Regex("[ab].*") => vec!["ant", "bee"],
                Subscription::Regex(_) => vec!["cat", "dog"],
            };
            for name in names.into_iter().filter(|name| self.harness.topics.contains_key(*name)) {
                subscribed
                    .extend(self.harness.partitions(name, 0..self.harness.topics[name].1 as i32).iter());
            }
        }
        if self.classic.iter().flatten().next().is_some() {
            for name in TOPICS[..2].iter().filter(|name| self.harness.topics.contains_key(**name)) {
                subscribed
                    .extend(self.harness.partitions(name, 0..self.harness.topics[*name].1 as i32).iter());
            }
        }
        let consumers = self.clients.iter().flatten().map(|client| &client.owned);
        let classic = self.classic.iter().flatten().map(|client| &client.owned);
        let consumed: BTreeSet<_> = consumers.chain(classic).flat_map(Partitions::iter).collect();
        assert_eq!(consumed, subscribed, "exactly the subscribed partitions are consumed");
        let before = self.harness.log.len();
        self.wait(4 * HEARTBEAT_INTERVAL_MS);
        assert_eq!(self.harness.log.len(), before, "a converged group writes no records");
    }
}

fn subscription() -> impl Strategy<Value = Subscription> {
    prop_oneof![
        4 => Just(Subscription::Names(vec![0, 1])),
        2 => prop::collection::btree_set(0..TOPICS.len(), 0..=TOPICS.len())
            .prop_map(|names| Subscription::Names(names.into_iter().collect())),
        1 => prop_oneof![Just(Subscription::Regex("[ab].*")), Just(Subscription::Regex("cat|dog"))],
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let client = || 0..CLIENTS;
    prop_oneof![
        6 => (client(), subscription(), prop::bool::weighted(0.3)).prop_map(|(index, subscription, is_static)| Step::Start(index, subscription, is_static)),
        2 => client().prop_map(Step::Leave),
        1 => client().prop_map(Step::Kill),
        8 => (client(), prop::bool::weighted(0.2)).prop_map(|(index, lose_response)| Step::Heartbeat(index, lose_response)),
        1 => client().prop_map(Step::FailedAppend),
        6 => client().prop_map(Step::Apply),
        1 => (client(), subscription()).prop_map(|(index, subscription)| Step::Subscribe(index, subscription)),
        1 => (0..CLASSIC_CLIENTS).prop_map(Step::StartClassic),
        2 => (0..CLASSIC_CLIENTS).prop_map(Step::HeartbeatClassic),
        1 => (0..CLASSIC_CLIENTS, any::<bool>()).prop_map(|(index, graceful)| Step::StopClassic(index, graceful)),
        1 => (0..TOPICS.len(), 0usize..4).prop_map(|(topic, added)| Step::Topic(topic, added)),
        2 => prop_oneof![Just(1_000), Just(11_000), Just(50_000)].prop_map(Step::Wait),
        1 => Just(Step::Crash),
    ]
}

proptest! {
    #[test]
    fn no_partition_has_two_consumers_and_each_subscribed_partition_eventually_has_one(
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut world = World::new();
        for step in &steps {
            world.step(step);
            world.check();
        }
        world.check_recovery();
        world.check_convergence();
        world.check_recovery();
    }
}
