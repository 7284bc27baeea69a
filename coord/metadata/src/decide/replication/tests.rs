//! Tests of replication decisions on a cluster of four brokers.

use std::collections::BTreeSet;

use coord_base::config::ConfigResourceType;
use coord_base::config::group::GroupCoordinatorConfig;
use coord_base::types::LeaderEpoch;
use storage::MonotonicMs;
use uuid::Uuid;

use super::*;
use crate::decide::{
    ConfigChange, ConfigEdit, ConfigOp, CreatePartitions, CreateTopicsOptions, NewTopic, cancel_moves,
    create_partitions, create_topics, is_settled,
};
use crate::{BrokerSessions, DecideContext, PRIMARY_DIRECTORY};

const BROKERS: [BrokerId; 4] = [BrokerId(0), BrokerId(1), BrokerId(2), BrokerId(3)];

mod log_dirs;

fn config_rules() -> ConfigRules {
    ConfigRules {
        tiering: crate::decide::TieringRules::ALLOWED,
        tiers_all_topics: false,
        read_only: Default::default(),
        group: GroupCoordinatorConfig::default(),
    }
}

/// The metadata of a cluster of four brokers.
struct Cluster {
    image: MetadataImage,
    defaults: TopicDefaults,
    topic: Uuid,
}

impl Cluster {
    /// Creates a cluster with one partition on brokers 0, 1 and 2.
    fn new(min_insync_replicas: &str) -> Self {
        let mut cluster =
            Cluster { image: MetadataImage::new(), defaults: TopicDefaults::default(), topic: Uuid::nil() };
        for broker in BROKERS {
            cluster.start(broker, true);
        }
        let topic = NewTopic {
            name: "t".to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![(0, BROKERS[..3].to_vec())],
            configs: vec![("min.insync.replicas".to_owned(), Some(min_insync_replicas.to_owned()))],
        };
        let options = CreateTopicsOptions {
            tiering: crate::decide::TieringRules::ALLOWED,
            validate_only: false,
            default_partitions: 1,
            default_replication_factor: 3,
        };
        let mut random = || 1u64 << 40;
        let mut context = DecideContext { random: &mut random };
        let decision = create_topics(&cluster.image, &[topic], options, &mut context).unwrap();
        assert!(decision.reply[0].1.is_ok(), "{:?}", decision.reply);
        cluster.image.replay_all(&decision.records).unwrap();
        cluster.topic = cluster.image.topic("t").unwrap().id;
        cluster
    }

    fn run<R>(
        &mut self,
        decide: impl FnOnce(ClusterView<'_>) -> Result<Decision<R>, CoordError>,
    ) -> Result<R, CoordError> {
        let view = ClusterView { image: &self.image, defaults: &self.defaults, planted: Planted::default() };
        let decision = decide(view)?;
        self.image.replay_all(&decision.records).expect("a decision fits the image");
        Ok(decision.reply)
    }

    fn epoch(&self, broker: BrokerId) -> i64 {
        self.image.broker(broker).unwrap().broker_epoch
    }

    fn start(&mut self, broker: BrokerId, is_intact: bool) {
        let command = RegisterBroker {
            id: broker,
            incarnation_id: Uuid::from_u128(self.image.next_offset() as u128 + 1),
            rack: None,
            endpoints: Vec::new(),
            fenced: false,
            shards: 1,
            log_dirs: Default::default(),
        };
        self.run(|view| register_cluster_broker(view, command, is_intact, true)).unwrap();
        self.heartbeat(broker, false);
    }

    fn heartbeat(&mut self, broker: BrokerId, wants_shutdown: bool) -> BrokerHeartbeatReply {
        let heartbeat = BrokerHeartbeat {
            broker,
            broker_epoch: self.epoch(broker),
            metadata_offset: self.image.next_offset(),
            wants_fence: false,
            wants_shutdown,
        };
        self.run(|view| broker_heartbeat(view, &heartbeat)).unwrap()
    }

    fn fence(&mut self, broker: BrokerId) {
        let epoch = self.epoch(broker);
        self.run(|view| fence_broker(view, broker, epoch)).unwrap();
    }

    fn state(&self) -> PartitionImage {
        PartitionImage::clone(&self.image.topic_by_id(self.topic).unwrap().partitions[0])
    }

    fn id(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic, PartitionId(0))
    }

