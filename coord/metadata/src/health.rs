//! The health model: the problems that a cluster or a node can have, and their messages.
//!
//! `brokerctl cluster`, the console and the active controller's metrics each collect an [`Observation`] from
//! what they can reach. The readiness check and ZooKeeper's four-letter commands use [`ExclusionReason`].

use std::collections::BTreeMap;
use std::ops::AddAssign;

use coord_base::config::{TopicDefaults, replication_config};
use coord_base::names::is_internal;

use crate::{BrokerRegistration, MetadataImage, PartitionImage, TopicImage, advertised};

pub use storage::data_dir::FormatVersion;

/// The advice to the operator of a node that has committed metadata which the quorum has lost.
pub const DIVERGED_ADVICE: &str = "keep its data directory, which may hold the only copy, stop all nodes, and run 'brokerctl quorum recover' on it; see \"A voter was rolled back\" in docs/cluster.md";

/// The cause and the remedy of [`PartitionProblems::min_isr_mismatch`].
pub const MIN_ISR_MISMATCH_ADVICE: &str = "the controller has a higher default min.insync.replicas: use the same value on all nodes, or set it on the topic";

/// A class of problems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// The metadata quorum has no leader.
    NoController,
    /// A registered broker is fenced.
    BrokerDown,
    /// Brokers advertise the same address, or only some of them advertise loopback.
    AdvertisedAddress,
    /// A voter does not respond to the leader, or its vote does not count.
    VoterUnresponsive,
    /// A node has committed metadata that the quorum has lost.
    Diverged,
    /// A broker has set aside partitions or retained journal files.
    Strays,
    /// The quorum needs both of its voters, although an observer could be the third.
    TwoVoters,
    /// Partitions have no leader.
    Offline,
    /// Partitions have replicas that are not in sync.
    UnderReplicated,
    /// Partitions reject writes with `acks=all`.
    UnderMinIsr,
    /// A broker has damaged replicas.
    Damaged,
    /// A data directory of a broker has failed or is missing.
    DirectoryOffline,
    /// A broker rejects produce requests.
    ProduceRejected,
    /// A broker leads a partition of `__consumer_offsets` without coordinating its groups.
    CoordinatorUnavailable,
    /// A broker cannot upload, read or delete tiered records.
    TieringFailing,
    /// A share group cannot write its dead letters, so its partitions stop at their limit of locks.
    QueueBlocked,
    /// A mirror does not follow its source, or both clusters accept writes.
    Mirror,
    /// The caller's ACLs hide a part of the cluster's state.
    NotAuthorized,
}

impl ProblemKind {
    /// The kinds that the active controller can see. Each broker reports unavailable coordinators in a metric
    /// of its own.
    pub const VISIBLE_TO_CONTROLLER: [ProblemKind; 13] = [
        Self::NoController,
        Self::BrokerDown,
        Self::AdvertisedAddress,
        Self::VoterUnresponsive,
        Self::Diverged,
        Self::TwoVoters,
        Self::Offline,
        Self::UnderReplicated,
        Self::UnderMinIsr,
        Self::Damaged,
        Self::DirectoryOffline,
        Self::ProduceRejected,
        Self::Mirror,
    ];

    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoController => "no_controller",
            Self::BrokerDown => "broker_down",
            Self::AdvertisedAddress => "advertised_address",
            Self::VoterUnresponsive => "voter_silent",
            Self::Diverged => "diverged",
            Self::Strays => "strays",
            Self::TwoVoters => "two_voters",
            Self::Offline => "offline",
            Self::UnderReplicated => "under_replicated",
            Self::UnderMinIsr => "under_min_isr",
            Self::Damaged => "damaged",
            Self::DirectoryOffline => "directory_offline",
            Self::ProduceRejected => "produce_rejected",
            Self::CoordinatorUnavailable => "coordinator_unavailable",
            Self::TieringFailing => "tiering_failing",
            Self::QueueBlocked => "queue_blocked",
            Self::Mirror => "mirror",
            Self::NotAuthorized => "not_authorized",
        }
    }
}

/// A condition that makes a cluster unhealthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    /// A short description for operators.
    pub text: String,
}

