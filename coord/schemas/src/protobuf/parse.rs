//! From `.proto` text, or a file descriptor in base64, to linked descriptors.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor, Syntax};

use super::built_in;
use crate::error::{Invalid, invalid};
use crate::source::{NESTING_MAX, Source};

/// The file name that Confluent's clients expect in a descriptor.
const ROOT: &str = "default";
/// As in protoc. Clients cannot load deeper descriptors.
const MESSAGE_NESTING_MAX: usize = 32;

pub struct Protobuf {
    pub file: FileDescriptor,
    /// The type of each field as it was written, by the field's full name.
    pub written_types: BTreeMap<String, String>,
    /// The nested messages that the text spells out, as opposed to the entry types that `map<…>` implies.
    written_messages: BTreeSet<String>,
    /// The pool has some of these as proto2: see [`has_similar_names`].
    proto3_files: BTreeSet<String>,
}

impl Protobuf {
    pub fn parse(source: &Source) -> Result<Protobuf, Invalid> {
        let (pool, written_types, written_messages, proto3_files) = Default::default();
        let mut linker = Linker { source, pool, written_types, written_messages, proto3_files };
        linker.add(ROOT, &source.text, 0)?;
        let file = linker.pool.get_file_by_name(ROOT).expect("it was added");
        let Linker { written_types, written_messages, proto3_files, .. } = linker;
        Ok(Protobuf { file, written_types, written_messages, proto3_files })
    }

    pub fn is_proto3(&self, file: &FileDescriptor) -> bool {
        self.proto3_files.contains(file.name())
    }

    /// Whether Java's serializers count a message when they number its siblings. The other languages count all.
    pub fn is_written(&self, message: &MessageDescriptor) -> bool {
        self.written_messages.contains(message.full_name())
    }

    /// The map entries that must stay spelled out, because they move a later message.
    pub fn pinned_entries(&self) -> BTreeSet<String> {
        let of_parent = |parent: MessageDescriptor| {
            let children: Vec<_> = parent.child_messages().collect();
            children.into_iter().rev().skip_while(MessageDescriptor::is_map_entry)
        };
        let pinned = self
            .messages()
            .into_iter()
            .flat_map(of_parent)
            .filter(|it| it.is_map_entry() && self.is_written(it));
        pinned.map(|entry| entry.full_name().to_owned()).collect()
    }

    pub fn serialized(&self) -> String {
        let syntax =
            (self.is_proto3(&self.file) && self.file.syntax() == Syntax::Proto2).then(|| "proto3".to_owned());
        let correction = FileDescriptorProto { syntax, ..Default::default() };
        BASE64_STANDARD.encode([self.file.encode_to_vec(), correction.encode_to_vec()].concat())
    }

    /// The file's messages, including nested ones.
    pub fn messages(&self) -> Vec<MessageDescriptor> {
        let all = self.file.parent_pool().all_messages();
        all.filter(|message| message.parent_file() == self.file && !message.is_map_entry()).collect()
    }
}

struct Linker<'a> {
    source: &'a Source,
    pool: DescriptorPool,
    written_messages: BTreeSet<String>,
    proto3_files: BTreeSet<String>,
    written_types: BTreeMap<String, String>,
}

