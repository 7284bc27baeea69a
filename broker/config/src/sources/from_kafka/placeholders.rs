//! References to config providers, which are resolved, and template placeholders, which are rejected.

use protocol::providers::Providers;

use super::{FromKafka, Given, refused};
use crate::settings::names::canonical;
use crate::settings::secrets::is_secret;
use crate::sources::ConfigError;

impl FromKafka {
    /// Resolves all values. A problem counts only if its setting is used: see [`FromKafka::resolved`].
    pub(super) fn resolve_values(&mut self) {
        let providers = Providers::declared(|name| Some(self.settings.get(&canonical(name))?.value.as_str()));
        for given in self.settings.values_mut() {
            let literal = providers.literal_part(&given.value);
            let expanded = match find(&literal, &given.name) {
                // An earlier release has created a directory of this name.
                Some(_) if given.name.starts_with("log_dir") && std::path::Path::new(&literal).exists() => {
                    continue;
                }
                Some(placeholder) => Err(advice(placeholder, &given.name)),
                None => providers.expand(&given.value, &|name| self.environment.get(name).cloned()),
            };
            match expanded {
                Ok(value) => given.value = value.trim().to_owned(),
                Err(reason) => drop(self.unresolved.insert(given.name.clone(), reason)),
            }
        }
    }

    /// The value, unless it has an unresolved reference or a placeholder.
    pub(super) fn resolved<'g>(&self, given: &'g Given) -> Result<&'g str, ConfigError> {
        self.unresolved.get(&given.name).map_or(Ok(&given.value), |reason| Err(refused(given, reason)))
    }
}

pub(super) fn advice(placeholder: &str, setting: &str) -> String {
    let remedy = match placeholder.strip_prefix("${").and_then(|rest| rest.split_once(':')) {
        Some((provider @ ("file" | "env"), _)) => {
            let class = if provider == "file" { "File" } else { "EnvVar" };
            format!(
                "add config.providers={provider} and config.providers.{provider}.class=org.apache.kafka.common.config.provider.{class}ConfigProvider"
            )
        }
        _ => "replace it with the value".to_owned(),
    };
    // What looks like a placeholder may be part of a password.
    let shown = if is_secret(setting) { "" } else { placeholder };
    format!("{}; {remedy}", format!("it contains an unexpanded placeholder {shown}").trim_end())
}

/// The first placeholder of a shell, of a template engine or of wurstmeister/kafka.
pub(super) fn find<'v>(value: &'v str, setting: &str) -> Option<&'v str> {
    let between = |open: &str, close: &str| {
        let start = value.find(open)?;
        let inner = &value[start + open.len()..];
        let end = inner.find(close).filter(|end| inner[..*end].contains(char::is_alphabetic))?;
        Some(&value[start..start + open.len() + end + close.len()])
    };
    let anywhere = between("${", "}").or_else(|| between("{{", "}}"));
    // Other values, such as passwords and regular expressions, can contain the remaining forms.
    let is_location = ["listeners", "host_name", "port", "voters", "servers", "_dir", "_dirs", "rack"]
        .iter()
        .any(|end| setting.ends_with(end));
    if anywhere.is_some() || !is_location {
        return anywhere;
    }
    let forms = [("_{", "}"), ("$(", ")"), ("{", "}"), ("<", ">"), ("`", "`"), ("@@", "@@"), ("%", "%:")];
    let variable = || value[value.find('$')?..].split([':', ',', '/']).next();
    forms.into_iter().find_map(|(open, close)| between(open, close)).or_else(variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_found_but_not_in_rules_and_passwords() {
        for placeholder in
            ["${HOST}", "{{ host }}", "_{HOSTNAME_COMMAND}", "$(hostname -i)", "<your.host>", "$HOST"]
        {
            assert_eq!(find(&format!("A://{placeholder}:9092"), "advertised_listeners"), Some(placeholder));
        }
        assert_eq!(find("A://[::1]:1,B://my_host:2", "listeners"), None);
        assert_eq!(find("RULE:^CN=(?<n>a_{2})$/$1/", "ssl_principal_mapping_rules"), None);
        assert_eq!(find("pa$$<w>{o}rd", "ssl_key_password"), None);
    }
}
