//! Prints a schema with the attribute order of Java's `Schema.toString`.

use std::collections::BTreeSet;

use super::model::{Annotations, Avro, Field, Kind, TypeId, split_name};
use crate::error::{SchemaError, invalid};
use crate::json::Json;
use crate::numbers;
use crate::source::{Form, NESTING_MAX};

type Members = Vec<(String, Json)>;

struct Printer<'a> {
    schema: &'a Avro,
    form: Form,
    resolve: bool,
    printed: BTreeSet<&'a str>,
}

pub(crate) fn print(schema: &Avro, form: Form, resolve: bool) -> Result<String, SchemaError> {
    let mut json =
        Printer { schema, form, resolve, printed: BTreeSet::new() }.print_type(schema.root, "", 0)?;
    if form == Form::Canonical {
        numbers::canonicalize(&mut json);
    }
    Ok(json.to_string())
}

fn member(key: &str, value: impl Into<Json>) -> (String, Json) {
    (key.to_owned(), value.into())
}

fn relative<'a>(name: &'a str, enclosing_namespace: &str) -> &'a str {
    let (namespace, simple) = split_name(name);
    if namespace == enclosing_namespace && Kind::primitive(simple).is_none() { simple } else { name }
}

impl<'a> Printer<'a> {
    fn print_type(
        &mut self,
        id: TypeId,
        mut enclosing_namespace: &'a str,
        depth: usize,
    ) -> Result<Json, SchemaError> {
        if depth > NESTING_MAX {
            return Err(invalid!("nesting exceeds {NESTING_MAX} levels with the references"));
        }
        let ty = &self.schema.types[id];
        let mut members = vec![member("type", ty.kind.name())];
        if let Some(name) = &ty.name {
            if id < self.schema.first_local_type && !self.resolve || !self.printed.insert(name) {
                return Ok(relative(name, enclosing_namespace).into());
            }
            let (namespace, simple) = split_name(name);
            members.push(member("name", simple));
            members.extend((namespace != enclosing_namespace).then(|| member("namespace", namespace)));
            members.extend(ty.annotations.doc.as_deref().map(|doc| member("doc", doc)));
            enclosing_namespace = namespace;
        }
        match &ty.kind {
            Kind::Union(branches) => {
                let branches =
                    branches.iter().map(|branch| self.print_type(*branch, enclosing_namespace, depth + 1));
                return branches.collect::<Result<_, _>>().map(Json::Array);
            }
            Kind::Array(items) => {
                members.push(member("items", self.print_type(*items, enclosing_namespace, depth + 1)?))
            }
            Kind::Map(values) => {
                members.push(member("values", self.print_type(*values, enclosing_namespace, depth + 1)?))
            }
            Kind::Fixed(size) => members.push(member("size", Json::Number(size.to_string()))),
            Kind::Enum { symbols, default } => {
                members.push(member(
                    "symbols",
                    Json::Array(symbols.iter().cloned().map(Json::String).collect()),
                ));
                members.extend(default.as_deref().map(|default| member("default", default)));
            }
            Kind::Record { fields, .. } => {
                let fields = fields.iter().map(|field| self.field(field, enclosing_namespace, depth + 1));
                members.push(member("fields", Json::Array(fields.collect::<Result<_, _>>()?)));
            }
            primitive if ty.annotations.custom.is_empty() => return Ok(primitive.name().into()),
            _ => {}
        }
        members.extend(self.custom(&ty.annotations));
        members.extend(self.aliases(&ty.annotations, enclosing_namespace));
        Ok(Json::Object(members))
    }

    fn field(
        &mut self,
        field: &Field,
        enclosing_namespace: &'a str,
        depth: usize,
    ) -> Result<Json, SchemaError> {
        let mut members = vec![
            member("name", &*field.name),
            member("type", self.print_type(field.type_id, enclosing_namespace, depth)?),
        ];
        members.extend(field.annotations.doc.as_deref().map(|doc| member("doc", doc)));
        members.extend(field.default.as_ref().map(|default| member("default", self.default(field, default))));
        members.extend(field.order.as_deref().map(|order| member("order", order)));
        members.extend(self.aliases(&field.annotations, ""));
        members.extend(self.custom(&field.annotations));
        Ok(Json::Object(members))
    }

    /// Prints a field's default. The canonical form rounds a float or a double as clients do, even if it is
    /// written as a string.
    fn default(&self, field: &Field, default: &Json) -> Json {
        let rounded = match (&self.schema.types[field.type_id].kind, default) {
            _ if self.form != Form::Canonical => None,
            (Kind::Float, Json::Number(text) | Json::String(text)) => {
                text.parse::<f32>().ok().map(|it| format!("{it:e}"))
            }
            (Kind::Double, Json::Number(text) | Json::String(text)) => {
                text.parse::<f64>().ok().map(|it| format!("{it:e}"))
            }
            _ => None,
        };
        rounded.map_or_else(|| self.value(default), Json::Number)
    }

    fn value(&self, value: &Json) -> Json {
        if self.form == Form::Written { value.clone() } else { value.sorted() }
    }

    fn custom(&self, annotations: &Annotations) -> Members {
        let mut members = self.value(&Json::Object(annotations.custom.clone())).members().to_vec();
        // With a scale of `2.0`, clients ignore the logical type or fail. Convert such a number to a string,
        // so that canonicalization does not equate it with `2`.
        for (key, value) in members.iter_mut().filter(|_| self.form == Form::Canonical) {
            if let ("precision" | "scale", Json::Number(digits)) = (key.as_str(), &*value)
                && digits.parse::<i64>().is_err()
            {
                *value = Json::String(digits.clone());
            }
        }
        members
    }

    fn aliases(&self, annotations: &Annotations, namespace: &str) -> Option<(String, Json)> {
        let format_alias = |alias: &String| match alias.contains('.') || namespace.is_empty() {
            true => relative(alias, namespace).to_owned(),
            false => format!(".{alias}"),
        };
        let mut aliases: Vec<String> = annotations.aliases.iter().map(format_alias).collect();
        if self.form != Form::Written {
            aliases.sort();
        }
        if self.form == Form::Canonical {
            aliases.dedup();
        }
        (!aliases.is_empty())
            .then(|| member("aliases", Json::Array(aliases.into_iter().map(Json::String).collect())))
    }
}
