//! Parses `.proto` text. The parser knows only protoc's proto2 and proto3, so other text is rewritten for it
//! first.
//!
//! | source | form | treatment |
//! |---|---|---|
//! | Confluent's clients | a package such as `my-db.2024` | escaped for the parser |
//! | | a default in proto3 | parsed separately, as proto2. Readers need it: Java omits values equal to it |
//! | | fields such as `a_b` and `aB` | each has its own name in JSON |
//! | | `(confluent.field_meta)` in a package such as `io.confluent.ksql` | resolved from the root |
//! | editions | fields without labels; reserved names without quotes | parsed as proto2 |
//! | | `export`, `local`, `import option` | parsed as proto2 |

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{ReflectMessage, Value};

use super::editions::Edition;
use super::print::camel_case;
use super::proto3_default::Proto3Default;
use crate::error::{SchemaError, invalid};
use crate::source::NESTING_MAX;
use crate::tokens::{Token, is_in_word, tokens};

const HYPHEN: &str = "__escaped_hyphen__";
const DIGIT: &str = "__escaped_digit__";
const META_OPTIONS: [&str; 5] = [
    "confluent.file_meta",
    "confluent.message_meta",
    "confluent.field_meta",
    "confluent.enum_meta",
    "confluent.enum_value_meta",
];

/// Information from the text that the descriptor does not hold.
#[derive(Default)]
pub(crate) struct SourceInfo {
    pub edition: Option<Edition>,
    /// Whether it has an option of `confluent/meta.proto`.
    pub uses_meta: bool,
    /// `export` or `local`, by the type's name within its package.
    pub visibilities: BTreeMap<String, String>,
}

pub(crate) fn parse(name: &str, text: &str) -> Result<(FileDescriptorProto, SourceInfo), SchemaError> {
    let mut rewriter = Rewriter { original: text, ..Rewriter::default() };
    rewriter.file()?;
    let Rewriter { text, info, has_escapes, defaults, .. } = rewriter;
    let mut file = protox_parse::parse(name, &text).map_err(|error| {
        let start = error.span().map_or(text.len(), |span| span.start);
        let line = text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1;
        invalid!("line {line}: {}", unescaped(&error.to_string()))
    })?;
    file.source_code_info = None;
    if has_escapes {
        let mut message = file.transcode_to_dynamic();
        message.fields_mut().for_each(|(_, value)| unescape(value));
        file = message.transcode_to().map_err(SchemaError::new)?;
    }
    defaults.into_iter().try_for_each(|default| default.apply(&mut file))?;
    file.message_type.iter_mut().for_each(deduplicate_derived_names);
    Ok((file, info))
}

/// Replaces single tokens, so that errors keep their line numbers.
#[derive(Default)]
struct Rewriter<'a> {
    original: &'a str,
    /// How much of the original is in `text`.
    copied_bytes: usize,
    text: String,
    /// The keyword and the name of each open block.
    blocks: Vec<(&'a str, &'a str)>,
    is_proto3: bool,
    has_escapes: bool,
    defaults: Vec<Proto3Default<'a>>,
    info: SourceInfo,
}

