//! Which of Kafka's settings about controllers make a cluster here.
//!
//! Most files speak of one node that is its own controller: that is what a broker without any such setting is. The listeners for controllers are not opened then.
//! Of a real cluster, the controllers' listener is the internal one.

use super::{FromKafka, refused, unused};
use crate::settings::listeners::NamedAddresses;
use crate::sources::ConfigError;
use crate::sources::merged::Merged;
use crate::values::{HostPort, ProcessRoles, Value};
use crate::voters::QuorumVoters;

const ONLY_ONE: &str =
    "this node is the only controller; to let other nodes join, set cluster.secret.file on all of them";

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

    pub(super) fn settle_quorum(&mut self, merged: &mut Merged) -> Result<(), ConfigError> {
        let Merged { config, origins } = merged;
        let has_both_roles = config.process_roles.broker() && config.process_roles.controller();
        if let Some(given) = self.value("controller_quorum_voters").cloned() {
            let is_this_node =
                |voters: &QuorumVoters| matches!(voters.0.as_slice(), [voter] if voter.id == config.node_id);
            let is_alone = has_both_roles && is_this_node(&config.controller_quorum_voters);
            if is_alone && config.cluster_secret_file.is_none() {
                config.controller_quorum_voters = QuorumVoters::default();
                origins.remove("controller_quorum_voters");
                self.unused.push(unused(&given, ONLY_ONE));
            }
        }
        if config.voter_address().is_some()
            && config.cluster_listen.is_none()
            && let Some(address) = self.controller_address()
        {
            config.cluster_listen = Some(address);
            origins.insert("cluster_listen".into(), "Kafka's controller.listener.names".into());
        }
        if let Some(given) = self.value("controller_quorum_bootstrap_servers").cloned() {
            if !config.controller_quorum_voters.is_empty() {
                self.unused.push(unused(&given, "controller.quorum.voters takes precedence"));
            } else if has_both_roles && self.is_own_address(&given.value) {
                self.unused.push(unused(&given, ONLY_ONE));
            } else {
                return Err(refused(
                    &given,
                    "it refers to other controllers; list all of them in controller.quorum.voters (ID@HOST:PORT,…), and give all nodes the same \
                     cluster.secret.file",
                ));
            }
        }
        if has_both_roles && config.controller_quorum_voters.is_empty() {
            // In whatever order they were given.
            config.process_roles = ProcessRoles::default();
        }
        Ok(())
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