    fn propose(&mut self, members: &[BrokerId]) -> Result<(), CoordError> {
        let state = self.state();
        let members: Vec<(BrokerId, i64)> = members.iter().map(|id| (*id, self.epoch(*id))).collect();
        let proposal = IsrProposal {
            sender: state.leader,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            in_sync_replicas: &members,
        };
        let (id, epoch) = (self.id(), self.epoch(state.leader));
        self.run(|view| alter_partitions(view, epoch, &[(id, proposal)]))
            .map(|mut reply| reply.remove(0).map(|_| ()))?
    }

    fn reassign(&mut self, reassignment: &Reassignment) -> Result<(), CoordError> {
        let id = self.id();
        self.run(|view| reassign_partition(view, id, reassignment, false))
    }
}

fn ids(list: &[BrokerId]) -> Vec<i32> {
    list.iter().map(|id| id.0).collect()
}

#[test]
fn a_fenced_leader_is_replaced_by_the_next_in_sync_replica() {
    let mut cluster = Cluster::new("2");
    cluster.fence(BROKERS[0]);
    let state = cluster.state();
    assert_eq!((state.leader, state.leader_epoch, state.partition_epoch), (BROKERS[1], LeaderEpoch(1), 1));
    assert_eq!(ids(&state.in_sync_replicas), [1, 2]);
    assert!(state.eligible_leader_replicas.is_empty());
}

#[test]
fn replicas_that_leave_an_isr_below_the_minimum_stay_eligible_leaders() {
    let mut cluster = Cluster::new("2");
    for broker in &BROKERS[..3] {
        cluster.fence(*broker);
    }
    let state = cluster.state();
    assert_eq!(state.leader, BrokerId::NONE);
    assert!(state.in_sync_replicas.is_empty());
    assert_eq!(ids(&state.eligible_leader_replicas), [1, 2], "broker 0 left while the ISR was large enough");
    cluster.start(BROKERS[0], true);
    assert_eq!(
        cluster.state().leader,
        BrokerId::NONE,
        "broker 0 may lack records committed after it left the ISR"
    );
    cluster.start(BROKERS[2], true);
    let state = cluster.state();
    assert_eq!((state.leader, ids(&state.in_sync_replicas)), (BROKERS[2], vec![2]));
    assert_eq!(ids(&state.eligible_leader_replicas), [1]);
    assert_eq!(state.last_unclean_epoch, LeaderEpoch::UNKNOWN);
}

#[test]
fn a_broker_that_lost_its_data_is_not_an_eligible_leader() {
    let mut cluster = Cluster::new("3");
    cluster.start(BROKERS[1], false);
    let state = cluster.state();
    assert_eq!(ids(&state.in_sync_replicas), [0, 2]);
    assert!(state.eligible_leader_replicas.is_empty());
    assert_eq!(ids(&state.last_known_eligible_leader_replicas), [1]);
}

#[test]
fn by_default_an_unclean_election_happens_only_on_request_and_is_recorded() {
    let mut cluster = Cluster::new("1");
    cluster.propose(&BROKERS[..1]).unwrap();
    cluster.fence(BROKERS[0]);
    let leader_epoch = cluster.state().leader_epoch;
    assert_eq!(cluster.state().leader, BrokerId::NONE);
    let id = cluster.id();
    cluster.run(|view| Ok(elect_missing_leaders(view))).unwrap();
    assert_eq!(cluster.state().leader, BrokerId::NONE);
    cluster.run(|view| elect_partition_leader(view, id, ElectionType::Unclean)).unwrap();
    let state = cluster.state();
    assert_eq!((state.leader, ids(&state.in_sync_replicas)), (BROKERS[1], vec![1]));
    assert_eq!(state.last_unclean_epoch, LeaderEpoch(leader_epoch.0 + 1));
}

