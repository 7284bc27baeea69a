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
use super::{CtlError, GlobalArgs, prompt};

const SPEC_FILE: &str = "dev.json";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a node to start or stop.
const NODE_TIMEOUT: Duration = Duration::from_secs(60);
/// The offset of a node's inter-node port from its client port.
const CLUSTER_PORT_OFFSET: u16 = 10_000;
/// The offset of a node's admin port from its client port. The default of 9092 yields 9644.
const ADMIN_PORT_OFFSET: u16 = 552;
/// The number of log lines shown when a node fails to start.
const LOG_TAIL_LINES: usize = 5;

#[derive(Debug, Subcommand)]
pub(crate) enum DevCommand {
    /// Start all stopped nodes and wait until they are ready
    Start(StartArgs),
    /// Stop all nodes gracefully and keep their data
    Stop(DirArgs),
    /// Show which nodes are running
    Status(DirArgs),
    /// Stop all nodes and delete their data
    Purge {
        #[command(flatten)]
        folder: DirArgs,
        /// Skip the confirmation prompt (shown only on a terminal)
        #[arg(long, short)]
        yes: bool,
    },
}

/// The location of the cluster's directory.
#[derive(Debug, Args)]
pub(crate) struct DirArgs {
    /// Directory for the cluster's data and logs [default: ~/.local/share/brokerctl/dev]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// Options of `dev start`.
#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    #[command(flatten)]
    folder: DirArgs,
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
struct ClusterSpec {
    nodes: u16,
    port: u16,
}

struct DevCluster {
    dir: PathBuf,
    spec: ClusterSpec,
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> CtlError + '_ {
    move |source| CtlError::Io { context: path.display().to_string(), source }
}

pub(crate) fn run(
    command: &DevCommand,
    global: &GlobalArgs,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    match command {
        DevCommand::Start(args) => {
            let dev = DevCluster::open_or_create(args)?;
            dev.start(args)?;
            dev.show(global.json, out)
        }
        DevCommand::Status(dir_args) => DevCluster::open(dir_args)?.show(global.json, out),
        DevCommand::Stop(dir_args) => {
            let dev = DevCluster::open(dir_args)?;
            let stopped = dev.stop()?;
            write_result(
                global.json,
                out,
                json!({ "stopped": stopped }),
                &format!("stopped {}", count_text(stopped, "node")),
            )
        }
        DevCommand::Purge { folder, yes } => {
            let dev = DevCluster::open(folder)?;
            let dir = dev.dir.display().to_string();
            if global.is_interactive
                && !yes
                && !prompt::confirm(input, &format!("Delete all data in {dir}?"))?
            {
                return Err(CtlError::Rejected("canceled; nothing was deleted".to_owned()));
            }
            dev.stop()?;
            fs::remove_dir_all(&dev.dir).map_err(io_error(&dev.dir))?;
            write_result(global.json, out, json!({ "deleted": dir }), &format!("deleted {dir}"))
        }
    }
}

fn write_result(
    is_json: bool,
    out: &mut dyn Write,
    value: serde_json::Value,
    text: &str,
) -> Result<(), CtlError> {
    let line = if is_json { value.to_string() } else { text.to_owned() };
    writeln!(out, "{line}").map_err(CtlError::stdout)
}

impl DirArgs {
    fn dir(&self) -> Result<PathBuf, CtlError> {
        let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/share"));
        let data = || std::env::var_os("XDG_DATA_HOME").map(PathBuf::from).or_else(home);
        let dir = self.dir.clone().or_else(|| Some(data()?.join("brokerctl/dev")));
        let dir =
            dir.ok_or_else(|| CtlError::Usage("cannot determine the home directory; use --dir".to_owned()))?;
        // The nodes may have a different working directory.
        std::path::absolute(&dir).map_err(io_error(&dir))
    }
}

impl DevCluster {
    fn open(args: &DirArgs) -> Result<DevCluster, CtlError> {
        let dir = args.dir()?;
        let text = fs::read_to_string(dir.join(SPEC_FILE)).map_err(|_| {
            CtlError::NotFound(format!(
                "no cluster found in {}; create one with 'brokerctl dev start'",
                dir.display()
            ))
        })?;
        let spec = serde_json::from_str(&text)
            .map_err(|error| CtlError::Data(format!("{}: {error}", dir.join(SPEC_FILE).display())))?;
        Ok(DevCluster { dir, spec })
    }

