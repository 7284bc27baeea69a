//! Inputs and results of operations that query several brokers concurrently.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use crate::{ClientError, Topic, TopicPartition};

/// Partition indexes by topic name.
pub(crate) type PartitionsByTopic = BTreeMap<String, Vec<i32>>;

/// Partitions grouped by the broker to query. Callers that have their own metadata fill it with
/// [`PartitionsByBroker::add`].
#[derive(Debug, Clone, Default)]
pub struct PartitionsByBroker(pub(crate) BTreeMap<i32, PartitionsByTopic>);

impl PartitionsByBroker {
    /// Groups `partitions` by leader. Partitions that are offline or not in `topics` are omitted.
    pub fn leaders<'a>(
        topics: impl IntoIterator<Item = &'a Topic>,
        partitions: &[TopicPartition],
    ) -> PartitionsByBroker {
        let topics: BTreeMap<&str, &Topic> =
            topics.into_iter().map(|topic| (topic.name.as_str(), topic)).collect();
        let mut leaders = PartitionsByBroker::default();
        for TopicPartition { topic, partition } in partitions {
            let found = topics.get(topic.as_str()).and_then(|topic| topic.partition(*partition));
            if let Some(found) = found.filter(|found| found.leader >= 0) {
                leaders.add(found.leader, topic, *partition);
            }
        }
        leaders
    }

    /// The ids of the brokers.
    pub fn brokers(&self) -> Vec<i32> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        let topics = self.0.values().flatten();
        topics
            .flat_map(|(topic, indexes)| indexes.iter().map(move |index| TopicPartition::new(topic, *index)))
    }

    /// Splits this into one value per broker, so that the brokers can be queried independently.
    pub fn split(self) -> impl Iterator<Item = PartitionsByBroker> {
        self.0.into_iter().map(|entry| PartitionsByBroker([entry].into()))
    }

    /// Keeps the partitions of the brokers that `keep` accepts.
    #[must_use]
    pub fn only_on(mut self, keep: impl Fn(i32) -> bool) -> PartitionsByBroker {
        self.0.retain(|broker, _| keep(*broker));
        self
    }

    /// Adds a partition to those that `broker` is queried for.
    pub fn add(&mut self, broker: i32, topic: &str, partition: i32) {
        let topics = self.0.entry(broker).or_default();
        match topics.get_mut(topic) {
            Some(partitions) => partitions.push(partition),
            None => drop(topics.insert(topic.to_owned(), vec![partition])),
        }
    }
}

/// A result to which some brokers or partitions may not have contributed.
#[derive(Debug, Default)]
#[must_use]
pub struct Partial<V> {
    /// The results that were received.
    pub found: V,
    /// Brokers whose request failed as a whole.
    pub broker_errors: BTreeMap<i32, ClientError>,
    /// Errors for single partitions, with the broker that returned each.
    pub partition_errors: Vec<(i32, ClientError)>,
}

impl<V> Partial<V> {
    /// The result if nothing is missing, otherwise the first error.
    pub fn complete(self) -> Result<V, ClientError> {
        match self.broker_errors.into_iter().chain(self.partition_errors).next() {
            Some((_, error)) => Err(error),
            None => Ok(self.found),
        }
    }

    /// Brokers whose request failed as a whole.
    pub fn failed_brokers(&self) -> Vec<i32> {
        self.broker_errors.keys().copied().collect()
    }

    /// Brokers whose request failed as a whole or for some partition.
    pub fn incomplete_brokers(&self) -> Vec<i32> {
        let brokers = self.broker_errors.keys().chain(self.partition_errors.iter().map(|(broker, _)| broker));
        brokers.copied().collect::<BTreeSet<i32>>().into_iter().collect()
    }

    pub(crate) fn map<W>(self, convert: impl FnOnce(V) -> W) -> Partial<W> {
        let Partial { found, broker_errors, partition_errors } = self;
        Partial { found: convert(found), broker_errors, partition_errors }
    }

    /// Merges the errors of `other` into `self` and returns its results.
    pub(crate) fn absorb<W>(&mut self, other: Partial<W>) -> W {
        self.broker_errors.extend(other.broker_errors);
        self.partition_errors.extend(other.partition_errors);
        other.found
    }
}

/// The response of one broker: a result for each item.
pub(crate) type BrokerResult<I> = Result<Vec<Result<I, ClientError>>, ClientError>;

/// Runs one request per broker concurrently and collects the items in the order of `requests`.
pub(crate) async fn fan_out<I, F: Future<Output = BrokerResult<I>>>(
    requests: impl IntoIterator<Item = (i32, F)>,
) -> Partial<Vec<I>> {
    let (brokers, requests): (Vec<i32>, Vec<F>) = requests.into_iter().unzip();
    let mut partial = Partial::<Vec<I>>::default();
    for (broker, result) in brokers.into_iter().zip(join_all(requests).await) {
        match result {
            Ok(items) => {
                for item in items {
                    match item {
                        Ok(item) => partial.found.push(item),
                        Err(error) => partial.partition_errors.push((broker, error)),
                    }
                }
            }
            Err(error) => drop(partial.broker_errors.insert(broker, error)),
        }
    }
    partial
}

/// Groups partitions by topic, keeping their order within each topic.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> BTreeMap<&'a str, Vec<i32>> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    topics
}
