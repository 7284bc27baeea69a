//! The mapping of client certificate subjects to user names (`ssl.principal.mapping.rules`, KIP-371).
//!
//! Rules are separated by commas, and the first whose pattern matches the whole subject applies:
//! `RULE:^CN=(.*?),.*$/$1/L, DEFAULT`. `L` and `U` convert the result to lowercase or uppercase; `DEFAULT`
//! yields the subject itself.

use protocol::java_regex::{self, InvalidReplacement};
use regex::Regex;

const RULES_BYTES_MAX: usize = 16 * 1024;

/// An ordered list of mapping rules.
#[derive(Debug, Clone)]
pub struct SubjectMapping(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Replace { pattern: Regex, replacement: String, case: Option<Case> },
}

#[derive(Debug, Clone, Copy)]
enum Case {
    Lower,
    Upper,
}

/// Why a list of rules cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum MappingError {
    #[error("rules are longer than {RULES_BYTES_MAX} bytes")]
    TooLong,
    #[error(
        "invalid rule {0:?}: expected DEFAULT, or RULE:pattern/replacement/ optionally followed by L or U"
    )]
    InvalidRule(String),
    #[error(transparent)]
    InvalidReplacement(#[from] InvalidReplacement),
    #[error(transparent)]
    InvalidPattern(#[from] regex::Error),
}

impl SubjectMapping {
    /// Parses a list of rules. An empty list is equivalent to `DEFAULT`.
    ///
    /// # Errors
    /// The text is too long, or has an invalid rule or pattern.
    pub fn parse(text: &str) -> Result<SubjectMapping, MappingError> {
        if text.len() > RULES_BYTES_MAX {
            return Err(MappingError::TooLong);
        }
        let mut rules = Vec::new();
        let separators: &[char] = &[',', ' ', '\t', '\r', '\n'];
        let mut rest = text.trim_start_matches(separators);
        while !rest.is_empty() {
            let invalid = || MappingError::InvalidRule(rest.to_owned());
            if let Some(after) = rest.strip_prefix("DEFAULT") {
                rules.push(Rule::Default);
                rest = after.trim_start_matches(separators);
                continue;
            }
            let (pattern, after) = rest.strip_prefix("RULE:").and_then(split_at_slash).ok_or_else(invalid)?;
            let (replacement, after) = split_at_slash(after).ok_or_else(invalid)?;
            let case = match after.chars().next() {
                Some('L') => Some(Case::Lower),
                Some('U') => Some(Case::Upper),
                _ => None,
            };
            let after = if case.is_some() { &after[1..] } else { after };
            if !after.is_empty() && !after.starts_with(separators) {
                return Err(invalid());
            }
            let pattern = java_regex::compile_anchored(pattern)?;
            let replacement = java_regex::translate_replacement(replacement, &pattern)?;
            rules.push(Rule::Replace { pattern, replacement, case });
            rest = after.trim_start_matches(separators);
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(SubjectMapping(rules))
    }

    /// Maps a subject to a user name. Returns `None` if no rule matches.
    pub fn name(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { pattern, replacement, case } => {
                let captures = pattern.captures(subject).filter(|_| !java_regex::is_ambiguous(subject))?;
                let mut name = String::new();
                captures.expand(replacement, &mut name);
                Some(match case {
                    Some(Case::Lower) => name.to_lowercase(),
                    Some(Case::Upper) => name.to_uppercase(),
                    None => name,
                })
            }
        })
    }
}

/// Splits the text at the first unescaped slash.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'/' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    Some((&text[..end], &text[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_gives_the_name() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, RULE:^CN=(.*?),OU=(.*?),O=x$/$1@$2/L,\n DEFAULT";
        let mapping = SubjectMapping::parse(rules).unwrap();
        let name = |subject: &str| mapping.name(subject).unwrap();
        assert_eq!(name("CN=orders,OU=ServiceUsers,O=x"), "orders");
        assert_eq!(name("CN=Alice,OU=Admin,O=x"), "alice@admin");
        assert_eq!(name("CN=Bob,O=y"), "CN=Bob,O=y");
        assert_eq!(SubjectMapping::parse("").unwrap().name("CN=a"), Some("CN=a".to_owned()));
        assert_eq!(SubjectMapping::parse("RULE:^CN=(a)$/$1x\\$/U").unwrap().name("CN=b"), None);
    }

    #[test]
    fn patterns_have_the_syntax_of_java() {
        let mapping = SubjectMapping::parse(r"RULE:CN=([\w-.]+),\QO=a.b\E/$1/L").unwrap();
        assert_eq!(mapping.name("CN=Kate-1.x,O=a.b").unwrap(), "kate-1.x");
    }

    #[test]
    fn a_subject_that_only_resembles_another_does_not_get_its_name() {
        let mapping = SubjectMapping::parse("RULE:(?i)CN=([a-z]+).*/$1/L").unwrap();
        assert_eq!(mapping.name("CN=Kate,O=a").unwrap(), "kate");
        assert_eq!([mapping.name("CN=\u{212a}ate"), mapping.name("CN=Kate\u{2028}x")], [None, None]);
    }

    #[test]
    fn a_group_reference_takes_the_longest_valid_number() {
        let name = |rule: &str| SubjectMapping::parse(rule).unwrap().name("CN=ann").unwrap();
        assert_eq!(name("RULE:CN=(.*)/$10/"), "ann0");
        assert_eq!(name("RULE:(CN)=()()()()()()()()(.*)/$10/"), "ann");
    }

    #[test]
    fn a_reference_to_a_missing_group_is_rejected() {
        for replacement in ["$2", "${nc}", "$1@$4", "$nc", "${cn", "$(1)", "$1$", "$$1"] {
            let result = SubjectMapping::parse(&format!("RULE:CN=(?<cn>.*)/{replacement}/"));
            assert!(matches!(result, Err(MappingError::InvalidReplacement(_))), "{replacement}");
        }
        let mapping = SubjectMapping::parse(r"RULE:CN=(?<cn>.*)/${cn}\$4-$cn/").unwrap();
        assert_eq!(mapping.name("CN=ann").unwrap(), "ann$4-ann");
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for invalid in ["RULE:a/b", "RULE:(/x/", "default", "RULE:a/b/X"] {
            assert!(SubjectMapping::parse(invalid).is_err(), "{invalid}");
        }
    }
}
