//! Copies the configs of groups, once per run. A config that the target cluster already sets for a group
//! stays.

use std::collections::BTreeSet;

use protocol::client::text::printable;
use protocol::error::ErrorCode;

use super::groups::GroupState;
use crate::client::{Client, ClientError, ConfigChange, ConfigOperation, ConfigResource, ResourceKind};

/// The groups whose configs this run has handled.
#[derive(Debug, Default)]
pub(crate) struct GroupConfigSync {
    done: BTreeSet<String>,
}

impl GroupConfigSync {
    /// Rejected configs cause only a warning, because no record depends on them.
    pub(crate) fn sync(
        &mut self,
        source: &mut Client,
        target: &mut Client,
        groups: &[GroupState],
    ) -> Result<(), ClientError> {
        for GroupState { id, .. } in groups {
            if self.done.contains(id) {
                continue;
            }
            match copy(source, target, id) {
                Err(error @ ClientError::Rejected { .. }) if !error.is_retriable() => {
                    warn(id, &format!("skipped its configs: {error}"))
                }
                outcome => outcome?,
            }
            self.done.insert(id.clone());
        }
        Ok(())
    }
}

fn copy(source: &mut Client, target: &mut Client, group: &str) -> Result<(), ClientError> {
    let resource = ConfigResource { kind: ResourceKind::Group, name: group.to_owned() };
    let mut configs = match source.describe_configs(&resource, false) {
        // Kafka has group configs from 4.0 on.
        Err(error) if error.code() == Some(ErrorCode::INVALID_REQUEST) => return Ok(()),
        outcome => outcome?,
    };
    configs.retain(|config| config.is_override);
    if configs.is_empty() {
        return Ok(());
    }
    let current = target.describe_configs(&resource, false)?;
    let mut changes = Vec::new();
    for (name, value) in configs.into_iter().filter_map(|config| Some((config.name, config.value?))) {
        match current
            .iter()
            .find(|entry| entry.is_override && entry.name == name)
            .and_then(|entry| entry.value.as_ref())
        {
            Some(existing) if *existing != value => {
                warn(group, &format!("{name} stays {existing}, but is {value} in the source cluster"))
            }
            Some(_) => {}
            None => changes.push(ConfigChange { name, operation: ConfigOperation::Set, value }),
        }
    }
    // Try all changes in one request first, because some configs are valid only in combination.
    if changes.is_empty() || target.alter_configs(&resource, &changes, false).is_ok() {
        return Ok(());
    }
    changes.chunks(1).try_for_each(|change| match target.alter_configs(&resource, change, false) {
        Err(error) if error.code() == Some(ErrorCode::INVALID_CONFIG) => {
            warn(group, &format!("skipped {}: {error}", change[0].name));
            Ok(())
        }
        outcome => outcome,
    })
}

fn warn(group: &str, text: &str) {
    notice!("brokerctl: warning: {}", printable(&format!("group {group}: {text}")));
}
