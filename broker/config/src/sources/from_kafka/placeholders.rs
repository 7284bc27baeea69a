//! References to config providers, which are resolved, and template placeholders, which are rejected.

use protocol::providers::Providers;

use super::{KafkaTranslation, RawSetting, has_data, rejected};
use crate::settings::Config;
use crate::settings::names::canonical;
use crate::settings::secrets::is_secret;
use crate::sources::ConfigError;

impl KafkaTranslation {
    /// Resolves all values. An error is only reported if its setting is used: see
    /// [`KafkaTranslation::resolved`].
    pub(super) fn resolve_values(&mut self) {
        let providers =
            Providers::from_settings(|name| Some(self.settings.get(&canonical(name))?.value.as_str()));
        for raw in self.settings.values_mut() {
            let literal = providers.literal_part(&raw.value);
            let expanded = match find(&literal, &raw.name) {
                // An earlier release has created a directory of this name.
                Some(_) if raw.name.starts_with("log_dir") && std::path::Path::new(&literal).exists() => {
                    continue;
                }
                Some(placeholder) => Err(error_message(placeholder, &raw.name)),
                None => providers
                    .expand(&raw.value, &|name| self.environment.get(name).cloned())
                    .map_err(|error| error.to_string()),
            };
            match expanded {
                Ok(value) => raw.value = value.trim().to_owned(),
                Err(reason) => drop(self.unresolved.insert(raw.name.clone(), reason)),
            }
        }
    }

    /// The value, unless it has an unresolved reference or a placeholder.
    pub(super) fn resolved<'g>(&self, raw: &'g RawSetting) -> Result<&'g str, ConfigError> {
        self.unresolved.get(&raw.name).map_or(Ok(&raw.value), |reason| Err(rejected(raw, reason)))
    }

    /// Reports ambiguous placeholders, such as `__HOST__`, and those in `zookeeper.connect` and `super.users`.
    pub(super) fn check_remaining_placeholders(&mut self, config: &Config, problems: &mut Vec<ConfigError>) {
        for raw in self.settings.clone().values() {
            let is_used = match raw.name.as_str() {
                "zookeeper_connect" => {
                    self.value("process_roles").is_none() && super::port_of(&raw.value).is_none()
                }
                name => {
                    !self.unresolved.contains_key(name)
                        && (name == "advertised_listeners" || !self.is_overridden(name))
                        && self.unused.iter().all(|unused| unused.raw.name != name)
                }
            };
            if let Some(placeholder) = find_remaining(&raw.value, &raw.name).filter(|_| is_used) {
                problems.extend(
                    self.reject_or_warn(raw, &error_message(placeholder, &raw.name), has_data(config)).err(),
                );
            }
        }
    }
}

pub(super) fn error_message(placeholder: &str, setting: &str) -> String {
    let remedy = match placeholder.strip_prefix("${").and_then(|rest| rest.split_once(':')) {
        Some((provider @ ("file" | "env"), _)) => {
            let class = if provider == "file" { "File" } else { "EnvVar" };
            format!(
                "add config.providers={provider} and config.providers.{provider}.class=org.apache.kafka.common.config.provider.{class}ConfigProvider"
            )
        }
        _ => "replace it with the value".to_owned(),
    };
    // An apparent placeholder may be part of a password.
    let shown = if is_secret(setting) { "" } else { placeholder };
    format!("{}; {remedy}", format!("it contains an unexpanded placeholder {shown}").trim_end())
}

/// The first placeholder of a shell, of a template engine or of wurstmeister/kafka.
pub(super) fn find<'v>(value: &'v str, setting: &str) -> Option<&'v str> {
    let unambiguous = between(value, "${", "}").or_else(|| between(value, "{{", "}}"));
    // Other values, such as passwords and regular expressions, can contain the remaining forms.
    if unambiguous.is_some() || !is_location(setting) {
        return unambiguous;
    }
    let forms = [("_{", "}"), ("$(", ")"), ("{", "}"), ("<", ">"), ("`", "`"), ("@@", "@@"), ("%", "%:")];
    let variable = || value[value.find('$')?..].split([':', ',', '/']).next();
    forms.into_iter().find_map(|(open, close)| between(value, open, close)).or_else(variable)
}

/// Finds the forms that [`find`] skips: `((HOST))`, `__HOST__` and `%HOST%`, and any placeholder among
/// ZooKeeper servers and super users.
fn find_remaining<'v>(value: &'v str, setting: &str) -> Option<&'v str> {
    let common_form = match setting {
        "zookeeper_connect" => find(value, "servers"),
        // A name can contain a dollar sign, as Windows machine accounts do.
        "super_users" => {
            value.split([';', ':', '=', ',']).map(str::trim).find(|word| word.starts_with(['$', '<']))
        }
        _ if is_location(setting) => None,
        _ => return None,
    };
    let is_upper_case =
        |found: &&str| !found.contains(|next: char| next.is_lowercase() || ":,/".contains(next));
    let marked = ["__", "%"].into_iter().find_map(|mark| between(value, mark, mark).filter(is_upper_case));
    common_form.or_else(|| between(value, "((", "))")).or(marked)
}

fn is_location(setting: &str) -> bool {
    ["listeners", "host_name", "port", "voters", "servers", "_dir", "_dirs", "rack"]
        .iter()
        .any(|end| setting.ends_with(end))
}

fn between<'v>(value: &'v str, open: &str, close: &str) -> Option<&'v str> {
    let start = value.find(open)?;
    let inner = &value[start + open.len()..];
    let end = inner.find(close).filter(|end| inner[..*end].contains(char::is_alphabetic))?;
    Some(&value[start..start + open.len() + end + close.len()])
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
        assert_eq!(find_remaining("A__B://a:1,C__D://[fe80::1%eth0]:2", "listeners"), None);
        assert_eq!(find_remaining("User:HOST$;User:CN=a,O=b", "super_users"), None);
    }
}
