//! Authorizes changes to a share group's dead-letter configs, and records the [owner](DeadLetterOwner): the
//! principal whose permissions are checked when records are copied to the dead-letter topic.

use std::collections::BTreeMap;

use broker_engine::share::DeadLetterError;
use coord::config::group::dead_letter_owner::{DEAD_LETTER_OWNER, DeadLetterOwner};
use coord::config::group::share::{COPY_RECORDS, DEAD_LETTER_TOPIC, RECORD_TTL};
use coord::metadata::decide::{ConfigChange, ConfigEdit, ConfigOp};
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use storage::data_dir::FormatVersion;

use super::configs::ResourceError;
use crate::api::call::Call;

/// Authorizes an edit of a group's configs. If the edit sets or clears the dead-letter topic, adds the
/// matching owner change to it. A topic set by a client with ALTER on the cluster gets no owner. A new
/// topic must have the required prefix.
pub(super) fn authorize(call: &Call, group: &str, edit: &mut ConfigEdit) -> Result<(), ResourceError> {
    if new_value(edit, DEAD_LETTER_OWNER).is_some() {
        return Err((ErrorCode::INVALID_CONFIG, format!("Unknown group config name: {DEAD_LETTER_OWNER}")));
    }
    // A client with ALTER on the cluster is not restricted, because it could grant itself any permission.
    let is_unrestricted = call.is_authorized(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME);
    // Below format version 3 no owner can be stored, but a deployment script must still be able to reapply
    // unchanged configs.
    let (image, name) = (call.shard.image(), DEAD_LETTER_OWNER.to_owned());
    let configs = image.group_configs(group);
    let current = |name: &str| configs.get(name).map(|value| value.trim());
    if image.format_version() < FormatVersion::V3 && is_unchanged(edit, &current) {
        return Ok(());
    }
    // Some tools resend every config to change one, which must not replace the owner's permissions with
    // theirs.
    let topic = new_value(edit, DEAD_LETTER_TOPIC);
    let is_resent = topic == current(DEAD_LETTER_TOPIC) && config_count(edit) > 1;
    let kept_owner = configs.get(DEAD_LETTER_OWNER).filter(|_| is_resent);
    let new_topic = topic.filter(|topic| !topic.is_empty() && !is_resent);
    let owner = match new_topic {
        _ if is_unrestricted => kept_owner.cloned(),
        Some(topic) => Some(new_owner(call, group, topic)?.to_string()),
        None => {
            authorize_copying(call, group, edit, configs)?;
            kept_owner.cloned()
        }
    };
    // A topic that is already set stays valid, so that the group's other configs can still be changed.
    if let Some(topic) = new_topic.filter(|topic| Some(*topic) != current(DEAD_LETTER_TOPIC)) {
        let live = call.shard.live_config();
        DeadLetterError::check_prefix(topic, live.config.errors_deadletterqueue_topic_name_prefix.as_deref())
            .map_err(|error| {
                (ErrorCode::INVALID_CONFIG, format!("Invalid value for {DEAD_LETTER_TOPIC}: {error}"))
            })?;
    }
    if topic.is_none() {
        return Ok(());
    }
    match edit {
        ConfigEdit::Replace(configs) => configs.extend(owner.map(|owner| (name, Some(owner)))),
        ConfigEdit::Incremental(changes) => {
            let op = if owner.is_some() { ConfigOp::Set } else { ConfigOp::Delete };
            changes.push(ConfigChange { name, op, value: owner });
        }
    }
    Ok(())
}

/// Returns the value that an edit assigns to a config: empty for a deletion, `None` if the edit omits the
/// config.
fn new_value<'e>(edit: &'e ConfigEdit, name: &str) -> Option<&'e str> {
    let value = match edit {
        ConfigEdit::Replace(configs) => configs.iter().find(|(config, _)| config == name)?.1.as_deref(),
        ConfigEdit::Incremental(changes) => {
            let change = changes.iter().find(|change| change.name == name)?;
            change.value.as_deref().filter(|_| change.op != ConfigOp::Delete)
        }
    };
    Some(value.unwrap_or_default().trim())
}

