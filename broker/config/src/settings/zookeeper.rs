//! The `zookeeper_*` settings: their types, and the settings of the znode tree derived from them.

use coord::config::ConfigType;
use coord::znode::ZnodeSettings;
use protocol::sasl::digest_md5;
use protocol::zookeeper::Word;

use crate::settings::Config;
use crate::settings::listeners::{Listener, SecurityProtocol, ZOOKEEPER_LISTENER};
use crate::values::{HostPort, Value, ValueError};

/// ZooKeeper's standard client port.
pub const DEFAULT_PORT: u16 = 2181;
/// By default, the tree may use the broker's memory divided by this.
const MEMORY_DIVISOR: u64 = 8;
/// While disk space is low, clients may write `low_space_bytes` divided by this, up to [`RESERVE_BYTES_MAX`].
const RESERVE_DIVISOR: u64 = 16;
const RESERVE_BYTES_MAX: u64 = 64 << 20;

/// The listen address for ZooKeeper clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ZookeeperListen {
    /// The default port on the host of `listen`, if the port is free and does not bypass authentication or
    /// ACLs.
    Auto,
    Off,
    /// This address, which must be available.
    At(HostPort),
    /// This address, unless it is in use.
    IfFree(HostPort),
}

/// The prefix of an optional address.
const IF_FREE: &str = "if-free ";

impl Value for ZookeeperListen {
    fn read(text: &str) -> Result<Self, ValueError> {
        match text.trim() {
            "" | "off" => Ok(ZookeeperListen::Off),
            "auto" => Ok(ZookeeperListen::Auto),
            text => match text.strip_prefix(IF_FREE) {
                Some(address) => HostPort::read(address).map(ZookeeperListen::IfFree),
                None => HostPort::read(text).map(ZookeeperListen::At),
            }
            .map_err(|allowed| ValueError(format!("auto, off, {IF_FREE}HOST:PORT, or {allowed}"))),
        }
    }

    fn to_toml(&self) -> String {
        format!("\"{}\"", self.to_text().unwrap_or_default())
    }

    fn to_text(&self) -> Option<String> {
        Some(match self {
            ZookeeperListen::Auto => "auto".to_owned(),
            ZookeeperListen::Off => "off".to_owned(),
            ZookeeperListen::At(address) => address.to_string(),
            ZookeeperListen::IfFree(address) => format!("{IF_FREE}{address}"),
        })
    }

    const KIND: ConfigType = ConfigType::String;
}

/// The enabled four-letter-word commands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FourLetterWords(pub Vec<Word>);

impl FourLetterWords {
    /// All commands except those whose responses can be large.
    pub fn defaults() -> Self {
        let is_large = |word: &Word| matches!(word, Word::Wchc | Word::Wchp | Word::Dump);
        FourLetterWords(Word::ALL.iter().copied().filter(|word| !is_large(word)).collect())
    }
}

impl Value for FourLetterWords {
    fn read(text: &str) -> Result<Self, ValueError> {
        if text.trim() == "*" {
            return Ok(FourLetterWords(Word::ALL.to_vec()));
        }
        let word = |text: &str| {
            let text = text.trim().to_ascii_lowercase();
            let known = Word::ALL.iter().copied().find(|word| word.text() == text);
            known.ok_or_else(|| {
                let all: Vec<&str> = Word::ALL.iter().map(|word| word.text()).collect();
                ValueError(format!("*, or a list of any of: {}", all.join(",")))
            })
        };
        text.split(',')
            .filter(|text| !text.trim().is_empty())
            .map(word)
            .collect::<Result<_, _>>()
            .map(FourLetterWords)
    }

    fn to_toml(&self) -> String {
        format!("\"{}\"", self.to_text().unwrap_or_default())
    }

    fn to_text(&self) -> Option<String> {
        Some(self.0.iter().map(|word| word.text()).collect::<Vec<_>>().join(","))
    }

    const KIND: ConfigType = ConfigType::List;
}

impl Config {
    /// The ZooKeeper port as a listener, if it is open.
    pub fn zookeeper_listener(&self) -> Option<Listener> {
        let (listen, _) = self.zookeeper_address()?;
        Some(Listener {
            name: ZOOKEEPER_LISTENER.to_owned(),
            protocol: self.zookeeper_security_protocol,
            listen,
            advertise: None,
        })
    }

