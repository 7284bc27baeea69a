//! Command-line options that select the bootstrap servers and the connection settings.

use std::path::PathBuf;

use protocol::client::{AddressError, parse_address};
use protocol::redact;

use crate::connector::Connector;
use crate::profiles::{EnvLookup, FILE_VARIABLE, Profile, Profiles};
use crate::settings::{Settings, SettingsError};

/// The listener of a broker with default settings.
const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";
const BOOTSTRAP_VARIABLE: &str = "BOOTSTRAP_SERVERS";
const COMMAND_CONFIG_VARIABLE: &str = "BROKERCTL_COMMAND_CONFIG";
const PROFILE_VARIABLE: &str = "BROKERCTL_PROFILE";

/// Options that select a cluster and its connection settings.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ConnectArgs {
    /// Bootstrap servers as comma-separated host:port pairs; the port defaults to 9092 [env:
    /// BOOTSTRAP_SERVERS] [default: from the profile or --command-config, otherwise 127.0.0.1:9092]
    #[arg(long, short, global = true, value_delimiter = ',', value_parser = parse_bootstrap)]
    pub bootstrap: Option<Vec<String>>,
    /// Client properties file in Kafka's format, with security.protocol, sasl.jaas.config and so on
    /// [env: BROKERCTL_COMMAND_CONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// Connection profile (see 'brokerctl profile'); --bootstrap and --command-config override it
    /// [env: BROKERCTL_PROFILE]
    #[arg(long, global = true, value_name = "NAME")]
    pub profile: Option<String>,
}

/// The resolved bootstrap servers and connection settings of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// Bootstrap servers as `host:port`.
    pub bootstrap: Vec<String>,
    pub connector: Connector,
    /// The name of the current profile, if it was applied because no option or environment variable selects a
    /// cluster.
    pub current_profile: Option<String>,
}

