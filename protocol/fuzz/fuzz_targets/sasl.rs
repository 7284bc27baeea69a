//! Fuzzes input from unauthenticated clients: SASL frames, and PLAIN, SCRAM and OAUTHBEARER messages.

#![no_main]

#[path = "../../tests/support/exercise_sasl.rs"]
mod exercise_sasl;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| exercise_sasl::exercise_sasl(bytes));
