//! Fuzzes the up- and down-conversion of message sets, the record format before Kafka 0.11.

#![no_main]

#[path = "../../tests/support/exercise_message_set.rs"]
mod exercise_message_set;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| exercise_message_set::exercise_message_set(bytes));
