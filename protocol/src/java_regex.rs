//! The patterns and replacements of `java.util.regex`, which Kafka's settings use, for the `regex` crate.
//!
//! Constructs that need backtracking have no translation: look-around, backreferences and atomic groups are
//! errors, and possessive quantifiers are treated as greedy.

use regex::Regex;

/// Java's POSIX classes, such as `\p{Alnum}`. The `regex` crate has them in lowercase, as `[[:alnum:]]`.
const POSIX_CLASSES: &str = "ASCII Alnum Alpha Blank Cntrl Digit Graph Lower Print Punct Space Upper XDigit";

/// A replacement has a `$` that refers to no group, or ends with a backslash. Treating such a `$` as literal
/// or empty text could map all principals to the same name.
#[derive(Debug, thiserror::Error)]
#[error(
    "a $ in the replacement {0:?} refers to no group of the pattern, or a backslash escapes nothing; \
     a dollar sign is \\$, or \\\\$ in a properties file and in TOML's double quotes"
)]
pub struct InvalidReplacement(String);

/// Compiles a pattern that can match any part of a text.
///
/// # Errors
/// The pattern is invalid, or needs backtracking.
pub fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    match pattern.strip_prefix("(?U)") {
        // This flag selects Unicode classes, which are the default of the `regex` crate.
        Some(unicode) => Regex::new(&replace_escapes(unicode, translate_literal)),
        None => Regex::new(&translate(pattern)),
    }
}

/// Compiles a pattern that must match the whole text, as in `Matcher.matches`.
///
/// # Errors
/// As [`compile`].
pub fn compile_anchored(pattern: &str) -> Result<Regex, regex::Error> {
    // The bare pattern is compiled first, so that unbalanced parentheses cannot escape the enclosing group.
    Regex::new(&format!(r"\A(?:{})\z", compile(pattern)?.as_str()))
}

/// Whether `text` has a character that Java's `.` or `(?i)` does not match where the `regex` crate's does: a
/// line terminator other than `\n`, or a letter that folds to ASCII. Such a name must match no mapping rule.
pub fn is_ambiguous(text: &str) -> bool {
    text.contains(['\r', '\u{85}', '\u{2028}', '\u{2029}', '\u{17f}', '\u{212a}'])
}

/// Replaces `\Q…\E` with escapes, and defines `\w`, `\d`, `\s` and the POSIX classes over ASCII.
pub fn translate(pattern: &str) -> String {
    replace_escapes(pattern, translate_escape)
}

fn replace_escapes(pattern: &str, replace: fn(&str) -> (String, &str)) -> String {
    let (mut translated, mut rest) = (String::with_capacity(pattern.len()), pattern);
    while let Some(index) = rest.find('\\') {
        let (escape, after) = replace(&rest[index..]);
        translated.extend([&rest[..index], &escape]);
        rest = after;
    }
    translated + rest
}

fn split_escape(text: &str) -> (&str, &str) {
    text.split_at(text.chars().take(2).map(char::len_utf8).sum())
}

/// Like [`translate_escape`], but leaves character classes unchanged.
fn translate_literal(text: &str) -> (String, &str) {
    match split_escape(text) {
        (r"\Q", rest) => {
            let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            (regex::escape(quoted), rest)
        }
        // The `regex` crate would take these for word boundaries.
        (escape @ (r"\<" | r"\>"), rest) => (escape[1..].to_owned(), rest),
        (escape, rest) => (escape.to_owned(), rest),
    }
}

/// Returns the translation of the escape sequence at the start of `text`, and the remaining text.
fn translate_escape(text: &str) -> (String, &str) {
    let (escape, rest) = split_escape(text);
    let (class, rest) = match escape {
        r"\w" | r"\W" => ("word", rest),
        r"\d" => return ("[0-9]".to_owned(), rest),
        r"\D" => return ("[^0-9]".to_owned(), rest),
        r"\s" => return (r"[\t-\r\x20]".to_owned(), rest),
        r"\S" => return (r"[^\t-\r\x20]".to_owned(), rest),
        r"\p" | r"\P" if let Some(found) = split_posix_class(rest) => found,
        _ => return translate_literal(text),
    };
    let negation = if escape.ends_with(char::is_uppercase) { "^" } else { "" };
    (format!("[[:{negation}{}:]]", class.to_lowercase()), rest)
}

