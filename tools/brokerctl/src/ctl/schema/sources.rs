//! Reads the whole state of a registry.

use std::collections::BTreeSet;
use std::path::Path;

use kafka_client::{Consumer, ConsumerConfig, ConsumerEvent, LogPosition, OffsetSpec, check};
use protocol::ErrorCode;
use schemas::registry::{Record, Replica, SourceLog, State, Version, subject};
use serde_json::{Value, json};

use super::api::{Registry, escaped, setting_path};
use crate::client::Client;
use crate::ctl::CtlError;

/// A registry's state, and the number of records that were ignored while loading it.
#[derive(Default)]
pub(crate) struct LoadedRegistry {
    pub state: State,
    pub ignored: usize,
}

impl LoadedRegistry {
    fn replay(&mut self, record: Option<Record>) {
        match record {
            Some(record) => self.state.replay(record),
            None => self.ignored += 1,
        }
    }
}

/// Loads the cluster's built-in registry.
pub(crate) fn from_cluster(client: &mut Client) -> Result<State, CtlError> {
    let mut replica = Replica::default();
    while !replica.is_loaded() {
        let request = replica.request(-1, &[], 0)?;
        let replica = std::cell::RefCell::new(&mut replica);
        client.retry(async |client| {
            let mut connection = client.any().await?;
            let response = connection.call(&request).await?;
            let is_denied = response.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
            let message = is_denied.then_some("This needs the permission ALTER on the cluster.");
            check(|| "reading the schema registry".to_owned(), response.error_code, message)?;
            Ok(replica.borrow_mut().apply(&response))
        })??;
    }
    Ok(replica.state)
}

/// Loads the schema topic of Confluent's registry, Karapace or Redpanda.
pub(crate) fn from_topic(client: &mut Client, name: &str) -> Result<LoadedRegistry, CtlError> {
    let (topic, mut log) = (client.topic(name, false)?, SourceLog::default());
    let config = ConsumerConfig {
        from: LogPosition::Spec(OffsetSpec::Earliest),
        until: None,
        follow: false,
        max_records: None,
        read_committed: true,
        reset_out_of_range: false,
        assign_new_partitions: false,
    };
    let mut consumer = Consumer::new([(name.to_owned(), topic.clone())].into(), config);
    topic.topic_partitions().for_each(|partition| consumer.assign(partition, None));
    while !consumer.is_finished() {
        client.poll(&mut consumer, |event| {
            if let ConsumerEvent::Record(_, record) = event {
                log.replay(record.offset, record.key, record.value);
            }
            Ok::<(), CtlError>(())
        })?;
    }
    log.check(name).map_err(CtlError::Data)?;
    Ok(LoadedRegistry { state: log.state, ignored: log.ignored })
}

pub(crate) fn read_text(path: &Path) -> Result<String, CtlError> {
    let bytes = std::fs::read(if path == "-" { Path::new("/dev/stdin") } else { path });
    let bytes = bytes
        .map_err(|source| CtlError::Io { context: format!("cannot read {}", path.display()), source })?;
    protocol::client::text::decode(&bytes)
        .map_err(|reason| CtlError::Data(format!("{}: {reason}", path.display())))
}

/// Loads a file written by `schema export`.
pub(crate) fn from_file(path: &Path) -> Result<LoadedRegistry, CtlError> {
    let mut loaded = LoadedRegistry::default();
    for (line, number) in serde_json::Deserializer::from_str(&read_text(path)?).into_iter::<Value>().zip(1..)
    {
        let invalid = |error: &dyn std::fmt::Display| {
            CtlError::Data(format!("{}, record {number}: {error}", path.display()))
        };
        let line = line.map_err(|error| invalid(&error))?;
        loaded.replay(Record::from_json(&line["key"], &line["value"]).map_err(|error| invalid(&error))?);
    }
    Ok(loaded)
}

fn strings(json: &Value) -> impl Iterator<Item = &str> {
    json.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Loads another registry through its REST API.
pub(crate) fn from_registry(registry: &mut dyn Registry) -> Result<LoadedRegistry, CtlError> {
    let (mut loaded, mut subjects) = (LoadedRegistry::default(), BTreeSet::new());
    // Some registries limit the length of the list, and some ignore the offset.
    loop {
        let offset = subjects.len();
        subjects.extend(
            strings(&registry.get(&format!("/subjects?deleted=true&offset={offset}"))?).map(str::to_owned),
        );
        if subjects.len() == offset {
            break;
        }
    }
    for name in &subjects {
        let path = format!("/subjects/{}/versions", escaped(name));
        let (all, live) = (registry.get(&format!("{path}?deleted=true"))?, registry.get_optional(&path)?);
        for number in all.as_array().into_iter().flatten() {
            let is_deleted = !live.as_array().is_some_and(|live| live.contains(number));
            let version = Version { is_deleted, ..registry.version(name, &number.to_string(), true)? };
            if loaded.state.max_id(version.context()) == 0 {
                let response = registry.get_optional(&format!(
                    "/schemas/ids/{}?fetchMaxId=true&subject={}",
                    version.id,
                    escaped(name)
                ))?;
                let max_id =
                    response["maxId"].as_i64().and_then(|id| id.try_into().ok()).unwrap_or(version.id);
                loaded.state.replay(Record::MaxId(version.context().to_owned(), max_id));
            }
            loaded.state.replay(Record::Schema(version.into()));
        }
    }
    let contexts: BTreeSet<&str> =
        subjects.iter().map(|name| subject::context_of(name)).chain([""]).collect();
    for scope in subjects.iter().map(String::as_str).chain(contexts) {
        for setting in ["config", "mode"] {
            let key = json!({ "keytype": setting.to_uppercase(), "subject": scope });
            loaded.replay(Record::from_json(&key, &registry.get_optional(&setting_path(setting, scope))?)?);
        }
    }
    Ok(loaded)
}
