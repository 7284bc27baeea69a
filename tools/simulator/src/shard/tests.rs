//! Tests of order-sensitive metadata changes, with the engine's code on a simulated disk that has latency.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use broker_engine::controller::ControllerHost;
use broker_engine::coordinators::hosted::PartitionState;
use broker_engine::coordinators::marker;
use broker_engine::data::host::AppendHost;
use broker_engine::metadata::MetadataHost;
use broker_engine::metadata::backlog::Batch;
use broker_engine::replication::Host;
use coord::coordinator::Now;
use coord::group::GroupCoordinator;
use coord::metadata::{BrokerRegistration, MetadataImage, MetadataRecord, PartitionImage};
use coord::types::BrokerId;
use futures::StreamExt;
use futures::channel::mpsc;
use protocol::records::{
    BatchBuilder, BatchOptions, EndTxnMarker, Origin, ValidationLimits, end_txn_marker, validate,
};
use storage::clock::{MonotonicMs, ValidatedWallClockMs, WallClockMs};
use storage::{AppendContext, LeaderEpoch, Offset, PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::incarnation;
use super::{Conditions, Event, Machine};
use crate::faults::Profile;
use crate::message::OFFSETS_TOPIC;
use crate::random::Random;
use crate::settings::Settings;

const LOCAL: BrokerId = BrokerId(0);
const OTHER: BrokerId = BrokerId(1);

/// A broker that applies the metadata that a test commits.
struct Broker {
    machine: Machine,
    now_us: u64,
    /// The controller's image, which is always up to date.
    committed: MetadataImage,
    /// Feeds the shard in place of a quorum.
    batches: mpsc::UnboundedSender<Batch>,
    index: u64,
    applied: u64,
    /// Log creations (`true`) and deletions (`false`), in order.
    history: Vec<(TopicIdPartition, bool)>,
}

impl Broker {
    /// Creates a registered broker with an open, empty store.
    fn new() -> Self {
        let mut random = Random::new(1);
        let mut profile = Profile::generate(&mut random);
        profile.max_sync_us = 1_000;
        let mut machine = Machine::new(LOCAL, &profile, &Settings::default(), &mut random);
        machine.boot(7, Conditions::default());
        let mut committed = MetadataImage::new();
        let registration = MetadataRecord::RegisterBroker(BrokerRegistration {
            id: LOCAL,
            incarnation_id: Uuid::from_u128(1),
            broker_epoch: 0,
            fenced: false,
            rack: None,
            endpoints: Vec::new(),
            shards: 1,
            log_dirs: Default::default(),
        });
        committed.replay(&registration).unwrap();
        let (shard, config) = (Rc::clone(machine.shard()), machine.config.clone());
        shard.shard_image().replace(Rc::new(committed.clone()));
        let (batches, queued) = mpsc::unbounded();
        machine.shard().spawn(Box::pin(async move {
            shard.remove_deleted(shard.disks.logs.clone()).await.unwrap();
            incarnation::open(&shard, config).await.unwrap();
            let mut queued = queued.enumerate();
            while let Some((before, batch)) = queued.next().await {
                match batch {
                    Batch::Records(records) => shard.apply_records(records.into()).await.unwrap(),
                    Batch::Image(image) => shard.apply_image(*image).await.unwrap(),
                }
                shard.emit(Event::Applied(before as u64 + 1, shard.image()));
            }
        }));
        let mut broker =
            Broker { machine, now_us: 0, committed, batches, index: 0, applied: 0, history: Vec::new() };
        broker.commit([MetadataRecord::NoOp]);
        broker.settle();
        broker
    }

    /// Commits one entry, which the shard applies when it next runs.
    fn commit(&mut self, records: impl Into<Vec<MetadataRecord>>) {
        let records = records.into();
        self.index += 1;
        self.committed.replay_all(&records).unwrap();
        self.batches.unbounded_send(Batch::Records(records)).unwrap();
    }

    /// Like `commit`, but the shard receives a snapshot instead of the entry.
    fn commit_as_snapshot(&mut self, records: &[MetadataRecord]) {
        self.index += 1;
        self.committed.replay_all(records).unwrap();
        let image = Box::new(self.committed.clone());
        self.batches.unbounded_send(Batch::Image(image)).unwrap();
    }

    /// Runs the shard's ready tasks without advancing time.
    fn run(&mut self) {
        let monotonic = MonotonicMs(self.now_us as i64 / 1_000);
        let (wall, validated) = (WallClockMs(monotonic.0), ValidatedWallClockMs(monotonic.0));
        self.machine.set_now(Now { monotonic, wall, validated });
        self.machine.run();
        while let Some(event) = self.machine.next_event() {
            match event {
                Event::Created(id, _) => self.history.push((id, true)),
                Event::Deleted(id) => self.history.push((id, false)),
                Event::Applied(index, _) => self.applied = index,
                Event::Failed(reason) | Event::Violation(_, reason) => panic!("{reason}"),
                _ => {}
            }
        }
    }

    /// Advances time to the next timer.
    fn step(&mut self) {
        self.now_us = self.machine.next_due_us().expect("a disk operation is pending");
        self.machine.update(Conditions { now_us: self.now_us, ..Conditions::default() });
        self.run();
    }

    /// Advances time until the shard has applied all committed entries and loaded its coordinators.
    fn settle(&mut self) {
        self.run();
        while self.applied < self.index || self.is_loading() {
            assert!(
                self.now_us < 60_000_000,
                "timed out after applying entry {} of {}",
                self.applied,
                self.index
            );
            self.step();
        }
        assert_eq!(*self.machine.shard().image(), self.committed);
        assert_eq!(self.stored(), self.machine.log_ids(), "the store has reported all its logs");
    }

    fn stored(&self) -> Vec<TopicIdPartition> {
        self.machine.shard().store().partitions()
    }

    fn is_loading(&self) -> bool {
        let coordinators = self.machine.shard().groups().coordinators.partitions();
        coordinators.iter().any(|partition| matches!(*partition.state.borrow(), PartitionState::Loading))
    }

    /// Appends a record and flushes it to a segment, so that the partition's directory is not empty.
    fn fill(&mut self, id: TopicIdPartition) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(0, None, Some(b"value"), &[]);
        let batch = builder.build().unwrap();
        let validated = validate(&batch, &ValidationLimits::default(), 0).unwrap();
        let context = AppendContext {
            leader_epoch: LeaderEpoch(0),
            now_ms: WallClockMs(0),
            origin: Origin::Client,
            transaction_version: 0,
        };
        let shard = Rc::clone(self.machine.shard());
        shard.store().partition(&id).unwrap().append(&batch, &validated, context).unwrap();
        let is_flushed = Rc::new(Cell::new(false));
        let flushed = Rc::clone(&is_flushed);
        let host = Rc::clone(&shard);
        shard.spawn(Box::pin(async move {
            host.store().all_durable().await.unwrap();
            host.store().flush().await.unwrap();
            flushed.set(true);
        }));
        self.run();
        while !is_flushed.get() {
            self.step();
        }
    }

    /// The partitions for which the broker has a group coordinator.
    fn coordinator_partitions(&self) -> BTreeSet<i32> {
        self.machine
            .shard()
            .groups()
            .coordinators
            .partitions()
            .iter()
            .map(|partition| partition.index)
            .collect()
    }
}

