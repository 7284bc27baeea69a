//! The broker process: it wires the crates in this directory together. `docs/ARCHITECTURE.md` describes the
//! layers.
//!
//! - `process`: startup, supervision and shutdown.

pub mod process;
