//! A stored schema, and its JSON in requests, responses and records.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};
use serde_json::{Value, json};
use uuid::Uuid;

use super::error::{Code, Error};
use super::settings::Config;
use super::subject;
use crate::error::invalid;
use crate::source::Format;

/// A schema that another one uses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Reference {
    /// The type, import or `$ref` in the referrer's text.
    pub name: String,
    /// In the referrer's context, unless it is qualified.
    pub subject: String,
    /// The subject's version.
    pub version: i32,
}

/// The content that a schema id identifies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schema {
    pub format: Format,
    pub text: String,
    /// The direct references.
    pub references: Vec<Reference>,
    /// Tags and properties, or null.
    pub metadata: Value,
    /// Rules that clients run, or null.
    pub rule_set: Value,
}

/// One version of a subject.
#[derive(Debug, Clone)]
pub struct Version {
    /// The qualified subject.
    pub subject: Arc<str>,
    /// The version number.
    pub number: i32,
    /// Identifies the schema within the subject's context. Several versions may share it.
    pub id: i32,
    /// Identifies the schema across contexts.
    pub guid: Uuid,
    pub schema: Schema,
    /// Whether it is soft-deleted.
    pub is_deleted: bool,
    /// Set once it has been computed; `None` if the schema cannot be parsed.
    pub fingerprint: OnceLock<Option<Fingerprint>>,
}

const ANNOTATION_DEPTH_MAX: usize = 16;

fn depth(value: &Value) -> usize {
    let children =
        value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(Config::values));
    children.map(|child| depth(child) + 1).max().unwrap_or(0)
}

fn integer(value: &Value) -> Option<i32> {
    value.as_i64()?.try_into().ok()
}

/// An id or a version number.
pub(super) fn positive_field(json: &Value, key: &str) -> Result<i32, Error> {
    integer(&json[key]).filter(|number| *number > 0).ok_or_else(|| {
        Code::InvalidVersion.with_message(format!("{key} must be an integer from 1 to {}", i32::MAX))
    })
}

/// Removes null members, empty arrays and empty objects, which clients send for unset fields.
fn without_empty(value: &Value) -> Value {
    match value {
        Value::Array(elements) if elements.is_empty() => Value::Null,
        Value::Array(elements) => elements.iter().map(without_empty).collect(),
        Value::Object(members) => {
            let members = members.iter().map(|(key, member)| (key.clone(), without_empty(member)));
            let kept: serde_json::Map<_, _> = members.filter(|(_, member)| !member.is_null()).collect();
            if kept.is_empty() { Value::Null } else { kept.into() }
        }
        other => other.clone(),
    }
}

/// Merges metadata or rule sets recursively. A rule replaces an earlier one of the same name.
fn merge(base: &mut Value, layer: &Value) {
    match (base, layer) {
        (_, Value::Null) => {}
        (Value::Object(base), Value::Object(layer)) => {
            layer.iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value))
        }
        (Value::Array(base), Value::Array(layer)) => {
            let name = |element: &Value| element.get("name").unwrap_or(element).to_string();
            let replaced: BTreeSet<String> = layer.iter().map(name).collect();
            base.retain(|element| !replaced.contains(&name(element)));
            base.extend_from_slice(layer);
        }
        (base, _) => *base = layer.clone(),
    }
}

impl Schema {
    /// Reads the fields that [`Schema::to_json`] writes.
    pub fn from_json(json: &Value) -> Result<Schema, Error> {
        let text =
            json["schema"].as_str().ok_or_else(|| invalid!("the field \"schema\" must be a string"))?;
        let format = match &json["schemaType"] {
            Value::String(name) if !name.is_empty() => Format::parse(name)?,
            Value::String(_) | Value::Null => Format::Avro,
            _ => return Err(invalid!("\"schemaType\" must be a string").into()),
        };
        let reference = |json: &Value| {
            let text = |key: &str| json[key].as_str().map(str::to_owned);
            Some(Reference {
                name: text("name")?,
                subject: text("subject")?,
                version: integer(&json["version"])?,
            })
        };
        let references = match &json["references"] {
            Value::Null => Some(Vec::new()),
            other => other.as_array().and_then(|all| all.iter().map(reference).collect()),
        };
        let references =
            references.ok_or_else(|| invalid!("each reference needs a name, a subject and a version"))?;
        let [metadata, rule_set] =
            ["metadata", "ruleSet"].map(|key| match (&json[key], without_empty(&json[key])) {
                // Limit the depth, so that the log record that contains these values can still be parsed.
                (given, _) if depth(given) > ANNOTATION_DEPTH_MAX => {
                    Err(invalid!("{key:?} exceeds {ANNOTATION_DEPTH_MAX} levels"))
                }
                (Value::Object(_), Value::Null) => Ok(json!({})),
                (Value::Object(_) | Value::Null, value) => Ok(value),
                _ => Err(invalid!("{key:?} must be an object")),
            });
        Ok(Schema { format, text: text.to_owned(), references, metadata: metadata?, rule_set: rule_set? })
    }

