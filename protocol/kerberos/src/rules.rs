//! `sasl.kerberos.principal.to.local.rules`, with the semantics of Kafka's `KerberosShortNamer`.

use std::sync::LazyLock;

use regex::Regex;

const RULES_BYTES_MAX: usize = 16 * 1024;

static RULE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^RULE:\[([0-9]):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?$")
        .expect("a valid pattern")
});
/// A token of a format: a reference such as `$1`, or text. A backslash has no special meaning there.
static FORMAT_TOKEN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$([0-9]*)|[^$]+").expect("a valid pattern"));
/// A token of a replacement, in the syntax of Java's `Matcher`: `$1`, `${name}`, an escaped character, text,
/// or a stray `$` or `\`.
static REPLACEMENT_TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\$([0-9]+)|\$\{([0-9A-Za-z]+)\}|\\(.)|([^$\\]+)|[$\\]").expect("a valid pattern")
});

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
    substitution: Option<(Regex, Vec<Piece>)>,
    is_global: bool,
    case: fn(&str) -> String,
}

/// A part of a format or a replacement.
#[derive(Debug)]
enum Piece {
    Text(String),
    /// The index of a component or a capturing group.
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
    #[error("{0} in the replacement does not refer to a group")]
    UnknownGroup(String),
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
            Rule::Rewrite(rewrite) => rewrite.apply(&parts),
        });
        user.filter(|user| !user.is_empty() && !user.contains(['/', '@']))
    }
}

impl Rewrite {
    fn parse(rule: &str) -> Result<Rewrite, RuleProblem> {
        let found = RULE.captures(rule).ok_or(RuleProblem::Syntax)?;
        let part = |index| found.get(index).map(|part| part.as_str());
        let components = found[1].parse().expect("the pattern matches one digit");
        let substitution = match part(4).map(Regex::new).transpose()? {
            Some(pattern) => {
                let replacement = parse_replacement(&found[5], &pattern)?;
                Some((pattern, replacement))
            }
            None => None,
        };
        Ok(Rewrite {
            components,
            format: parse_format(&found[2], components)?,
            filter: part(3).map(|filter| Regex::new(&format!(r"\A(?:{filter})\z"))).transpose()?,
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
        let mut name = expand(&self.format, |index| parts.get(index).copied());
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

/// A reference to a missing group is an error. Expanding it to nothing could give all principals the same
/// name.
fn parse_replacement(replacement: &str, pattern: &Regex) -> Result<Vec<Piece>, RuleProblem> {
    let mut pieces = Vec::new();
    for token in REPLACEMENT_TOKEN.captures_iter(replacement) {
        let part = |index| token.get(index).map(|part| part.as_str());
        let invalid = || RuleProblem::UnknownGroup(token[0].to_owned());
        if let Some(digits) = part(1) {
            // Java takes as many digits as still name a group.
            let numbers = (1..=digits.len()).map_while(|end| {
                let index = digits[..end].parse::<usize>().ok()?;
                (index < pattern.captures_len()).then_some((index, &digits[end..]))
            });
            let (index, rest) = numbers.last().ok_or_else(invalid)?;
            pieces.extend([Piece::Reference(index), Piece::Text(rest.to_owned())]);
        } else if let Some(name) = part(2) {
            let index = pattern.capture_names().position(|known| known == Some(name));
            pieces.push(Piece::Reference(index.ok_or_else(invalid)?));
        } else {
            pieces.push(Piece::Text(part(3).or(part(4)).ok_or_else(invalid)?.to_owned()));
        }
    }
    Ok(pieces)
}

/// Unlike `Regex::replace_all`, Java also replaces an empty match that directly follows another match.
fn substitute(name: &str, pattern: &Regex, replacement: &[Piece], is_global: bool) -> String {
    let (mut result, mut copied, mut from) = (String::new(), 0, Some(0));
    while let Some(groups) = from.and_then(|from| pattern.captures_at(name, from)) {
        let found = groups.get(0).expect("group 0 is the match");
        result += &name[copied..found.start()];
        result += &expand(replacement, |index| Some(groups.get(index)?.as_str()));
        copied = found.end();
        from = match (is_global, found.is_empty()) {
            (false, _) => None,
            (true, false) => Some(copied),
            (true, true) => name[copied..].chars().next().map(|next| copied + next.len_utf8()),
        };
    }
    result + &name[copied..]
}

fn expand<'v>(pieces: &[Piece], value: impl Fn(usize) -> Option<&'v str>) -> String {
    let mut result = String::new();
    for piece in pieces {
        match piece {
            Piece::Text(text) => result += text,
            Piece::Reference(index) => result += value(*index).unwrap_or_default(),
        }
    }
    result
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
