//! Parses `.proto` text, or a file descriptor in base64, into linked descriptors.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor, Syntax};

use super::built_in::{self, META, META_NUMBER};
use super::dialect::{self, SourceInfo};
use super::editions::{self, Edition};
use crate::error::{SchemaError, invalid};
use crate::source::{NESTING_MAX, NameBudget, Source};

/// The file name that Confluent's clients expect in a descriptor.
const ROOT: &str = "default";
/// Close to the limit of protoc. Clients cannot load deeper descriptors.
const MESSAGE_NESTING_MAX: usize = 32;
/// The encoded tag of an option with [`META_NUMBER`] in a descriptor.
const META_TAG: [u8; 2] = [0x82, 0x44];

pub(crate) struct Protobuf {
    /// For records and compatibility.
    pub file: FileDescriptor,
    /// For printing. It differs from `file` only if there are [`editions`].
    pub declared: FileDescriptor,
    /// See [`SourceInfo::visibilities`].
    pub visibilities: BTreeMap<String, String>,
    /// The type of each field as it was written, by the field's full name.
    pub written_types: BTreeMap<String, String>,
    /// The messages that the text declares, as opposed to the entry types that `map<…>` implies.
    explicit_messages: BTreeSet<String>,
    /// The files that declare proto3. The pool has some of them as proto2: see [`has_similar_names`].
    proto3_files: BTreeSet<String>,
    editions: BTreeMap<String, Edition>,
}

impl Protobuf {
    pub(crate) fn parse(source: &Source) -> Result<Protobuf, SchemaError> {
        let (pool, written_types, explicit_messages, proto3_files, editions) = Default::default();
        let mut linker = Linker {
            source,
            budget: NameBudget::for_source(source),
            pool,
            written_types,
            explicit_messages,
            proto3_files,
            editions,
        };
        let visibilities = linker.add(ROOT, &source.text, 0)?.visibilities;
        let Linker { mut pool, written_types, explicit_messages, proto3_files, editions, .. } = linker;
        let declared = pool.get_file_by_name(ROOT).expect("the root file is in the pool");
        if !editions.is_empty() {
            pool = editions::with_features_applied(&pool, &editions)?;
        }
        let file = pool.get_file_by_name(ROOT).expect("the root file is in the pool");
        Ok(Protobuf {
            file,
            declared,
            visibilities,
            written_types,
            explicit_messages,
            proto3_files,
            editions,
        })
    }

    pub(crate) fn strict_validation_error(&self) -> Option<SchemaError> {
        let file = self.declared.file_descriptor_proto();
        let is_empty = file.message_type.is_empty()
            && file.enum_type.is_empty()
            && file.service.is_empty()
            && file.extension.is_empty()
            && file.dependency.is_empty()
            && file.options.is_none();
        is_empty.then(|| invalid!("the .proto file is empty"))
    }

    pub(crate) fn edition(&self, file: &FileDescriptor) -> Option<Edition> {
        self.editions.get(file.name()).copied()
    }

    pub(crate) fn is_proto3(&self, file: &FileDescriptor) -> bool {
        self.proto3_files.contains(file.name())
    }

    /// Whether Java's serializers count a message when they number its siblings. The other languages count
    /// all.
    pub(crate) fn is_declared_explicitly(&self, message: &MessageDescriptor) -> bool {
        self.explicit_messages.contains(message.full_name())
    }

    /// The map entry types that must be printed explicitly, because they shift the index of a later message.
    pub(crate) fn pinned_entries(&self) -> BTreeSet<String> {
        let leading_children = |parent: MessageDescriptor| {
            let children: Vec<_> = parent.child_messages().collect();
            children.into_iter().rev().skip_while(MessageDescriptor::is_map_entry)
        };
        let pinned = self
            .messages()
            .into_iter()
            .flat_map(leading_children)
            .filter(|it| it.is_map_entry() && self.is_declared_explicitly(it));
        pinned.map(|entry| entry.full_name().to_owned()).collect()
    }

