//! `sasl.kerberos.principal.to.local.rules`, with the semantics of Kafka's `KerberosShortNamer`.

use std::sync::LazyLock;

use protocol::java_regex::{self, InvalidReplacement};
use regex::Regex;

const RULES_BYTES_MAX: usize = 16 * 1024;

static RULE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^RULE:\[([0-9]):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?$")
        .expect("a valid pattern")
});
/// A token of a format: a reference such as `$1`, or text. A backslash has no special meaning there.
static FORMAT_TOKEN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$([0-9]*)|[^$]+").expect("a valid pattern"));

/// Comma-separated rules: `DEFAULT`, or `RULE:[COMPONENTS:FORMAT](FILTER)s/PATTERN/REPLACEMENT/g/L`. The
/// first one that applies decides.
#[derive(Debug)]
pub struct LocalRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    Default,
    Rewrite(Rewrite),
}

#[derive(Debug)]
struct Rewrite {
    components: usize,
    format: Vec<Piece>,
    filter: Option<Regex>,
    substitution: Option<(Regex, String)>,
    is_global: bool,
    case: fn(&str) -> String,
}

/// A part of a format.
#[derive(Debug)]
enum Piece {
    Text(String),
    /// The index of a component; 0 is the realm.
    Reference(usize),
}

/// Why a list of rules cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    #[error("Kerberos rules are longer than {RULES_BYTES_MAX} bytes")]
    TooLong,
    #[error("invalid Kerberos rule {rule:?}: {problem}")]
    InvalidRule { rule: String, problem: RuleProblem },
}

/// Why a single rule is invalid.
#[derive(Debug, thiserror::Error)]
pub enum RuleProblem {
    #[error("expected DEFAULT or RULE:[N:FORMAT](FILTER)s/PATTERN/REPLACEMENT/")]
    Syntax,
    #[error("{0} in the format does not refer to a component")]
    UnknownComponent(String),
    #[error(transparent)]
    Replacement(#[from] InvalidReplacement),
    #[error(transparent)]
    Pattern(#[from] regex::Error),
}

impl LocalRules {
    /// The error names the invalid rule.
    pub fn parse(text: &str) -> Result<LocalRules, RulesError> {
        if text.len() > RULES_BYTES_MAX {
            return Err(RulesError::TooLong);
        }
        let rules = text.split(',').map(str::trim).filter(|rule| !rule.is_empty()).map(|rule| match rule {
            "DEFAULT" => Ok(Rule::Default),
            _ => Rewrite::parse(rule)
                .map(Rule::Rewrite)
                .map_err(|problem| RulesError::InvalidRule { rule: rule.to_owned(), problem }),
        });
        rules.collect::<Result<_, _>>().map(LocalRules)
    }

    /// The user name for `name[/host]@REALM`; none if no rule yields a simple name.
    pub fn user(&self, principal: &str, default_realm: &str) -> Option<String> {
        let (name, realm) = principal.split_once('@')?;
        let parts: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
        // An escaped separator must not be mistaken for a real one.
        if parts.len() > 3 || principal.contains('\\') || realm.contains(['/', '@']) {
            return None;
        }
        let user = self.0.iter().find_map(|rule| match rule {
            Rule::Default => (realm == default_realm).then(|| parts[1].to_owned()),
            Rule::Rewrite(rewrite) => rewrite.apply(&parts).filter(|_| !java_regex::is_ambiguous(principal)),
        });
        user.filter(|user| !user.is_empty() && !user.contains(['/', '@']))
    }
}

impl Rewrite {
    fn parse(rule: &str) -> Result<Rewrite, RuleProblem> {
        let found = RULE.captures(rule).ok_or(RuleProblem::Syntax)?;
        let part = |index| found.get(index).map(|part| part.as_str());
        let components = found[1].parse().expect("the pattern matches one digit");
        let substitution = match part(4).map(java_regex::compile).transpose()? {
            Some(pattern) => {
                let replacement = java_regex::translate_replacement(&found[5], &pattern)?;
                Some((pattern, replacement))
            }
            None => None,
        };
        Ok(Rewrite {
            components,
            format: parse_format(&found[2], components)?,
            filter: part(3).map(java_regex::compile_anchored).transpose()?,
            substitution,
            is_global: part(6).is_some(),
            case: match part(7) {
                Some("L") => str::to_lowercase,
                Some(_) => str::to_uppercase,
                None => str::to_owned,
            },
        })
    }

    /// `parts` are the realm and the components.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() != self.components + 1 {
            return None;
        }
        let pieces = self.format.iter().map(|piece| match piece {
            Piece::Text(text) => text.as_str(),
            Piece::Reference(index) => parts[*index],
        });
        let mut name: String = pieces.collect();
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        if let Some((pattern, replacement)) = &self.substitution {
            name = substitute(&name, pattern, replacement, self.is_global);
        }
        Some((self.case)(&name))
    }
}

