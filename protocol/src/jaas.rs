//! JAAS login configuration: the value of `sasl.jaas.config`, and the files of
//! `java.security.auth.login.config`.
//!
//! ```text
//! file    := (SECTION "{" modules "}" ";")*
//! modules := (CLASS FLAG (NAME "=" VALUE)* ";")*
//! ```
//!
//! Quotes, escapes and comments are those of Java's `StreamTokenizer`. A final semicolon is optional. Errors
//! never quote the text, which holds passwords.

use std::collections::BTreeMap;

use thiserror::Error;

/// One login module.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LoginModule {
    /// The Java class.
    pub class: String,
    /// If an option is repeated, the last value wins.
    pub options: BTreeMap<String, String>,
}

impl LoginModule {
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// Whether a boolean option is true.
    pub fn is_enabled(&self, name: &str) -> bool {
        self.option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The names and passwords in the options `user_NAME`.
    pub fn users(&self) -> impl Iterator<Item = (&str, &str)> {
        self.options
            .iter()
            .filter_map(|(name, password)| Some((name.strip_prefix("user_")?, password.as_str())))
    }
}

/// A syntax error.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid JAAS syntax in line {line}: expected {expected}")]
pub struct JaasError {
    line: usize,
    expected: &'static str,
}

/// Parses the value of `sasl.jaas.config`.
pub fn parse_modules(text: &str) -> Result<Vec<LoginModule>, JaasError> {
    let mut parser = Parser { text, rest: text };
    let modules = parser.modules()?;
    parser.peek().map_or(Ok(modules), |_| Err(parser.error("a login module")))
}

/// Parses a file into its sections.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasError> {
    let (mut parser, mut sections) = (Parser { text, rest: text }, BTreeMap::new());
    while parser.peek().is_some() {
        let name = parser.word(NAME_DELIMITERS)?;
        if sections.contains_key(&name) {
            return Err(parser.error("each section only once"));
        }
        parser.skip('{').then_some(()).ok_or_else(|| parser.error("{"))?;
        sections.insert(name, parser.modules()?);
        parser.skip('}').then_some(()).ok_or_else(|| parser.error("}"))?;
        parser.skip(';');
    }
    Ok(sections)
}

/// The path of the JAAS file in JVM options such as `KAFKA_OPTS`.
pub fn file_in_jvm_options(options: &str) -> Option<&str> {
    let path = system_property(options, "java.security.auth.login.config")?.trim_start_matches('=');
    Some(path.strip_prefix("file://").or(path.strip_prefix("file:")).unwrap_or(path))
}

/// The last value of `-Dname=value` in JVM options.
pub fn system_property<'o>(options: &'o str, name: &str) -> Option<&'o str> {
    options.split_whitespace().rev().find_map(|option| {
        let value = option.trim_matches(QUOTES).strip_prefix("-D")?.strip_prefix(name)?.strip_prefix('=')?;
        Some(value.trim_matches(QUOTES))
    })
}

/// Quotes a name or a value.
pub fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

const QUOTES: [char; 2] = ['"', '\''];
const NAME_DELIMITERS: &str = "=;{}/\"'";
const VALUE_DELIMITERS: &str = ";";

struct Parser<'t> {
    text: &'t str,
    rest: &'t str,
}

