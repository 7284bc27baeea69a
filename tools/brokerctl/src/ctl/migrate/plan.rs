//! The migration plan: the state of each selected topic in the target cluster, and the creation and
//! configuration of copies.

use std::collections::BTreeMap;

use coord::mirror::configs::TargetConfig;
use protocol::error::ErrorCode;
use protocol::uuid_text;

use super::configs::{self, ConfigToCopy};
use super::fail_on_problems;
use super::mismatch::{Mark, Mismatch};
use super::selection::SelectionArgs;
use super::source_topics;
use crate::client::{
    Client, ClientError, ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, NewTopic, OffsetSpec,
    ResourceKind, Topic,
};
use crate::ctl::CtlError;

/// The config that marks a topic as a copy and identifies its source topic.
pub(crate) const MIGRATION_SOURCE: &str = coord::config::MIGRATION_SOURCE;

/// The state of a topic in the target cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TopicState {
    Missing,
    /// An unmarked topic without records, which may become a copy. It was created in advance or is a former
    /// copy.
    Empty,
    /// A copy of the source topic.
    Copy,
    /// A copy that was found to differ from the source topic.
    Diverged(Mismatch),
    /// An unmarked topic with records, which accepts producers. It has been switched or is unrelated.
    Independent,
    /// A copy of another topic, with that topic's source id.
    Other(String),
}

impl TopicState {
    /// Whether the target topic is a copy of this source topic, diverged or not.
    pub(crate) fn is_copy_of_source(&self) -> bool {
        matches!(self, TopicState::Copy | TopicState::Diverged(_))
    }
}

/// A selected source topic and its state in the target cluster.
#[derive(Debug, Clone)]
pub(crate) struct PlannedTopic {
    pub source_topic: Topic,
    /// The value of `migration.source` that identifies the source topic.
    pub source_id: String,
    pub state: TopicState,
    /// The partition count of the target topic, or 0 if it is missing.
    pub target_partitions: usize,
}

impl PlannedTopic {
    /// The error if the copy differs from its source, or if the source topic was recreated.
    pub(crate) fn problem(&self) -> Option<String> {
        let cluster = |source_id: &str| source_id.rsplit_once('/').map(|(cluster, _)| cluster.to_owned());
        match &self.state {
            TopicState::Diverged(mismatch) => Some(mismatch.message(&self.source_topic.name)),
            TopicState::Other(other) if cluster(other) == cluster(&self.source_id) => {
                Some(recreated_text(&self.source_topic.name))
            }
            _ => None,
        }
    }
}

/// The error for a topic whose source has another id than the one that was copied.
pub(crate) fn recreated_text(topic: &str) -> String {
    format!(
        "{topic} was recreated in the source cluster, so the target may have the only copy of all its earlier offsets; save them with \
         'brokerctl consume {topic} --json', delete the target topic and migrate it again, or exclude it with --exclude-topic"
    )
}

/// Fails if one of the topics has a [`PlannedTopic::problem`].
pub(crate) fn require_no_problem(planned: &[PlannedTopic]) -> Result<(), CtlError> {
    let problems: Vec<String> = planned.iter().filter_map(PlannedTopic::problem).collect();
    fail_on_problems(&problems, problems.len() as u64)
}

/// Whether the source topic is compacted.
pub(crate) fn is_compacted(source_client: &mut Client, topic: &str) -> Result<bool, ClientError> {
    let resource = ConfigResource { kind: ResourceKind::Topic, name: topic.to_owned() };
    let policy = source_client
        .describe_configs(&resource, false)?
        .into_iter()
        .find(|config| config.name == "cleanup.policy");
    Ok(policy.and_then(|config| config.value).is_some_and(|value| value.contains("compact")))
}

/// Fails unless all brokers of the target cluster support migration.
pub(crate) fn require_copy_support(target_client: &mut Client) -> Result<(), CtlError> {
    match target_client.broker_without_copy_support()? {
        None => Ok(()),
        Some((id, address)) => Err(CtlError::Rejected(format!(
            "broker {id} of the target cluster ({address}) does not support migration: it is another Kafka implementation, or an older release that must be upgraded first"
        ))),
    }
}