    /// The SASL mechanisms of the ZooKeeper port. `self` must be the configuration of that listener.
    pub fn zookeeper_mechanisms(&self) -> Vec<&'static str> {
        let digest = (!self.sasl_jaas_config.0.is_empty()).then_some(digest_md5::NAME);
        digest.into_iter().chain(self.sasl_kerberos_keytab.as_ref().map(|_| kafka_kerberos::NAME)).collect()
    }

    /// The address of the ZooKeeper port, and whether binding it is required. `auto` opens the port only if
    /// the broker allows anonymous access or the port itself is secured, and never if the main listener has
    /// port 0.
    pub fn zookeeper_address(&self) -> Option<(HostPort, bool)> {
        match &self.zookeeper_listen {
            ZookeeperListen::Off => None,
            ZookeeperListen::At(address) => Some((address.clone(), true)),
            ZookeeperListen::IfFree(address) => Some((address.clone(), false)),
            ZookeeperListen::Auto => {
                let listeners = self.client_listeners().ok()?;
                let main = listeners.first()?;
                // A controller-only node's settings do not show whether the brokers require authentication.
                let is_open = self.allows_anonymous_access() && self.process_roles.broker()
                    || self.zookeeper_security_protocol != SecurityProtocol::Plaintext;
                let host = main.listen.host.clone();
                (is_open && main.listen.port != 0).then_some((HostPort { host, port: DEFAULT_PORT }, false))
            }
        }
    }
}

/// The settings that are cheap to compute. The tree itself needs [`tree_settings`].
pub fn znode_settings(config: &Config) -> ZnodeSettings {
    ZnodeSettings {
        tick_ms: i32::try_from(config.zookeeper_tick_ms).unwrap_or(i32::MAX),
        memory_bytes: config.zookeeper_memory.map_or(0, |size| usize::try_from(size.0).unwrap_or(usize::MAX)),
        super_digest: config.zookeeper_super_digest.as_ref().map(|digest| digest.reveal().to_owned()),
        enforces_quotas: config.zookeeper_enforce_quota,
        super_users: config.zookeeper_super_users.0.iter().map(ToString::to_string).collect(),
        kafka_chroot: config.zookeeper_kafka_chroot.clone(),
        exposes_kafka_metadata: config.zookeeper_kafka,
        ..ZnodeSettings::default()
    }
}

/// The complete settings of the tree on a broker with `memory_bytes` of memory.
pub fn tree_settings(config: &Config, memory_bytes: u64) -> ZnodeSettings {
    let settings = znode_settings(config);
    let share = usize::try_from(memory_bytes / MEMORY_DIVISOR).unwrap_or(usize::MAX);
    let memory_bytes = if config.zookeeper_memory.is_some() { settings.memory_bytes } else { share };
    let restricts_kafka_metadata = config.authorizer_config().is_some() || config.authenticates_clients();
    let reserve_bytes = (config.low_space_bytes.0 / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX) as usize;
    ZnodeSettings { memory_bytes, reserve_bytes, restricts_kafka_metadata, ..settings }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plaintext_port_is_opened_by_default_only_on_an_unsecured_broker() {
        let address = |settings: &[(&str, &str)]| {
            let settings: Vec<_> =
                settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let config = crate::load(None, std::iter::empty(), &settings).expect("accepted");
            config.zookeeper_address().map(|(address, is_required)| (address.to_string(), is_required))
        };
        assert_eq!(address(&[]), Some(("127.0.0.1:2181".to_owned(), false)));
        assert_eq!(address(&[("listen", "0.0.0.0:9093")]), Some(("0.0.0.0:2181".to_owned(), false)));
        assert_eq!(address(&[("listen", "127.0.0.1:0")]), None);
        assert_eq!(address(&[("zookeeper_listen", "")]), None);
        assert_eq!(address(&[("zookeeper_listen", "[::1]:9")]), Some(("[::1]:9".to_owned(), true)));
        assert_eq!(
            address(&[("authorizer_class_name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")]),
            None
        );
        let with_login = ("listeners", "PLAINTEXT://h:1,SASL_PLAINTEXT://h:2");
        assert_eq!(address(&[with_login, ("authorizer_class_name", "")]), None);
    }

    #[test]
    fn four_letter_words_are_parsed_ignoring_case_and_whitespace() {
        assert_eq!(FourLetterWords::read("*").unwrap().0.len(), Word::ALL.len());
        assert_eq!(FourLetterWords::read(" Ruok, stat,").unwrap().0, [Word::Ruok, Word::Stat]);
        assert!(FourLetterWords::read("kill").unwrap_err().to_string().contains("ruok"));
        let defaults = FourLetterWords::defaults();
        assert_eq!(FourLetterWords::read(&defaults.to_text().unwrap()), Ok(defaults));
    }
}
