//! The specification's schema resolution. The rules have the names of Java's `SchemaCompatibility`, except
//! AMBIGUOUS_ALIAS.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Avro, Field, Kind, TypeId, split_name};
use crate::error::SchemaError;
use crate::source::{PROBLEMS_MAX, StepBudget};

struct Checker<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    steps: StepBudget,
    /// The cached results by reader and writer record type. A pair counts as compatible while it is being
    /// checked.
    records: BTreeMap<(TypeId, TypeId), bool>,
    path: Vec<&'a str>,
    problems: Vec<String>,
}

pub(crate) fn problems(reader: &Avro, writer: &Avro) -> Result<Vec<String>, SchemaError> {
    let (steps, records, path, problems) = Default::default();
    let mut checker = Checker { reader, writer, steps, records, path, problems };
    checker.can_read(reader.root, writer.root, 0)?;
    Ok(checker.problems)
}

impl<'a> Checker<'a> {
    fn fail(&mut self, rule: &str, text: std::fmt::Arguments<'_>) -> bool {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(format!("{rule} at /{}: {text}", self.path.join("/")));
        }
        false
    }

    fn names_match(&self, reader: TypeId, writer: TypeId) -> bool {
        let writer_name = self.writer.type_name(writer);
        split_name(self.reader.type_name(reader)).1 == split_name(writer_name).1
            || self.reader.types[reader].annotations.aliases.iter().any(|alias| alias == writer_name)
    }

    fn can_read(&mut self, reader: TypeId, writer: TypeId, depth: usize) -> Result<bool, SchemaError> {
        self.steps.take(depth)?;
        let (reader_name, writer_name) = (self.reader.type_name(reader), self.writer.type_name(writer));
        Ok(match (&self.reader.types[reader].kind, &self.writer.types[writer].kind) {
            (_, Kind::Union(branches)) => {
                let mut reads_all = true;
                for branch in branches {
                    reads_all &= self.can_read(reader, *branch, depth + 1)?;
                }
                reads_all
            }
            (Kind::Union(branches), _) => self.any_branch_can_read(branches, writer, depth + 1)?,
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes) => true,
            (in_reader, in_writer)
                if std::mem::discriminant(in_reader) != std::mem::discriminant(in_writer) =>
            {
                self.fail("TYPE_MISMATCH", format_args!("{reader_name} cannot read {writer_name}"))
            }
            _ if !self.names_match(reader, writer) => {
                self.fail("NAME_MISMATCH", format_args!("{reader_name} has no alias {writer_name}"))
            }
            (Kind::Array(in_reader), Kind::Array(in_writer))
            | (Kind::Map(in_reader), Kind::Map(in_writer)) => {
                self.can_read(*in_reader, *in_writer, depth + 1)?
            }
            (Kind::Fixed(in_reader), Kind::Fixed(in_writer)) if in_reader != in_writer => self
                .fail("FIXED_SIZE_MISMATCH", format_args!("size {in_reader} cannot read size {in_writer}")),
            (Kind::Enum { symbols: in_reader, default: None }, Kind::Enum { symbols: in_writer, .. }) => {
                let in_reader: BTreeSet<&str> = in_reader.iter().map(String::as_str).collect();
                in_writer.iter().find(|symbol| !in_reader.contains(symbol.as_str())).is_none_or(|symbol| {
                    self.fail(
                        "MISSING_ENUM_SYMBOLS",
                        format_args!("the reader has neither {symbol} nor a default"),
                    )
                })
            }
            (Kind::Record { fields: in_reader, .. }, Kind::Record { fields: in_writer, .. }) => {
                if let Some(&known) = self.records.get(&(reader, writer)) {
                    return Ok(known
                        || self
                            .fail("TYPE_MISMATCH", format_args!("{reader_name} cannot read {writer_name}")));
                }
                self.records.insert((reader, writer), true);
                let verdict = self.can_read_fields(in_reader, in_writer, depth + 1)?;
                self.records.insert((reader, writer), verdict);
                verdict
            }
            _ => true,
        })
    }

    fn any_branch_can_read(
        &mut self,
        branches: &[TypeId],
        writer: TypeId,
        depth: usize,
    ) -> Result<bool, SchemaError> {
        let before = self.problems.len();
        for branch in branches {
            // Report problems only for a branch with a matching name.
            let (is_candidate, reported) = (self.names_match(*branch, writer), self.problems.len());
            if !is_candidate && self.writer.types[writer].name.is_some() {
                self.steps.take(depth)?;
            } else if self.can_read(*branch, writer, depth)? {
                self.problems.truncate(before);
                return Ok(true);
            } else if !is_candidate {
                self.problems.truncate(reported);
            }
        }
        let writer_name = self.writer.type_name(writer);
        Ok(self.fail("MISSING_UNION_BRANCH", format_args!("no branch of the reader can read {writer_name}")))
    }

    fn can_read_fields(
        &mut self,
        reader_fields: &'a [Field],
        writer_fields: &[Field],
        depth: usize,
    ) -> Result<bool, SchemaError> {
        let writer_fields: BTreeMap<&str, TypeId> =
            writer_fields.iter().map(|field| (&*field.name, field.type_id)).collect();
        let mut reads_all = true;
        for field in reader_fields {
            self.path.push(&field.name);
            let aliases = field.annotations.aliases.iter().filter(|alias| **alias != field.name);
            let mut matches =
                aliases.chain([&field.name]).filter_map(|name| writer_fields.get(name.as_str()));
            reads_all &= match (matches.next(), matches.next()) {
                (Some(writer_type), None) => self.can_read(field.type_id, *writer_type, depth)?,
                (Some(_), Some(_)) => self
                    .fail("AMBIGUOUS_ALIAS", format_args!("the field matches several fields of the writer")),
                (None, _) if field.default.is_some() => true,
                (None, _) => self.fail(
                    "READER_FIELD_MISSING_DEFAULT_VALUE",
                    format_args!("the writer lacks this field, and it has no default"),
                ),
            };
            self.path.pop();
        }
        Ok(reads_all)
    }
}