impl Problem {
    /// A broker rejects produce requests.
    pub fn produce_rejected(broker: i32, cause: &str) -> Problem {
        let text = format!("broker {broker} is rejecting produce requests: {cause}");
        Problem { kind: ProblemKind::ProduceRejected, text }
    }

    /// Tiered storage fails on a broker.
    pub fn tiering_failing(broker: i32, cause: &str) -> Problem {
        Problem {
            kind: ProblemKind::TieringFailing,
            text: format!("tiered storage is failing on broker {broker}: {cause}"),
        }
    }

    /// Share partitions on a broker cannot write their dead letters.
    pub fn queue_blocked(broker: i32, cause: &str) -> Problem {
        Problem {
            kind: ProblemKind::QueueBlocked,
            text: format!("a queue is blocked on broker {broker}: {cause}"),
        }
    }

    /// A mirror has a problem, which affects all its topics if `topic` is empty.
    pub fn mirror(name: &str, topic: &str, message: &str) -> Problem {
        let text = match topic {
            "" => format!("mirror {name}: {message}"),
            _ => format!("mirror {name}, topic {topic}: {message}"),
        };
        Problem { kind: ProblemKind::Mirror, text }
    }

    /// The problems of all mirrors that fail the health check.
    pub fn of_mirrors(image: &MetadataImage) -> Vec<Problem> {
        let mut problems = Vec::new();
        for mirror in image.mirrors().iter() {
            let failures = mirror.all_problems(image).into_iter().filter(|problem| problem.kind.is_failure());
            problems
                .extend(failures.map(|found| Problem::mirror(&mirror.name, &found.topic, &found.message)));
        }
        problems
    }

    /// A broker has `count` directories in `strays/`.
    pub fn strays(broker: i32, count: usize) -> Problem {
        let noun = if count == 1 { "directory" } else { "directories" };
        let text = format!(
            "broker {broker} keeps {count} {noun} in strays/, with partition data or retained journal files that may be the only copy; see \"Stray partitions\" in docs/deletion.md"
        );
        Problem { kind: ProblemKind::Strays, text }
    }

    /// A broker runs without `count` of its data directories.
    pub fn directories_offline(broker: i32, count: usize) -> Problem {
        let description =
            if count == 1 { "a data directory".to_owned() } else { format!("{count} data directories") };
        let text =
            format!("broker {broker} runs without {description}; see 'brokerctl disk list' on its machine");
        Problem { kind: ProblemKind::DirectoryOffline, text }
    }

    /// A broker has `count` damaged replicas, of which `example` describes one.
    pub fn damaged(broker: i32, count: usize, example: &str) -> Problem {
        let count = pluralize(count, "damaged replica");
        let text = format!("broker {broker} has {count} ({example}); see 'brokerctl log repair'");
        Problem { kind: ProblemKind::Damaged, text }
    }
}

/// The reason why a node is not a working member of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ExclusionReason {
    /// The node has left the quorum, because the leader lacks entries that the node has committed.
    #[error("this node has committed metadata that the quorum has lost: {DIVERGED_ADVICE}")]
    Diverged,
    /// The node's data directory differs from the registered one, so its votes do not count.
    #[error("the cluster knows this node with another data directory")]
    DirectoryMismatch,
    /// A controller without a leader, or a broker that reaches no other node.
    #[error("no contact with the rest of the cluster")]
    Isolated,
    /// A broker without a controller. It still serves its partitions, and other brokers are probably in the
    /// same state.
    #[error("no contact with an active controller")]
    NoController,
}

impl ExclusionReason {
    /// Whether the node still reports ready. Without a quorum, taking every broker out of service would not
    /// help.
    pub fn stays_ready(self) -> bool {
        self == ExclusionReason::NoController
    }
}

/// The replica counts of one partition.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaCounts {
    pub has_leader: bool,
    pub replicas: usize,
    /// The number of `replicas` that a reassignment is adding.
    pub adding: usize,
    /// Whether the partition needs the added replicas to survive the loss of a node; see [`is_growing`].
    pub is_growing: bool,
    /// The size of the ISR.
    pub in_sync: usize,
    pub has_eligible_leader_replicas: bool,
    /// The topic's `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// The cluster's format version.
    pub format: FormatVersion,
}

