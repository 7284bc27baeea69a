//! The invariants of the schema registry: an acknowledged id never changes its meaning, and disappears only
//! by a hard delete.

use std::collections::{BTreeMap, BTreeSet};

use schemas::registry::{Record, State};

/// The schema ids that any copy of the registry has observed.
#[derive(Debug, Default)]
pub(crate) struct SchemaHistory {
    /// The text of each id, and when it was first seen in µs.
    seen: BTreeMap<i32, (String, u64)>,
    /// The ids for which a hard delete was requested.
    removable: BTreeSet<i32>,
}

impl SchemaHistory {
    /// Records the hard deletes in a request whose records were derived from `state`.
    pub(crate) fn on_request(&mut self, state: &State, records: &[Record]) {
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

    /// Checks a copy that has reached the log end. It must have every id that was seen before
    /// `current_as_of_us`, unless a hard delete of it was requested.
    pub(crate) fn observe(
        &mut self,
        state: &State,
        current_as_of_us: u64,
        now_us: u64,
    ) -> Result<(), String> {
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
        let mut expected =
            self.seen.iter().filter(|(_, (_, seen_us))| *seen_us < current_as_of_us).map(|(id, _)| *id);
        let lost = expected.find(|id| {
            *id > state.max_id("") || state.with_id("", *id).next().is_none() && !self.removable.contains(id)
        });
        lost.map_or(Ok(()), |id| Err(format!("schema id {id} has disappeared")))
    }
}
