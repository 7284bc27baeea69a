//! The topology of an application: which topics each subtopology reads and writes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::messages::streams_log::{self, StreamsGroupTopologyValue, TopicInfo};

/// A repartition or changelog topic.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InternalTopic {
    /// The partition count, if the application fixes it.
    pub partitions: Option<usize>,
    /// 0 for the broker's default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

pub(super) type InternalTopics = BTreeMap<Rc<str>, InternalTopic>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Subtopology {
    pub sources: BTreeSet<Rc<str>>,
    pub repartition_sources: InternalTopics,
    pub repartition_sinks: BTreeSet<Rc<str>>,
    pub changelogs: InternalTopics,
    /// Sets of inputs that need equal partition counts.
    pub copartition_groups: BTreeSet<BTreeSet<Rc<str>>>,
}

/// An application's topology. Equality ignores the order in which subtopologies and topics were listed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Topology {
    pub epoch: i32,
    pub subtopologies: BTreeMap<Rc<str>, Subtopology>,
    /// For each input topic, the subtopology that reads it.
    pub subtopology_by_input: BTreeMap<Rc<str>, Rc<str>>,
    /// The estimated memory of the topology and its `Layout`.
    pub bytes: usize,
}

impl Topology {
    pub(crate) fn from_value(value: &StreamsGroupTopologyValue<'_>) -> Self {
        let mut topology = Topology { epoch: value.epoch, ..Topology::default() };
        for entry in &value.subtopologies {
            let (id, subtopology) = (Rc::<str>::from(&*entry.subtopology_id), Subtopology::from_value(entry));
            topology
                .subtopology_by_input
                .extend(subtopology.inputs().map(|topic| (topic.clone(), id.clone())));
            topology.bytes += id.len() + subtopology.bytes();
            topology.subtopologies.insert(id, subtopology);
        }
        topology
    }

    /// All topics of the topology, possibly with duplicates.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        self.subtopologies.values().flat_map(Subtopology::topics).map(|name| &**name)
    }
}

impl Subtopology {
    fn from_value(value: &streams_log::Subtopology<'_>) -> Self {
        let names = |names: &[Cow<'_, str>]| names.iter().map(|name| Rc::from(&**name)).collect();
        let copartition_groups = value.copartition_groups.iter().map(|group| {
            let sources =
                group.source_topics.iter().filter_map(|index| value.source_topics.get(*index as usize));
            let repartitioned = group
                .repartition_source_topics
                .iter()
                .filter_map(|index| value.repartition_source_topics.get(*index as usize));
            sources.chain(repartitioned.map(|topic| &topic.name)).map(|name| Rc::from(&**name)).collect()
        });
        Subtopology {
            sources: names(&value.source_topics),
            repartition_sources: value.repartition_source_topics.iter().map(internal_topic).collect(),
            repartition_sinks: names(&value.repartition_sink_topics),
            changelogs: value.state_changelog_topics.iter().map(internal_topic).collect(),
            copartition_groups: copartition_groups.collect(),
        }
    }

    /// The source and repartition topics that the subtopology consumes.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &Rc<str>> {
        self.sources.iter().chain(self.repartition_sources.keys())
    }

    pub(crate) fn internal_topics(&self) -> impl Iterator<Item = (&Rc<str>, &InternalTopic)> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }

    fn topics(&self) -> impl Iterator<Item = &Rc<str>> {
        self.inputs().chain(&self.repartition_sinks).chain(self.changelogs.keys())
    }

    fn bytes(&self) -> usize {
        let names = self.topics().chain(self.copartition_groups.iter().flatten());
        let configs = self.internal_topics().flat_map(|(_, topic)| &topic.configs);
        2_048
            + names.map(|name| 768 + name.len()).sum::<usize>()
            + configs.map(|(key, value)| 128 + key.len() + value.len()).sum::<usize>()
    }
}

fn internal_topic(info: &TopicInfo<'_>) -> (Rc<str>, InternalTopic) {
    let topic = InternalTopic {
        partitions: usize::try_from(info.partitions).ok().filter(|count| *count > 0),
        replication_factor: info.replication_factor,
        configs: info
            .topic_configs
            .iter()
            .map(|config| (config.key.to_string(), config.value.to_string()))
            .collect(),
    };
    (Rc::from(&*info.name), topic)
}
