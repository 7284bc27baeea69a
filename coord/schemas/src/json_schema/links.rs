//! Resolves `$ref` among a schema and its references, which have no URLs of their own.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};
use url::Url;

use crate::error::{SchemaError, invalid};
use crate::source::NameBudget;

/// Keywords whose values are data.
pub(crate) const LITERALS: [&str; 4] = ["const", "default", "enum", "examples"];
/// Keywords whose members have arbitrary names.
const SCHEMA_MAPS: [&str; 6] =
    ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];
const ESCAPED_IN_POINTERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'~');

/// A document's index and a JSON pointer.
pub(crate) type Location = (usize, String);

/// The synthetic URL of a document. The schema itself is document 0.
pub(crate) fn document_url(index: usize) -> String {
    format!("schema:///{index}")
}

/// The `$ref` for a location.
pub(crate) fn url_of((index, pointer): &Location) -> String {
    format!("{}#{}", document_url(*index), utf8_percent_encode(pointer, ESCAPED_IN_POINTERS))
}

/// A key as a segment of a JSON pointer.
pub(crate) fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

pub(crate) fn object_at<'a>(
    documents: &'a mut [Value],
    (index, pointer): &Location,
) -> Option<&'a mut Map<String, Value>> {
    documents[*index].pointer_mut(pointer)?.as_object_mut()
}

/// The schema objects, ids and `$ref`s in a set of documents.
#[derive(Default)]
pub(crate) struct Links {
    /// All schema objects, each after those that it contains.
    pub objects: Vec<Location>,
    locations_by_url: BTreeMap<String, Location>,
    /// The objects with a `$ref`, their base URL, and its text.
    referring: Vec<(Location, Url, String)>,
    budget: NameBudget,
}

impl Links {
    /// Scans `documents`, each of which is paired with its reference name.
    pub(crate) fn new(documents: &[(String, Value)], budget: NameBudget) -> Result<Links, SchemaError> {
        let mut links = Links { budget, ..Links::default() };
        let root = Url::parse("reference:///").expect("a valid URL");
        for (index, (name, document)) in documents.iter().enumerate() {
            let base = root.join(name).unwrap_or_else(|_| root.clone());
            links.locations_by_url.entry(base.to_string()).or_insert((index, String::new()));
            links.visit(document, (index, String::new()), &base)?;
        }
        Ok(links)
    }

    fn visit(&mut self, value: &Value, at: Location, base: &Url) -> Result<(), SchemaError> {
        let child = |at: &Location, key: &str| (at.0, format!("{}/{}", at.1, escaped(key)));
        for (index, element) in value.as_array().into_iter().flatten().enumerate() {
            self.budget.take(if element.is_boolean() { at.1.len() } else { 0 })?;
            self.visit(element, child(&at, &index.to_string()), base)?;
        }
        let Some(members) = value.as_object() else { return Ok(()) };
        let text = |key: &str| members.get(key).and_then(Value::as_str);
        let id = text("$id").or(text("id")).and_then(|id| base.join(id.trim_end_matches('#')).ok());
        let base = id.as_ref().unwrap_or(base);
        let anchor = text("$anchor")
            .or(text("$dynamicAnchor"))
            .and_then(|anchor| base.join(&format!("#{anchor}")).ok());
        let urls = id.iter().chain(&anchor).count() + usize::from(text("$ref").is_some());
        self.budget.take(at.1.len() + urls * base.as_str().len())?;
        for url in id.iter().chain(&anchor) {
            self.locations_by_url.entry(url.to_string()).or_insert_with(|| at.clone());
        }
        self.referring.extend(text("$ref").map(|target| (at.clone(), base.clone(), target.to_owned())));
        for (key, member) in members.iter().filter(|(key, _)| !LITERALS.contains(&key.as_str())) {
            let at = child(&at, key);
            match member.as_object().filter(|_| SCHEMA_MAPS.contains(&key.as_str())) {
                Some(schemas) => schemas
                    .iter()
                    .try_for_each(|(name, schema)| self.visit(schema, child(&at, name), base))?,
                None => self.visit(member, at, base)?,
            }
        }
        self.objects.push(at);
        Ok(())
    }

    /// Each object with a `$ref`, and its target. References to metaschemas are omitted.
    pub(crate) fn targets(
        &mut self,
        documents: &[(String, Value)],
    ) -> Result<Vec<(Location, Location)>, SchemaError> {
        let mut targets = Vec::new();
        for (from, base, text) in &self.referring {
            match self.target(documents, from.0, base, text) {
                Some(target) => {
                    self.budget.take(target.1.len())?;
                    targets.push((from.clone(), target));
                }
                // In an extension keyword it may be data. If it is not, the validator reports it.
                None if from.1.contains("/x-") => {}
                None if boon::Draft::from_url(text.split('#').next().unwrap_or_default()).is_some() => {}
                None => {
                    return Err(invalid!("$ref {text:?} is neither in the schema nor among its references"));
                }
            }
        }
        Ok(targets)
    }

    fn target(&self, documents: &[(String, Value)], own: usize, base: &Url, text: &str) -> Option<Location> {
        let (name, fragment) = text.split_once('#').unwrap_or((text, ""));
        let by_url = |text: &str| {
            self.locations_by_url.get(base.join(text).ok()?.as_str().trim_end_matches('#')).cloned()
        };
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return by_url(text);
        }
        let resources = match name {
            "" => [by_url("#").filter(|found| found.0 == own), Some((own, String::new()))],
            _ => [
                documents.iter().rposition(|(known, _)| known == name).map(|index| (index, String::new())),
                by_url(name),
            ],
        };
        let pointer = percent_encoding::percent_decode_str(fragment).decode_utf8_lossy();
        let mut candidates =
            resources.into_iter().flatten().map(|(index, prefix)| (index, prefix + &pointer));
        candidates
            .find(|(index, pointer)| documents[*index].1.pointer(pointer).is_some())
            .or_else(|| by_url(text))
    }
}
