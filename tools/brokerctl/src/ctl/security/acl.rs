//! `brokerctl acl`: lists, adds and removes ACLs.

use std::io::Write;

use clap::{Args, Subcommand};
use coord::security::acl::{
    AclBinding, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use serde_json::json;

use crate::client::AclFilter;
use crate::ctl::table::{count_text, write_table};
use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
Examples:
  brokerctl acl add User:alice --topic orders --operation write             # a producer
  brokerctl acl add User:bob --topic orders --group shop --operation read   # a consumer
  brokerctl acl add User:'*' --topic 'public-*' --operation read            # all users, by prefix
  brokerctl acl add Group:billing --topic 'billing-*' --operation all       # a team

A deny ACL takes precedence over any allow ACL. Allowing read, write, delete or alter implies describe.";

#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// List ACLs
    List(ListArgs),
    /// Add ACLs
    Add(EntryArgs),
    /// Remove the ACLs that 'acl add' creates with the same options
    Remove(EntryArgs),
}

/// Options of `acl list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// List only the ACLs of this principal, such as User:alice
    principal: Option<String>,
    /// List only the ACLs that apply to this topic
    #[arg(long)]
    topic: Option<String>,
    /// List only the ACLs that apply to this group
    #[arg(long, conflicts_with = "topic")]
    group: Option<String>,
}

/// Options of `acl add` and `acl remove`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct EntryArgs {
    /// Principal, such as User:alice, User:* for all users, or Group:NAME for a group in OAuth tokens
    principal: String,
    /// Topic name, or a prefix followed by * (repeatable)
    #[arg(long)]
    topic: Vec<String>,
    /// Group id, or a prefix followed by * (repeatable)
    #[arg(long)]
    group: Vec<String>,
    /// Transactional id, or a prefix followed by * (repeatable)
    #[arg(long)]
    transactional_id: Vec<String>,
    /// Apply to the cluster resource
    #[arg(long)]
    cluster: bool,
    /// Comma-separated operations: read, write, create, delete, alter, describe, describe_configs,
    /// alter_configs, cluster_action, idempotent_write or all
    #[arg(long, short, value_delimiter = ',', required = true, value_parser = operation)]
    operation: Vec<Operation>,
    /// Deny the operations instead of allowing them
    #[arg(long)]
    deny: bool,
    /// Client IP address or subnet (10.0.0.0/8) to which the ACLs apply
    #[arg(long, default_value = WILDCARD)]
    host: String,
}

fn operation(text: &str) -> Result<Operation, String> {
    Operation::from_name(text).ok_or_else(|| {
        let names: Vec<_> =
            Operation::ALL.iter().map(|candidate| candidate.name().to_ascii_lowercase()).collect();
        format!("expected one of: {}", names.join(", "))
    })
}

pub(crate) fn run(command: &AclCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let (entries, verb) = match command {
        AclCommand::List(args) => {
            let (resource_type, resource_name) = match (&args.topic, &args.group) {
                (Some(topic), _) => (Some(ResourceType::Topic), Some(topic.clone())),
                (_, Some(group)) => (Some(ResourceType::Group), Some(group.clone())),
                _ => (None, None),
            };
            let filter = AclFilter { resource_type, resource_name, principal: args.principal.clone() };
            return show(&client.acls(&filter)?, global, out);
        }
        AclCommand::Add(args) => {
            let entries = args.entries()?;
            client.add_acls(&entries)?;
            if !is_well_formed(&args.principal) {
                notice!(
                    "brokerctl: warning: {:?} may match no client; write User:NAME or Group:NAME, with this case and no spaces around the name",
                    args.principal
                );
            }
            (entries, "added")
        }
        AclCommand::Remove(args) => {
            let entries = args.entries()?;
            let existing = client
                .acls(&AclFilter { principal: Some(args.principal.clone()), ..AclFilter::default() })?;
            if let Some(missing) = entries.iter().find(|entry| !existing.contains(entry)) {
                let text = format!(
                    "ACL not found: {} {} on {} '{}' for {}; 'brokerctl acl list' shows all ACLs",
                    missing.permission,
                    missing.operation,
                    missing.resource_type,
                    missing.resource_name,
                    missing.principal
                );
                return Err(CtlError::NotFound(text));
            }
            client.remove_acls(&entries)?;
            (entries, "removed")
        }
    };
    match global.json {
        true => show(&entries, global, out),
        false => writeln!(out, "{} {verb}", count_text(entries.len(), "ACL")).map_err(CtlError::stdout),
    }
}

