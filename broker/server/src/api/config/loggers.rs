//! BROKER_LOGGER resources of DescribeConfigs and IncrementalAlterConfigs (KIP-412). Log levels are local to
//! the process and are not stored in the metadata.

use broker_log::subscriber::{self as logging, LevelChange, LevelError};
use coord::CoordError;
use coord::config::ConfigResourceType;
use coord::metadata::decide::{ConfigEdit, ConfigOp};
use protocol::ErrorCode;

use super::configs::ResourceError;

/// The config type that Kafka reports for a log level: `UNKNOWN`.
pub(crate) const CONFIG_TYPE: i8 = 0;

/// Changes log levels, unless `validate_only` is set.
pub(crate) fn alter(
    name: &str,
    node_id: i32,
    edit: Result<ConfigEdit, CoordError>,
    validate_only: bool,
) -> Result<(), ResourceError> {
    let to_error = |error: CoordError| (error.code(), error.to_string());
    check_node(name, node_id).map_err(|text| (ErrorCode::INVALID_REQUEST, text))?;
    let changes = match edit.map_err(to_error)? {
        ConfigEdit::Incremental(changes) => changes,
        ConfigEdit::Replace(_) => {
            // AlterConfigs replaces all configs, which is undefined for the loggers that it omits.
            let text = format!("Unknown resource type {}", ConfigResourceType::BrokerLogger.wire());
            return Err((ErrorCode::INVALID_REQUEST, text));
        }
    };
    let mut levels = Vec::with_capacity(changes.len());
    for change in changes {
        let level = match change.op {
            ConfigOp::Set => Some(change.value.unwrap_or_default()),
            ConfigOp::Delete => None,
            ConfigOp::Append | ConfigOp::Subtract => {
                let op = if change.op == ConfigOp::Append { "APPEND" } else { "SUBTRACT" };
                let text = format!("{op} operation is not allowed for the BROKER_LOGGER resource");
                return Err((ErrorCode::INVALID_REQUEST, text));
            }
        };
        levels.push(LevelChange { logger: change.name, level });
    }
    logging::change(&levels, validate_only).map_err(|error| {
        let code = match error {
            LevelError::UnknownLogger(_) | LevelError::UnknownLevel { .. } => ErrorCode::INVALID_CONFIG,
            LevelError::RootRemoved | LevelError::ReloadFailed(_) => ErrorCode::INVALID_REQUEST,
        };
        (code, error.to_string())
    })
}

fn check_node(name: &str, node_id: i32) -> Result<(), String> {
    match name.parse::<i32>() {
        Ok(id) if id == node_id => Ok(()),
        Ok(_) => Err(format!("Unexpected node id. Expected {node_id}, but received {name}")),
        Err(_) => Err(format!("Node id must be an integer, but it is: {name}")),
    }
}

/// Validates the resource name for DescribeConfigs. Kafka's messages differ from those for altering.
pub(crate) fn check_describe_name(name: &str, node_id: i32) -> Result<(), String> {
    match name.parse::<i32>() {
        Ok(id) if id == node_id => Ok(()),
        Ok(_) => Err(format!("Unexpected broker id, expected {node_id} but received {name}")),
        Err(_) if name.is_empty() => Err("Broker id must not be empty".to_owned()),
        Err(_) => Err(format!("Broker id must be an integer, but it is: {name}")),
    }
}

#[cfg(test)]
mod tests {
    use coord::metadata::decide::ConfigChange;

    use super::*;

    fn alter_error(name: &str, logger: &str, op: ConfigOp, level: Option<&str>) -> (ErrorCode, String) {
        let change = ConfigChange { name: logger.to_owned(), op, value: level.map(str::to_owned) };
        alter(name, 1, Ok(ConfigEdit::Incremental(vec![change])), true).unwrap_err()
    }

    #[test]
    fn invalid_changes_are_rejected_with_kafkas_messages() {
        let invalid_request = |text: &str| (ErrorCode::INVALID_REQUEST, text.to_owned());
        assert_eq!(
            alter_error("7", "root", ConfigOp::Set, Some("INFO")),
            invalid_request("Unexpected node id. Expected 1, but received 7")
        );
        assert_eq!(
            alter_error("", "root", ConfigOp::Set, Some("INFO")),
            invalid_request("Node id must be an integer, but it is: ")
        );
        assert_eq!(
            alter_error("1", "root", ConfigOp::Append, Some("INFO")),
            invalid_request("APPEND operation is not allowed for the BROKER_LOGGER resource")
        );
        assert_eq!(alter_error("1", "root", ConfigOp::Delete, None).0, ErrorCode::INVALID_REQUEST);
        assert_eq!(alter_error("1", "no.such", ConfigOp::Set, Some("INFO")).0, ErrorCode::INVALID_CONFIG);
        assert_eq!(
            alter("1", 1, Ok(ConfigEdit::Replace(vec![])), true).unwrap_err(),
            invalid_request("Unknown resource type 8")
        );
    }
}
