//! Which of Kafka's settings about controllers make a cluster here.
//!
//! Most files speak of one node that is its own controller: that is what a broker without any such setting is. The listeners for controllers are not opened then.
//! Of a real cluster, the controllers' listener is the internal one.

use super::{FromKafka, unused};
use crate::identity;
use crate::settings::Config;
use crate::settings::listeners::{Listener, MAIN_LISTENER, NamedAddresses, SecurityProtocol, host_name};
use crate::settings::security::ClusterAuthentication;
use crate::sources::ConfigError;
use crate::sources::merged::Merged;
use crate::values::{HostPort, ProcessRoles, Value};
use crate::voters::QuorumVoters;

const ONLY_ONE: &str = "this node is the only controller; to let other nodes join, set cluster.secret.file on all of them, or cluster.authentication=none on this one";

/// Named addresses without those of some listeners.
pub(super) fn without(addresses: &str, listeners: &[String]) -> String {
    let is_other = |address: &&str| {
        let name = address.split("://").next().unwrap_or_default().trim();
        !listeners.iter().any(|listener| listener.eq_ignore_ascii_case(name))
    };
    addresses.split(',').filter(is_other).collect::<Vec<_>>().join(",")
}

impl FromKafka {
    /// The names of the listeners for controllers.
    pub(super) fn controller_listeners(&self) -> Vec<String> {
        let names = self.value("controller_listener_names").map_or("", |given| &given.value);
        names.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect()
    }

    fn addresses(&self, setting: &str) -> Vec<(String, HostPort)> {
        let read = self.value(setting).and_then(|given| NamedAddresses::read(&given.value).ok());
        read.unwrap_or_default().0
    }

    /// Where this node listens for controllers.
    fn controller_address(&self) -> Option<HostPort> {
        let names = self.controller_listeners();
        let is_one = |name: &str| names.iter().any(|known| known.eq_ignore_ascii_case(name));
        self.addresses("listeners").into_iter().find(|(name, _)| is_one(name)).map(|(_, address)| address)
    }

    /// Whether clients have a listener here: a node that is a controller only has none in Kafka.
    pub(super) fn is_for_controllers_only(&self) -> bool {
        let given = self.value("listeners");
        given.is_some_and(|given| without(&given.value, &self.controller_listeners()).is_empty())
    }

    /// The name of the listener that Kafka's brokers would use among themselves.
    pub(super) fn inter_broker_listener(&self) -> &str {
        let given = self.value("inter_broker_listener_name").or(self.value("security_inter_broker_protocol"));
        given.map_or(MAIN_LISTENER, |given| &given.value)
    }

    fn inter_broker(&self, config: &Config) -> Option<Listener> {
        let listeners = config.client_listeners().ok()?.into_iter();
        listeners.min_by_key(|listener| !listener.name.eq_ignore_ascii_case(self.inter_broker_listener()))
    }

    /// The host at which other brokers reach this one.
    pub(super) fn inter_broker_host(&self, config: &Config) -> String {
        let host =
            self.inter_broker(config).map(|listener| listener.advertise.unwrap_or(listener.listen).host);
        host.filter(|host| !matches!(host.as_str(), "0.0.0.0" | "::")).unwrap_or_else(host_name)
    }

    /// Whether the configuration itself says that controllers need no authentication, and secures nothing else.
    fn is_explicitly_open(&self, config: &Config) -> bool {
        let is_plaintext = |name: &str| {
            config.listener_security_protocol_map.of(&name.to_ascii_uppercase())
                == Some(SecurityProtocol::Plaintext)
        };
        let names = self.controller_listeners();
        !names.is_empty() && names.iter().all(|name| is_plaintext(name)) && !config.is_secured()
    }

    /// Whether a node that is the only controller opens its internal listener. A directory that was standalone stays so, unless it gets a secret.
    fn expects_other_nodes(&self, config: &Config) -> bool {
        let known =
            identity::read(&config.data_dir).ok().flatten().filter(|known| known.cluster_id.is_some());
        let was_standalone = known.is_some_and(|known| known.registration == 0);
        config.cluster_secret_file.is_some()
            || config.cluster_authentication == ClusterAuthentication::None
            || self.is_explicitly_open(config) && self.replication_evidence().is_some() && !was_standalone
    }

    pub(super) fn settle_quorum(&mut self, merged: &mut Merged) -> Result<(), ConfigError> {
        let has_both_roles = merged.config.process_roles.broker() && merged.config.process_roles.controller();
        let may_be_alone = has_both_roles && !self.expects_other_nodes(&merged.config);
        if let Some(given) = self.value("controller_quorum_bootstrap_servers").cloned() {
            if !merged.config.controller_quorum_voters.is_empty() {
                self.unused.push(unused(&given, "controller.quorum.voters takes precedence"));
            } else if may_be_alone && self.is_own_address(&given.value) {
                self.unused.push(unused(&given, ONLY_ONE));
            } else {
                merged.apply_default(&given.origin, &given.name, &given.value)?;
            }
        }
        let Merged { config, origins } = merged;
        if let Some(given) =
            self.value("controller_quorum_voters").or(self.value("initial_controllers")).cloned()
            && matches!(config.controller_quorum_voters.0.as_slice(), [voter] if voter.id == config.node_id)
            && may_be_alone
        {
            config.controller_quorum_voters = QuorumVoters::default();
            origins.remove("controller_quorum_voters");
            self.unused.push(unused(&given, ONLY_ONE));
        }
        if config.is_clustered() {
            return self.settle_internal_listener(merged);
        }
        if has_both_roles {
            // In whatever order they were given.
            config.process_roles = ProcessRoles::default();
        }
        Ok(())
    }

    fn settle_internal_listener(&self, merged: &mut Merged) -> Result<(), ConfigError> {
        const ORIGIN: &str = "Kafka's controller.listener.names";
        if merged.config.cluster_secret_file.is_none() && self.is_explicitly_open(&merged.config) {
            merged.apply_default(ORIGIN, "cluster_authentication", "none")?;
        }
        if !self.is_in_use || merged.config.cluster_listen.is_some() {
            return Ok(());
        }
        if merged.config.process_roles.controller() {
            return self
                .controller_address()
                .map_or(Ok(()), |address| merged.apply(ORIGIN, "cluster_listen", &address.to_string()));
        }
        // Kafka's brokers replicate through a client listener, so their configuration has no port to spare.
        let Some(listener) = self.inter_broker(&merged.config) else { return Ok(()) };
        let hosts = [
            ("cluster_listen", listener.listen.host),
            ("cluster_advertise", self.inter_broker_host(&merged.config)),
        ];
        hosts.into_iter().try_for_each(|(setting, host)| {
            merged.apply_default(
                "Kafka's inter-broker listener",
                setting,
                &HostPort { host, port: 0 }.to_string(),
            )
        })
    }

    /// Whether the address is that of this node's own listener for controllers.
    fn is_own_address(&self, text: &str) -> bool {
        let (Ok(address), Some(own)) = (HostPort::read(text), self.controller_address()) else {
            return false;
        };
        let hosts =
            ["listeners", "advertised_listeners"].into_iter().flat_map(|setting| self.addresses(setting));
        let this_machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let host = address.host.as_str();
        address.port == own.port
            && (["localhost", "127.0.0.1", "::1", this_machine.trim()].contains(&host)
                || hosts.into_iter().any(|(_, address)| address.host == host))
    }
}
