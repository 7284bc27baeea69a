//! `brokerctl dev`: a local development cluster. Its brokers keep running after the terminal is closed.
//!
//! One directory holds all state: `dev.json` (the node count and first port), `secret`, and for each node
//! `N/data`, `N/log`, `N/pid` and `N/ready.json`.

use std::fs::{self, File};
use std::io::{self, BufRead, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::table::count_text;
use super::{CtlError, GlobalArgs, ask};

const FILE: &str = "dev.json";
const LOOK: Duration = Duration::from_millis(50);
/// How long to wait for a node to start or stop.
const PATIENCE: Duration = Duration::from_secs(60);
/// The offset of a node's inter-node port from its client port.
const CLUSTER_PORTS: u16 = 10_000;
/// The offset of a node's admin port from its client port. The default of 9092 yields 9644.
const ADMIN_PORTS: u16 = 552;
/// The number of log lines shown when a node fails to start.
const LAST_WORDS: usize = 5;

#[derive(Debug, Subcommand)]
pub enum DevCommand {
    /// Start all stopped nodes and wait until they are ready
    Start(StartArgs),
    /// Stop all nodes gracefully and keep their data
    Stop(FolderArgs),
    /// Show which nodes are running
    Status(FolderArgs),
    /// Stop all nodes and delete their data
    Purge {
        #[command(flatten)]
        folder: FolderArgs,
        /// Skip the confirmation prompt (shown only on a terminal)
        #[arg(long, short)]
        yes: bool,
    },
}

/// The location of the cluster's directory.
#[derive(Debug, Args)]
pub struct FolderArgs {
    /// Directory for the cluster's data and logs [default: ~/.local/share/brokerctl/dev]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// Options of `dev start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    #[command(flatten)]
    folder: FolderArgs,
    /// Number of brokers [default: 1]
    #[arg(long, short, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: Option<u16>,
    /// Client port of the first broker; the others use the following ports [default: 9092]
    #[arg(long, short, value_parser = clap::value_parser!(u16).range(1024..=55_000))]
    port: Option<u16>,
    /// Serve the schema registry on the first broker
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "8081")]
    schema_registry: Option<u16>,
    /// Produce and consume over HTTP on the first broker
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "8082")]
    http_proxy: Option<u16>,
    /// Memory budget of each broker
    #[arg(long, default_value = "512M")]
    memory: String,
    /// Broker executable [default: 'broker' next to brokerctl, or on the PATH]
    #[arg(long, value_name = "FILE")]
    broker: Option<PathBuf>,
}

/// The contents of `dev.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Shape {
    nodes: u16,
    port: u16,
}

struct Dev {
    dir: PathBuf,
    shape: Shape,
}

fn failed(path: &Path) -> impl Fn(io::Error) -> CtlError + '_ {
    move |source| CtlError::Io { what: path.display().to_string(), source }
}

pub fn run(
    command: &DevCommand,
    global: &GlobalArgs,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    match command {
        DevCommand::Start(args) => {
            let dev = Dev::begin(args)?;
            dev.start(args)?;
            dev.show(global.json, out)
        }
        DevCommand::Status(folder) => Dev::find(folder)?.show(global.json, out),
        DevCommand::Stop(folder) => {
            let dev = Dev::find(folder)?;
            let stopped = dev.stop()?;
            say(
                global.json,
                out,
                json!({ "stopped": stopped }),
                &format!("stopped {}", count_text(stopped, "node")),
            )
        }
        DevCommand::Purge { folder, yes } => {
            let dev = Dev::find(folder)?;
            let dir = dev.dir.display().to_string();
            if global.is_conversation && !yes && !ask::agrees(input, &format!("Delete all data in {dir}?"))? {
                return Err(CtlError::Refused("canceled; nothing was deleted".to_owned()));
            }
            dev.stop()?;
            fs::remove_dir_all(&dev.dir).map_err(failed(&dev.dir))?;
            say(global.json, out, json!({ "deleted": dir }), &format!("deleted {dir}"))
        }
    }
}

fn say(is_json: bool, out: &mut dyn Write, value: serde_json::Value, text: &str) -> Result<(), CtlError> {
    let line = if is_json { value.to_string() } else { text.to_owned() };
    writeln!(out, "{line}").map_err(CtlError::stdout)
}

