//! A mirror's settings. They hold no secrets: those are in a file on each node.

use coord_base::error::CoordError;
use storage::{wire_enum, wire_struct};

/// The limit on the total size of the settings, which every shard of every node keeps.
const SETTINGS_BYTES_MAX: usize = 256 << 10;

const ACCESS_SCOPES: [(&str, AccessScope); 4] = [
    ("none", AccessScope::None),
    ("topics", AccessScope::Topics),
    ("all", AccessScope::All),
    ("cluster", AccessScope::Cluster),
];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Definition {
    pub source: SourceLocation,
    /// `topics.include`: names, globs or `/regular expressions/`. Empty selects all.
    pub topics: Vec<String>,
    /// `topics.exclude`
    pub excluded_topics: Vec<String>,
    /// `groups.include`
    pub groups: Vec<String>,
    /// `groups.exclude`
    pub excluded_groups: Vec<String>,
    /// `acls.include`
    pub access: AccessScope,
    /// `schemas.include`
    pub copies_schemas: bool,
    /// `max.bytes.per.second`, for the whole mirror.
    pub max_bytes_per_second: Option<u64>,
}
wire_struct!(Definition: source, topics, excluded_topics, groups, excluded_groups, access, copies_schemas, max_bytes_per_second);

/// How to reach the source. File names are relative to each node's `mirror_config_dir`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum SourceLocation {
    /// A peer has fenced this cluster without saying how to reach it.
    #[default]
    Unknown,
    /// `bootstrap.servers`, and `client.config`: a `client.properties` file, which may list the servers
    /// instead.
    Cluster(Vec<String>, Option<String>),
    /// `bucket.config`: a file with the `remote_*` settings of the source's bucket.
    Bucket(String),
}
wire_enum!(SourceLocation: 0 Unknown, 1 Cluster(servers, file), 2 Bucket(file));

/// Which ACLs and quotas follow the source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AccessScope {
    /// `none`
    None,
    /// `topics`: the ACLs that apply to the mirrored topics, as literal ACLs.
    Topics,
    /// `all`: quotas, and all ACLs except those on the cluster.
    #[default]
    All,
    /// `cluster`: also the ACLs on the cluster.
    Cluster,
}
wire_enum!(AccessScope: 0 None, 1 Topics, 2 All, 3 Cluster);

impl Definition {
    /// The default settings.
    pub fn selecting_all() -> Definition {
        Definition { copies_schemas: true, ..Definition::default() }
    }

    /// The same selection, for a mirror in the opposite direction.
    pub fn reversed(&self) -> Definition {
        Definition { source: SourceLocation::Unknown, ..self.clone() }
    }

    /// Replaces the named settings. A list repeats its name, and an empty value restores the default.
    pub fn with_settings(&self, settings: &[(String, String)]) -> Result<Definition, CoordError> {
        let invalid = |message: String| Err(CoordError::InvalidConfig(message));
        if settings.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > SETTINGS_BYTES_MAX {
            return invalid(format!("A mirror's settings are limited to {SETTINGS_BYTES_MAX} bytes."));
        }
        let is_named = |name: &str| settings.iter().any(|(named, _)| named == name);
        let is_set = |name: &str| settings.iter().any(|(named, value)| named == name && !value.is_empty());
        // One kind of source replaces the other.
        let replaces_bucket = is_set("bootstrap.servers") || is_set("client.config");
        let replaces_cluster = is_set("bucket.config");
        let mut kept = self.settings();
        kept.retain(|(name, _)| match name.as_str() {
            name if is_named(name) => false,
            "bucket.config" => !replaces_bucket,
            "bootstrap.servers" | "client.config" => !replaces_cluster,
            _ => true,
        });
        let (mut result, mut servers, mut client, mut bucket) =
            (Self::selecting_all(), Vec::new(), None, None);
        for (name, value) in kept.iter().chain(settings) {
            let expected =
                |what: &str| invalid(format!("Invalid value {value:?} for {name}: expected {what}."));
            let given = Some(value.clone()).filter(|value| !value.is_empty());
            match name.as_str() {
                "bootstrap.servers" => {
                    for server in value.split(',').map(str::trim).filter(|server| !server.is_empty()) {
                        match server.rsplit_once(':') {
                            Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => {
                                servers.push(server.to_owned())
                            }
                            _ => return expected("HOST:PORT"),
                        }
                    }
                }
                "client.config" => client = given,
                "bucket.config" => bucket = given,
                "topics.include" => result.topics.extend(given),
                "topics.exclude" => result.excluded_topics.extend(given),
                "groups.include" => result.groups.extend(given),
                "groups.exclude" => result.excluded_groups.extend(given),
                "acls.include" | "schemas.include" | "max.bytes.per.second" if value.is_empty() => {}
                "acls.include" => match ACCESS_SCOPES.iter().find(|(text, _)| text == value) {
                    Some((_, scope)) => result.access = *scope,
                    None => return expected("none, topics, all or cluster"),
                },
                "schemas.include" => match value.parse() {
                    Ok(copies) => result.copies_schemas = copies,
                    Err(_) => return expected("true or false"),
                },
                "max.bytes.per.second" => match value.parse() {
                    Ok(rate @ 1..) => result.max_bytes_per_second = Some(rate),
                    _ => return expected("a positive integer"),
                },
                _ => return invalid(format!("Unknown mirror setting {name:?}.")),
            }
        }
        result.source = match (bucket, !servers.is_empty() || client.is_some()) {
            (Some(_), true) => {
                return invalid("A mirror's source is either a cluster or a bucket.".to_owned());
            }
            (Some(file), false) => SourceLocation::Bucket(file),
            (None, true) => SourceLocation::Cluster(servers, client),
            (None, false) => SourceLocation::Unknown,
        };
        Ok(result)
    }

    /// The inverse of [`with_settings`](Self::with_settings), without empty values.
    pub fn settings(&self) -> Vec<(String, String)> {
        let mut settings = Vec::new();
        let mut add = |name: &str, values: &[String]| {
            settings.extend(values.iter().map(|value| (name.to_owned(), value.clone())))
        };
        match &self.source {
            SourceLocation::Unknown => {}
            SourceLocation::Cluster(servers, file) => {
                add("bootstrap.servers", servers);
                add("client.config", file.as_slice());
            }
            SourceLocation::Bucket(file) => add("bucket.config", std::slice::from_ref(file)),
        }
        add("topics.include", &self.topics);
        add("topics.exclude", &self.excluded_topics);
        add("groups.include", &self.groups);
        add("groups.exclude", &self.excluded_groups);
        let access = ACCESS_SCOPES.iter().find(|(_, scope)| *scope == self.access);
        add("acls.include", access.map(|(text, _)| (*text).to_owned()).as_slice());
        add("schemas.include", &[self.copies_schemas.to_string()]);
        add("max.bytes.per.second", self.max_bytes_per_second.map(|rate| rate.to_string()).as_slice());
        settings
    }
}