fn with_replicas(replicas: &[BrokerId]) -> PartitionImage {
    PartitionImage::new(replicas[0], replicas.into(), replicas.into())
}

/// A topic with one partition, whose only replica is on this broker.
fn topic(id: u128, name: &str) -> MetadataRecord {
    large_topic(id, name, 1)
}

/// Like `topic`, with the given number of partitions.
fn large_topic(id: u128, name: &str, partitions: i32) -> MetadataRecord {
    MetadataRecord::Topic {
        topic_id: Uuid::from_u128(id),
        name: name.into(),
        configs: Vec::new(),
        partitions: (0..partitions).map(|_| with_replicas(&[LOCAL]).into()).collect(),
    }
}

fn remove(id: u128) -> MetadataRecord {
    MetadataRecord::RemoveTopic { topic_id: Uuid::from_u128(id) }
}

/// A record that reassigns the topic's first partition.
fn reassign(id: u128, replicas: &[BrokerId], epoch: i32) -> MetadataRecord {
    let state = PartitionImage {
        partition_epoch: epoch,
        leader_epoch: LeaderEpoch(epoch),
        ..with_replicas(replicas)
    };
    MetadataRecord::PartitionChange {
        topic_id: Uuid::from_u128(id),
        partition: PartitionId(0),
        state: state.into(),
    }
}

