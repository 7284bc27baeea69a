//! Kafka's config providers (KIP-297, KIP-421): `${file:PATH:KEY}`, `${directory:PATH:FILE}` and
//! `${env:NAME}` in the values of a properties file.

use std::collections::BTreeMap;
use std::path::Path;

use regex::Regex;

use crate::properties;

/// The providers that a configuration declares.
#[derive(Debug, Default)]
pub struct Providers {
    by_name: BTreeMap<String, Provider>,
}

#[derive(Debug)]
struct Provider {
    class: String,
    /// A regular expression for the allowed variable names. Empty allows all.
    allowlist_pattern: String,
    /// A comma-separated list. Empty allows all paths.
    allowed_paths: String,
}

impl Provider {
    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        let is_inside = |allowed: &str| {
            !allowed.is_empty() && path.starts_with(allowed) && path.iter().all(|part| part != "..")
        };
        if !self.allowed_paths.is_empty() && !self.allowed_paths.split(',').map(str::trim).any(is_inside) {
            return Err("the file is not in the provider's allowed.paths".to_owned());
        }
        std::fs::read(path).map_err(|error| error.to_string())
    }

    fn check_variable(&self, name: &str) -> Result<(), String> {
        let pattern = Regex::new(&format!("^(?:{})$", self.allowlist_pattern))
            .map_err(|error| format!("allowlist.pattern: {error}"))?;
        match self.allowlist_pattern.is_empty() || pattern.is_match(name) {
            true => Ok(()),
            false => Err("the variable does not match the provider's allowlist.pattern".to_owned()),
        }
    }
}

impl Providers {
    /// Reads `config.providers` and `config.providers.NAME.*` through `setting`.
    pub fn from_settings<'s>(setting: impl Fn(&str) -> Option<&'s str>) -> Providers {
        let names = setting("config.providers").unwrap_or_default().split(',').map(str::trim);
        let provider = |name| {
            let [class, allowlist_pattern, allowed_paths] =
                ["class", "param.allowlist.pattern", "param.allowed.paths"].map(|key| {
                    setting(&format!("config.providers.{name}.{key}")).unwrap_or_default().trim().to_owned()
                });
            Provider { class, allowlist_pattern, allowed_paths }
        };
        Providers {
            by_name: names
                .filter(|name| !name.is_empty())
                .map(|name| (name.to_owned(), provider(name)))
                .collect(),
        }
    }

    /// Replaces the references to declared providers. `variable` reads the environment. Results are not
    /// expanded again.
    ///
    /// # Errors
    /// A reference cannot be resolved. Kafka would keep it as the value.
    pub fn expand(&self, value: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
        self.replace(value, |provider, argument| resolve(provider, argument, variable))
    }

    /// The value with all references to declared providers removed.
    pub fn literal_part(&self, value: &str) -> String {
        self.replace(value, |_, _| Ok(String::new())).unwrap_or_default()
    }

    fn replace(
        &self,
        value: &str,
        resolve: impl Fn(&Provider, &str) -> Result<String, String>,
    ) -> Result<String, String> {
        let (mut expanded, mut rest) = (String::new(), value);
        while let Some((before, opened)) = rest.split_once("${")
            && let Some((reference, after)) = opened.split_once('}')
        {
            expanded += before;
            let declared = reference
                .split_once(':')
                .and_then(|(name, argument)| Some((self.by_name.get(name)?, argument)));
            expanded += &match declared {
                Some((provider, argument)) => resolve(provider, argument)
                    .map_err(|reason| format!("cannot resolve ${{{reference}}}: {reason}"))?,
                None => format!("${{{reference}}}"),
            };
            rest = after;
        }
        Ok(expanded + rest)
    }
}

fn resolve(
    provider: &Provider,
    argument: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<String, String> {
    let (path, key) = argument.split_once(':').unwrap_or(("", argument));
    let class = &provider.class;
    match class.trim_start_matches("org.apache.kafka.common.config.provider.") {
        "EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider" => {
            provider.check_variable(key)?;
            variable(key).ok_or_else(|| "the environment variable is not set".to_owned())
        }
        "FileConfigProvider" => {
            let bytes = provider.read(Path::new(path))?;
            let entries = properties::parse(&bytes).map_err(|error| error.to_string())?;
            let entry = entries.into_iter().rfind(|(name, _)| name == key);
            entry.map(|(_, value)| value).ok_or_else(|| "the file has no such key".to_owned())
        }
        "DirectoryConfigProvider" => {
            let bytes = provider.read(&Path::new(path).join(key))?;
            Ok(properties::decode(&bytes))
        }
        _ => Err(format!(
            "the provider class {class:?} is not supported; use FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider of \
             org.apache.kafka.common.config.provider"
        )),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn providers() -> Providers {
        Providers::from_settings(|name| match name {
            "config.providers" => Some("env, vault"),
            "config.providers.env.class" => {
                Some("org.apache.kafka.common.config.provider.EnvVarConfigProvider")
            }
            "config.providers.vault.class" => Some("com.example.Vault"),
            _ => None,
        })
    }

    #[test]
    fn an_unresolvable_reference_is_an_error() {
        let error = |value| providers().expand(value, &|_| None).unwrap_err();
        assert_eq!(error("${env:A}"), "cannot resolve ${env:A}: the environment variable is not set");
        assert!(error("${vault:a:b}").contains("com.example.Vault"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_references_are_replaced_and_only_once(rest in "[$a:{}é]{0,20}", value in "(\\$\\{env:A\\}|.){0,5}") {
            let expanded = providers().expand(&format!("${{env:A}}{rest}"), &|_| Some(value.clone()));
            prop_assert_eq!(expanded, Ok(value + &rest));
        }
    }
}
