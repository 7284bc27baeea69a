//! Text tables and formatting helpers. Each column is as wide as its widest cell. On a narrow terminal, long
//! cells wrap.

use std::borrow::Cow;
use std::io::{self, Write};

use protocol::escape::{TRUSTED_ESCAPE, printable};
use protocol::table::{Column, painted_row};

use super::terminal::{Style, style};

const COLUMN_GAP: usize = 2;
/// Columns are not shrunk below this width, so that they stay readable.
const MIN_COLUMN_WIDTH: usize = 8;
/// Pairs of a column heading and cell text that indicates a problem. Such cells are shown in red.
const PROBLEM_CELLS: [(&str, &str); 7] = [
    ("STATE", "diverged"),
    ("STATE", "fenced"),
    ("STATE", "offline"),
    ("STATE", "under-replicated"),
    ("STATE", "under min.insync.replicas"),
    ("LEADER", "-1"),
    ("LEADER", "none"),
];

/// Writes a table. Numeric columns are right-aligned, and control characters in cells are escaped.
pub(crate) fn write_table(out: &mut dyn Write, header: &[&str], rows: &[Vec<String>]) -> io::Result<()> {
    write_styled_table(out, header, rows, style())
}

fn write_styled_table(
    out: &mut dyn Write,
    header: &[&str],
    rows: &[Vec<String>],
    style: Style,
) -> io::Result<()> {
    let columns = header.len();
    let rows: Vec<Vec<Cow<'_, str>>> =
        rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        cells.max(header[column].chars().count())
    };
    let is_number =
        |cell: &str| !cell.is_empty() && cell.bytes().all(|b| b.is_ascii_digit() || b == b'-' || b == b'.');
    let right_aligned: Vec<bool> = (0..columns)
        .map(|column| !rows.is_empty() && rows.iter().all(|row| is_number(&row[column])))
        .collect();
    let widths = fit_widths((0..columns).map(width).collect(), &right_aligned, style.columns);
    let layout: Vec<Column> = (0..columns)
        .map(|column| Column {
            gap: if column > 0 { COLUMN_GAP } else { 0 },
            width: widths[column],
            is_right_aligned: right_aligned[column],
        })
        .collect();
    let mut line = |cells: &[&str], paint: &dyn Fn(usize, &str) -> String| -> io::Result<()> {
        let fragments: Vec<Vec<String>> =
            cells.iter().zip(&widths).map(|(cell, width)| wrap_cell(cell, *width)).collect();
        for line_index in 0..fragments.iter().map(Vec::len).max().unwrap_or(0) {
            let parts: Vec<&str> =
                fragments.iter().map(|cell| cell.get(line_index).map_or("", String::as_str)).collect();
            // Avoid trailing whitespace.
            let end = parts.iter().rposition(|part| !part.is_empty()).map_or(0, |last| last + 1);
            let text = painted_row(&layout, &parts[..end], paint);
            // The cells are escaped, so each ESC begins one of our colors.
            let bytes = text.bytes().map(|byte| if byte == 0x1b { TRUSTED_ESCAPE } else { byte });
            out.write_all(&bytes.collect::<Vec<u8>>())?;
        }
        Ok(())
    };
    line(header, &|_, text| style.bold(text))?;
    for row in &rows {
        let cells: Vec<&str> = row.iter().map(|cell| &**cell).collect();
        let is_problem = |column: usize| {
            PROBLEM_CELLS
                .iter()
                .any(|(heading, bad)| header[column] == *heading && cells[column].contains(bad))
        };
        line(&cells, &|column, text| if is_problem(column) { style.red(text) } else { text.to_owned() })?;
    }
    Ok(())
}

/// Shrinks the widest non-numeric columns until the table fits into `columns` characters.
fn fit_widths(mut widths: Vec<usize>, is_number: &[bool], columns: Option<usize>) -> Vec<usize> {
    let Some(columns) = columns else { return widths };
    let spaces = COLUMN_GAP * widths.len().saturating_sub(1);
    while widths.iter().sum::<usize>() + spaces > columns {
        let texts = widths.iter_mut().zip(is_number).filter(|(_, is_number)| !**is_number);
        match texts.map(|(width, _)| width).max() {
            Some(widest) if *widest > MIN_COLUMN_WIDTH => *widest -= 1,
            // The table does not fit; the terminal wraps its lines.
            _ => break,
        }
    }
    widths
}

