//! Everything that startup loads and validates before it binds a port or writes a file. `--check` runs the
//! same checks, and both report all problems together.

use std::fmt::Display;
use std::io::ErrorKind;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_config::sources::MergedConfig;
use broker_config::{Config, HostPort, Listener, ZOOKEEPER_LISTENER, identity};
use broker_engine::node::Error;
use broker_server::access::login;
use broker_server::net::per_ip::PerIpLimits;
use broker_server::security::jwks::JwksCache;
use broker_server::security::tls::{self, ListenerTls};
use broker_transport::cluster::{self, Secret};
use coord::config::TopicDefaults;
use coord::security::UserLine;
use storage::disk::check_writable;

use super::io_backend::IoPlan;
use super::pending_users;
use super::plan::ResourcePlan;

/// The result of the preflight checks: the plans, and the loaded files that the configuration refers to.
pub struct Preflight {
    pub(super) io: IoPlan,
    pub(super) plan: ResourcePlan,
    pub(super) bootstrap_users: Vec<UserLine>,
    pub(super) oauth_keys: Arc<JwksCache>,
    pub(super) bucket: Option<broker_bucket::ObjectBucket>,
    pub(super) admin_token: Option<Secret>,
    pub(super) delegation_token_key: Option<Secret>,
    pub(super) per_ip: Option<Arc<PerIpLimits>>,
    /// One entry for each of [`tls::all_listeners`].
    pub(super) listener_tls: Vec<Option<ListenerTls>>,
    /// Non-fatal problems of the configuration.
    pub warnings: Vec<String>,
}

/// Collects error messages, without duplicates.
#[derive(Default)]
pub struct Problems(Vec<String>);

impl Problems {
    /// Returns the value, or records the error and returns `None`.
    pub fn record<T>(&mut self, outcome: Result<T, impl Display>) -> Option<T> {
        let problem = outcome.as_ref().err().map(ToString::to_string);
        self.0.extend(problem.filter(|problem| !self.0.contains(problem)));
        outcome.ok()
    }

    fn into_error(self) -> Error {
        Error::Other(match &self.0[..] {
            [problem] => problem.clone(),
            all => format!("{} problems:\n- {}", all.len(), all.join("\n- ")),
        })
    }
}

impl Preflight {
    /// Runs the checks. Fails if any of them fails, or if `problems` is not empty.
    pub fn new(settings: &MergedConfig, mut problems: Problems) -> Result<Preflight, Error> {
        let config = &settings.config;
        let (listeners, mut warnings) = (tls::all_listeners(config), Vec::new());
        let (io, plan) = (problems.record(IoPlan::new(config)), problems.record(ResourcePlan::new(config)));
        problems.record(TopicDefaults::from_properties(&config.topic_defaults));
        problems.record(super::data_dirs::check(config));
        // An outdated layout is reported first, because its remedy loses less data.
        if problems.record(storage::data_dir::check(&config.data_dir)).is_some() {
            problems.record(super::sequence::check(&config.data_dir));
        }
        warnings.extend(cluster_id_warning(config));
        warnings.extend(super::unused_volumes::warnings(config));
        warnings.extend(loopback_warning(config));
        if let Some(file) = config.ready_file.as_ref().filter(|file| !file.starts_with(&config.data_dir)) {
            let directory = Path::new(".").join(file.parent().unwrap_or(file));
            problems.record(
                check_writable(&directory)
                    .map_err(|error| format!("cannot write the ready file {}: {error}", file.display())),
            );
        }
        let mut secret =
            |setting, file: &Option<PathBuf>| problems.record(Secret::read(setting, file.as_ref()?));
        let admin_token = secret("admin_token_file", &config.admin_token_file);
        let delegation_token_key =
            secret("delegation_token_secret_key_file", &config.delegation_token_secret_key_file);
        if config.is_clustered() {
            secret("cluster_secret_file", &config.cluster_secret_file);
        }
        let mut bootstrap_users = problems.record(login::load_bootstrap_users(config)).unwrap_or_default();
        let pending =
            config.pending_users_file.as_deref().and_then(|file| problems.record(pending_users::read(file)));
        pending_users::add_to(&mut bootstrap_users, pending.unwrap_or_default());
        problems.0.extend(port_conflicts(settings));
        let oauth_keys = Arc::new(problems.record(JwksCache::load(config)).unwrap_or_default());
        let per_ip = problems.record(PerIpLimits::new(config)).flatten().map(Arc::new);
        let bucket = config.remote_url.as_deref().and_then(|url| {
            let (endpoint, region) = (config.remote_endpoint.as_deref(), config.remote_region.as_deref());
            problems.record(broker_bucket::ObjectBucket::open(
                broker_bucket::Location { url, endpoint, region, credentials: &config.remote_credentials },
                config.restore_point_key_file.as_deref(),
            ))
        });
        let mut listener_tls = Vec::new();
        for listener in &listeners {
            // Ignore the error: an invalid listener setting has already been recorded.
            let listener_config = config.for_listener(&listener.name).ok();
            listener_tls.push(
                listener_config.as_ref().and_then(|_| problems.record(tls::load(config, listener))).flatten(),
            );
            warnings.extend(tls::exposed_key_warning(config, listener));
            let warning = listener_config.and_then(|listener_config| {
                problems.record(
                    check_sasl(&listener_config, listener)
                        .map_err(|error| format!("listener {}: {error}", listener.name)),
                )
            });
            warnings.extend(warning.flatten());
        }
        warnings.dedup();
        problems.record(config.http_listener());
        match (io, plan) {
            (Some(io), Some(plan)) if problems.0.is_empty() => Ok(Preflight {
                io,
                plan,
                bootstrap_users,
                oauth_keys,
                bucket,
                admin_token,
                delegation_token_key,
                per_ip,
                listener_tls,
                warnings,
            }),
            _ => Err(problems.into_error()),
        }
    }

