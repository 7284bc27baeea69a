//! The types of settings, with their syntax in files, variables and flags.

use std::fmt;
use std::net::SocketAddr;
use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;

use coord::config::ConfigType;

/// The error for an invalid setting value. Its message describes the allowed values, and is worded to follow
/// "expected". It omits the invalid value, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(pub(crate) String);

impl From<&str> for ValueError {
    fn from(allowed: &str) -> Self {
        ValueError(allowed.to_owned())
    }
}

/// The type of a setting, which is parsed from text and formatted as TOML.
pub trait Value: Sized {
    /// Parses a value. The error describes the allowed values.
    fn read(text: &str) -> Result<Self, ValueError>;
    fn to_toml(&self) -> String;
    /// Formats the value for DescribeConfigs; `None` if it is unset.
    fn to_text(&self) -> Option<String>;
    /// The type that DescribeConfigs reports.
    const KIND: ConfigType;
}

macro_rules! integer_value {
    ($($integer:ty: $kind:ident),*) => {$(
        impl Value for $integer {
            fn read(text: &str) -> Result<Self, ValueError> {
                text.trim().replace('_', "").parse().map_err(|_| {
                    ValueError(format!("an integer from {} to {}", <$integer>::MIN, <$integer>::MAX))
                })
            }
            fn to_toml(&self) -> String {
                self.to_string()
            }
            fn to_text(&self) -> Option<String> {
                Some(self.to_string())
            }
            const KIND: ConfigType = ConfigType::$kind;
        }
    )*};
}
integer_value!(i16: Short, i32: Int, i64: Long, u32: Int, u64: Long, usize: Long);

impl Value for f64 {
    fn read(text: &str) -> Result<Self, ValueError> {
        let number = text.trim().replace('_', "").parse().ok();
        number.filter(|number: &f64| number.is_finite()).ok_or_else(|| "a number".into())
    }
    fn to_toml(&self) -> String {
        format!("{self:?}")
    }
    fn to_text(&self) -> Option<String> {
        // Approximates Java's format, in which Kafka reports its defaults: `1.0E8` is written as `1E8`.
        Some(if self.abs() >= 1e7 { format!("{self:E}") } else { format!("{self:?}") })
    }
    const KIND: ConfigType = ConfigType::Double;
}

impl Value for bool {
    fn read(text: &str) -> Result<Self, ValueError> {
        match text.trim().to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err("true or false".into()),
        }
    }
    fn to_toml(&self) -> String {
        self.to_string()
    }
    fn to_text(&self) -> Option<String> {
        Some(self.to_string())
    }
    const KIND: ConfigType = ConfigType::Boolean;
}

impl Value for String {
    fn read(text: &str) -> Result<Self, ValueError> {
        Ok(text.to_owned())
    }
    fn to_toml(&self) -> String {
        quoted(self)
    }
    fn to_text(&self) -> Option<String> {
        Some(self.clone())
    }
    const KIND: ConfigType = ConfigType::String;
}

impl Value for PathBuf {
    fn read(text: &str) -> Result<Self, ValueError> {
        if text.is_empty() { Err("a path".into()) } else { Ok(PathBuf::from(text)) }
    }
    fn to_toml(&self) -> String {
        quoted(&self.display().to_string())
    }
    fn to_text(&self) -> Option<String> {
        Some(self.display().to_string())
    }
    const KIND: ConfigType = ConfigType::String;
}

/// A cluster id with its original text. Many ids in use have stray bits in the last character, which Kafka
/// preserves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterId {
    /// The value that nodes store and compare.
    pub uuid: uuid::Uuid,
    /// The text reported to clients.
    pub text: String,
}

impl Value for ClusterId {
    fn read(text: &str) -> Result<Self, ValueError> {
        let id = protocol::parse_uuid_text(text.trim().trim_end_matches('=')).filter(|id| !id.is_nil());
        id.map(|uuid| ClusterId { uuid, text: text.trim().to_owned() })
            .ok_or_else(|| "22 characters of URL-safe base64, such as 5L6g3nShT-eMCtK--X86sw".into())
    }
    fn to_toml(&self) -> String {
        self.to_text().to_toml()
    }
    fn to_text(&self) -> Option<String> {
        Some(self.text.clone())
    }
    const KIND: ConfigType = ConfigType::String;
}

/// A list of paths, which may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Paths(pub Vec<PathBuf>);

impl Value for Paths {
    fn read(text: &str) -> Result<Self, ValueError> {
        Ok(Paths(list_items(text).map(PathBuf::from).collect()))
    }
    fn to_toml(&self) -> String {
        quoted(&self.to_text().unwrap_or_default())
    }
    fn to_text(&self) -> Option<String> {
        Some(self.0.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(","))
    }
    const KIND: ConfigType = ConfigType::List;
}

