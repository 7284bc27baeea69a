//! The schema step of `migrate`. The ids in copied records need their schemas, whichever topics are selected.

use coord::metadata::names::{FOREIGN_SCHEMAS_TOPIC, SCHEMAS_TOPIC};
use schemas::registry::{Record, State};

use super::sources;
use super::transfer::{import, notes};
use crate::client::Client;
use crate::ctl::CtlError;
use crate::ctl::table::count_text;

/// When `migrate` turns to the schemas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It only checks, because the source can still delete schemas.
    Start,
    /// It imports: producers need the schemas as soon as the topics are switched.
    BeforeSwitch,
    /// It allows new ids.
    AfterSwitch,
}

fn failed(topic: &str, error: CtlError) -> CtlError {
    CtlError::Data(format!(
        "cannot import {topic} into the schema registry: {error}; to keep your own registry, use --no-schemas"
    ))
}

/// Imports the source's own registry and its topic `_schemas`. Returns remarks for the user.
pub fn migrate(
    old: &mut Client,
    new: &mut Client,
    copied: &[&str],
    stage: Stage,
) -> Result<Vec<String>, CtlError> {
    let (topics, is_copied) = (old.topics()?, copied.contains(&FOREIGN_SCHEMAS_TOPIC));
    let has = |name: &str| topics.iter().any(|topic| topic.name == name);
    let own = has(SCHEMAS_TOPIC).then(|| sources::of_cluster(old)).transpose();
    let own = own.map_err(|error| failed(SCHEMAS_TOPIC, error))?.unwrap_or_default();
    let (mut states, mut remarks) = (Vec::new(), Vec::new());
    if has(FOREIGN_SCHEMAS_TOPIC) && !own.is_imported() {
        match sources::of_topic(old, FOREIGN_SCHEMAS_TOPIC)
            .map_err(|error| failed(FOREIGN_SCHEMAS_TOPIC, error))
        {
            Ok(loaded) => states.push((FOREIGN_SCHEMAS_TOPIC, loaded.state)),
            // A migration of other topics may lack the permission to read this one.
            Err(error) if !is_copied => remarks.push(format!("warning: {error}")),
            Err(error) => return Err(error),
        }
    }
    if own.version_count() > 0 || own.is_imported() {
        states.push((SCHEMAS_TOPIC, own));
    }
    for (topic, mut state) in states {
        let target = sources::of_cluster(new).map_err(|error| failed(topic, error))?;
        let kept = keep_shared_settings(&mut state, &target);
        import(new, &state, is_copied && stage == Stage::AfterSwitch, stage == Stage::Start)
            .map_err(|error| failed(topic, error))?;
        let verb = if stage == Stage::Start { "will get" } else { "has" };
        let versions = count_text(state.version_count(), "version");
        remarks.push(format!("{topic}: the schema registry {verb} its {versions}{kept}{}", notes(&state)));
    }
    Ok(if stage == Stage::BeforeSwitch { Vec::new() } else { remarks })
}

/// Drops the global and context-wide settings of `source`, if `target` has other schemas that they would apply to. Returns a note.
fn keep_shared_settings(source: &mut State, target: &State) -> &'static str {
    if target.with_prefix("").all(|version| source.with_id(version.context(), version.id).next().is_some()) {
        return "";
    }
    let (mut note, scopes) = ("", Vec::from_iter(source.contexts().map(|(_, prefix)| prefix.to_owned())));
    for scope in scopes {
        let settings = |state: &State| (state.config(&scope), state.mode(&scope));
        if settings(source) != settings(target) {
            note = "; warning: it is in use, so it keeps its global config and mode, which differ from the source's";
        }
        source.replay(Record::Config(scope.clone(), None));
        source.replay(Record::Mode(scope, None));
    }
    note
}