impl ReplicaCounts {
    pub fn from_partition(
        state: &PartitionImage,
        min_insync_replicas: usize,
        format: FormatVersion,
    ) -> ReplicaCounts {
        ReplicaCounts {
            has_leader: state.leader.is_some(),
            replicas: state.replicas.len(),
            adding: state.adding_replicas.len(),
            is_growing: false,
            in_sync: state.in_sync_replicas.len(),
            has_eligible_leader_replicas: !state.eligible_leader_replicas.is_empty(),
            min_insync_replicas,
            format,
        }
    }

    /// The ISR size that the leader requires. Replicas that are being added count only in format version 1,
    /// where the controller may run an older release that counts them when it tracks eligible leaders.
    pub fn effective_min_insync_replicas(self) -> usize {
        let uncounted = if self.format >= FormatVersion::V2 { self.adding } else { 0 };
        let minimum = self.min_insync_replicas.min(self.replicas.saturating_sub(uncounted));
        // The controller relies on eligible replicas having every committed record, and its default of
        // `min.insync.replicas` may be higher than this broker's.
        if self.has_eligible_leader_replicas { minimum.max(self.in_sync + 1) } else { minimum }
    }

    /// The partition's contribution to the problem counts: each is 0 or 1.
    pub fn problems(self) -> PartitionProblems {
        let factor = self.replicas.saturating_sub(self.adding);
        let configured =
            ReplicaCounts { has_eligible_leader_replicas: false, ..self }.effective_min_insync_replicas();
        PartitionProblems {
            offline: usize::from(!self.has_leader),
            under_replicated: usize::from(
                self.in_sync < if self.is_growing { self.replicas } else { factor },
            ),
            under_min_isr: usize::from(self.in_sync < self.effective_min_insync_replicas()),
            min_isr_mismatch: usize::from(
                self.has_leader && self.has_eligible_leader_replicas && self.in_sync >= configured,
            ),
        }
    }
}

/// Whether a reassignment that removes `removing` replicas only raises the replication factor of an internal
/// topic, as the controller does when brokers join.
pub fn is_growing(topic: &str, removing: usize) -> bool {
    is_internal(topic) && removing == 0
}

/// The number of partitions with each problem.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionProblems {
    /// Partitions without a leader.
    pub offline: usize,
    /// Partitions with an out-of-sync replica. Replicas that are being added count only for a growing
    /// internal topic.
    pub under_replicated: usize,
    /// Partitions that reject writes with `acks=all`.
    pub under_min_isr: usize,
    /// Those of `under_min_isr` that meet this node's `min.insync.replicas`, but not the controller's.
    pub min_isr_mismatch: usize,
}

impl PartitionProblems {
    /// Counts the problems of a topic's partitions.
    pub fn for_topic(
        topic: &TopicImage,
        defaults: &TopicDefaults,
        format: FormatVersion,
    ) -> PartitionProblems {
        let min_isr = replication_config(&topic.configs, defaults).min_insync_replicas;
        let mut problems = PartitionProblems::default();
        for state in &topic.partitions {
            let is_growing = is_growing(&topic.name, state.removing_replicas.len());
            problems += ReplicaCounts { is_growing, ..ReplicaCounts::from_partition(state, min_isr, format) }
                .problems();
        }
        problems
    }

    pub fn has_any(self) -> bool {
        self != PartitionProblems::default()
    }
}

impl AddAssign for PartitionProblems {
    fn add_assign(&mut self, other: Self) {
        self.offline += other.offline;
        self.under_replicated += other.under_replicated;
        self.under_min_isr += other.under_min_isr;
        self.min_isr_mismatch += other.min_isr_mismatch;
    }
}

/// A member of the metadata quorum, as its leader sees it.
#[derive(Debug, Clone, Copy)]
pub struct Member {
    pub id: i32,
    /// `true` for a voter, `false` for an observer.
    pub is_voter: bool,
    /// Whether the member has responded to the leader recently, and knows the current membership.
    pub is_responding: bool,
    /// Whether the member has committed entries that the leader lacks.
    pub has_diverged: bool,
}

