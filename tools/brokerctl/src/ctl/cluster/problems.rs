//! The problems that make a cluster unhealthy for `--check` and `--wait`.

use std::collections::BTreeMap;

use crate::client::{
    Client, ClientError, DamagedReplica, LogDir, OFFSETS_TOPIC, Topic, UnavailableCoordinator, code_text,
};
use coord::health::{Member, Observation, PartitionProblems, Problem, ProblemKind};
use protocol::error::ErrorCode;

use super::super::log::damage_text;
use super::super::table::{count_text, list_text};
use super::{Broker, Cluster, check_all_visible};

/// Problems that brokers report directly and that partition metadata does not show.
#[derive(Debug, Default)]
pub struct Complaints {
    /// Brokers that reject produce requests, with the reason.
    pub produce_refusals: Vec<(i32, String)>,
    /// Brokers on which tiered storage is failing, with the reason.
    pub tiering_failures: Vec<(i32, String)>,
    /// Partitions of `__consumer_offsets` whose groups are not served.
    pub uncoordinated: Vec<UnavailableCoordinator>,
    /// An authorization failure that hides a part of the cluster's state.
    pub denied: Option<String>,
    pub damaged: Vec<DamagedReplica>,
    /// The number of directories in `strays/`, by broker.
    pub strays: Vec<(i32, usize)>,
    /// The number of offline data directories, by broker.
    pub offline_directories: BTreeMap<i32, usize>,
}

impl Complaints {
    /// Queries all unfenced brokers.
    pub fn ask(
        client: &mut Client,
        brokers: &[Broker],
        topics: &[Topic],
        log_dirs: &[LogDir],
    ) -> Result<Complaints, ClientError> {
        let denied = check_all_visible(client, topics, log_dirs).err().map(|error| error.to_string());
        let mut complaints = Complaints { denied, ..Complaints::default() };
        for dir in log_dirs.iter().filter(|dir| dir.is_offline) {
            *complaints.offline_directories.entry(dir.broker).or_default() += 1;
        }
        for broker in brokers.iter().filter(|broker| !broker.known.is_fenced) {
            let id = broker.known.id;
            match client.produce_refusal(id) {
                Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                    complaints.denied = Some(error.to_string());
                }
                refusal => {
                    complaints.strays.extend(client.stray_partitions(id)?.map(|count| (id, count)));
                    complaints.produce_refusals.extend(refusal?.map(|cause| (id, cause)));
                    complaints.tiering_failures.extend(client.tiering_failure(id)?.map(|cause| (id, cause)));
                }
            }
            match client.damaged_replicas(id) {
                Err(error) if error.is_retriable() || matches!(error, ClientError::Unsupported { .. }) => {}
                damaged => complaints.damaged.extend(damaged?),
            }
        }
        if let Some(offsets) = topics.iter().find(|topic| topic.name == OFFSETS_TOPIC) {
            complaints.uncoordinated = client.unavailable_coordinators(offsets)?;
        }
        Ok(complaints)
    }

    /// One problem for each broker and kind.
    pub fn problems(&self) -> Vec<Problem> {
        let refusals = self.produce_refusals.iter();
        let mut problems: Vec<Problem> =
            refusals.map(|(broker, cause)| Problem::produce_rejected(*broker, cause)).collect();
        problems.extend(
            self.tiering_failures.iter().map(|(broker, cause)| Problem::tiering_failing(*broker, cause)),
        );
        let mut by_cause: BTreeMap<(i32, i16), Vec<i32>> = BTreeMap::new();
        for UnavailableCoordinator { partition, broker, code } in &self.uncoordinated {
            by_cause.entry((*broker, code.code())).or_default().push(*partition);
        }
        for ((broker, code), partitions) in by_cause {
            let (count, list) = (count_text(partitions.len(), "partition"), list_text(&partitions));
            let why = code_text(ErrorCode(code), None);
            let text = format!(
                "the group coordinator on broker {broker} is unavailable for {count} of {OFFSETS_TOPIC} ({list}): {why}"
            );
            problems.push(Problem { kind: ProblemKind::CoordinatorUnavailable, text });
        }
        let mut by_broker: BTreeMap<i32, Vec<&DamagedReplica>> = BTreeMap::new();
        self.damaged.iter().for_each(|replica| by_broker.entry(replica.broker).or_default().push(replica));
        for (broker, replicas) in by_broker {
            let example = format!("{}: {}", replicas[0].partition, damage_text(replicas[0]));
            problems.push(Problem::damaged(broker, replicas.len(), &example));
        }
        problems.extend(
            self.offline_directories
                .iter()
                .map(|(broker, count)| Problem::directories_offline(*broker, *count)),
        );
        problems.extend(self.strays.iter().map(|(broker, count)| Problem::strays(*broker, *count)));
        let denied = self.denied.iter().map(|why| format!("the cluster cannot be checked completely: {why}"));
        problems.extend(denied.map(|text| Problem { kind: ProblemKind::NotAuthorized, text }));
        problems
    }
}

impl Cluster {
    /// The input of the health model.
    pub fn observation(&self) -> Observation {
        let members = self.quorum.iter().flat_map(|quorum| {
            quorum.members.iter().map(|member| Member {
                id: member.id,
                is_voter: member.is_voter,
                is_responding: quorum.is_responding(member),
                has_diverged: member.has_diverged,
            })
        });
        let down = self.brokers.iter().filter(|broker| broker.known.is_fenced);
        Observation {
            lacks_controller: self.lacks_controller,
            brokers_down: down.map(|broker| broker.known.id).collect(),
            members: members.collect(),
            partitions: PartitionProblems {
                offline: self.count(|health| health.is_offline),
                under_replicated: self.count(|health| health.is_under_replicated),
                under_min_isr: self.count(|health| health.is_under_min_isr),
            },
            reported: self.complaints.problems(),
        }
    }

    /// Returns one message per problem. A reassignment in progress is not a problem.
    pub fn problems(&self) -> Vec<String> {
        self.observation().problems().into_iter().map(|problem| problem.text).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_brokers_refuse_is_said_once_for_each_of_them() {
        let gone = |partition, broker, code| UnavailableCoordinator { partition, broker, code };
        let complaints = Complaints {
            produce_refusals: vec![(1, "the disk is full".to_owned())],
            uncoordinated: vec![
                gone(0, 2, ErrorCode::NOT_COORDINATOR),
                gone(3, 2, ErrorCode::NOT_COORDINATOR),
                gone(4, 3, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            ],
            ..Complaints::default()
        };
        let sentences = complaints.problems().into_iter().map(|problem| problem.text).collect::<Vec<_>>();
        assert_eq!(sentences.len(), 3);
        assert_eq!(sentences[0], "broker 1 is rejecting produce requests: the disk is full");
        let start =
            "the group coordinator on broker 2 is unavailable for 2 partitions of __consumer_offsets (0,3): ";
        assert!(
            sentences[1].starts_with(start) && sentences[1].contains("NOT_COORDINATOR"),
            "{}",
            sentences[1]
        );
        assert!(sentences[2].contains("1 partition of"), "{}", sentences[2]);
    }
}
