//! The specification's schema resolution. The rules have the names of Java's `SchemaCompatibility`.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Avro, Field, Kind, TypeId, split_name};
use crate::error::Invalid;
use crate::source::{PROBLEMS_MAX, Steps};

struct Checker<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    steps: Steps,
    /// A pair of records counts as compatible while it is being checked.
    records: BTreeMap<(TypeId, TypeId), bool>,
    path: Vec<&'a str>,
    problems: Vec<String>,
}

pub fn problems(reader: &Avro, writer: &Avro) -> Result<Vec<String>, Invalid> {
    let (steps, records, path, problems) = Default::default();
    let mut checker = Checker { reader, writer, steps, records, path, problems };
    checker.reads(reader.root, writer.root, 0)?;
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
        let written = self.writer.type_name(writer);
        split_name(self.reader.type_name(reader)).1 == split_name(written).1
            || self.reader.types[reader].annotations.aliases.iter().any(|alias| alias == written)
    }

    fn reads(&mut self, reader: TypeId, writer: TypeId, depth: usize) -> Result<bool, Invalid> {
        self.steps.take(depth)?;
        let (read, written) = (self.reader.type_name(reader), self.writer.type_name(writer));
        Ok(match (&self.reader.types[reader].kind, &self.writer.types[writer].kind) {
            (_, Kind::Union(branches)) => {
                let mut reads_all = true;
                for branch in branches {
                    reads_all &= self.reads(reader, *branch, depth + 1)?;
                }
                reads_all
            }
            (Kind::Union(branches), _) => self.any_branch_reads(branches, writer, depth + 1)?,
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes) => true,
            (ours, theirs) if std::mem::discriminant(ours) != std::mem::discriminant(theirs) => {
                self.fail("TYPE_MISMATCH", format_args!("{read} cannot read {written}"))
            }
            _ if !self.names_match(reader, writer) => {
                self.fail("NAME_MISMATCH", format_args!("{read} has no alias {written}"))
            }
            (Kind::Array(ours), Kind::Array(theirs)) | (Kind::Map(ours), Kind::Map(theirs)) => {
                self.reads(*ours, *theirs, depth + 1)?
            }
            (Kind::Fixed(ours), Kind::Fixed(theirs)) if ours != theirs => {
                self.fail("FIXED_SIZE_MISMATCH", format_args!("size {ours} cannot read size {theirs}"))
            }
            (Kind::Enum { symbols: ours, default: None }, Kind::Enum { symbols: theirs, .. }) => {
                let ours: BTreeSet<&str> = ours.iter().map(String::as_str).collect();
                theirs.iter().find(|symbol| !ours.contains(symbol.as_str())).is_none_or(|symbol| {
                    self.fail(
                        "MISSING_ENUM_SYMBOLS",
                        format_args!("the reader has neither {symbol} nor a default"),
                    )
                })
            }
            (Kind::Record { fields: ours, .. }, Kind::Record { fields: theirs, .. }) => {
                if let Some(&known) = self.records.get(&(reader, writer)) {
                    return Ok(
                        known || self.fail("TYPE_MISMATCH", format_args!("{read} cannot read {written}"))
                    );
                }
                self.records.insert((reader, writer), true);
                let verdict = self.reads_fields(ours, theirs, depth + 1)?;
                self.records.insert((reader, writer), verdict);
                verdict
            }
            _ => true,
        })
    }

    fn any_branch_reads(
        &mut self,
        branches: &[TypeId],
        writer: TypeId,
        depth: usize,
    ) -> Result<bool, Invalid> {
        let before = self.problems.len();
        for branch in branches {
            // Report problems only for a branch with a matching name.
            let (is_candidate, reported) = (self.names_match(*branch, writer), self.problems.len());
            if !is_candidate && self.writer.types[writer].name.is_some() {
                self.steps.take(depth)?;
            } else if self.reads(*branch, writer, depth)? {
                self.problems.truncate(before);
                return Ok(true);
            } else if !is_candidate {
                self.problems.truncate(reported);
            }
        }
        let written = self.writer.type_name(writer);
        Ok(self.fail("MISSING_UNION_BRANCH", format_args!("no branch of the reader can read {written}")))
    }

    fn reads_fields(&mut self, ours: &'a [Field], theirs: &[Field], depth: usize) -> Result<bool, Invalid> {
        let theirs: BTreeMap<&str, TypeId> =
            theirs.iter().map(|field| (&*field.name, field.type_id)).collect();
        let mut reads_all = true;
        for field in ours {
            self.path.push(&field.name);
            let aliases = field.annotations.aliases.iter().filter(|alias| **alias != field.name);
            let mut matches = aliases.chain([&field.name]).filter_map(|name| theirs.get(name.as_str()));
            reads_all &= match (matches.next(), matches.next()) {
                (Some(written), None) => self.reads(field.type_id, *written, depth)?,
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
