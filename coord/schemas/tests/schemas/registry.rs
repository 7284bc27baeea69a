//! No sequence of changes assigns an id to another schema, and the state survives compaction and export.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use schemas::Format;
use schemas::registry::{
    Code, Mode, Overflow, Record, Reference, RequestedIdAndVersion, Schema, Selector, State, Version,
};
use serde_json::json;

fn schema(number: i32) -> Schema {
    Schema { text: number.to_string(), ..Schema::default() }
}

fn replayed(records: impl IntoIterator<Item = Record>) -> State {
    let mut state = State::default();
    for (key, value) in records.into_iter().map(|record| record.encode()) {
        state.replay(
            Record::decode(Some(key.as_bytes()), value.as_deref().map(str::as_bytes)).unwrap().unwrap(),
        );
    }
    state
}

fn lines(state: &State) -> Vec<String> {
    state.export().map(|record| record.to_line()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_stored_version_is_read_as_serde_json_reads_it(text in r#"(["\\\n\t/né:]|,"schema":"){0,8}"#, has_references: bool, at: Index, new in r#"["\\,:{}n\n]?"#) {
        let references = has_references.then(|| [Reference { name: text.clone(), subject: "r".to_owned(), version: 1 }]);
        let version = json!({ "subject": "a", "version": 1, "id": 1, "schema": text, "references": references });
        let (key, value) = Record::Schema(Version::from_json(&version)?.into()).encode();
        let (intact, mut damaged) = (value.clone().unwrap().into_bytes(), value.unwrap().into_bytes());
        let at = at.index(damaged.len());
        damaged.splice(at..=at, new.bytes());
        for value in [intact, damaged] {
            let expected = serde_json::from_slice(&value).ok().and_then(|json| Version::from_json(&json).ok());
            let decoded = Record::decode(Some(key.as_bytes()), Some(&value)).ok().flatten();
            prop_assert_eq!(decoded.map(|it| it.to_line()), expected.map(|it| Record::Schema(it.into()).to_line()));
        }
    }

    #[test]
    fn an_id_never_changes_its_schema(steps in prop::collection::vec((0..7, select(&["a", "b", ":.c:a"][..]), 1..4, any::<bool>()), 0..60)) {
        let (mut state, mut log, mut meanings) = (State::default(), Vec::new(), BTreeMap::new());
        for (action, subject, number, flag) in steps {
            let decided = match action {
                0 | 1 => state.register(subject, &schema(number), RequestedIdAndVersion::default()).map(|it| it.1),
                2 | 3 => state.delete_version(subject, Selector::Number(number), flag).map(|it| it.1),
                4 => state.delete_subject(subject, flag).map(|it| it.1),
                5 => state.set_mode(subject, Mode::ReadWrite, flag).map(|it| vec![it]),
                _ => state.delete_context(":.c:"),
            };
            for record in decided.unwrap_or_default() {
                state.replay(record.clone());
                log.retain(|(key, _)| *key != record.encode().0);
                log.push((record.encode().0, record));
            }
            for version in state.with_prefix("") {
                let first = meanings.entry((version.context().to_owned(), version.id)).or_insert(version.schema.text.clone());
                prop_assert_eq!(first, &version.schema.text);
            }
        }
        let compacted = log.into_iter().map(|it| it.1).filter(|record| record.encode().1.is_some());
        prop_assert_eq!(lines(&replayed(compacted)), lines(&state));
        prop_assert_eq!(lines(&replayed(State::default().import(&state.export().collect::<Vec<_>>())?)), lines(&state));
    }
}

#[test]
fn equivalent_schema_candidates_reflect_updates_and_exclude_other_contexts() {
    let json = |text: &str| Schema { format: Format::Json, text: text.to_owned(), ..Schema::default() };
    let register = |state: &mut State, subject, text| {
        let (_, records) = state.register(subject, &json(text), RequestedIdAndVersion::default()).unwrap();
        records.into_iter().for_each(|record| state.replay(record));
    };
    let found = |state: &State, text| -> Vec<i32> {
        state.possible_spellings("", &json(text)).iter().map(|version| version.id).collect()
    };
    let mut state = State::default();
    register(&mut state, "a", r#"{"minimum":1}"#);
    assert_eq!(found(&state, r#"{"minimum":1.0}"#), [1]);
    register(&mut state, "b", r#"{"maximum":1}"#);
    register(&mut state, "c", r#"{"minimum":2}"#);
    register(&mut state, "d", r#"{"minimum":2}"#);
    register(&mut state, ":.other:a", r#"{"minimum":3}"#);
    assert_eq!(found(&state, r#"{"minimum":1.0}"#), [3, 1]);
    assert!(found(&state, r#"{"minimum":1}"#).is_empty(), "this text has an id");
    state.replay(Record::Remove("a".to_owned(), 1));
    assert_eq!(found(&state, r#"{"minimum":1.0}"#), [3]);
}

#[test]
fn ids_do_not_wrap_around() {
    let state = replayed([Record::MaxId(String::new(), i32::MAX)]);
    assert_eq!(
        state.register("a", &schema(1), RequestedIdAndVersion::default()).unwrap_err().code,
        Code::NotPermitted
    );
}

#[test]
fn ids_jump_ahead_once_after_a_restore() {
    let mut state =
        replayed([Record::MaxId(String::new(), 7), Record::MaxId(":.c:".to_owned(), 3), Record::Restored(1)]);
    assert_eq!(["", ":.c:"].map(|context| state.last_used_id(context)), [100_007, 100_003]);
    for (subject, id) in [("a", 100_008), ("b", 100_009), (":.c:a", 100_004), (":.new:a", 100_001)] {
        let (version, records) =
            state.register(subject, &schema(id), RequestedIdAndVersion::default()).unwrap();
        assert_eq!(version.id, id);
        records.into_iter().for_each(|record| state.replay(record));
    }
}

#[test]
fn a_topic_may_use_three_quarters_of_the_remaining_capacity() {
    const CAPACITY: usize = 1 << 20;
    let (mut state, mut number) = (State::default(), 0);
    let mut fill = |subject: &str| loop {
        number += 1;
        let (_, records) =
            state.register(subject, &schema(number), RequestedIdAndVersion::default()).unwrap();
        match state.check_capacity(&records, CAPACITY, &|_| false) {
            Ok(()) => records.into_iter().for_each(|record| state.replay(record)),
            Err(overflow) => break (overflow, (100 * state.memory_bytes()).div_ceil(CAPACITY)),
        }
    };
    assert_eq!(fill("a-value"), (Overflow::Topic("a".to_owned()), 75));
    assert_eq!(fill(":.other:a-key"), (Overflow::Topic("a".to_owned()), 75));
    assert_eq!(fill("b-value"), (Overflow::Topic("b".to_owned()), 94));
    let largest: Vec<_> = state.largest_scopes(2).into_iter().map(|(subject, _)| subject).collect();
    assert_eq!(largest, ["a-value", "b-value"]);
    let (_, records) = state.register("c", &schema(0), RequestedIdAndVersion::default()).unwrap();
    assert_eq!(state.check_capacity(&records, CAPACITY, &|_| false), Ok(()));
    assert_eq!(state.check_capacity(&records, CAPACITY / 2, &|_| false), Err(Overflow::Registry));
    assert_eq!(state.check_capacity(&[Record::Remove("a-value".to_owned(), 1)], 0, &|_| false), Ok(()));
}

#[test]
fn the_topics_of_one_user_have_one_share_together() {
    const CAPACITY: usize = 1 << 20;
    let (mut state, mut number) = (State::default(), 0);
    let mut fill = |prefix: &str| loop {
        number += 1;
        let subject = format!("{prefix}{number}-value");
        let (_, records) =
            state.register(&subject, &schema(number), RequestedIdAndVersion::default()).unwrap();
        match state.check_capacity(&records, CAPACITY, &|topic| topic.starts_with(prefix)) {
            Ok(()) => records.into_iter().for_each(|record| state.replay(record)),
            Err(overflow) => break (overflow, (100 * state.memory_bytes()).div_ceil(CAPACITY)),
        }
    };
    assert_eq!(fill("a"), (Overflow::User, 75));
    assert_eq!(fill("b"), (Overflow::User, 94));
}

#[test]
fn deleted_contexts_cannot_fill_the_registry() {
    const CAPACITY: usize = 1 << 20;
    let mut state = State::default();
    let mut register_and_delete = |subject: String| {
        let (version, mut records) =
            state.register(&subject, &schema(0), RequestedIdAndVersion::default()).unwrap();
        state.check_capacity(&records, CAPACITY, &|_| false)?;
        records.push(Record::Remove(subject, version.number));
        records.into_iter().for_each(|record| state.replay(record));
        Ok(())
    };
    let subject = |context: i32| format!(":.{context:0>500}:a-value");
    assert_eq!((0..1000).map(subject).try_for_each(&mut register_and_delete), Err(Overflow::Contexts));
    assert_eq!([subject(0), "b-value".to_owned()].map(register_and_delete), [Ok(()), Ok(())]);
    assert!(state.memory_bytes() < CAPACITY / 7);
}