    /// Opens the cluster in the directory, or creates one if the directory is empty or missing.
    fn open_or_create(args: &StartArgs) -> Result<DevCluster, CtlError> {
        let dir = args.folder.dir()?;
        if dir.join(SPEC_FILE).exists() {
            let dev = DevCluster::open(&args.folder)?;
            let ClusterSpec { nodes, port } = dev.spec;
            if args.nodes.is_some_and(|requested| requested != nodes)
                || args.port.is_some_and(|requested| requested != port)
            {
                return Err(CtlError::Rejected(format!(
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
        fs::create_dir_all(&dir).map_err(io_error(&dir))?;
        let spec = ClusterSpec { nodes: args.nodes.unwrap_or(1), port: args.port.unwrap_or(9092) };
        // The directory may be inside a Git repository.
        fs::write(dir.join(".gitignore"), "*\n").map_err(io_error(&dir))?;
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
            .map_err(io_error(&secret))?;
        fs::write(dir.join(SPEC_FILE), serde_json::to_string(&spec).expect("two numbers"))
            .map_err(io_error(&dir))?;
        Ok(DevCluster { dir, spec })
    }

    fn nodes(&self) -> impl Iterator<Item = u16> + use<> {
        1..=self.spec.nodes
    }

    fn node_dir(&self, node: u16) -> PathBuf {
        self.dir.join(node.to_string())
    }

    fn port(&self, node: u16) -> u16 {
        self.spec.port + node - 1
    }

    /// Returns the node's pid if it is running. Checks the command line, because the pid may have been
    /// reused.
    fn pid(&self, node: u16) -> Option<u32> {
        let node_dir = self.node_dir(node);
        let pid: u32 = fs::read_to_string(node_dir.join("pid")).ok()?.trim().parse().ok()?;
        let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let data = node_dir.join("data");
        let words = command.split(|byte| *byte == 0);
        words.into_iter().any(|word| word == data.as_os_str().as_encoded_bytes()).then_some(pid)
    }

    fn start(&self, args: &StartArgs) -> Result<(), CtlError> {
        let program = find_broker_executable(args.broker.as_deref())?;
        let stopped: Vec<u16> = self.nodes().filter(|node| self.pid(*node).is_none()).collect();
        for node in &stopped {
            self.launch(*node, &program, args)?;
        }
        for node in stopped {
            let deadline = Instant::now() + NODE_TIMEOUT;
            while !self.node_dir(node).join("ready.json").exists() {
                if self.pid(node).is_none() || Instant::now() > deadline {
                    let log = fs::read_to_string(self.node_dir(node).join("log")).unwrap_or_default();
                    let lines: Vec<&str> = log.lines().collect();
                    let last = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
                    return Err(CtlError::Data(format!(
                        "node {node} failed to start; its log ends with:\n{last}"
                    )));
                }
                sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    fn launch(&self, node: u16, program: &Path, args: &StartArgs) -> Result<(), CtlError> {
        let node_dir = self.node_dir(node);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&node_dir).map_err(io_error(&node_dir))?;
        let _ = fs::remove_file(node_dir.join("ready.json"));
        let log = File::options()
            .create(true)
            .append(true)
            .open(node_dir.join("log"))
            .map_err(io_error(&node_dir))?;
        let port = self.port(node);
        let mut command = Command::new(program);
        command.arg("--node-id").arg(node.to_string());
        command
            .arg("--data-dir")
            .arg(node_dir.join("data"))
            .arg("--ready-file")
            .arg(node_dir.join("ready.json"));
        command.arg("--memory").arg(&args.memory);
        for (flag, port) in [("--schema-registry", args.schema_registry), ("--http-proxy", args.http_proxy)] {
            command.args(port.filter(|_| node == 1).map(|port| format!("{flag}=127.0.0.1:{port}")));
        }
        command.arg("--listen").arg(format!("127.0.0.1:{port}"));
        command.arg("--admin").arg(format!("127.0.0.1:{}", port + ADMIN_PORT_OFFSET));
        if self.spec.nodes > 1 {
            let voter = |node| format!("{node}@127.0.0.1:{}", self.port(node) + CLUSTER_PORT_OFFSET);
            let voters: Vec<String> = self.nodes().map(voter).collect();
            // With two nodes, `min.insync.replicas` is 1, so that writes do not require both to be up.
            let replicas = self.spec.nodes.min(3);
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
        let errors = log.try_clone().map_err(io_error(&node_dir))?;
        // A separate process group keeps Ctrl-C in this terminal from reaching the broker.
        let child = command.stdin(Stdio::null()).stdout(log).stderr(errors).process_group(0).spawn();
        let child = child.map_err(io_error(program))?;
        fs::write(node_dir.join("pid"), format!("{}\n", child.id())).map_err(io_error(&node_dir))
    }

    /// Stops the running nodes one at a time, so that each can transfer its leaderships. Returns the number
    /// stopped.
    fn stop(&self) -> Result<usize, CtlError> {
        let mut stopped = 0;
        for node in self.nodes() {
            let Some(pid) = self.pid(node) else { continue };
            // Use the shell builtin, because a `kill` executable may not be installed.
            let status = Command::new("sh").args(["-c", "kill \"$0\"", &pid.to_string()]).status();
            status.map_err(io_error(Path::new("sh")))?;
            let deadline = Instant::now() + NODE_TIMEOUT;
            while self.pid(node).is_some() {
                if Instant::now() > deadline {
                    return Err(CtlError::Rejected(format!(
                        "timed out waiting for node {node} (pid {pid}) to stop"
                    )));
                }
                sleep(POLL_INTERVAL);
            }
            stopped += 1;
        }
        Ok(stopped)
    }

    fn show(&self, is_json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
        let mut rows = Vec::new();
        for node in self.nodes() {
            let (address, log) = (format!("127.0.0.1:{}", self.port(node)), self.node_dir(node).join("log"));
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

fn find_broker_executable(explicit: Option<&Path>) -> Result<PathBuf, CtlError> {
    if let Some(explicit) = explicit {
        return std::path::absolute(explicit).map_err(io_error(explicit));
    }
    let sibling = std::env::current_exe().ok().and_then(|exe| Some(exe.parent()?.join("broker")));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|dir| dir.join("broker"));
    sibling.into_iter().chain(on_path).find(|program| program.is_file()).ok_or_else(|| {
        CtlError::NotFound(
            "cannot find the 'broker' executable next to brokerctl or on the PATH; specify it with --broker"
                .to_owned(),
        )
    })
}
