//! Backslashes in variables. Kafka's images copy each value into a properties file, so Kafka reads `\\` as
//! one backslash. Release 0.2.0 took values literally.

use coord::security::mapping::SubjectMapping;
use protocol::properties;

use super::{KafkaTranslation, START_SCRIPT_VARIABLES};
use crate::sources::ConfigError;
use crate::sources::merged::MergedConfig;

/// Suffixes of settings that release 0.2.0 did not use. The image's `kafka-server-start` has the same list.
const CREDENTIALS: [&str; 6] =
    ["_password", "_jaas_config", "_keystore_key", "_certificate_chain", "_certificates", "_local_rules"];

const MAPPING_RULES: &str = "ssl_principal_mapping_rules";

/// The value as Java reads it from a properties file, except that a line break does not end it.
fn unescaped(value: &str) -> Option<String> {
    let mut text = String::from("value=");
    for line in value.lines() {
        let is_continued = (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
        text.extend([line, if is_continued { "\n" } else { "\\n" }]);
    }
    let (_, parsed) = properties::parse(text.as_bytes()).ok()?.pop()?;
    Some(parsed.trim().to_owned())
}

impl KafkaTranslation {
    pub(super) fn unescape_credentials(&mut self) {
        for raw in self.settings.values_mut().filter(|raw| raw.is_variable() && raw.value.contains('\\')) {
            let name = raw.name.as_str();
            if CREDENTIALS.iter().any(|end| name.ends_with(end))
                && !START_SCRIPT_VARIABLES.contains(&name)
                && let Some(value) = unescaped(&raw.value)
            {
                raw.value = value;
            }
        }
    }

    /// These settings name principals, which must not change in an upgrade.
    pub(super) fn finalize_escapes(&mut self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        for name in [MAPPING_RULES, "super_users"] {
            let Some(raw) = self.value(name).filter(|raw| raw.is_variable() && raw.value.contains('\\'))
            else {
                continue;
            };
            let is_effective = merged.origins.get(name).is_some_and(|origin| origin.starts_with(&raw.origin));
            let Some(value) = unescaped(&raw.value).filter(|_| is_effective) else { continue };
            let was_invalid = name == MAPPING_RULES && SubjectMapping::parse(&raw.value).is_err();
            if was_invalid || self.follows_kafka(&merged.config) {
                merged.apply(&raw.origin, name, &value)?;
            } else if raw.value.contains("\\\\") {
                self.warnings.push(format!(
                    "{} keeps its double backslashes, as in release 0.2.0; for the meaning that it has in Kafka's images, set it to {value}",
                    raw.origin
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_continuation_lines_are_read_as_in_a_properties_file() {
        for (value, expected) in
            [(r"a\\.b\,c", r"a\.b,c"), ("a \\\n  b", "a b"), ("a\\\\\nb=c\\n#d", "a\\\nb=c\n#d")]
        {
            assert_eq!(unescaped(value).as_deref(), Some(expected));
        }
        assert_eq!(unescaped(r"C:\users"), None);
    }
}
