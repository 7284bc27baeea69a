//! `sasl.kerberos.principal.to.local.rules`, with the semantics of Kafka's `KerberosShortNamer`.

use std::sync::LazyLock;

use regex::{Captures, Regex};

const RULES_BYTES_MAX: usize = 16 * 1024;

static RULE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^RULE:\[([0-9]):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?$")
        .expect("a valid pattern")
});
/// A reference such as `$1`, or an escaped character.
static REFERENCE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$([0-9])|\\(.)").expect("a valid pattern"));

/// Comma-separated rules: `DEFAULT`, or `RULE:[COMPONENTS:FORMAT](FILTER)s/PATTERN/REPLACEMENT/g/L`. The first one that applies decides.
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
    format: String,
    filter: Option<Regex>,
    substitution: Option<(Regex, String)>,
    is_global: bool,
    case: fn(&str) -> String,
}

impl LocalRules {
    /// The error names the invalid rule.
    pub fn parse(text: &str) -> Result<LocalRules, String> {
        if text.len() > RULES_BYTES_MAX {
            return Err(format!("Kerberos rules are longer than {RULES_BYTES_MAX} bytes"));
        }
        let rules = text.split(',').map(str::trim).filter(|rule| !rule.is_empty()).map(|rule| match rule {
            "DEFAULT" => Ok(Rule::Default),
            _ => Rewrite::parse(rule)
                .map(Rule::Rewrite)
                .map_err(|reason| format!("invalid Kerberos rule {rule:?}: {reason}")),
        });
        rules.collect::<Result<_, _>>().map(LocalRules)
    }

    /// The user name for `name[/host]@REALM`; none if no rule yields a simple name.
    pub fn user(&self, principal: &str, default_realm: &str) -> Option<String> {
        let (name, realm) = principal.split_once('@')?;
        let parts: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
        // An escaped separator must not pass for a real one.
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
    fn parse(rule: &str) -> Result<Rewrite, String> {
        let found =
            RULE.captures(rule).ok_or("expected DEFAULT or RULE:[N:FORMAT](FILTER)s/PATTERN/REPLACEMENT/")?;
        let part = |index| found.get(index).map(|part| part.as_str());
        let compile = |pattern: &str| Regex::new(pattern).map_err(|error| error.to_string());
        let components = digit(&found[1]);
        if REFERENCE
            .captures_iter(&found[2])
            .filter_map(|one| one.get(1))
            .any(|index| digit(index.as_str()) > components)
        {
            return Err("the format refers to a component that does not exist".to_owned());
        }
        Ok(Rewrite {
            components,
            format: found[2].to_owned(),
            filter: part(3).map(|filter| compile(&format!(r"\A(?:{filter})\z"))).transpose()?,
            substitution: part(4).map(compile).transpose()?.zip(part(5).map(str::to_owned)),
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
            let replace =
                |groups: &Captures<'_>| expand(replacement, |index| Some(groups.get(index)?.as_str()));
            name = pattern.replacen(&name, usize::from(!self.is_global), replace).into_owned();
        }
        Some((self.case)(&name))
    }
}

fn digit(text: &str) -> usize {
    text.parse().expect("the pattern matches one digit")
}

fn expand<'v>(template: &str, value: impl Fn(usize) -> Option<&'v str>) -> String {
    let replace = |found: &Captures<'_>| match found.get(1) {
        Some(index) => value(digit(index.as_str())).unwrap_or_default().to_owned(),
        None => found[2].to_owned(),
    };
    REFERENCE.replace_all(template, replace).into_owned()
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

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_user_name_is_always_simple(rule in r"RULE:\[[12]:[$01@a\\]{0,6}\](s/[a.*()@]{0,4}/[$1@é]{0,3}/g?)?", principal in "[aé/]{0,4}@R") {
            let user = LocalRules::parse(&rule).ok().and_then(|rules| rules.user(&principal, "R"));
            prop_assert!(user.is_none_or(|user| !user.is_empty() && !user.contains(['/', '@'])));
        }
    }
}
