//! The problems that make a cluster unhealthy for `--check` and `--wait`.

use std::collections::BTreeMap;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::client::{
    Client, ClientError, DamagedReplica, LogDir, OFFSETS_TOPIC, Topic, UnavailableCoordinator, code_text,
};
use coord::health::{Member, Observation, PartitionProblems, Problem, ProblemKind};
use coord::metadata::advertised::{Advertised, is_loopback, listener_problems};
use protocol::client::text::printable;
use protocol::error::ErrorCode;
use protocol::messages::describe_mirrors::DescribedMirror;

use super::super::log::damage_text;
use super::super::table::{count_text, list_text};
use super::{Broker, Cluster, check_all_visible};

const LOOPBACK_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Problems that brokers report directly and that partition metadata does not show.
#[derive(Debug, Default)]
pub(crate) struct BrokerProblems {
    /// Brokers that reject produce requests, with the reason.
    pub produce_rejections: Vec<(i32, String)>,
    /// Brokers on which tiered storage is failing, with the reason.
    pub tiering_failures: Vec<(i32, String)>,
    /// Brokers with share partitions that cannot write their dead letters, with the reason.
    pub blocked_queues: Vec<(i32, String)>,
    /// Partitions of `__consumer_offsets` whose groups are not served.
    pub unavailable_coordinators: Vec<UnavailableCoordinator>,
    /// An authorization failure that hides a part of the cluster's state.
    pub authorization_error: Option<String>,
    pub damaged: Vec<DamagedReplica>,
    /// The number of directories in `strays/`, by broker.
    pub strays: Vec<(i32, usize)>,
    /// The number of offline data directories, by broker.
    pub offline_directories: BTreeMap<i32, usize>,
    pub mirrors: Vec<DescribedMirror<'static>>,
}

impl BrokerProblems {
    /// Queries all unfenced brokers.
    pub(crate) fn collect(
        client: &mut Client,
        brokers: &[Broker],
        topics: &[Topic],
        log_dirs: &[LogDir],
        lacks_controller: bool,
    ) -> Result<BrokerProblems, ClientError> {
        let authorization_error =
            check_all_visible(client, topics, log_dirs).err().map(|error| error.to_string());
        let mut broker_problems = BrokerProblems { authorization_error, ..BrokerProblems::default() };
        for dir in log_dirs.iter().filter(|dir| dir.is_offline) {
            *broker_problems.offline_directories.entry(dir.broker).or_default() += 1;
        }
        for broker in brokers.iter().filter(|broker| !broker.info.is_fenced) {
            let id = broker.info.id;
            match client.produce_rejection_reason(id) {
                Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                    broker_problems.authorization_error = Some(error.to_string());
                }
                // Without a controller, a broker that is down stays unfenced.
                Err(error) if lacks_controller && error.is_retriable() => continue,
                rejection => {
                    broker_problems.strays.extend(client.stray_partitions(id)?.map(|count| (id, count)));
                    broker_problems
                        .blocked_queues
                        .extend(client.blocked_queue(id, None)?.map(|cause| (id, cause)));
                    broker_problems.produce_rejections.extend(rejection?.map(|cause| (id, cause)));
                    broker_problems
                        .tiering_failures
                        .extend(client.tiering_failure(id)?.map(|cause| (id, cause)));
                }
            }
            match client.damaged_replicas(id) {
                Err(error) if error.is_retriable() || matches!(error, ClientError::Unsupported { .. }) => {}
                damaged => broker_problems.damaged.extend(damaged?),
            }
        }
        if let Some(offsets) = topics.iter().find(|topic| topic.name == OFFSETS_TOPIC) {
            broker_problems.unavailable_coordinators = client.unavailable_coordinators(offsets)?;
        }
        Ok(broker_problems)
    }

    /// Queries the active controller, which must support mirrors.
    pub(crate) fn collect_mirrors(&mut self, client: &mut Client) -> Result<(), ClientError> {
        match client.retry(async |client| client.describe_mirrors(None).await) {
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                self.authorization_error.get_or_insert(error.to_string());
            }
            mirrors => self.mirrors = mirrors?,
        }
        Ok(())
    }

    /// One problem for each broker and kind.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let rejections = self.produce_rejections.iter();
        let mut problems: Vec<Problem> =
            rejections.map(|(broker, cause)| Problem::produce_rejected(*broker, cause)).collect();
        problems.extend(
            self.tiering_failures.iter().map(|(broker, cause)| Problem::tiering_failing(*broker, cause)),
        );
        problems.extend(
            self.blocked_queues
                .iter()
                .map(|(broker, cause)| Problem::queue_blocked(*broker, &printable(cause))),
        );
        let mut by_cause: BTreeMap<(i32, i16), Vec<i32>> = BTreeMap::new();
        for UnavailableCoordinator { partition, broker, code } in &self.unavailable_coordinators {
            by_cause.entry((*broker, code.code())).or_default().push(*partition);
        }
        for ((broker, code), partitions) in by_cause {
            let (count, list) = (count_text(partitions.len(), "partition"), list_text(&partitions));
            let reason = code_text(ErrorCode(code), None);
            let text = format!(
                "the group coordinator on broker {broker} is unavailable for {count} of {OFFSETS_TOPIC} ({list}): {reason}"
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
        for mirror in &self.mirrors {
            problems.extend(mirror.problems.iter().filter(|problem| problem.is_failure).map(|problem| {
                Problem::mirror(
                    &printable(&mirror.name),
                    &printable(&problem.topic),
                    &printable(&problem.message),
                )
            }));
        }
        let authorization_error = self
            .authorization_error
            .iter()
            .map(|reason| format!("the cluster cannot be checked completely: {reason}"));
        problems.extend(authorization_error.map(|text| Problem { kind: ProblemKind::NotAuthorized, text }));
        problems
    }
}

