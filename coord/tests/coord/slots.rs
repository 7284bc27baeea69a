//! Tests that new partitions are spread evenly over the shards of every broker.

use coord::metadata::LogDirs;
use coord::metadata::decide::{
    CreatePartitions, CreateTopicsOptions, FORMAT_VERSION, NewTopic, RegisterBroker, create_partitions,
    create_topics, register_broker,
};
use coord::metadata::{
    DecideContext, MetadataImage, MetadataRecord, PartitionImage, decode_entry, encode_entry,
};
use coord::types::BrokerId;
use storage::TopicIdPartition;
use uuid::Uuid;

struct Cluster {
    image: MetadataImage,
    seed: u64,
}

fn next(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    seed.rotate_left(32)
}

impl Cluster {
    fn new(seed: u64, format: i16, shards: &[usize]) -> Self {
        let mut cluster = Cluster { image: MetadataImage::new(), seed };
        cluster.set_format(format);
        for (id, shards) in (0..).map(BrokerId).zip(shards.iter().copied()) {
            let (incarnation_id, endpoints) = (Uuid::from_u128(1), Vec::new());
            // With every third seed, brokers have up to four directories.
            let disks = if seed.is_multiple_of(3) { shards.min(2 + id.0 as usize % 3) } else { 1 };
            let log_dirs =
                LogDirs { online: (1..disks as u128).map(Uuid::from_u128).collect(), ..LogDirs::default() };
            let broker =
                RegisterBroker { id, incarnation_id, rack: None, endpoints, fenced: false, shards, log_dirs };
            cluster.commit(&register_broker(&cluster.image, broker, false).unwrap().records);
        }
        cluster
    }

    fn set_format(&mut self, level: i16) {
        self.commit(&[MetadataRecord::FeatureLevel { feature: FORMAT_VERSION.to_owned(), level }]);
    }

    fn commit(&mut self, records: &[MetadataRecord]) {
        self.image.replay_all(&decode_entry(&encode_entry(records)).unwrap()).unwrap();
    }

    fn create(&mut self, names: &[&str], num_partitions: i32, replication_factor: i16) {
        let topic = |name: &&str| NewTopic {
            name: (*name).to_owned(),
            num_partitions,
            replication_factor,
            ..NewTopic::default()
        };
        let topics: Vec<_> = names.iter().map(topic).collect();
        let options = CreateTopicsOptions {
            tiering: coord::metadata::decide::TieringRules::ALLOWED,
            validate_only: false,
            default_partitions: 1,
            default_replication_factor: 1,
        };
        let mut context = DecideContext { random: &mut || next(&mut self.seed) };
        let records = create_topics(&self.image, &topics, options, &mut context).unwrap().records;
        assert_eq!(records.len(), names.len());
        self.commit(&records);
    }

    fn grow(&mut self, topic: &str, count: i32) {
        let command = CreatePartitions { topic: topic.to_owned(), count, assignments: None };
        let mut context = DecideContext { random: &mut || next(&mut self.seed) };
        let records = create_partitions(&self.image, &[command], false, &mut context).records;
        assert_eq!(records.len(), 1);
        self.commit(&records);
    }

    /// The difference in replica count between a broker's fullest and emptiest shard. Only replicas that
    /// match `filter` count.
    fn spread(&self, broker: usize, shards: usize, filter: impl Fn(&str, &PartitionImage) -> bool) -> usize {
        let (broker, mut loads) = (BrokerId(broker as i32), vec![0; shards]);
        for topic in self.image.topics() {
            for (index, state) in topic.indexed_partitions() {
                if state.replicas.contains(&broker) && filter(&topic.name, state) {
                    let id = TopicIdPartition::new(topic.id, index);
                    loads[self.image.broker(broker).unwrap().log_dirs.owner(&id, state, broker, shards)] += 1;
                }
            }
        }
        loads.iter().max().unwrap() - loads.iter().min().unwrap()
    }
}

#[test]
fn the_shards_of_every_broker_differ_by_at_most_one_replica_of_a_topic() {
    for seed in storage::sweep::seeds(0..300) {
        let mut random = seed;
        let mut below = |bound: usize| next(&mut random) as usize % bound;
        let sizes = [1, 2, 3, 8, 12, 64, 200];
        let common = sizes[below(sizes.len())];
        let shards: Vec<_> =
            (0..=below(8)).map(|_| if seed % 2 == 0 { common } else { sizes[below(sizes.len())] }).collect();
        let mut cluster = Cluster::new(seed, 2, &shards);
        for name in ["a", "b"] {
            let mut count = 1 + below(100) as i32;
            cluster.create(&[name], count, 1 + below(shards.len().min(3)) as i16);
            for _ in 0..2 {
                for (broker, shards) in shards.iter().enumerate() {
                    assert!(cluster.spread(broker, *shards, |topic, _| topic == name) <= 1, "seed {seed}");
                }
                count += 1 + below(40) as i32;
                cluster.grow(name, count);
            }
        }
    }
}

#[test]
fn leaders_are_spread_and_replicas_mostly_share_their_slot() {
    for (brokers, partitions) in [(3, 24), (4, 32), (5, 120), (8, 64)] {
        let mut cluster = Cluster::new(1, 2, &vec![8; brokers]);
        cluster.create(&["t"], partitions, 3);
        for broker in 0..brokers {
            let spread = cluster.spread(broker, 8, |_, state| state.leader.0 == broker as i32);
            assert!(spread <= if brokers == 3 { 0 } else { 2 }, "{brokers} brokers: {spread}");
        }
        let states = &cluster.image.topic("t").unwrap().partitions;
        let overrides: usize = states.iter().map(|state| state.slots.as_ref().unwrap().overrides.len()).sum();
        assert!(overrides * 10 <= states.len() * 3, "{brokers} brokers: {overrides}");
    }
}

#[test]
fn small_topics_fill_the_emptiest_shards() {
    let mut cluster = Cluster::new(1, 2, &[8, 8, 8]);
    cluster.create(&["a", "b", "c", "d", "e"], 1, 3);
    cluster.create(&["f"], 5, 3);
    cluster.create(&["g", "h"], 3, 3);
    assert_eq!(cluster.spread(0, 8, |_, _| true), 0);
}

#[test]
fn a_topic_of_a_single_node_is_balanced_for_any_later_number_of_shards() {
    let mut cluster = Cluster::new(1, 2, &[4]);
    cluster.create(&["t"], 50, 1);
    assert!((1..=64).all(|shards| cluster.spread(0, shards, |_, _| true) <= 1));
}

#[test]
fn slots_begin_with_format_version_2_and_older_partitions_keep_their_shard() {
    let mut cluster = Cluster::new(1, 1, &[8, 8, 8]);
    cluster.create(&["old"], 4, 3);
    assert!(cluster.image.brokers().all(|broker| broker.shards == 0), "format 1 has no shard count");
    cluster.set_format(2);
    cluster.grow("old", 6);
    let states = &cluster.image.topic("old").unwrap().partitions;
    let has_slots: Vec<_> = states.iter().map(|state| state.slots.is_some()).collect();
    assert_eq!(has_slots, [false, false, false, false, true, true]);
    // The brokers have not registered since the upgrade.
    cluster.create(&["new"], 20, 3);
    assert!((0..3).all(|broker| cluster.spread(broker, 8, |topic, _| topic == "new") <= 1));
}
