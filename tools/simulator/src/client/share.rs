//! Code common to the members of classic, consumer and streams groups: coordinator lookup, partition
//! ownership, and offset commits and fetches.

use std::collections::BTreeSet;

use coord::types::{BrokerId, LeaderEpoch};
use protocol::ErrorCode;
use storage::TopicIdPartition;

use super::{Base, ClientEnv};
use crate::message::{ClusterMetadata, OFFSETS_TOPIC, OffsetOf, Request, Response};
use crate::oracle::Oracle;
use crate::settings;

/// A member revokes its partitions this long before its session can expire, to allow for clock drift.
const CAUTION_US: u64 = 45_000;
/// The minimum interval between heartbeats.
const HEARTBEAT_US: u64 = 80_000;

pub(super) type Owned = BTreeSet<TopicIdPartition>;

/// A group's partition of `__consumer_offsets`, and its leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct Home {
    pub id: TopicIdPartition,
    pub leader: BrokerId,
}

impl Home {
    /// Looks up partition `index` of `__consumer_offsets` in the cached metadata. Returns `None` if no leader
    /// is known.
    pub fn find(metadata: &ClusterMetadata, index: usize) -> Option<Home> {
        let mut partitions = metadata.partitions.iter().filter(|partition| partition.topic == OFFSETS_TOPIC);
        let home = partitions.nth(index)?;
        home.leader.is_some().then_some(Home { id: home.id, leader: home.leader })
    }
}

/// The context of an in-flight request to a coordinator.
#[derive(Debug, Clone, Copy)]
pub(super) struct Question<W> {
    pub asked_us: u64,
    /// The coordinator's epoch when the request was sent. A response from an earlier epoch may be stale.
    pub epoch: LeaderEpoch,
    /// The destination broker and the connection id.
    pub to: (BrokerId, Option<u64>),
    pub what: W,
}

impl<W> Base<Question<W>> {
    pub(super) fn ask_coordinator(&mut self, what: W, home: Home, request: Request, env: &mut ClientEnv<'_>) {
        let question = Question {
            asked_us: env.now_us,
            epoch: env.leader_epoch(home.id),
            to: (home.leader, env.connection(home.leader)),
            what,
        };
        self.ask(home.leader, question, request, env);
    }
}

impl<W> Question<W> {
    pub fn with<V>(&self, what: V) -> Question<V> {
        Question { asked_us: self.asked_us, epoch: self.epoch, to: self.to, what }
    }
}

/// A request for the offset of an owned partition.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    Commit(TopicIdPartition, i64),
    Fetch(TopicIdPartition),
}

/// The partitions that one member owns.
#[derive(Debug)]
pub(super) struct Share {
    pub group: &'static str,
    /// The member's index in the group.
    pub number: usize,
    owned: Owned,
}

impl Share {
    pub fn new(group: &'static str, number: usize) -> Self {
        Share { group, number, owned: Owned::new() }
    }

    pub fn owned(&self) -> &Owned {
        &self.owned
    }

    /// Replaces the owned partitions, and reports them to the oracle.
    pub fn owns(&mut self, owned: Owned, env: &mut ClientEnv<'_>) {
        self.owned = owned;
        env.oracle.owns(self.group, self.number, &self.owned);
    }

    pub fn drop_all(&mut self, env: &mut ClientEnv<'_>) {
        self.owns(Owned::new(), env);
    }

    /// Builds an offset commit or fetch for a random owned partition. `member` is the member id and epoch.
    pub fn work(
        &self,
        metadata: &ClusterMetadata,
        home: TopicIdPartition,
        member: (&str, i32),
        env: &mut ClientEnv<'_>,
    ) -> Option<(Work, Request)> {
        let owned: Vec<TopicIdPartition> = self.owned.iter().copied().collect();
        let id = env.random.pick(&owned).copied()?;
        let topic = metadata.partition(id)?.topic.clone();
        let of = OffsetOf { home, group: self.group.to_owned(), topic, partition: id.partition.0 };
        if env.is_ending || env.random.one_in(3) {
            return Some((Work::Fetch(id), Request::FetchOffset(of)));
        }
        let offset = env.oracle.offset_to_commit(self.group, id);
        let member = Some((member.0.to_owned(), member.1));
        Some((Work::Commit(id, offset), Request::CommitOffset(of, offset, member)))
    }

    /// Returns a description unless every partition has an owner in the group.
    pub fn unfinished(&self, metadata: &ClusterMetadata, oracle: &Oracle) -> Option<String> {
        let (owned, all) = (oracle.owned_partitions(self.group), metadata.data_partitions().count());
        (owned != all)
            .then(|| format!("of {all} partitions {owned} have an owner in the group {}", self.group))
    }

    /// Reports the outcome of an offset request to the oracle. Returns whether the request succeeded.
    pub fn worked(&self, question: &Question<Work>, response: &Response, env: &mut ClientEnv<'_>) -> bool {
        match (question.what, response) {
            (Work::Commit(id, offset), Response::OffsetCommitted(ErrorCode::NONE)) => {
                if self.owned.contains(&id) {
                    env.oracle.offset_committed(self.group, id, offset);
                }
                true
            }
            (Work::Fetch(id), Response::Offset(found, epoch)) if *epoch >= question.epoch => {
                if self.owned.contains(&id) {
                    env.oracle.offset_found(self.group, id, *found);
                }
                true
            }
            _ => false,
        }
    }
}

/// Whether the session may expire soon, given the send time of the last successful heartbeat.
pub(super) fn is_silent(heard_us: u64, now_us: u64) -> bool {
    now_us + CAUTION_US > heard_us + settings::GROUP_SESSION_MS as u64 * 1_000
}

/// The time of the next heartbeat, if one is sent now.
pub(super) fn next_heartbeat_us(env: &mut ClientEnv<'_>) -> u64 {
    env.now_us + env.random.between(HEARTBEAT_US, 2 * HEARTBEAT_US)
}

/// The time of a member's next tick, which is early enough to detect an expiring session.
pub(super) fn next_turn_us(env: &mut ClientEnv<'_>) -> u64 {
    env.now_us + env.random.between(10_000, 30_000)
}
