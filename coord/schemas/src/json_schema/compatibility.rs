//! Checks that the reader is no stricter than the writer. It reports the first problem.

use std::collections::BTreeMap;

use regex::Regex;
use serde_json::Value;

use super::bounds::{narrowing, types};
use super::parse::JsonSchema;
use crate::error::Invalid;
use crate::source::Steps;

static ANYTHING: Value = Value::Bool(true);

#[derive(Clone)]
enum Stop {
    Incompatible { rule: &'static str, path: String, text: String },
    Limit(Invalid),
}

type Verdict = Result<(), Stop>;

fn incompatible(rule: &'static str, text: impl Into<String>) -> Verdict {
    Err(Stop::Incompatible { rule, path: String::new(), text: text.into() })
}

fn at(segment: &str, mut verdict: Verdict) -> Verdict {
    if let Err(Stop::Incompatible { path, .. }) = &mut verdict {
        *path = format!("/{segment}{path}");
    }
    verdict
}

/// Whether the verdict is "compatible". An exceeded limit is returned as an error.
fn holds(verdict: &Verdict) -> Result<bool, Stop> {
    if let Err(limit @ Stop::Limit(_)) = verdict { Err(limit.clone()) } else { Ok(verdict.is_ok()) }
}

fn explained(verdict: Verdict, rule: &'static str, text: &str) -> Verdict {
    if holds(&verdict)? { Ok(()) } else { incompatible(rule, text) }
}

struct Checker<'a> {
    reader: &'a JsonSchema,
    writer: &'a JsonSchema,
    steps: Steps,
    depth: usize,
    /// A pair counts as compatible while it is being checked.
    known: BTreeMap<(*const Value, *const Value, &'static str), Verdict>,
    patterns: BTreeMap<&'a str, Option<Regex>>,
}

pub fn problems(reader: &JsonSchema, writer: &JsonSchema) -> Result<Vec<String>, Invalid> {
    // The check of a large schema could exceed its limits.
    if reader.documents == writer.documents {
        return Ok(Vec::new());
    }
    let (steps, known, patterns) = Default::default();
    match (Checker { reader, writer, steps, depth: 0, known, patterns })
        .reads(&reader.documents[0], &writer.documents[0])
    {
        Ok(()) => Ok(Vec::new()),
        Err(Stop::Incompatible { rule, path, text }) => Ok(vec![format!("{rule} at #{path}: {text}")]),
        Err(Stop::Limit(error)) => Err(error),
    }
}

fn list<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    schema[keyword].as_array().map_or(&[], Vec::as_slice)
}

fn members<'a>(schema: &'a Value, keyword: &str) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    schema[keyword].as_object().into_iter().flatten()
}

fn or_anything<'a>(schema: &'a Value, keyword: &str) -> &'a Value {
    schema.get(keyword).unwrap_or(&ANYTHING)
}

/// The schemas of the first elements, and that of the others.
fn items(schema: &Value) -> (&[Value], &Value) {
    match schema["items"].as_array() {
        Some(tuple) => (tuple, or_anything(schema, "additionalItems")),
        None => (list(schema, "prefixItems"), or_anything(schema, "items")),
    }
}

impl<'a> Checker<'a> {
    fn reads(&mut self, reader: &'a Value, writer: &'a Value) -> Verdict {
        // Integers are checked separately, because the restriction to them may appear only in a `$ref` target
        // or a branch.
        ["object", "array", "string", "integer", "number", "boolean", "null"]
            .into_iter()
            .try_for_each(|kind| self.reads_type(reader, writer, kind))
    }

    /// Checks that `reader` accepts all values of one type that `writer` accepts. "number" means non-integer
    /// numbers.
    fn reads_type(&mut self, reader: &'a Value, writer: &'a Value, kind: &'static str) -> Verdict {
        let has_siblings = self.writer.has_ref_siblings();
        let written = types(if writer.get("$ref").is_some() && !has_siblings { &ANYTHING } else { writer });
        if *reader == true
            || *writer == false
            || !(written.contains(&kind) || kind == "integer" && written.contains(&"number"))
        {
            return Ok(());
        }
        self.steps.take(self.depth).map_err(Stop::Limit)?;
        let key = (&raw const *reader, &raw const *writer, kind);
        if let Some(verdict) = self.known.get(&key) {
            return verdict.clone();
        }
        self.known.insert(key, Ok(()));
        self.depth += 1;
        let verdict = match (self.reader.target(reader), self.writer.target(writer)) {
            (Some(target), _) if !self.reader.has_ref_siblings() => self.reads_type(target, writer, kind),
            (_, Some(target)) if !has_siblings => self.reads_type(reader, target, kind),
            _ => self.reads_whole_or_part(reader, writer, kind),
        };
        self.depth -= 1;
        self.known.insert(key, verdict.clone());
        verdict
    }

