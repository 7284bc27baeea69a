//! Import and export. Both keep ids, versions and texts, and neither parses a schema.

use super::error::{Code, Error};
use super::record::Record;
use super::state::State;
use super::subject;

impl State {
    /// Records that rebuild the state. The `MaxId` records come first, so that no exported id is issued again
    /// during an import.
    pub fn export(&self) -> impl Iterator<Item = Record> {
        let max_ids =
            self.max_ids.keys().map(|context| Record::MaxId(context.clone(), self.last_used_id(context)));
        let contexts = self
            .contexts
            .iter()
            .filter(|prefix| !prefix.is_empty())
            .map(|prefix| Record::Context(prefix.clone(), true));
        let configs =
            self.configs.iter().map(|(scope, config)| Record::Config(scope.clone(), Some(config.clone())));
        let modes = self.modes.iter().map(|(scope, mode)| Record::Mode(scope.clone(), Some(*mode)));
        max_ids
            .chain(contexts)
            .chain(self.versions.values().cloned().map(Record::Schema))
            .chain(configs)
            .chain(modes)
    }

    /// Whether an exported record would change nothing.
    pub fn contains(&self, record: &Record) -> bool {
        match record {
            Record::Schema(new) => {
                self.versions.get(&(new.subject.clone(), new.number)).is_some_and(|existing| {
                    (existing.id, existing.is_deleted, &existing.schema)
                        == (new.id, new.is_deleted, &new.schema)
                })
            }
            Record::Config(scope, config) => self.own_config(scope) == config.as_ref(),
            Record::Mode(scope, mode) => self.own_mode(scope) == *mode,
            Record::Context(prefix, exists) => self.contexts.contains(prefix) == *exists,
            Record::MaxId(context, id) => self.max_id(context) >= *id,
            Record::Imported => self.is_imported,
            _ => false,
        }
    }

    /// Filters exported `records` down to the new ones. An import removes no schema and changes no id.
    pub fn import(&self, records: &[Record]) -> Result<Vec<Record>, Error> {
        let (mut added, mut new) = (State::default(), Vec::new());
        for record in records.iter().filter(|record| !self.contains(record)) {
            match record {
                Record::Schema(version) => {
                    subject::check_scope(&version.subject)?;
                    if let Some(conflict) = self.conflict(version).or_else(|| added.conflict(version)) {
                        return Err(Code::NotPermitted.with_message(format!("Cannot import: {conflict}")));
                    }
                }
                Record::MaxId(..) if added.contains(record) => continue,
                Record::Config(scope, _)
                | Record::Mode(scope, _)
                | Record::Context(scope, true)
                | Record::MaxId(scope, _) => {
                    subject::check_scope(scope)?;
                }
                Record::Imported => {}
                _ => return Err(Code::NotPermitted.with_message("An import cannot delete schemas")),
            }
            added.replay(record.clone());
            new.push(record.clone());
        }
        Ok(new)
    }
}
