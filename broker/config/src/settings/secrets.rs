//! Setting types that hold passwords, and redaction. Secrets are never displayed, even if they were given in
//! the wrong setting.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use coord::config::ConfigType;
pub(crate) use protocol::redact::{HIDDEN, is_secret};
use protocol::{jaas, redact};

use super::{Config, SETTINGS};
use crate::values::{Value, ValueError};

/// Redacts an invalid value for an error message. `name` is the normalized name of the setting.
pub(crate) fn redact_invalid_value(name: &str, value: &str) -> String {
    if is_secret(name) { HIDDEN.to_owned() } else { redact::rejected(value) }
}

impl Config {
    /// Fails if a value still contains the redaction marker of `--print-config`.
    pub(super) fn check_no_hidden_credentials(&self) -> Result<(), String> {
        let values = SETTINGS.iter().filter_map(|setting| Some((setting.name, (setting.text)(self)?)));
        let mut values =
            values.chain(self.listener_overrides.iter().map(|(name, value)| (&**name, value.clone())));
        // A fully redacted value is either a secret, which its type checks, or the name of a missing file.
        let is_hidden = |name: &str, value: &str| {
            value.contains(HIDDEN)
                && (value != HIDDEN || name.ends_with("_url") || name.ends_with("_endpoint"))
        };
        match values.find(|(name, value)| is_hidden(name, value)) {
            Some((name, _)) => {
                Err(format!("{name} needs the actual value, which --print-config does not show"))
            }
            None => Ok(()),
        }
    }

    /// Redacts file settings whose value looks like the secret itself. No such file exists, so only error
    /// messages change.
    pub fn hide_misplaced_secrets(&mut self) {
        let is_misplaced = |path: &Path| redact::path(path) == HIDDEN;
        for file in [
            &mut self.admin_token_file,
            &mut self.bootstrap_users_file,
            &mut self.cluster_secret_file,
            &mut self.delegation_token_secret_key_file,
            &mut self.restore_point_key_file,
            &mut self.sasl_kerberos_keytab,
            &mut self.ssl_crl_location,
            &mut self.ssl_key_location,
            &mut self.ssl_keystore_location,
            &mut self.ssl_truststore_location,
        ] {
            if file.as_deref().is_some_and(is_misplaced) {
                *file = Some(PathBuf::from(HIDDEN));
            }
        }
        let listener_files = self
            .listener_overrides
            .iter_mut()
            .filter(|(key, _)| {
                ["store_location", "key_location", "_keytab"].iter().any(|end| key.ends_with(end))
            })
            .map(|(_, file)| file);
        let credentials = Some(&mut self.remote_credentials)
            .filter(|source| !matches!(source.as_str(), "environment" | "instance"));
        for file in listener_files.chain(credentials) {
            if !file.is_empty() && is_misplaced(Path::new(file)) {
                HIDDEN.clone_into(file);
            }
        }
    }
}

/// A password or a private key.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(String);

impl Password {
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl Value for Password {
    fn read(text: &str) -> Result<Self, ValueError> {
        match text {
            HIDDEN => Err("the actual value, which --print-config does not show".into()),
            _ => Ok(Password(text.to_owned())),
        }
    }
    fn to_toml(&self) -> String {
        HIDDEN.to_owned().to_toml()
    }
    fn to_text(&self) -> Option<String> {
        Some(HIDDEN.to_owned())
    }
    const KIND: ConfigType = ConfigType::String;
}

/// Users with their passwords, from JAAS options of the form `user_NAME="PASSWORD"`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Users(pub BTreeMap<String, Password>);

impl Users {
    /// Formats users as JAAS options. Omits those with an empty password, who cannot authenticate in Kafka
    /// either.
    pub(crate) fn to_jaas_options<'u>(users: impl IntoIterator<Item = (&'u str, &'u str)>) -> String {
        let option =
            |(name, password)| format!("{}={};", jaas::quote(&format!("user_{name}")), jaas::quote(password));
        users.into_iter().filter(|(_, password)| !password.is_empty()).map(option).collect()
    }
}

impl Value for Users {
    fn read(text: &str) -> Result<Self, ValueError> {
        const ALLOWED: &str = "JAAS options such as user_ann=\"password\"";
        let modules = jaas::parse_modules(Password::read(text)?.reveal())
            .map_err(|error| ValueError(format!("{ALLOWED} ({error})")))?;
        // As in Kafka, the first module that defines a user wins.
        let users = modules.iter().rev().flat_map(jaas::LoginModule::users);
        let users: BTreeMap<_, _> =
            users.map(|(name, password)| (name.to_owned(), Password(password.to_owned()))).collect();
        if users.is_empty() != modules.is_empty()
            || users.iter().any(|(name, password)| name.is_empty() || password.0.is_empty())
        {
            return Err(ValueError(format!("{ALLOWED}, without empty names or passwords")));
        }
        Ok(Users(users))
    }
    fn to_toml(&self) -> String {
        self.to_text().to_toml()
    }
    fn to_text(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| HIDDEN.to_owned())
    }
    const KIND: ConfigType = ConfigType::String;
}