impl Cluster {
    /// The brokers that respond to the controller, but not on the loopback address that they advertise. A
    /// client cannot see the brokers' internal addresses, so this is its only evidence of several hosts.
    pub(crate) fn find_brokers_on_other_hosts(&self) -> Vec<i32> {
        let Some(quorum) = &self.quorum else { return Vec::new() };
        let is_on_other_host = |address: &Advertised<'_>| {
            is_loopback(address.host)
                && quorum
                    .members
                    .iter()
                    .any(|member| member.id == address.broker && quorum.is_responding(member))
                && self.log_dirs.iter().all(|dir| dir.broker != address.broker)
                && !accepts_connections(address)
        };
        self.addresses().filter(is_on_other_host).map(|address| address.broker).collect()
    }

    /// The addresses of the unfenced brokers, for the listener that this client uses.
    fn addresses(&self) -> impl Iterator<Item = Advertised<'_>> {
        let up = self.brokers.iter().map(|broker| &broker.info).filter(|info| !info.is_fenced);
        up.filter_map(|info| {
            let (host, port) = info.address.rsplit_once(':')?;
            Some(Advertised {
                broker: info.id,
                host: host.trim_matches(['[', ']']),
                port: port.parse().ok()?,
            })
        })
    }

    /// The input of the health model.
    pub(crate) fn observation(&self) -> Observation {
        let members = self.quorum.iter().flat_map(|quorum| {
            quorum.members.iter().map(|member| Member {
                id: member.id,
                is_voter: member.is_voter,
                is_responding: quorum.is_responding(member),
                has_diverged: member.has_diverged,
            })
        });
        let down = self.brokers.iter().filter(|broker| broker.info.is_fenced);
        let addresses: Vec<_> = self.addresses().collect();
        let address_problems = listener_problems(&addresses, |id| self.on_other_hosts.contains(&id));
        Observation {
            lacks_controller: self.lacks_controller,
            brokers_down: down.map(|broker| broker.info.id).collect(),
            members: members.collect(),
            partitions: PartitionProblems {
                offline: self.count(|health| health.is_offline),
                under_replicated: self.count(|health| health.is_under_replicated),
                under_min_isr: self.count(|health| health.is_under_min_isr),
                min_isr_mismatch: self.count(|health| health.has_min_isr_mismatch),
            },
            reported: [self.broker_problems.problems(), address_problems].concat(),
        }
    }

    /// Returns one message per problem. A reassignment in progress is not a problem.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.observation().problems().into_iter().map(|problem| problem.text).collect()
    }
}

fn accepts_connections(address: &Advertised<'_>) -> bool {
    let Ok(port) = u16::try_from(address.port) else { return false };
    let mut resolved = (address.host, port).to_socket_addrs().into_iter().flatten();
    resolved.any(|resolved| TcpStream::connect_timeout(&resolved, LOOPBACK_CONNECT_TIMEOUT).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_are_reported_once_per_broker() {
        let unavailable = |partition, broker, code| UnavailableCoordinator { partition, broker, code };
        let broker_problems = BrokerProblems {
            produce_rejections: vec![(1, "the disk is full".to_owned())],
            unavailable_coordinators: vec![
                unavailable(0, 2, ErrorCode::NOT_COORDINATOR),
                unavailable(3, 2, ErrorCode::NOT_COORDINATOR),
                unavailable(4, 3, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            ],
            ..BrokerProblems::default()
        };
        let messages = broker_problems.problems().into_iter().map(|problem| problem.text).collect::<Vec<_>>();
        assert_eq!(messages.len(), 3);
        assert_eq!(messages[0], "broker 1 is rejecting produce requests: the disk is full");
        let start =
            "the group coordinator on broker 2 is unavailable for 2 partitions of __consumer_offsets (0,3): ";
        assert!(messages[1].starts_with(start) && messages[1].contains("NOT_COORDINATOR"), "{}", messages[1]);
        assert!(messages[2].contains("1 partition of"), "{}", messages[2]);
    }
}
