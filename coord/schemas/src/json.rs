//! JSON that keeps the order of keys and the digits of numbers. serde_json's features for that would change
//! every crate's output.

use std::collections::BTreeSet;
use std::fmt;

use crate::error::{SchemaError, invalid};
use crate::source::NESTING_MAX;

/// A JSON value. It is displayed without whitespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Json {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number as it was written.
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// If a key is repeated, the last value wins.
    Object(Vec<(String, Json)>),
}

/// Bounds the memory of a parsed value.
const VALUES_MAX: usize = 1 << 20;

impl Json {
    /// Parses one value.
    pub fn parse(bytes: &[u8]) -> Result<Json, SchemaError> {
        let text = std::str::from_utf8(bytes).map_err(|error| invalid!("invalid JSON: {error}"))?;
        Reader { text, position: 0, values: 0, allows_comments: false }.document()
    }

    /// Like [`Json::parse`], with the comments that Avro's Java library accepts.
    pub(crate) fn parse_commented(text: &str) -> Result<Json, SchemaError> {
        Reader { text, position: 0, values: 0, allows_comments: true }.document()
    }

    /// A member of an object.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.members().iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// A member that is not null.
    pub fn get_non_null(&self, key: &str) -> Option<&Json> {
        self.get(key).filter(|value| **value != Json::Null)
    }

    /// The members; none unless this is an object.
    pub fn members(&self) -> &[(String, Json)] {
        if let Json::Object(members) = self { members } else { &[] }
    }

    /// The elements of an array.
    pub fn as_array(&self) -> Option<&[Json]> {
        if let Json::Array(elements) = self { Some(elements) } else { None }
    }

