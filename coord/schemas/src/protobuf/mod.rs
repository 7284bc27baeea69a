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

pub(crate) use built_in::is_built_in;
pub(crate) use compatibility::problems;
pub(crate) use parse::Protobuf;
pub(crate) use print::print;
pub(crate) use records::{decode, encode, read};
