//! Merges partial responses, so that rows for the same topic appear under one name.

use std::borrow::Cow;

use ahash::AHashMap;

/// Adds `rows` to `into`. A row whose name is already present is passed to `join`, and the others are
/// appended.
///
/// Uses a hash index, because with a linear search per row an untrusted client could stall a shard by listing
/// many topics.
pub fn merge_by_name<T>(
    into: &mut Vec<T>,
    rows: Vec<T>,
    name: impl Fn(&T) -> &Cow<'static, str>,
    join: impl Fn(&mut T, T),
) {
    let mut indexes: AHashMap<Cow<'static, str>, usize> = AHashMap::with_capacity(into.len() + rows.len());
    for (index, row) in into.iter().enumerate() {
        indexes.entry(name(row).clone()).or_insert(index);
    }
    for row in rows {
        let next = into.len();
        let index = *indexes.entry(name(&row).clone()).or_insert(next);
        match into.get_mut(index) {
            Some(existing) => join(existing, row),
            None => into.push(row),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (Cow<'static, str>, Vec<i32>);

    fn merged(mut into: Vec<Row>, rows: Vec<Row>) -> Vec<Row> {
        merge_by_name(&mut into, rows, |row| &row.0, |existing, row| existing.1.extend(row.1));
        into
    }

    fn row(name: &'static str, values: &[i32]) -> Row {
        (name.into(), values.to_vec())
    }

    #[test]
    fn rows_with_the_same_name_are_merged_in_first_seen_order() {
        let rows = vec![row("c", &[4]), row("a", &[5]), row("c", &[6])];
        let expected = vec![row("b", &[1]), row("a", &[2, 5]), row("a", &[3]), row("c", &[4, 6])];
        assert_eq!(merged(vec![row("b", &[1]), row("a", &[2]), row("a", &[3])], rows), expected);
    }

    #[test]
    fn merging_scales_to_a_hundred_thousand_topics() {
        let names = || (0..100_000).map(|n| (Cow::from(format!("topic-{n}")), vec![n]));
        let both = merged(names().collect(), names().collect());
        assert_eq!(both.len(), 100_000);
        assert!(both.iter().all(|(_, values)| values.len() == 2));
    }
}
