//! Lossless JSON. A `serde_json::Value` rounds long numbers, sorts keys and drops duplicate keys, so records
//! never pass through one.

use std::fmt;

use serde::de::{DeserializeOwned, IgnoredAny};

/// The text of one valid JSON value, without surrounding whitespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RawJson<'a>(&'a str);

impl<'a> RawJson<'a> {
    /// Checks the syntax of `bytes`.
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<RawJson<'a>, serde_json::Error> {
        serde_json::from_slice::<IgnoredAny>(bytes)?;
        let text = std::str::from_utf8(bytes).map_err(serde::de::Error::custom)?;
        Ok(RawJson(text.trim_ascii()))
    }

    pub(crate) fn is_null(self) -> bool {
        self.0 == "null"
    }

    /// The digits of a number.
    pub(crate) fn number(self) -> Option<&'a str> {
        self.0.starts_with(|first: char| first == '-' || first.is_ascii_digit()).then_some(self.0)
    }

    /// The value as a `T`, if it is one.
    pub(crate) fn get<T: DeserializeOwned>(self) -> Option<T> {
        serde_json::from_str(self.0).ok()
    }

    /// The elements of an array.
    pub(crate) fn elements(self) -> Option<Vec<RawJson<'a>>> {
        children(self.0.strip_prefix('[')?.strip_suffix(']')?)
    }

    /// The members of an object in their order, including repeated names.
    pub(crate) fn members(self) -> Option<Vec<(String, RawJson<'a>)>> {
        let children = children(self.0.strip_prefix('{')?.strip_suffix('}')?)?;
        children.chunks(2).map(|pair| Some((pair[0].get()?, *pair.get(1)?))).collect()
    }

    /// The text without whitespace between tokens.
    pub(crate) fn compact(self) -> String {
        let (mut is_string, mut is_escaped) = (false, false);
        let is_kept = |char: &char| {
            is_string ^= *char == '"' && !is_escaped;
            is_escaped = is_string && *char == '\\' && !is_escaped;
            is_string || !char.is_ascii_whitespace()
        };
        self.0.chars().filter(is_kept).collect()
    }
}

impl fmt::Display for RawJson<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The names and values between the brackets of a valid array or object.
fn children(mut rest: &str) -> Option<Vec<RawJson<'_>>> {
    let mut children = Vec::new();
    loop {
        rest = rest.trim_start_matches(|char: char| char.is_ascii_whitespace() || char == ',' || char == ':');
        if rest.is_empty() {
            return Some(children);
        }
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (child, after) = rest.split_at_checked(values.byte_offset())?;
        children.push(RawJson(child));
        rest = after;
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
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.0 >> 33) as usize % bound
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
    fn invalid_json_is_rejected() {
        for text in [&b""[..], b"{", b"[1,]", b"1 2", b"01", b"\"\xff\""] {
            assert!(RawJson::parse(text).is_err(), "{text:?}");
        }
    }
}
