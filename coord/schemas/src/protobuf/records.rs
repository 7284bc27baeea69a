//! Payloads and their JSON mapping. A payload starts with the position of its message: a count and indexes,
//! as zigzag varints.

use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage, SerializeOptions, Value};

use super::input::Input;
use super::parse::Protobuf;
use crate::avro::{read_long, write_long};
use crate::error::{Invalid, invalid};
use crate::json::Json;

/// The possible decodings of a payload. There may be two for a message that is nested after a map: see
/// [`Protobuf::is_written`].
pub fn read(schema: &Protobuf, mut payload: &[u8]) -> Result<Vec<DynamicMessage>, Invalid> {
    let missing = || invalid!("the schema has no message at the record's message index");
    let count = read_long(&mut payload)?;
    let mut index = || usize::try_from(read_long(&mut payload)?).map_err(|_| missing());
    let first = schema.file.messages().nth(if count == 0 { 0 } else { index()? }).filter(|_| count >= 0);
    let (mut of_protoc, mut of_java) = (first.clone(), first);
    for _ in 1..count {
        let index = index()?;
        of_protoc = of_protoc.and_then(|parent| parent.child_messages().nth(index));
        of_java = of_java
            .and_then(|parent| parent.child_messages().filter(|child| schema.is_written(child)).nth(index));
    }
    let (mut messages, mut error) = (Vec::new(), None);
    for descriptor in of_java
        .filter(|it| Some(it) != of_protoc.as_ref())
        .into_iter()
        .chain(of_protoc)
        .filter(|it| !it.is_map_entry())
    {
        let decoded = DynamicMessage::decode(descriptor, payload).map_err(Invalid::new);
        error = decoded.and_then(|message| check_required(&message).map(|()| messages.push(message))).err();
    }
    if messages.is_empty() { Err(error.unwrap_or_else(missing)) } else { Ok(messages) }
}

pub fn decode(schema: &Protobuf, payload: &[u8]) -> Result<String, Invalid> {
    let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);
    let mut serializer = serde_json::Serializer::new(Vec::new());
    let messages = read(schema, payload)?;
    if let [one, other] = &messages[..] {
        return Err(invalid!(
            "the message index means {} in Java, but {} in other languages",
            one.descriptor().full_name(),
            other.descriptor().full_name()
        ));
    }
    messages[0].serialize_with_options(&mut serializer, &options).map_err(Invalid::new)?;
    String::from_utf8(serializer.into_inner()).map_err(Invalid::new)
}

pub fn encode(schema: &Protobuf, json: &Json, name: Option<&str>) -> Result<Vec<u8>, Invalid> {
    let descriptor = select(schema, name)?;
    // A descriptor's path alternates between field numbers and indexes.
    let indexes: Vec<i32> = descriptor.path().iter().skip(1).step_by(2).copied().collect();
    let mut payload = Vec::new();
    if indexes != [0] {
        write_long(&mut payload, indexes.len() as i64);
    }
    indexes.iter().for_each(|index| write_long(&mut payload, (*index).into()));
    let message = DynamicMessage::deserialize(descriptor, Input(json)).map_err(Invalid::new)?;
    check_required(&message)?;
    payload.extend(message.encode_to_vec());
    if read(schema, &payload)?.len() > 1 {
        return Err(invalid!(
            "clients disagree on the index of this message; declare it before the map fields of its parent"
        ));
    }
    Ok(payload)
}

fn select(schema: &Protobuf, name: Option<&str>) -> Result<MessageDescriptor, Invalid> {
    let Some(name) = name else {
        return schema.file.messages().next().ok_or_else(|| invalid!("the schema has no message"));
    };
    let qualified = format!("{}.{name}", schema.file.package_name());
    let found =
        schema.messages().into_iter().find(|message| [name, &qualified].contains(&message.full_name()));
    found.ok_or_else(|| invalid!("the schema has no message {name:?}"))
}

/// The library does not check this, but consumers do.
fn check_required(message: &DynamicMessage) -> Result<(), Invalid> {
    if let Some(field) =
        message.descriptor().fields().find(|field| field.is_required() && !message.has_field(field))
    {
        return Err(invalid!("missing required field {}", field.full_name()));
    }
    let check = |value: &Value| value.as_message().map_or(Ok(()), check_required);
    message.fields().try_for_each(|(_, value)| match value {
        Value::List(elements) => elements.iter().try_for_each(check),
        #[expect(clippy::disallowed_methods, reason = "the order only selects among errors")]
        Value::Map(entries) => entries.values().try_for_each(check),
        _ => check(value),
    })
}