fn partition(id: u128) -> TopicIdPartition {
    TopicIdPartition::new(Uuid::from_u128(id), PartitionId(0))
}

#[test]
fn a_partition_deleted_during_log_creation_leaves_no_log() {
    const PARTITIONS: usize = 40;
    for (change, remaining) in [(remove(1), 0), (reassign(1, &[OTHER], 1), PARTITIONS - 1)] {
        let mut broker = Broker::new();
        broker.commit([large_topic(1, "t", PARTITIONS as i32)]);
        broker.run();
        assert!(broker.history.len() < PARTITIONS, "some logs are not created yet");
        assert!(
            broker.machine.shard().image().topic("t").is_none(),
            "a partition is visible only with its log"
        );
        broker.commit([change]);
        broker.settle();
        let deleted = broker.history.iter().filter(|(_, is_created)| !is_created).count();
        assert_eq!((broker.history.len() - deleted, deleted), (PARTITIONS, PARTITIONS - remaining));
        assert_eq!(broker.stored().len(), remaining);
        assert!(!broker.stored().contains(&partition(1)));
    }
}

#[test]
fn a_recreated_topic_starts_with_an_empty_log() {
    let recreate = || [remove(1), topic(2, "t")];
    let commit_modes: [fn(&mut Broker, [MetadataRecord; 2]); 3] = [
        |broker, records| broker.commit(records),
        |broker, records| records.into_iter().for_each(|record| broker.commit([record])),
        |broker, records| broker.commit_as_snapshot(&records),
    ];
    for commit in commit_modes {
        let mut broker = Broker::new();
        broker.commit([topic(1, "t")]);
        broker.settle();
        broker.fill(partition(1));
        commit(&mut broker, recreate());
        broker.settle();
        let expected = [(partition(1), true), (partition(1), false), (partition(2), true)];
        assert_eq!(broker.history, expected);
        assert_eq!(broker.stored(), [partition(2)]);
        assert_eq!(broker.machine.log(partition(2)).unwrap().offsets().log_end_offset, Offset::ZERO);
    }
}

#[test]
fn a_topic_missing_from_a_snapshot_without_a_deletion_is_moved_to_strays() {
    let mut broker = Broker::new();
    let before = broker.committed.clone();
    broker.commit([topic(1, "lost"), topic(2, "name-taken"), topic(3, "deleted")]);
    broker.settle();
    (1..=3).for_each(|id| broker.fill(partition(id)));
    broker.committed = before;
    broker.commit_as_snapshot(&[topic(3, "deleted"), remove(3), topic(4, "name-taken")]);
    broker.settle();
    assert_eq!(broker.stored(), [partition(4)]);
    let files = broker.machine.shard().disks.logs.files();
    let segments: BTreeSet<_> =
        files.iter().filter(|path| path.extension() == Some("log".as_ref())).collect();
    let kept = ["lost-0", "name-taken-0"]
        .map(|name| incarnation::data_dir().join("strays/1").join(name).join("00000000000000000000.log"));
    assert_eq!(segments, kept.iter().collect());
}

#[test]
fn a_partition_that_is_reassigned_back_starts_with_an_empty_log() {
    let mut broker = Broker::new();
    broker.commit([topic(1, "t")]);
    broker.commit([reassign(1, &[OTHER], 1)]);
    broker.commit([reassign(1, &[OTHER, LOCAL], 2)]);
    broker.settle();
    assert_eq!(broker.history, [(partition(1), true), (partition(1), false), (partition(1), true)]);
    assert!(broker.machine.shard().replicas().get(&partition(1)).is_some(), "the replica is a follower");
}

