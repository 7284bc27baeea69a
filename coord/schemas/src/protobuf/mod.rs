//! Protocol Buffers, in the syntaxes proto2 and proto3, and the editions 2023 and 2024.

mod built_in;
mod compatibility;
mod dialect;
mod editions;
mod input;
mod parse;
mod print;
mod proto3_default;
mod records;

pub use built_in::is_built_in;
pub use compatibility::problems;
pub use parse::Protobuf;
pub use print::print;
pub use records::{decode, encode, read};