impl ConnectArgs {
    /// Resolves the cluster from the options, the environment and the files that they name.
    ///
    /// # Errors
    /// Fails if a file or an address is invalid.
    pub fn cluster(&self) -> Result<Cluster, SettingsError> {
        self.cluster_with_env(&|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    }

    fn cluster_with_env(&self, env: EnvLookup<'_>) -> Result<Cluster, SettingsError> {
        let profile_name = self.profile.clone().or_else(|| env(PROFILE_VARIABLE));
        let profile = match &profile_name {
            Some(name) => Profiles::load_with_env(env)?.get(name)?,
            None => Profile {
                bootstrap: env(BOOTSTRAP_VARIABLE),
                command_config: env(COMMAND_CONFIG_VARIABLE).map(PathBuf::from),
            },
        };
        let bootstrap = match &self.bootstrap {
            Some(bootstrap) => Some(bootstrap.clone()),
            None => profile.bootstrap.as_deref().map(parse_bootstrap_list).transpose()?,
        };
        let file = self.command_config.clone().or(profile.command_config);
        // The current profile applies only if nothing else is specified, so that its password is never sent
        // to another cluster.
        let mut current = (None, Profile::default());
        if profile_name.is_none() && bootstrap.is_none() && file.is_none() {
            current = load_current_profile(env)?;
        }
        let (current_profile, current) = current;
        let settings = file.or(current.command_config).as_deref().map(Settings::read).transpose()?;
        let settings = settings.unwrap_or_default();
        let bootstrap = match bootstrap {
            Some(bootstrap) => bootstrap,
            None => parse_bootstrap_list(
                current.bootstrap.or(settings.bootstrap).as_deref().unwrap_or(DEFAULT_BOOTSTRAP),
            )?,
        };
        Ok(Cluster { bootstrap, connector: Connector::new(settings.security)?, current_profile })
    }
}

/// Reports an invalid command line and exits, as clap does, but quotes no secret.
pub fn exit_with_usage(error: &clap::Error) -> ! {
    let redacted = redact::usage_error(&error.to_string(), &mut std::env::args_os());
    let Some(message) = redacted.filter(|_| error.use_stderr()) else { error.exit() };
    eprint!("{message}");
    std::process::exit(error.exit_code())
}

fn load_current_profile(env: EnvLookup<'_>) -> Result<(Option<String>, Profile), SettingsError> {
    // Without a home directory there are no profiles. That is not an error, because none was requested.
    if ["HOME", "XDG_CONFIG_HOME", FILE_VARIABLE].iter().all(|name| env(name).is_none()) {
        return Ok((None, Profile::default()));
    }
    let profiles = Profiles::load_with_env(env)?;
    match profiles.current() {
        Some(name) => Ok((Some(name.to_owned()), profiles.get(name)?)),
        None => Ok((None, Profile::default())),
    }
}

/// Parses one bootstrap address. As in Kafka's tools, `:9092` means localhost.
///
/// # Errors
/// Fails if `text` is not a valid address.
pub fn parse_bootstrap(text: &str) -> Result<String, AddressError> {
    match text.trim().rsplit_once(':') {
        Some((start, port))
            if (start.is_empty() || start.ends_with("://")) && port.parse::<u16>().is_ok() =>
        {
            parse_address(&format!("{start}localhost:{port}"))
        }
        _ => parse_address(text),
    }
}

fn parse_bootstrap_list(list: &str) -> Result<Vec<String>, SettingsError> {
    list.split(',')
        .map(parse_bootstrap)
        .collect::<Result<_, AddressError>>()
        .map_err(|error| SettingsError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Resolves these options and environment variables, and formats the result as
    /// `user@bootstrap (profile)`.
    fn resolve(options: [&str; 3], variables: &[(&str, &str)]) -> String {
        let [bootstrap, command_config, profile] =
            options.map(|text| Some(text).filter(|text| !text.is_empty()));
        let args = ConnectArgs {
            bootstrap: bootstrap.map(|address| vec![address.to_owned()]),
            command_config: command_config.map(PathBuf::from),
            profile: profile.map(str::to_owned),
        };
        let env = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.to_owned());
        let Cluster { bootstrap, connector, current_profile } = args.cluster_with_env(&env).expect("usable");
        let user = connector.security.credentials.map_or(String::new(), |login| format!("{}@", login.user));
        let profile = current_profile.map_or(String::new(), |name| format!(" ({name})"));
        format!("{user}{}{profile}", bootstrap.join(","))
    }

    #[test]
    fn a_port_without_a_host_means_localhost() {
        let list = parse_bootstrap_list(":9092, PLAINTEXT://:9093,::1").expect("valid");
        assert_eq!(list, ["localhost:9092", "localhost:9093", "[::1]:9092"]);
        assert!([":", ":x", ":99999", "SSL://:9093"].iter().all(|text| parse_bootstrap(text).is_err()));
    }

    #[test]
    fn precedence_is_options_then_named_profile_then_environment_then_current_profile() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let properties = |user: &str, extra: &str| {
            let path = dir.path().join(format!("{user}.properties"));
            let text = format!(
                "{extra}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password=p\n"
            );
            fs::write(&path, text).expect("writable");
            path.display().to_string()
        };
        let (alice, bob) = (properties("alice", ""), properties("bob", "bootstrap.servers=of-bob:1,other"));
        let profiles = dir.path().join("profiles.toml");
        let text = "current='used'\n[used]\nbootstrap_server='used:1'\ncommand_config='bob.properties'\n\
                    [staging]\nbootstrap_server='staging:1'\ncommand_config='alice.properties'\n";
        fs::write(&profiles, text).expect("writable");
        let profiles = (FILE_VARIABLE, profiles.to_str().expect("UTF-8 path"));
        let (addresses, config) = ((BOOTSTRAP_VARIABLE, "set:1"), (COMMAND_CONFIG_VARIABLE, bob.as_str()));
        let named_profile = (PROFILE_VARIABLE, "staging");

        assert_eq!(resolve(["", "", ""], &[]), DEFAULT_BOOTSTRAP);
        assert_eq!(resolve(["", "", ""], &[profiles]), "bob@used:1 (used)");
        assert_eq!(resolve(["", "", ""], &[profiles, addresses]), "set:1");
        assert_eq!(resolve(["", "", ""], &[profiles, config]), "bob@of-bob:1,other:9092");
        assert_eq!(resolve(["", "", ""], &[profiles, addresses, config, named_profile]), "alice@staging:1");
        assert_eq!(resolve(["", "", "staging"], &[profiles, addresses, config]), "alice@staging:1");
        assert_eq!(resolve(["typed:1", "", "staging"], &[profiles]), "alice@typed:1");
        assert_eq!(resolve(["", &bob, "staging"], &[profiles]), "bob@staging:1");
        assert_eq!(resolve(["typed:1", "", ""], &[profiles]), "typed:1");
        assert_eq!(resolve(["", &alice, ""], &[addresses]), "alice@set:1");
        assert_eq!(resolve(["", &bob, ""], &[profiles]), "bob@of-bob:1,other:9092");
    }
}
