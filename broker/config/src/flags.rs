//! The command line.

use std::path::PathBuf;

use clap::Parser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use protocol::redact;

/// A Kafka-compatible broker. By default, it listens on 127.0.0.1:9092 and stores its data in ./data.
///
/// Every setting can also be given in a TOML file (see --print-config) or an environment variable, such as
/// BROKER_NUM_PARTITIONS. Flags override variables, which override the file. Kafka's server.properties and
/// the KAFKA_* variables of its container images are also supported.
#[derive(Debug, Default, Parser)]
#[command(name = "broker", version, max_term_width = 110)]
pub struct Flags {
    /// Configuration file: TOML, or Kafka's server.properties
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// CPU cores to run on, with one shard per core [default: all available cores]
    #[arg(long, value_name = "0-7")]
    pub cores: Option<String>,
    /// Memory for caches and in-flight requests [default: half of the machine's memory or the cgroup limit]
    #[arg(long, value_name = "4G")]
    pub memory: Option<String>,
    /// Data directory [default: ./data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Address to listen on for Kafka clients; port 0 selects a free port. A configured listener keeps its
    /// security protocol [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Address advertised to clients [default: the --listen address]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Unique id of this node in the cluster [default: 1]
    #[arg(long, value_name = "N")]
    pub node_id: Option<String>,
    /// HTTP address for metrics, health checks and the console [default: 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    pub admin: Option<String>,

    /// Serve the schema registry [default address: 127.0.0.1:8081]
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "127.0.0.1:8081")]
    pub schema_registry: Option<String>,

    /// Produce and consume over HTTP [default address: 127.0.0.1:8082]
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "127.0.0.1:8082")]
    pub http_proxy: Option<String>,

    /// Run as a worker process of the schema registry
    #[arg(long, hide = true)]
    pub schema_worker: bool,
    /// Log level, optionally per module, such as info,broker::net=debug [default: info]
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
    /// Log format: text or json [default: text]
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,
    /// Write the listening addresses to this file, as JSON, once the broker is ready
    #[arg(long, value_name = "FILE")]
    pub ready_file: Option<String>,
    /// Set any other setting, such as --set num_partitions=3 (repeatable)
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = name_and_value)]
    pub set: Vec<(String, String)>,
    /// Validate the configuration and the files that it names, print the ports that it opens, and exit
    #[arg(long)]
    pub check: bool,
    /// Print the effective configuration as a commented TOML file, with the source of each value, and exit
    #[arg(long)]
    pub print_config: bool,
}

fn name_and_value(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .map(|(name, value)| (name.trim().to_owned(), value.to_owned()))
        .ok_or_else(|| "expected NAME=VALUE".into())
}

impl Flags {
    /// Parses the arguments of this process. On an error, prints it with secrets redacted and exits.
    pub fn from_args() -> Flags {
        Flags::try_parse().unwrap_or_else(|error| {
            let mut text = error.to_string();
            let quoted = match error.kind() {
                ErrorKind::UnknownArgument => ContextKind::InvalidArg,
                _ => ContextKind::InvalidValue,
            };
            if let Some(ContextValue::String(value)) = error.get(quoted) {
                text = text.replace(&format!("'{value}'"), &format!("'{}'", redact::unknown_name(value)));
            }
            let message = redact::usage_error(&text, &mut std::env::args_os()).unwrap_or(text);
            if !error.use_stderr() || message == error.to_string() {
                error.exit()
            }
            eprint!("{message}");
            std::process::exit(error.exit_code())
        })
    }

    /// The flags that were given, as settings and their values.
    pub fn overrides(&self) -> Vec<(String, String)> {
        let named = [
            ("cores", &self.cores),
            ("memory", &self.memory),
            ("data_dir", &self.data_dir),
            ("listen", &self.listen),
            ("advertise", &self.advertise),
            ("node_id", &self.node_id),
            ("admin", &self.admin),
            ("schema_registry_listen", &self.schema_registry),
            ("http_proxy_listen", &self.http_proxy),
            ("log_filter", &self.log),
            ("log_format", &self.log_format),
            ("ready_file", &self.ready_file),
        ];
        let named = named.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)));
        named.chain(self.set.iter().cloned()).collect()
    }
}
