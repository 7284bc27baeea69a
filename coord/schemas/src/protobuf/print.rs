//! Prints a descriptor as `.proto` text. Records identify their message by its index, so messages keep their
//! order. Map entries and groups are printed with their fields, which are sorted only if no group moves.

use std::collections::{BTreeSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, EnumValueDescriptor, ExtensionDescriptor, FieldDescriptor, Kind,
    MessageDescriptor, OneofDescriptor, ServiceDescriptor, Value,
};

use super::built_in::META;
use super::parse::Protobuf;
use crate::source::Form;

const FIELD_NUMBER_MAX: i64 = (1 << 29) - 1;
/// protoc removes these from the descriptors that serializers send.
const SOURCE_ONLY_OPTIONS: [&str; 2] =
    ["features.enforce_naming_style ", "features.default_symbol_visibility "];

struct Printer<'a> {
    schema: &'a Protobuf,
    form: Form,
    text: String,
    pinned_entries: BTreeSet<String>,
    depth: usize,
}

pub(crate) fn print(schema: &Protobuf, form: Form) -> String {
    let (file, proto) = (&schema.declared, schema.declared.file_descriptor_proto());
    let pinned_entries = if form == Form::Written { schema.pinned_entries() } else { BTreeSet::new() };
    let mut printer = Printer { schema, form, pinned_entries, text: String::new(), depth: 0 };
    printer.line(&match schema.edition(file) {
        Some(edition) => format!("edition = \"{}\";", edition.name),
        None => format!("syntax = \"{}\";", if schema.is_proto3(file) { "proto3" } else { "proto2" }),
    });
    if !file.package_name().is_empty() {
        printer.line(&format!("package {};", file.package_name()));
    }
    let imports =
        proto.dependency.iter().zip(0..).filter(|(name, _)| form != Form::Canonical || *name != META);
    let imports = imports.map(|(name, index)| {
        let public = if proto.public_dependency.contains(&index) { "public " } else { "" };
        format!("import {public}{};", literal(name))
    });
    printer.section(imports.collect());
    printer.options(&file.options());
    printer.blank();
    let extensions = printer.ordered(file.extensions(), ExtensionDescriptor::name);
    file.messages().for_each(|message| printer.declaration(&message, &extensions));
    printer.ordered(file.enums(), EnumDescriptor::name).iter().for_each(|it| printer.enumeration(it));
    extensions.iter().filter(|it| !it.is_group()).for_each(|extension| printer.extension(extension));
    printer.ordered(file.services(), ServiceDescriptor::name).iter().for_each(|it| printer.service(it));
    printer.text
}

/// The oneof of a field, unless it only marks the field as optional.
pub(crate) fn declared_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