/// Describes the selected topics in both clusters.
pub(crate) fn plan(
    source_client: &mut Client,
    target_client: &mut Client,
    selection: &SelectionArgs,
    source_cluster_id: &str,
) -> Result<Vec<PlannedTopic>, CtlError> {
    let mut topics = source_topics::list(source_client)?;
    if let Some(name) =
        source_topics::add_unlisted(source_client, &mut topics, selection.topic_names())?.first()
    {
        return Err(source_client.no_such_topic(name).into());
    }
    // A copy whose source topic is hidden by an ACL would be left behind unnoticed.
    let copies = copies_without_source(target_client, selection, source_cluster_id, &topics)?;
    source_topics::add_unlisted(source_client, &mut topics, copies.iter().map(String::as_str))?;
    let topics: Vec<Topic> = topics.into_values().filter(|topic| selection.includes_topic(topic)).collect();
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let target_topics = target_client.topics_named(&names)?;
    let existing: Vec<&str> = target_topics.keys().map(String::as_str).collect();
    let mut marks = target_client.config_in_topics(&existing, MIGRATION_SOURCE)?;
    let mut planned = Vec::new();
    for source_topic in topics {
        let id =
            if source_topic.id.is_nil() { source_topic.name.clone() } else { uuid_text(source_topic.id) };
        let source_id = format!("{source_cluster_id}/{id}");
        let copy = target_topics.get(&source_topic.name);
        let state = match copy {
            None => TopicState::Missing,
            Some(copy) => {
                let mark = marks.remove(&copy.name).expect("a result for each requested topic")?;
                target_state(target_client, copy, mark.as_deref(), &source_id)?
            }
        };
        let target_partitions = copy.map_or(0, |copy| copy.partitions.len());
        planned.push(PlannedTopic { source_topic, source_id, state, target_partitions });
    }
    Ok(planned)
}

