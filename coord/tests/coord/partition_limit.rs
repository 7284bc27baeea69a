//! Tests of the partition limits per cluster and per request.

use coord::CoordError;
use coord::metadata::decide::{
    CreatePartitions, CreateTopicsOptions, NewTopic, RegisterBroker, create_partitions, create_topics,
    register_broker,
};
use coord::metadata::{DecideContext, MetadataImage};
use coord::names::GROUP_METADATA_TOPIC;
use coord::types::BrokerId;
use uuid::Uuid;

fn add_broker(image: &mut MetadataImage, id: i32) {
    let broker = RegisterBroker {
        id: BrokerId(id),
        incarnation_id: Uuid::from_u128(1),
        rack: None,
        endpoints: Vec::new(),
        fenced: false,
        shards: 1,
        log_dirs: Default::default(),
    };
    let registered = register_broker(image, broker, false).unwrap();
    image.replay_all(&registered.records).unwrap();
}

/// Creates topics in one request, and returns for each whether the limit rejected it.
fn rejections(
    image: &mut MetadataImage,
    context: &mut DecideContext<'_>,
    topics: &[(&str, i32)],
) -> Vec<bool> {
    let topic = |&(name, num_partitions): &(&str, i32)| NewTopic {
        name: name.to_owned(),
        num_partitions,
        replication_factor: 1,
        ..NewTopic::default()
    };
    let topics: Vec<NewTopic> = topics.iter().map(topic).collect();
    let options = CreateTopicsOptions {
        tiering: coord::metadata::decide::TieringRules::ALLOWED,
        validate_only: false,
        default_partitions: 1,
        default_replication_factor: 1,
    };
    let created = create_topics(image, &topics, options, context).unwrap();
    image.replay_all(&created.records).unwrap();
    created.reply.iter().map(|(_, outcome)| matches!(outcome, Err(CoordError::PolicyViolation(_)))).collect()
}

#[test]
fn a_cluster_has_at_most_100_000_partitions_per_broker_besides_internal_topics() {
    let mut bits = 0u64;
    let mut random = || {
        bits += 1;
        bits
    };
    let (context, image) = (&mut DecideContext { random: &mut random }, &mut MetadataImage::new());
    add_broker(image, 1);
    for number in 0..10 {
        assert_eq!(rejections(image, context, &[(&format!("large-{number}"), 9_999)]), [false]);
    }
    assert_eq!(rejections(image, context, &[("a", 6), ("b", 5), ("c", 4)]), [false, true, false]);
    assert_eq!(image.partition_count(), 100_000);

    for validate_only in [true, false] {
        let more = CreatePartitions { topic: "a".to_owned(), count: 7, assignments: None };
        let grown = create_partitions(image, &[more], validate_only, context);
        assert!(grown.records.is_empty() && matches!(grown.reply[0].1, Err(CoordError::PolicyViolation(_))));
    }
    assert_eq!(rejections(image, context, &[(GROUP_METADATA_TOPIC, 50)]), [false]);
    add_broker(image, 2);
    assert_eq!(rejections(image, context, &[("b", 5)]), [false]);
}

#[test]
fn one_request_adds_at_most_10_000_partitions_across_its_topics() {
    let mut bits = 0u64;
    let mut random = || {
        bits += 1;
        bits
    };
    let (context, image) = (&mut DecideContext { random: &mut random }, &mut MetadataImage::new());
    add_broker(image, 1);
    assert_eq!(rejections(image, context, &[("a", 1), ("b", 1)]), [false, false]);

    for (count, is_rejected) in [(5_001, false), (5_002, true)] {
        let commands = [("a", 5_001), ("b", count)].map(|(topic, count)| CreatePartitions {
            topic: topic.to_owned(),
            count,
            assignments: None,
        });
        let grown = create_partitions(image, &commands, false, context);
        assert_eq!(grown.records.len(), if is_rejected { 0 } else { 2 });
        for (_, outcome) in &grown.reply {
            assert_eq!(matches!(outcome, Err(CoordError::PolicyViolation(_))), is_rejected);
        }
    }
}