/// Kafka accepts any `TYPE:NAME`, and compares it exactly.
fn is_well_formed(principal: &str) -> bool {
    principal
        .split_once(':')
        .is_some_and(|(kind, name)| ["User", "Group"].contains(&kind) && name == name.trim())
}

fn show(entries: &[AclBinding], global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let pattern = |entry: &AclBinding| match entry.pattern_type {
        PatternType::Literal => entry.resource_name.clone(),
        PatternType::Prefixed => format!("{}*", entry.resource_name),
    };
    if global.json {
        let rows: Vec<_> = entries
            .iter()
            .map(|entry| {
                json!({
                    "principal": entry.principal, "host": entry.host, "permission": entry.permission.name(),
                    "operation": entry.operation.name(), "resource_type": entry.resource_type.name(),
                    "resource_name": entry.resource_name, "pattern_type": entry.pattern_type.name(),
                })
            })
            .collect();
        return writeln!(out, "{}", json!(rows)).map_err(CtlError::stdout);
    }
    let rows: Vec<Vec<String>> = entries
        .iter()
        .map(|entry| {
            vec![
                entry.principal.clone(),
                entry.permission.to_string(),
                entry.operation.to_string(),
                entry.resource_type.to_string(),
                pattern(entry),
                entry.host.clone(),
            ]
        })
        .collect();
    write_table(out, &["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE TYPE", "NAME", "HOST"], &rows)
        .map_err(CtlError::stdout)?;
    if rows.is_empty() {
        writeln!(out, "{}", count_text(0, "ACL")).map_err(CtlError::stdout)?;
    }
    Ok(())
}

impl EntryArgs {
    fn entries(&self) -> Result<Vec<AclBinding>, CtlError> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let mut resources: Vec<(ResourceType, PatternType, String)> = Vec::new();
        for (resource_type, names) in named {
            for name in names {
                resources.push(match name.strip_suffix(WILDCARD) {
                    Some(prefix) if !prefix.is_empty() => {
                        (resource_type, PatternType::Prefixed, prefix.to_owned())
                    }
                    _ => (resource_type, PatternType::Literal, name.clone()),
                });
            }
        }
        if self.cluster {
            resources.push((ResourceType::Cluster, PatternType::Literal, CLUSTER_NAME.to_owned()));
        }
        if resources.is_empty() {
            let text = "no resource specified: use --topic, --group, --transactional-id or --cluster";
            return Err(CtlError::Usage(text.to_owned()));
        }
        let mut entries = Vec::new();
        for (resource_type, pattern_type, resource_name) in resources {
            for operation in &self.operation {
                let entry = AclBinding {
                    resource_type,
                    resource_name: resource_name.clone(),
                    pattern_type,
                    principal: self.principal.clone(),
                    host: self.host.clone(),
                    operation: *operation,
                    permission: if self.deny { Permission::Deny } else { Permission::Allow },
                };
                coord::security::acl::check(&entry).map_err(|error| CtlError::Usage(error.to_string()))?;
                entries.push(entry);
            }
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_in_the_wrong_case_or_with_outer_spaces_is_not_well_formed() {
        assert!(["User:CN=a b", "Group:x", "User:*"].into_iter().all(is_well_formed));
        assert!(!["group:x", "Group: x", "User:x ", "x"].into_iter().any(is_well_formed));
    }
}
