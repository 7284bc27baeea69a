//! Merges two registries without undoing changes made in the live one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::record::Record;
use super::schema::Version;
use super::state::{Key, State};

impl State {
    /// The contents of a `former` registry in the same cluster that are missing from this one. The result may
    /// conflict with this registry.
    ///
    /// After an import, this registry is authoritative for the ids up to its highest. Those that it lacks are
    /// returned as soft-deleted, so that records can still be decoded. It is also authoritative for settings,
    /// except for subjects and contexts in which it has no schema and `former` has a later id.
    pub fn missing_entries_of(&self, former: &State) -> State {
        let is_new = |scope: &str| {
            !scope.is_empty()
                && self.in_scope(scope).next().is_none()
                && former.in_scope(scope).any(|version| version.id > self.max_id(version.context()))
        };
        let missing = former.export().filter_map(|record| match &record {
            Record::Schema(version) if self.is_imported && version.id <= self.max_id(version.context()) => {
                match self.with_id(version.context(), version.id).next() {
                    Some(existing) => (existing.schema != version.schema).then(|| record.clone()),
                    None => self.conflict(version).is_none().then(|| Record::Schema(version.soft_deleted())),
                }
            }
            Record::Context(..) if self.is_imported => None,
            Record::Config(scope, _) | Record::Mode(scope, _) if self.is_imported && !is_new(scope) => None,
            Record::Config(scope, _) if self.configs.contains_key(scope) => None,
            Record::Mode(scope, _) if self.modes.contains_key(scope) => None,
            _ => Some(record),
        });
        let mut state = State::default();
        missing.for_each(|record| state.replay(record));
        state
    }

    /// Adjusts this state so that its import undoes no soft delete in `target`, replaces none of its
    /// settings, and adds no setting to a scope in which it has schemas. Returns the scopes whose settings
    /// remain different.
    pub fn preserve_changes_in(&mut self, target: &State) -> Vec<String> {
        let is_deleted_in_target = |(key, version): &(&Key, &Arc<Version>)| {
            target.versions.get(*key).is_some_and(|existing| existing.is_deleted && existing.id == version.id)
        };
        let deletes: Vec<_> = self
            .versions
            .iter()
            .filter(is_deleted_in_target)
            .map(|(_, version)| Record::Schema(version.soft_deleted()))
            .collect();
        deletes.into_iter().for_each(|record| self.replay(record));

        let in_use: BTreeSet<&str> =
            target.versions.values().flat_map(|it| ["", it.context(), &*it.subject]).collect();
        let subjects = self.versions.keys().map(|(subject, _)| &**subject);
        let scopes = self.configs.keys().chain(self.modes.keys()).chain(&self.contexts).map(String::as_str);
        let scopes: BTreeSet<String> = scopes.chain(subjects).chain([""]).map(str::to_owned).collect();
        let mut kept = BTreeSet::new();
        for scope in scopes {
            let (config, mode) = (target.own_config(&scope), target.own_mode(&scope));
            if self.own_config(&scope) != config && (config.is_some() || in_use.contains(&*scope)) {
                self.replay(Record::Config(scope.clone(), None));
                kept.insert(scope.clone());
            }
            if self.own_mode(&scope) != mode && (mode.is_some() || in_use.contains(&*scope)) {
                self.replay(Record::Mode(scope.clone(), None));
                kept.insert(scope);
            }
        }
        kept.into_iter().collect()
    }
}
