//! Links a schema with its references and compiles a validator.

use std::cell::OnceCell;

use boon::{Compiler, Draft, SchemaIndex, Schemas, SchemeUrlLoader};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::dialect::{DECIMAL_PLACES, adapt};
use super::links::{LITERALS, Links, Location, document_url, object_at, url_of};
use super::relax::relax;
use crate::error::{SchemaError, invalid};
use crate::json::Json;
use crate::numbers;
use crate::source::{NameBudget, Source};

pub(crate) struct JsonSchema {
    pub text: Json,
    /// The schema, then its references. Each resolved `$ref` is rewritten to a [`document_url`] and a
    /// pointer.
    pub documents: Vec<Value>,
    objects: Vec<Location>,
    /// Each object with a `$ref`, and its target.
    refs: Vec<(Location, Location)>,
    validator: OnceCell<Result<(Schemas, SchemaIndex), SchemaError>>,
}

impl JsonSchema {
    pub(crate) fn parse(source: &Source) -> Result<JsonSchema, SchemaError> {
        let text = Json::parse(source.text.as_bytes())?;
        if !matches!(text, Json::Object(_) | Json::Bool(_)) {
            return Err(invalid!("a JSON Schema must be an object or a boolean"));
        }
        let mut named = Vec::new();
        for (name, text) in [&(String::new(), text.to_string())].into_iter().chain(&source.references) {
            named.push((
                name.clone(),
                serde_json::from_str(text).map_err(|error| invalid!("reference {name}: {error}"))?,
            ));
        }
        let mut links = Links::new(&named, NameBudget::for_source(source))?;
        let refs = links.targets(&named)?;
        let mut documents: Vec<Value> = named.into_iter().map(|(_, document)| document).collect();
        for (from, target) in &refs {
            object_at(&mut documents, from)
                .map(|object| object.insert("$ref".to_owned(), url_of(target).into()));
        }
        Ok(JsonSchema { text, documents, objects: links.objects, refs, validator: OnceCell::new() })
    }

    /// A canonical text that ignores whitespace, the notation of numbers, and the order of keys and of
    /// `required` names.
    pub(crate) fn identity(&self) -> String {
        let mut json = self.text.sorted();
        numbers::canonicalize(&mut json);
        sort_required(&mut json);
        json.to_string()
    }

    /// The target of a schema's `$ref`.
    pub(crate) fn target(&self, schema: &Value) -> Option<&Value> {
        let (url, pointer) = schema.get("$ref")?.as_str()?.split_once('#')?;
        let index: usize = url.rsplit('/').next()?.parse().ok()?;
        self.documents.get(index)?.pointer(&percent_decode_str(pointer).decode_utf8_lossy())
    }

    /// Whether keywords beside a `$ref` apply, as they do from draft 2019-09 on.
    pub(crate) fn applies_ref_siblings(&self) -> bool {
        matches!(
            self.documents[0]["$schema"].as_str().and_then(Draft::from_url),
            Some(Draft::V2019_09 | Draft::V2020_12)
        )
    }

    pub(crate) fn strict_validation_error(&self) -> Option<SchemaError> {
        self.validator().err()
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), SchemaError> {
        let (schemas, root) = self.validator()?;
        let text = std::str::from_utf8(payload).map_err(SchemaError::new)?;
        let value: Value = serde_json::from_str(text).map_err(|error| invalid!("invalid JSON: {error}"))?;
        schemas.validate(&value, *root).map_err(|error| first_cause(&error))
    }

    fn validator(&self) -> Result<&(Schemas, SchemaIndex), SchemaError> {
        self.validator.get_or_init(|| self.compile()).as_ref().map_err(SchemaError::clone)
    }

    fn compile(&self) -> Result<(Schemas, SchemaIndex), SchemaError> {
        let mut documents = self.documents.clone();
        let mut inexact = Vec::new();
        for location in &self.objects {
            if object_at(&mut documents, location).is_some_and(|object| !adapt(object)) {
                inexact.push(location.clone());
            }
        }
        relax(&mut documents, &self.objects, &self.refs, inexact);
        let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
        // The default loader reads files. This one supports no URL scheme.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        compiler.set_default_draft(Draft::V7);
        compiler.enable_format_assertions();
        DECIMAL_PLACES.into_iter().for_each(|format| compiler.register_format(format));
        for (index, document) in documents.into_iter().enumerate() {
            compiler.add_resource(&document_url(index), document).map_err(SchemaError::new)?;
        }
        match compiler.compile(&document_url(0), &mut schemas) {
            Ok(root) => Ok((schemas, root)),
            Err(boon::CompileError::ValidationError { src, .. }) => Err(first_cause(&src)),
            Err(error) => Err(invalid!("{error:#}")),
        }
    }
}

fn sort_required(json: &mut Json) {
    match json {
        Json::Array(elements) => elements.iter_mut().for_each(sort_required),
        Json::Object(members) => {
            for (key, value) in members.iter_mut().filter(|(key, _)| !LITERALS.contains(&key.as_str())) {
                match value {
                    Json::Array(names) if key == "required" => {
                        names.sort_by(|a, b| a.as_str().cmp(&b.as_str()))
                    }
                    other => sort_required(other),
                }
            }
        }
        _ => {}
    }
}

fn first_cause(mut error: &boon::ValidationError<'_, '_>) -> SchemaError {
    while let Some(cause) = error.causes.first() {
        error = cause;
    }
    invalid!("at #{}: {}", error.instance_location, error.kind)
}