/// The observed state of a cluster at one moment.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The quorum has no leader.
    pub lacks_controller: bool,
    /// Registered brokers that are fenced.
    pub brokers_down: Vec<i32>,
    /// Empty if the leader did not describe the quorum.
    pub members: Vec<Member>,
    /// The totals over all topics.
    pub partitions: PartitionProblems,
    /// The problems that brokers report about themselves.
    pub reported: Vec<Problem>,
}

impl Observation {
    /// Builds the part of an observation that the metadata provides.
    pub fn from_metadata<'a>(
        brokers: impl Iterator<Item = &'a BrokerRegistration>,
        topics: impl Iterator<Item = &'a TopicImage>,
        defaults: &TopicDefaults,
        format: FormatVersion,
    ) -> Observation {
        let mut partitions = PartitionProblems::default();
        let mut damaged: BTreeMap<i32, (usize, String)> = BTreeMap::new();
        for topic in topics {
            partitions += PartitionProblems::for_topic(topic, defaults, format);
            for (index, state) in topic.indexed_partitions() {
                for broker in &state.damaged_replicas {
                    damaged.entry(broker.0).or_insert_with(|| (0, format!("{}-{index}", topic.name))).0 += 1;
                }
            }
        }
        let damaged =
            damaged.into_iter().map(|(broker, (count, first))| Problem::damaged(broker, count, &first));
        let (down, up): (Vec<_>, Vec<_>) = brokers.partition(|broker| broker.fenced);
        let degraded = up.iter().filter(|broker| !broker.log_dirs.offline.is_empty());
        let degraded =
            degraded.map(|broker| Problem::directories_offline(broker.id.0, broker.log_dirs.offline.len()));
        Observation {
            brokers_down: down.iter().map(|broker| broker.id.0).collect(),
            partitions,
            reported: damaged.chain(degraded).chain(advertised::problems(up.iter().copied())).collect(),
            ..Observation::default()
        }
    }

    /// Empty if the cluster is healthy.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut add = |kind: ProblemKind, text: String| problems.push(Problem { kind, text });
        if self.lacks_controller {
            add(ProblemKind::NoController, "the metadata quorum has no leader".to_owned());
        }
        let diverged: Vec<i32> =
            self.members.iter().filter(|member| member.has_diverged).map(|member| member.id).collect();
        for id in &diverged {
            let text =
                format!("node {id} has committed metadata that the quorum has lost: {DIVERGED_ADVICE}");
            add(ProblemKind::Diverged, text);
        }
        for id in self.brokers_down.iter().filter(|id| !diverged.contains(id)) {
            add(ProblemKind::BrokerDown, format!("broker {id} is down"));
        }
        let is_running = |id: &i32| !self.brokers_down.contains(id) && !diverged.contains(id);
        for Member { id, .. } in self.voters().filter(|voter| !voter.is_responding && is_running(&voter.id)) {
            add(
                ProblemKind::VoterUnresponsive,
                format!("voter {id} of the metadata quorum is not responding"),
            );
        }
        // A running observer is a candidate even if it is unresponsive, as it briefly is after each election
        // and membership change.
        let observers = self.members.iter().filter(|member| !member.is_voter && is_running(&member.id));
        let observer = observers.min_by_key(|member| !member.is_responding);
        if let Some(Member { id, .. }) = observer.filter(|_| self.voters().count() == 2) {
            let text = format!(
                "the metadata quorum has two voters and fails if either stops; add a third, for example with 'brokerctl quorum add {id}'"
            );
            add(ProblemKind::TwoVoters, text);
        }
        let PartitionProblems { offline, under_replicated, under_min_isr, min_isr_mismatch } =
            self.partitions;
        let under_min_isr_text = match min_isr_mismatch {
            0 => "under min.insync.replicas".to_owned(),
            count => format!("under min.insync.replicas ({count} because {MIN_ISR_MISMATCH_ADVICE})"),
        };
        for (kind, count, description) in [
            (
                ProblemKind::Offline,
                offline,
                "offline (start their brokers, or see 'brokerctl partition elect --unclean TOPIC')",
            ),
            (ProblemKind::UnderReplicated, under_replicated, "under-replicated"),
            (ProblemKind::UnderMinIsr, under_min_isr, under_min_isr_text.as_str()),
        ] {
            if count > 0 {
                add(kind, format!("{} {description}", pluralize(count, "partition")));
            }
        }
        problems.extend(self.reported.iter().cloned());
        problems
    }

    /// A caveat about a cluster of several nodes whose quorum is too small to survive a failure. Small
    /// clusters are set up that way on purpose, so it is not a problem.
    pub fn caveat(&self) -> Option<&'static str> {
        (self.members.len() > 1 && self.voters().count() < 3).then_some(
            "with fewer than three voters, the metadata quorum does not survive the failure of a voter",
        )
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_voter)
    }
}