impl FolderArgs {
    fn dir(&self) -> Result<PathBuf, CtlError> {
        let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/share"));
        let data = || std::env::var_os("XDG_DATA_HOME").map(PathBuf::from).or_else(home);
        let dir = self.dir.clone().or_else(|| Some(data()?.join("brokerctl/dev")));
        let dir =
            dir.ok_or_else(|| CtlError::Usage("cannot determine the home directory; use --dir".to_owned()))?;
        // The nodes may have a different working directory.
        std::path::absolute(&dir).map_err(failed(&dir))
    }
}

impl Dev {
    fn find(folder: &FolderArgs) -> Result<Dev, CtlError> {
        let dir = folder.dir()?;
        let text = fs::read_to_string(dir.join(FILE)).map_err(|_| {
            CtlError::NotFound(format!(
                "no cluster found in {}; create one with 'brokerctl dev start'",
                dir.display()
            ))
        })?;
        let shape = serde_json::from_str(&text)
            .map_err(|error| CtlError::Data(format!("{}: {error}", dir.join(FILE).display())))?;
        Ok(Dev { dir, shape })
    }

    /// Opens the cluster in the directory, or creates one if the directory is empty or missing.
    fn begin(args: &StartArgs) -> Result<Dev, CtlError> {
        let dir = args.folder.dir()?;
        if dir.join(FILE).exists() {
            let dev = Dev::find(&args.folder)?;
            let Shape { nodes, port } = dev.shape;
            if args.nodes.is_some_and(|wanted| wanted != nodes)
                || args.port.is_some_and(|wanted| wanted != port)
            {
                return Err(CtlError::Refused(format!(
                    "the cluster in {} already has {} starting at port {port}; delete it with 'brokerctl dev purge', or use another --dir",
                    dir.display(),
                    count_text(nodes.into(), "node")
                )));
            }
            return Ok(dev);
        }
        let is_empty = fs::read_dir(&dir).map_or(true, |mut files| files.next().is_none());
        if !is_empty {
            return Err(CtlError::Usage(format!("directory {} is not empty", dir.display())));
        }
        fs::create_dir_all(&dir).map_err(failed(&dir))?;
        let shape = Shape { nodes: args.nodes.unwrap_or(1), port: args.port.unwrap_or(9092) };
        // The directory may be inside a Git repository.
        fs::write(dir.join(".gitignore"), "*\n").map_err(failed(&dir))?;
        let secret = dir.join("secret");
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&secret)
            .and_then(|mut file| {
                writeln!(file, "{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple())
            })
            .map_err(failed(&secret))?;
        fs::write(dir.join(FILE), serde_json::to_string(&shape).expect("two numbers"))
            .map_err(failed(&dir))?;
        Ok(Dev { dir, shape })
    }

    fn nodes(&self) -> impl Iterator<Item = u16> + use<> {
        1..=self.shape.nodes
    }

    fn home(&self, node: u16) -> PathBuf {
        self.dir.join(node.to_string())
    }

    fn port(&self, node: u16) -> u16 {
        self.shape.port + node - 1
    }

    /// Returns the node's pid if it is running. Checks the command line, because the pid may have been
    /// reused.
    fn pid(&self, node: u16) -> Option<u32> {
        let home = self.home(node);
        let pid: u32 = fs::read_to_string(home.join("pid")).ok()?.trim().parse().ok()?;
        let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let data = home.join("data");
        let words = command.split(|byte| *byte == 0);
        words.into_iter().any(|word| word == data.as_os_str().as_encoded_bytes()).then_some(pid)
    }

    fn start(&self, args: &StartArgs) -> Result<(), CtlError> {
        let program = program(args.broker.as_deref())?;
        let stopped: Vec<u16> = self.nodes().filter(|node| self.pid(*node).is_none()).collect();
        for node in &stopped {
            self.launch(*node, &program, args)?;
        }
        for node in stopped {
            let deadline = Instant::now() + PATIENCE;
            while !self.home(node).join("ready.json").exists() {
                if self.pid(node).is_none() || Instant::now() > deadline {
                    let log = fs::read_to_string(self.home(node).join("log")).unwrap_or_default();
                    let lines: Vec<&str> = log.lines().collect();
                    let last = lines[lines.len().saturating_sub(LAST_WORDS)..].join("\n");
                    return Err(CtlError::Data(format!(
                        "node {node} failed to start; its log ends with:\n{last}"
                    )));
                }
                sleep(LOOK);
            }
        }
        Ok(())
    }

