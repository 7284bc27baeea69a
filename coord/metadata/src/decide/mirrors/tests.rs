//! Tests of the orders in which commands and fences may arrive.

use coord_base::config::{ROLE_COPY, ROLE_FENCED};
use coord_base::types::BrokerId;
use storage::{LeaderEpoch, Offset, PartitionId, TopicIdPartition};

use super::*;
use crate::PartitionImage;
use crate::decide::FORMAT_VERSION;
use crate::decide::testing::replay;
use crate::mirror::{Cut, Definition, Fork, MirrorPartition, Phase, Switch, Truncation};

const TOPIC: Uuid = Uuid::from_u128(7);
const PEER_TOPIC: Uuid = Uuid::from_u128(8);

/// A cluster with one topic, and no mirror.
struct Cluster(MetadataImage);

impl Cluster {
    fn new() -> Cluster {
        let (mut image, broker) = (MetadataImage::new(), BrokerId(1));
        let partitions = vec![Arc::new(PartitionImage::new(broker, [broker].into(), [broker].into()))];
        let records = [
            MetadataRecord::FeatureLevel { feature: FORMAT_VERSION.to_owned(), level: 3 },
            MetadataRecord::Topic { topic_id: TOPIC, name: "t".into(), configs: Vec::new(), partitions },
        ];
        replay(&mut image, &records);
        Cluster(image)
    }

    fn alter(&mut self, command: Command) -> Result<(), CoordError> {
        let records = alter_mirror(&self.0, "dr", command)?.records;
        replay(&mut self.0, &records);
        Ok(())
    }

    fn fence(&mut self, generation: i64) -> Result<(), CoordError> {
        self.alter(Command::Fence(Definition::selecting_all(), peer(generation), links()))
    }

    fn fail_back(&mut self, generation: i64, peer_switch: PeerSwitch) -> Result<(), CoordError> {
        self.alter(self.prepare_failback(generation, peer_switch))
    }

    fn prepare_failback(&self, generation: i64, peer_switch: PeerSwitch) -> Command {
        Command::Failback(Failback {
            own_generation: self.0.mirrors().get("dr").map(|mirror| mirror.status.generation),
            definition: Definition::selecting_all(),
            peer: peer(generation),
            peer_switch,
            links: links(),
            partition_counts: [(PEER_TOPIC, 1)].into(),
            log_starts: [(TopicIdPartition::new(PEER_TOPIC, PartitionId(0)), Offset(4))].into(),
            copied: Vec::new(),
        })
    }

    fn state(&self) -> (Phase, Option<&str>) {
        (self.0.mirrors().get("dr").unwrap().status.phase, self.0.topic("t").unwrap().mirror_role())
    }
}

fn peer(generation: i64) -> Peer {
    Peer { cluster_id: "west".to_owned(), producer_id_key: 1 << 40, generation }
}

fn links() -> Vec<Link> {
    vec![Link { topic_id: TOPIC, peer_topic_id: PEER_TOPIC, fork_offsets: Vec::new() }]
}

fn is_superseded(result: Result<(), CoordError>) -> bool {
    matches!(result, Err(CoordError::InvalidUpdateVersion(_)))
}

#[test]
fn a_fence_has_no_effect_after_its_unfence_whichever_arrives_first() {
    for is_fenced_first in [true, false] {
        let mut east = Cluster::new();
        if is_fenced_first {
            east.fence(5).unwrap();
        }
        east.alter(Command::Unfence(peer(5))).unwrap();
        assert!(is_superseded(east.fence(5)));
        assert_eq!(east.state(), (Phase::Stopped(Switch::Canceled), None));

        east.fence(6).unwrap();
        assert!(is_superseded(east.alter(Command::Unfence(peer(5)))));
        assert_eq!(east.state(), (Phase::Fenced, Some(ROLE_FENCED)));
    }
}

#[test]
fn a_fenced_cluster_that_takes_over_again_ignores_the_earlier_fence() {
    let mut east = Cluster::new();
    east.fence(5).unwrap();
    east.alter(Command::Failover { is_consistent: false, keeps_source: false, min_generation: 0 }).unwrap();
    assert!(is_superseded(east.fence(5)));
    assert!(east.fail_back(5, PeerSwitch::Stopped).is_err());
    assert_eq!(east.state(), (Phase::Stopped(Switch::Failover), None));
}