#[test]
fn a_proposal_needs_current_leader_partition_and_broker_epochs() {
    let mut cluster = Cluster::new("1");
    cluster.propose(&BROKERS[..2]).unwrap();
    let state = cluster.state();
    assert_eq!(ids(&state.in_sync_replicas), [0, 1]);
    let stale = [(BROKERS[0], cluster.epoch(BROKERS[0])), (BROKERS[2], cluster.epoch(BROKERS[2]) - 1)];
    let current = [(BROKERS[0], cluster.epoch(BROKERS[0]))];
    let proposal = |members, leader_epoch, partition_epoch| IsrProposal {
        sender: BROKERS[0],
        leader_epoch,
        partition_epoch,
        in_sync_replicas: members,
    };
    let (id, epoch) = (cluster.id(), cluster.epoch(BROKERS[0]));
    let mut outcome = |proposal| {
        cluster.run(|view| alter_partitions(view, epoch, &[(id, proposal)])).unwrap().remove(0).map(|_| ())
    };
    assert_eq!(outcome(proposal(&stale, LeaderEpoch(0), 1)), Err(CoordError::IneligibleReplica));
    assert_eq!(outcome(proposal(&current, LeaderEpoch(0), 0)), Err(CoordError::InvalidPartitionEpoch));
    assert_eq!(outcome(proposal(&current, LeaderEpoch(1), 1)), Err(CoordError::NotController));
    assert_eq!(outcome(proposal(&current, LeaderEpoch(0), 1)), Ok(()));
    cluster.fence(BROKERS[2]);
    assert_eq!(cluster.propose(&[BROKERS[0], BROKERS[2]]), Err(CoordError::IneligibleReplica));
    assert!(matches!(cluster.propose(&[BROKERS[1]]), Err(CoordError::InvalidRequest(_))));
    let (id, epoch) = (cluster.id(), cluster.epoch(BROKERS[0]) - 1);
    let rejected =
        cluster.run(|view| alter_partitions(view, epoch, &[(id, proposal(&current, LeaderEpoch(0), 2))]));
    assert!(matches!(rejected, Err(CoordError::StaleBrokerEpoch { .. })));
}

#[test]
fn a_controlled_shutdown_moves_leadership() {
    let mut cluster = Cluster::new("2");
    let reply = cluster.heartbeat(BROKERS[0], true);
    assert_eq!(reply, BrokerHeartbeatReply { is_caught_up: true, is_fenced: true, should_shut_down: true });
    assert_eq!(cluster.state().leader, BROKERS[1]);
    let repeated = vec![("t".to_owned(), PartitionId(0)); 2];
    let outcomes =
        cluster.run(|view| Ok(crate::decide::elect_leaders(view, &repeated, ElectionType::Preferred)));
    assert_eq!(outcomes, Ok(vec![Err(CoordError::PreferredLeaderNotAvailable); 2]));
    cluster.start(BROKERS[0], true);
    cluster.propose(&BROKERS[..3]).unwrap();
    cluster.run(|view| Ok(balance_leaders(view, &FullDisks::default(), 10))).unwrap();
    let state = cluster.state();
    assert_eq!((state.leader, state.leader_epoch), (BROKERS[0], LeaderEpoch(2)));
    let id = cluster.id();
    let again = cluster.run(|view| elect_partition_leader(view, id, ElectionType::Preferred));
    assert_eq!(again, Err(CoordError::ElectionNotNeeded));
}

