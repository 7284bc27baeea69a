//! Fuzzes the validation, iteration and offset assignment of produced record batches.

#![no_main]

#[path = "../../tests/support/exercise_batch.rs"]
mod exercise_batch;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| exercise_batch::exercise_batch(bytes));
