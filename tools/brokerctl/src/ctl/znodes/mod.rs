//! `brokerctl znodes`: reads and writes the znode tree of this broker or of a ZooKeeper server.
//!
//! `server` reads znodes with their metadata, `dump` prints and parses them as JSON Lines, and `import`
//! writes them.

mod dump;
mod import;
mod server;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use client_security::{Connector, Settings};
use coord::znode::path;
use protocol::client::text::printable;
use protocol::zookeeper::{Acl, CreateMode, ErrorCode, EventKind, Op, OpCode, Reply, Request, WatchMode};
use serde_json::json;

use self::import::ImportArgs;
use self::server::{Entry, Server, read_node};
use super::encoding::Encoding;
use super::table::write_table;
use super::{CtlError, GlobalArgs};
use crate::zookeeper::{Zookeeper, ZookeeperError};

/// The timeout of one wait for a watch event. The wait is then repeated.
const EVENT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Options of all `znodes` subcommands.
#[derive(Debug, Args)]
pub(crate) struct ZnodesArgs {
    /// ZooKeeper server address, such as the broker's zookeeper_listen
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:2181",
        env = "BROKERCTL_ZOOKEEPER"
    )]
    zookeeper: String,
    /// Credentials for digest authentication
    #[arg(long, global = true, value_name = "USER:PASSWORD")]
    auth: Option<String>,
    /// TLS and SASL settings for the ZooKeeper server, in the format of --command-config
    #[arg(long, global = true, value_name = "FILE")]
    zookeeper_config: Option<PathBuf>,
    #[command(subcommand)]
    command: ZnodesCommand,
}

impl ZnodesArgs {
    /// Whether the output is the data of a znode.
    pub(crate) fn writes_raw_data(&self) -> bool {
        matches!(self.command, ZnodesCommand::Get { stat: false, .. })
    }
}

#[derive(Debug, Subcommand)]
enum ZnodesCommand {
    /// List the children of a znode
    Ls {
        /// Znode path
        #[arg(default_value = "/")]
        path: String,
        /// List all descendants
        #[arg(long, short)]
        recursive: bool,
    },
    /// Print a znode's data
    Get {
        /// Znode path
        path: String,
        /// Encoding of the data
        #[arg(long, value_enum, default_value_t)]
        encoding: Encoding,
        /// Print the znode's stat and ACL instead of its data
        #[arg(long)]
        stat: bool,
    },
    /// Create a znode, with any missing parents, or replace its data
    Set {
        /// Znode path
        path: String,
        /// Data to store
        data: String,
        /// Encoding of the data
        #[arg(long, value_enum, default_value_t)]
        encoding: Encoding,
        /// Fail unless the znode has this version
        #[arg(long)]
        version: Option<i32>,
    },
    /// Delete a znode
    Rm {
        /// Znode path
        path: String,
        /// Also delete all descendants
        #[arg(long, short)]
        recursive: bool,
    },
    /// Print the watch events of a znode and its descendants until interrupted
    Watch {
        /// Znode path
        #[arg(default_value = "/")]
        path: String,
    },
    /// Print a znode and its descendants as JSON Lines, for 'znodes import'
    Dump {
        /// Znode path
        #[arg(default_value = "/")]
        path: String,
    },
    /// Import znodes from a running ZooKeeper server or from a dump; fails if any difference remains
    Import(ImportArgs),
}

impl From<ZookeeperError> for CtlError {
    fn from(error: ZookeeperError) -> CtlError {
        let text = error.to_string();
        match error {
            ZookeeperError::Rejected { code: ErrorCode::NO_NODE, context: what } => {
                CtlError::NotFound(format!("znode {what} does not exist"))
            }
            ZookeeperError::Rejected { .. } => CtlError::Rejected(text),
            ZookeeperError::Connect { .. } | ZookeeperError::Connection { .. } => CtlError::Unreachable(text),
            ZookeeperError::Protocol { .. } => CtlError::Data(text),
        }
    }
}

