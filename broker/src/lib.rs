//! The broker process: it wires the crates in this directory together. `docs/ARCHITECTURE.md` describes the layers.
//!
//! - `process`: from a configuration to a running process, and back to a clean shutdown.

pub mod process;
