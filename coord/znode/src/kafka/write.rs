//! From a write of one of Kafka's tools to what the cluster is asked for.

use std::collections::BTreeMap;

use coord_base::config::ConfigResourceType;
use coord_base::names::{self as topic_names, ZNODES_TOPIC};
use coord_base::security::quotas::QuotaEntity;
use coord_base::types::BrokerId;
use protocol::zookeeper::{CreateMode, ErrorCode, Op, OpCode, Reply};

use super::read::DEFAULT;
use super::{View, json, quotas};

/// What the cluster is asked for. Its answer is [`super::super::ZnodeCoordinator::answered`].
#[derive(Debug, Clone, PartialEq)]
pub enum Asked {
    /// CreateTopics.
    CreateTopic {
        /// Its name.
        topic: String,
        /// Its replicas, for each partition from 0 on.
        assignment: Vec<Vec<BrokerId>>,
        /// Its configs.
        configs: BTreeMap<String, String>,
    },
    /// CreatePartitions.
    CreatePartitions {
        /// Of which topic.
        topic: String,
        /// How many there are then.
        count: i32,
        /// The replicas of those that are new.
        assignment: Vec<Vec<BrokerId>>,
    },
    /// DeleteTopics.
    DeleteTopic {
        /// Which.
        topic: String,
    },
    /// AlterConfigs: these instead of those that were set.
    AlterConfigs {
        /// Of what.
        kind: ConfigResourceType,
        /// Of which.
        name: String,
        /// What is set from now on.
        configs: BTreeMap<String, String>,
    },
    /// AlterClientQuotas.
    AlterQuotas {
        /// Whose.
        entity: QuotaEntity,
        /// What they are from now on; none: removed.
        quotas: BTreeMap<String, Option<f64>>,
    },
    /// AlterPartitionReassignments.
    Reassign {
        /// Topic, partition, new replicas.
        partitions: Vec<(String, i32, Vec<BrokerId>)>,
    },
    /// ElectLeaders, the preferred ones.
    Elect {
        /// Topic and partition.
        partitions: Vec<(String, i32)>,
    },
}

/// What a write comes to.
#[derive(Debug, Clone, PartialEq)]
pub enum Written {
    /// It is done.
    Done(Reply<'static>),
    /// The cluster has to do it.
    Asks(Asked),
}

/// What a client has said of topics that do not exist yet: the tools write a topic's configs before the topic.
pub type Staged = BTreeMap<String, BTreeMap<String, String>>;
/// Topics that one session may have announced.
const STAGED_MAX: usize = 1_000;

/// What staged configs take in memory, approximately. Bytes.
pub fn staged_bytes(staged: &Staged) -> usize {
    const TOPIC_BYTES: usize = 640;
    const CONFIG_BYTES: usize = 96;
    let of_topic = |(topic, configs): (&String, &BTreeMap<String, String>)| {
        let configs = configs.iter().map(|(name, value)| CONFIG_BYTES + name.len() + value.len());
        TOPIC_BYTES + topic.len() + configs.sum::<usize>()
    };
    staged.iter().map(of_topic).sum()
}

/// The configs without those that `kafka-reassign-partitions --throttle` sets.
fn without_throttles(configs: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
    configs.iter().filter(|(name, _)| {
        !name.ends_with(".replication.throttled.replicas")
            && *name != coord_base::config::topic::TIERING_EPOCH
    })
}

/// Replicas of partitions that are numbered without gaps.
fn in_order(assignment: BTreeMap<i32, Vec<BrokerId>>) -> Option<Vec<Vec<BrokerId>>> {
    let is_whole = !assignment.is_empty() && assignment.keys().copied().eq(0..assignment.len() as i32);
    is_whole.then(|| assignment.into_values().collect())
}

impl View {
    /// What a write comes to.
    ///
    /// # Errors
    /// What the client is told.
    pub fn write(&mut self, op: &Op<'_>, staged: &mut Staged) -> Result<Written, ErrorCode> {
        let path = op.path();
        if let Op::Create { kind, flags, .. } = op
            && let Some(announced) = self.announce(*kind, path, *flags)
        {
            return Ok(Written::Done(announced));
        }
        if !super::path::is_valid(path) {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        let (kind, data) = match op {
            Op::Create { kind, data, .. } => {
                if self.find(path).is_some() {
                    return Err(ErrorCode::NODE_EXISTS);
                }
                (*kind, data.unwrap_or_default())
            }
            Op::SetData { data, .. } => {
                let is_staged = matches!(self.names(path).as_slice(), ["config", "topics", topic] if staged.contains_key(*topic));
                if self.find(path).is_none() && !is_staged {
                    return Err(ErrorCode::NO_NODE);
                }
                (OpCode::SET_DATA, data.unwrap_or_default())
            }
            // What Kafka's tools delete is gone already; nobody deletes the rest here.
            Op::Delete { .. } if self.find(path).is_none() => return Err(ErrorCode::NO_NODE),
            Op::Check { .. } => return Ok(Written::Done(Reply::Nothing)),
            _ => return Err(ErrorCode::NO_AUTH),
        };
        match self.ask(path, data, staged)? {
            Some(asked) if self.harms_internal_topic(&asked) => Err(ErrorCode::NO_AUTH),
            Some(asked) => Ok(Written::Asks(asked)),
            None => Ok(Written::Done(self.reply(kind, path))),
        }
    }

    /// Internal topics belong to their coordinators. Those that are shown can be moved, and no more.
    fn harms_internal_topic(&self, asked: &Asked) -> bool {
        match asked {
            Asked::CreateTopic { topic, .. }
            | Asked::CreatePartitions { topic, .. }
            | Asked::DeleteTopic { topic } => topic_names::is_internal(topic),
            Asked::AlterConfigs { kind: ConfigResourceType::Topic, name, configs } => {
                let only_throttles = self.image.topic(name).is_some_and(|topic| {
                    name != ZNODES_TOPIC && without_throttles(&topic.configs).eq(without_throttles(configs))
                });
                topic_names::is_internal(name) && !only_throttles
            }
            Asked::Reassign { partitions } => partitions.iter().any(|(topic, ..)| topic == ZNODES_TOPIC),
            Asked::AlterConfigs { .. } | Asked::AlterQuotas { .. } | Asked::Elect { .. } => false,
        }
    }

    /// The tools announce changes of configs by a sequential node. Nobody waits for it here.
    fn announce(&mut self, kind: i32, path: &str, flags: i32) -> Option<Reply<'static>> {
        let is_sequential = CreateMode::from_flags(flags).is_some_and(CreateMode::is_sequential);
        if !is_sequential || !path.strip_prefix(&self.chroot)?.starts_with("/config/changes/") {
            return None;
        }
        let path = format!("{path}{:010}", self.announced);
        self.announced = self.announced.wrapping_add(1);
        Some(match kind {
            OpCode::CREATE => Reply::Path(path.into()),
            _ => Reply::Created(path.into(), Default::default()),
        })
    }