    /// The content of a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Json::String(text) = self { Some(text) } else { None }
    }

    /// A number that fits `T`.
    pub fn number<T: std::str::FromStr>(&self) -> Option<T> {
        if let Json::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// The same value with the keys of all objects sorted.
    pub(crate) fn sorted(&self) -> Json {
        match self {
            Json::Array(elements) => Json::Array(elements.iter().map(Json::sorted).collect()),
            Json::Object(members) => {
                let mut members: Vec<_> =
                    members.iter().map(|(key, value)| (key.clone(), value.sorted())).collect();
                members.sort_by(|a, b| a.0.cmp(&b.0));
                Json::Object(members)
            }
            other => other.clone(),
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::String(text.to_owned())
    }
}

/// `text` as a JSON string.
pub fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("every string can be serialized")
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(value) => write!(f, "{value}"),
            Json::Number(digits) => f.write_str(digits),
            Json::String(text) => f.write_str(&quoted(text)),
            Json::Array(elements) => {
                f.write_str("[")?;
                for (index, element) in elements.iter().enumerate() {
                    write!(f, "{}{element}", comma(index))?;
                }
                f.write_str("]")
            }
            Json::Object(members) => {
                f.write_str("{")?;
                for (index, (key, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", comma(index), quoted(key))?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Finds the brackets and commas of JSON that arrives in pieces, without parsing it.
#[derive(Debug, Default)]
pub struct Scanner {
    is_in_string: bool,
    is_escaped: bool,
}

impl Scanner {
    /// Consumes the next byte. Returns whether it is a bracket or a comma outside of strings.
    pub fn is_structural(&mut self, byte: u8) -> bool {
        let was_escaped = std::mem::take(&mut self.is_escaped);
        self.is_escaped = self.is_in_string && !was_escaped && byte == b'\\';
        self.is_in_string ^= !was_escaped && byte == b'"';
        !self.is_in_string && matches!(byte, b'{' | b'}' | b'[' | b']' | b',')
    }
}

/// The brackets and commas of a text.
pub fn structure(text: &[u8]) -> impl Iterator<Item = u8> {
    let mut scanner = Scanner::default();
    text.iter().copied().filter(move |byte| scanner.is_structural(*byte))
}

struct Reader<'a> {
    text: &'a str,
    position: usize,
    values: usize,
    allows_comments: bool,
}

impl<'a> Reader<'a> {
    fn document(mut self) -> Result<Json, SchemaError> {
        self.take("\u{feff}");
        let value = self.value(0)?;
        if self.rest().is_empty() { Ok(value) } else { Err(self.expected("the end")) }
    }

    fn expected(&self, expected: &str) -> SchemaError {
        let read = &self.text[..self.position];
        let column = read.chars().rev().take_while(|character| *character != '\n').count() + 1;
        invalid!(
            "invalid JSON: expected {expected} at line {}, column {column}",
            read.matches('\n').count() + 1
        )
    }

    /// The input from the next token on.
    fn rest(&mut self) -> &'a str {
        loop {
            let rest = self.text[self.position..].trim_start_matches([' ', '\t', '\r', '\n']);
            self.position = self.text.len() - rest.len();
            let comment = match rest.as_bytes() {
                [b'/', b'/', ..] => rest.find('\n').or(Some(rest.len())),
                [b'/', b'*', ..] => rest[2..].find("*/").map(|length| length + 4),
                _ => None,
            };
            match comment.filter(|_| self.allows_comments) {
                Some(length) => self.position += length,
                None => return rest,
            }
        }
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token);
        self.position += if is_next { token.len() } else { 0 };
        is_next
    }

    fn value(&mut self, depth: usize) -> Result<Json, SchemaError> {
        self.values += 1;
        if self.values > VALUES_MAX {
            return Err(invalid!("the JSON has more than {VALUES_MAX} values"));
        }
        match self.rest().as_bytes().first() {
            Some(b'[' | b'{') if depth >= NESTING_MAX => {
                Err(invalid!("nesting exceeds {NESTING_MAX} levels"))
            }
            Some(b'[') => self.list("]", |reader| reader.value(depth + 1)).map(Json::Array),
            Some(b'{') => self.list("}", |reader| reader.member(depth + 1)).map(without_repeated_keys),
            Some(b'"') => self.string().map(Json::String),
            _ if self.take("null") => Ok(Json::Null),
            _ if self.take("true") => Ok(Json::Bool(true)),
            _ if self.take("false") => Ok(Json::Bool(false)),
            _ => {
                let rest = self.rest();
                let digits =
                    &rest[..rest.bytes().take_while(|byte| b"0123456789+-.eE".contains(byte)).count()];
                digits.parse::<serde_json::Number>().map_err(|_| self.expected("a value"))?;
                self.position += digits.len();
                Ok(Json::Number(digits.to_owned()))
            }
        }
    }

    fn list<T>(
        &mut self,
        close: &str,
        item: impl Fn(&mut Self) -> Result<T, SchemaError>,
    ) -> Result<Vec<T>, SchemaError> {
        self.position += 1;
        let mut items = Vec::new();
        while !self.take(close) {
            if !items.is_empty() && !self.take(",") {
                return Err(self.expected(&format!("',' or '{close}'")));
            }
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn member(&mut self, depth: usize) -> Result<(String, Json), SchemaError> {
        let key = self.string()?;
        if self.take(":") { Ok((key, self.value(depth)?)) } else { Err(self.expected("':'")) }
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        let mut strings = serde_json::Deserializer::from_str(self.rest()).into_iter::<String>();
        let text = strings.next().and_then(Result::ok).ok_or_else(|| self.expected("a valid string"))?;
        self.position += strings.byte_offset();
        Ok(text)
    }
}

fn without_repeated_keys(mut members: Vec<(String, Json)>) -> Json {
    let mut seen = BTreeSet::new();
    let mut is_last: Vec<bool> = members.iter().rev().map(|(key, _)| seen.insert(key.as_str())).collect();
    members.retain(|_| is_last.pop() == Some(true));
    Json::Object(members)
}
