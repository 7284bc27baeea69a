//! The errors of Confluent's REST API.

use crate::error::SchemaError;

/// An `error_code`. Its first three digits are the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotFound = 40408,
    ModeNotFound = 40409,
    Incompatible = 409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    ContextNotEmpty = 42211,
    Overloaded = 42901,
    Storage = 50001,
    Timeout = 50002,
    NoLeader = 50004,
}

/// An error response of the registry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub code: Code,
    pub message: String,
}

impl Code {
    /// An error with this code.
    pub fn with_message(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into() }
    }

    /// The HTTP status.
    pub fn status(self) -> u16 {
        if self == Code::Incompatible { 409 } else { self as u16 / 100 }
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(self) -> bool {
        self.status() >= 429
    }
}

impl From<SchemaError> for Error {
    fn from(error: SchemaError) -> Error {
        Code::InvalidSchema.with_message(format!("Invalid schema: {error}"))
    }
}
