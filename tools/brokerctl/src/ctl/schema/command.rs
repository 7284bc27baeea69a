//! The subcommands of `brokerctl schema`.

use std::io::{BufRead, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use client_security::rest::RestClient;
use client_security::settings::Tls;
use schemas::Format;
use schemas::registry::{Compatibility, Reference, Schema};
use serde_json::{Value, json};

use super::api::{Registry, escaped, setting_path};
use super::{sources, transfer};
use crate::client::Client;
use crate::ctl::table::{count_text, write_table};
use crate::ctl::{CtlError, GlobalArgs, prompt};

#[derive(Debug, Subcommand)]
pub(crate) enum SchemaCommand {
    /// List subjects with their latest version, or all versions of one subject
    List {
        /// Subject, such as orders-value
        subject: Option<String>,
        /// Include soft-deleted versions
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema
    Get {
        /// Subject
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// Version number
        #[arg(long, default_value = "latest")]
        version: String,
        /// Schema id
        #[arg(long, conflicts_with = "version")]
        id: Option<i32>,
    },
    /// Register a schema as a subject's next version
    Register(SchemaArgs),
    /// Test whether a schema is compatible; the exit code is 1 if it is not
    Check(SchemaArgs),
    /// Soft-delete a subject or one version
    Delete {
        /// Subject
        subject: String,
        /// Version number, or latest [default: all]
        #[arg(long)]
        version: Option<String>,
        /// Remove what is already soft-deleted; records that use it can no longer be decoded
        #[arg(long)]
        permanent: bool,
        /// Skip the confirmation prompt (shown only on a terminal)
        #[arg(long, short)]
        yes: bool,
    },
    /// Show or set a compatibility level: BACKWARD, FORWARD, FULL, one of them with _TRANSITIVE, or NONE
    Config(SettingArgs),
    /// Show or set a mode: READWRITE, READONLY, READONLY_OVERRIDE or IMPORT
    Mode(SettingArgs),
    /// Copy the schemas of another registry, with their ids
    Import(ImportArgs),
    /// Write all schemas to standard output, or copy them to another registry, with their ids
    Export(ExternalRegistryArgs),
}

/// A schema in a file.
#[derive(Debug, Args)]
pub(crate) struct SchemaArgs {
    /// Subject, such as orders-value
    subject: String,
    /// Schema file, or - for standard input
    file: PathBuf,
    /// avro, protobuf or json [default: by the extension .avsc, .proto or .json]
    #[arg(long = "type", value_name = "TYPE", value_parser = Format::parse)]
    format: Option<Format>,
    /// A type, import or $ref, and where it is registered (repeatable)
    #[arg(long, value_name = "NAME=SUBJECT[@VERSION]", value_parser = parse_reference)]
    reference: Vec<Reference>,
    /// Store the normal form
    #[arg(long)]
    normalize: bool,
}

/// Options of `schema config` and `schema mode`.
#[derive(Debug, Args)]
pub(crate) struct SettingArgs {
    /// Subject, or a context as :.NAME: [default: the whole registry]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// New value
    #[arg(long, value_name = "VALUE")]
    set: Option<String>,
    /// Return to the inherited value
    #[arg(long, conflicts_with = "set")]
    unset: bool,
    /// Enter IMPORT mode although there are schemas
    #[arg(long, requires = "set")]
    force: bool,
}

/// Options of `schema import`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("source").required(true).args(["file", "topic", "url"])))]
pub(crate) struct ImportArgs {
    /// Output of 'schema export', or - for standard input
    file: Option<PathBuf>,
    /// Another registry's topic in this cluster, usually _schemas
    #[arg(long)]
    topic: Option<String>,
    #[command(flatten)]
    other: ExternalRegistryArgs,
    /// Check for conflicts without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// A registry that is reached over HTTP.
#[derive(Debug, Args)]
pub(crate) struct ExternalRegistryArgs {
    /// URL of the other registry
    #[arg(long)]
    url: Option<String>,
    /// Credentials for it
    #[arg(long, env = "SCHEMA_REGISTRY_LOGIN", hide_env_values = true, value_name = "USER:PASSWORD")]
    url_login: Option<String>,
    /// CA certificates for it [default: the system's]
    #[arg(long, requires = "url", value_name = "FILE")]
    url_ca: Option<PathBuf>,
    /// Client certificate and key for it
    #[arg(long, requires = "url", value_name = "FILE")]
    url_certificate: Option<PathBuf>,
}

impl ExternalRegistryArgs {
    fn client(&self, timeout: Duration) -> Result<Option<RestClient>, CtlError> {
        let tls = Tls {
            authorities: self.url_ca.clone(),
            certificate: self.url_certificate.clone(),
            ..Tls::default()
        };
        Ok(self
            .url
            .as_ref()
            .map(|url| RestClient::new(url, self.url_login.as_deref(), &tls, timeout))
            .transpose()?)
    }
}

fn parse_reference(text: &str) -> Result<Reference, &'static str> {
    let (name, target) = text.split_once('=').ok_or("expected NAME=SUBJECT or NAME=SUBJECT@VERSION")?;
    let (subject, version) = target
        .rsplit_once('@')
        .and_then(|(subject, version)| Some((subject, version.parse().ok()?)))
        .unwrap_or((target, -1));
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
}

impl SchemaArgs {
    fn send(&self, client: &mut Client, prefix: &str) -> Result<Value, CtlError> {
        let format =
            match (self.format, self.file.extension().unwrap_or_default().to_ascii_lowercase().to_str()) {
                (Some(format), _) => format,
                (_, Some("avsc" | "avro")) => Format::Avro,
                (_, Some("proto")) => Format::Protobuf,
                (_, Some("json")) => Format::Json,
                _ => {
                    return Err(CtlError::Usage(
                        "cannot infer the schema type from the file name; use --type".to_owned(),
                    ));
                }
            };
        let schema = Schema {
            format,
            text: sources::read_text(&self.file)?,
            references: self.reference.clone(),
            ..Schema::default()
        };
        let target = format!(
            "{prefix}/subjects/{}/versions?verbose=true&normalize={}",
            escaped(&self.subject),
            self.normalize
        );
        client.send("POST", &target, &schema.to_json().to_string())
    }
}

/// A result as JSON and as text.
type Report = (Value, String);

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(crate) fn run(
    command: &SchemaCommand,
    global: &GlobalArgs,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let client = &mut global.client()?;
    let (json, lines): Report = match command {
        SchemaCommand::List { subject, deleted } => {
            return list(client, subject.as_deref(), *deleted, global.json, out);
        }
        SchemaCommand::Get { subject, version, id } => {
            let subject = subject.as_deref().unwrap_or_default();
            let json = match id {
                Some(id) => client.get(&format!("/schemas/ids/{id}?subject={}", escaped(subject)))?,
                None => client.version(subject, version, version.parse::<u32>().is_ok())?.to_json(),
            };
            (json.clone(), text(&json["schema"]))
        }
        SchemaCommand::Register(args) => {
            let json = args.send(client, "")?;
            (json.clone(), format!("{} version {} has id {}", args.subject, json["version"], json["id"]))
        }
        SchemaCommand::Check(args) => {
            let json = args.send(client, "/compatibility")?;
            let messages: Vec<String> = json["messages"].as_array().into_iter().flatten().map(text).collect();
            (json, if messages.is_empty() { "compatible".to_owned() } else { messages.join("\n") })
        }
        SchemaCommand::Delete { subject, version, permanent, yes } => {
            if *permanent
                && global.is_interactive
                && !yes
                && !prompt::confirm(
                    input,
                    "Records that use these schemas can no longer be decoded. Delete them?",
                )?
            {
                return Err(CtlError::Rejected("canceled; nothing was deleted".to_owned()));
            }
            let version =
                version.as_ref().map(|version| format!("/versions/{}", escaped(version))).unwrap_or_default();
            let json = client.send(
                "DELETE",
                &format!("/subjects/{}{version}?permanent={permanent}", escaped(subject)),
                "",
            )?;
            let versions = if json.is_array() { json } else { json!([json]) };
            (
                json!({ "versions": versions }),
                format!(
                    "{} {subject}, versions {versions}",
                    if *permanent { "deleted" } else { "soft-deleted" }
                ),
            )
        }
        SchemaCommand::Config(args) => setting(client, "config", Compatibility::KEY, args)?,
        SchemaCommand::Mode(args) => setting(client, "mode", "mode", args)?,
        SchemaCommand::Import(args) => import(client, args)?,
        SchemaCommand::Export(other) => {
            let state = sources::from_cluster(client)?;
            let Some(mut other) = other.client(client.timeout())? else {
                return state.export().try_for_each(|record| print(&record.to_line(), out));
            };
            transfer::export(&state, &mut other)?;
            (
                json!({ "versions": state.version_count() }),
                format!("exported {}", count_text(state.version_count(), "version")),
            )
        }
    };
    print(&if global.json { json.to_string() } else { lines }, out)?;
    if json["is_compatible"] == false {
        Err(CtlError::Data("the schema is incompatible".to_owned()))
    } else {
        Ok(())
    }
}

fn print(lines: &str, out: &mut dyn Write) -> Result<(), CtlError> {
    lines.lines().try_for_each(|line| writeln!(out, "{line}")).map_err(CtlError::stdout)
}

fn list(
    client: &mut Client,
    subject: Option<&str>,
    deleted: bool,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    const FIELDS: [&str; 5] = ["subject", "version", "id", "schemaType", "deleted"];
    let subject =
        subject.map(|name| client.version(name, "latest", deleted)).transpose()?.map(|latest| latest.subject);
    let query = format!(
        "subjectPrefix={}&latestOnly={}&deleted={deleted}",
        escaped(subject.as_deref().unwrap_or(":*:")),
        subject.is_none()
    );
    let (mut versions, mut limit) = (Vec::<Value>::new(), 1000);
    loop {
        match client.get(&format!("/schemas?{query}&offset={}&limit={limit}", versions.len())) {
            Ok(Value::Array(page)) if !page.is_empty() => versions.extend(
                page.iter().map(|entry| Value::from_iter(FIELDS.map(|key| (key, entry[key].clone())))),
            ),
            // The schemas may be too large for one response.
            Err(CtlError::Rejected(_)) if limit > 1 => limit /= 10,
            Err(error) => return Err(error),
            Ok(_) => break,
        }
    }
    versions.retain(|version| subject.as_deref().is_none_or(|subject| version["subject"] == subject));
    if is_json {
        return writeln!(out, "{}", Value::from(versions)).map_err(CtlError::stdout);
    }
    let header = &["SUBJECT", "VERSION", "ID", "TYPE", "DELETED"][..4 + usize::from(deleted)];
    let rows: Vec<_> = versions
        .iter()
        .map(|version| FIELDS[..header.len()].iter().map(|key| text(&version[key])).collect())
        .collect();
    write_table(out, header, &rows).map_err(CtlError::stdout)
}

fn setting(client: &mut Client, setting: &str, key: &str, args: &SettingArgs) -> Result<Report, CtlError> {
    let path = setting_path(setting, args.subject.as_deref().unwrap_or_default());
    if let Some(value) = &args.set {
        client.send("PUT", &format!("{path}?force={}", args.force), &json!({ key: value }).to_string())?;
    } else if args.unset {
        client.send("DELETE", &path, "")?;
    }
    let json = client.get(&format!("{path}?defaultToGlobal=true"))?;
    Ok((json.clone(), text(&json[key])))
}

fn import(client: &mut Client, args: &ImportArgs) -> Result<Report, CtlError> {
    let sources::LoadedRegistry { state, ignored } = match (&args.file, args.other.client(client.timeout())?)
    {
        (Some(path), _) => sources::from_file(path)?,
        (_, Some(mut other)) => sources::from_registry(&mut other)?,
        _ => sources::from_topic(client, args.topic.as_deref().unwrap_or_default())?,
    };
    if ignored > 0 && state.export().next().is_none() {
        return Err(CtlError::Data(format!("none of the {ignored} records belongs to a schema registry")));
    }
    let (total, target) = (state.version_count(), sources::from_cluster(client)?);
    let imported = transfer::import(client, &state, &target, args.file.is_none(), args.dry_run)?;
    let mut line = format!(
        "{} {imported} of {}",
        if args.dry_run { "would import" } else { "imported" },
        count_text(total, "version")
    );
    if ignored > 0 {
        line += &format!("; ignored {}", count_text(ignored, "unknown or superseded record"));
    }
    Ok((
        json!({ "versions": total, "imported": imported, "ignored_records": ignored }),
        line + &transfer::notes(&state),
    ))
}