    /// For `--check`: also checks the listen addresses, the stored node id and the extra data directories.
    /// Does not detect a port in use or a locked directory. Returns the warnings.
    pub fn check(settings: &MergedConfig, mut problems: Problems) -> Result<Vec<String>, Error> {
        let config = &settings.config;
        for (_, address) in required_ports(settings) {
            problems.record(check_address(&address));
        }
        problems.record(check_address(&config.admin));
        let node_identity = identity::read(&config.data_dir).ok().flatten();
        if let Some(node_identity) =
            node_identity.as_ref().filter(|node_identity| node_identity.node_id != config.node_id)
        {
            let (path, stored, configured) =
                (config.data_dir.display(), node_identity.node_id, config.node_id);
            problems.0.push(format!(
                "the data directory {path} belongs to node {stored}, but node_id is {configured}"
            ));
        }
        problems.record(config.extra_data_dirs.0.iter().try_for_each(|path| super::sequence::check(path)));
        // A node that has started before runs with a failed directory offline, so this is fatal only for a
        // new node.
        let mut offline: Vec<_> = config
            .extra_data_dirs
            .0
            .iter()
            .filter_map(|path| Some(storage::data_dir::check(path).err()?.to_string()))
            .collect();
        if node_identity.is_none() {
            problems.0.append(&mut offline);
        }
        let Preflight { io, warnings, .. } = Preflight::new(settings, problems)?;
        let fallback =
            io.fallback_reasons.iter().map(|reason| format!("the broker will use epoll: {reason}"));
        Ok(warnings.into_iter().chain(offline).chain(fallback).collect())
    }
}

/// Warns if a broker in a cluster of several hosts accepts clients only from its own.
fn loopback_warning(config: &Config) -> Option<String> {
    let voters = config.controller_quorum_voters.0.iter().map(|voter| &voter.address);
    let mut nodes = voters.chain(&config.controller_quorum_bootstrap_servers.0);
    let remote = nodes.find(|address| !address.is_loopback() && Some(*address) != config.voter_address())?;
    let listeners = config.client_listeners().ok().filter(|_| config.process_roles.broker())?;
    let is_local = |listener: &Listener| {
        listener.listen.is_loopback() && listener.advertise.as_ref().is_none_or(HostPort::is_loopback)
    };
    listeners.iter().all(is_local).then(|| {
        format!(
            "this broker accepts clients only on loopback, but its cluster includes {remote}; set listen to an address that clients on other hosts can reach"
        )
    })
}

/// The names and addresses of the ports that the broker must bind in order to start.
fn required_ports(settings: &MergedConfig) -> Vec<(String, HostPort)> {
    let config = &settings.config;
    let listeners = config.client_listeners().unwrap_or_default().into_iter();
    let others = [
        ("the internal listener", cluster::listen_address(config).cloned()),
        (
            "zookeeper_listen",
            config.zookeeper_address().and_then(|(address, is_required)| is_required.then_some(address)),
        ),
        ("schema_registry_listen", config.schema_registry_listen.clone()),
        ("http_proxy_listen", config.http_proxy_listen.clone()),
        // Unless `admin` is set explicitly, the next free port is chosen if the default one is in use.
        ("admin", settings.is_explicit("admin").then(|| config.admin.clone())),
    ];
    let others = others.into_iter().filter_map(|(name, address)| Some((name.to_owned(), address?)));
    listeners.map(|listener| (format!("listener {}", listener.name), listener.listen)).chain(others).collect()
}

fn check_address(address: &HostPort) -> Result<(), String> {
    match address.local_ip() {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Err(format!(
            "cannot listen on {address}: this machine does not have the address; use one of its own, or 0.0.0.0"
        )),
        Err(error) => Err(format!("cannot listen on {address}: {error}")),
    }
}

