//! Schema ids in records, in the wire format of Confluent's serializers.
//!
//! A key or value starts with byte 0 and a big-endian id, or with byte 1 and a GUID. A header may hold that
//! prefix instead.

use std::borrow::Cow;
use std::fmt;

use uuid::Uuid;

use super::input::{Input, ReadError};
use super::record::Record;

/// The key or the value of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    /// Both parts, indexed by discriminant.
    pub const BOTH: [Part; 2] = [Part::Key, Part::Value];

    /// `key` or `value`
    pub fn name(self) -> &'static str {
        ["key", "value"][self as usize]
    }

    /// The default subject of this part in a topic.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    /// The record's key or value.
    pub fn get<'a>(self, record: &Record<'a>) -> Option<&'a [u8]> {
        [record.key, record.value][self as usize]
    }

    /// The header that may hold its schema id.
    pub fn header(self) -> &'static [u8] {
        ["__key_schema_id", "__value_schema_id"][self as usize].as_bytes()
    }
}

/// The identifier of a registered schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SchemaId {
    /// An id within a context.
    Number(i32),
    /// A GUID.
    Guid(Uuid),
}

impl SchemaId {
    /// The id of a key or value, and its payload; `None` if it is null or has no id.
    pub fn from_record<'a>(record: &Record<'a>, part: Part) -> Option<(SchemaId, Cow<'a, [u8]>)> {
        let header = record.headers.clone().filter(|header| header.key == part.header()).last();
        let bytes = part.get(record)?;
        match header {
            // In a header, Protobuf's message indexes follow the id. Prepend them to the payload.
            Some(header) => {
                SchemaId::split(header.value?).map(|(id, indexes)| (id, [indexes, bytes].concat().into()))
            }
            None => SchemaId::split(bytes).map(|(id, payload)| (id, payload.into())),
        }
    }

    /// Prefixes a payload with the magic byte and a schema id.
    pub fn frame(id: i32, payload: &[u8]) -> Vec<u8> {
        [&[0][..], &id.to_be_bytes(), payload].concat()
    }

    fn split(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
        match bytes.split_first()? {
            (0, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest))
            }
            (1, rest) => {
                rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(Uuid::from_bytes(*guid)), rest))
            }
            _ => None,
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(id) => id.fmt(f),
            SchemaId::Guid(guid) => guid.fmt(f),
        }
    }
}

/// Receives the schema ids found while scanning records.
pub(super) trait IdSink {
    fn wants(&self, part: Part) -> bool;
    /// Consumes `length` bytes that should start with an id. Returns false if no `commit` is needed, as when
    /// the part's last numeric id repeats.
    fn read(&mut self, input: &mut impl Input, part: Part, length: usize) -> Result<bool, ReadError>;
    /// Adds the id of the last `read` that returned true. A header overrides a prefix, so this waits for the
    /// end of the record.
    fn commit(&mut self, part: Part);
}

impl IdSink for () {
    #[inline]
    fn wants(&self, _: Part) -> bool {
        false
    }

    fn read(&mut self, input: &mut impl Input, _: Part, length: usize) -> Result<bool, ReadError> {
        input.skip(length).map(|()| false)
    }

    fn commit(&mut self, _: Part) {}
}

/// The distinct schema ids of a batch.
#[derive(Debug)]
pub struct SchemaIds {
    wanted: [bool; 2],
    found: Vec<(Part, SchemaId)>,
    is_complete: bool,
    /// The last committed numeric id of each part, or -1. Most records repeat it.
    last_number: [i64; 2],
    /// The id that `commit` would add for each part.
    candidates: [Option<SchemaId>; 2],
}

impl SchemaIds {
    const DISTINCT_MAX: usize = 64;

    /// `wanted` selects whether to collect the ids of keys and of values, in that order.
    pub fn new(wanted: [bool; 2]) -> SchemaIds {
        SchemaIds {
            wanted,
            found: Vec::new(),
            is_complete: true,
            last_number: [-1; 2],
            candidates: [None; 2],
        }
    }

    /// The distinct ids; `None` if a selected, non-null key or value lacks an id, or there are more than
    /// `DISTINCT_MAX`.
    pub fn all(&self) -> Option<&[(Part, SchemaId)]> {
        self.is_complete.then_some(&self.found)
    }
}

impl IdSink for SchemaIds {
    #[inline]
    fn wants(&self, part: Part) -> bool {
        self.wanted[part as usize]
    }

    #[inline(always)]
    fn read(&mut self, input: &mut impl Input, part: Part, length: usize) -> Result<bool, ReadError> {
        let (id, read) = match length {
            ..5 => (None, 0),
            _ => match input.byte()? {
                0 => {
                    let number = u32::from_be_bytes(input.array()?);
                    if i64::from(number) == self.last_number[part as usize] {
                        return input.skip(length - 5).map(|()| false);
                    }
                    (Some(SchemaId::Number(number.cast_signed())), 5)
                }
                1 if length >= 17 => (Some(SchemaId::Guid(Uuid::from_bytes(input.array()?))), 17),
                _ => (None, 1),
            },
        };
        self.candidates[part as usize] = id;
        input.skip(length - read).map(|()| true)
    }

    #[cold]
    fn commit(&mut self, part: Part) {
        let id = self.candidates[part as usize];
        if let Some(SchemaId::Number(number)) = id {
            self.last_number[part as usize] = number.cast_unsigned().into();
        }
        match id {
            Some(id) if self.found.contains(&(part, id)) => {}
            Some(id) if self.found.len() < Self::DISTINCT_MAX => self.found.push((part, id)),
            _ => self.is_complete = false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::records::{
        BatchBuilder, BatchOptions, BatchView, RecordHeader, RecordIter, ValidationLimits,
        validate_collecting,
    };

    fn bytes() -> impl Strategy<Value = Option<Vec<u8>>> {
        proptest::option::weighted(0.9, vec(select(&[0, 0, 0, 0, 1, 1, 2][..]), 3..30))
    }

    fn header() -> impl Strategy<Value = (&'static str, Option<Vec<u8>>)> {
        (select(&["__key_schema_id", "__value_schema_id", "__value_schema_ix"][..]), bytes())
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn validation_collects_the_ids_that_a_consumer_sees(wanted: [bool; 2], records in vec((bytes(), bytes(), vec(header(), 0..3)), 1..3)) {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            for (key, value, headers) in &records {
                let headers = headers.iter().map(|(key, value)| RecordHeader { key: key.as_bytes(), value: value.as_deref() });
                builder.append(0, key.as_deref(), value.as_deref(), &headers.collect::<Vec<_>>());
            }
            let (bytes, mut ids) = (builder.build()?, SchemaIds::new(wanted));
            validate_collecting(&bytes, &ValidationLimits::default(), 0, &mut ids)?;
            let (batch, mut seen) = (BatchView::parse(&bytes)?, Vec::new());
            for record in RecordIter::new(&batch, batch.payload()).flatten() {
                let parts = Part::BOTH.into_iter().filter(|part| wanted[*part as usize] && part.get(&record).is_some());
                seen.extend(parts.map(|part| Some((part, SchemaId::from_record(&record, part)?.0))));
            }
            prop_assert_eq!(ids.all().map(|all| BTreeSet::from_iter(all.to_vec())), seen.into_iter().collect::<Option<_>>());
        }
    }
}