#[test]
fn a_failback_needs_a_writable_peer_and_survives_a_delayed_fence() {
    let mut east = Cluster::new();
    assert!(east.fail_back(0, PeerSwitch::NoMirror).is_err());
    assert!(east.fail_back(5, PeerSwitch::NotStopped).is_err());
    east.fail_back(5, PeerSwitch::Stopped).unwrap();
    east.fence(5).unwrap();
    assert_eq!(east.state(), (Phase::Mirroring, Some(ROLE_COPY)));
    assert!(east.alter(Command::Delete).is_err(), "the topic would stay read-only");
}

#[test]
fn a_failback_is_overtaken_only_by_the_fence_of_a_later_switch() {
    for (generation, phase) in [(5, Phase::Mirroring), (6, Phase::Fenced)] {
        let mut east = Cluster::new();
        let failback = east.prepare_failback(5, PeerSwitch::Stopped);
        east.fence(generation).unwrap();
        assert_eq!((east.alter(failback).is_ok(), east.state().0), (generation == 5, phase));
    }
}

#[test]
fn the_end_of_a_drill_keeps_the_age_of_the_copy() {
    let (mut west, id) = (Cluster::new(), TopicIdPartition::new(TOPIC, PartitionId(0)));
    let partition = |west: &Cluster| west.0.mirrors().get("dr").unwrap().partition(id).unwrap().clone();
    west.fail_back(5, PeerSwitch::Stopped).unwrap();
    assert!(!partition(&west).may_be_trimmed, "a former source's deletions were production's");
    assert_eq!(partition(&west).caught_up_ms, Some(5), "the log is as old as the switch");
    let stopped = MirrorPartition { caught_up_ms: Some(3), ..PartitionState::Stopped(Fork::UNKNOWN).into() };
    let phase = Phase::Stopped(Switch::Failover);
    let status = MirrorStatus { keeps_source: true, ..peer(9).status(Definition::selecting_all(), phase) };
    let changes = [MirrorChange::Partition(id, stopped), MirrorChange::Status(Arc::new(status))];
    replay(&mut west.0, &changes.map(|change| change.record("dr")));

    west.fail_back(5, PeerSwitch::Stopped).unwrap();
    assert_eq!((partition(&west).caught_up_ms, partition(&west).may_be_trimmed), (Some(3), true));
}

#[test]
fn an_unclean_election_invalidates_the_cut_and_the_age_of_a_copy_unless_it_is_a_truncation() {
    let id = TopicIdPartition::new(TOPIC, PartitionId(0));
    let truncating = PartitionState::Truncating(Truncation::at(Offset(1), LeaderEpoch(0)));
    for (state, expected) in [(PartitionState::Copying, (false, Some(0))), (truncating, (true, Some(3)))] {
        let mut west = Cluster::new();
        west.fail_back(5, PeerSwitch::Stopped).unwrap();
        let partition = MirrorPartition { caught_up_ms: Some(3), ..state.into() };
        let changes =
            [MirrorChange::Partition(id, partition), MirrorChange::Cut(Some(Arc::new(Cut::default())))];
        replay(&mut west.0, &changes.map(|change| change.record("dr")));

        let (old, epoch) = (west.0.partition(id).unwrap().clone(), LeaderEpoch(1));
        let partition_epoch = old.partition_epoch + 1;
        let state =
            PartitionImage { leader_epoch: epoch, last_unclean_epoch: epoch, partition_epoch, ..old }.into();
        replay(
            &mut west.0,
            &[MetadataRecord::PartitionChange { topic_id: TOPIC, partition: id.partition, state }],
        );
        let mirror = west.0.mirrors().get("dr").unwrap();
        assert_eq!((mirror.cut.is_some(), mirror.partition(id).unwrap().caught_up_ms), expected);
    }
}

#[test]
fn a_failback_from_a_peer_that_has_deleted_its_mirror_ends_no_drill() {
    let mut east = Cluster::new();
    east.fence(5).unwrap();
    east.fail_back(0, PeerSwitch::NoMirror).unwrap();
    let partition = &east.0.mirrors().get("dr").unwrap().topics[&TOPIC].partitions[0];
    assert_eq!((partition.kept_below, partition.may_be_trimmed), (Offset(4), false));
}

#[test]
fn a_restored_mirror_is_paused_and_a_step_of_its_earlier_task_has_no_effect() {
    let mut east = Cluster::new();
    east.fail_back(5, PeerSwitch::Stopped).unwrap();
    let earlier = east.0.mirrors().get("dr").unwrap().status.clone();
    let records = suspend_mirrors(&east.0);
    replay(&mut east.0, &records);
    assert_eq!(east.state(), (Phase::Paused, Some(ROLE_COPY)));
    assert!(!advance_mirror(&east.0, "dr", &earlier, Progress::Problems(Vec::new())).reply);
}
