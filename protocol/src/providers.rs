//! Kafka's config providers (KIP-297, KIP-421): `${file:PATH:KEY}`, `${directory:PATH:FILE}` and `${env:NAME}` in the values of a properties file.

use std::collections::BTreeMap;
use std::path::Path;

use crate::properties;

/// The providers that a configuration declares.
#[derive(Debug, Default)]
pub struct Providers {
    classes: BTreeMap<String, String>,
}

impl Providers {
    /// Reads `config.providers` and `config.providers.NAME.class` through `setting`.
    pub fn declared<'s>(setting: impl Fn(&str) -> Option<&'s str>) -> Providers {
        let names = setting("config.providers").unwrap_or_default().split(',').map(str::trim);
        let class =
            |name| setting(&format!("config.providers.{name}.class")).unwrap_or_default().trim().to_owned();
        Providers {
            classes: names
                .filter(|name| !name.is_empty())
                .map(|name| (name.to_owned(), class(name)))
                .collect(),
        }
    }

    /// Replaces the references to declared providers. `variable` reads the environment. Results are not expanded again.
    ///
    /// # Errors
    /// A reference cannot be resolved. Kafka would keep it as the value.
    pub fn expand(&self, value: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
        self.replace(value, |class, argument| resolve(class, argument, variable))
    }

    /// The value without those references.
    pub fn literal_part(&self, value: &str) -> String {
        self.replace(value, |_, _| Ok(String::new())).unwrap_or_default()
    }

    fn replace(
        &self,
        value: &str,
        resolve: impl Fn(&str, &str) -> Result<String, String>,
    ) -> Result<String, String> {
        let (mut expanded, mut rest) = (String::new(), value);
        while let Some((before, opened)) = rest.split_once("${")
            && let Some((reference, after)) = opened.split_once('}')
        {
            expanded += before;
            let declared = reference
                .split_once(':')
                .and_then(|(name, argument)| Some((self.classes.get(name)?, argument)));
            expanded += &match declared {
                Some((class, argument)) => resolve(class, argument)
                    .map_err(|reason| format!("cannot resolve ${{{reference}}}: {reason}"))?,
                None => format!("${{{reference}}}"),
            };
            rest = after;
        }
        Ok(expanded + rest)
    }
}

fn resolve(class: &str, argument: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    let (path, key) = argument.split_once(':').unwrap_or(("", argument));
    match class.trim_start_matches("org.apache.kafka.common.config.provider.") {
        "EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider" => {
            variable(key).ok_or_else(|| "the environment variable is not set".to_owned())
        }
        "FileConfigProvider" => {
            let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
            let entries = properties::parse(&bytes).map_err(|error| error.to_string())?;
            let entry = entries.into_iter().rfind(|(name, _)| name == key);
            entry.map(|(_, value)| value).ok_or_else(|| "the file has no such key".to_owned())
        }
        "DirectoryConfigProvider" => {
            let bytes = std::fs::read(Path::new(path).join(key)).map_err(|error| error.to_string())?;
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
        Providers::declared(|name| match name {
            "config.providers" => Some("env, vault"),
            "config.providers.env.class" => {
                Some("org.apache.kafka.common.config.provider.EnvVarConfigProvider")
            }
            _ => Some("com.example.Vault"),
        })
    }

    #[test]
    fn what_cannot_be_resolved_is_an_error() {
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
