//! Rewrites a schema for the validator, which would otherwise reject schemas and records that clients accept.

use std::collections::BTreeSet;

use boon::{Draft, Format};
use regex::Regex;
use serde_json::{Map, Value};

/// These formats replace a fractional `multipleOf`. The validator uses floating-point division, by which
/// 19.99 is not a multiple of 0.01.
pub(crate) const DECIMAL_PLACES: [Format; 6] = [
    places::<1>("as tenths"),
    places::<2>("as hundredths"),
    places::<3>("as thousandths"),
    places::<4>("with 4 decimal places"),
    places::<5>("with 5 decimal places"),
    places::<6>("with 6 decimal places"),
];

const fn places<const MAX: usize>(name: &'static str) -> Format {
    Format {
        name,
        func: |value| if places_of(value) <= MAX { Ok(()) } else { Err("it violates multipleOf".into()) },
    }
}

fn places_of(value: &Value) -> usize {
    value.as_f64().and_then(|number| Some(number.to_string().split_once('.')?.1.len())).unwrap_or(0)
}

/// Rewrites one schema object for the validator. Returns false if it may now accept more values than it
/// should. Ids and anchors are resolved already.
pub(crate) fn adapt(schema: &mut Map<String, Value>) -> bool {
    let mut is_exact = !schema.get("format").is_some_and(Value::is_string);
    schema.retain(|key, value| match (key.as_str(), value) {
        ("$id" | "id" | "$anchor" | "format", Value::String(_))
        | ("title" | "description" | "$comment" | "examples", Value::Null) => false,
        ("$schema", Value::String(url)) => Draft::from_url(url).is_some() && url.contains("draft"),
        ("pattern", Value::String(pattern)) => {
            let is_supported = translated(pattern).map(|new| *pattern = new).is_some();
            is_exact &= is_supported;
            is_supported
        }
        ("required" | "enum", Value::Array(values)) => {
            let mut seen = BTreeSet::new();
            values.retain(|value| seen.insert(value.to_string()));
            key == "enum" || !values.is_empty()
        }
        _ => true,
    });
    if let Some(Value::Object(patterns)) = schema.get("patternProperties") {
        // `relax` translates these patterns later, because references still use the original keys.
        is_exact &= patterns.keys().all(|pattern| translated(pattern).is_some());
    }
    let is_inexact = |step: f64| (step * 1024.0).fract() > 0.0;
    if schema.get("multipleOf").and_then(Value::as_f64).is_some_and(is_inexact) {
        is_exact = false;
        if let Some(format) =
            schema.remove("multipleOf").and_then(|step| DECIMAL_PLACES.get(places_of(&step) - 1))
        {
            schema.insert("format".to_owned(), format.name.into());
        }
    }
    is_exact
}

/// An ECMA-262 pattern for the regex crate; `None` if the crate does not support it, as with lookaround or
/// backreferences. A malformed one is left for the validator to report.
pub(crate) fn translated(pattern: &str) -> Option<String> {
    const MALFORMED: [&str; 3] = ["unclosed group", "unopened group", "repetition operator missing"];
    let (mut text, mut rest, mut is_in_class) = (String::new(), pattern.chars().peekable(), false);
    while let Some(character) = rest.next() {
        match (character, rest.next_if(|_| character == '\\')) {
            (_, Some(class @ ('w' | 'W' | 'd' | 'D' | 's' | 'S'))) => {
                let members = match class.to_ascii_lowercase() {
                    'w' => "A-Za-z0-9_",
                    'd' => "0-9",
                    _ => r"\s",
                };
                text.extend([if class.is_uppercase() { "[^" } else { "[" }, members, "]"]);
                text.extend(rest.next_if_eq(&'-').map(|_| r"\-"));
            }
            (_, Some(literal @ ('<' | '>'))) => text.push(literal),
            (_, Some(escaped)) => text.extend([character, escaped]),
            ('[' | '&' | '~', _) if is_in_class => text.extend(['\\', character]),
            _ => {
                is_in_class = character == '[' || is_in_class && character != ']';
                text.push(character);
            }
        }
    }
    let is_unsupported = Regex::new(&text).is_err_and(|error| {
        pattern.contains(['{', ']', '\\', '?'])
            && !MALFORMED.iter().any(|cause| error.to_string().contains(cause))
    });
    (!is_unsupported).then_some(text)
}
