//! What only the brokers know that have a partition: offsets from its leader, sizes from all of its replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coord::metadata::TopicImage;
use coord::types::BrokerId;
use futures::future::join_all;
use protocol::messages::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};

use crate::ask::Operator;

/// ListOffsets' timestamp for the first offset that is there.
pub const EARLIEST: i64 = -2;
/// The same for the end.
pub const LATEST: i64 = -1;

/// A partition of a topic by name.
pub type Place = (Arc<str>, i32);

/// Partitions by the broker that leads them. Those that nobody leads are in none.
#[derive(Debug, Clone, Default)]
pub struct Led(BTreeMap<BrokerId, BTreeMap<Arc<str>, Vec<i32>>>);

impl Led {
    /// Adds some partitions of a topic; what does not exist is passed over.
    pub fn add(&mut self, topic: &TopicImage, partitions: impl IntoIterator<Item = i32>) {
        for partition in partitions {
            let found = usize::try_from(partition).ok().and_then(|index| topic.partitions.get(index));
            if let Some(found) = found.filter(|found| found.leader.is_some()) {
                let of_leader = self.0.entry(found.leader).or_default();
                of_leader.entry(Arc::clone(&topic.name)).or_default().push(partition);
            }
        }
    }
}

impl Led {
    /// The partitions of each leader, in parts of at most so many.
    pub fn parts(&self, partitions_max: usize) -> Vec<(BrokerId, Vec<Vec<Place>>)> {
        let parts = self.0.iter().map(|(leader, topics)| {
            let of_topic = |(topic, partitions): (&Arc<str>, &Vec<i32>)| {
                let topic = Arc::clone(topic);
                partitions.clone().into_iter().map(move |partition| (Arc::clone(&topic), partition))
            };
            let places: Vec<Place> = topics.iter().flat_map(of_topic).collect();
            (*leader, places.chunks(partitions_max).map(<[Place]>::to_vec).collect())
        });
        parts.collect()
    }
}

/// What was learnt, and from whom not.
#[derive(Debug, Clone)]
pub struct Learnt<T> {
    /// By partition.
    pub found: BTreeMap<Place, T>,
    /// Brokers that did not answer.
    pub silent: BTreeSet<i32>,
}

impl Operator<'_> {
    /// The offsets of a time: [`EARLIEST`], [`LATEST`], or milliseconds since 1970. A partition whose records are all older has -1.
    pub async fn offsets(&self, led: &Led, timestamp: i64) -> Learnt<i64> {
        let asked = led.0.iter().map(|(leader, topics)| async move {
            let topics = topics.iter().map(|(name, partitions)| {
                let partition = |index: &i32| ListOffsetsPartition {
                    partition_index: *index,
                    timestamp,
                    ..Default::default()
                };
                ListOffsetsTopic {
                    name: (&**name).into(),
                    partitions: partitions.iter().map(partition).collect(),
                    ..Default::default()
                }
            });
            let request =
                ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
            let answered = self.ask(*leader, &request, 7, |response| {
                let of_topic = response.topics.iter().flat_map(|topic| {
                    let name: Arc<str> = Arc::from(&*topic.name);
                    let known = topic.partitions.iter().filter(|partition| partition.error_code == 0);
                    known.map(move |partition| {
                        ((Arc::clone(&name), partition.partition_index), partition.offset)
                    })
                });
                of_topic.collect::<Vec<_>>()
            });
            answered.await.map_err(|_| leader.0)
        });
        collect(join_all(asked).await)
    }

    /// The size of a partition in bytes where it is largest: replicas that catch up have less.
    pub async fn sizes(&self, brokers: &[BrokerId], topics: &[Arc<TopicImage>]) -> Learnt<i64> {
        let asked = brokers.iter().map(|broker| async move {
            let held = topics.iter().filter_map(|topic| {
                let indexed = topic.indexed_partitions();
                let partitions = indexed.filter(|(_, partition)| partition.replicas.contains(broker));
                let partitions: Vec<i32> = partitions.map(|(index, _)| index.0).collect();
                (!partitions.is_empty()).then(|| DescribableLogDirTopic {
                    topic: (&*topic.name).into(),
                    partitions,
                    ..Default::default()
                })
            });
            let held: Vec<_> = held.collect();
            if held.is_empty() {
                return Ok(Vec::new());
            }
            let request = DescribeLogDirsRequest { topics: Some(held), ..Default::default() };
            let answered = self.ask(*broker, &request, 4, |response| {
                let topics = response.results.iter().flat_map(|dir| &dir.topics);
                let sizes = topics.flat_map(|topic| {
                    let name: Arc<str> = Arc::from(&*topic.name);
                    topic.partitions.iter().map(move |partition| {
                        ((Arc::clone(&name), partition.partition_index), partition.partition_size)
                    })
                });
                sizes.collect::<Vec<_>>()
            });
            answered.await.map_err(|_| broker.0)
        });
        collect(join_all(asked).await)
    }
}

fn collect(answers: Vec<Result<Vec<(Place, i64)>, i32>>) -> Learnt<i64> {
    let mut learnt = Learnt { found: BTreeMap::new(), silent: BTreeSet::new() };
    for answer in answers {
        match answer {
            Ok(found) => found.into_iter().for_each(|(place, value)| {
                let known = learnt.found.entry(place).or_insert(value);
                *known = value.max(*known);
            }),
            Err(broker) => {
                learnt.silent.insert(broker);
            }
        }
    }
    learnt
}
