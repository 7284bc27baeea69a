//! The admin client. It creates the topics or restores a backup, and then reassigns partitions, changes
//! `min.insync.replicas`, elects preferred leaders, clones topics and deletes records.

use coord::config::group::share::DEAD_LETTERS_ENABLED;
use coord::metadata::decide::NewTopic;
use coord::names::ZNODES_TOPIC;
use coord::types::BrokerId;
use storage::Offset;

use super::{ClientBase, ClientEnv};
use crate::message::{
    AdminCommand, CLEANUP_POLICY, COMPACT, OFFSETS_TOPIC, Request, Response, TRANSACTIONS_TOPIC, is_internal,
};
use crate::oracle::Oracle;
use crate::queues::DEAD_LETTER_TOPIC;
use crate::settings::Workload;
use crate::tiering::CLONE_PREFIX;

#[derive(Debug)]
pub(crate) struct Admin {
    base: ClientBase<()>,
    has_created_topics: bool,
    attempts: u32,
    allows_unclean_election: bool,
    /// The approximate interval between commands, or `None` if the client only creates the topics.
    interval_us: Option<u64>,
    /// Whether the client may set `min.insync.replicas` to 1.
    lowers_min_insync: bool,
    deletes_records: bool,
    /// Determines which internal topics are created.
    workload: Workload,
}

impl Admin {
    pub(crate) fn new(
        allows_unclean_election: bool,
        interval_us: Option<u64>,
        lowers_min_insync: bool,
        deletes_records: bool,
        workload: Workload,
    ) -> Self {
        Admin {
            base: ClientBase::default(),
            has_created_topics: false,
            attempts: 0,
            allows_unclean_election,
            interval_us,
            lowers_min_insync,
            deletes_records,
            workload,
        }
    }

    pub(super) fn tick(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        self.base.refresh_metadata(env);
        self.base.needs_metadata |= !self.base.take_timed_out(env.now_us).is_empty();
        if !self.base.in_flight.is_empty() {
            return env.now_us + 50_000;
        }
        self.has_created_topics |= self.base.metadata.partitions.len() >= 5;
        if !self.has_created_topics {
            self.base.needs_metadata = true;
            // The chosen restore point may have expired because of a delayed write, so after 100 attempts use
            // the newest one.
            self.attempts += 1;
            match env.oracle.tiering.and_then(|profile| profile.restores_to_ms) {
                Some(time_ms) => self
                    .send(AdminCommand::Restore(if self.attempts > 100 { i64::MAX } else { time_ms }), env),
                None => self.send(AdminCommand::CreateTopics(self.topics(env.oracle)), env),
            }
            return env.now_us + 100_000;
        }
        if let Some(topic) = env.oracle.untiered_copy() {
            self.send(AdminCommand::EnableTiering(topic.to_owned()), env);
            return env.now_us + 100_000;
        }
        let Some(interval_us) = self.interval_us.filter(|_| !env.faults_ended) else {
            return env.now_us + 500_000;
        };
        self.base.needs_metadata = true;
        if env.oracle.tiering.is_some_and(|profile| profile.clones) && env.random.one_in(3) {
            self.send(AdminCommand::ToggleClone(format!("{CLONE_PREFIX}{}", env.random.below(2))), env);
        } else if self.deletes_records && env.random.one_in(2) {
            self.delete_records(env);
        } else if let Some(command) = self.random_command(env) {
            self.send(command, env);
        }
        env.now_us + env.random.between(interval_us / 4, interval_us * 2)
    }

