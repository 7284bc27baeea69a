//! Types of settings that are comma-separated lists of structured items.

use std::fmt;

use coord::config::ConfigType;

use crate::values::{HostPort, Value, ValueError};

/// An element of a [`List`].
pub trait Item: Sized + fmt::Display {
    /// The syntax, for errors.
    const SYNTAX: &str;
    /// Parses what `Display` writes.
    fn parse(text: &str) -> Option<Self>;
}

/// A list, which may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List<T>(pub Vec<T>);

impl<T: Item> Value for List<T> {
    fn read(text: &str) -> Result<Self, ValueError> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(T::parse);
        items
            .collect::<Option<_>>()
            .map(List)
            .ok_or_else(|| ValueError(format!("a comma-separated list of {}", T::SYNTAX)))
    }
    fn to_toml(&self) -> String {
        self.to_text().to_toml()
    }
    fn to_text(&self) -> Option<String> {
        Some(self.0.iter().map(T::to_string).collect::<Vec<_>>().join(","))
    }
    const KIND: ConfigType = ConfigType::List;
}

impl Item for HostPort {
    const SYNTAX: &str = "HOST:PORT";
    fn parse(text: &str) -> Option<Self> {
        HostPort::read(text.split_once("://").map_or(text, |(_, address)| address)).ok()
    }
}

/// An entry of `max.connections.per.ip.overrides`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostLimit {
    /// A name or an IP address.
    pub host: String,
    /// The limit for each of its addresses.
    pub connections: u32,
}

impl Item for HostLimit {
    const SYNTAX: &str = "HOST:CONNECTIONS";
    fn parse(text: &str) -> Option<Self> {
        let (host, connections) = text.rsplit_once(':')?;
        Some(HostLimit {
            host: host.trim().trim_matches(['[', ']']).to_owned(),
            connections: connections.trim().parse().ok()?,
        })
    }
}

impl fmt::Display for HostLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.connections)
    }
}

/// An entry of `create_topics`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialTopic {
    pub name: String,
    /// -1: the broker's default.
    pub partitions: i32,
    /// -1: the broker's default.
    pub replication_factor: i16,
    /// `cleanup.policy`
    pub cleanup_policy: Option<String>,
}

impl Item for InitialTopic {
    const SYNTAX: &str =
        "NAME:PARTITIONS:REPLICAS, each optionally followed by :compact, :delete or :compact+delete";
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.splitn(4, ':').map(str::trim);
        let name = fields.next().filter(|name| !name.is_empty())?.to_owned();
        let mut count = || {
            fields.next().map_or(Some(-1), |field| {
                field.parse::<i32>().ok().filter(|count| *count > 0 || *count == -1)
            })
        };
        let (partitions, replication_factor) = (count()?, count()?.try_into().ok()?);
        let policy = fields.next().filter(|policy| !policy.is_empty());
        let is_valid = policy
            .iter()
            .flat_map(|policy| policy.split('+'))
            .all(|word| matches!(word, "compact" | "delete"));
        is_valid.then(|| InitialTopic {
            name,
            partitions,
            replication_factor,
            cleanup_policy: policy.map(|policy| policy.replace('+', ",")),
        })
    }
}

impl fmt::Display for InitialTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.name, self.partitions, self.replication_factor)?;
        self.cleanup_policy.iter().try_for_each(|policy| write!(f, ":{}", policy.replace(',', "+")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_read_or_rejected() {
        let topics = List::<InitialTopic>::read("a:4:1, b:1:3:compact+delete,c,").unwrap();
        assert_eq!(topics.to_text().unwrap(), "a:4:1,b:1:3:compact+delete,c:-1:-1");
        for invalid in [":1:1", "a:0:1", "a:1:70000", "a:1:1:keep", "a:x"] {
            assert!(List::<InitialTopic>::read(invalid).is_err(), "{invalid}");
        }
    }
}