    /// An object with `schema`, `schemaType`, and any `references`, `metadata` and `ruleSet`.
    pub fn to_json(&self) -> Value {
        let mut json = json!({ "schema": self.text, "schemaType": self.format.name() });
        if !self.references.is_empty() {
            let reference =
                |it: &Reference| json!({ "name": it.name, "subject": it.subject, "version": it.version });
            json["references"] = self.references.iter().map(reference).collect();
        }
        for (key, value) in [("metadata", &self.metadata), ("ruleSet", &self.rule_set)] {
            if !value.is_null() {
                json[key] = value.clone();
            }
        }
        json
    }

    /// A copy that inherits the metadata and rules of `previous` if it has none. They are layered over the
    /// defaults of `config`, and under its overrides.
    pub fn inheriting(&self, previous: Option<&Schema>, config: &Config) -> Schema {
        let resolve = |name: &str, own: &Value, inherited: Option<&Value>| {
            let own = if own.is_null() { inherited } else { Some(own) };
            let mut merged = Value::Null;
            for layer in [config.get(&format!("default{name}")), own, config.get(&format!("override{name}"))]
            {
                merge(&mut merged, layer.unwrap_or(&Value::Null));
            }
            without_empty(&merged)
        };
        Schema {
            metadata: resolve("Metadata", &self.metadata, previous.map(|it| &it.metadata)),
            rule_set: resolve("RuleSet", &self.rule_set, previous.map(|it| &it.rule_set)),
            ..self.clone()
        }
    }

    /// Whether a lookup of `query` may find this schema. `inherited_query` is `query` after
    /// [`Schema::inheriting`].
    pub fn matches_apart_from_text(&self, query: &Schema, inherited_query: &Schema) -> bool {
        let matches = |field: fn(&Schema) -> &Value| {
            field(query).is_null() || [field(query), field(inherited_query)].contains(&field(self))
        };
        // Avro clients may send referenced types inline, and only some Protobuf clients reference the
        // built-in ones.
        let is_inlined = self.format == Format::Avro && query.references.is_empty();
        let covers = |a: &Schema, b: &Schema| {
            b.references.iter().all(|it| a.references.contains(it) || crate::protobuf::is_built_in(&it.name))
        };
        self.format == query.format
            && matches(|it| &it.metadata)
            && matches(|it| &it.rule_set)
            && (is_inlined || covers(self, query) && covers(query, self))
    }

    /// An MD5 hash. It equals Confluent's for a schema without metadata and rules.
    pub fn guid(&self) -> Uuid {
        let mut hash = Md5::new_with_prefix(&self.text);
        for Reference { name, subject, version } in &self.references {
            hash.update([name.as_bytes(), subject.as_bytes(), &version.to_be_bytes()].concat());
        }
        for value in [&self.metadata, &self.rule_set].into_iter().filter(|value| !value.is_null()) {
            hash.update(value.to_string());
        }
        Uuid::from_bytes(hash.finalize().into())
    }
}

impl Version {
    pub(super) fn soft_deleted(&self) -> Arc<Version> {
        Version { is_deleted: true, ..self.clone() }.into()
    }

    /// Reads the fields that [`Version::to_json`] writes.
    pub fn from_json(json: &Value) -> Result<Version, Error> {
        let schema = Schema::from_json(json)?;
        let name = json["subject"]
            .as_str()
            .ok_or_else(|| Code::InvalidSubject.with_message("subject must be a string"))?;
        Ok(Version {
            subject: subject::qualify(name, "").into(),
            number: positive_field(json, "version")?,
            id: positive_field(json, "id")?,
            guid: json["guid"].as_str().and_then(|text| text.parse().ok()).unwrap_or_else(|| schema.guid()),
            schema,
            is_deleted: json["deleted"] == true,
            fingerprint: OnceLock::new(),
        })
    }

    /// The schema's JSON with `subject`, `version`, `id`, `guid` and `deleted`.
    pub fn to_json(&self) -> Value {
        let mut json = self.schema.to_json();
        (json["subject"], json["version"]) = ((*self.subject).into(), self.number.into());
        (json["id"], json["guid"]) = (self.id.into(), self.guid.to_string().into());
        json["deleted"] = self.is_deleted.into();
        json
    }

    /// The prefix of its context.
    pub fn context(&self) -> &str {
        subject::context_of(&self.subject)
    }

    /// The qualified subjects and the versions that it references.
    pub fn referenced_versions(&self) -> impl Iterator<Item = (String, i32)> {
        self.schema.references.iter().map(|it| (subject::qualify(&it.subject, self.context()), it.version))
    }

    /// An estimate of the version's memory, including its index entries.
    pub fn memory_bytes(&self) -> usize {
        let references = self.schema.references.iter().map(|it| 250 + it.name.len() + 2 * it.subject.len());
        let annotations = memory_bytes(&self.schema.metadata) + memory_bytes(&self.schema.rule_set);
        500 + self.subject.len() + self.schema.text.len() + references.sum::<usize>() + annotations
    }
}

/// An estimate of the memory of a JSON object.
pub fn object_bytes(members: &Config) -> usize {
    700 + members.iter().map(|(key, member)| 64 + key.len() + memory_bytes(member)).sum::<usize>()
}

fn memory_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => 64 + text.len(),
        Value::Array(elements) => 64 + elements.iter().map(memory_bytes).sum::<usize>(),
        Value::Object(members) => object_bytes(members),
        _ => 32,
    }
}

/// Hashes of the parts of a schema's [identity](crate::ParsedSchema::identity).
pub type Fingerprint = [[u8; 16]; 3];