fn config_count(edit: &ConfigEdit) -> usize {
    match edit {
        ConfigEdit::Replace(configs) => configs.len(),
        ConfigEdit::Incremental(changes) => changes.len(),
    }
}

/// Returns whether an edit keeps the current value of each dead-letter config that it mentions.
fn is_unchanged<'c>(edit: &ConfigEdit, current: &dyn Fn(&str) -> Option<&'c str>) -> bool {
    [DEAD_LETTER_TOPIC, COPY_RECORDS, RECORD_TTL]
        .into_iter()
        .all(|name| new_value(edit, name).is_none_or(|value| current(name) == Some(value)))
}

/// Authorizes the client to become the owner. READ on the source topics is checked for each copy, because the
/// group's topics can change.
fn new_owner(call: &Call, group: &str, topic: &str) -> Result<DeadLetterOwner, ResourceError> {
    for (operation, resource_type, name) in
        [(Operation::Read, ResourceType::Group, group), (Operation::Write, ResourceType::Topic, topic)]
    {
        call.authorize(operation, resource_type, name).map_err(|code| {
            (code, format!("Setting {DEAD_LETTER_TOPIC} needs the permission {operation} on {resource_type} {name:.300}."))
        })?;
    }
    require_stored_owners(call, DEAD_LETTER_TOPIC)?;
    Ok(DeadLetterOwner { principal: call.session.principal.clone(), host: call.session.client_address })
}

/// Rejects setting the config `name` while older nodes would ignore an owner.
fn require_stored_owners(call: &Call, name: &str) -> Result<(), ResourceError> {
    if call.shard.image().format_version() >= FormatVersion::V3 {
        return Ok(());
    }
    let text =
        format!("Until the upgrade is finalized, setting {name} needs the permission ALTER on the cluster.");
    Err((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, text))
}

/// Authorizes an edit that sets no new dead-letter topic, but may change `COPY_RECORDS` or `RECORD_TTL`.
/// These configs can cause more data to be copied with the owner's permissions. If the group has no
/// dead-letter topic yet, they take effect with the permissions of the principal that sets one.
fn authorize_copying(
    call: &Call,
    group: &str,
    edit: &ConfigEdit,
    configs: &BTreeMap<String, String>,
) -> Result<(), ResourceError> {
    let before = |name: &str| configs.get(name).map_or("", |value| value.trim());
    let after = |name: &str| match edit {
        ConfigEdit::Replace(_) => new_value(edit, name).unwrap_or_default(),
        ConfigEdit::Incremental(_) => new_value(edit, name).unwrap_or(before(name)),
    };
    let is_changed = |name: &&str| !after(name).is_empty() && after(name) != before(name);
    let changed: Vec<&str> = [COPY_RECORDS, RECORD_TTL].into_iter().filter(is_changed).collect();
    let Some(name) = changed.first() else { return Ok(()) };
    if after(DEAD_LETTER_TOPIC).is_empty() {
        let is_enabled = |name: &&str| after(name) != "0" && !after(name).eq_ignore_ascii_case("false");
        let Some(name) = changed.iter().copied().find(is_enabled) else { return Ok(()) };
        return call
            .authorize(Operation::Read, ResourceType::Group, group)
            .map_err(|code| (code, format!("Setting {name} needs the permission READ on the group.")));
    }
    require_stored_owners(call, name)?;
    if DeadLetterOwner::parse(before(DEAD_LETTER_OWNER))
        .is_some_and(|owner| owner.principal == call.session.principal)
    {
        return Ok(());
    }
    let text = format!(
        "This user does not own the group's dead letters. To change {name}, first set only {DEAD_LETTER_TOPIC}."
    );
    Err((ErrorCode::GROUP_AUTHORIZATION_FAILED, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_current_values_count_as_unchanged() {
        let current = |name: &str| (name == DEAD_LETTER_TOPIC).then_some("dlq.a");
        let keeps_value = |name: &str, value: &str| {
            is_unchanged(&ConfigEdit::Replace(vec![(name.to_owned(), Some(value.to_owned()))]), &current)
        };
        assert!(keeps_value(DEAD_LETTER_TOPIC, "dlq.a"));
        assert!(!keeps_value(DEAD_LETTER_TOPIC, "dlq.b") && !keeps_value(RECORD_TTL, "1"));
    }
}