    /// The writer's values satisfy each of its parts, so it is enough to read one of them.
    fn reads_whole_or_part(&mut self, reader: &'a Value, writer: &'a Value, kind: &'static str) -> Verdict {
        let may_overlap = list(reader, "oneOf").len() > 1
            && list(writer, "anyOf").len() > 1
            && writer.get("oneOf").is_none();
        let mut verdict = if may_overlap {
            incompatible(
                "COMBINED_TYPE_CHANGED",
                "the writer's values may match several branches of the reader's oneOf",
            )
        } else {
            self.keywords(reader, writer, kind).and_then(|()| self.combinators(reader, writer, kind))
        };
        if holds(&verdict)? {
            return Ok(());
        }
        let single = list(writer, "allOf").iter().chain(self.writer.target(writer)).map(std::slice::from_ref);
        let unions =
            ["oneOf", "anyOf"].map(|keyword| list(writer, keyword)).into_iter().filter(|_| !may_overlap);
        for branches in single.chain(unions).filter(|branches| !branches.is_empty()) {
            let of_part = branches.iter().try_for_each(|branch| self.reads_type(reader, branch, kind));
            if holds(&of_part)? {
                return Ok(());
            }
            if writer.get("type").is_none() && !may_overlap {
                verdict = of_part;
            }
        }
        verdict
    }

    fn keywords(&mut self, reader: &'a Value, writer: &'a Value, kind: &'static str) -> Verdict {
        if *reader == false {
            return incompatible("TYPE_NARROWED", "the reader accepts nothing here");
        }
        match (narrowing(reader, writer, kind), kind) {
            (Some((rule, text)), _) => incompatible(rule, text),
            (None, "object") => {
                self.properties(reader, writer).and_then(|()| self.requirements(reader, writer))
            }
            (None, "array") => {
                let ((ours, our_rest), (theirs, their_rest)) = (items(reader), items(writer));
                for index in 0..ours.len().max(theirs.len()) {
                    let verdict = self
                        .reads(ours.get(index).unwrap_or(our_rest), theirs.get(index).unwrap_or(their_rest));
                    at(&format!("items/{index}"), verdict)?;
                }
                at("items", self.reads(our_rest, their_rest))
            }
            _ => Ok(()),
        }
    }

    fn combinators(&mut self, reader: &'a Value, writer: &'a Value, kind: &'static str) -> Verdict {
        if let Some(target) = self.reader.target(reader) {
            self.reads_type(target, writer, kind)?;
        }
        for (index, part) in list(reader, "allOf").iter().enumerate() {
            at(&format!("allOf/{index}"), self.reads_type(part, writer, kind))?;
        }
        for keyword in ["oneOf", "anyOf"].into_iter().filter(|keyword| reader.get(keyword).is_some()) {
            let theirs = [keyword, "oneOf"]
                .map(|keyword| list(writer, keyword))
                .into_iter()
                .find(|branches| !branches.is_empty());
            for written in theirs.unwrap_or(std::slice::from_ref(writer)) {
                at(keyword, self.any_branch_reads(list(reader, keyword), written, kind))?;
            }
        }
        let Some(excluded) = reader.get("not") else { return Ok(()) };
        std::mem::swap(&mut self.reader, &mut self.writer);
        let verdict = self.reads_type(writer.get("not").unwrap_or(&Value::Bool(false)), excluded, kind);
        std::mem::swap(&mut self.reader, &mut self.writer);
        at("not", explained(verdict, "NOT_TYPE_EXTENDED", "the reader excludes more values"))
    }

