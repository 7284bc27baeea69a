//! Parses offset files as written by `group reset --export`, Kafka's tool, rpk and spreadsheets.

use std::collections::{BTreeMap, BTreeSet};

use protocol::client::text::printable;

use crate::client::TopicPartition;

/// Candidate field separators. The first one that yields a valid row is used.
const SEPARATORS: [fn(char) -> bool; 4] =
    [|char| char == ',', |char| char == ';', |char| char == '\t', char::is_whitespace];
/// The normalized header names of the offset column, in order of preference.
const OFFSET_NAMES: [&str; 3] = ["offset", "newoffset", "currentoffset"];

/// The index of each column.
#[derive(Debug, Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
}

/// A line with an offset.
struct Row<'f> {
    group: Option<&'f str>,
    topic: &'f str,
    partition: i32,
    offset: i64,
}

/// Parses lines of `topic,partition,offset` or `group,topic,partition,offset`, ignoring other groups than
/// `group`. An optional header may list the columns in any order.
///
/// # Errors
/// Fails if a line is invalid or a duplicate, or if the file has no offsets for the group.
pub(crate) fn parse_offsets(text: &str, group: &str) -> Result<BTreeMap<TopicPartition, i64>, String> {
    let mut offsets = BTreeMap::new();
    let mut columns = None;
    let mut other_groups = BTreeSet::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.trim();
        // Spreadsheets write empty rows, and a `sep=` line that declares the separator.
        let is_empty = line.chars().all(|char| char.is_whitespace() || ",;\"".contains(char));
        if is_empty || line.starts_with('#') || line.starts_with("sep=") {
            continue;
        }
        let candidates = SEPARATORS.map(|is_separator| split_fields(line, is_separator));
        if let Some(header) = candidates.iter().find_map(|fields| parse_header(fields)) {
            columns = Some(header);
            continue;
        }
        let Some(row) = candidates.iter().find_map(|fields| parse_row(fields, columns)) else {
            return Err(format!("line {}: expected topic,partition,offset, got '{line}'", number + 1));
        };
        if let Some(other) = row.group.filter(|id| *id != group) {
            other_groups.insert(other.to_owned());
            continue;
        }
        let partition = TopicPartition::new(row.topic, row.partition);
        if let Some(earlier) = offsets.insert(partition.clone(), row.offset) {
            return Err(format!(
                "line {}: duplicate entry for {partition}, which already has offset {earlier}",
                number + 1
            ));
        }
    }
    match (offsets.is_empty(), other_groups.is_empty()) {
        (false, _) => Ok(offsets),
        (true, true) => Err("no offsets found: expected lines of topic,partition,offset".to_owned()),
        (true, false) => {
            let other_groups: Vec<_> =
                other_groups.iter().map(|other| format!("'{}'", printable(other))).collect();
            Err(format!("no offsets for group '{group}', only for {}", other_groups.join(", ")))
        }
    }
}

/// Splits a line into unquoted fields, dropping trailing empty ones.
fn split_fields(line: &str, is_separator: fn(char) -> bool) -> Vec<String> {
    let mut fields = vec![String::new()];
    let mut is_quoted = false;
    let collapses_whitespace = is_separator(' ');
    let mut chars = line.chars().peekable();
    while let Some(char) = chars.next() {
        let field = fields.last_mut().expect("fields is never empty");
        match char {
            // A doubled quote inside quotes is a literal quote.
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => field.push('"'),
            '"' => is_quoted = !is_quoted,
            char if is_separator(char) && !is_quoted => {
                // Consecutive whitespace counts as one separator.
                if !(collapses_whitespace && field.is_empty()) {
                    fields.push(String::new());
                }
            }
            char => field.push(char),
        }
    }
    while fields.last().is_some_and(|field| field.trim().is_empty()) {
        fields.pop();
    }
    fields.into_iter().map(|field| field.trim().to_owned()).collect()
}

/// Returns `None` if the line is not a header.
fn parse_header(fields: &[String]) -> Option<Columns> {
    let normalize = |field: &String| field.to_lowercase().replace([' ', '-', '_'], "");
    let names: Vec<String> = fields.iter().map(normalize).collect();
    let index_of = |name: &str| names.iter().position(|candidate| candidate == name);
    Some(Columns {
        group: index_of("group"),
        topic: index_of("topic")?,
        partition: index_of("partition")?,
        offset: OFFSET_NAMES.into_iter().find_map(index_of)?,
    })
}

fn parse_row(fields: &[String], columns: Option<Columns>) -> Option<Row<'_>> {
    let columns = match (columns, fields.len()) {
        (Some(columns), _) => columns,
        (None, 3) => Columns { group: None, topic: 0, partition: 1, offset: 2 },
        (None, 4) => Columns { group: Some(0), topic: 1, partition: 2, offset: 3 },
        _ => return None,
    };
    let field = |index: usize| fields.get(index).map(String::as_str);
    Some(Row {
        group: columns.group.and_then(field),
        topic: field(columns.topic).filter(|topic| !topic.is_empty())?,
        partition: field(columns.partition)?.parse().ok().filter(|partition| *partition >= 0)?,
        offset: field(columns.offset)?.parse().ok().filter(|offset| *offset >= 0)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expected() -> BTreeMap<TopicPartition, i64> {
        BTreeMap::from([(TopicPartition::new("t", 0), 5), (TopicPartition::new("t", 1), 6)])
    }

    #[test]
    fn the_formats_of_tools_and_spreadsheets_are_parsed() {
        for (name, text) in [
            ("our export, with a comment", "# saved before the migration\n\"t\",0,5\nt,1,6\n\n"),
            ("several groups", "g,t,0,5\ng,t,1,6\nother,t,2,7\n"),
            ("quoted groups", "\"g\",\"t\",0,5\ng,t,1,6\n\"a,b\",t,2,7\n"),
            ("a header", "topic,partition,offset\nt,0,5\nt,1,6\n"),
            ("a header in another order", "Offset, Partition, Topic, by whom\n5,0,t,me\n6,1,t,\n"),
            ("semicolons", "sep=;\ntopic;partition;offset\nt;0;5\nt;1;6\n;;\n"),
            ("tabs", "t\t0\t5\nt\t1\t6\n"),
            ("rpk", "t 0 5\nt 1 6\n"),
            ("a fourth column that is empty", "t,0,5,\nt,1,6,\n,,,\n"),
            (
                "a table of Kafka's tool",
                "\nGROUP  TOPIC  PARTITION  NEW-OFFSET\ng      t      0          5\ng      t      1          6\n",
            ),
        ] {
            assert_eq!(parse_offsets(text, "g"), Ok(expected()), "{name}");
        }
    }

    #[test]
    fn invalid_lines_are_reported_by_number() {
        for bad in ["t,0", "t,x,1", "t,0,-1", "t,0,1.5", "t,0,1\nt,0,2", "Thema;Partition;Versatz\nt;0;1"] {
            assert!(parse_offsets(bad, "g").is_err_and(|reason| reason.starts_with("line ")), "{bad}");
        }
    }

    #[test]
    fn a_file_without_offsets_for_the_group_is_rejected() {
        assert!(parse_offsets("topic,partition,offset\n", "g").is_err());
        let reason =
            parse_offsets("billing,t,0,5\n", "biling").expect_err("the offsets belong to another group");
        assert_eq!(reason, "no offsets for group 'biling', only for 'billing'");
    }
}
