//! The invariants of the schema registry: an acknowledged id never changes its meaning, and disappears only by a hard delete.

use std::collections::{BTreeMap, BTreeSet};

use schemas::registry::{Record, State};

/// What all copies of the registry have shown.
#[derive(Debug, Default)]
pub struct SchemaHistory {
    /// The text of each id, and when it was first seen in µs.
    seen: BTreeMap<i32, (String, u64)>,
    /// Ids of which a hard delete was requested.
    removable: BTreeSet<i32>,
}

impl SchemaHistory {
    /// Records that were decided on `state` are sent.
    pub fn requested(&mut self, state: &State, records: &[Record]) {
        for record in records {
            if let Record::Remove(subject, number) = record {
                self.removable.extend(
                    state
                        .with_prefix(subject)
                        .filter(|version| version.number == *number)
                        .map(|version| version.id),
                );
            }
        }
    }

    /// A copy has reached the end of the log. It must have all that was seen before `proven_us`.
    pub fn observe(&mut self, state: &State, proven_us: u64, now_us: u64) -> Result<(), String> {
        for version in state.with_prefix("") {
            let (text, _) =
                self.seen.entry(version.id).or_insert_with(|| (version.schema.text.clone(), now_us));
            if *text != version.schema.text {
                return Err(format!(
                    "schema id {} has changed from {text} to {}",
                    version.id, version.schema.text
                ));
            }
        }
        let mut due = self.seen.iter().filter(|(_, (_, seen_us))| *seen_us < proven_us).map(|(id, _)| *id);
        let lost = due.find(|id| {
            *id > state.max_id("") || state.with_id("", *id).next().is_none() && !self.removable.contains(id)
        });
        lost.map_or(Ok(()), |id| Err(format!("schema id {id} has disappeared")))
    }
}