pub(crate) fn run(
    args: &ZnodesArgs,
    global: &GlobalArgs,
    input: &mut dyn std::io::BufRead,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let connect = || open(&args.zookeeper, args.auth.as_ref(), args.zookeeper_config.as_deref(), global);
    let mut client = match &args.command {
        ZnodesCommand::Import(import) => return run_import(import, args, global, input, out),
        ZnodesCommand::Dump { path } => {
            let mut server = Server::open(connect)?;
            let dumped = dump::dump(&mut server, path, out);
            let closed = server.client.close();
            return dumped.and(closed.map_err(CtlError::from));
        }
        _ => connect()?,
    };
    match &args.command {
        ZnodesCommand::Ls { path, recursive } => ls(&mut client, path, *recursive, global, out)?,
        ZnodesCommand::Get { path, stat: true, .. } => show_stat(&mut client, path, global, out)?,
        ZnodesCommand::Get { path, encoding, .. } => {
            let (data, ..) = read_node(&mut client, path)?;
            let text = encoding.to_text(data.as_deref().unwrap_or_default()).map_err(CtlError::Data)?;
            let text = if global.is_for_terminal {
                printable(&String::from_utf8_lossy(&text)).into_owned().into_bytes()
            } else {
                text.into_owned()
            };
            out.write_all(&text).and_then(|()| writeln!(out)).map_err(CtlError::stdout)?;
        }
        ZnodesCommand::Set { path, data, encoding, version } => {
            let data = encoding.read(data.as_bytes()).map_err(CtlError::Usage)?;
            set(&mut client, path, &data, *version)?;
        }
        ZnodesCommand::Rm { path, recursive } => rm(&mut client, path, *recursive)?,
        ZnodesCommand::Watch { path } => watch(&mut client, path, global, out)?,
        ZnodesCommand::Dump { .. } | ZnodesCommand::Import(_) => unreachable!("they open their own sessions"),
    }
    client.close().map_err(CtlError::from)
}

fn run_import(
    import: &ImportArgs,
    args: &ZnodesArgs,
    global: &GlobalArgs,
    input: &mut dyn std::io::BufRead,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    if let Some(invalid) = [&import.path, &import.into].into_iter().find(|path| !path::is_valid(path)) {
        return Err(CtlError::Usage(format!("invalid znode path \"{invalid}\"")));
    }
    let mut entries = Vec::new();
    if import.from == "-" {
        entries = dump::read(input)?;
    } else {
        let auth = import.source_auth.as_ref().or(args.auth.as_ref());
        let mut source = Server::open(|| open(&import.from, auth, import.source_config.as_deref(), global))?;
        source.walk(&import.path, &mut |entry| {
            entries.push(entry);
            Ok(())
        })?;
        source.client.close()?;
    }
    // Before any write, so that an import that fails midway has warned too.
    let lacks_kind = |(path, node): &Entry| {
        path::is_within(path, &import.path) && node.as_ref().is_ok_and(|node| node.kind.is_none())
    };
    if entries.iter().any(lacks_kind) {
        dump::warn_kinds_unknown();
    }
    // Connect only now, because the target's session could expire while the source is read.
    let mut target =
        Server::open(|| open(&args.zookeeper, args.auth.as_ref(), args.zookeeper_config.as_deref(), global))?;
    let report = import::import(entries, import, &mut target)?;
    let closed = target.client.close();
    report.print(global.json, out)?;
    Ok(closed?)
}

fn open(
    address: &str,
    auth: Option<&String>,
    config: Option<&Path>,
    global: &GlobalArgs,
) -> Result<Zookeeper, CtlError> {
    let connector = Connector::new(config.map(Settings::read).transpose()?.unwrap_or_default().security)?;
    let mut client = Zookeeper::connect_with(&connector, address, Duration::from_secs(global.timeout))?;
    if let Some(credentials) = auth {
        client.call(&Request::Auth { scheme: "digest", credentials: credentials.as_bytes() }, |_| ())?;
    }
    Ok(client)
}

fn children(client: &mut Zookeeper, path: &str) -> Result<Vec<String>, CtlError> {
    let names =
        client.call(&Request::GetChildren { path, watch: false, with_stat: false }, |reply| match reply {
            Reply::Names(names) => names.into_iter().map(std::borrow::Cow::into_owned).collect(),
            _ => Vec::new(),
        });
    let mut names: Vec<String> = names?;
    names.sort();
    Ok(names)
}

/// The paths of `root` and all its descendants, parents first.
fn descendants(client: &mut Zookeeper, root: &str) -> Result<Vec<String>, CtlError> {
    let (mut paths, mut pending) = (Vec::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let names = match children(client, &path) {
            // The znode was deleted after its parent was listed.
            Err(CtlError::NotFound(_)) if path != root => continue,
            names => names?,
        };
        pending.extend(names.iter().rev().map(|name| path::child(&path, name)));
        paths.push(path);
    }
    Ok(paths)
}

