//! Keystores and truststores in the forms that Kafka reads. As in the JDK, the content decides the format,
//! and not the configured type.
//!
//! - `store`: the certificates and keys of one file or setting;
//! - `pem`, `jks`, `pkcs12`: the formats;
//! - `keystore`: finds a key's certificate, and orders its chain.

mod error;
mod jks;
mod keystore;
mod pem;
mod pkcs12;
mod store;

pub use error::{ReadError, StoreError};
pub use keystore::Keystore;
pub use store::{Source, trusted_certificates};
