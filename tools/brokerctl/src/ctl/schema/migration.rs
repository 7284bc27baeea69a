//! The schema step of `migrate`. The ids in copied records need their schemas, whichever topics are selected.

use std::sync::Arc;

use coord::names::{FOREIGN_SCHEMAS_TOPIC, SCHEMAS_TOPIC};
use kafka_client::{ClientError, PartitionsByBroker};
use protocol::ErrorCode;
use schemas::registry::{Record, State};

use super::sources;
use super::transfer::{check_conflicts, import, notes, summarize};
use crate::client::Client;
use crate::ctl::CtlError;
use crate::ctl::table::count_text;

/// The stage of the migration at which the schema step runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Only validates, because schemas can still be deleted in the source.
    Start,
    /// Imports the schemas, which producers need as soon as the topics are switched.
    BeforeSwitch,
    /// Finalizes the import, which allows new schema ids to be registered.
    AfterSwitch,
}

fn with_context(action: &'static str) -> impl Fn(CtlError) -> CtlError {
    move |error| {
        CtlError::Data(format!("cannot {action}: {error}; to keep your own registry, use --no-schemas"))
    }
}

/// Imports the source's built-in registry and its `_schemas` topic. Returns notes for the operator.
pub(crate) fn migrate(
    source_client: &mut Client,
    target_client: &mut Client,
    copied: &[&str],
    stage: Stage,
) -> Result<Vec<String>, CtlError> {
    let (is_copied, mut warnings) = (copied.contains(&FOREIGN_SCHEMAS_TOPIC), Vec::new());
    let mut state =
        builtin_registry(source_client).map_err(|error| match has_fenced_broker(source_client) {
            true => with_context(
                "read the source's schema registry, or rule one out while a source broker is down",
            )(error),
            false => with_context("read the source's schema registry")(error),
        })?;
    match foreign_registry(source_client) {
        Ok(foreign) => {
            let rest = state.missing_entries_of(&foreign);
            check_conflicts(&rest, &state).map_err(with_context("combine _schemas with the source's own registry"))?;
            rest.export().for_each(|record| state.replay(record));
            warnings.extend(superseded(&foreign, &state));
            warnings.extend(superseded_settings(&foreign, &state));
        }
        // The permissions for a migration of other topics need not cover this one.
        Err(CtlError::Client(error)) if !is_copied && is_denied(&error) => warnings.push(format!(
            "warning: no permission to read {FOREIGN_SCHEMAS_TOPIC} in the source, so no schemas are imported from it. If records \
             refer to them, grant READ on it, keep their registry, or run 'brokerctl schema import --url URL' before the first registration in the target"
        )),
        Err(error) => return Err(with_context("read _schemas in the source")(error)),
    }
    let mut summary = None;
    if is_copied || state.export().next().is_some() {
        let target = sources::from_cluster(target_client)
            .map_err(with_context("read the target's schema registry"))?;
        warnings.extend(kept_settings(&state.preserve_changes_in(&target)));
        import(
            target_client,
            &state,
            &target,
            is_copied && stage == Stage::AfterSwitch,
            stage == Stage::Start,
        )
        .map_err(with_context("import the schemas into the target"))?;
        summary = (stage != Stage::BeforeSwitch).then(|| {
            let verb = if stage == Stage::Start { "will get" } else { "has" };
            let versions = count_text(state.version_count(), "version");
            format!("the schema registry {verb} the source's {versions}{}", notes(&state))
        });
    }
    Ok(summary.into_iter().chain(warnings.into_iter().filter(|_| stage != Stage::AfterSwitch)).collect())
}

fn builtin_registry(source_client: &mut Client) -> Result<State, CtlError> {
    match may_exist(source_client, SCHEMAS_TOPIC)?.then(|| sources::from_cluster(source_client)) {
        None | Some(Err(CtlError::Client(ClientError::Unsupported { .. }))) => Ok(State::default()),
        Some(outcome) => outcome,
    }
}

fn foreign_registry(source_client: &mut Client) -> Result<State, CtlError> {
    match may_exist(source_client, FOREIGN_SCHEMAS_TOPIC)? {
        true => Ok(sources::from_topic(source_client, FOREIGN_SCHEMAS_TOPIC)?.state),
        false => Ok(State::default()),
    }
}

fn has_fenced_broker(client: &mut Client) -> bool {
    client.describe_cluster().is_ok_and(|cluster| cluster.brokers.iter().any(|broker| broker.is_fenced))
}

fn is_denied(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
}

/// False only if the topic is known not to exist.
fn may_exist(client: &mut Client, topic: &str) -> Result<bool, ClientError> {
    match client.topic(topic, false) {
        Ok(_) => Ok(true),
        Err(ClientError::NoSuchTopic { .. }) => Ok(false),
        // Metadata is denied whether or not the topic exists. DescribeLogDirs needs only DESCRIBE on the
        // cluster.
        Err(error) if is_denied(&error) => {
            let Ok(cluster) = client.describe_cluster() else { return Ok(true) };
            let (brokers, mut replicas) = (cluster.brokers, PartitionsByBroker::default());
            if brokers.iter().any(|broker| broker.is_fenced) {
                return Ok(true);
            }
            brokers.iter().for_each(|broker| replicas.add(broker.id, topic, 0));
            Ok(!client.partition_sizes(&replicas).complete().is_ok_and(|sizes| sizes.is_empty()))
        }
        Err(error) => Err(error),
    }
}

/// Lists the live versions of a former registry that are not live in the `merged` one.
fn superseded(foreign: &State, merged: &State) -> Option<String> {
    let lost = foreign
        .with_prefix("")
        .filter(|entry| !entry.is_deleted && !merged.contains(&Record::Schema(Arc::clone(entry))));
    summarize(
        "warning: versions in _schemas stay deleted or absent, as in the source's own registry",
        &lost.map(|version| format!("'{}' version {}", version.subject, version.number)).collect::<Vec<_>>(),
    )
}

fn superseded_settings(foreign: &State, merged: &State) -> Option<String> {
    let lost = foreign.export().filter(|record| !merged.contains(record)).filter_map(|record| match record {
        Record::Config(scope, _) => Some(format!("{} config", scope_name(&scope))),
        Record::Mode(scope, _) => Some(format!("{} mode", scope_name(&scope))),
        _ => None,
    });
    summarize(
        "warning: settings in _schemas are superseded by the source's own registry",
        &lost.collect::<Vec<_>>(),
    )
}

fn scope_name(scope: &str) -> String {
    if scope.is_empty() { "global".to_owned() } else { format!("'{scope}'") }
}

fn kept_settings(scopes: &[String]) -> Option<String> {
    summarize(
        "warning: the target's registry keeps configs or modes that differ from the source's",
        &scopes.iter().map(|scope| scope_name(scope)).collect::<Vec<_>>(),
    )
}
