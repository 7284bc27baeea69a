//! Fuzzes the decoding of ZooKeeper requests and responses.

#![no_main]

#[path = "../../tests/support/exercise_zookeeper.rs"]
mod exercise_zookeeper;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| exercise_zookeeper::exercise_zookeeper(bytes));
