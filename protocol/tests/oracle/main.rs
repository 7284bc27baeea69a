//! Compares our codecs with those of the kafka-protocol crate:
//! `cargo test --features protocol/oracle --test oracle`.

#[path = "../support/gen_values.rs"]
mod gen_values;

mod messages;
mod record_batch;
