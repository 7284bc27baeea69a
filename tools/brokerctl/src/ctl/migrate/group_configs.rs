//! Copies the configs of groups, once per run. A config that the target cluster already sets for a group stays.

use std::collections::BTreeSet;

use protocol::client::text::printable;
use protocol::error::ErrorCode;

use super::groups::GroupState;
use crate::client::{Client, ClientError, ConfigChange, ConfigOperation, ConfigResource, ResourceKind};

/// The groups whose configs this run has handled.
#[derive(Debug, Default)]
pub struct GroupConfigSync {
    done: BTreeSet<String>,
}

impl GroupConfigSync {
    /// Rejected configs cause only a warning, because no record depends on them.
    pub fn sync(
        &mut self,
        old: &mut Client,
        new: &mut Client,
        groups: &[GroupState],
    ) -> Result<(), ClientError> {
        for GroupState { id, .. } in groups {
            if self.done.contains(id) {
                continue;
            }
            match copy(old, new, id) {
                Err(error @ ClientError::Refused { .. }) => eprintln!(
                    "brokerctl: warning: {}",
                    printable(&format!("skipped the configs of group {id}: {error}"))
                ),
                outcome => outcome?,
            }
            self.done.insert(id.clone());
        }
        Ok(())
    }
}

fn copy(old: &mut Client, new: &mut Client, group: &str) -> Result<(), ClientError> {
    let resource = ConfigResource { kind: ResourceKind::Group, name: group.to_owned() };
    let mut configs = match old.describe_configs(&resource, false) {
        // Kafka has group configs from 4.0 on.
        Err(error) if error.code() == Some(ErrorCode::INVALID_REQUEST) => return Ok(()),
        outcome => outcome?,
    };
    configs.retain(|config| config.is_own);
    if configs.is_empty() {
        return Ok(());
    }
    let current = new.describe_configs(&resource, false)?;
    configs.retain(|config| !current.iter().any(|there| there.is_own && there.name == config.name));
    let changes = configs.into_iter().filter_map(|config| {
        Some(ConfigChange { name: config.name, operation: ConfigOperation::Set, value: config.value? })
    });
    match &changes.collect::<Vec<_>>()[..] {
        [] => Ok(()),
        changes => new.alter_configs(&resource, changes, false),
    }
}
