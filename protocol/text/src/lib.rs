//! Prepares text for display. It is a separate crate so that logging need not depend on `protocol`, which
//! re-exports it.
//!
//! - [`escape`]: control characters, which could forge a line or control a terminal;
//! - [`redact`]: passwords, keys and the credentials in URLs;
//! - [`status`], [`table`]: the progress lines and tables of the command-line tools.

pub mod escape;
pub mod redact;
pub mod status;
pub mod table;