/// Splits `text` into lines of at most `width` characters, preferably after a space or comma.
fn wrap_cell(text: &str, width: usize) -> Vec<String> {
    let characters: Vec<char> = text.chars().collect();
    let (mut fragments, mut rest) = (Vec::new(), &characters[..]);
    while rest.len() > width.max(1) {
        let window = &rest[..width.max(1)];
        let at = window.iter().rposition(|c| matches!(c, ' ' | ',')).map_or(window.len(), |at| at + 1);
        fragments.push(rest[..at].iter().collect::<String>().trim_end().to_owned());
        rest = &rest[at..];
    }
    fragments.push(rest.iter().collect());
    fragments
}

/// Formats an optional value, with `-` for `None`.
pub(crate) fn cell<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a comma-separated list.
pub(crate) fn list_text(numbers: &[i32]) -> String {
    numbers.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

/// `1 member`, `2 members`.
pub(crate) fn count_text(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Wraps `text` at whitespace into lines of at most `width` characters. Longer words are not split.
pub(crate) fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Formats a size with decimal units (powers of 1000).
pub(crate) fn bytes_text(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 1000 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64 / 1000.0;
    let mut unit = 0;
    // 999.95 would be written as 1000.0.
    while value >= 999.95 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use protocol::escape::EscapingWriter;

    use super::*;

    #[test]
    fn long_text_wraps_at_spaces() {
        assert_eq!(wrapped("one two three", 7), ["one two", "three"]);
        assert_eq!(wrapped("incomprehensible a", 5), ["incomprehensible", "a"]);
        assert!(wrapped(" ", 5).is_empty());
    }

    #[test]
    fn sizes_have_one_decimal_and_a_suitable_unit() {
        for (bytes, text) in [
            (0, "0 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (999_949, "999.9 kB"),
            (999_950, "1.0 MB"),
            (u64::MAX, "18.4 EB"),
        ] {
            assert_eq!(bytes_text(bytes), text);
        }
    }

    #[test]
    fn long_cells_wrap_on_a_narrow_terminal() {
        let rows = vec![
            vec!["a-topic-with-a-long-name".to_owned(), "1000000".to_owned(), "up".to_owned()],
            vec!["b".to_owned(), "2".to_owned(), "fenced, moving".to_owned()],
        ];
        let render = |columns, has_colors| {
            let mut out = Vec::new();
            let style = Style { columns, has_colors };
            write_styled_table(&mut EscapingWriter(&mut out), &["TOPIC", "N", "STATE"], &rows, style)
                .expect("writing to a Vec cannot fail");
            String::from_utf8(out).expect("text")
        };
        let narrow = render(Some(30), false);
        assert_eq!(
            narrow,
            "TOPIC             N  STATE\na-topic-wi  1000000  up\nth-a-long-\nname\nb                 2  fenced,\n                     moving\n"
        );
        assert!(render(Some(200), false) == render(None, false) && render(None, false).lines().count() == 3);
        let colored = render(None, true);
        assert!(colored.contains("\x1b[1mTOPIC\x1b[0m") && colored.contains("\x1b[31mfenced, moving\x1b[0m"));
    }

    #[test]
    fn a_name_with_a_line_break_stays_in_its_row() {
        let mut out = Vec::new();
        let rows =
            vec![vec!["a\n\u{1b}[2J".to_owned(), "1".to_owned()], vec!["b".to_owned(), "2".to_owned()]];
        write_table(&mut out, &["GROUP", "N"], &rows).expect("writing to a Vec cannot fail");
        assert_eq!(
            String::from_utf8(out).expect("text"),
            "GROUP         N\na\\n\\u{1b}[2J  1\nb             2\n"
        );
    }

    #[test]
    fn columns_are_aligned_and_numbers_are_right_aligned() {
        let mut out = Vec::new();
        let rows = vec![vec!["orders".to_owned(), "12".to_owned()], vec!["a".to_owned(), "5".to_owned()]];
        write_table(&mut out, &["TOPIC", "N"], &rows).expect("writing to a Vec cannot fail");
        assert_eq!(String::from_utf8(out).expect("text"), "TOPIC    N\norders  12\na        5\n");
    }
}
