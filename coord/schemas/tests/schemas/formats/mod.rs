//! The three formats, through [`ParsedSchema`].

mod avro;
mod editions;
mod json_schema;
mod properties;
mod protobuf;
mod self_compatibility;
mod spellings;

use schemas::{Format, ParsedSchema, SchemaError, Source};

fn try_parse(format: Format, text: &str, references: &[(&str, &str)]) -> Result<ParsedSchema, SchemaError> {
    let references = references.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
    let parsed = ParsedSchema::new(&Source { format, text: text.to_owned(), references })?;
    parsed.strict_validation_error().map_or(Ok(parsed), Err)
}

fn parse(format: Format, text: &str) -> ParsedSchema {
    try_parse(format, text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Pairs of a schema and a part of its error.
fn assert_invalid(format: Format, cases: &[(&str, &str)]) {
    let outcomes = cases.iter().map(|(text, cause)| (cause, try_parse(format, text, &[]).err()));
    let wrong: Vec<_> = outcomes
        .filter(|(cause, error)| !error.as_ref().is_some_and(|it| it.to_string().contains(**cause)))
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// In each line, `A >> B` means that only A reads the other's data, `==` that both do, and `<>` that neither
/// does.
fn assert_verdicts(parse: impl Fn(&str) -> ParsedSchema, table: &str) {
    let mut wrong = Vec::new();
    for line in table.trim().lines() {
        let signs = [(" >> ", [true, false]), (" == ", [true, true]), (" <> ", [false, false])];
        let ((a, b), expected) =
            signs.iter().find_map(|(sign, reads)| Some((line.split_once(sign)?, *reads))).expect("a sign");
        let problems = [(a, b), (b, a)]
            .map(|(reader, writer)| parse(reader).incompatibilities(&parse(writer)).expect("a verdict"));
        if problems.each_ref().map(Vec::is_empty) != expected {
            wrong.push(format!("{line}: {problems:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_total_size_of_qualified_names_is_limited() {
    let (long, many) = ("a".repeat(20_000), |item: &str| vec![item; 3000].join(","));
    let messages: String = (0..1500).map(|index| format!("message M{index}{{}}")).collect();
    let (aliases, objects, refs) = (many(r#""b""#), many("{}"), many(r##"{"$ref":"#b"}"##));
    for (format, text) in [
        (Format::Protobuf, format!("package {}a;message M{{}}", "a.".repeat(20_000))),
        (Format::Protobuf, format!("package {long};{messages}")),
        (Format::Protobuf, format!("message {long}{{{messages}}}")),
        (Format::Avro, format!(r#"{{"type":"fixed","size":1,"name":"{long}.f","aliases":[{aliases}]}}"#)),
        (Format::Json, format!(r#"{{"properties":{{"{long}":{{"allOf":[{objects}]}}}}}}"#)),
        (Format::Json, format!(r#"{{"properties":{{"{long}":{{"$anchor":"b"}}}},"allOf":[{refs}]}}"#)),
    ] {
        assert_invalid(format, &[(&text, "qualified names exceed")]);
    }
}