    fn ask(&self, path: &str, data: &[u8], staged: &mut Staged) -> Result<Option<Asked>, ErrorCode> {
        let bad = ErrorCode::BAD_ARGUMENTS;
        Ok(Some(match self.names(path).as_slice() {
            ["config", "topics", topic] => {
                let configs = json::read_configs(data).ok_or(bad)?;
                if self.image.topic(topic).is_none() {
                    if staged.len() >= STAGED_MAX {
                        return Err(ErrorCode::QUOTA_EXCEEDED);
                    }
                    staged.insert((*topic).to_owned(), configs);
                    return Ok(None);
                }
                Asked::AlterConfigs { kind: ConfigResourceType::Topic, name: (*topic).to_owned(), configs }
            }
            ["config", "brokers", name] => Asked::AlterConfigs {
                kind: ConfigResourceType::Broker,
                name: if *name == DEFAULT { String::new() } else { (*name).to_owned() },
                configs: json::read_configs(data).ok_or(bad)?,
            },
            ["config", rest @ ..] if quotas::entity(rest).is_some() => {
                let entity = quotas::entity(rest).expect("looked at");
                self.quotas_written(entity, data).ok_or(bad)?
            }
            ["brokers", "topics", topic] => {
                let mut assignment = json::read_assignment(data).and_then(in_order).ok_or(bad)?;
                match self.image.topic(topic) {
                    None => Asked::CreateTopic {
                        topic: (*topic).to_owned(),
                        assignment,
                        configs: staged.remove(*topic).unwrap_or_default(),
                    },
                    Some(known) if assignment.len() > known.partitions.len() => Asked::CreatePartitions {
                        topic: (*topic).to_owned(),
                        count: assignment.len() as i32,
                        assignment: assignment.split_off(known.partitions.len()),
                    },
                    Some(_) => return Err(bad),
                }
            }
            ["admin", "delete_topics", topic] => {
                self.image.topic(topic).ok_or(ErrorCode::NO_NODE)?;
                Asked::DeleteTopic { topic: (*topic).to_owned() }
            }
            ["admin", "reassign_partitions"] => {
                let moves = json::read_partitions(data).ok_or(bad)?;
                let moves = moves.into_iter().map(|(topic, index, replicas)| Some((topic, index, replicas?)));
                Asked::Reassign { partitions: moves.collect::<Option<_>>().ok_or(bad)? }
            }
            ["admin", "preferred_replica_election"] => {
                let partitions = json::read_partitions(data).ok_or(bad)?;
                Asked::Elect {
                    partitions: partitions.into_iter().map(|(topic, index, _)| (topic, index)).collect(),
                }
            }
            _ => return Err(ErrorCode::NO_AUTH),
        }))
    }
}