#[test]
fn a_reassignment_adds_first_and_removes_when_the_new_replicas_are_in_sync() {
    let mut cluster = Cluster::new("2");
    let target = Reassignment::To(vec![BROKERS[3], BROKERS[1], BROKERS[2]]);
    cluster.reassign(&target).unwrap();
    let state = cluster.state();
    assert_eq!((ids(&state.replicas), ids(&state.adding_replicas)), (vec![3, 1, 2, 0], vec![3]));
    assert_eq!((ids(&state.removing_replicas), state.leader), (vec![0], BROKERS[0]));
    assert_eq!(reassignments(&cluster.image).count(), 1);
    cluster.propose(&BROKERS).unwrap();
    let state = cluster.state();
    assert_eq!((ids(&state.replicas), ids(&state.in_sync_replicas)), (vec![3, 1, 2], vec![3, 1, 2]));
    assert_eq!((state.leader, state.leader_epoch), (BROKERS[3], LeaderEpoch(1)));
    assert!(!state.is_reassigning());
    assert_eq!(cluster.reassign(&Reassignment::Cancel), Err(CoordError::NoReassignmentInProgress));
}

#[test]
fn a_cancelled_reassignment_restores_the_original_replicas() {
    let mut cluster = Cluster::new("2");
    cluster.reassign(&Reassignment::To(vec![BROKERS[3], BROKERS[1], BROKERS[2]])).unwrap();
    cluster.reassign(&Reassignment::Cancel).unwrap();
    let state = cluster.state();
    assert_eq!((ids(&state.replicas), state.leader), (vec![1, 2, 0], BROKERS[0]));
    assert!(!state.is_reassigning());
    let other_factor = Reassignment::To(BROKERS[..2].to_vec());
    assert!(matches!(cluster.reassign(&other_factor), Err(CoordError::InvalidReplicationFactor(_))));
}

#[test]
fn changing_a_reassignment_cannot_drop_the_only_complete_replica() {
    let mut cluster = Cluster::new("1");
    cluster.reassign(&Reassignment::To(vec![BROKERS[3], BROKERS[1], BROKERS[2]])).unwrap();
    cluster.propose(&[BROKERS[0], BROKERS[3]]).unwrap();
    cluster.fence(BROKERS[0]);
    assert_eq!(ids(&cluster.state().in_sync_replicas), vec![3]);
    let assert_rejected = |cluster: &mut Cluster| {
        for other in [Reassignment::Cancel, Reassignment::To(BROKERS[..3].to_vec())] {
            assert!(matches!(cluster.reassign(&other), Err(CoordError::InvalidReplicaAssignment(_))));
        }
    };
    assert_rejected(&mut cluster);
    // The partition then has no leader, and broker 3 is the only eligible one.
    cluster.fence(BROKERS[3]);
    assert_rejected(&mut cluster);
}

#[test]
fn removing_a_replica_raises_the_leader_epoch() {
    let mut cluster = Cluster::new("2");
    cluster.reassign(&Reassignment::To(vec![BROKERS[0], BROKERS[1], BROKERS[3]])).unwrap();
    assert_eq!(cluster.state().leader_epoch, LeaderEpoch(0), "no replica was removed yet");
    cluster.propose(&BROKERS).unwrap();
    let state = cluster.state();
    assert_eq!(
        (ids(&state.replicas), state.leader, state.leader_epoch),
        (vec![0, 1, 3], BROKERS[0], LeaderEpoch(1))
    );
}

#[test]
fn a_repeated_registration_keeps_its_broker_epoch() {
    let mut cluster = Cluster::new("2");
    let command = RegisterBroker {
        id: BROKERS[3],
        incarnation_id: Uuid::from_u128(77),
        rack: None,
        endpoints: Vec::new(),
        fenced: true,
        shards: 1,
        log_dirs: Default::default(),
    };
    let first = cluster.run(|view| register_cluster_broker(view, command.clone(), true, true)).unwrap();
    cluster.heartbeat(BROKERS[3], false);
    let again = cluster.run(|view| register_cluster_broker(view, command, true, true)).unwrap();
    assert_eq!(again, first);
    assert!(cluster.image.is_active(BROKERS[3]), "the broker is still unfenced");
}

