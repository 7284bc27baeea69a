//! Subject names. A *qualified* name starts with `:.CONTEXT:`, unless it is in the default context.

use super::error::{Code, Error};

const BYTES_MAX: usize = 1024;
/// The prefix that matches all contexts.
pub const ALL_CONTEXTS: &str = ":*:";

/// The context's prefix, which is empty for the default context, and the rest.
pub fn split(qualified: &str) -> (&str, &str) {
    qualified
        .split_at(qualified.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |length| length + 3))
}

/// The prefix of a subject's context.
pub fn context_of(qualified: &str) -> &str {
    split(qualified).0
}

/// The prefix for a context's name, such as `.orders`.
pub fn context_prefix(name: &str) -> String {
    let name = name.trim_matches(':');
    qualify(&format!(":.{}:", name.strip_prefix('.').unwrap_or(name)), "")
}

/// The inverse of [`context_prefix`].
pub fn context_name(prefix: &str) -> &str {
    if prefix.is_empty() { "." } else { prefix.trim_matches(':') }
}

/// The qualified form of `name`, which is in `context` unless it has its own.
pub fn qualify(name: &str, context: &str) -> String {
    match split(name) {
        ("", _) if name.starts_with(":.") => qualify(&format!("{name}:"), ""),
        ("", _) => [context, name].concat(),
        _ => name.trim_start_matches(":.:").to_owned(),
    }
}

/// The topic whose ACLs apply to a subject.
pub fn topic_of(qualified: &str) -> &str {
    let name = split(qualified).1;
    name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).unwrap_or(name)
}

/// Checks the name of a subject, or the prefix of a context.
pub fn check_scope(qualified: &str) -> Result<(), Error> {
    let problem = if qualified.len() > BYTES_MAX {
        format!("it exceeds {BYTES_MAX} bytes")
    } else if qualified.chars().any(char::is_control) {
        "it contains a control character".to_owned()
    } else if qualified.starts_with(ALL_CONTEXTS) || split(qualified).1.starts_with(":.") {
        "its context is malformed".to_owned()
    } else {
        return Ok(());
    };
    Err(Code::InvalidSubject.with_message(format!("Invalid subject: {problem}")))
}

/// Checks the name of a new subject.
pub fn check(qualified: &str) -> Result<(), Error> {
    match split(qualified).1 {
        name @ ("" | "." | ".." | "__GLOBAL") => {
            Err(Code::InvalidSubject.with_message(format!("Invalid subject {name:?}")))
        }
        _ => check_scope(qualified),
    }
}
