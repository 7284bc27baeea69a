//! Regular expressions for topic subscriptions, transactional ids and other names.
//!
//! Kafka uses RE2J. Its syntax matches that of the `regex` crate except for `\Q…\E` quoting and ASCII-only
//! classes such as `\w`, which are translated, and constructs that are rare in such patterns (`&&`, `--` and
//! `~~` inside brackets, `\C`). Both match in linear time.

use std::collections::BTreeSet;

use protocol::java_regex;
use regex::{Regex, RegexBuilder};
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, Flag};

const MAX_PATTERN_BYTES: usize = 8 * 1024;
/// The largest compiled pattern, in bytes.
const MAX_COMPILED_BYTES: usize = 1024 * 1024;
/// The maximum nesting depth of a pattern.
const MAX_NESTING: u32 = 64;
/// The maximum number of classes in a case-insensitive pattern that has a non-ASCII class. Folding such a
/// class takes milliseconds, and the library does it before it applies its size limit.
const MAX_FOLDED_CLASSES: usize = 32;

/// Why a pattern cannot be compiled.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum PatternError {
    #[error("pattern is longer than {MAX_PATTERN_BYTES} bytes")]
    TooLong,
    #[error("case-insensitive pattern has more than {MAX_FOLDED_CLASSES} character classes")]
    TooManyFoldedClasses,
    #[error("{}", reason(.0))]
    Invalid(regex::Error),
}

/// A compiled pattern, which matches whole names only.
#[derive(Debug, Clone)]
pub struct NamePattern(Regex);

impl NamePattern {
    /// Compiles a pattern, or returns the reason why it is invalid.
    pub fn compile(pattern: &str) -> Result<Self, PatternError> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(PatternError::TooLong);
        }
        let pattern = java_regex::translate(pattern);
        // Ignore syntax errors here: compiling the pattern below reports them.
        if let Ok(tree) = ParserBuilder::new().nest_limit(MAX_NESTING).build().parse(&pattern) {
            ast::visit(&tree, CaseFolding::default())?;
        }
        // Compile the bare pattern first, so that unbalanced parentheses cannot escape the enclosing group.
        let unanchored = build(&pattern)?;
        let anchored = build(&format!(r"\A(?:{})\z", unanchored.as_str()))?;
        Ok(NamePattern(anchored))
    }

    /// Whether the pattern matches the whole name.
    pub fn is_match(&self, name: &str) -> bool {
        self.0.is_match(name)
    }

    /// Returns the names that match.
    pub fn resolve<'a>(&self, names: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
        names.filter(|name| self.is_match(name)).map(str::to_owned).collect()
    }
}

fn build(pattern: &str) -> Result<Regex, PatternError> {
    RegexBuilder::new(pattern)
        .size_limit(MAX_COMPILED_BYTES)
        .dfa_size_limit(MAX_COMPILED_BYTES)
        .nest_limit(MAX_NESTING)
        .build()
        .map_err(PatternError::Invalid)
}

/// The library's message quotes the pattern and marks the position. Only its last line is the reason.
fn reason(error: &regex::Error) -> String {
    error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

/// Enforces [`MAX_FOLDED_CLASSES`].
#[derive(Default)]
struct CaseFolding {
    ignores_case: bool,
    exceeds_ascii: bool,
    classes: usize,
}

impl ast::Visitor for CaseFolding {
    type Output = ();
    type Err = PatternError;

    fn visit_pre(&mut self, node: &Ast) -> Result<(), PatternError> {
        let flags = match node {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        self.ignores_case |= flags.and_then(|flags| flags.flag_state(Flag::CaseInsensitive)) == Some(true);
        self.exceeds_ascii |= matches!(node, Ast::ClassUnicode(_));
        self.classes += usize::from(matches!(node, Ast::ClassUnicode(_) | Ast::ClassBracketed(_)));
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), PatternError> {
        self.exceeds_ascii |= match item {
            ClassSetItem::Range(range) => !range.end.c.is_ascii(),
            ClassSetItem::Ascii(class) => class.negated,
            ClassSetItem::Bracketed(class) => class.negated,
            ClassSetItem::Perl(class) => class.negated,
            ClassSetItem::Unicode(_) => true,
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Union(_) => false,
        };
        self.classes += usize::from(matches!(item, ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_)));
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), PatternError> {
        self.classes += 2;
        Ok(())
    }

    fn finish(self) -> Result<(), PatternError> {
        match self.ignores_case && self.exceeds_ascii && self.classes > MAX_FOLDED_CLASSES {
            true => Err(PatternError::TooManyFoldedClasses),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, names: &[&str]) -> Vec<String> {
        NamePattern::compile(pattern).expect(pattern).resolve(names.iter().copied()).into_iter().collect()
    }

    #[test]
    fn a_pattern_has_to_match_the_whole_name() {
        assert_eq!(matches("foo", &["foo", "foobar", "a-foo"]), ["foo"]);
        assert_eq!(matches("foo|foobar", &["foo", "foobar"]), ["foo", "foobar"]);
        assert_eq!(matches("foo.*", &["foo", "foobar", "barfoo"]), ["foo", "foobar"]);
        assert_eq!(matches("^foo$", &["foo", "foo2"]), ["foo"]);
    }

    #[test]
    fn classes_are_ascii_also_in_brackets() {
        assert_eq!(matches(r"\w{1,200}", &["a_1", "é"]), ["a_1"]);
        assert_eq!(matches(r"[\w-.]+\d", &["a-b.1", "a,1"]), ["a-b.1"]);
    }

    #[test]
    fn quoted_parts_match_literally() {
        assert_eq!(matches(r"\Qa.b\E.*", &["a.b", "a.bc", "axb"]), ["a.b", "a.bc"]);
        assert_eq!(matches(r"a\.b\Q(", &["a.b("]), ["a.b("]);
        assert_eq!(matches(r"\\Q", &[r"\Q"]), [r"\Q"]);
    }

    #[test]
    fn invalid_patterns_are_rejected_with_a_reason() {
        for pattern in ["(", "a)(b", "[", "*", r"\", "(?=look)", r"(a)\1"] {
            assert!(
                NamePattern::compile(pattern).is_err_and(|reason| !reason.to_string().is_empty()),
                "{pattern}"
            );
        }
    }

    #[test]
    fn folding_the_case_of_many_large_classes_is_rejected() {
        for class in [r"\p{Any}", r"\W", r"[\S]", r"[\x00-\x{10FFFF}]", "[a[^b]]"] {
            let classes = class.repeat(MAX_FOLDED_CLASSES + 1);
            assert!(NamePattern::compile(&classes).is_ok(), "{class}");
            for pattern in [format!("(?i){classes}"), format!("(?si:{classes})")] {
                assert_eq!(
                    NamePattern::compile(&pattern).unwrap_err(),
                    PatternError::TooManyFoldedClasses,
                    "{class}"
                );
            }
        }
        assert!(NamePattern::compile(&format!("(?i){}", r"[a-z]\w\d\D[^.]".repeat(20))).is_ok());
        assert_eq!(matches(r"(?i)a\pL\W", &["Aé.", "a1."]), ["Aé."]);
    }

    #[test]
    fn a_pattern_that_needs_too_much_memory_is_rejected() {
        assert!(NamePattern::compile("((a{100}){100}){100}").is_err());
        assert!(NamePattern::compile(&"(".repeat(10_000)).is_err());
        assert!(NamePattern::compile(&format!("{}a{}", "(".repeat(1000), ")".repeat(1000))).is_err());
    }
}