#[test]
fn a_new_controller_clears_eligible_replicas_only_if_the_isr_meets_its_minimum() {
    let mut cluster = Cluster::new("3");
    let clear_elr = |cluster: &mut Cluster| {
        cluster.run(|view| Ok(clear_stale_elr(view))).unwrap();
        let state = cluster.state();
        (state.eligible_leader_replicas.len(), state.partition_epoch)
    };
    cluster.fence(BROKERS[2]);
    let epoch = cluster.state().partition_epoch;
    assert_eq!(clear_elr(&mut cluster), (1, epoch));

    let (topic_id, config) = (cluster.topic, "min.insync.replicas".to_owned());
    cluster.image.replay(&MetadataRecord::TopicConfig { topic_id, config, value: None }).unwrap();
    assert_eq!(clear_elr(&mut cluster), (0, epoch + 1));
    assert_eq!(clear_elr(&mut cluster), (0, epoch + 1), "nothing is left to change");
}

#[test]
fn changing_the_effective_min_isr_raises_the_partition_epoch() {
    let mut cluster = Cluster::new("2");
    let set = |cluster: &mut Cluster, value: &str| {
        let change = ConfigChange {
            name: "min.insync.replicas".to_owned(),
            op: ConfigOp::Set,
            value: Some(value.to_owned()),
        };
        let resource = AlterConfigs {
            resource_type: ConfigResourceType::Topic,
            resource_name: "t".to_owned(),
            edit: ConfigEdit::Incremental(vec![change]),
        };
        cluster
            .run(|view| Ok(alter_configs_and_partitions(view, &[resource], &config_rules(), false)))
            .unwrap()
            .remove(0)
            .unwrap();
        cluster.state()
    };
    let epoch = cluster.state().partition_epoch;
    assert_eq!(set(&mut cluster, "5").partition_epoch, epoch + 1, "capped at the replica count");
    assert_eq!(set(&mut cluster, "3").partition_epoch, epoch + 1, "the effective value is unchanged");
    cluster.fence(BROKERS[2]);
    assert_eq!(ids(&cluster.state().eligible_leader_replicas), [2]);
    let state = set(&mut cluster, "2");
    assert!(state.eligible_leader_replicas.is_empty(), "the leader commits without broker 2 from now on");
    assert_eq!((state.partition_epoch, state.leader_epoch), (epoch + 3, LeaderEpoch(0)));

    let stale =
        PartitionImage { eligible_leader_replicas: [BROKERS[2]].into(), partition_epoch: epoch + 4, ..state };
    let (topic_id, config) = (cluster.topic, "min.insync.replicas".to_owned());
    let records = [
        MetadataRecord::TopicConfig { topic_id, config, value: None },
        MetadataRecord::PartitionChange { topic_id, partition: PartitionId(0), state: stale.into() },
    ];
    cluster.image.replay_all(&records).unwrap();
    assert!(set(&mut cluster, "1").eligible_leader_replicas.is_empty(), "although 1 is also the default");
}

#[test]
fn sessions_expire_without_heartbeats_and_a_new_controller_grants_a_full_session() {
    let cluster = Cluster::new("1");
    let mut sessions = BrokerSessions::new(MonotonicMs(1_000));
    assert!(sessions.expired(&cluster.image, 9_000, MonotonicMs(10_000)).is_empty());
    for broker in &BROKERS[1..] {
        sessions.touch(*broker, MonotonicMs(5_000));
    }
    assert_eq!(
        sessions.expired(&cluster.image, 9_000, MonotonicMs(10_001)),
        [(BROKERS[0], cluster.epoch(BROKERS[0]))]
    );
    sessions.reset(MonotonicMs(30_000));
    assert!(
        sessions.expired(&cluster.image, 9_000, MonotonicMs(39_000)).is_empty(),
        "a stalled controller restarts all sessions"
    );
    assert_eq!(sessions.expired(&cluster.image, 9_000, MonotonicMs(39_001)).len(), BROKERS.len());
}

