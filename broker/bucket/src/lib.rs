//! The object store of tiered storage: S3, GCS, Azure or a directory.
//!
//! - `location`: checks the settings and builds the client;
//! - `credentials`: where access keys come from; `keys`: encryption of restore points;
//! - `writer`: checksum headers, for buckets that require them;
//! - `store`: [`storage::remote::Bucket`] on low-priority threads, which do the HTTP, TLS and checksums.

mod credentials;
mod error;
mod keys;
mod location;
mod store;
mod writer;

pub use error::{FileError, OpenError, PermissionsError, UrlError};
pub use location::Location;
pub use store::ObjectBucket;