impl Linker<'_> {
    fn add(&mut self, name: &str, text: &str, depth: usize) -> Result<(), Invalid> {
        let text = text.trim_start_matches('\u{feff}');
        let Ok(mut encoded) = BASE64_STANDARD.decode(text.trim()) else {
            let file = parse_text(name, text)?;
            self.prepare(&file, depth)?;
            let syntax = self.syntax_for_pool(name, &file);
            return self
                .pool
                .add_file_descriptor_proto(FileDescriptorProto { syntax, ..file })
                .map_err(Invalid::new);
        };
        // The decoded form lacks custom options, so the pool gets the bytes. A second name replaces the first.
        let file = FileDescriptorProto::decode(&*encoded)
            .map_err(|error| invalid!("expected .proto text or a file descriptor in base64: {error}"))?;
        self.prepare(&file, depth)?;
        encoded.extend(
            FileDescriptorProto {
                name: Some(name.to_owned()),
                syntax: self.syntax_for_pool(name, &file),
                ..Default::default()
            }
            .encode_to_vec(),
        );
        self.pool.decode_file_descriptor_proto(&*encoded).map_err(Invalid::new)
    }

    fn syntax_for_pool(&mut self, name: &str, file: &FileDescriptorProto) -> Option<String> {
        self.proto3_files.extend((file.syntax() == "proto3").then(|| name.to_owned()));
        if file.message_type.iter().any(has_similar_names) {
            Some("proto2".to_owned())
        } else {
            file.syntax.clone()
        }
    }

    /// Checks what the pool would panic on, and adds the imports.
    fn prepare(&mut self, file: &FileDescriptorProto, depth: usize) -> Result<(), Invalid> {
        if !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")) {
            return Err(invalid!("syntax {:?} is not supported; use proto2 or proto3", file.syntax()));
        }
        self.note_types(file.package(), &file.message_type, 0)?;
        file.dependency.iter().try_for_each(|name| self.import(name, depth + 1))
    }

    fn import(&mut self, name: &str, depth: usize) -> Result<(), Invalid> {
        if depth > NESTING_MAX || name == ROOT {
            return Err(invalid!("imports are circular, or exceed {NESTING_MAX} levels"));
        }
        if self.pool.get_file_by_name(name).is_some() {
            return Ok(());
        }
        if let Some(known) = DescriptorPool::global().get_file_by_name(name) {
            self.prepare(known.file_descriptor_proto(), depth)?;
            return self
                .pool
                .add_file_descriptor_proto(known.file_descriptor_proto().clone())
                .map_err(Invalid::new);
        }
        let referenced = self.source.references.iter().rfind(|(known, _)| known == name);
        let text = referenced.map(|(_, text)| text.clone()).or_else(|| built_in::source(name));
        let text = text.ok_or_else(|| invalid!("import {name:?} is not among the references"))?;
        self.add(name, &text, depth).map_err(|error| error.within(name))
    }

    fn note_types(&mut self, scope: &str, messages: &[DescriptorProto], depth: usize) -> Result<(), Invalid> {
        for message in messages {
            if depth >= MESSAGE_NESTING_MAX {
                return Err(invalid!("nesting of messages exceeds {MESSAGE_NESTING_MAX} levels"));
            }
            let name = format!("{scope}.{}", message.name());
            let name = name.trim_start_matches('.');
            // An option in the text is not interpreted yet.
            if !message.options.as_ref().is_some_and(|options| options.map_entry()) {
                self.written_messages.insert(name.to_owned());
            }
            for field in &message.field {
                if let Some(written) = &field.type_name {
                    self.written_types.insert(format!("{name}.{}", field.name()), written.clone());
                }
            }
            self.note_types(name, &message.nested_type, depth + 1)?;
        }
        Ok(())
    }
}

/// The pool rejects proto3 fields such as `id` and `_id`, which protoc accepts. As proto2, they have a compatible encoding.
fn has_similar_names(message: &DescriptorProto) -> bool {
    let names: BTreeSet<String> =
        message.field.iter().map(|field| field.name().replace('_', "").to_lowercase()).collect();
    names.len() < message.field.len() || message.nested_type.iter().any(has_similar_names)
}

fn parse_text(name: &str, text: &str) -> Result<FileDescriptorProto, Invalid> {
    check_nesting(text.as_bytes())?;
    let file = protox_parse::parse(name, text).map_err(|error| {
        let start = error.span().map_or(text.len(), |span| span.start);
        if text.get(start..).is_some_and(|rest| rest.starts_with("edition")) {
            return invalid!("editions are not supported; use proto2 or proto3");
        }
        invalid!("line {}: {error}", text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1)
    })?;
    Ok(FileDescriptorProto { source_code_info: None, ..file })
}

/// The parser recurses without a limit.
fn check_nesting(mut rest: &[u8]) -> Result<(), Invalid> {
    let mut depth = 0_usize;
    while let Some(byte) = rest.split_off_first() {
        let end: &[u8] = match (byte, rest.first()) {
            (b'/', Some(b'/')) => b"\n",
            (b'/', Some(b'*')) => b"*/",
            (b'"' | b'\'', _) => std::slice::from_ref(byte),
            _ => b"",
        };
        while !rest.is_empty() && !rest.starts_with(end) {
            rest = &rest[if rest[0] == b'\\' && *byte != b'/' { rest.len().min(2) } else { 1 }..];
        }
        rest = rest.strip_prefix(end).unwrap_or(rest);
        depth = (depth + usize::from(b"{[<".contains(byte))).saturating_sub(b"}]>".contains(byte).into());
        if depth > NESTING_MAX {
            return Err(invalid!("nesting exceeds {NESTING_MAX} levels"));
        }
    }
    Ok(())
}
