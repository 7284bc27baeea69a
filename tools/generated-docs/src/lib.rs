//! Test assertions that the generated parts of the manual are current. With `UPDATE_DOCS=1`, they rewrite the
//! page instead. Names of pages are relative to `docs`.

use std::fs;
use std::path::{Path, PathBuf};

/// Checks a page that is generated entirely.
#[track_caller]
pub fn assert_page(name: &str, expected: &str) {
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(path(name), expected).expect("docs is writable");
    }
    assert!(read(name) == expected, "docs/{name} is out of date: run this test with UPDATE_DOCS=1");
}

/// Checks tables within a page. Each is found by its header row; those with the same header, by their order.
#[track_caller]
pub fn assert_tables(name: &str, tables: &[String]) {
    let mut page = read(name);
    for (index, table) in tables.iter().enumerate() {
        let header = table.split_inclusive('\n').next().expect("a table has a header");
        let earlier = tables[..index].iter().filter(|other| other.starts_with(header)).count();
        let Some((start, _)) = page.match_indices(header).nth(earlier) else {
            panic!("docs/{name} lacks a table with the header {header}");
        };
        let rows = page[start..].split_inclusive('\n').take_while(|line| line.starts_with('|'));
        let end = start + rows.map(str::len).sum::<usize>();
        page.replace_range(start..end, table);
    }
    assert_page(name, &page);
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("cannot read docs/{name}: {error}"))
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name)
}