impl Printer<'_> {
    fn is_edition(&self) -> bool {
        self.schema.edition(&self.schema.declared).is_some()
    }

    /// Collects declarations whose order is insignificant, and sorts them for the canonical form.
    fn ordered<T>(&self, declarations: impl Iterator<Item = T>, name: fn(&T) -> &str) -> Vec<T> {
        let mut declarations: Vec<T> = declarations.collect();
        if self.form == Form::Canonical {
            declarations.sort_by(|a, b| name(a).cmp(name(b)));
        }
        declarations
    }

    /// Opens the declaration of a message or an enum. Descriptors have no visibility, so the identity omits
    /// it.
    fn open_type(&mut self, keyword: &str, full_name: &str, name: &str) {
        let visibility =
            self.schema.visibilities.get(local_name(full_name, self.schema.declared.package_name()));
        match visibility.filter(|_| self.form != Form::Canonical) {
            Some(visibility) => self.open(&format!("{visibility} {keyword} {name}")),
            None => self.open(&format!("{keyword} {name}")),
        }
    }

    fn reserved_name(&self, name: &str) -> String {
        format!("reserved {};", if self.is_edition() { name.to_owned() } else { literal(name) })
    }

    fn line(&mut self, text: &str) {
        self.text.extend([&"  ".repeat(self.depth), text, "\n"]);
    }

    fn blank(&mut self) {
        if !self.text.ends_with("{\n") && !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    fn open(&mut self, head: &str) {
        self.line(&format!("{head} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.text.truncate(self.text.trim_end().len() + 1);
        self.depth -= 1;
        self.line("}");
    }

    fn section(&mut self, mut lines: Vec<String>) {
        if self.form != Form::Written {
            lines.sort();
        }
        if self.form == Form::Canonical {
            lines.dedup();
        }
        self.blank();
        lines.iter().for_each(|line| self.line(line));
        self.blank();
    }

    fn options(&mut self, options: &DynamicMessage) {
        for option in assignments(options, true) {
            if self.form != Form::Canonical
                || !SOURCE_ONLY_OPTIONS.iter().any(|name| option.starts_with(name))
            {
                self.line(&format!("option {option};"));
            }
        }
        self.blank();
    }

    /// Prints a message, or the one of its sibling `extensions` that declares it as a group.
    fn declaration(&mut self, message: &MessageDescriptor, extensions: &[ExtensionDescriptor]) {
        match extensions.iter().find(|it| it.is_group() && it.kind().as_message() == Some(message)) {
            Some(extension) => self.extension(extension),
            None => {
                self.open_type("message", message.full_name(), message.name());
                self.body(message);
            }
        }
    }

    fn body(&mut self, message: &MessageDescriptor) {
        self.options(&message.options());
        let numbers = |keyword, range: std::ops::Range<u32>| {
            range_line(keyword, range.start.into(), i64::from(range.end) - 1, FIELD_NUMBER_MAX)
        };
        let reserved = message.reserved_ranges().map(|range| numbers("reserved", range));
        let extendable = message.extension_ranges().map(|range| numbers("extensions", range));
        let names = message.reserved_names().map(|name| self.reserved_name(name));
        let lines = reserved.chain(names).chain(extendable).collect();
        self.section(lines);

        // Maps and groups declare nested messages, which take positions among the others.
        let mut nested: VecDeque<MessageDescriptor> = message.child_messages().collect();
        // Confluent's text has all fields before the nested messages, so the positions of maps get lost.
        nested.retain(|child| self.form != Form::Canonical || !child.is_map_entry());
        let maps: Vec<_> =
            nested.iter().filter(|child| self.is_implied_by_map(child)).cloned().map(Kind::Message).collect();
        let declares = |field: &&FieldDescriptor| maps.contains(&field.kind()) || field.is_group();
        let group_positions = |fields: &[FieldDescriptor]| -> Vec<Option<u32>> {
            fields.iter().filter(declares).map(|field| field.is_group().then(|| field.number())).collect()
        };
        let by_number: Vec<FieldDescriptor> = message.fields().collect();
        let mut fields = by_number.clone();
        fields.sort_by_key(|field| field.path().last().copied());
        if self.form != Form::Written && group_positions(&by_number) == group_positions(&fields) {
            fields = by_number;
        }
        let implicit: Vec<_> =
            fields.iter().filter(declares).filter_map(|field| field.kind().as_message().cloned()).collect();
        let extensions = self.ordered(message.child_extensions(), ExtensionDescriptor::name);
        let mut printed = Vec::new();
        for field in &fields {
            while let Some(earlier) =
                nested.pop_front_if(|_| declares(&field)).filter(|next| !implicit.contains(next))
            {
                self.declaration(&earlier, &extensions);
            }
            match declared_oneof(field) {
                None => self.field(
                    field.full_name(),
                    field.field_descriptor_proto(),
                    &field.kind(),
                    &field.options(),
                ),
                Some(oneof) if printed.contains(&oneof) => {}
                // A oneof is printed at its first group, after the messages that precede that group.
                Some(oneof) if !field.is_group() && oneof.fields().any(|member| member.is_group()) => {}
                Some(oneof) => {
                    self.oneof(&oneof, &fields);
                    printed.push(oneof);
                }
            }
        }
        self.blank();
        nested
            .iter()
            .filter(|child| !implicit.contains(child))
            .for_each(|child| self.declaration(child, &extensions));
        self.ordered(message.child_enums(), EnumDescriptor::name).iter().for_each(|it| self.enumeration(it));
        extensions.iter().filter(|it| !it.is_group()).for_each(|extension| self.extension(extension));
        self.close();
    }

    fn is_implied_by_map(&self, message: &MessageDescriptor) -> bool {
        message.is_map_entry() && !self.pinned_entries.contains(message.full_name())
    }

    fn oneof(&mut self, oneof: &OneofDescriptor, fields: &[FieldDescriptor]) {
        self.blank();
        self.open(&format!("oneof {}", oneof.name()));
        self.options(&oneof.options());
        for field in fields.iter().filter(|field| field.containing_oneof().as_ref() == Some(oneof)) {
            self.field(field.full_name(), field.field_descriptor_proto(), &field.kind(), &field.options());
        }
        self.close();
    }

    fn extension(&mut self, field: &ExtensionDescriptor) {
        self.open(&format!("extend .{}", field.containing_message().full_name()));
        self.field(field.full_name(), field.field_descriptor_proto(), &field.kind(), &field.options());
        self.close();
    }

    fn type_name(&self, field: &str, kind: &Kind) -> String {
        match (kind, self.schema.written_types.get(field).filter(|_| self.form == Form::Written)) {
            (Kind::Message(_) | Kind::Enum(_), Some(written)) => written.clone(),
            (Kind::Message(message), None) => format!(".{}", message.full_name()),
            (Kind::Enum(enumeration), None) => format!(".{}", enumeration.full_name()),
            (scalar, _) => format!("{scalar:?}"),
        }
    }

    fn field(
        &mut self,
        full_name: &str,
        field: &FieldDescriptorProto,
        kind: &Kind,
        options: &DynamicMessage,
    ) {
        let mut settings = Vec::new();
        let is_proto3 = self.schema.is_proto3(&self.schema.declared);
        settings.extend(field.default_value.as_ref().map(|value| match kind {
            Kind::String => format!("default = {}", literal(value)),
            Kind::Bytes => format!("default = \"{value}\""),
            Kind::Float if let Ok(number) = value.parse::<f32>() => {
                format!("default = {number:?}").to_lowercase()
            }
            Kind::Double if let Ok(number) = value.parse::<f64>() => {
                format!("default = {number:?}").to_lowercase()
            }
            _ => format!("default = {value}"),
        }));
        let json_name = field
            .json_name
            .as_ref()
            .filter(|name| field.extendee.is_none() && **name != camel_case(field.name()));
        settings.extend(json_name.map(|name| format!("json_name = {}", literal(name))));
        settings.extend(assignments(options, true));
        let (name, number) = (field.name(), format!("{}{}", field.number(), bracketed(&settings)));
        let is_proto2 = !is_proto3 && !self.is_edition();
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() || is_proto2 && field.oneof_index.is_none() => {
                "optional "
            }
            Label::Optional => "",
        };
        match kind {
            Kind::Message(entry) if self.is_implied_by_map(entry) => {
                let types: Vec<String> =
                    entry.fields().map(|part| self.type_name(part.full_name(), &part.kind())).collect();
                self.line(&format!("map<{}> {name} = {number};", types.join(", ")));
            }
            Kind::Message(group)
                if field.r#type() == Type::Group && have_same_scope(group.full_name(), full_name) =>
            {
                self.open(&format!("{label}group {} = {number}", group.name()));
                self.body(group);
            }
            _ => self.line(&format!("{label}{} {name} = {number};", self.type_name(full_name, kind))),
        }
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor) {
        self.open_type("enum", enumeration.full_name(), enumeration.name());
        self.options(&enumeration.options());
        let ranges = enumeration.reserved_ranges();
        let ranges = ranges.map(|range| {
            range_line("reserved", (*range.start()).into(), (*range.end()).into(), i32::MAX.into())
        });
        let lines = ranges.chain(enumeration.reserved_names().map(|name| self.reserved_name(name))).collect();
        self.section(lines);
        // The first value is the default, so only the canonical form sorts the values, as Confluent's
        // normalization does.
        let declared = enumeration.enum_descriptor_proto().value.iter();
        let values = declared.filter_map(|value| enumeration.get_value_by_name(value.name()));
        let mut values: Vec<EnumValueDescriptor> = values.collect();
        if self.form == Form::Canonical {
            // The sort is stable, because the first alias of a number is its name in JSON.
            values.sort_by_key(EnumValueDescriptor::number);
        }
        for value in values {
            self.line(&format!(
                "{} = {}{};",
                value.name(),
                value.number(),
                bracketed(&assignments(&value.options(), true))
            ));
        }
        self.close();
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        self.open(&format!("service {}", service.name()));
        self.options(&service.options());
        for method in service.methods() {
            let [input, output] = [
                (method.is_client_streaming(), method.input()),
                (method.is_server_streaming(), method.output()),
            ]
            .map(|(is_stream, message)| {
                format!("{}.{}", if is_stream { "stream " } else { "" }, message.full_name())
            });
            self.open(&format!("rpc {} ({input}) returns ({output})", method.name()));
            self.options(&method.options());
            self.close();
        }
        self.close();
    }
}

/// Whether two full names have the same scope.
fn have_same_scope(a: &str, b: &str) -> bool {
    a.rsplit_once('.').map(|(scope, _)| scope) == b.rsplit_once('.').map(|(scope, _)| scope)
}

fn range_line(keyword: &str, first: i64, last: i64, max: i64) -> String {
    match last {
        _ if last == first => format!("{keyword} {first};"),
        _ if last >= max => format!("{keyword} {first} to max;"),
        _ => format!("{keyword} {first} to {last};"),
    }
}

/// A full name without its package.
pub(crate) fn local_name<'a>(full_name: &'a str, package: &str) -> &'a str {
    full_name.strip_prefix(package).unwrap_or(full_name).trim_start_matches('.')
}

