//! Rules for topic names (Kafka's `Topic` class).

use crate::error::CoordError;

/// The maximum length of a topic name, in bytes. The name and a partition number must fit in a file name.
pub const MAX_NAME_LENGTH: usize = 249;
/// Stores the metadata and the offsets of groups.
pub const GROUP_METADATA_TOPIC: &str = "__consumer_offsets";
/// Stores the state of transactions.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
/// Kafka's topic for share group state. This broker stores that state in `__consumer_offsets`.
pub const SHARE_GROUP_STATE_TOPIC: &str = "__share_group_state";
/// Stores the znode tree.
pub const ZNODES_TOPIC: &str = "__znodes";
/// The catalog of tiered storage.
pub const REMOTE_LOGS_TOPIC: &str = "__remote_logs";
/// The log of the schema registry. The name avoids the topic names that other registries commonly use.
pub const SCHEMAS_TOPIC: &str = "__broker_schemas";
/// The audit log. A release may have created an ordinary topic of this name, so [`is_internal`] omits it.
pub const AUDIT_TOPIC: &str = "__audit_log";
/// The default topic of other schema registries.
pub const FOREIGN_SCHEMAS_TOPIC: &str = "_schemas";
/// Kafka's metadata log. No topic can be created with this name.
pub const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

/// Whether the broker itself owns the topic.
pub fn is_internal(name: &str) -> bool {
    matches!(
        name,
        GROUP_METADATA_TOPIC
            | TRANSACTION_STATE_TOPIC
            | SHARE_GROUP_STATE_TOPIC
            | ZNODES_TOPIC
            | REMOTE_LOGS_TOPIC
            | SCHEMAS_TOPIC
    )
}

/// Whether only the broker may create the topic, because it requires specific configs.
pub fn is_reserved(name: &str) -> bool {
    matches!(name, ZNODES_TOPIC | REMOTE_LOGS_TOPIC | SCHEMAS_TOPIC | AUDIT_TOPIC)
}

/// Checks the syntax of a name: not empty, not `.` or `..`, and at most 249 characters of `[a-zA-Z0-9._-]`.
pub fn validate(name: &str) -> Result<(), CoordError> {
    let reason = match name {
        "" => "the empty string is not allowed".to_owned(),
        "." => "'.' is not allowed".to_owned(),
        ".." => "'..' is not allowed".to_owned(),
        _ if name.len() > MAX_NAME_LENGTH => {
            format!("the length of '{name}' is longer than the max allowed length {MAX_NAME_LENGTH}")
        }
        _ if !name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-')) => {
            format!(
                "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
            )
        }
        _ => return Ok(()),
    };
    Err(CoordError::InvalidTopic(format!("Topic name is invalid: {reason}")))
}

/// The key that colliding names share: metric names do not distinguish `.` from `_`. `None` if the name has
/// neither.
pub fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated_with_kafkas_rules_and_messages() {
        for good in ["a", "A.b_c-9", "...", "__consumer_offsets", &"x".repeat(249)] {
            assert_eq!(validate(good), Ok(()), "{good}");
        }
        let text = |name: &str| validate(name).unwrap_err().to_string();
        assert_eq!(text(""), "Topic name is invalid: the empty string is not allowed");
        assert_eq!(text("."), "Topic name is invalid: '.' is not allowed");
        assert_eq!(text(".."), "Topic name is invalid: '..' is not allowed");
        assert!(text(&"x".repeat(250)).ends_with("is longer than the max allowed length 249"));
        for bad in ["a b", "a/b", "é", "a\0", "a,b", "a:b"] {
            assert!(text(bad).contains("contains one or more characters other than"), "{bad}");
        }
    }

    #[test]
    fn dots_and_underscores_collide_and_other_names_do_not() {
        assert_eq!(collision_key("a.b"), collision_key("a_b"));
        assert_eq!(collision_key("ab"), None);
        assert_ne!(collision_key("a.b"), collision_key("a.c"));
    }
}
