//! The text of a schema and of its references, and the limits on processing them.

use serde::{Deserialize, Serialize};

use crate::error::{SchemaError, invalid};

/// The limit for one schema's text.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The limit for a decoded record, and for an encoded Avro record.
pub const RECORD_BYTES_MAX: usize = 16 << 20;
pub(crate) const NESTING_MAX: usize = 100;
const CHECK_STEPS_MAX: usize = 1_000_000;
/// The recursion limit of a compatibility check. Named types nest more deeply than the text does.
const CHECK_DEPTH_MAX: usize = 4 * NESTING_MAX;
/// A compatibility check reports this many problems at most.
pub(crate) const PROBLEMS_MAX: usize = 10;

/// A schema language.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// Whether `text` in this format is a Protobuf file descriptor in base64.
    pub fn is_descriptor(self, text: &str) -> bool {
        self == Format::Protobuf && !text.contains([';', '{'])
    }

    /// The value of `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Format::Avro => "AVRO",
            Format::Protobuf => "PROTOBUF",
            Format::Json => "JSON",
        }
    }

    /// The inverse of [`Format::name`], in any case.
    pub fn parse(name: &str) -> Result<Format, SchemaError> {
        let mut all = [Format::Avro, Format::Protobuf, Format::Json].into_iter();
        all.find(|format| format.name().eq_ignore_ascii_case(name))
            .ok_or_else(|| invalid!("unknown schema type {name:?}; expected AVRO, PROTOBUF or JSON"))
    }
}

/// The complete input for parsing a schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    pub format: Format,
    pub text: String,
    /// The names and texts of direct and indirect references, with dependencies first.
    pub references: Vec<(String, String)>,
}

impl Source {
    /// Whether the text is a Protobuf file descriptor in base64.
    pub fn is_descriptor(&self) -> bool {
        self.format.is_descriptor(&self.text)
    }
}

/// How a schema is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// In the order in which it was written.
    Written,
    /// For `normalize=true`.
    Normalized,
    /// The same for all equivalent texts. It is only compared, never stored.
    Canonical,
}

/// Bounds the memory of qualified names and JSON pointers. Each repeats its prefix, so their total can be
/// quadratic in the text.
#[derive(Debug, Default)]
pub(crate) struct NameBudget(usize);

impl NameBudget {
    const BASE_BYTES: usize = 256 << 10;
    const BYTES_PER_SOURCE_BYTE: usize = 32;

    pub(crate) fn for_source(source: &Source) -> NameBudget {
        let bytes = source.text.len() + source.references.iter().map(|(_, text)| text.len()).sum::<usize>();
        NameBudget(Self::BASE_BYTES + Self::BYTES_PER_SOURCE_BYTE * bytes)
    }

    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.0 = self.0.checked_sub(bytes).ok_or_else(|| {
            invalid!(
                "the qualified names exceed the limit of {} times the size of the schema",
                Self::BYTES_PER_SOURCE_BYTE
            )
        })?;
        Ok(())
    }
}

/// Bounds the work of a compatibility check.
#[derive(Debug, Default)]
pub(crate) struct StepBudget(usize);

impl StepBudget {
    pub(crate) fn take(&mut self, depth: usize) -> Result<(), SchemaError> {
        self.0 += 1;
        if self.0 > CHECK_STEPS_MAX || depth > CHECK_DEPTH_MAX {
            return Err(invalid!(
                "the compatibility check exceeds {CHECK_STEPS_MAX} steps or {CHECK_DEPTH_MAX} levels of nesting"
            ));
        }
        Ok(())
    }
}
