//! TLS pieces that the broker, `brokerctl` and `bench` share. Nothing here uses a socket or depends on an
//! executor.
//!
//! - `ciphers`: the crypto provider and its cipher suites;
//! - `session`: a sans-I/O client or server session; `diagnosis`: explanations of session errors;
//! - `stores`: reads keystores and truststores; `version1`: X.509 version 1 certificates; `der`: splits
//!   and builds DER elements;
//! - `trusted`: the trust rules for one truststore entry; `truststore`: verification of client certificates;
//! - `subject`: the distinguished name of a certificate, formatted as Java does.

pub mod ciphers;
mod der;
mod diagnosis;
pub mod session;
pub mod stores;
pub mod subject;
pub mod trusted;
pub mod truststore;
pub mod version1;
