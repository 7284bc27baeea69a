//! Names that loggers had in the first release. A logger is a module, and settings that name one go on when the module moves.

/// Modules of the first release, and where what they logged is logged now.
const MOVED: [(&str, &str); 20] = [
    ("broker::append", "broker::data::append"),
    ("broker::append_queue", "broker::data::append_queue"),
    ("broker::budget", "broker::shard::budget"),
    ("broker::cleaning", "broker::data::compaction"),
    ("broker::fetch_session", "broker::data::sessions"),
    ("broker::fetching", "broker::data::read"),
    ("broker::groups", "broker::coordinators"),
    ("broker::live", "broker::shard::live"),
    ("broker::logging", "broker::process::logging"),
    ("broker::logs", "broker::data::logs"),
    ("broker::mesh", "broker::shard::mesh"),
    ("broker::partitions", "broker::data::partitions"),
    ("broker::placement", "broker::shard::placement"),
    ("broker::plan", "broker::process::plan"),
    ("broker::server", "broker::process::server"),
    ("broker::signals", "broker::process::signals"),
    ("broker::systemd", "broker::process::systemd"),
    ("broker::clock", "broker::runtime::clock"),
    ("storage::cleaner", "storage::partition::cleaner"),
    ("storage::log", "storage::partition"),
];

/// The filter, in which each directive for a module that has moved is followed by one for where it is now.
pub fn resolved(filter: &str) -> String {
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
    use std::path::Path;

    use super::*;

    #[test]
    fn a_setting_of_the_first_release_reaches_the_module_where_it_is_now() {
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
    fn every_module_is_where_its_alias_says() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a crate of the workspace");
        for (_, new) in MOVED {
            let (of_crate, module) = new.split_once("::").expect("a module");
            let path = root.join(of_crate).join("src").join(module.replace("::", "/"));
            assert!(path.is_dir() || path.with_extension("rs").is_file(), "{new}");
        }
    }
}