    /// The index of each nested message among its siblings. `is_counted` selects the map entries that take an
    /// index.
    pub(crate) fn positions(&self, is_counted: &dyn Fn(&MessageDescriptor) -> bool) -> String {
        let mut positions = Vec::new();
        for parent in self.messages() {
            let children = parent.child_messages().filter(|child| !child.is_map_entry() || is_counted(child));
            positions.extend(
                children.enumerate().filter(|(_, child)| !child.is_map_entry()).map(|(index, _)| index),
            );
        }
        format!("{positions:?}")
    }

    /// The number of the first value of each enum.
    pub(crate) fn enum_defaults(&self) -> String {
        let own = self.file.parent_pool().all_enums().filter(|it| it.parent_file() == self.file);
        let defaults = own.map(|it| {
            (it.full_name().to_owned(), it.enum_descriptor_proto().value.first().map(|value| value.number()))
        });
        format!("{:?}", BTreeMap::from_iter(defaults))
    }

    pub(crate) fn serialized(&self) -> String {
        let file = &self.declared;
        let syntax = (self.is_proto3(file) && file.syntax() == Syntax::Proto2).then(|| "proto3".to_owned());
        let correction = match self.edition(file) {
            Some(edition) => edition.encode(),
            None => FileDescriptorProto { syntax, ..Default::default() }.encode_to_vec(),
        };
        BASE64_STANDARD.encode([file.encode_to_vec(), correction].concat())
    }

    /// The file's messages, including nested ones but not map entry types.
    pub(crate) fn messages(&self) -> Vec<MessageDescriptor> {
        let all = self.file.parent_pool().all_messages();
        all.filter(|message| message.parent_file() == self.file && !message.is_map_entry()).collect()
    }
}

struct Linker<'a> {
    source: &'a Source,
    budget: NameBudget,
    pool: DescriptorPool,
    explicit_messages: BTreeSet<String>,
    proto3_files: BTreeSet<String>,
    written_types: BTreeMap<String, String>,
    editions: BTreeMap<String, Edition>,
}