    fn topics(&self, oracle: &Oracle) -> Vec<NewTopic> {
        let topic = |name: &str, partitions| NewTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: 3,
            assignments: Vec::new(),
            configs: vec![
                ("min.insync.replicas".to_owned(), Some("2".to_owned())),
                ("unclean.leader.election.enable".to_owned(), Some(self.allows_unclean_election.to_string())),
            ],
        };
        let mut topics = vec![topic(OFFSETS_TOPIC, 2), topic("t0", 2), topic("t1", 1)];
        match self.workload {
            Workload::Groups => {}
            Workload::Schemas => {
                let mut log = topic(coord::names::SCHEMAS_TOPIC, 1);
                log.configs.push(("delete.retention.ms".to_owned(), Some(i32::MAX.to_string())));
                topics.push(log);
            }
            Workload::Transactions | Workload::Tiering | Workload::Mirroring => {
                topics.push(topic(TRANSACTIONS_TOPIC, 2))
            }
            Workload::Queues => {
                let mut dead_letters = topic(DEAD_LETTER_TOPIC, 1);
                dead_letters.configs.push((DEAD_LETTERS_ENABLED.to_owned(), Some("true".to_owned())));
                topics.extend([topic(TRANSACTIONS_TOPIC, 2), dead_letters]);
            }
            Workload::Znodes => topics.push(topic(ZNODES_TOPIC, 1)),
        }
        if let Some(model) = &oracle.mirroring {
            if let Some(ms) = model.profile.delete_retention_ms {
                topics[1].configs.push(("delete.retention.ms".to_owned(), Some(ms.to_string())));
                topics[1].configs.extend(
                    oracle.tiering.is_none().then(|| (CLEANUP_POLICY.to_owned(), Some(COMPACT.to_owned()))),
                );
            }
            topics.retain(|topic| model.is_first_source || is_internal(&topic.name));
        }
        if let Some(profile) = oracle.tiering {
            for data in topics.iter_mut().filter(|topic| !is_internal(&topic.name)) {
                data.configs.push(("remote.storage.enable".to_owned(), Some("true".to_owned())));
                data.configs.extend(
                    (profile.compacts && data.name == "t0")
                        .then(|| (CLEANUP_POLICY.to_owned(), Some(COMPACT.to_owned()))),
                );
            }
            let mut catalog = topic(coord::names::REMOTE_LOGS_TOPIC, 1);
            // The manifest of `NAME.diverged`, which is never trimmed, outgrows the smallest segments.
            let segment_bytes = ("segment.bytes".to_owned(), Some((1 << 20).to_string()));
            catalog.configs.extend(oracle.mirroring.is_some().then_some(segment_bytes));
            topics.push(catalog);
        }
        if self.workload.compacts() {
            for internal in topics.iter_mut().filter(|topic| is_internal(&topic.name)) {
                internal.configs.push((CLEANUP_POLICY.to_owned(), Some(COMPACT.to_owned())));
            }
        }
        topics
    }

    fn send(&mut self, command: AdminCommand, env: &mut ClientEnv<'_>) {
        let controller = self.base.metadata.controller;
        let to =
            if controller.is_some() && !self.base.needs_metadata { controller } else { env.random_broker() };
        let to = if controller.is_some() && env.random.one_in(2) { controller } else { to };
        self.base.send(to, (), Request::Admin(command), env);
    }

    /// Deletes records of a random partition, but keeps the last acknowledged batch of each producer.
    fn delete_records(&mut self, env: &mut ClientEnv<'_>) {
        let partitions: Vec<_> = self.base.metadata.data_partitions().cloned().collect();
        let Some(partition) = env.random.pick(&partitions).filter(|partition| partition.leader.is_some())
        else {
            return;
        };
        if env.oracle.is_standby() {
            return;
        }
        let max_offset = env.oracle.max_deletable_offset(partition.id);
        let before = Offset(env.random.below(max_offset.0 as u64 + 1) as i64);
        env.oracle.on_delete_requested(partition.id, before);
        self.base.send(partition.leader, (), Request::DeleteRecords(partition.id, before), env);
    }

    fn random_command(&self, env: &mut ClientEnv<'_>) -> Option<AdminCommand> {
        let partition = env.random.pick(&self.base.metadata.partitions)?.clone();
        Some(match env.random.below(6) {
            0 | 1 => {
                let mut brokers: Vec<BrokerId> = (0..env.broker_count).map(BrokerId).collect();
                let rotation = env.random.below(brokers.len() as u64) as usize;
                brokers.rotate_left(rotation);
                let factor = if env.random.one_in(3) { 2 } else { 3 };
                brokers.truncate(factor);
                AdminCommand::Reassign(partition.id, Some(brokers))
            }
            2 => AdminCommand::Reassign(partition.id, None),
            3 | 4 => {
                let min = if self.lowers_min_insync { 1 } else { 2 };
                AdminCommand::SetMinInsync(partition.topic, env.random.between(min, 3) as usize)
            }
            _ => AdminCommand::ElectPreferred(partition.id),
        })
    }

    pub(super) fn on_response(&mut self, correlation_id: u64, response: &Response) {
        let _ = self.base.complete(correlation_id, response);
        self.base.needs_metadata |= matches!(response, Response::Failed);
    }
}