#[test]
fn a_compacted_log_may_lack_tombstones_if_a_snapshot_may_hide_the_removal_of_its_replica() {
    let adding = PartitionImage {
        leader_epoch: LeaderEpoch(2),
        partition_epoch: 2,
        in_sync_replicas: [OTHER].into(),
        adding_replicas: [LOCAL].into(),
        ..with_replicas(&[OTHER, LOCAL])
    };
    let cases = [
        (OFFSETS_TOPIC, adding.clone(), true),
        ("not-compacted", adding.clone(), false),
        (OFFSETS_TOPIC, PartitionImage { adding_replicas: [].into(), ..adding.clone() }, false),
        (OFFSETS_TOPIC, PartitionImage { in_sync_replicas: [OTHER, LOCAL].into(), ..adding.clone() }, false),
        (OFFSETS_TOPIC, PartitionImage { eligible_leader_replicas: [LOCAL].into(), ..adding.clone() }, false),
    ];
    for (name, state, may_lack_tombstones) in cases {
        let mut broker = Broker::new();
        let configs = match name {
            OFFSETS_TOPIC => vec![("cleanup.policy".into(), "compact".into())],
            _ => Vec::new(),
        };
        let topic_id = Uuid::from_u128(1);
        let partitions = vec![with_replicas(&[LOCAL]).into()];
        broker.commit([MetadataRecord::Topic { topic_id, name: name.into(), configs, partitions }]);
        broker.settle();
        broker.fill(partition(1));
        let context = format!("{name}: {state:?}");
        let change =
            MetadataRecord::PartitionChange { topic_id, partition: PartitionId(0), state: state.into() };
        broker.commit_as_snapshot(&[reassign(1, &[OTHER], 1), change]);
        broker.settle();
        let offsets = broker.machine.log(partition(1)).unwrap().offsets();
        assert_eq!(offsets.log_end_offset, Offset(1), "{context}");
        let replica = broker.machine.shard().replicas().get(&partition(1)).unwrap();
        assert_eq!(replica.may_lack_tombstones(), may_lack_tombstones, "{context}");
    }
}

#[test]
fn coordinators_start_and_stop_with_their_partitions() {
    let mut broker = Broker::new();
    broker.commit([topic(1, OFFSETS_TOPIC)]);
    broker.settle();
    assert_eq!(broker.coordinator_partitions(), BTreeSet::from([0]));

    // The coordinator stops before its log is deleted.
    broker.commit([remove(1)]);
    broker.run();
    assert_eq!(broker.coordinator_partitions(), BTreeSet::new());
    assert!(broker.applied < broker.index, "the log is being deleted");

    broker.commit([topic(2, OFFSETS_TOPIC)]);
    broker.settle();
    assert_eq!(broker.coordinator_partitions(), BTreeSet::from([0]));
    broker.commit([reassign(2, &[OTHER], 1)]);
    broker.settle();
    assert_eq!(broker.coordinator_partitions(), BTreeSet::new());

    broker.commit_as_snapshot(&[remove(2), topic(3, OFFSETS_TOPIC)]);
    broker.settle();
    assert_eq!(broker.coordinator_partitions(), BTreeSet::from([0]));
    assert_eq!(broker.stored(), [partition(3)]);
}

#[test]
fn after_a_duplicate_marker_responses_still_wait_for_the_log_end() {
    let mut broker = Broker::new();
    broker.commit([topic(1, OFFSETS_TOPIC)]);
    broker.settle();
    let shard = broker.machine.shard();
    let offsets = [7, 8, 7].map(|producer_id| {
        let batch = end_txn_marker(producer_id, 1, EndTxnMarker { committed: true, coordinator_epoch: 0 }, 0);
        let origin = Origin::Coordinator;
        let validated =
            validate(&batch, &ValidationLimits { origin, ..ValidationLimits::default() }, 0).unwrap();
        let context = AppendContext {
            leader_epoch: LeaderEpoch(0),
            now_ms: WallClockMs(0),
            origin,
            transaction_version: 2,
        };
        marker::append::<_, GroupCoordinator>(shard, 0, &batch, &validated, context)
            .unwrap()
            .outcome
            .last_offset
    });
    assert_eq!(offsets, [0, 1, 0].map(Offset), "the third marker is a duplicate of the first");
    let awaited = shard.groups().coordinators.partition(0).unwrap().last_appended().unwrap();
    assert_eq!(awaited.outcome.last_offset, Offset(1));
}
