//! Finds a setting by any of its names.

use super::{SETTINGS, Setting};

/// Aliases from Kafka or the command line, with the settings that they stand for.
const SYNONYMS: [(&str, &str); 6] = [
    ("log", "log_filter"),
    ("log_dir", "data_dir"),
    ("log_dirs", "data_dir"),
    ("broker_id", "node_id"),
    ("rack", "broker_rack"),
    ("queued_max_requests", "connection_in_flight_max"),
];

/// Like [`normalize_name`], but collapses runs of underscores: in environment variables, two stand for an
/// underscore and three for a hyphen.
pub(crate) fn canonical(key: &str) -> String {
    normalize_name(key).split('_').filter(|word| !word.is_empty()).collect::<Vec<_>>().join("_")
}

/// Looks up a setting by its normalized name or an alias.
pub(crate) fn find(name: &str) -> Option<&'static Setting> {
    let name = SYNONYMS.iter().find(|(synonym, _)| *synonym == name).map_or(name, |(_, target)| target);
    SETTINGS.iter().find(|setting| setting.name == name)
}

/// `Num.Partitions`, `num-partitions` and `NUM_PARTITIONS` are the same name.
pub(crate) fn normalize_name(key: &str) -> String {
    key.to_ascii_lowercase().replace(['.', '-'], "_")
}
