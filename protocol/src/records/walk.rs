//! One record's fields, passed over without looking at the payload.
//!
//! ```text
//! record = length varint, attributes i8, timestamp delta varlong, offset delta varint, key, value, header count varint, header*
//! header = key (never null), value          key, value = length varint (-1: null), bytes
//! ```

use super::schema_id::{IdSink, Part, SchemaId};
use super::{
    error::RecordFault,
    input::{Input, Stop},
};

/// What validation wants to know of a record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outline {
    /// Without the length field itself.
    pub(super) size: u32,
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) has_key: bool,
}

/// Passes over one record and checks that its fields fill exactly the length that it declares.
#[inline]
pub(super) fn walk_record(input: &mut impl Input, sink: &mut impl IdSink) -> Result<Outline, Stop> {
    let length = u64::try_from(input.varint()?).map_err(|_| RecordFault::Size)?;
    let end = input.position() + length;
    input.byte()?;
    let timestamp_delta = input.varlong()?;
    let offset_delta = input.varint()?;
    let mut ids = [None; 2];
    let has_key = skip_nullable(input, end, sink.wants(Part::Key).then_some(&mut ids[0]))?;
    let has_value = skip_nullable(input, end, sink.wants(Part::Value).then_some(&mut ids[1]))?;
    let headers = input.varint()?;
    if headers != 0 {
        ids = walk_headers(input, headers, end, sink, ids)?;
    }
    if input.position() != end {
        return Err(RecordFault::Size.into());
    }
    if has_key && sink.wants(Part::Key) {
        sink.note(Part::Key, ids[0]);
    }
    if has_value && sink.wants(Part::Value) {
        sink.note(Part::Value, ids[1]);
    }
    Ok(Outline { size: length as u32, timestamp_delta, offset_delta, has_key })
}

#[inline(always)]
fn walk_headers(
    input: &mut impl Input,
    count: i32,
    end: u64,
    sink: &impl IdSink,
    mut ids: [Option<SchemaId>; 2],
) -> Result<[Option<SchemaId>; 2], Stop> {
    // A header takes at least two bytes.
    let room = end.saturating_sub(input.position()) / 2;
    if count < 0 || count as u64 > room {
        return Err(RecordFault::HeaderCount.into());
    }
    for _ in 0..count {
        let key_length = input.varint()?;
        let key_length = within(input, key_length, end)?;
        let mut part =
            Part::BOTH.into_iter().find(|part| sink.wants(*part) && part.header().len() == key_length);
        match part {
            None => input.skip(key_length)?,
            Some(candidate) => {
                for expected in candidate.header() {
                    if input.byte()? != *expected {
                        part = None;
                    }
                }
            }
        }
        skip_nullable(input, end, part.map(|part| &mut ids[part as usize]))?;
    }
    Ok(ids)
}

/// Passes over a length and that many bytes; false for null. Sets `id` to the schema id that they start with.
#[inline(always)]
fn skip_nullable(input: &mut impl Input, end: u64, id: Option<&mut Option<SchemaId>>) -> Result<bool, Stop> {
    match (input.varint()?, id) {
        (-1, id) => {
            id.map(Option::take);
            return Ok(false);
        }
        (length, None) => input.skip(within(input, length, end)?)?,
        (length, Some(id)) => *id = SchemaId::read(input, within(input, length, end)?)?,
    }
    Ok(true)
}

/// Checks that `length` bytes fit into the record.
#[inline]
fn within(input: &impl Input, length: i32, end: u64) -> Result<usize, Stop> {
    let length = usize::try_from(length).map_err(|_| RecordFault::NegativeLength)?;
    if input.position() + length as u64 > end {
        return Err(RecordFault::Size.into());
    }
    Ok(length)
}