fn split_posix_class(text: &str) -> Option<(&'static str, &str)> {
    let text = text.strip_prefix('{')?;
    POSIX_CLASSES.split(' ').find_map(|class| Some((class, text.strip_prefix(class)?.strip_prefix('}')?)))
}

/// Translates a replacement for [`regex::Captures::expand`].
///
/// # Errors
/// A `$` refers to no group of `pattern`, or the replacement ends with a backslash.
pub fn translate_replacement(replacement: &str, pattern: &Regex) -> Result<String, InvalidReplacement> {
    let invalid = || InvalidReplacement(replacement.to_owned());
    let (mut translated, mut rest) = (String::new(), replacement.chars());
    while let Some(character) = rest.next() {
        match character {
            '$' => {
                let (index, after) = split_reference(rest.as_str(), pattern).ok_or_else(invalid)?;
                translated += &format!("${{{index}}}");
                rest = after.chars();
            }
            '\\' => match rest.next().ok_or_else(invalid)? {
                '$' => translated += "$$",
                escaped => translated.push(escaped),
            },
            other => translated.push(other),
        }
    }
    Ok(translated)
}

/// Returns the index of the group that the text after a `$` refers to, and the remaining text.
fn split_reference<'t>(text: &'t str, pattern: &Regex) -> Option<(usize, &'t str)> {
    let index_of = |group: &str| match group.parse::<usize>() {
        Ok(index) => (index < pattern.captures_len()).then_some(index),
        Err(_) => pattern.capture_names().position(|name| name == Some(group)),
    };
    let (group, rest) = match text.bytes().take_while(u8::is_ascii_digit).count() {
        0 if let Some(braced) = text.strip_prefix('{') => braced.split_once('}')?,
        // Java has no `$name`, but release 0.3.0 accepted it.
        0 => text
            .split_at(text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count()),
        // Java consumes digits for as long as they name a group: with one group, `$10` ends in a zero.
        digits => text.split_at((1..=digits).take_while(|end| index_of(&text[..*end]).is_some()).last()?),
    };
    Some((index_of(group)?, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn patterns_match_as_in_java() {
        for (pattern, matching, other) in [
            (r"[\w-.]+", "a_1-b.c", "a,b"),
            (r"\w+", "Jose", "José"),
            (r"(?U)\w+", "José", "a b"),
            (r"(?U)\<\w\Q.\E\>", "<é.>", "<éx>"),
            (r"\S+[\s-.]", "a ", "a\u{a0}"),
            (r"\d\D", "1a", "\u{661}a"),
            (r"\p{Alnum}+\P{Alnum}", "a1.", "é1."),
            (r"[^\p{XDigit}\p{Blank}]", "g", "f"),
            (r"\p{L}+", "é", "1"),
            (r"\Qa.b\E.", "a.bc", "axbc"),
            (r"\<a\>", "<a>", "a"),
            (r"\\w", r"\w", "w"),
            ("a|ab", "ab", "abc"),
        ] {
            let compiled = compile_anchored(pattern).unwrap();
            assert!(compiled.is_match(matching) && !compiled.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn a_parenthesis_cannot_escape_the_anchors() {
        assert!(compile_anchored("a)|(b").is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn quoted_text_matches_itself(text in r"[\\QpwWé{}\[\]().*<$-]{0,12}") {
            let quoted = format!(r"\Q{text}\E");
            prop_assert!(compile_anchored(&quoted).unwrap().is_match(&text));
        }

        #[test]
        fn an_escaped_replacement_expands_to_its_text(text in r"[\\$1{}aé]{0,12}") {
            let (pattern, mut expanded) = (compile("(x)").unwrap(), String::new());
            let replacement = translate_replacement(&text.replace('\\', r"\\").replace('$', r"\$"), &pattern);
            pattern.captures("x").unwrap().expand(&replacement.unwrap(), &mut expanded);
            prop_assert_eq!(expanded, text);
        }
    }
}
