//! What all request handlers use, and the handlers that read or write records.
//!
//! - `call`: one request in progress; `authorize`: permission checks; `quotas`: throttles clients that exceed a quota;
//! - `old_versions`: error codes for clients that predate them;
//! - `records`, `share`: the handlers; `record_path`: their entry points for the table of requests.

pub mod authorize;
pub mod call;
pub mod old_versions;
pub mod quotas;
pub mod record_path;
mod records;
pub mod share;