/// The selected target topics that are copies from the source cluster, and whose source topics are not in
/// `sources`.
fn copies_without_source(
    target_client: &mut Client,
    selection: &SelectionArgs,
    source_cluster_id: &str,
    sources: &BTreeMap<String, Topic>,
) -> Result<Vec<String>, ClientError> {
    let targets = target_client.topics()?;
    let names: Vec<&str> = targets
        .iter()
        .filter(|target| selection.includes_topic(target) && !sources.contains_key(&target.name))
        .map(|target| target.name.as_str())
        .collect();
    let (prefix, mut copies) = (format!("{source_cluster_id}/"), Vec::new());
    for (name, mark) in target_client.config_in_topics(&names, MIGRATION_SOURCE)? {
        match mark {
            Ok(Some(mark)) if mark.starts_with(&prefix) => copies.push(name),
            Ok(_) => {}
            // A topic whose configs the principal may not read is not a copy that it has made.
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {}
            // The topic was deleted after the listing.
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(copies)
}

/// `mark` is the value of [`MIGRATION_SOURCE`] in `copy`.
fn target_state(
    target_client: &mut Client,
    copy: &Topic,
    mark: Option<&str>,
    source_id: &str,
) -> Result<TopicState, CtlError> {
    match Mark::from_config(mark, source_id) {
        Mark::Copy => return Ok(TopicState::Copy),
        Mark::Diverged(mismatch) => return Ok(TopicState::Diverged(mismatch)),
        Mark::Other(other) => return Ok(TopicState::Other(other)),
        Mark::None => {}
    }
    let partitions: Vec<_> = copy.topic_partitions().collect();
    let ends = target_client.offsets([copy], &partitions, OffsetSpec::Latest)?;
    target_client.require_leaders([copy], &partitions)?;
    Ok(if ends.values().all(|end| *end == 0) { TopicState::Empty } else { TopicState::Independent })
}

/// Returns the configs to set on a topic's copy, whether or not it exists yet. Changes nothing.
pub(crate) fn configs_to_copy(
    source_client: &mut Client,
    target_client: &mut Client,
    planned: &PlannedTopic,
    replication_factor: i16,
) -> Result<Vec<ConfigToCopy>, ClientError> {
    let resource = resource(planned);
    let current = match planned.state {
        TopicState::Missing => {
            let defaults = write_configs(target_client, planned, replication_factor, &[], true)?.into_iter();
            defaults.map(|(name, value)| (name, TargetConfig { value, is_override: false })).collect()
        }
        _ => {
            let current = |config: ConfigEntry| {
                Some((config.name, TargetConfig { value: config.value?, is_override: config.is_override }))
            };
            target_client.describe_configs(&resource, false)?.into_iter().filter_map(current).collect()
        }
    };
    let mut selected = configs::to_copy(&source_client.describe_configs(&resource, false)?, &current);
    let mut rejection = |configs: &[ConfigToCopy]| match write_configs(
        target_client,
        planned,
        replication_factor,
        configs,
        true,
    ) {
        Err(ClientError::Rejected { code: ErrorCode::INVALID_CONFIG, message, .. }) => {
            Ok(Some(message.unwrap_or_default()))
        }
        outcome => outcome.map(|_| None),
    };
    if rejection(&selected)?.is_some() {
        for config in &mut selected {
            config.rejection = rejection(std::slice::from_ref(config))?;
        }
    }
    Ok(selected)
}

/// Creates a copy, turns an empty topic into a copy, or updates a copy, in each case with the source topic's
/// configs. Returns notes for the operator.
pub(crate) fn configure(
    source_client: &mut Client,
    target_client: &mut Client,
    planned: &PlannedTopic,
    replication_factor: i16,
) -> Result<Vec<String>, CtlError> {
    let topic = &planned.source_topic.name;
    let (mut notes, mut accepted) = (Vec::new(), Vec::new());
    for config in configs_to_copy(source_client, target_client, planned, replication_factor)? {
        let ConfigToCopy { name, value, .. } = &config;
        match &config.rejection {
            Some(reason) if config.is_required() => {
                return Err(CtlError::Rejected(format!(
                    "{topic}: the target cluster rejects {name}={value} ({reason}), and without it records could be lost or changed; \
                     change the config in the source cluster, or exclude the topic with --exclude-topic"
                )));
            }
            Some(reason) => notes.push(format!("{topic}: skipped config {name}={value}: {reason}")),
            None => {
                let replaced = config.replaces.as_ref().filter(|replaced| *replaced != value);
                if let Some(replaced) = replaced.filter(|_| planned.state != TopicState::Missing) {
                    notes.push(format!(
                        "{topic}: {name} changed from {replaced} to {value} to match the source cluster"
                    ));
                }
                accepted.push(config);
            }
        }
    }
    write_configs(target_client, planned, replication_factor, &accepted, false)?;
    Ok(notes)
}

fn resource(planned: &PlannedTopic) -> ConfigResource {
    ConfigResource { kind: ResourceKind::Topic, name: planned.source_topic.name.clone() }
}

/// Sets these configs and the mark on the copy, creating it if it is missing. Returns all configs of a newly
/// created topic.
fn write_configs(
    target_client: &mut Client,
    planned: &PlannedTopic,
    replication_factor: i16,
    configs: &[ConfigToCopy],
    validate_only: bool,
) -> Result<BTreeMap<String, String>, ClientError> {
    let mut configs: Vec<_> =
        configs.iter().map(|config| (config.name.clone(), config.value.clone())).collect();
    // A copy has its mark; setting it again could undo a concurrent switch.
    if planned.state != TopicState::Copy {
        configs.push((MIGRATION_SOURCE.to_owned(), planned.source_id.clone()));
    }
    if planned.state == TopicState::Missing {
        let count = i32::try_from(planned.source_topic.partitions.len()).unwrap_or(i32::MAX);
        return create_topic(
            target_client,
            &planned.source_topic.name,
            (count, replication_factor),
            &configs,
            validate_only,
        );
    }
    if !configs.is_empty() {
        let set = |(name, value)| ConfigChange { name, operation: ConfigOperation::Set, value };
        let changes: Vec<_> = configs.into_iter().map(set).collect();
        target_client.alter_configs(&resource(planned), &changes, validate_only)?;
    }
    Ok(BTreeMap::new())
}

/// Creates a topic and returns its effective configs.
fn create_topic(
    client: &mut Client,
    name: &str,
    (num_partitions, replication_factor): (i32, i16),
    configs: &[(String, String)],
    validate_only: bool,
) -> Result<BTreeMap<String, String>, ClientError> {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(num_partitions),
        replication_factor: Some(replication_factor),
        configs: configs.to_vec(),
    };
    match client.create_topic(&topic, validate_only) {
        Err(ClientError::Rejected { action: what, code, message }) => {
            Err(ClientError::Rejected { action: format!("{what} in the target cluster"), code, message })
        }
        created => Ok(created?.configs),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser;
    use fake_broker::FakeBroker;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        selection: SelectionArgs,
    }

    /// The states of the planned topics, or the exit code. The source cluster's id is "old".
    fn states(source: &FakeBroker, target: &FakeBroker, args: &[&str]) -> Result<Vec<TopicState>, u8> {
        let client = |broker: &FakeBroker| Client::new(vec![broker.address.clone()], Duration::from_secs(30));
        let cli = TestCli::parse_from(["migrate"].iter().chain(args));
        let planned = plan(&mut client(source), &mut client(target), &cli.selection, "old");
        Ok(planned.map_err(|error| error.exit_code())?.into_iter().map(|topic| topic.state).collect())
    }

    fn broker(topics: &[&str]) -> FakeBroker {
        topics.iter().fold(FakeBroker::start(), |broker, name| broker.with_topic(name, 1))
    }

    #[test]
    fn a_named_topic_must_exist_and_be_visible() {
        let (source, target) = (broker(&["denied"]), broker(&[]));
        source.deny("denied");
        assert_eq!(states(&source, &target, &[]), Ok(vec![]));
        assert_eq!(states(&source, &target, &["--topic", "denied"]), Err(1));
        assert_eq!(states(&source, &target, &["--topic", "missing"]), Err(4));
    }

    #[test]
    fn only_a_hidden_source_of_a_selected_copy_is_an_error() {
        let (source, target) = (broker(&["t"]), broker(&["t", "deleted"]));
        source.deny("t");
        target.set_config("deleted", MIGRATION_SOURCE, "old/deleted");
        target.set_config("t", MIGRATION_SOURCE, "older/t");
        assert_eq!(states(&source, &target, &[]), Ok(vec![]));
        target.set_config("t", MIGRATION_SOURCE, "old/t");
        assert_eq!(states(&source, &target, &[]), Err(1));
        assert_eq!(states(&source, &target, &["--exclude-topic", "t"]), Ok(vec![]));
    }

    #[test]
    fn an_unrelated_target_topic_may_be_denied_or_deleted_during_the_plan() {
        let (source, target) = (broker(&[]), broker(&["unrelated"]));
        for (code, expected) in [
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, Ok(vec![])),
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Ok(vec![])),
            (ErrorCode::UNKNOWN_SERVER_ERROR, Err(1)),
        ] {
            target.reject_describe_configs("unrelated", code);
            assert_eq!(states(&source, &target, &[]), expected, "{code:?}");
        }
    }

    #[test]
    fn the_configs_of_target_topics_are_described_in_batches() {
        let (source, target) = (broker(&["a", "b", "c", "d"]), broker(&["a", "b", "c", "x", "y", "z"]));
        target.set_config("a", MIGRATION_SOURCE, "old/a");
        target.set_config("b", MIGRATION_SOURCE, "other/b");
        let other = TopicState::Other("other/b".to_owned());
        let expected = vec![TopicState::Copy, other, TopicState::Empty, TopicState::Missing];
        assert_eq!(states(&source, &target, &[]), Ok(expected));
        assert_eq!(target.describe_configs_count(), 2);
    }
}
