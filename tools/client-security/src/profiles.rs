//! Named connection profiles, stored in a TOML file.
//!
//! ```toml
//! current = "staging"
//!
//! [staging]
//! bootstrap_server = "broker-1:9093,broker-2:9093"
//! command_config = "staging.properties"
//! ```
//!
//! Changing a profile preserves the comments and formatting of the file.

use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use protocol::client::text::decode;
use protocol::redact;
use toml_edit::{DocumentMut, Item, Table, value};

use crate::settings::SettingsError;

/// The environment variable that overrides the path of the profiles file.
pub const FILE_VARIABLE: &str = "BROKERCTL_PROFILES";
/// The key that names the current profile. It is not a valid profile name.
const CURRENT: &str = "current";

/// Looks up an environment variable.
pub type EnvLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A parsed profiles file.
#[derive(Debug, Clone)]
pub struct Profiles {
    file: PathBuf,
    document: DocumentMut,
    /// A directory in which each `NAME.properties` file is also a profile.
    properties_dir: Option<PathBuf>,
    home: Option<PathBuf>,
}

/// The connection settings of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    /// Comma-separated bootstrap servers.
    pub bootstrap: Option<String>,
    /// Path of the client properties file.
    pub command_config: Option<PathBuf>,
}

impl Profiles {
    /// Loads the user's profiles file. A missing file counts as empty.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed, or its location cannot be determined.
    pub fn load() -> Result<Profiles, SettingsError> {
        Self::load_with_env(&|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    }

    /// Loads the profiles file, using `env` to locate it.
    ///
    /// # Errors
    /// See [`Profiles::load`].
    pub fn load_with_env(env: EnvLookup<'_>) -> Result<Profiles, SettingsError> {
        let home = env("HOME").map(PathBuf::from);
        let config_dir = env("XDG_CONFIG_HOME").map(PathBuf::from);
        let config_dir = config_dir.or_else(|| Some(home.as_ref()?.join(".config")));
        let default_path = || Some(config_dir.as_ref()?.join("broker/profiles.toml"));
        let file = env(FILE_VARIABLE).map(PathBuf::from).or_else(default_path).ok_or_else(|| {
            SettingsError(format!(
                "cannot determine the home directory; set {FILE_VARIABLE} to the path of the profiles file"
            ))
        })?;
        let file_error = |error: String| SettingsError(format!("{}: {error}", file.display()));
        let text = match std::fs::read(&file) {
            Ok(bytes) => decode(&bytes).map_err(|error| file_error(error.to_string()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(file_error(error.to_string())),
        };
        let document = text
            .parse::<DocumentMut>()
            .map_err(|error| file_error(redact::syntax_error(&text, error.span(), error.message())))?;
        Ok(Profiles { file, document, properties_dir: config_dir.map(|dir| dir.join("brokerctl")), home })
    }

    /// The path of the profiles file.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// The names of all profiles.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self
            .document
            .iter()
            .filter(|(_, item)| item.is_table_like())
            .map(|(name, _)| name.to_owned())
            .collect();
        let files = self.properties_dir.as_ref().and_then(|dir| std::fs::read_dir(dir).ok());
        let file_profiles = files.into_iter().flatten().flatten().filter_map(|file| {
            let path = file.path();
            let is_profile = path.extension().is_some_and(|extension| extension == "properties");
            is_profile.then(|| path.file_stem()?.to_str().map(str::to_owned)).flatten()
        });
        names.extend(file_profiles);
        names.sort();
        names.dedup();
        names
    }

    /// Looks up a profile in the profiles file, then among the properties files.
    ///
    /// # Errors
    /// Fails if the profile does not exist or has an invalid setting.
    pub fn get(&self, name: &str) -> Result<Profile, SettingsError> {
        let file_error = |problem: String| SettingsError(format!("{}: {problem}", self.file.display()));
        let Some(table) = self.document.get(name).and_then(Item::as_table_like) else {
            let file = self.properties_dir.as_ref().map(|dir| dir.join(format!("{name}.properties")));
            if let Some(file) = file.filter(|file| file.is_file()) {
                return Ok(Profile { command_config: Some(file), ..Profile::default() });
            }
            let hint = match self.names().as_slice() {
                [] => "create one with 'brokerctl profile set'".to_owned(),
                names => format!("available profiles: {}", names.join(", ")),
            };
            return Err(file_error(format!("profile '{name}' does not exist; {hint}")));
        };
        let mut profile = Profile::default();
        for (key, item) in table.iter() {
            let text = string_value(item)
                .ok_or_else(|| file_error(format!("profile '{name}': {key} must be a string")))?;
            match key.to_ascii_lowercase().replace(['-', '.'], "_").as_str() {
                "bootstrap" | "bootstrap_server" | "bootstrap_servers" => profile.bootstrap = Some(text),
                "command_config" => profile.command_config = Some(self.resolve_path(&text)),
                _ => {
                    let allowed = "allowed: bootstrap_server, command_config";
                    return Err(file_error(format!("profile '{name}': unknown setting {key}; {allowed}")));
                }
            }
        }
        Ok(profile)
    }

    /// Resolves a path in a profile: `~` is the home directory, and relative paths start at the directory of
    /// the profiles file.
    fn resolve_path(&self, text: &str) -> PathBuf {
        match (text.strip_prefix("~/"), &self.home) {
            (Some(rest), Some(home)) => home.join(rest),
            _ => self.file.parent().unwrap_or(Path::new("")).join(text),
        }
    }

    /// The name of the current profile.
    pub fn current(&self) -> Option<&str> {
        self.document.get(CURRENT)?.as_str().filter(|name| !name.is_empty())
    }

    /// Sets or clears the current profile.
    ///
    /// # Errors
    /// Fails if the profile does not exist or is invalid.
    pub fn set_current(&mut self, name: Option<&str>) -> Result<(), SettingsError> {
        name.map(|name| self.get(name)).transpose()?;
        // Keep the key, because removing it would also remove the comments above it.
        if name.is_some() || self.current().is_some() {
            self.document[CURRENT] = value(name.unwrap_or_default());
        }
        Ok(())
    }

    /// Creates a profile, or updates the fields that are set in `profile`.
    ///
    /// # Errors
    /// Fails if the name is empty, reserved, or used by a key that is not a table.
    pub fn set(&mut self, name: &str, profile: &Profile) -> Result<(), SettingsError> {
        if name.trim().is_empty() || name == CURRENT {
            return Err(SettingsError(format!("invalid profile name '{name}'")));
        }
        let item = self.document.entry(name).or_insert_with(|| Item::Table(Table::new()));
        let table = item.as_table_like_mut().ok_or_else(|| {
            SettingsError(format!("{}: '{name}' is not a profile table", self.file.display()))
        })?;
        if let Some(bootstrap) = &profile.bootstrap {
            for alias in ["bootstrap", "bootstrap_servers"] {
                table.remove(alias);
            }
            table.insert("bootstrap_server", value(bootstrap));
        }
        if let Some(file) = &profile.command_config {
            table.insert("command_config", value(file.display().to_string()));
        }
        Ok(())
    }

    /// Removes a profile. Returns false if it is not in the file.
    pub fn remove(&mut self, name: &str) -> bool {
        let exists = self.document.get(name).is_some_and(Item::is_table_like);
        if exists && self.current() == Some(name) {
            self.document[CURRENT] = value("");
        }
        exists && self.document.remove(name).is_some()
    }

    /// Replaces the file atomically. Only its owner can read it.
    ///
    /// # Errors
    /// Fails if the directory or the file is not writable.
    pub fn save(&self) -> io::Result<()> {
        // Write to the target of a symbolic link instead of replacing the link.
        let file = self.file.canonicalize().unwrap_or_else(|_| self.file.clone());
        let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        std::fs::create_dir_all(dir)?;
        let temp_path = dir.join(format!(".profiles.{}.new", std::process::id()));
        let written = std::fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temp_path)
            .and_then(|mut out| {
                out.write_all(self.document.to_string().as_bytes())?;
                out.sync_all()
            });
        written.and_then(|()| std::fs::rename(&temp_path, &file)).inspect_err(|_| {
            let _ = std::fs::remove_file(&temp_path);
        })
    }
}

/// Returns a string, or an array of strings joined with commas.
fn string_value(item: &Item) -> Option<String> {
    match item.as_array() {
        Some(list) => {
            list.iter().map(toml_edit::Value::as_str).collect::<Option<Vec<_>>>().map(|list| list.join(","))
        }
        None => item.as_str().map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn load_profiles(dir: &Path) -> Result<Profiles, SettingsError> {
        let home = dir.display().to_string();
        Profiles::load_with_env(&|name| (name == "HOME").then(|| home.clone()))
    }

    #[test]
    fn a_file_with_crlf_or_a_byte_order_mark_is_parsed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join(".config/broker/profiles.toml");
        fs::create_dir_all(file.parent().expect("has a parent")).expect("writable");
        let text = "current = \"staging\"\r\n\r\n[staging]\r\nbootstrap_server = \"a:1,b:2\"\r\ncommand_config = \"~/s.properties\"\r\n\
                    [ production ]\r\nbootstrap-servers = [\"c:1\", \"d:2\"]\r\ncommand_config = \"p.properties\"\r\n";
        for bytes in [text.as_bytes().to_vec(), [b"\xEF\xBB\xBF", text.as_bytes()].concat()] {
            fs::write(&file, bytes).expect("writable");
            let profiles = load_profiles(dir.path()).expect("valid");
            assert_eq!(profiles.current(), Some("staging"));
            assert_eq!(profiles.names(), ["production", "staging"]);
            let staging = profiles.get("staging").expect("exists");
            assert_eq!(staging.bootstrap.as_deref(), Some("a:1,b:2"));
            assert_eq!(staging.command_config, Some(dir.path().join("s.properties")));
            let production = profiles.get("production").expect("exists");
            assert_eq!(production.bootstrap.as_deref(), Some("c:1,d:2"));
            assert_eq!(production.command_config, Some(file.with_file_name("p.properties")));
        }
    }

    #[test]
    fn errors_name_the_cause_and_the_location() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join(".config/broker/profiles.toml");
        fs::create_dir_all(file.parent().expect("has a parent")).expect("writable");
        for (text, expected) in [
            ("[a]\npassword = \"x\"", "profile 'a': unknown setting password"),
            ("[a]\nbootstrap_server = 9092", "profile 'a': bootstrap_server must be a string"),
            ("[b]\n", "profile 'a' does not exist; available profiles: b"),
            ("", "create one with 'brokerctl profile set'"),
            ("[a\n", "profiles.toml: line 1, column 3: "),
        ] {
            fs::write(&file, text).expect("writable");
            let error =
                load_profiles(dir.path()).and_then(|profiles| profiles.get("a")).expect_err(text).to_string();
            assert!(error.contains(expected) && error.contains("profiles.toml"), "{error}");
        }
    }

