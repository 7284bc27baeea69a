//! Avro 1.12. Printed schemas and compatibility results follow its Java library.
//!
//! The apache-avro crate drops attributes, ignores aliases in its checker and has another JSON form, so only
//! its binary codec would be of use.

mod compatibility;
mod decimal;
mod decode;
mod encode;
mod model;
mod parse;
mod print;

pub(crate) use compatibility::problems;
pub(crate) use decode::{decode, read_long};
pub(crate) use encode::{check_defaults, encode, write_long};
pub(crate) use model::Avro;
pub(crate) use parse::parse;
pub(crate) use print::print;