#[test]
fn only_a_heartbeat_with_the_current_broker_epoch_extends_the_session() {
    let cluster = Cluster::new("1");
    let mut sessions = BrokerSessions::default();
    let epoch = cluster.epoch(BROKERS[0]);
    sessions.on_heartbeat(&cluster.image, BROKERS[0], epoch, MonotonicMs(5_000));
    sessions.on_heartbeat(&cluster.image, BROKERS[1], cluster.epoch(BROKERS[1]) - 1, MonotonicMs(5_000));
    let expired = sessions.expired(&cluster.image, 3_000, MonotonicMs(5_100));
    let ids: Vec<BrokerId> = expired.into_iter().map(|(broker, _)| broker).collect();
    assert_eq!(ids, BROKERS[1..]);
}

#[test]
fn a_broker_that_stops_listening_expires_early_unless_it_sends_a_heartbeat() {
    let mut cluster = Cluster::new("1");
    let epochs: Vec<i64> = BROKERS.iter().map(|broker| cluster.epoch(*broker)).collect();
    // The start of a new controller does not count as contact with brokers that went down before it.
    let mut sessions = BrokerSessions::new(MonotonicMs(1_050));
    let down_since = [(BROKERS[0], MonotonicMs(1_000)), (BROKERS[1], MonotonicMs(1_000))];
    assert!(sessions.exited(&cluster.image, &down_since, MonotonicMs(1_099)).is_empty());
    sessions.touch(BROKERS[1], MonotonicMs(1_060));
    assert_eq!(sessions.exited(&cluster.image, &down_since, MonotonicMs(1_100)), [(BROKERS[0], epochs[0])]);
    cluster.fence(BROKERS[0]);
    assert!(
        sessions.exited(&cluster.image, &down_since, MonotonicMs(1_300)).is_empty(),
        "the broker is already fenced"
    );
}

#[test]
fn a_broker_with_a_full_disk_loses_leadership_until_it_has_free_space() {
    let mut cluster = Cluster::new("2");
    let mut sessions = BrokerSessions::new(MonotonicMs(0));
    sessions.set_full_disks(&cluster.image, BROKERS[0], cluster.epoch(BROKERS[0]), &[PRIMARY_DIRECTORY]);
    assert_eq!(cluster.run(|view| Ok(move_leaders_off_full_disks(view, sessions.full_disks()))), Ok(1));
    let state = cluster.state();
    assert_eq!((state.leader, state.leader_epoch), (BROKERS[1], LeaderEpoch(1)));
    assert_eq!(ids(&state.in_sync_replicas), [0, 1, 2], "the replica stays in the ISR");
    cluster.run(|view| Ok(balance_leaders(view, sessions.full_disks(), 10))).unwrap();
    assert_eq!(cluster.state().leader, BROKERS[1], "the preferred leader's disk is full");

    sessions.set_full_disks(&cluster.image, BROKERS[0], cluster.epoch(BROKERS[0]), &[]);
    cluster.run(|view| Ok(balance_leaders(view, sessions.full_disks(), 10))).unwrap();
    assert_eq!(cluster.state().leader, BROKERS[0]);
}

#[test]
fn brokers_with_full_disks_do_not_hand_leadership_to_each_other() {
    let mut cluster = Cluster::new("2");
    let mut full = FullDisks::default();
    BROKERS[..3].iter().for_each(|broker| full.set(*broker, &[PRIMARY_DIRECTORY]));
    assert_eq!(cluster.run(|view| Ok(move_leaders_off_full_disks(view, &full))), Ok(0));
    assert_eq!((cluster.state().leader, cluster.state().leader_epoch), (BROKERS[0], LeaderEpoch(0)));
}

#[test]
fn a_stale_heartbeat_neither_sets_nor_clears_a_full_disk() {
    let cluster = Cluster::new("2");
    let epoch = cluster.epoch(BROKERS[0]);
    let mut sessions = BrokerSessions::new(MonotonicMs(0));
    let mut is_full_after = |broker_epoch: i64, full: &[Uuid]| {
        sessions.set_full_disks(&cluster.image, BROKERS[0], broker_epoch, full);
        sessions.full_disks().brokers().contains(&BROKERS[0])
    };
    assert!(!is_full_after(epoch - 1, &[PRIMARY_DIRECTORY]));
    assert!(is_full_after(epoch, &[PRIMARY_DIRECTORY]));
    assert!(is_full_after(epoch - 1, &[]));
}