fn ls(
    client: &mut Zookeeper,
    path: &str,
    recursive: bool,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let names = if recursive { descendants(client, path)? } else { children(client, path)? };
    if global.json {
        return writeln!(out, "{}", json!(names)).map_err(CtlError::stdout);
    }
    names.iter().try_for_each(|name| writeln!(out, "{}", printable(name))).map_err(CtlError::stdout)
}

fn show_stat(
    client: &mut Zookeeper,
    path: &str,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let (_, acl, stat) = read_node(client, path)?;
    let acl: Vec<String> =
        acl.iter().map(|entry| format!("{}:{}:{}", entry.scheme, entry.id, entry.permissions)).collect();
    let rows = [
        ("version", i64::from(stat.version)),
        ("children", i64::from(stat.num_children)),
        ("bytes", i64::from(stat.data_length)),
        ("created_ms", stat.ctime),
        ("modified_ms", stat.mtime),
        ("czxid", stat.czxid),
        ("mzxid", stat.mzxid),
        ("pzxid", stat.pzxid),
        ("session", stat.ephemeral_owner),
    ];
    if global.json {
        let mut value: serde_json::Map<String, serde_json::Value> =
            rows.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
        value.insert("acl".to_owned(), json!(acl));
        return writeln!(out, "{}", serde_json::Value::from(value)).map_err(CtlError::stdout);
    }
    let mut rows: Vec<Vec<String>> =
        rows.iter().map(|(name, value)| vec![(*name).to_owned(), value.to_string()]).collect();
    rows.push(vec!["acl".to_owned(), acl.join(" ")]);
    write_table(out, &["FIELD", "VALUE"], &rows).map_err(CtlError::stdout)
}

fn set(client: &mut Zookeeper, path: &str, data: &[u8], version: Option<i32>) -> Result<(), CtlError> {
    let change = Request::Op(Op::SetData { path, data: Some(data), version: version.unwrap_or(-1) });
    match client.call(&change, |_| ()) {
        Err(ZookeeperError::Rejected { code: ErrorCode::NO_NODE, .. }) if version.is_none() => {
            Ok(create_with_parents(client, path, data)?)
        }
        changed => changed.map_err(CtlError::from),
    }
}

fn create_with_parents(client: &mut Zookeeper, path: &str, data: &[u8]) -> Result<(), ZookeeperError> {
    match (create(client, path, Some(data), vec![Acl::OPEN]), path::split(path)) {
        (Err(ZookeeperError::Rejected { code: ErrorCode::NO_NODE, .. }), Some((parent, _))) => {
            match create_with_parents(client, parent, &[]) {
                Ok(()) | Err(ZookeeperError::Rejected { code: ErrorCode::NODE_EXISTS, .. }) => {
                    create(client, path, Some(data), vec![Acl::OPEN])
                }
                failed => failed,
            }
        }
        (created, _) => created,
    }
}

fn create(
    client: &mut Zookeeper,
    path: &str,
    data: Option<&[u8]>,
    acl: Vec<Acl<'_>>,
) -> Result<(), ZookeeperError> {
    let flags = CreateMode::Persistent { is_sequential: false }.flags();
    client
        .call(&Request::Op(Op::Create { kind: OpCode::CREATE, path, data, acl, flags, ttl_ms: None }), |_| ())
}

fn rm(client: &mut Zookeeper, path: &str, recursive: bool) -> Result<(), CtlError> {
    let paths = if recursive { descendants(client, path)? } else { vec![path.to_owned()] };
    for path in paths.iter().rev() {
        client.call(&Request::Op(Op::Delete { path, version: -1 }), |_| ())?;
    }
    Ok(())
}

fn watch(
    client: &mut Zookeeper,
    path: &str,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    client.call(&Request::AddWatch { path, mode: WatchMode::PersistentRecursive as i32 }, |_| ())?;
    loop {
        let Some((kind, path)) = client.next_event(EVENT_TIMEOUT)? else { continue };
        let kind = match kind {
            EventKind::Created => "created",
            EventKind::Deleted => "deleted",
            EventKind::DataChanged => "changed",
            EventKind::ChildrenChanged => "children",
        };
        let written = match global.json {
            true => writeln!(out, "{}", json!({ "event": kind, "path": path })),
            false => writeln!(out, "{kind:8} {}", printable(&path)),
        };
        written.and_then(|()| out.flush()).map_err(CtlError::stdout)?;
    }
}
