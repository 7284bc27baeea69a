//! Name patterns that operators write: a literal name, a glob with `*` and `?`, or a regular expression
//! between slashes.

use std::fmt;

use crate::pattern::NamePattern;

#[derive(Debug, Clone)]
pub struct Pattern {
    text: String,
    /// `None` for a literal name.
    matcher: Option<NamePattern>,
}

impl Pattern {
    /// Parses `orders`, `orders-*` or `/orders-[0-9]+/`.
    ///
    /// # Errors
    /// Fails if the regular expression is invalid.
    pub fn parse(text: &str) -> Result<Pattern, String> {
        let regex = text.strip_prefix('/').and_then(|rest| rest.strip_suffix('/'));
        let matcher = match regex {
            Some(regex) => Some(
                NamePattern::compile(regex)
                    .map_err(|reason| format!("invalid regular expression: {reason}"))?,
            ),
            None if text.contains(['*', '?']) => {
                Some(NamePattern::compile(&glob_to_regex(text)).map_err(|error| error.to_string())?)
            }
            None => None,
        };
        Ok(Pattern { text: text.to_owned(), matcher })
    }

    /// Returns the name if the pattern is a literal.
    pub fn name(&self) -> Option<&str> {
        self.matcher.is_none().then_some(self.text.as_str())
    }

    pub fn matches(&self, name: &str) -> bool {
        match &self.matcher {
            Some(matcher) => matcher.is_match(name),
            None => self.text == name,
        }
    }

    /// Whether the pattern's text starts with `prefix`, which shows that names with that prefix are selected
    /// deliberately.
    pub fn starts_with(&self, prefix: &str) -> bool {
        self.text.trim_start_matches('/').starts_with(prefix)
    }

    /// Like [`Pattern::starts_with`], for a suffix.
    pub fn ends_with(&self, suffix: &str) -> bool {
        self.text.trim_end_matches('/').ends_with(suffix)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// `*` matches any text, and `?` one character.
fn glob_to_regex(glob: &str) -> String {
    let mut regex = String::from("(?s)");
    for character in glob.chars() {
        match character {
            '*' => regex.push_str(".*"),
            '?' => regex.push('.'),
            other => regex.push_str(&escaped(other)),
        }
    }
    regex
}

fn escaped(character: char) -> String {
    match character {
        plain if plain.is_alphanumeric() || plain == '_' => plain.to_string(),
        other => format!("\\x{{{:x}}}", u32::from(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matching<'a>(pattern: &str, names: &[&'a str]) -> Vec<&'a str> {
        let pattern = Pattern::parse(pattern).expect("a pattern");
        names.iter().copied().filter(|name| pattern.matches(name)).collect()
    }

    #[test]
    fn patterns_match_whole_names() {
        let names = ["orders", "orders-1", "orders.1", "my-orders", "Orders"];
        assert_eq!(matching("orders", &names), ["orders"]);
        assert_eq!(matching("orders*", &names), ["orders", "orders-1", "orders.1"]);
        assert_eq!(matching("orders.?", &names), ["orders.1"]);
        assert_eq!(matching("/orders.1/", &names), ["orders-1", "orders.1"]);
        assert_eq!(matching("/(?i)orders/", &names), ["orders", "Orders"]);
        assert_eq!(matching("*", &["a\nb", "", "[x]"]), ["a\nb", "", "[x]"]);
        assert_eq!(matching("[?]*", &["[x] y", "x"]), ["[x] y"]);
    }

    #[test]
    fn an_invalid_regular_expression_is_rejected_with_a_reason() {
        assert!(Pattern::parse("/(/").is_err_and(|reason| reason.contains("invalid regular expression")));
        assert_eq!(Pattern::parse("a(b").expect("a name").name(), Some("a(b"));
    }
}
