//! Formatting of consumed records.

use std::cell::RefCell;
use std::io::Write;

use protocol::client::text::printable;
use protocol::records::{Part, Record};
use serde_json::{Value, json};

use super::ConsumeArgs;
use crate::client::TopicPartition;
use crate::ctl::encoding::Encoding;
use crate::ctl::format::DisplayRecord;
use crate::ctl::schema::Decoder;
use crate::ctl::{CtlError, GlobalArgs};

/// Writes records in the format selected on the command line.
pub(crate) struct Printer<'a> {
    args: &'a ConsumeArgs,
    json: bool,
    is_for_terminal: bool,
    decoder: Option<RefCell<Decoder>>,
}

impl<'a> Printer<'a> {
    /// Records are written unchanged to a pipe or file. On a terminal, their control characters are escaped.
    pub(crate) fn new(args: &'a ConsumeArgs, global: &GlobalArgs) -> Result<Printer<'a>, CtlError> {
        let client = [args.key_type, args.value_type]
            .contains(&Encoding::Schema)
            .then(|| global.client())
            .transpose()?;
        let decoder = client.map(|client| Decoder::new(client).into());
        Ok(Printer { args, json: global.json, is_for_terminal: global.is_for_terminal, decoder })
    }

    /// Decodes a key or value that has a schema to JSON, and returns the encoding to print it in. Falls back
    /// to hex if decoding fails.
    fn decode(
        &self,
        partition: &TopicPartition,
        record: &Record<'_>,
        part: Part,
    ) -> Result<(Option<Vec<u8>>, Encoding), CtlError> {
        let encoding = [self.args.key_type, self.args.value_type][part as usize];
        let Some(decoder) =
            self.decoder.as_ref().filter(|_| encoding == Encoding::Schema && part.get(record).is_some())
        else {
            return Ok((None, encoding));
        };
        Ok(match decoder.borrow_mut().decode(&partition.topic, record, part)? {
            Ok(json) => (Some(json.into()), encoding),
            Err(reason) => {
                notice!(
                    "brokerctl: cannot decode the {} of {partition} at offset {}: {}",
                    part.name(),
                    record.offset,
                    printable(&reason)
                );
                (None, Encoding::Hex)
            }
        })
    }

    /// Writes one record. Only those of a share group have a delivery count.
    pub(crate) fn print(
        &self,
        partition: &TopicPartition,
        record: &Record<'_>,
        delivery_count: Option<i16>,
        out: &mut dyn Write,
    ) -> Result<(), CtlError> {
        let decode_error = |part: &str, reason: String| {
            CtlError::Data(format!(
                "{part} of {partition} at offset {}: {reason}; use --{part}-type hex to print the raw bytes",
                record.offset
            ))
        };
        let (key, key_encoding) = self.decode(partition, record, Part::Key)?;
        let (value, value_encoding) = self.decode(partition, record, Part::Value)?;
        let (key, value) = (key.as_deref().or(record.key), value.as_deref().or(record.value));
        if self.json {
            let key = key_encoding.to_json_text(key).map_err(|reason| decode_error("key", reason))?;
            let value = value_encoding.to_json_text(value).map_err(|reason| decode_error("value", reason))?;
            return write_json(partition, record, delivery_count, &key, &value, out)
                .map_err(CtlError::stdout);
        }
        let view = DisplayRecord {
            topic: &partition.topic,
            partition: partition.partition,
            record,
            key: key
                .map(|key| key_encoding.to_text(key))
                .transpose()
                .map_err(|reason| decode_error("key", reason))?,
            value: value
                .map(|value| value_encoding.to_text(value))
                .transpose()
                .map_err(|reason| decode_error("value", reason))?,
            null: &self.args.null,
            is_for_terminal: self.is_for_terminal,
        };
        self.args.format.write(&view, out).map_err(CtlError::stdout)
    }
}

/// Writes a record as a JSON object; `key` and `value` are JSON text.
fn write_json(
    partition: &TopicPartition,
    record: &Record<'_>,
    delivery_count: Option<i16>,
    key: &str,
    value: &str,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let text = |bytes| Encoding::String.to_json(bytes).unwrap_or_default();
    let headers: Value =
        record.headers.clone().map(|header| json!([text(Some(header.key)), text(header.value)])).collect();
    write!(out, "{{")?;
    if let Some(count) = delivery_count {
        write!(out, r#""delivery_count":{count},"#)?;
    }
    write!(out, r#""headers":{headers},"#)?;
    // The JSON text `null` is data; without this field it would read as a tombstone.
    let parts = [("key", record.key, key), ("value", record.value, value)].into_iter();
    let nulls: Vec<&str> =
        parts.filter(|(_, bytes, json)| bytes.is_some() && *json == "null").map(|(name, ..)| name).collect();
    if !nulls.is_empty() {
        write!(out, r#""json_null":{},"#, json!(nulls))?;
    }
    let (offset, index, timestamp, topic) =
        (record.offset, partition.partition, record.timestamp, json!(partition.topic));
    writeln!(
        out,
        r#""key":{key},"offset":{offset},"partition":{index},"timestamp":{timestamp},"topic":{topic},"value":{value}}}"#
    )
}
