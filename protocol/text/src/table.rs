//! The layout of table rows.

use std::iter::repeat_n;

/// A column, measured in characters. A cell that exceeds its width shifts the rest of the row.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    /// The spaces before the column.
    pub gap: usize,
    pub width: usize,
    pub is_right_aligned: bool,
}

impl Column {
    pub const fn left(gap: usize, width: usize) -> Column {
        Column { gap, width, is_right_aligned: false }
    }

    pub const fn right(gap: usize, width: usize) -> Column {
        Column { gap, width, is_right_aligned: true }
    }
}

/// Formats a row with its line feed. It may have fewer cells than columns. No padding follows the last cell.
pub fn row(columns: &[Column], cells: &[&str]) -> String {
    painted_row(columns, cells, &|_, cell| cell.to_owned())
}

/// Like [`row`]. `paint` gets the index and text of each cell, and adds colors, which have no width.
pub fn painted_row(columns: &[Column], cells: &[&str], paint: &dyn Fn(usize, &str) -> String) -> String {
    let mut text = String::new();
    let mut pending = 0;
    for (index, (column, cell)) in columns.iter().zip(cells).enumerate() {
        let padding = column.width.saturating_sub(cell.chars().count());
        let before = if column.is_right_aligned { padding } else { 0 };
        text.extend(repeat_n(' ', pending + column.gap + before));
        text.push_str(&paint(index, cell));
        pending = padding - before;
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_padded_by_characters_and_never_cut() {
        let columns = [Column::left(2, 3), Column::right(1, 4)];
        assert_eq!(row(&columns, &["a", "µs"]), "  a     µs\n");
        assert_eq!(row(&columns, &["longer", "12345"]), "  longer 12345\n");
        assert_eq!(row(&columns, &["a"]), "  a\n");
    }
}
