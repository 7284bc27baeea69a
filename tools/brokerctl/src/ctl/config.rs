//! `brokerctl config get|set|unset`: configuration of topics, brokers, groups and client metrics.

use std::io::Write;

use clap::{Args, Subcommand};
use protocol::client::text::printable;
use protocol::redact;
use serde_json::json;

use super::table::{wrapped, write_table};
use super::{CtlError, GlobalArgs};
use crate::client::{ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, ResourceKind, nearest};

const EXAMPLES: &str = "\
Examples:
  brokerctl config get topic orders                      # configs set on the topic or the broker
  brokerctl config get topic orders --all                # all configs
  brokerctl config get broker 1 log.retention.ms -v      # one config, with its documentation
  brokerctl config set topic orders retention.ms=3600000 cleanup.policy+=compact
  brokerctl config set broker all log.retention.ms=86400000
  brokerctl config set group workers share.delivery.count.limit=3
  brokerctl config unset topic orders retention.ms";

/// The line width of a config's documentation, in characters.
const DOCUMENTATION_WIDTH: usize = 100;

/// The resource name on the command line for the cluster-wide broker defaults.
const ALL_BROKERS: &str = "all";

#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub(crate) enum ConfigCommand {
    /// Show configs
    #[command(after_help = EXAMPLES)]
    Get(GetArgs),
    /// Set configs
    #[command(after_help = EXAMPLES)]
    Set(SetArgs),
    /// Remove config overrides, reverting to the inherited or default values
    #[command(after_help = EXAMPLES)]
    Unset(UnsetArgs),
}

/// Arguments that identify a config resource.
#[derive(Debug, Args)]
struct ResourceArgs {
    /// Resource type
    #[arg(value_enum)]
    kind: ResourceKind,
    /// Topic name, broker id ('all' for the cluster-wide default), group id or subscription name
    name: String,
}

impl ResourceArgs {
    fn resource(&self) -> Result<ConfigResource, CtlError> {
        let name = match (self.kind, self.name.as_str()) {
            (ResourceKind::Broker, ALL_BROKERS) => String::new(),
            (ResourceKind::Broker, id) if id.parse::<i32>().is_err() => {
                return Err(CtlError::Usage(format!(
                    "broker id must be an integer or 'all', got '{id}'; 'brokerctl cluster' lists the brokers"
                )));
            }
            (_, name) => name.to_owned(),
        };
        Ok(ConfigResource { kind: self.kind, name })
    }
}

/// Options of `config get`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    whose: ResourceArgs,
    /// Configs to show [default: those that are set explicitly]
    #[arg(value_name = "CONFIG")]
    settings: Vec<String>,
    /// Show all configs, including defaults
    #[arg(long, short, conflicts_with = "settings")]
    all: bool,
    /// Also show each config's default, type and documentation
    #[arg(long, short)]
    verbose: bool,
}

/// Options of `config set`.
#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    #[command(flatten)]
    whose: ResourceArgs,
    /// Configs to set; NAME+=ITEM appends to a list and NAME-=ITEM removes from it
    #[arg(required = true, value_name = "NAME=VALUE", value_parser = parse_change)]
    changes: Vec<ConfigChange>,
    /// Validate the change without applying it
    #[arg(long)]
    check: bool,
}

/// Options of `config unset`.
#[derive(Debug, Args)]
pub(crate) struct UnsetArgs {
    #[command(flatten)]
    whose: ResourceArgs,
    /// Configs to remove
    #[arg(required = true, value_name = "CONFIG")]
    settings: Vec<String>,
    /// Validate the change without applying it
    #[arg(long)]
    check: bool,
}

fn parse_change(text: &str) -> Result<ConfigChange, String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("expected NAME=VALUE, got '{text}'"))?;
    let (name, operation) = match (name.strip_suffix('+'), name.strip_suffix('-')) {
        (Some(name), _) => (name, ConfigOperation::Append),
        (_, Some(name)) => (name, ConfigOperation::Subtract),
        (None, None) => (name, ConfigOperation::Set),
    };
    // In `NAME:VALUE` and `NAME VALUE`, the `=` belongs to the value, which may be a secret.
    if name.is_empty() || name.contains([':', ' ', '\t']) {
        return Err(format!("expected NAME=VALUE, got '{text}'"));
    }
    Ok(ConfigChange { name: name.to_owned(), operation, value: value.to_owned() })
}

pub(crate) fn run(command: &ConfigCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    match command {
        ConfigCommand::Get(args) => get(args, global, out),
        ConfigCommand::Set(args) => alter(&args.whose, args.changes.clone(), args.check, global, out),
        ConfigCommand::Unset(args) => {
            let unset = |name: &String| ConfigChange {
                name: name.clone(),
                operation: ConfigOperation::Unset,
                value: String::new(),
            };
            alter(&args.whose, args.settings.iter().map(unset).collect(), args.check, global, out)
        }
    }
}