fn parse_format(format: &str, components: usize) -> Result<Vec<Piece>, RuleProblem> {
    let pieces = FORMAT_TOKEN.captures_iter(format).map(|token| match token.get(1) {
        None => Ok(Piece::Text(token[0].to_owned())),
        Some(digits) => match digits.as_str().parse::<usize>() {
            Ok(index) if index <= components => Ok(Piece::Reference(index)),
            _ => Err(RuleProblem::UnknownComponent(token[0].to_owned())),
        },
    });
    pieces.collect()
}

/// Unlike `Regex::replace_all`, Java also replaces an empty match that directly follows another match.
fn substitute(name: &str, pattern: &Regex, replacement: &str, is_global: bool) -> String {
    let (mut result, mut copied, mut from) = (String::new(), 0, Some(0));
    while let Some(groups) = from.and_then(|from| pattern.captures_at(name, from)) {
        let found = groups.get(0).expect("group 0 is the match");
        result += &name[copied..found.start()];
        groups.expand(replacement, &mut result);
        copied = found.end();
        from = match (is_global, found.is_empty()) {
            (false, _) => None,
            (true, false) => Some(copied),
            (true, true) => name[copied..].chars().next().map(|next| copied + next.len_utf8()),
        };
    }
    result + &name[copied..]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn the_first_rule_that_applies_decides() {
        let rules = r"RULE:[1:$1@$0](.*@AD\.TEST)s/@.*///L, RULE:[2:$1-$2](app-.*)s/(a)/$1x/g, RULE:[1:$1@$0](raw@.*), DEFAULT";
        let rules = LocalRules::parse(rules).unwrap();
        for (principal, user) in [
            ("Ann@AD.TEST", Some("ann")),
            ("app/a@OTHER", Some("axpp-ax")),
            ("bob/host@HOME", Some("bob")),
            ("\u{212a}ate@AD.TEST", None),
            ("bob@OTHER", None),
            ("raw@HOME", None),
            ("a/b/c@HOME", None),
            (r"admin\/x@HOME", None),
        ] {
            assert_eq!(rules.user(principal, "HOME").as_deref(), user, "{principal}");
        }
        for invalid in ["default", "RULE:[1:$2]", "RULE:[1:$1]([)", "RULE:[1:$1]s/a/b"] {
            assert!(LocalRules::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn formats_and_replacements_expand_as_in_kafka() {
        for (rule, user) in [
            (r"RULE:[1:CORP\$1]", r"CORP\ann"),
            (r"RULE:[1:\x$01]", r"\xann"),
            (r"RULE:[1:$1]s/(.+)/CORP\\$1\$/", r"CORP\ann$"),
            (r"RULE:[1:$1]s/(?<name>.+)/x-${name}/", "x-ann"),
            (r"RULE:[1:$1]s/(.+)/$10/", "ann0"),
            (r"RULE:[1:$1]s/()()()()()()()()()(.+)/$100/", "ann0"),
            (r"RULE:[1:$1]s/n/x/", "axn"),
            (r"RULE:[1:$1]([\w-.]+)s/\p{Alnum}/x/", "xnn"),
            (r"RULE:[1:$1]s/(.*)/$1x/g", "annxx"),
        ] {
            assert_eq!(LocalRules::parse(rule).unwrap().user("ann@R", "R").as_deref(), Some(user), "{rule}");
        }
    }

    #[test]
    fn a_reference_that_kafka_cannot_expand_is_rejected() {
        for rule in [
            "RULE:[1:$10]",
            "RULE:[1:$user]",
            "RULE:[1:$1]s/(.+)/user$2/",
            "RULE:[1:$1]s/(.+)/${name}/",
            "RULE:[1:$1]s/(.+)/$name/",
            r"RULE:[1:$1]s/(.+)/$1\/",
        ] {
            assert!(LocalRules::parse(rule).is_err(), "{rule}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_user_name_is_always_simple(rule in r"RULE:\[[12]:[$01@a\\]{0,6}\](s/[a.*()@]{0,4}/[$1@é]{0,3}/g?)?", principal in "[aé/]{0,4}@R") {
            let user = LocalRules::parse(&rule).ok().and_then(|rules| rules.user(&principal, "R"));
            prop_assert!(user.is_none_or(|user| !user.is_empty() && !user.contains(['/', '@'])));
        }
    }
}
