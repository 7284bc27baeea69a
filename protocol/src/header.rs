//! Request and response headers.

pub use crate::messages::header::{RequestHeader, ResponseHeader};
