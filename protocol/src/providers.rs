//! Kafka's config providers (KIP-297, KIP-421): `${file:PATH:KEY}`, `${directory:PATH:FILE}` and
//! `${env:NAME}` in the values of a properties file.

use std::collections::BTreeMap;
use std::path::Path;

use crate::java_regex;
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

/// A `${reference}` for which its provider has no value.
#[derive(Debug, thiserror::Error)]
#[error("cannot resolve ${{{reference}}}: {error}")]
pub struct UnresolvedReference {
    pub reference: String,
    pub error: ProviderError,
}

/// Why a provider has no value.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error(
        "the provider class {0:?} is not supported; use FileConfigProvider, DirectoryConfigProvider or \
         EnvVarConfigProvider of org.apache.kafka.common.config.provider"
    )]
    UnsupportedClass(String),
    #[error("allowlist.pattern: {0}")]
    InvalidAllowlist(regex::Error),
    #[error("the variable does not match the provider's allowlist.pattern")]
    VariableNotAllowed,
    #[error("the environment variable is not set")]
    VariableNotSet,
    #[error("the file is not in the provider's allowed.paths")]
    PathNotAllowed,
    #[error(transparent)]
    Unreadable(#[from] std::io::Error),
    #[error("{0}")]
    Properties(properties::PropertiesError),
    #[error("the file has no such key")]
    UnknownKey,
}

impl Provider {
    fn read(&self, path: &Path) -> Result<Vec<u8>, ProviderError> {
        let is_inside = |allowed: &str| {
            !allowed.is_empty() && path.starts_with(allowed) && path.iter().all(|part| part != "..")
        };
        if !self.allowed_paths.is_empty() && !self.allowed_paths.split(',').map(str::trim).any(is_inside) {
            return Err(ProviderError::PathNotAllowed);
        }
        Ok(std::fs::read(path)?)
    }

    fn check_variable(&self, name: &str) -> Result<(), ProviderError> {
        let pattern =
            java_regex::compile_anchored(&self.allowlist_pattern).map_err(ProviderError::InvalidAllowlist)?;
        match self.allowlist_pattern.is_empty() || pattern.is_match(name) {
            true => Ok(()),
            false => Err(ProviderError::VariableNotAllowed),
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

    /// Replaces the references to declared providers. `env_var` reads the environment. Results are not
    /// expanded again.
    ///
    /// # Errors
    /// A reference cannot be resolved. Kafka would keep it as the value.
    pub fn expand(
        &self,
        value: &str,
        env_var: &dyn Fn(&str) -> Option<String>,
    ) -> Result<String, UnresolvedReference> {
        self.replace(value, |provider, argument| resolve(provider, argument, env_var))
    }

    /// The value with all references to declared providers removed.
    pub fn literal_part(&self, value: &str) -> String {
        self.replace(value, |_, _| Ok(String::new())).unwrap_or_default()
    }

    fn replace(
        &self,
        value: &str,
        resolve: impl Fn(&Provider, &str) -> Result<String, ProviderError>,
    ) -> Result<String, UnresolvedReference> {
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
                    .map_err(|error| UnresolvedReference { reference: reference.to_owned(), error })?,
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
    env_var: &dyn Fn(&str) -> Option<String>,
) -> Result<String, ProviderError> {
    let (path, key) = argument.split_once(':').unwrap_or(("", argument));
    let class = &provider.class;
    match class.trim_start_matches("org.apache.kafka.common.config.provider.") {
        "EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider" => {
            provider.check_variable(key)?;
            env_var(key).ok_or(ProviderError::VariableNotSet)
        }
        "FileConfigProvider" => {
            let bytes = provider.read(Path::new(path))?;
            let entries = properties::parse(&bytes).map_err(ProviderError::Properties)?;
            let entry = entries.into_iter().rfind(|(name, _)| name == key);
            entry.map(|(_, value)| value).ok_or(ProviderError::UnknownKey)
        }
        "DirectoryConfigProvider" => {
            let bytes = provider.read(&Path::new(path).join(key))?;
            Ok(properties::decode(&bytes))
        }
        _ => Err(ProviderError::UnsupportedClass(class.clone())),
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
        let error = |value| providers().expand(value, &|_| None).unwrap_err().to_string();
        assert_eq!(error("${env:A}"), "cannot resolve ${env:A}: the environment variable is not set");
        assert!(error("${vault:a:b}").contains("com.example.Vault"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_references_are_replaced_and_only_once(rest in "[$a:{}é]{0,20}", value in "(\\$\\{env:A\\}|.){0,5}") {
            let expanded = providers().expand(&format!("${{env:A}}{rest}"), &|_| Some(value.clone()));
            prop_assert_eq!(expanded.unwrap(), value + &rest);
        }
    }
}