    #[test]
    fn changes_preserve_the_rest_of_the_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut loaded = load_profiles(dir.path()).expect("no file, no profiles");
        let profile_at =
            |address: &str| Profile { bootstrap: Some(address.to_owned()), ..Profile::default() };
        loaded.set("one", &profile_at("a:1")).expect("valid name");
        loaded.set("with a space", &profile_at("b:1")).expect("valid name");
        assert!(loaded.set("current", &profile_at("c:1")).is_err());
        loaded.set_current(Some("one")).expect("exists");
        assert!(loaded.set_current(Some("two")).is_err());
        loaded.save().expect("writable");
        let file = loaded.file().to_owned();
        let text = fs::read_to_string(&file).expect("written");
        fs::write(&file, format!("# mine\n{text}# the end\n")).expect("writable");

        let mut loaded = load_profiles(dir.path()).expect("valid");
        assert_eq!((loaded.current(), loaded.get("with a space")), (Some("one"), Ok(profile_at("b:1"))));
        assert!(loaded.remove("one") && !loaded.remove("one"));
        loaded.save().expect("writable");
        let text = fs::read_to_string(&file).expect("written");
        assert_eq!(text.matches('#').count(), 2, "{text}");
        assert_eq!(
            (load_profiles(dir.path()).expect("valid").current(), text.contains("a:1")),
            (None, false)
        );
    }

    #[test]
    fn a_properties_file_defines_a_profile_of_the_same_name() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join(".config/brokerctl/old.properties");
        fs::create_dir_all(file.parent().expect("has a parent")).expect("writable");
        fs::write(&file, "").expect("writable");
        let profiles = load_profiles(dir.path()).expect("no file, no profiles");
        assert_eq!(profiles.names(), ["old"]);
        assert_eq!(profiles.get("old").expect("exists").command_config, Some(file));
    }
}
