//! `brokerctl mirror`: read-only copies of another cluster's topics, and the switches between the two
//! clusters. The brokers do the work, so no command has to keep running.
//!
//! | file | owns |
//! |---|---|
//! | `help` | the long help texts |
//! | `settings` | the options that define a mirror |
//! | `show` | `list` and `describe` |
//! | `switch` | waiting for a switch or resync, and its report |

mod help;
mod settings;
mod show;
mod switch;

use std::io::Write;

use clap::{ArgGroup, Args, Subcommand};
use protocol::ErrorCode;
use protocol::client::parse_address;
use protocol::client::text::printable;
use protocol::messages::alter_mirror::{AlterMirrorRequest, AlteredMirrorTopic};
use serde_json::json;

use self::settings::{DefinitionArgs, SourceArgs};
use self::switch::{Operation, WaitArgs};
use super::{CtlError, GlobalArgs};
use crate::client::{AlteredMirror, ClientError, mirror_json};

pub(super) use self::show::write_summary;

#[derive(Debug, Subcommand)]
#[command(after_help = help::OVERVIEW)]
pub(crate) enum MirrorCommand {
    /// Start copying another cluster's topics into this one
    #[command(after_help = help::CREATE)]
    #[command(group = ArgGroup::new("source").args(["from", "client_config", "from_bucket"]).multiple(true).required(true))]
    Create {
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        definition: DefinitionArgs,
    },
    /// Change a mirror's source address, selection or rate limit
    #[command(after_help = help::UPDATE)]
    Update {
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        definition: DefinitionArgs,
    },
    /// List the mirrors with their state, lag and problems
    List,
    /// Show a mirror's state, settings, topics and problems, and what to do next
    #[command(after_help = help::DESCRIBE)]
    Describe {
        /// Mirror name
        name: String,
        /// Show every partition, instead of only those that need attention
        #[arg(long, short)]
        verbose: bool,
    },
    /// Stop copying for now; the topics stay read-only
    Pause(ChangeArgs),
    /// Continue a paused mirror, or cancel a promotion
    Resume(ChangeArgs),
    /// Planned switch: make this cluster writable without losing a record; needs the source
    #[command(after_help = help::PROMOTE)]
    Promote {
        #[command(flatten)]
        change: ChangeArgs,
        /// This cluster's brokers as the source reaches them, so that the source becomes its mirror
        #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_address)]
        reverse_from: Vec<String>,
        /// A client.properties file for this cluster, in the mirror_config_dir of the source's nodes
        #[arg(long, value_name = "FILE_NAME")]
        reverse_client_config: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Emergency switch: make this cluster writable now, without the records that are not copied yet
    #[command(after_help = help::FAILOVER)]
    Failover {
        #[command(flatten)]
        change: ChangeArgs,
        /// Return to the newest cut, so that transactions are whole and group offsets match them
        #[arg(long)]
        consistent: bool,
        /// Leave the source writable, for a drill or to split the clusters
        #[arg(long)]
        keep_source: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// On the former source: become a mirror of the cluster that has taken over
    #[command(after_help = help::FAILBACK)]
    Failback {
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        source: SourceArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Move the records that the source has lost to TOPIC.diverged, and continue copying
    #[command(after_help = help::RESYNC)]
    Resync {
        #[command(flatten)]
        change: ChangeArgs,
        /// Resync only this topic (repeatable) [default: all]
        #[arg(long = "topic", value_name = "TOPIC")]
        topics: Vec<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Remove a stopped mirror; its topics and records stay
    #[command(after_help = help::DELETE)]
    Delete(ChangeArgs),
}

/// Options of every change.
#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    /// Mirror name
    name: String,
    /// Show what would happen without changing anything
    #[arg(long)]
    dry_run: bool,
}

impl MirrorCommand {
    pub(crate) fn is_change(&self) -> bool {
        !matches!(self, MirrorCommand::List | MirrorCommand::Describe { .. })
    }
}

impl ChangeArgs {
    fn request(&self, action: &'static str) -> AlterMirrorRequest<'_> {
        AlterMirrorRequest {
            name: self.name.as_str().into(),
            action: action.into(),
            validate_only: self.dry_run,
            ..Default::default()
        }
    }
}

pub(crate) fn run(command: &MirrorCommand, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let (request, awaited) = match command {
        MirrorCommand::List => return show::list(global, out),
        MirrorCommand::Describe { name, verbose } => return show::describe(name, *verbose, global, out),
        MirrorCommand::Create { change, definition } => {
            (AlterMirrorRequest { settings: definition.for_create(), ..change.request("create") }, None)
        }
        MirrorCommand::Update { change, definition } => {
            let settings = definition.named();
            if settings.is_empty() {
                return Err(CtlError::Usage(
                    "nothing to update; see 'brokerctl mirror update --help'".to_owned(),
                ));
            }
            (AlterMirrorRequest { settings, ..change.request("update") }, None)
        }
        MirrorCommand::Pause(change) => (change.request("pause"), None),
        MirrorCommand::Resume(change) => (change.request("resume"), None),
        MirrorCommand::Delete(change) => (change.request("delete"), None),
        MirrorCommand::Promote { change, reverse_from, reverse_client_config, wait } => {
            let settings = settings::of_cluster(reverse_from, reverse_client_config);
            (AlterMirrorRequest { settings, ..change.request("promote") }, Some((Operation::Promote, wait)))
        }
        MirrorCommand::Failover { change, consistent, keep_source, wait } => {
            let request = change.request("failover");
            let request =
                AlterMirrorRequest { is_consistent: *consistent, keeps_source: *keep_source, ..request };
            (request, Some((Operation::Failover, wait)))
        }
        MirrorCommand::Failback { change, source, wait } => {
            let request = AlterMirrorRequest { settings: source.named(), ..change.request("failback") };
            (request, Some((Operation::Failback, wait)))
        }
        MirrorCommand::Resync { change, topics, wait } => {
            let topic =
                |name: &String| AlteredMirrorTopic { name: name.clone().into(), ..Default::default() };
            let request =
                AlterMirrorRequest { topics: topics.iter().map(topic).collect(), ..change.request("resync") };
            (request, Some((Operation::Resync, wait)))
        }
    };
    alter(&request, awaited, global, out)
}

/// Makes a change and prints its effects. Then waits for `awaited`, and prints its report.
fn alter(
    request: &AlterMirrorRequest<'_>,
    awaited: Option<(Operation, &WaitArgs)>,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let altered = client.alter_mirror(request).map_err(|error| explain(error, request))?;
    if !global.json {
        write_effects(&altered, out).map_err(CtlError::stdout)?;
    }
    let report = match awaited {
        Some((operation, wait)) if !request.validate_only && !wait.no_wait => {
            Some(switch::await_completion(&mut client, request, operation, wait)?)
        }
        _ => None,
    };
    let name = printable(&request.name);
    match &report {
        _ if global.json => {
            let result = json!({
                "name": request.name, "action": request.action, "dry_run": request.validate_only,
                "effects": altered.effects, "warnings": altered.warnings,
                "mirror": report.as_ref().map(|report| mirror_json(&report.mirror)),
                "diverged_topics": report.as_ref().map(|report| &report.diverged_topics),
            });
            writeln!(out, "{result}")
        }
        Some(report) => report.write(out),
        None if request.validate_only => writeln!(out, "No changes were made."),
        None => match &*request.action {
            "create" => {
                writeln!(out, "{name}: created; 'brokerctl mirror describe {name}' shows its progress")
            }
            "update" | "pause" | "resume" | "delete" => writeln!(out, "{name}: {}d", request.action),
            action => writeln!(
                out,
                "{name}: {action} started; 'brokerctl mirror describe {name}' shows its progress"
            ),
        },
    }
    .map_err(CtlError::stdout)
}

fn write_effects(altered: &AlteredMirror, out: &mut dyn Write) -> std::io::Result<()> {
    altered.effects.iter().try_for_each(|effect| writeln!(out, "{}", printable(effect)))?;
    altered.warnings.iter().try_for_each(|warning| writeln!(out, "warning: {}", printable(warning)))?;
    out.flush()
}

/// Adds what the operator needs to know about the state that a failed change leaves behind.
fn explain(error: ClientError, request: &AlterMirrorRequest<'_>) -> CtlError {
    let is_unanswered =
        matches!(error, ClientError::Connection { .. }) || error.code() == Some(ErrorCode::REQUEST_TIMED_OUT);
    match error {
        _ if is_unanswered && !request.validate_only => CtlError::WithOutcome {
            cause: Box::new(error.into()),
            outcome: "the change may have been made, which 'brokerctl mirror list' shows",
        },
        // The general hint for this code is about topic and broker configs.
        ClientError::Rejected { code: ErrorCode::INVALID_CONFIG, action, message: Some(message) } => {
            CtlError::Rejected(format!("{action}: {}", printable(&message)))
        }
        _ if error.code() == Some(ErrorCode::RESOURCE_NOT_FOUND) => CtlError::NotFound(error.to_string()),
        _ => explain_unsupported(error),
    }
}

fn explain_unsupported(error: ClientError) -> CtlError {
    match error {
        ClientError::Unsupported { address, is_controller_only: false, .. } => CtlError::Rejected(format!(
            "{address} has no mirrors: it is Apache Kafka or an older release; --bootstrap must name the cluster that holds the copies"
        )),
        error => error.into(),
    }
}
