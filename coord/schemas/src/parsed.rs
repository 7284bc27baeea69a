//! One interface to the three formats.

use crate::avro::{self, Avro};
use crate::error::{SchemaError, invalid};
use crate::json::Json;
use crate::json_schema::{self, JsonSchema};
use crate::protobuf::{self, Protobuf};
use crate::source::{Form, Format, RECORD_BYTES_MAX, Source};

/// A parsed schema. A *payload* is a key or value without its schema id.
pub struct ParsedSchema(Kind);

enum Kind {
    Avro(Avro),
    Protobuf(Protobuf),
    Json(JsonSchema),
}

impl ParsedSchema {
    /// Parses a schema. It reads nothing but `source`.
    pub fn new(source: &Source) -> Result<ParsedSchema, SchemaError> {
        Ok(ParsedSchema(match source.format {
            Format::Avro => Kind::Avro(avro::parse(source)?),
            Format::Protobuf => Kind::Protobuf(Protobuf::parse(source)?),
            Format::Json => Kind::Json(JsonSchema::parse(source)?),
        }))
    }

    /// A validation error that rejects a new schema, but is tolerated in one that another registry has
    /// accepted.
    pub fn strict_validation_error(&self) -> Option<SchemaError> {
        match &self.0 {
            Kind::Avro(schema) => {
                schema.strict_validation_error.clone().or_else(|| avro::check_defaults(schema).err())
            }
            Kind::Protobuf(schema) => schema.strict_validation_error(),
            Kind::Json(schema) => schema.strict_validation_error(),
        }
    }

    /// The text that the registry stores.
    pub fn text(&self, normalize: bool) -> Result<String, SchemaError> {
        self.print(normalize, false)
    }

    /// Like [`ParsedSchema::text`], but Avro includes the types that it references.
    pub fn resolved(&self, normalize: bool) -> Result<String, SchemaError> {
        self.print(normalize, true)
    }

    fn print(&self, normalize: bool, resolve: bool) -> Result<String, SchemaError> {
        let form = if normalize { Form::Normalized } else { Form::Written };
        match &self.0 {
            Kind::Avro(schema) => avro::print(schema, form, resolve),
            Kind::Protobuf(schema) => Ok(protobuf::print(schema, form)),
            Kind::Json(schema) if normalize => Ok(schema.text.sorted().to_string()),
            Kind::Json(schema) => Ok(schema.text.to_string()),
        }
    }

    /// For Protobuf, the file descriptor in base64; otherwise the text.
    pub fn serialized(&self) -> Result<String, SchemaError> {
        if let Kind::Protobuf(schema) = &self.0 { Ok(schema.serialized()) } else { self.text(false) }
    }

    /// Three texts that together identify the schema. `normalize` indicates how this schema would be stored.
    ///
    /// The first is the same for all spellings of a schema. The others are for Protobuf, where clients may
    /// reorder declarations although that changes the meaning of some records. The second has the positions
    /// of nested messages as Java counts them, and the defaults of enums. The third has the positions as
    /// protoc counts them. For Avro, the second records whether the defaults are valid.
    pub fn identity(&self, normalize: bool) -> Result<[String; 3], SchemaError> {
        Ok(match &self.0 {
            Kind::Avro(schema) => {
                // The default `1.0` of a long is invalid, and must not stand in for `1`.
                let validity = avro::check_defaults(schema).is_ok().to_string();
                [avro::print(schema, Form::Canonical, true)?, validity, String::new()]
            }
            Kind::Protobuf(schema) => [
                protobuf::print(schema, Form::Canonical),
                schema.positions(&|entry| !normalize && schema.is_declared_explicitly(entry))
                    + &schema.enum_defaults(),
                schema.positions(&|_| true),
            ],
            Kind::Json(schema) => [schema.identity(), String::new(), String::new()],
        })
    }

    /// The names from which serializers derive subjects.
    pub fn record_names(&self) -> Vec<String> {
        match &self.0 {
            Kind::Avro(schema) => vec![schema.type_name(schema.root).to_owned()],
            Kind::Protobuf(schema) => {
                schema.messages().iter().map(|message| message.full_name().to_owned()).collect()
            }
            Kind::Json(schema) => {
                schema.text.get("title").and_then(Json::as_str).map(str::to_owned).into_iter().collect()
            }
        }
    }

    /// The reasons that this schema cannot read data written with `writer`; empty if it can.
    pub fn incompatibilities(&self, writer: &ParsedSchema) -> Result<Vec<String>, SchemaError> {
        match (&self.0, &writer.0) {
            // Identical schemas are compatible, although Avro's rules reject a field whose alias is the name
            // of another.
            (Kind::Avro(_), Kind::Avro(_))
                if self.resolved(true).is_ok_and(|it| Ok(it) == writer.resolved(true)) =>
            {
                Ok(Vec::new())
            }
            (Kind::Avro(reader), Kind::Avro(writer)) => avro::problems(reader, writer),
            (Kind::Protobuf(reader), Kind::Protobuf(writer)) => Ok(protobuf::problems(reader, writer)),
            (Kind::Json(reader), Kind::Json(writer)) => json_schema::problems(reader, writer),
            _ => Ok(vec!["SCHEMA_TYPE_CHANGED: the schemas have different types".to_owned()]),
        }
    }

    /// A payload as one line of JSON.
    pub fn decode(&self, payload: &[u8]) -> Result<String, SchemaError> {
        let json = match &self.0 {
            Kind::Avro(schema) => avro::decode(schema, payload)?,
            Kind::Protobuf(schema) => protobuf::decode(schema, payload)?,
            Kind::Json(_) => Json::parse(payload)?.to_string(),
        };
        if json.len() > RECORD_BYTES_MAX {
            return Err(invalid!("the decoded record exceeds {RECORD_BYTES_MAX} bytes"));
        }
        Ok(json)
    }

    /// Whether a payload conforms to the schema.
    pub fn validate(&self, payload: &[u8]) -> Result<(), SchemaError> {
        match &self.0 {
            Kind::Avro(schema) => avro::decode(schema, payload).map(drop),
            Kind::Protobuf(schema) => protobuf::read(schema, payload).map(drop),
            Kind::Json(schema) => schema.validate(payload),
        }
    }

    /// The payload for a JSON text. `message` selects a Protobuf message; the default is the first.
    pub fn encode(&self, json: &[u8], message: Option<&str>) -> Result<Vec<u8>, SchemaError> {
        self.encode_as(json, message, false)
    }

    /// Like [`ParsedSchema::encode`], but an Avro decimal may also be a string of bytes. A short text such as
    /// `"N/A"` is then interpreted as a number.
    pub fn encode_standard(&self, json: &[u8]) -> Result<Vec<u8>, SchemaError> {
        self.encode_as(json, None, true)
    }

    fn encode_as(
        &self,
        json: &[u8],
        message: Option<&str>,
        allows_decimal_bytes: bool,
    ) -> Result<Vec<u8>, SchemaError> {
        let json = Json::parse(json)?;
        match &self.0 {
            Kind::Avro(schema) => avro::encode(schema, &json, allows_decimal_bytes),
            Kind::Protobuf(schema) => protobuf::encode(schema, &json, message),
            Kind::Json(schema) => {
                let payload = json.to_string().into_bytes();
                schema.validate(&payload).map(|()| payload)
            }
        }
    }
}
