//! The parameters and timeouts of a run.

use std::time::Duration;

use coord::planted::Planted;

/// The clients that run in addition to producers, consumers and the admin client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Consumer groups and a streams group, with several members.
    Groups,
    /// Transactional consume-transform-produce clients and a read_committed consumer.
    Transactions,
    /// ZooKeeper client sessions.
    Znodes,
    /// Members of a share group, beside the clients of `transactions`.
    Queues,
    /// `transactions` or `queues` on tiered topics, followed by a restore. Never chosen at random.
    Tiering,
    /// Nodes that change the schema registry. Never chosen at random.
    Schemas,
    /// Two clusters, which mirror each other in turn. Never chosen at random.
    Mirroring,
}

impl Workload {
    /// Four consecutive seeds share a workload, so that it runs with each cluster size.
    pub(super) fn for_seed(seed: u64) -> Self {
        [Workload::Groups, Workload::Transactions, Workload::Znodes, Workload::Queues]
            [(seed / 4 % 4) as usize]
    }

    /// The workload that exercises the rule which `bug` breaks.
    pub fn for_bug(bug: coord::planted::PlantedBug) -> Self {
        match bug {
            _ if bug.affects_replication() || bug.affects_repair() || bug.affects_streams() => {
                Workload::Groups
            }
            coord::planted::PlantedBug::SchemaAppendUnchecked => Workload::Schemas,
            _ if bug.affects_mirroring() => Workload::Mirroring,
            _ if bug.affects_tiering() => Workload::Tiering,
            _ if bug.affects_share_groups() => Workload::Queues,
            _ if bug.affects_znodes() => Workload::Znodes,
            _ => Workload::Transactions,
        }
    }

    /// Whether the internal topics are compacted.
    pub(super) fn compacts(self) -> bool {
        self != Workload::Groups
    }
}

/// The parameters of a run, other than its seed.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The number of brokers. The first three are quorum voters, and the others are observers.
    pub brokers: i32,
    /// The number of events before the faults end.
    pub steps: u64,
    /// The planted bug, if any, which verifies that the checks detect errors.
    pub planted: Planted,
    /// Whether every topic allows unclean elections, which lose data that the checks must report.
    pub allows_unclean_election: bool,
    /// Whether all wall clocks agree and never jump.
    pub has_exact_clocks: bool,
    /// If `None`, the seed selects the workload.
    pub workload: Option<Workload>,
    /// Whether the trace records lines in addition to its hash.
    pub is_tracing: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            brokers: 3,
            steps: 20_000,
            planted: Planted::default(),
            allows_unclean_election: false,
            has_exact_clocks: false,
            workload: None,
            is_tracing: false,
        }
    }
}

impl Settings {
    /// Plants `bug`, and selects the workload that exercises it.
    pub fn with_planted(self, bug: coord::planted::PlantedBug) -> Self {
        let planted = Planted::bug(bug);
        // This bug is planted through a topic config.
        let allows_unclean_election = bug == coord::planted::PlantedBug::UncleanElection;
        let workload = Some(Workload::for_bug(bug));
        Settings { planted, allows_unclean_election, workload, ..self }
    }
}

/// The number of brokers that are also controllers.
pub(crate) const CONTROLLERS: i32 = 3;
/// How often a broker checks its wall clock and whether log maintenance is due. Like every value whose name
/// ends in `_us`, it is in microseconds of virtual time.
pub(crate) const TICK_US: u64 = 100_000;
/// `controller.quorum.election.timeout.ms`
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(240);
/// `broker.heartbeat.interval.ms`
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(150);
/// `broker.session.timeout.ms`
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_millis(900);
/// `leader.imbalance.check.interval.seconds`
pub(crate) const LEADER_REBALANCE_INTERVAL: Duration = Duration::from_secs(2);
/// How long one attempt to open a link waits for a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// `replica.lag.time.max.ms`
pub(crate) const REPLICA_LAG_MAX_MS: i64 = 1_000;
/// See [`coord::replica::ReplicaConfig`].
pub(crate) const SLOW_REPLICA_MS: i64 = 200;
/// See [`coord::replica::ReplicaConfig`].
pub(crate) const REJOIN_AFTER_MS: i64 = 300;
/// See [`coord::replica::ReplicaConfig`].
pub(crate) const ALTER_PARTITION_RETRY_MS: i64 = 150;
/// The interval of log maintenance.
pub(crate) const MAINTENANCE_INTERVAL_MS: i64 = 500;
/// The minimum size of `metadata.log` for a snapshot.
pub(crate) const SNAPSHOT_BYTES: u64 = 6 << 10;
/// The timeout of each wait for the cluster to recover or converge after faults.
pub(crate) const CONVERGENCE_TIMEOUT_US: u64 = 60_000_000;
/// `group.consumer.session.timeout.ms`, and the session timeout of the other group types.
pub(crate) const GROUP_SESSION_TIMEOUT_MS: i32 = 1_500;
/// The minimum time between two assignments of a group.
pub(crate) const ASSIGNMENT_INTERVAL_MS: i32 = 100;
/// `group.initial.rebalance.delay.ms`
pub(crate) const INITIAL_REBALANCE_DELAY_MS: i32 = 200;
/// The time that classic members have to rejoin. Longer than a session, so that no member is removed while it
/// may still own partitions.
pub(crate) const REBALANCE_TIMEOUT_MS: i32 = 3_000;
/// An upper bound on the number of brokers.
pub(crate) const BROKERS_MAX: i64 = 8;
/// `transaction.max.timeout.ms`
pub(crate) const TRANSACTION_MAX_TIMEOUT_MS: i32 = 10_000;
/// `transaction.remove.expired.transaction.cleanup.interval.ms`
pub(crate) const EXPIRATION_CHECK_MS: i64 = 3_000;
/// How long a client waits for a response.
pub(crate) const REQUEST_TIMEOUT_US: u64 = 600_000;
/// The unit of the intervals and timeouts of mirrors.
pub(crate) const MIRROR_TICK: Duration = Duration::from_millis(100);
/// `zookeeper_tick_ms`
pub(crate) const ZOOKEEPER_TICK_MS: i32 = 200;
