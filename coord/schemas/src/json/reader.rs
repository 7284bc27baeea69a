//! Splits JSON text into values, and either builds their tree or returns their text.

use std::collections::BTreeSet;

use serde::de::{DeserializeOwned, IgnoredAny};

use super::Json;
use crate::error::{SchemaError, invalid};
use crate::source::NESTING_MAX;

/// Bounds the memory of a parsed value.
const VALUES_MAX: usize = 1 << 20;

pub(super) struct Reader<'a> {
    text: &'a str,
    position: usize,
    values: usize,
    allows_comments: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Reader { text, position: 0, values: 0, allows_comments: false }
    }

    pub(super) fn with_comments(text: &'a str) -> Self {
        Reader { allows_comments: true, ..Reader::new(text) }
    }

    pub(super) fn document(mut self) -> Result<Json, SchemaError> {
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
            Some(b'{') => self
                .list("}", |reader| Ok((reader.key()?, reader.value(depth + 1)?)))
                .map(without_repeated_keys),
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

    /// Reads the items of an array or object. The position must be at its opening bracket.
    pub(super) fn list<T>(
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

    /// Reads the key of a member, and the colon after it.
    pub(super) fn key(&mut self) -> Result<String, SchemaError> {
        let key = self.string()?;
        if self.take(":") { Ok(key) } else { Err(self.expected("':'")) }
    }

    /// Skips the next value, and returns its text.
    pub(super) fn raw_value(&mut self) -> Result<&'a str, SchemaError> {
        let start = self.text.len() - self.rest().len();
        self.deserialize::<IgnoredAny>("a value")?;
        Ok(&self.text[start..self.position])
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        self.deserialize("a valid string")
    }

    fn deserialize<T: DeserializeOwned>(&mut self, expected: &str) -> Result<T, SchemaError> {
        let mut values = serde_json::Deserializer::from_str(self.rest()).into_iter::<T>();
        let value = values.next().and_then(Result::ok).ok_or_else(|| self.expected(expected))?;
        self.position += values.byte_offset();
        Ok(value)
    }
}

fn without_repeated_keys(mut members: Vec<(String, Json)>) -> Json {
    let mut seen = BTreeSet::new();
    let mut is_last: Vec<bool> = members.iter().rev().map(|(key, _)| seen.insert(key.as_str())).collect();
    members.retain(|_| is_last.pop() == Some(true));
    Json::Object(members)
}
