//! The commented configuration file, generated from the settings' documentation so that it is never out of
//! date.
//!
//! Explicit settings are printed with their source, and the others are commented out with their default. The
//! output is itself a valid configuration file, except that secrets are redacted.

use std::fmt::Write;

use coord::config::broker::topic_default_names;
use protocol::escape::is_unprintable;
use protocol::redact;

use crate::settings::SETTINGS;
use crate::settings::secrets::{HIDDEN, is_secret};
use crate::sources::LoadedConfig;

/// Renders a configuration file that is equivalent to `loaded`.
pub fn render(loaded: &LoadedConfig) -> String {
    let config = &loaded.merged.config;
    let origin_of = |name: &str| loaded.merged.origins.get(name).map(|origin| one_line(origin));
    let mut text = String::from(
        "# Broker configuration. Commented-out settings show their defaults. The others are followed by their source.\n\
         #\n\
         # A setting can also be given as an environment variable (BROKER_NUM_PARTITIONS=3) or a flag (--set num_partitions=3).\n\
         # Flags override variables, which override this file. Kafka's dotted names are also accepted (num.partitions = 3).\n",
    );
    for setting in SETTINGS {
        text.push('\n');
        for line in setting.doc {
            let _ = writeln!(text, "#{line}");
        }
        let is_opaque = ["_url", "_endpoint", "_certificates"].iter().any(|end| setting.name.ends_with(end));
        let redacted = if is_opaque { redact::rejected } else { redact::value };
        let value = match (setting.text)(config).map(|text| (redacted(&text), text)) {
            Some((shown, text)) if shown != text => quoted(&shown),
            _ => (setting.get)(config),
        };
        let _ = match origin_of(setting.name) {
            Some(origin) => writeln!(text, "{} = {value}  # {origin}", setting.name),
            None => writeln!(text, "#{} = {value}", setting.name),
        };
    }
    if !config.listener_overrides.is_empty() {
        text.push_str("\n# Per-listener settings:\n");
    }
    for (name, value) in &config.listener_overrides {
        let name = format!("listener_name_{name}");
        let origin = origin_of(&name).unwrap_or_default();
        let value = if is_secret(&name) && !value.is_empty() { HIDDEN } else { value };
        let _ = writeln!(text, "{name} = {}  # {origin}", quoted(&redact::value(value)));
    }
    text.push_str(
        "\n# Topic config defaults, under Kafka's names. They apply to topics that do not override them:\n",
    );
    let mut names: Vec<_> = topic_default_names().collect();
    names.sort_unstable();
    for name in names {
        let _ = match config.topic_defaults.get(name) {
            Some(value) => {
                writeln!(
                    text,
                    "{name} = {}  # {}",
                    quoted(&redact::value(value)),
                    origin_of(name).unwrap_or_default()
                )
            }
            None => writeln!(text, "#   {name}"),
        };
    }
    let unused = &loaded.from_kafka.unused;
    if !unused.is_empty() {
        text.push_str("\n# Ignored settings:\n");
    }
    for unused in unused {
        let description = format!("{} ({}): {}", unused.raw.original_name, unused.raw.origin, unused.reason);
        let _ = writeln!(text, "#   {}", one_line(&description));
    }
    text
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// Replaces unprintable characters: a file name may contain line breaks, but a TOML comment must not.
fn one_line(text: &str) -> String {
    text.replace(is_unprintable, "?")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, read};

    fn example_file() -> String {
        render(&LoadedConfig::default())
    }

    #[test]
    fn the_printed_config_round_trips_and_shows_the_source_of_each_value() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("server.properties");
        let lines = "broker.id=3\nlisteners=PLAINTEXT://:9092,SSL://:9093\nlog.retention.hours=-1\nnum.io.threads=8\n\
                     listener.name.ssl.ssl.client.auth=required\nlog.dirs=/a \\\"b\nlog.cleaner.io.max.bytes.per.second=1e9\n";
        std::fs::write(&path, lines).expect("written");
        let environment = [("BROKER_SUPER_USERS".into(), "User:a;User:b".into())];
        let flags = [("admin".to_owned(), "[::1]:0".to_owned())];
        let loaded = read(Some(&path), environment.into_iter(), &flags).expect("accepted");
        let printed = render(&loaded);
        let origin = path.display();
        for line in [
            format!("node_id = 3  # {origin}: broker.id"),
            format!("log.retention.hours = \"-1\"  # {origin}"),
            "super_users = \"User:a;User:b\"  # environment variable BROKER_SUPER_USERS".to_owned(),
            "admin = \"[::1]:0\"  # command line".to_owned(),
            "#num_partitions = 1".to_owned(),
        ] {
            assert!(printed.lines().any(|printed| printed == line), "{line} is not in:\n{printed}");
        }
        assert!(
            printed.contains(&format!("#   num.io.threads ({origin}): the broker runs one thread per core")),
            "{printed}"
        );
        let printed_path = dir.path().join("broker.toml");
        std::fs::write(&printed_path, printed).expect("written");
        let reloaded = read(Some(&printed_path), std::iter::empty(), &[]).expect("accepted");
        assert_eq!(reloaded.merged.config, loaded.merged.config);
    }

    #[test]
    fn the_example_file_in_tools_is_the_generated_one() {
        let path = "../../tools/broker.example.toml";
        let checked_in = std::fs::read_to_string(path).expect("tools/broker.example.toml exists");
        assert!(
            checked_in == example_file(),
            "run: cargo run --bin broker -- --print-config > tools/broker.example.toml"
        );
    }

    #[test]
    fn the_example_file_uncommented_is_the_default_configuration() {
        let uncommented: String = example_file()
            .lines()
            .filter_map(|line| {
                line.strip_prefix('#').filter(|rest| !rest.starts_with(' ') && !rest.is_empty())
            })
            .map(|line| format!("{line}\n"))
            .collect();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("broker.toml");
        std::fs::write(&path, uncommented).expect("written");
        let config = crate::load(Some(&path), std::iter::empty(), &[]).expect("accepted");
        assert_eq!(config, Config::default());
    }
}
