//! The index of versions by id. Every deserializer queries it, so a lookup touches as little memory as
//! possible.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::schema::Version;
use super::state::Key;

#[derive(Debug, Default)]
pub(super) struct Ids {
    /// For each id, the version with the lowest key.
    first: HashMap<i32, Arc<Version>>,
    /// The other versions, which most ids do not have.
    others: BTreeMap<(i32, Key), Arc<Version>>,
}

fn key(version: &Version) -> (i32, Key) {
    (version.id, (Arc::clone(&version.subject), version.number))
}

impl Ids {
    /// In order of subject and version number.
    pub(crate) fn get(&self, id: i32) -> impl Iterator<Item = &Arc<Version>> {
        self.first.get(&id).into_iter().chain(std::iter::once(id).flat_map(|id| self.others(id)))
    }

    fn others(&self, id: i32) -> impl Iterator<Item = &Arc<Version>> {
        let versions = self.others.range((id, Key::default())..).map(|(_, version)| version);
        versions.take_while(move |version| version.id == id)
    }

    /// Adds a version whose subject and number are not in the index.
    pub(crate) fn insert(&mut self, mut version: Arc<Version>) {
        match self.first.entry(version.id) {
            Entry::Vacant(entry) => drop(entry.insert(version)),
            Entry::Occupied(mut entry) => {
                if key(&version) < key(entry.get()) {
                    version = entry.insert(version);
                }
                self.others.insert(key(&version), version);
            }
        }
    }

    /// Removes a version that is in the index.
    pub(crate) fn remove(&mut self, version: &Version) {
        if self.others.remove(&key(version)).is_some() {
            return;
        }
        self.first.remove(&version.id);
        let next = self.others(version.id).next().cloned();
        if let Some(next) = next {
            self.others.remove(&key(&next));
            self.first.insert(next.id, next);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(61), ..ProptestConfig::default() })]

        #[test]
        fn an_id_has_its_versions_in_order(toggles in prop::collection::vec((1..4, "[abc]", 1..3), 0..60)) {
            let (mut ids, mut model) = (Ids::default(), BTreeMap::new());
            for (id, subject, number) in toggles {
                let version = Arc::new(Version {
                    subject: subject.into(),
                    number,
                    id,
                    guid: uuid::Uuid::nil(),
                    schema: Default::default(),
                    is_deleted: false,
                    fingerprint: Default::default(),
                });
                if model.remove(&key(&version)).is_some() {
                    ids.remove(&version);
                } else {
                    model.insert(key(&version), ());
                    ids.insert(version);
                }
                let found = (1..4).flat_map(|id| ids.get(id)).map(|version| key(version));
                prop_assert!(found.eq(model.keys().cloned()));
            }
        }
    }
}