/// Splits a comma-separated list, or the text of a TOML array.
pub(crate) fn list_items(text: &str) -> impl Iterator<Item = &str> {
    let text = text.trim().trim_start_matches('[').trim_end_matches(']');
    text.split(',').map(|item| item.trim().trim_matches(['"', '\''])).filter(|item| !item.is_empty())
}

/// An optional value is written as an empty string when it is absent.
impl<T: Value> Value for Option<T> {
    fn read(text: &str) -> Result<Self, ValueError> {
        if text.is_empty() { Ok(None) } else { T::read(text).map(Some) }
    }
    fn to_toml(&self) -> String {
        self.as_ref().map_or_else(|| "\"\"".into(), Value::to_toml)
    }
    fn to_text(&self) -> Option<String> {
        self.as_ref().and_then(Value::to_text)
    }
    const KIND: ConfigType = T::KIND;
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// An address to listen on or to advertise: `host:port`, `[ipv6]:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// A name or an address, without brackets.
    pub host: String,
    /// 0 lets the kernel choose when listening.
    pub port: u16,
}

impl HostPort {
    /// Whether the host stands for all interfaces.
    pub fn is_wildcard(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    /// Whether the host is `localhost` or a loopback address. No name is resolved.
    pub fn is_loopback(&self) -> bool {
        coord::metadata::advertised::is_loopback(&self.host)
    }

    /// The IP address that a listener on this host would get.
    ///
    /// # Errors
    /// The name does not resolve, or this machine does not have the address.
    pub fn local_ip(&self) -> std::io::Result<IpAddr> {
        // Binding an ephemeral port checks that the address is local.
        Ok(UdpSocket::bind((self.host.as_str(), 0))?.local_addr()?.ip())
    }
}

impl Value for HostPort {
    fn read(text: &str) -> Result<Self, ValueError> {
        const ALLOWED: &str = "HOST:PORT, such as 127.0.0.1:9092, [::1]:9092 or broker-1.example.com:9092";
        let (host, port) = text.trim().rsplit_once(':').ok_or(ALLOWED)?;
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if host.is_empty() || (bare.is_none() && host.contains([':', '[', ']', '/', ' '])) {
            return Err(ALLOWED.into());
        }
        let port = port.parse().map_err(|_| ALLOWED)?;
        Ok(HostPort { host: bare.unwrap_or(host).to_owned(), port })
    }
    fn to_toml(&self) -> String {
        quoted(&self.to_string())
    }
    fn to_text(&self) -> Option<String> {
        Some(self.to_string())
    }
    const KIND: ConfigType = ConfigType::String;
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A number of bytes, written as `512M`, `4G`, `65536`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

const UNITS: [(&str, u64); 4] = [("T", 1 << 40), ("G", 1 << 30), ("M", 1 << 20), ("K", 1 << 10)];

impl Value for ByteSize {
    fn read(text: &str) -> Result<Self, ValueError> {
        let text = text.trim().to_ascii_uppercase();
        let text = text.strip_suffix("IB").or_else(|| text.strip_suffix('B')).unwrap_or(&text);
        let (digits, unit) = UNITS
            .iter()
            .find_map(|(suffix, unit)| text.strip_suffix(suffix).map(|digits| (digits, *unit)))
            .unwrap_or((text, 1));
        digits
            .trim()
            .replace('_', "")
            .parse::<u64>()
            .ok()
            .and_then(|count| count.checked_mul(unit))
            .map(ByteSize)
            .ok_or_else(|| "a size, such as 65536, 512M or 4G (K, M, G, T are powers of 1024)".into())
    }
    fn to_toml(&self) -> String {
        quoted(&self.to_string())
    }
    fn to_text(&self) -> Option<String> {
        Some(self.0.to_string())
    }
    const KIND: ConfigType = ConfigType::Long;
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match UNITS.iter().find(|(_, unit)| self.0 >= *unit && self.0.is_multiple_of(*unit)) {
            Some((suffix, unit)) => write!(f, "{}{suffix}", self.0 / unit),
            None => write!(f, "{}", self.0),
        }
    }
}

/// Which cores the broker runs on, one shard each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cores {
    /// Every core that the process may use.
    All,
    /// The listed cores, in shard order.
    List(Vec<usize>),
}

/// The maximum number of shards.
pub const CORES_MAX: usize = 1024;

