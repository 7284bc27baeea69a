//! JSON Schema, drafts 4 to 2020-12. The default is draft 7.

mod bounds;
mod compatibility;
mod dialect;
mod links;
mod parse;
mod relax;

pub(crate) use compatibility::problems;
pub(crate) use parse::JsonSchema;
