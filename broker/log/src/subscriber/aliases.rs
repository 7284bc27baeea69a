//! Logger names of release 0.1.0 that have changed since. Filters that use them still work.

/// Each old name with the current one.
const MOVED: [(&str, &str); 11] = [
    ("broker::cleaning", "broker::data::compaction"),
    ("broker::groups", "broker::coordinators"),
    ("broker::live", "broker::shard::live"),
    ("broker::logging", "broker::process::logging"),
    ("broker::logs", "broker::data::logs"),
    ("broker::plan", "broker::process::plan"),
    ("broker::server", "broker::process::server"),
    ("broker::systemd", "broker::process::systemd"),
    ("broker::clock", "broker::runtime::clock"),
    ("storage::cleaner", "storage::partition::cleaner"),
    ("storage::log", "storage::partition"),
];

/// Returns the filter with each directive for an old name followed by one for the current name.
pub(crate) fn resolved(filter: &str) -> String {
    let mut resolved = String::with_capacity(filter.len());
    for directive in filter.split(',') {
        if !resolved.is_empty() {
            resolved.push(',');
        }
        resolved.push_str(directive);
        let directive = directive.trim_start();
        for (old, new) in MOVED {
            if let Some(rest) = directive.strip_prefix(old)
                && rest.chars().next().is_none_or(|next| !next.is_alphanumeric() && next != '_')
            {
                resolved.push(',');
                resolved.push_str(new);
                resolved.push_str(rest);
            }
        }
    }
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_logger_name_also_selects_the_current_one() {
        assert_eq!(
            resolved("info,broker::groups=debug"),
            "info,broker::groups=debug,broker::coordinators=debug"
        );
        assert_eq!(
            resolved(" storage::log::retention=trace,warn"),
            " storage::log::retention=trace,storage::partition::retention=trace,warn"
        );
        assert_eq!(resolved("broker::logs"), "broker::logs,broker::data::logs");
        for unmoved in ["", "info", "broker::net=debug,info", "broker::logs_of_others=info", "broker=warn"] {
            assert_eq!(resolved(unmoved), unmoved);
        }
    }

    #[test]
    fn every_alias_names_an_existing_logger() {
        let declared = crate::tests::declared_loggers();
        for (_, new) in MOVED {
            assert!(declared.iter().any(|name| name.starts_with(new)), "{new}");
        }
    }
}