fn bracketed(settings: &[String]) -> String {
    if settings.is_empty() { String::new() } else { format!(" [{}]", settings.join(", ")) }
}

pub(crate) fn camel_case(name: &str) -> String {
    let previous = std::iter::once(' ').chain(name.chars());
    let letters = name.chars().zip(previous).filter(|(letter, _)| *letter != '_');
    letters
        .map(|(letter, previous)| if previous == '_' { letter.to_ascii_uppercase() } else { letter })
        .collect()
}

fn literal(text: &str) -> String {
    let escaped = text.chars().map(|character| match character {
        '"' | '\\' => format!("\\{character}"),
        '\n' => "\\n".to_owned(),
        _ if character.is_ascii_control() => format!("\\{:03o}", u32::from(character)),
        _ => character.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// The fields that are set, as options or in the text format. The library's printer orders map entries
/// randomly.
fn assignments(message: &DynamicMessage, as_options: bool) -> Vec<String> {
    let (open, close, separator) = if as_options { ('(', ')', " =") } else { ('[', ']', ":") };
    let fields = message.fields().map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let extensions = message
        .extensions()
        .map(|(field, value)| (format!("{open}{}{close}", field.full_name()), field.kind(), value));
    let mut lines = Vec::new();
    for (name, kind, value) in fields.chain(extensions) {
        let values = values(value, &kind);
        // Java's parser requires list syntax for a repeated field of a message.
        match value {
            Value::Message(features) if as_options && name == "features" => {
                lines.extend(assignments(features, true).iter().map(|line| format!("features.{line}")))
            }
            Value::List(_) | Value::Map(_) if !as_options => {
                lines.push(format!("{name}: [{}]", values.join(", ")))
            }
            _ => lines.extend(values.iter().map(|value| format!("{name}{separator} {value}"))),
        }
    }
    lines
}

fn values(value: &Value, kind: &Kind) -> Vec<String> {
    vec![match (value, kind) {
        (Value::List(elements), _) => {
            return elements.iter().flat_map(|element| values(element, kind)).collect();
        }
        (Value::Map(entries), Kind::Message(entry)) => {
            let text = |value: &Value| values(value, &entry.map_entry_value_field().kind()).concat();
            #[expect(clippy::disallowed_methods, reason = "they are sorted below")]
            let entries = entries.iter().map(|(key, value)| {
                format!("{{key: {}, value: {}}}", text(&key.clone().into()), text(value))
            });
            let mut entries: Vec<String> = entries.collect();
            entries.sort();
            return entries;
        }
        (Value::Message(message), _) => format!("{{{}}}", assignments(message, false).join(", ")),
        (Value::EnumNumber(number), Kind::Enum(enumeration)) => {
            enumeration.get_value(*number).map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        (Value::String(text), _) => literal(text),
        (Value::F32(_) | Value::F64(_), _) => value.to_string().to_lowercase(),
        _ => value.to_string(),
    }]
}
