//! `brokerctl topic`.
//!
//! | file | owns |
//! |---|---|
//! | `create` | `topic create`, `topic clone` |
//! | `restore` | `topic restore` |
//! | `show` | `topic list`, `topic describe` |
//! | `change` | `topic alter`, `topic delete` |

mod change;
mod create;
mod restore;
mod show;

use std::io::{BufRead, Write};

use clap::Subcommand;

use super::{CtlError, GlobalArgs, prompt};
use crate::client::{Client, Topic};
use coord::mirror::Pattern;

#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// Create a topic
    Create(create::CreateArgs),
    /// Create a topic with the records and configs of a tiered one, without copying its objects
    Clone {
        /// The tiered topic
        source: String,
        /// The new topic
        name: String,
    },
    /// Bring a deleted or damaged tiered topic back from a restore point
    Restore(restore::RestoreArgs),
    /// List topics
    List {
        /// Topic names, patterns such as 'orders-*', or regular expressions such as '/orders-[0-9]+/'
        /// [default: all]
        #[arg(value_name = "PATTERN", value_parser = Pattern::parse)]
        names: Vec<Pattern>,
        /// Include internal topics
        #[arg(long)]
        internal: bool,
    },
    /// Show a topic's configs and its partitions with leaders, offsets and sizes
    Describe {
        /// Topic names, or patterns such as 'orders-*' or '/orders-[0-9]+/'
        #[arg(required = true, value_name = "NAME", value_parser = Pattern::parse)]
        names: Vec<Pattern>,
    },
    /// Add partitions to a topic or change its configs
    Alter(change::AlterArgs),
    /// Delete topics and all their records
    Delete {
        /// Topic names, or patterns such as 'orders-*' or '/orders-[0-9]+/'
        #[arg(required = true, value_name = "NAME", value_parser = Pattern::parse)]
        names: Vec<Pattern>,
        /// Succeed if a topic does not exist
        #[arg(long)]
        if_exists: bool,
        /// Skip the confirmation prompt (shown only on a terminal)
        #[arg(long, short)]
        yes: bool,
    },
}

/// Expands patterns to topic names, without duplicates. A literal name is returned whether or not the topic
/// exists.
fn expand_patterns(client: &mut Client, patterns: &[Pattern]) -> Result<Vec<String>, CtlError> {
    expand_patterns_with(client, patterns, false)
}

/// Like [`expand_patterns`], but with `allow_no_match` a pattern need not match any topic.
fn expand_patterns_with(
    client: &mut Client,
    patterns: &[Pattern],
    allow_no_match: bool,
) -> Result<Vec<String>, CtlError> {
    let mut topics: Option<Vec<Topic>> = None;
    let mut names: Vec<String> = Vec::new();
    for pattern in patterns {
        let matched: Vec<String> = match pattern.name() {
            Some(name) => vec![name.to_owned()],
            None => {
                if topics.is_none() {
                    topics = Some(client.topics()?);
                }
                let user_topics = topics.iter().flatten().filter(|topic| !topic.is_internal);
                user_topics
                    .filter(|topic| pattern.matches(&topic.name))
                    .map(|topic| topic.name.clone())
                    .collect()
            }
        };
        if matched.is_empty() && !allow_no_match {
            return Err(CtlError::NotFound(format!("no topic matches '{pattern}'")));
        }
        names.extend(matched);
    }
    let mut seen = std::collections::BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    Ok(names)
}

pub(crate) fn run(
    command: &TopicCommand,
    global: &GlobalArgs,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let mut client = global.client()?;
    match command {
        TopicCommand::Create(args) => create::run(&mut client, args, global.json, out),
        TopicCommand::List { names, internal } => show::list(&mut client, names, *internal, global.json, out),
        TopicCommand::Describe { names } => {
            let names = expand_patterns(&mut client, names)?;
            names.iter().try_for_each(|name| show::describe(&mut client, name, global.json, out))
        }
        TopicCommand::Restore(args) => restore::run(&mut client, args, global.json, out),
        TopicCommand::Clone { source, name } => create::clone(&mut client, source, name, global.json, out),
        TopicCommand::Alter(args) => change::alter(&mut client, args, global.json, out),
        TopicCommand::Delete { names, if_exists, yes } => {
            let names = expand_patterns_with(&mut client, names, *if_exists)?;
            if names.is_empty() {
                return Ok(());
            }
            if global.is_interactive
                && !yes
                && !prompt::confirm(input, &change::delete_prompt(&mut client, &names)?)?
            {
                return Err(CtlError::Rejected("canceled; nothing was deleted".to_owned()));
            }
            change::delete(&mut client, &names, *if_exists, global.json, out)
        }
    }
}

/// Splits `name=value`.
pub(crate) fn parse_entry(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("expected NAME=VALUE, got '{text}'")),
    }
}