impl Value for Cores {
    fn read(text: &str) -> Result<Self, ValueError> {
        const ALLOWED: &str = "all, or a list of cores and ranges without duplicates, such as 0-7 or 0,2,4-6";
        if text.trim() == "all" {
            return Ok(Cores::All);
        }
        let mut cores = Vec::new();
        for part in text.split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let first: usize = first.trim().parse().map_err(|_| ALLOWED)?;
            let last: usize = last.trim().parse().map_err(|_| ALLOWED)?;
            if first > last || last >= CORES_MAX {
                return Err(ALLOWED.into());
            }
            for core in first..=last {
                if cores.contains(&core) {
                    return Err(ALLOWED.into());
                }
                cores.push(core);
            }
        }
        Ok(Cores::List(cores))
    }
    fn to_toml(&self) -> String {
        quoted(&self.to_string())
    }
    fn to_text(&self) -> Option<String> {
        Some(self.to_string())
    }
    const KIND: ConfigType = ConfigType::String;
}

impl fmt::Display for Cores {
    /// Writes runs as ranges: `0-2,5`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cores::List(cores) = self else { return f.write_str("all") };
        for (n, run) in cores.chunk_by(|a, b| a + 1 == *b).enumerate() {
            if n > 0 {
                f.write_str(",")?;
            }
            match run {
                [core] => write!(f, "{core}")?,
                _ => write!(f, "{}-{}", run[0], run[run.len() - 1])?,
            }
        }
        Ok(())
    }
}

/// Defines a setting type that is an ordered list of keywords from a fixed set.
macro_rules! words_value {
    ($(#[$doc:meta])* $name:ident of $words:expr, by default $default:expr, at least $least:expr) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name(pub Vec<String>);

        impl Default for $name {
            fn default() -> Self {
                $name($default.map(str::to_owned).to_vec())
            }
        }

        impl Value for $name {
            fn read(text: &str) -> Result<Self, ValueError> {
                let known: &[&str] = &$words;
                let canonical = |word| known.iter().copied().find(|it| it.eq_ignore_ascii_case(word)).unwrap_or(word);
                let words: Vec<String> = list_items(text).map(|word| canonical(word).to_owned()).collect();
                let least: &[&str] = &$least;
                let is_known = |word: &String| known.contains(&word.as_str());
                let has = |word: &&str| words.iter().any(|given| given == word);
                if words.is_empty() || !words.iter().all(is_known) || !least.iter().all(has) {
                    let must = if least.is_empty() { String::new() } else { format!(" (must include {})", least.join(", ")) };
                    return Err(ValueError(format!("a list of one or more of: {}{must}", known.join(", "))));
                }
                Ok($name(words))
            }
            fn to_toml(&self) -> String {
                quoted(&self.0.join(","))
            }
            fn to_text(&self) -> Option<String> {
                Some(self.0.join(","))
            }
            const KIND: ConfigType = ConfigType::List;
        }
    };
}

words_value! {
    /// Server-side assignors of consumer groups.
    Assignors of ["uniform", "range"], by default ["uniform", "range"], at least []
}

words_value! {
    /// SASL mechanisms.
    SaslMechanisms of ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER", "GSSAPI"], by default ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER", "GSSAPI"], at least []
}

words_value! {
    /// TLS protocol versions.
    TlsVersions of ["TLSv1.2", "TLSv1.3"], by default ["TLSv1.2", "TLSv1.3"], at least []
}

words_value! {
    /// Group rebalance protocols.
    RebalanceProtocols of ["classic", "consumer", "share", "streams"], by default ["classic", "consumer", "streams"], at least ["classic"]
}

words_value! {
    /// The roles of a node in its cluster.
    ProcessRoles of ["broker", "controller"], by default ["broker", "controller"], at least []
}

impl ProcessRoles {
    /// Whether the process holds partitions and serves clients.
    pub fn broker(&self) -> bool {
        self.0.iter().any(|role| role == "broker")
    }

    /// Whether the process has the controller role, as a voter or an observer of the metadata quorum.
    pub fn controller(&self) -> bool {
        self.0.iter().any(|role| role == "controller")
    }
}