    fn any_branch_reads(&mut self, branches: &'a [Value], writer: &'a Value, kind: &'static str) -> Verdict {
        let mut closest =
            incompatible("SUM_TYPE_NARROWED", format!("no branch of the reader accepts the writer's {kind}"));
        for (index, branch) in branches.iter().enumerate() {
            match self.reads_type(branch, writer, kind) {
                Err(Stop::Incompatible { rule: "TYPE_NARROWED", path, .. }) if path.is_empty() => {}
                verdict @ Err(Stop::Incompatible { .. }) => closest = at(&index.to_string(), verdict),
                verdict => return verdict,
            }
        }
        closest
    }

    /// The subschema that applies to a property that `schema` does not name.
    fn unnamed(&mut self, schema: &'a Value, name: &str) -> &'a Value {
        let matching = members(schema, "patternProperties").find(|(pattern, _)| self.matches(pattern, name));
        matching.map_or(additional(schema), |(_, schema)| schema)
    }

    fn matches(&mut self, pattern: &'a str, name: &str) -> bool {
        let regex = self
            .patterns
            .entry(pattern)
            .or_insert_with(|| Regex::new(&super::dialect::translated(pattern)?).ok());
        regex.as_ref().is_some_and(|regex| regex.is_match(name))
    }

    fn properties(&mut self, reader: &'a Value, writer: &'a Value) -> Verdict {
        for (name, ours) in members(reader, "properties") {
            let verdict = match writer["properties"].get(name) {
                Some(theirs) => self.reads(ours, theirs),
                None => {
                    let theirs = self.unnamed(writer, name);
                    let text = "the writer allows other values under this name; a property can be added only to a schema with \"additionalProperties\": false";
                    explained(self.reads(ours, theirs), "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", text)
                }
            };
            at(&format!("properties/{name}"), verdict)?;
        }
        for (name, theirs) in
            members(writer, "properties").filter(|(name, _)| reader["properties"].get(name).is_none())
        {
            let ours = self.unnamed(reader, name);
            let text = "the reader lacks this property, and its additionalProperties do not allow it";
            let verdict =
                explained(self.reads(ours, theirs), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", text);
            at(&format!("properties/{name}"), verdict)?;
        }
        for (pattern, _) in members(reader, "patternProperties").chain(members(writer, "patternProperties")) {
            let [ours, theirs] = [reader, writer]
                .map(|schema| schema["patternProperties"].get(pattern).unwrap_or(additional(schema)));
            at(&format!("patternProperties/{pattern}"), self.reads(ours, theirs))?;
            for (name, theirs) in members(writer, "properties") {
                if writer["patternProperties"].get(pattern).is_none() && self.matches(pattern, name) {
                    at(&format!("patternProperties/{pattern}"), self.reads(ours, theirs))?;
                }
            }
        }
        at("additionalProperties", self.reads(additional(reader), additional(writer)))
    }

    fn requirements(&mut self, reader: &'a Value, writer: &'a Value) -> Verdict {
        for name in list(reader, "required").iter().filter(|name| !list(writer, "required").contains(name)) {
            if reader["properties"][name.as_str().unwrap_or_default()].get("default").is_none() {
                let text = format!("only the reader requires {name}, and it has no default");
                return at("required", incompatible("REQUIRED_ATTRIBUTE_ADDED", text));
            }
        }
        const DEPENDENCIES: [&str; 3] = ["dependencies", "dependentRequired", "dependentSchemas"];
        for (name, ours) in DEPENDENCIES.iter().flat_map(|keyword| members(reader, keyword)) {
            // The writer may use several of the keywords for one property.
            let theirs = DEPENDENCIES.iter().filter_map(|keyword| writer[keyword].get(name));
            let verdict = if let Value::Array(ours) = ours {
                let required: Vec<&Value> = theirs.filter_map(Value::as_array).flatten().collect();
                if ours.iter().all(|name| required.contains(&name)) {
                    Ok(())
                } else {
                    incompatible("DEPENDENCY_ARRAY_EXTENDED", "the reader requires more properties")
                }
            } else {
                let mut verdict = self.reads_type(ours, &ANYTHING, "object");
                for theirs in theirs.filter(|theirs| !theirs.is_array()) {
                    if !holds(&verdict)? {
                        verdict = self.reads_type(ours, theirs, "object");
                    }
                }
                verdict
            };
            at(&format!("dependencies/{name}"), verdict)?;
        }
        Ok(())
    }
}

fn additional(schema: &Value) -> &Value {
    schema.get("additionalProperties").unwrap_or(or_anything(schema, "unevaluatedProperties"))
}
