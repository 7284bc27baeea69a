//! Checks that `docs/topic-configs.md` matches the table of topic configs. To regenerate it, run
//! `UPDATE_DOCS=1 cargo test --test coord topic_config_docs`.

use std::fmt::Write as _;

use coord::config::{Support, TOPIC_CONFIGS};

const HEADER: &str = "\
# Topic configs

The broker recognizes every topic config of Kafka 4.4, `message.downconversion.enable` from Kafka 3, and its own
`migration.source` and `mirror.role`. An unsupported value is rejected with `INVALID_CONFIG` and a reason; the default is always accepted.
This page is generated from `coord/base/src/config/topic.rs`, and a test keeps it up to date.

- **supported**: every valid value takes effect.
- **no effect**: every valid value is accepted, because the broker's normal behavior already satisfies it.
- **default only**: other values are rejected.

The broker property (in `broker.toml`) sets the default for topics that do not override the config. If several
properties are listed, the first one that is set takes precedence. [Descriptions](#descriptions) follow the table.

| Config | Type | Default | Valid values | Broker property | Support |
|---|---|---|---|---|---|
";

/// The line width of wrapped prose.
const LINE_CHARS: usize = 120;

fn document() -> String {
    let mut text = HEADER.to_owned();
    let mut notes = "\n## Descriptions\n\n".to_owned();
    for definition in TOPIC_CONFIGS {
        let properties: Vec<String> = definition.synonyms.iter().map(|s| format!("`{}`", s.name)).collect();
        let default = match definition.default {
            "" => "(empty)".to_owned(),
            "9223372036854775807" => "2^63-1".to_owned(),
            default => format!("`{default}`"),
        };
        let (support, reason) = match definition.support {
            Support::Full => ("supported".to_owned(), None),
            Support::Satisfied(reason) => ("no effect".to_owned(), Some(reason)),
            Support::Only(&[], reason) => ("default only".to_owned(), Some(reason)),
            Support::Only(values, reason) => {
                (format!("default and {} only", values.join(", ")), Some(reason))
            }
        };
        writeln!(
            text,
            "| `{}` | {} | {default} | {} | {} | {support} |",
            definition.name,
            definition.kind.name().to_lowercase(),
            definition.validator.describe(),
            properties.join(", "),
        )
        .expect("writing to a string");
        let reason = reason.map(|reason| format!(" *{support}*: {reason}.")).unwrap_or_default();
        push_item(&mut notes, &format!("**{}**: {}{reason}", definition.name, definition.documentation));
    }
    text + &notes
}

/// Appends a wrapped list item.
fn push_item(text: &mut String, item: &str) {
    let mut line = "-".to_owned();
    for word in item.split(' ') {
        if line.chars().count() + 1 + word.chars().count() > LINE_CHARS {
            text.push_str(&line);
            text.push('\n');
            line = " ".to_owned();
        }
        line.push(' ');
        line.push_str(word);
    }
    text.push_str(&line);
    text.push('\n');
}

#[test]
fn the_topic_config_documentation_matches_the_table() {
    generated_docs::assert_page("topic-configs.md", &document());
}