impl<'a> Rewriter<'a> {
    fn file(&mut self) -> Result<(), SchemaError> {
        let (mut statement, mut open_brackets) = (Vec::<Token<'a>>::new(), 0);
        for token in tokens(self.original) {
            let is_value = open_brackets > 0 || statement.last().is_some_and(|last| last.text == "=");
            statement.push(token);
            match token.text {
                "[" | "<" => open_brackets += 1,
                "{" if is_value => open_brackets += 1,
                "]" | ">" | "}" if open_brackets > 0 => open_brackets -= 1,
                "{" | "}" | ";" if open_brackets == 0 => self.statement(&std::mem::take(&mut statement))?,
                _ => {}
            }
            // The parser of option values recurses without a limit.
            if self.blocks.len() + open_brackets > NESTING_MAX {
                return Err(invalid!("nesting exceeds {NESTING_MAX} levels"));
            }
        }
        self.text.push_str(&self.original[self.copied_bytes..]);
        Ok(())
    }

    /// A statement ends with a semicolon or with a brace of a block.
    fn statement(&mut self, tokens: &[Token<'a>]) -> Result<(), SchemaError> {
        let words: Vec<&'a str> = tokens.iter().map(|token| token.text).collect();
        let mut new: Vec<Cow<'a, str>> = words.iter().map(|word| escaped(word, is_qualified(word))).collect();
        match words[..] {
            ["syntax", "=", syntax, ";"] if self.blocks.is_empty() => {
                self.is_proto3 = syntax.trim_matches(['"', '\'']) == "proto3";
            }
            ["edition", "=", edition, ";"] if self.blocks.is_empty() => {
                self.info.edition = Some(Edition::named(edition.trim_matches(['"', '\'']))?);
                (new[0], new[2]) = ("syntax".into(), "'proto2'".into());
            }
            ["package", name, ";"] => new[1] = escaped(name, name.as_bytes().iter().all(is_in_word)),
            _ if self.is_proto3 => {
                let messages =
                    self.blocks.iter().filter(|(keyword, _)| *keyword != "oneof").map(|(_, name)| *name);
                self.defaults.extend(Proto3Default::take(&words, &mut new, messages));
            }
            _ if self.info.edition.is_some() => self.edition_as_proto2(&words, &mut new)?,
            _ => {}
        }
        for (pair, word) in words.windows(2).zip(&mut new[1..]) {
            let name = pair[1].trim_start_matches('.');
            if pair[0] == "(" && META_OPTIONS.contains(&name) {
                self.info.uses_meta = true;
                *word = format!(".{name}").into();
            }
        }
        match words[..] {
            ["export" | "local", keyword, name, "{"] | [keyword, name, .., "{"] => {
                self.blocks.push((keyword, name))
            }
            [.., "{"] => self.blocks.push(("", "")),
            [.., "}"] => drop(self.blocks.pop()),
            _ => {}
        }
        for (token, word) in tokens.iter().zip(new).filter(|(token, word)| token.text != word) {
            self.has_escapes |= word.contains(HYPHEN) || word.contains(DIGIT);
            self.text.extend([&self.original[self.copied_bytes..token.start], &*word]);
            self.copied_bytes = token.start + token.text.len();
        }
        Ok(())
    }

    fn edition_as_proto2(&mut self, words: &[&str], new: &mut [Cow<'_, str>]) -> Result<(), SchemaError> {
        let has_fields = matches!(self.blocks.last(), Some(("message" | "extend", _)));
        match *words {
            ["import", "option", ..] => new[1] = "".into(),
            [visibility @ ("export" | "local"), "message" | "enum", name, "{"] => {
                let path: Vec<&str> = self.blocks.iter().map(|(_, name)| *name).chain([name]).collect();
                self.info.visibilities.insert(path.join("."), visibility.to_owned());
                new[0] = "".into();
            }
            ["reserved", first, ..] if is_identifier(first) => {
                for name in new[1..].iter_mut().filter(|name| is_identifier(name)) {
                    *name = format!("'{name}'").into();
                }
            }
            _ if !has_fields => {}
            [label @ ("optional" | "required"), ..] => {
                return Err(invalid!("editions have no label {label}; set features.field_presence"));
            }
            ["group", ..] | ["repeated", "group", ..] => {
                return Err(invalid!("editions have no groups; set features.message_encoding"));
            }
            ["option" | "reserved" | "extensions" | "repeated", ..] | ["map", "<", ..] => {}
            [_, .., ";"] => new[0] = format!("optional {}", new[0]).into(),
            _ => {}
        }
        Ok(())
    }
}

fn is_identifier(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') && !word.contains(['-', '.'])
}

/// Whether a token is a name with a scope, as opposed to a number such as `1.e5`.
fn is_qualified(word: &str) -> bool {
    word.as_bytes().iter().all(is_in_word)
        && word.rsplit_once('.').is_some_and(|(_, name)| is_identifier(name))
        && word.trim_end_matches(['f', 'F']).parse::<f64>().is_err()
}

fn escaped(word: &str, is_name: bool) -> Cow<'_, str> {
    if !is_name {
        return word.into();
    }
    let parts = word.split('.').map(|part| {
        let prefix = if part.starts_with(|first: char| first.is_ascii_digit()) { DIGIT } else { "" };
        format!("{prefix}{}", part.replace('-', HYPHEN))
    });
    parts.collect::<Vec<_>>().join(".").into()
}

fn unescaped(text: &str) -> String {
    text.replace(HYPHEN, "-").replace(DIGIT, "")
}

fn unescape(value: &mut Value) {
    match value {
        Value::String(text) => *text = unescaped(text),
        Value::List(elements) => elements.iter_mut().for_each(unescape),
        Value::Message(message) => message.fields_mut().for_each(|(_, value)| unescape(value)),
        _ => {}
    }
}

/// Deduplicates the names that the parser and the pool derive: JSON names, and the synthetic oneofs of
/// optional fields.
fn deduplicate_derived_names(message: &mut DescriptorProto) {
    let json_name =
        |field: &FieldDescriptorProto| field.json_name.clone().unwrap_or_else(|| camel_case(field.name()));
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<String> =
        message.field.iter().map(json_name).filter(|name| !seen.insert(name.clone())).collect();
    let mut taken: BTreeSet<String> = message.field.iter().map(|field| field.name().to_owned()).collect();
    for field in &mut message.field {
        if field.json_name.is_none() && repeated.contains(&json_name(field)) {
            field.json_name = field.name.clone();
        }
        let index = field.oneof_index.filter(|_| field.proto3_optional());
        if let Some(name) = index.and_then(|index| message.oneof_decl.get_mut(index as usize)?.name.as_mut())
        {
            while !taken.insert(name.clone()) {
                name.insert(0, 'X');
            }
        }
    }
    message.nested_type.iter_mut().for_each(deduplicate_derived_names);
}