fn get(args: &GetArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let resource = args.whose.resource()?;
    let mut client = global.client()?;
    if resource.kind == ResourceKind::Topic {
        // For an unknown topic, this fails with a suggestion of a similar name.
        client.topic(&resource.name, false)?;
    }
    let mut entries = client.describe_configs(&resource, args.verbose || global.json)?;
    let unknown = |setting: &&String| !entries.iter().any(|entry| entry.name == **setting);
    if let Some(setting) = args.settings.iter().find(unknown) {
        let hint = nearest(setting, entries.iter().map(|entry| entry.name.as_str()));
        let hint = hint.map(|known| format!("; did you mean '{known}'?")).unwrap_or_default();
        return Err(CtlError::NotFound(format!("{resource} has no config '{setting}'{hint}")));
    }
    match args.settings.is_empty() {
        true => entries.retain(|entry| args.all || entry.is_set()),
        false => entries.retain(|entry| args.settings.contains(&entry.name)),
    }
    match (global.json, args.verbose) {
        (true, _) => writeln!(out, "{}", json!(entries.iter().map(json_entry).collect::<Vec<_>>())),
        (false, true) => entries.iter().try_for_each(|entry| write_verbose(entry, out)),
        (false, false) => {
            let row =
                |entry: &ConfigEntry| vec![entry.name.clone(), value_text(entry), entry.source.to_owned()];
            let rows: Vec<Vec<String>> = entries.iter().map(row).collect();
            write_table(out, &["CONFIG", "VALUE", "SOURCE"], &rows)
        }
    }
    .map_err(CtlError::stdout)
}

fn value_text(entry: &ConfigEntry) -> String {
    match &entry.value {
        Some(value) => value.clone(),
        None if entry.is_sensitive => "(sensitive)".to_owned(),
        None => "(none)".to_owned(),
    }
}

fn json_entry(entry: &ConfigEntry) -> serde_json::Value {
    let synonym = |(name, value, source): &(String, Option<String>, &str)| json!({ "name": name, "value": value, "source": source });
    json!({
        "name": entry.name, "value": entry.value, "source": entry.source, "type": entry.kind,
        "default": entry.default_value(), "read_only": entry.is_read_only, "sensitive": entry.is_sensitive,
        "synonyms": entry.synonyms.iter().map(synonym).collect::<Vec<_>>(),
        "documentation": entry.documentation,
    })
}

fn write_verbose(entry: &ConfigEntry, out: &mut dyn Write) -> std::io::Result<()> {
    writeln!(out, "{} = {}", printable(&entry.name), printable(&value_text(entry)))?;
    let read_only = if entry.is_read_only { ", read-only" } else { "" };
    writeln!(out, "  type: {}, source: {}{read_only}", entry.kind, entry.source)?;
    // List the fallback values in order of precedence, down to the default.
    for (name, value, source) in entry.synonyms.iter().skip(usize::from(entry.is_set())) {
        let value = value.as_deref().unwrap_or("(none)");
        writeln!(out, "  fallback: {} = {} ({source})", printable(name), printable(value))?;
    }
    for line in wrapped(entry.documentation.as_deref().unwrap_or_default(), DOCUMENTATION_WIDTH) {
        writeln!(out, "  {}", printable(&line))?;
    }
    writeln!(out)
}

fn alter(
    target: &ResourceArgs,
    changes: Vec<ConfigChange>,
    check: bool,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let resource = target.resource()?;
    let mut client = global.client()?;
    if resource.kind == ResourceKind::Topic {
        client.topic(&resource.name, false)?;
    }
    client.alter_configs(&resource, &changes, check)?;
    if global.json {
        let names: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
        let value = json!({ "kind": resource.kind.text(), "name": resource.name, "altered": !check, "settings": names });
        return writeln!(out, "{value}").map_err(CtlError::stdout);
    }
    // Kafka's brokers have dynamic configs with passwords and keys.
    let is_secret = |name: &str| [".password", ".key", ".jaas.config"].iter().any(|end| name.ends_with(end));
    let text = |change: &ConfigChange| match change.operation {
        ConfigOperation::Set if is_secret(&change.name) => format!("set {}={}", change.name, redact::HIDDEN),
        ConfigOperation::Set => format!("set {}={}", change.name, change.value),
        ConfigOperation::Append => format!("set {}+={}", change.name, change.value),
        ConfigOperation::Subtract => format!("set {}-={}", change.name, change.value),
        ConfigOperation::Unset => format!("unset {}", change.name),
    };
    let descriptions: Vec<String> = changes.iter().map(text).collect();
    let verb = if check { "would " } else { "" };
    let line = format!("{resource}: {verb}{}", descriptions.join(", "));
    writeln!(out, "{}", printable(&line)).map_err(CtlError::stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_set_append_and_subtract() {
        let parsed = |text| parse_change(text).map(|change| (change.name, change.operation, change.value));
        let change = |name: &str, operation, value: &str| Ok((name.to_owned(), operation, value.to_owned()));
        assert_eq!(parsed("a.b=1=2"), change("a.b", ConfigOperation::Set, "1=2"));
        assert_eq!(
            parsed("cleanup.policy+=compact"),
            change("cleanup.policy", ConfigOperation::Append, "compact")
        );
        assert_eq!(
            parsed("cleanup.policy-=delete"),
            change("cleanup.policy", ConfigOperation::Subtract, "delete")
        );
        assert_eq!(parsed("a="), change("a", ConfigOperation::Set, ""));
        for bad in ["a", "=1", "+=1"] {
            assert!(parse_change(bad).is_err(), "{bad} was accepted");
        }
    }
}
