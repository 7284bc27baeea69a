//! `brokerctl group redrive`: sends dead letters back to their source partitions.
//!
//! - `command`: options and output; `run`: the pass over the dead-letter topic, and its progress;
//! - `letter`: parses a dead letter; `sources`: reads original records; `sender`: produces them.

mod command;
mod letter;
mod run;
mod sender;
mod sources;

pub(crate) use command::{RedriveArgs, run};