/// Defines an enum setting type with one keyword per variant.
macro_rules! word_value {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name { $($(#[$variant_doc])* $variant),* }

        impl $crate::values::Value for $name {
            fn read(text: &str) -> Result<Self, $crate::values::ValueError> {
                match text.trim() {
                    $(word if word.eq_ignore_ascii_case($word) => Ok($name::$variant),)*
                    _ => Err($crate::values::ValueError(format!("one of: {}", [$($word),*].join(", ")))),
                }
            }
            fn to_toml(&self) -> String {
                toml::Value::String(self.to_string()).to_string()
            }
            fn to_text(&self) -> Option<String> {
                Some(self.to_string())
            }
            const KIND: coord::config::ConfigType = coord::config::ConfigType::String;
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self { $($name::$variant => $word),* })
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::values::ValueError;
            fn from_str(text: &str) -> Result<Self, $crate::values::ValueError> {
                <Self as $crate::values::Value>::read(text)
            }
        }
    };
}

pub(crate) use word_value;

word_value! {
    /// The durability guarantee of an acknowledgement.
    Durability {
        /// The data is fsynced, and survives a power failure.
        Sync = "sync",
        /// The data is written to the device, and fsynced shortly afterward.
        Write = "write",
    }
}

word_value! {
    /// The event loop of the shards.
    IoBackend {
        /// io_uring where it is available, otherwise epoll.
        Auto = "auto",
        /// io_uring. Startup fails if it is unavailable.
        IoUring = "io_uring",
        /// epoll with I/O threads.
        Epoll = "epoll",
    }
}

word_value! {
    /// Whether files bypass the page cache.
    FileIo {
        /// Direct I/O where it is supported, otherwise buffered I/O.
        Auto = "auto",
        /// Direct I/O. Startup fails if it is unsupported.
        Direct = "direct",
        /// Through the page cache.
        Buffered = "buffered",
    }
}

word_value! {
    /// How small batches are written only once.
    JournalBypass {
        /// Journal files are retained while the disk is saturated.
        Auto = "auto",
        /// Busy partitions write directly to their segments.
        Always = "always",
        /// Small batches are always written twice.
        Off = "off",
    }
}

word_value! {
    /// Selects the preferred read replica of a consumer (KIP-392).
    ReplicaSelector {
        Leader = "org.apache.kafka.common.replica.LeaderSelector",
        /// An in-sync replica in the consumer's rack, if there is one.
        RackAware = "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    }
}

word_value! {
    /// Which connections use zero-copy sends for responses.
    ZeroCopy {
        /// Connections to other hosts, unless the kernel copies the data anyway.
        Auto = "auto",
        Always = "always",
        Off = "off",
    }
}

word_value! {
    /// The directions in which a non-empty group may change its protocol.
    GroupMigration {
        Bidirectional = "bidirectional",
        /// From classic to consumer only.
        Upgrade = "upgrade",
        /// From consumer to classic only.
        Downgrade = "downgrade",
        Disabled = "disabled",
    }
}

word_value! {
    /// How log lines are written.
    LogFormat {
        /// For terminals and journald.
        Text = "text",
        /// One JSON object per line.
        Json = "json",
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        HostPort { host: address.ip().to_string(), port: address.port() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_are_lists_and_ranges_without_duplicates() {
        assert_eq!(Cores::read("0-2,5"), Ok(Cores::List(vec![0, 1, 2, 5])));
        assert_eq!(Cores::read("all"), Ok(Cores::All));
        assert_eq!(Cores::List(vec![3, 0, 1, 2, 7]).to_string(), "3,0-2,7");
        for invalid in ["", "a", "2-1", "0,0", "0-3,2", "-1", "5000"] {
            assert!(Cores::read(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn sizes_have_binary_units() {
        assert_eq!(ByteSize::read("4G"), Ok(ByteSize(4 << 30)));
        assert_eq!(ByteSize::read("64 MiB"), Ok(ByteSize(64 << 20)));
        assert_eq!(ByteSize::read("1_000"), Ok(ByteSize(1000)));
        assert!(ByteSize::read("99999999T").is_err());
        assert_eq!(ByteSize(3 << 29).to_string(), "1536M");
    }

    #[test]
    fn floats_round_trip_through_toml_and_are_reported_in_kafka_format() {
        for (number, expected) in
            [(f64::MAX, "1.7976931348623157E308"), (0.5, "0.5"), (1e8, "1E8"), (250.0, "250.0")]
        {
            let file: toml::Table = format!("x = {}", number.to_toml()).parse().expect("TOML");
            assert_eq!(file["x"].as_float(), Some(number));
            assert_eq!(f64::read(&number.to_toml()), Ok(number));
            assert_eq!(number.to_text().as_deref(), Some(expected));
        }
        assert!(f64::read("inf").is_err() && f64::read("fast").is_err());
    }

    #[test]
    fn addresses_accept_host_names_and_bracketed_ipv6() {
        assert_eq!(HostPort::read("[::1]:0"), Ok(HostPort { host: "::1".into(), port: 0 }));
        assert_eq!(
            HostPort::read("b-1.example.com:9092").map(|a| a.to_string()),
            Ok("b-1.example.com:9092".into())
        );
        for invalid in ["9092", "::1:9092", "a:b", ":1", "http://x:1", "a:70000"] {
            assert!(HostPort::read(invalid).is_err(), "{invalid}");
        }
    }
}