fn port_conflicts(settings: &MergedConfig) -> Vec<String> {
    let ip = |address: &HostPort| Some((address.host.as_str(), 0).to_socket_addrs().ok()?.next()?.ip());
    let overlap = |first: &HostPort, second: &HostPort| {
        ip(first).zip(ip(second)).is_some_and(|(first, second)| {
            first == second
                || first.is_ipv4() == second.is_ipv4() && (first.is_unspecified() || second.is_unspecified())
        })
    };
    let ports = required_ports(settings);
    // The configuration's own check reports client listeners with equal addresses.
    let client_listener_count = settings.config.client_listeners().map_or(0, |listeners| listeners.len());
    let mut conflicts = Vec::new();
    for (index, (name, address)) in ports.iter().enumerate().filter(|(_, (_, address))| address.port != 0) {
        for (other_name, other) in
            ports[..index].iter().filter(|(_, other)| index >= client_listener_count || other != address)
        {
            if other.port == address.port && overlap(other, address) {
                conflicts.push(format!(
                    "{other_name} ({other}) and {name} ({address}) use the same port; change one of them"
                ));
            }
        }
    }
    conflicts
}

/// Validates a listener's SASL settings, and may return a warning.
fn check_sasl(listener_config: &Config, listener: &Listener) -> Result<Option<String>, String> {
    let is_zookeeper = listener.name == ZOOKEEPER_LISTENER;
    let mechanisms = match (is_zookeeper, listener.protocol.has_sasl()) {
        (true, _) => listener_config.zookeeper_mechanisms(),
        (false, true) => listener_config.offered_mechanisms(listener.protocol),
        (false, false) => return Ok(None),
    };
    if is_zookeeper && listener.protocol.has_sasl() && mechanisms.is_empty() {
        return Err(
            "SASL requires listener.name.zookeeper.sasl.jaas.config or sasl.kerberos.keytab".to_owned()
        );
    }
    listener_config
        .kerberos_service()
        .filter(|_| mechanisms.contains(&"GSSAPI"))
        .map_or(Ok(()), |service| service.check())
        .map_err(|error| error.to_string())?;
    let uses_stored_users = |name: &&str| {
        name.starts_with("SCRAM-") || *name == "PLAIN" && listener_config.sasl_jaas_config.0.is_empty()
    };
    let has_no_users = listener_config.bootstrap_users_file.is_none()
        && listener_config.pending_users_file.is_none()
        && listener_config.bootstrap_users.0.is_empty()
        && matches!(identity::read(&listener_config.data_dir), Ok(None));
    Ok((has_no_users && !mechanisms.is_empty() && mechanisms.iter().all(uses_stored_users)).then(|| {
        format!(
            "listener {}: a new cluster has no users to authenticate; set bootstrap.users.file (see `brokerctl user hash`), or KAFKA_CLIENT_USERS and \
             KAFKA_CLIENT_PASSWORDS",
            listener.name
        )
    }))
}

/// Returns a warning if the configured cluster id differs from the stored one. Kafka fails to start in this
/// case, but earlier releases of this broker ignored the setting, so their directories have other ids.
fn cluster_id_warning(config: &Config) -> Option<String> {
    let (configured, stored) =
        (config.cluster_id.as_ref()?.uuid, identity::read(&config.data_dir).ok()??.cluster_uuid()?);
    (configured != stored).then(|| {
        let [configured, stored] = [configured, stored].map(protocol::uuid_text);
        format!(
            "the cluster id {configured} is ignored, because the data directory belongs to cluster {stored}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_listeners_cannot_share_a_port_of_one_address() {
        for (listeners, setting, value, conflicts) in [
            ("PLAINTEXT://:9193", "controller_quorum_voters", "1@127.0.0.1:9193", 1),
            ("PLAINTEXT://127.0.0.2:9193", "controller_quorum_voters", "1@127.0.0.1:9193", 0),
            ("PLAINTEXT://:9193,SSL://127.0.0.1:9193", "admin", "127.0.0.1:0", 1),
            ("PLAINTEXT://:9193", "admin", "127.0.0.1:9193", 1),
            ("PLAINTEXT://:9644", "admin", "127.0.0.1:9644", 1),
            ("PLAINTEXT://:2181", "zookeeper_listen", "127.0.0.1:2181", 1),
            ("PLAINTEXT://:2181,SSL://:9644", "zookeeper_listen", "auto", 0),
        ] {
            let settings = [("listeners", listeners), ("cluster_secret_file", "secret"), (setting, value)];
            let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let merged = broker_config::read(None, std::iter::empty(), &settings).unwrap().merged;
            assert_eq!(port_conflicts(&merged).len(), conflicts, "{listeners} {value}");
        }
    }
}
