//! Lists of names within a string. Each name carries its length, so no name can forge another entry.
//!
//! ```text
//! list := for each name: marker | length in bytes | ":" | name
//! ```

/// Encodes the names as a list.
pub fn encode<'n>(marker: &str, names: impl Iterator<Item = &'n str>) -> String {
    names.map(|name| format!("{marker}{}:{name}", name.len())).collect::<Vec<_>>().concat()
}

/// Removes the list with this marker from the start of `text`, and returns its names.
pub fn take<'t>(marker: &str, text: &mut &'t str) -> Vec<&'t str> {
    let next = || {
        let (length, after) = text.strip_prefix(marker)?.split_once(':')?;
        let (name, after) = after.split_at_checked(length.parse().ok()?)?;
        *text = after;
        Some(name)
    };
    std::iter::from_fn(next).collect()
}