impl Linker<'_> {
    fn add(&mut self, name: &str, text: &str, depth: usize) -> Result<SourceInfo, SchemaError> {
        let text = text.trim_start_matches('\u{feff}');
        let Ok(mut encoded) = BASE64_STANDARD.decode(text.trim()) else {
            let (mut file, info) = dialect::parse(name, text)?;
            let changes = self.changes_for_pool(name, &file, &info, depth)?;
            file.syntax = changes.syntax;
            file.dependency.extend(changes.dependency);
            return self.pool.add_file_descriptor_proto(file).map(|()| info).map_err(SchemaError::new);
        };
        let file = FileDescriptorProto::decode(&*encoded)
            .map_err(|error| invalid!("expected .proto text or a file descriptor in base64: {error}"))?;
        let info = SourceInfo {
            edition: (file.syntax() == editions::SYNTAX).then(|| Edition::decode(&encoded)).transpose()?,
            // A false match only adds an unused import.
            uses_meta: encoded.windows(2).any(|pair| pair == META_TAG),
            ..SourceInfo::default()
        };
        // The decoded form lacks custom options, so the pool gets the bytes. The appended name and syntax
        // override the original ones.
        encoded.extend(self.changes_for_pool(name, &file, &info, depth)?.encode_to_vec());
        self.pool.decode_file_descriptor_proto(&*encoded).map(|()| info).map_err(SchemaError::new)
    }

    /// Prepares the pool for a file. Returns the name, the syntax and the further imports that the file must
    /// have there.
    fn changes_for_pool(
        &mut self,
        name: &str,
        file: &FileDescriptorProto,
        info: &SourceInfo,
        depth: usize,
    ) -> Result<FileDescriptorProto, SchemaError> {
        self.prepare(file, depth)?;
        self.proto3_files.extend((file.syntax() == "proto3").then(|| name.to_owned()));
        if let Some(edition) = info.edition {
            self.editions.insert(name.to_owned(), edition);
            self.import("google/protobuf/descriptor.proto", depth)?;
        }
        // Kafka Connect's converter omits this import, which other clients need.
        let mut dependency = Vec::new();
        if info.uses_meta && name != META && self.lacks_meta(file) {
            self.import(META, depth + 1)?;
            dependency.push(META.to_owned());
        }
        let needs_proto2 = info.edition.is_some() || file.message_type.iter().any(has_similar_names);
        let syntax = if needs_proto2 { Some("proto2".to_owned()) } else { file.syntax.clone() };
        Ok(FileDescriptorProto { name: Some(name.to_owned()), syntax, dependency, ..Default::default() })
    }

    /// Whether a file neither imports Confluent's options nor has its own definition of them.
    fn lacks_meta(&self, file: &FileDescriptorProto) -> bool {
        !file.dependency.iter().any(|name| name == META)
            && !file.extension.iter().any(|it| it.number() as u32 == META_NUMBER)
            && !self
                .pool
                .all_extensions()
                .any(|it| it.number() == META_NUMBER && it.parent_file().name() != META)
    }

    /// Rejects input that would make the pool panic, and adds the imports.
    fn prepare(&mut self, file: &FileDescriptorProto, depth: usize) -> Result<(), SchemaError> {
        if !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3" | editions::SYNTAX)) {
            return Err(invalid!(
                "syntax {:?} is not supported; use proto2, proto3 or an edition",
                file.syntax()
            ));
        }
        // The pool also keeps each prefix of the package.
        let methods =
            file.service.iter().map(|it| (1 + it.method.len()) * (file.package().len() + it.name().len()));
        let names =
            file.package().split('.').count() + file.extension.len() + enum_name_count(&file.enum_type);
        self.budget.take(names * file.package().len() + methods.sum::<usize>())?;
        self.index_messages(file.package(), &file.message_type, 0)?;
        file.dependency.iter().try_for_each(|name| self.import(name, depth + 1))
    }

    fn import(&mut self, name: &str, depth: usize) -> Result<(), SchemaError> {
        if depth > NESTING_MAX || name == ROOT {
            return Err(invalid!("imports are circular, or exceed {NESTING_MAX} levels"));
        }
        if self.pool.get_file_by_name(name).is_some() {
            return Ok(());
        }
        if let Some(known) = DescriptorPool::global().get_file_by_name(name) {
            let mut file = known.file_descriptor_proto().clone();
            editions::add_recent_features(&mut file);
            self.prepare(&file, depth)?;
            return self.pool.add_file_descriptor_proto(file).map_err(SchemaError::new);
        }
        let referenced = self.source.references.iter().rfind(|(known, _)| known == name);
        let text = referenced.map(|(_, text)| text.clone()).or_else(|| built_in::source(name));
        let text = text.ok_or_else(|| invalid!("import {name:?} is not among the references"))?;
        self.add(name, &text, depth).map(drop).map_err(|error| error.within(name))
    }

    fn index_messages(
        &mut self,
        scope: &str,
        messages: &[DescriptorProto],
        depth: usize,
    ) -> Result<(), SchemaError> {
        for message in messages {
            if depth >= MESSAGE_NESTING_MAX {
                return Err(invalid!("nesting of messages exceeds {MESSAGE_NESTING_MAX} levels"));
            }
            let name = format!("{scope}.{}", message.name());
            let name = name.trim_start_matches('.');
            let members = message.field.len() + message.oneof_decl.len() + message.extension.len();
            self.budget.take((1 + members + enum_name_count(&message.enum_type)) * name.len())?;
            // This includes a map entry type that the text declares explicitly, because its `map_entry`
            // option is not interpreted yet.
            if !message.options.as_ref().is_some_and(|options| options.map_entry()) {
                self.explicit_messages.insert(name.to_owned());
            }
            for field in &message.field {
                if let Some(written) = &field.type_name {
                    self.written_types.insert(format!("{name}.{}", field.name()), written.clone());
                }
            }
            self.index_messages(name, &message.nested_type, depth + 1)?;
        }
        Ok(())
    }
}

/// The number of names that enums add to their scope.
fn enum_name_count(enums: &[EnumDescriptorProto]) -> usize {
    enums.iter().map(|it| 1 + it.value.len()).sum()
}

/// Whether two field names differ only in case or underscores. The pool rejects proto3 fields such as `id`
/// and `_id`, which protoc accepts. As proto2, they have a compatible encoding.
pub(crate) fn has_similar_names(message: &DescriptorProto) -> bool {
    let names: BTreeSet<String> =
        message.field.iter().map(|field| field.name().replace('_', "").to_lowercase()).collect();
    names.len() < message.field.len() || message.nested_type.iter().any(has_similar_names)
}