pub(crate) fn pluralize(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use coord_base::types::BrokerId;

    use super::*;

    /// `V` is a voter and `O` an observer; lowercase means unresponsive. Ids start at 1.
    fn kinds(members: &str, brokers_down: &[i32]) -> Vec<ProblemKind> {
        let member = |(id, code): (i32, char)| Member {
            id,
            is_voter: code.eq_ignore_ascii_case(&'v'),
            is_responding: code.is_uppercase(),
            has_diverged: false,
        };
        let observation = Observation {
            members: (1..).zip(members.chars()).map(member).collect(),
            brokers_down: brokers_down.to_vec(),
            ..Observation::default()
        };
        observation.problems().iter().map(|problem| problem.kind).collect()
    }

    #[test]
    fn an_unresponsive_voter_is_reported_once_and_an_observer_never() {
        assert_eq!(kinds("VVVo", &[]), []);
        assert_eq!(kinds("VVv", &[]), [ProblemKind::VoterUnresponsive]);
        assert_eq!(kinds("VVv", &[3]), [ProblemKind::BrokerDown]);
    }

    #[test]
    fn an_adding_replica_counts_as_under_replicated_only_in_a_growing_internal_topic() {
        for (topic, removing, missing) in
            [("t", 0, 0), ("__consumer_offsets", 1, 0), ("__consumer_offsets", 0, 1)]
        {
            let is_growing = is_growing(topic, removing);
            let replication = ReplicaCounts {
                has_leader: true,
                replicas: 2,
                adding: 1,
                is_growing,
                in_sync: 1,
                has_eligible_leader_replicas: false,
                min_insync_replicas: 2,
                format: FormatVersion::V2,
            };
            assert_eq!(
                ReplicaCounts { format: FormatVersion::V1, ..replication }.problems().under_min_isr,
                1
            );
            assert_eq!(
                replication.problems(),
                PartitionProblems { under_replicated: missing, ..Default::default() }
            );
        }
    }

    #[test]
    fn an_isr_is_too_small_to_commit_while_other_replicas_are_eligible() {
        let mut partition =
            PartitionImage::new(BrokerId(1), [1, 2, 3].map(BrokerId).into(), [BrokerId(1)].into());
        let assess = |partition: &PartitionImage| {
            [1, 2, 3].map(|configured| {
                let counts = ReplicaCounts::from_partition(partition, configured, FormatVersion::V2);
                (counts.effective_min_insync_replicas(), counts.problems().under_min_isr)
            })
        };
        assert_eq!(assess(&partition), [(1, 0), (2, 1), (3, 1)]);
        partition.eligible_leader_replicas = [BrokerId(2)].into();
        assert_eq!(assess(&partition), [(2, 1), (2, 1), (3, 1)]);
    }

    #[test]
    fn two_voters_are_a_problem_only_while_a_third_could_be_added() {
        assert_eq!(kinds("VVO", &[]), [ProblemKind::TwoVoters]);
        assert_eq!(kinds("VVo", &[]), [ProblemKind::TwoVoters]);
        assert_eq!(kinds("VVo", &[3]), [ProblemKind::BrokerDown]);
        for members in ["VV", "VOO"] {
            assert_eq!(kinds(members, &[]), [], "{members}");
        }
    }

    #[test]
    fn strays_are_counted_as_directories_of_either_kind() {
        for (count, expected) in [(1, "1 directory"), (2, "2 directories")] {
            let text = Problem::strays(7, count).text;
            assert!(text.contains(expected) && text.contains("or retained journal files"), "{text}");
        }
    }
}
