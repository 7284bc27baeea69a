//! Connection settings of the source and target clusters.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use client_security::{Settings, parse_bootstrap};

use crate::client::{Client, Connector};
use crate::ctl::{CtlError, GlobalArgs};

/// Options that identify the source and target clusters.
#[derive(Debug, Clone, Args)]
pub(crate) struct EndpointArgs {
    /// Source cluster: comma-separated host:port pairs, or a client.properties file with bootstrap.servers
    #[arg(long, global = true, value_name = "BROKERS|FILE", help_heading = "Clusters")]
    from: Option<String>,
    /// client.properties file for the source cluster, if --from lists brokers
    #[arg(long, global = true, value_name = "FILE", help_heading = "Clusters")]
    from_config: Option<PathBuf>,
    /// Target cluster, in the same format [default: from --bootstrap, --command-config or --profile]
    #[arg(long, global = true, value_name = "BROKERS|FILE", help_heading = "Clusters")]
    to: Option<String>,
    /// client.properties file for the target cluster, if --to lists brokers
    #[arg(long, global = true, value_name = "FILE", help_heading = "Clusters")]
    to_config: Option<PathBuf>,
}

/// The connection settings of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterEndpoint {
    bootstrap: Vec<String>,
    connector: Connector,
    timeout: Duration,
}

impl ClusterEndpoint {
    /// Creates a client with its own connections.
    pub(crate) fn client(&self) -> Client {
        Client::new(self.bootstrap.clone(), self.timeout).with_connector(self.connector.clone())
    }

    /// The comma-separated bootstrap servers.
    pub(crate) fn address(&self) -> String {
        self.bootstrap.join(",")
    }

    fn from_args(
        brokers: Option<&str>,
        config: Option<&Path>,
        timeout: Duration,
    ) -> Result<Option<ClusterEndpoint>, CtlError> {
        let (brokers, config) = match brokers {
            // An argument that names an existing file is a properties file, not an address.
            Some(file) if Path::new(file).is_file() => (None, Some(Path::new(file))),
            brokers => (brokers, config),
        };
        if brokers.is_none() && config.is_none() {
            return Ok(None);
        }
        let settings = config.map(Settings::read).transpose()?.unwrap_or_default();
        let servers = brokers.or(settings.bootstrap.as_deref()).unwrap_or_default();
        let addresses = servers.split(',').filter(|address| !address.trim().is_empty());
        let bootstrap = addresses.map(parse_bootstrap).collect::<Result<Vec<String>, _>>();
        let bootstrap = bootstrap.map_err(|error| CtlError::Usage(error.to_string()))?;
        if bootstrap.is_empty() {
            let missing = "no bootstrap servers: set bootstrap.servers in the properties file, or list brokers in --from or --to";
            return Err(CtlError::Usage(missing.to_owned()));
        }
        Ok(Some(ClusterEndpoint { bootstrap, connector: Connector::new(settings.security)?, timeout }))
    }
}

impl EndpointArgs {
    /// Returns the source and target endpoints.
    pub(crate) fn resolve(
        &self,
        global: &GlobalArgs,
    ) -> Result<(ClusterEndpoint, ClusterEndpoint), CtlError> {
        let timeout = Duration::from_secs(global.timeout);
        let source = ClusterEndpoint::from_args(self.from.as_deref(), self.from_config.as_deref(), timeout)?;
        let source = source
            .ok_or_else(|| CtlError::Usage("--from is required: specify the source cluster".to_owned()))?;
        let target = match ClusterEndpoint::from_args(self.to.as_deref(), self.to_config.as_deref(), timeout)?
        {
            Some(target) => target,
            None => {
                let cluster = global.connect.cluster()?;
                ClusterEndpoint { bootstrap: cluster.bootstrap, connector: cluster.connector, timeout }
            }
        };
        Ok((source, target))
    }
}