impl Parser<'_> {
    fn modules(&mut self) -> Result<Vec<LoginModule>, JaasError> {
        let mut modules = Vec::new();
        while !matches!(self.peek(), None | Some('}')) {
            if !self.skip(';') {
                modules.push(self.module()?);
            }
        }
        Ok(modules)
    }

    fn module(&mut self) -> Result<LoginModule, JaasError> {
        let (mut module, mut bare_words) = (LoginModule::default(), 0);
        while !matches!(self.peek(), None | Some(';' | '}')) {
            let name = self.word(NAME_DELIMITERS)?;
            if self.skip('=') {
                module.options.insert(name, self.word(VALUE_DELIMITERS)?);
                continue;
            }
            bare_words += 1;
            match (bare_words, module.options.is_empty()) {
                (1, true) => module.class = name,
                (2, true) => {}
                _ => return Err(self.error("NAME=VALUE or ;")),
            }
        }
        Ok(module)
    }

    /// The next character after white space and comments. A backslash that YAML has kept from a continuation
    /// line is white space.
    fn peek(&mut self) -> Option<char> {
        loop {
            self.rest = self.rest.trim_start();
            self.rest = if let Some(comment) = self.rest.strip_prefix("//") {
                comment.split_once(['\n', '\r']).map_or("", |(_, rest)| rest)
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                comment.split_once("*/").map_or("", |(_, rest)| rest)
            } else if let Some(rest) =
                self.rest.strip_prefix('\\').filter(|rest| rest.starts_with(char::is_whitespace))
            {
                rest
            } else {
                return self.rest.chars().next();
            };
        }
    }

    fn skip(&mut self, expected: char) -> bool {
        self.peek();
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }

    fn word(&mut self, delimiters: &str) -> Result<String, JaasError> {
        if let Some(quote) = self.peek().filter(|first| QUOTES.contains(first)) {
            return self.quoted(quote).ok_or_else(|| self.error("a closing quote"));
        }
        let end = self.rest.find(|next: char| next.is_whitespace() || delimiters.contains(next));
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        if word.is_empty() { Err(self.error("a name or a value")) } else { Ok(word.to_owned()) }
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let (mut value, mut characters) = (String::new(), self.rest[1..].chars());
        loop {
            value.push(match characters.next()? {
                '\\' => unescape(&mut characters)?,
                character if character == quote => break,
                character => character,
            });
        }
        self.rest = characters.as_str();
        Some(value)
    }

    fn error(&self, expected: &'static str) -> JaasError {
        JaasError { line: 1 + self.text[..self.text.len() - self.rest.len()].matches('\n').count(), expected }
    }
}

fn unescape(characters: &mut std::str::Chars<'_>) -> Option<char> {
    let rest = characters.as_str();
    Some(match characters.next()? {
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        first @ '0'..='7' => {
            let digits = rest.bytes().take(if first <= '3' { 3 } else { 2 });
            let (octal, rest) =
                rest.split_at(digits.take_while(|digit| matches!(digit, b'0'..=b'7')).count());
            *characters = rest.chars();
            u8::from_str_radix(octal, 8).ok()?.into()
        }
        other => other,
    })
}

/// The path in an option such as `keyTab`, which may be a `file:` URL.
pub fn without_file_scheme(path: &str) -> &str {
    ["file://", "file:", "FILE:"].into_iter().find_map(|scheme| path.strip_prefix(scheme)).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_file_has_sections_comments_and_both_kinds_of_quotes() {
        let text = "// users\r\nKafkaServer{\r\n a.Plain required user_ann = 'a\"b; c' // user_old=\"x\"\r\n\
                    /* user_gone=\"y\" */ user_bob=\"http://\\101\\t\" debug=true;\r\n a.Scram required; };\r\nClient {};";
        let sections = parse_file(text).unwrap();
        let [plain, scram] = &sections["KafkaServer"][..] else { panic!("two modules") };
        assert!(plain.users().eq([("ann", "a\"b; c"), ("bob", "http://A\t")]));
        assert!(plain.is_enabled("debug") && scram.class == "a.Scram" && sections["Client"].is_empty());
    }

    #[test]
    fn errors_name_the_line_and_no_secret() {
        for (text, line) in [
            ("S {\n M required a=\"s3cret };", 2),
            ("S {\nM required\na=b s3cret; };", 3),
            ("S {}; S {};", 1),
        ] {
            let error = parse_file(text).err().unwrap();
            assert!(error.line == line && !error.to_string().contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn the_file_is_found_among_jvm_options() {
        assert_eq!(
            file_in_jvm_options("\"-Xmx1G -Djava.security.auth.login.config==file:/a.conf\""),
            Some("/a.conf")
        );
        assert_eq!(file_in_jvm_options("-Djava.security.auth.login.configX=/a"), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn quoted_options_read_back(name in ".*", value in "(?s).*") {
            let modules = parse_modules(&format!("M required {}={};", quote(&name), quote(&value))).unwrap();
            prop_assert_eq!(modules[0].option(&name), Some(value.as_str()));
        }

        #[test]
        fn a_leading_comment_changes_nothing(text in "[a7é{};=\"'\\\\/* \n]{0,40}") {
            let commented = format!("/* ; */{text}");
            prop_assert!(parse_file(&text) == parse_file(&commented) && parse_modules(&text) == parse_modules(&commented));
        }
    }
}
