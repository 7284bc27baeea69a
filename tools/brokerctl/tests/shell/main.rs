//! Tests of the `brokerctl` process, as a shell runs it.

mod secrets;
mod znodes_import;