    fn launch(&self, node: u16, program: &Path, args: &StartArgs) -> Result<(), CtlError> {
        let home = self.home(node);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&home).map_err(failed(&home))?;
        let _ = fs::remove_file(home.join("ready.json"));
        let log = File::options().create(true).append(true).open(home.join("log")).map_err(failed(&home))?;
        let port = self.port(node);
        let mut command = Command::new(program);
        command.arg("--node-id").arg(node.to_string());
        command.arg("--data-dir").arg(home.join("data")).arg("--ready-file").arg(home.join("ready.json"));
        command.arg("--memory").arg(&args.memory);
        for (flag, port) in [("--schema-registry", args.schema_registry), ("--http-proxy", args.http_proxy)] {
            command.args(port.filter(|_| node == 1).map(|port| format!("{flag}=127.0.0.1:{port}")));
        }
        command.arg("--listen").arg(format!("127.0.0.1:{port}"));
        command.arg("--admin").arg(format!("127.0.0.1:{}", port + ADMIN_PORTS));
        if self.shape.nodes > 1 {
            let voter = |node| format!("{node}@127.0.0.1:{}", self.port(node) + CLUSTER_PORTS);
            let voters: Vec<String> = self.nodes().map(voter).collect();
            // With two nodes, `min.insync.replicas` is 1, so that writes do not require both to be up.
            let replicas = self.shape.nodes.min(3);
            for setting in [
                format!("controller_quorum_voters={}", voters.join(",")),
                format!("cluster_secret_file={}", self.dir.join("secret").display()),
                format!("default_replication_factor={replicas}"),
                format!("offsets_topic_replication_factor={replicas}"),
                format!("min.insync.replicas={}", if replicas > 2 { 2 } else { 1 }),
            ] {
                command.arg("--set").arg(setting);
            }
        }
        let errors = log.try_clone().map_err(failed(&home))?;
        // A separate process group keeps Ctrl-C in this terminal from reaching the broker.
        let child = command.stdin(Stdio::null()).stdout(log).stderr(errors).process_group(0).spawn();
        let child = child.map_err(failed(program))?;
        fs::write(home.join("pid"), format!("{}\n", child.id())).map_err(failed(&home))
    }

    /// Stops the running nodes one at a time, so that each can transfer its leaderships. Returns the number
    /// stopped.
    fn stop(&self) -> Result<usize, CtlError> {
        let mut stopped = 0;
        for node in self.nodes() {
            let Some(pid) = self.pid(node) else { continue };
            // Use the shell builtin, because a `kill` executable may not be installed.
            let told = Command::new("sh").args(["-c", "kill \"$0\"", &pid.to_string()]).status();
            told.map_err(failed(Path::new("sh")))?;
            let deadline = Instant::now() + PATIENCE;
            while self.pid(node).is_some() {
                if Instant::now() > deadline {
                    return Err(CtlError::Refused(format!(
                        "timed out waiting for node {node} (pid {pid}) to stop"
                    )));
                }
                sleep(LOOK);
            }
            stopped += 1;
        }
        Ok(stopped)
    }

    fn show(&self, is_json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
        let mut rows = Vec::new();
        for node in self.nodes() {
            let (address, log) = (format!("127.0.0.1:{}", self.port(node)), self.home(node).join("log"));
            let pid = self.pid(node);
            if is_json {
                rows.push(json!({ "node": node, "pid": pid, "address": address, "log": log }));
                continue;
            }
            let text = match pid {
                Some(pid) => {
                    format!(
                        "node {node} is running (pid {pid}), listening on {address}, logging to {}",
                        log.display()
                    )
                }
                None => format!("node {node} is not running"),
            };
            writeln!(out, "{text}").map_err(CtlError::stdout)?;
        }
        match is_json {
            true => writeln!(out, "{}", serde_json::Value::from(rows)).map_err(CtlError::stdout),
            false => Ok(()),
        }
    }
}

fn program(named: Option<&Path>) -> Result<PathBuf, CtlError> {
    if let Some(named) = named {
        return std::path::absolute(named).map_err(failed(named));
    }
    let beside = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.join("broker")));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|folder| folder.join("broker"));
    beside.into_iter().chain(on_path).find(|program| program.is_file()).ok_or_else(|| {
        CtlError::NotFound(
            "cannot find the 'broker' executable next to brokerctl or on the PATH; specify it with --broker"
                .to_owned(),
        )
    })
}
