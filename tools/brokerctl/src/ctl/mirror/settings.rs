//! The options that define a mirror, and the settings that they become. The controller validates the settings.

use clap::Args;
use coord::mirror::Pattern;
use protocol::client::parse_address;
use protocol::messages::alter_mirror::MirrorSetting;

type Settings = Vec<MirrorSetting<'static>>;

/// How to reach a source cluster.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// Brokers of the cluster to copy from, as this cluster's nodes reach them
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_address, help_heading = "Source")]
    from: Vec<String>,
    /// A client.properties file with its TLS and SASL settings, in each node's mirror_config_dir
    #[arg(long, value_name = "FILE_NAME", help_heading = "Source")]
    client_config: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DefinitionArgs {
    #[command(flatten)]
    cluster: SourceArgs,
    /// Copy a bucket's restore points instead: a file with its remote_* settings, in each node's
    /// mirror_config_dir
    #[arg(long, value_name = "FILE_NAME", conflicts_with_all = ["from", "client_config"], help_heading = "Source")]
    from_bucket: Option<String>,
    /// Limit of the whole mirror in bytes per second, or 0 for none
    #[arg(long, value_name = "BYTES", help_heading = "Source")]
    max_rate: Option<u64>,
    /// Topics to mirror: a name, a pattern with * and ?, or a /regular expression/ (repeatable) [default: all
    /// except internal topics, *.diverged, and those whose names start with two underscores]
    #[arg(long = "topic", value_name = "PATTERN", value_parser = parse_pattern, help_heading = "Selection")]
    topics: Vec<String>,
    /// Topics to exclude (repeatable)
    #[arg(long = "exclude-topic", value_name = "PATTERN", value_parser = parse_pattern, help_heading = "Selection")]
    excluded_topics: Vec<String>,
    /// Groups whose offsets are copied (repeatable) [default: all with offsets for the mirrored topics]
    #[arg(long = "group", value_name = "PATTERN", value_parser = parse_pattern, help_heading = "Selection")]
    groups: Vec<String>,
    /// Groups to exclude (repeatable)
    #[arg(long = "exclude-group", value_name = "PATTERN", value_parser = parse_pattern, help_heading = "Selection")]
    excluded_groups: Vec<String>,
    /// Do not copy ACLs and quotas
    #[arg(long, conflicts_with_all = ["topic_access", "all_access", "cluster_acls"], help_heading = "Selection")]
    no_access: bool,
    /// Copy only the ACLs of the mirrored topics, as literal ACLs [default for a new mirror with --topic]
    #[arg(long, conflicts_with_all = ["all_access", "cluster_acls"], help_heading = "Selection")]
    topic_access: bool,
    /// Copy quotas, and all ACLs except those on the cluster [default for a new mirror without --topic]
    #[arg(long, help_heading = "Selection")]
    all_access: bool,
    /// Like --all-access, with the ACLs on the cluster: the source's administrators become administrators here
    #[arg(long, help_heading = "Selection")]
    cluster_acls: bool,
    /// Do not copy schemas
    #[arg(long, help_heading = "Selection")]
    no_schemas: bool,
    /// Copy schemas with their ids [default for a new mirror]
    #[arg(long, conflicts_with = "no_schemas", help_heading = "Selection")]
    schemas: bool,
}

fn parse_pattern(text: &str) -> Result<String, String> {
    Pattern::parse(text).map(|_| text.to_owned())
}

fn setting(name: &'static str, value: &str) -> MirrorSetting<'static> {
    MirrorSetting { name: name.into(), value: value.to_owned().into(), ..Default::default() }
}

/// The settings that locate a cluster.
pub(super) fn of_cluster(servers: &[String], client_config: &Option<String>) -> Settings {
    let servers = servers.iter().map(|server| setting("bootstrap.servers", server));
    servers.chain(client_config.iter().map(|file| setting("client.config", file))).collect()
}

impl SourceArgs {
    pub(super) fn named(&self) -> Settings {
        of_cluster(&self.from, &self.client_config)
    }
}

impl DefinitionArgs {
    /// The settings that the command line names.
    pub(super) fn named(&self) -> Settings {
        let mut settings = self.cluster.named();
        settings.extend(self.from_bucket.iter().map(|file| setting("bucket.config", file)));
        for (name, patterns) in [
            ("topics.include", &self.topics),
            ("topics.exclude", &self.excluded_topics),
            ("groups.include", &self.groups),
            ("groups.exclude", &self.excluded_groups),
        ] {
            settings.extend(patterns.iter().map(|pattern| setting(name, pattern)));
        }
        settings.extend(self.access().map(|scope| setting("acls.include", scope)));
        if self.schemas || self.no_schemas {
            settings.push(setting("schemas.include", &self.schemas.to_string()));
        }
        let rate = |rate: u64| if rate == 0 { String::new() } else { rate.to_string() };
        settings.extend(self.max_rate.map(|bytes| setting("max.bytes.per.second", &rate(bytes))));
        settings
    }

    /// The named settings, and the defaults of `migrate`.
    pub(super) fn for_create(&self) -> Settings {
        let mut settings = self.named();
        if self.access().is_none() {
            let selects_all = self.topics.iter().all(String::is_empty);
            settings.push(setting("acls.include", if selects_all { "all" } else { "topics" }));
        }
        if !self.schemas && !self.no_schemas {
            settings.push(setting("schemas.include", "true"));
        }
        settings
    }

    fn access(&self) -> Option<&'static str> {
        let scopes = [
            (self.no_access, "none"),
            (self.topic_access, "topics"),
            (self.cluster_acls, "cluster"),
            (self.all_access, "all"),
        ];
        scopes.into_iter().find_map(|(is_named, scope)| is_named.then_some(scope))
    }
}