#[test]
fn the_full_disk_of_a_broker_is_forgotten_when_its_session_expires() {
    let cluster = Cluster::new("2");
    let mut sessions = BrokerSessions::new(MonotonicMs(0));
    sessions.touch(BROKERS[0], MonotonicMs(0));
    sessions.set_full_disks(&cluster.image, BROKERS[0], cluster.epoch(BROKERS[0]), &[PRIMARY_DIRECTORY]);
    for (now_ms, full) in [(1_000, 1), (1_001, 0)] {
        sessions.expire_full_disks(1_000, MonotonicMs(now_ms));
        assert_eq!(sessions.full_disks().brokers().len(), full);
    }
}

#[test]
fn a_move_counts_as_ongoing_while_it_copies_although_another_replica_is_down() {
    let mut cluster = Cluster::new("1");
    cluster.fence(BROKERS[1]);
    let (id, target) = (cluster.id(), Reassignment::To(vec![BROKERS[0], BROKERS[1], BROKERS[3]]));
    cluster.run(|view| reassign_partition(view, id, &target, true)).unwrap();
    assert!(!is_settled(&cluster.image));
    cluster.propose(&[BROKERS[0], BROKERS[2], BROKERS[3]]).unwrap();
    assert!(cluster.state().is_reassigning() && is_settled(&cluster.image));
}

#[test]
fn a_move_to_a_broker_that_has_been_unregistered_is_canceled() {
    let mut cluster = Cluster::new("1");
    let (id, target) = (cluster.id(), Reassignment::To(vec![BROKERS[0], BROKERS[1], BROKERS[3]]));
    cluster.run(|view| reassign_partition(view, id, &target, true)).unwrap();
    assert_eq!(cluster.run(|view| Ok(cancel_moves(view, &BTreeSet::new()))), Ok(0));
    let broker_epoch = cluster.epoch(BROKERS[3]);
    cluster.image.replay(&MetadataRecord::UnregisterBroker { broker_id: BROKERS[3], broker_epoch }).unwrap();
    assert_eq!(cluster.run(|view| Ok(cancel_moves(view, &BTreeSet::new()))), Ok(1));
}

#[test]
fn a_cluster_wide_min_isr_takes_effect_before_the_node_applies_it() {
    let mut image = MetadataImage::new();
    let applied = TopicDefaults::default().with_cluster_min_insync_replicas(Some("2")).into_owned();
    for (value, expected) in [(Some("2"), 2), (Some("3"), 3), (None, 1)] {
        let record = MetadataRecord::ResourceConfig {
            resource_type: ConfigResourceType::Broker,
            resource_name: String::new(),
            config: "min.insync.replicas".to_owned(),
            value: value.map(str::to_owned),
        };
        image.replay_all(&[record]).unwrap();
        let defaults = current_defaults(&applied, &image);
        assert_eq!(replication_config(&BTreeMap::new(), &defaults).min_insync_replicas, expected);
    }
}

#[test]
fn partitions_created_during_a_reassignment_get_the_original_replication_factor() {
    let mut cluster = Cluster::new("1");
    let (id, target) = (cluster.id(), Reassignment::To(BROKERS[1..].to_vec()));
    cluster.run(|view| reassign_partition(view, id, &target, true)).unwrap();
    let commands = [CreatePartitions { topic: "t".to_owned(), count: 2, assignments: None }];
    let mut context = DecideContext { random: &mut || 1 };
    cluster.run(|view| Ok(create_partitions(view.image, &commands, false, &mut context))).unwrap();
    let partitions = &cluster.image.topic("t").unwrap().partitions;
    assert_eq!([partitions[0].replicas.len(), partitions[1].replicas.len()], [4, 3]);
}
