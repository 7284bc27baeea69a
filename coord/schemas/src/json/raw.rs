//! A view of JSON text that keeps every token as it was written, including escapes and repeated keys.

use std::fmt;

use serde::de::{DeserializeOwned, IgnoredAny};

use super::Scanner;
use super::reader::Reader;

/// The text of one valid JSON value, without surrounding whitespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RawJson<'a>(&'a str);

impl<'a> RawJson<'a> {
    /// Checks the syntax of `bytes`. No tree is built, so neither the depth nor the size is limited.
    pub fn parse(bytes: &'a [u8]) -> Result<RawJson<'a>, serde_json::Error> {
        serde_json::from_slice::<IgnoredAny>(bytes)?;
        let text = std::str::from_utf8(bytes).map_err(serde::de::Error::custom)?;
        Ok(RawJson(text.trim_ascii()))
    }

    pub fn is_null(self) -> bool {
        self.0 == "null"
    }

    /// The digits of a number.
    pub fn number(self) -> Option<&'a str> {
        self.0.starts_with(|first: char| first == '-' || first.is_ascii_digit()).then_some(self.0)
    }

    /// The value as a `T`, if it is one.
    pub fn get<T: DeserializeOwned>(self) -> Option<T> {
        serde_json::from_str(self.0).ok()
    }

    /// The elements of an array.
    pub fn elements(self) -> Option<Vec<RawJson<'a>>> {
        let mut reader = self.0.starts_with('[').then(|| Reader::new(self.0))?;
        reader.list("]", |reader| reader.raw_value().map(RawJson)).ok()
    }

    /// The members of an object in their order, including repeated names.
    pub fn members(self) -> Option<Vec<(String, RawJson<'a>)>> {
        let mut reader = self.0.starts_with('{').then(|| Reader::new(self.0))?;
        reader.list("}", |reader| Ok((reader.key()?, RawJson(reader.raw_value()?)))).ok()
    }

    /// The text without whitespace between tokens.
    pub fn compact(self) -> String {
        let mut scanner = Scanner::default();
        let kept = self.0.bytes().filter(|byte| !(scanner.is_unquoted(*byte) && byte.is_ascii_whitespace()));
        String::from_utf8(kept.collect()).expect("only ASCII was removed")
    }
}

impl fmt::Display for RawJson<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCALARS: [&str; 9] = [
        "null",
        "true",
        "-0",
        "1.10",
        "1e999",
        "12345678901234567890123",
        r#""""#,
        r#""é ,:]}""#,
        r#""\\\" \u00e9""#,
    ];

    /// A seeded generator of JSON texts.
    struct Generator(u64);

    impl Generator {
        fn below(&mut self, bound: usize) -> usize {
            protocol::splitmix::next(&mut self.0) as usize % bound
        }

        /// A value in compact form, and the same with whitespace.
        fn value(&mut self, depth: usize) -> (String, String) {
            let (open, close, name) = match self.below(if depth == 0 { 1 } else { 3 }) {
                0 => {
                    let scalar = SCALARS[self.below(SCALARS.len())];
                    return (scalar.to_owned(), scalar.to_owned());
                }
                1 => ('[', ']', ""),
                _ => ('{', '}', r#""k":"#),
            };
            let (compact, spaced): (Vec<_>, Vec<_>) = (0..self.below(4))
                .map(|_| self.value(depth - 1))
                .map(|(compact, spaced)| (format!("{name}{compact}"), format!("{name}\n {spaced}\t")))
                .unzip();
            (format!("{open}{}{close}", compact.join(",")), format!("{open} {}{close}", spaced.join(",")))
        }
    }

    fn rebuilt(json: RawJson<'_>) -> String {
        if let Some(elements) = json.elements() {
            return format!("[{}]", elements.into_iter().map(rebuilt).collect::<Vec<_>>().join(","));
        }
        let Some(members) = json.members() else { return json.to_string() };
        let members = members.into_iter().map(|(name, value)| format!("\"{name}\":{}", rebuilt(value)));
        format!("{{{}}}", members.collect::<Vec<_>>().join(","))
    }

    #[test]
    fn splitting_and_compacting_keep_every_token() {
        for seed in 0..2_000 {
            let mut generator = Generator(seed);
            let (compact, spaced) = generator.value(4);
            let json = RawJson::parse(spaced.as_bytes()).expect(&spaced);
            assert_eq!((json.compact(), rebuilt(json)), (compact.clone(), compact), "seed {seed}");
            let mut damaged = spaced.into_bytes();
            damaged.remove(generator.below(damaged.len()));
            if let Ok(json) = RawJson::parse(&damaged) {
                assert_eq!(rebuilt(json), json.compact(), "seed {seed}");
            }
        }
    }

    #[test]
    fn the_nesting_limit_of_the_tree_does_not_apply() {
        let text = "[".repeat(1_000) + &"]".repeat(1_000);
        assert!(crate::json::Json::parse(text.as_bytes()).is_err());
        let elements = RawJson::parse(text.as_bytes()).expect("valid JSON").elements();
        assert_eq!(elements, Some(vec![RawJson(&text[1..1_999])]));
    }

    #[test]
    fn invalid_json_is_rejected() {
        for text in [&b""[..], b"{", b"[1,]", b"1 2", b"01", b"\"\xff\""] {
            assert!(RawJson::parse(text).is_err(), "{text:?}");
        }
    }
}
