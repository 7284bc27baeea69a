//! Renders records as JSON: UTF-8 as text and other data as base64, truncated in lists.

use protocol::records::{BatchView, Record, SchemaId};
use protocol::sasl::scram::to_base64;
use serde_json::{Value, json};

use super::filter::integer;
use broker_http::limits::{self, Share, Shortage, account};
use broker_http::schema_store::Decoded;

/// The length at which keys, values and headers are truncated in a list. The full record has its own route.
const PART_BYTES_MAX: usize = 2 << 10;
/// The maximum number of headers per record in a list.
const HEADERS_MAX: usize = 20;
/// The maximum number of headers of a full record. `more_headers` counts the rest.
const WHOLE_HEADERS_MAX: usize = 10_000;

/// The output format of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// JSON with a truncated key, value and headers.
    Short,
    /// JSON with untruncated data.
    Whole,
    /// The raw key.
    Key,
    /// The raw value.
    Value,
}

/// A matching record in its output format.
#[derive(Debug)]
pub struct Shown {
    pub offset: i64,
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// JSON text, or the raw key or value, which may be null.
    pub content: Option<Vec<u8>>,
    /// The memory charge for `content`.
    pub _memory: Share,
}

/// The result of decoding a key or value.
#[derive(Default)]
pub struct Meaning {
    pub schema_id: Value,
    /// As text, which keeps 64-bit numbers exact in browsers.
    pub json: Option<String>,
    pub error: Option<String>,
}

impl From<Decoded> for Meaning {
    fn from(Decoded { id, json }: Decoded) -> Meaning {
        let schema_id = if let SchemaId::Number(id) = id { id.into() } else { id.to_string().into() };
        Meaning { schema_id, error: json.as_ref().err().map(ToString::to_string), json: json.ok() }
    }
}

impl Meaning {
    fn show(&self, bytes: Option<&[u8]>, bytes_max: usize) -> Value {
        let mut shown = part(bytes, bytes_max);
        let fields = [
            ("schema_id", self.schema_id.clone()),
            ("decoded", part(self.json.as_deref().map(str::as_bytes), bytes_max)),
            ("decode_error", self.error.clone().into()),
            ("integer", bytes.filter(|_| self.json.is_none()).and_then(integer).into()),
        ];
        fields
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .for_each(|(name, value)| shown[name] = value);
        shown
    }
}

impl Shown {
    /// Renders a record of `batch`. `outcome` is the state of its transaction.
    pub fn new(
        partition: i32,
        (batch, outcome): (&BatchView<'_>, &str),
        record: &Record<'_>,
        meanings @ [key, value]: &[Meaning; 2],
        form: Form,
    ) -> Result<Shown, Shortage> {
        let shown = |content: Option<Vec<u8>>| {
            let memory = account::take(size_of::<Shown>() + content.as_ref().map_or(0, Vec::len))?;
            Ok(Shown { offset: record.offset, timestamp: record.timestamp, content, _memory: memory })
        };
        let (part_bytes_max, headers_max) = match form {
            Form::Key => return shown(record.key.map(Vec::from)),
            Form::Value => return shown(record.value.map(Vec::from)),
            Form::Short => (PART_BYTES_MAX, HEADERS_MAX),
            Form::Whole => (limits::check_item(whole_bytes(record, meanings))?, WHOLE_HEADERS_MAX),
        };
        let mut all = record.headers.clone();
        let headers = all.by_ref().take(headers_max).map(|header| {
            let name = String::from_utf8_lossy(&header.key[..header.key.len().min(part_bytes_max)]);
            json!({ "name": name, "value": part(header.value, part_bytes_max) })
        });
        let mut json = json!({
            "partition": partition,
            "offset": record.offset,
            "timestamp": record.timestamp,
            "is_transactional": batch.is_transactional(),
            "transaction": batch.is_transactional().then_some(outcome),
            "producer_id": batch.has_producer_id().then(|| batch.producer_id()),
        });
        // `json!` would copy these.
        json["headers"] = headers.collect();
        json["more_headers"] = all.count().into();
        json["key"] = key.show(record.key, part_bytes_max);
        json["value"] = value.show(record.value, part_bytes_max);
        let mut text = json.to_string();
        text.shrink_to_fit();
        shown(Some(text.into()))
    }
}

/// An upper bound on the JSON of a record's parts, and so on the length of each.
fn whole_bytes(record: &Record<'_>, meanings: &[Meaning; 2]) -> usize {
    let decoded = meanings.iter().map(|meaning| meaning.json.as_deref().map(str::as_bytes));
    let headers = || record.headers.clone().take(WHOLE_HEADERS_MAX);
    let parts =
        [record.key, record.value].into_iter().chain(decoded).chain(headers().map(|header| header.value));
    // A header name is always rendered as text, in which an escaped byte takes at most six bytes.
    parts.flatten().map(limits::json_bytes).sum::<usize>()
        + headers().map(|header| 6 * header.key.len()).sum::<usize>()
}

/// Returns null, `{"text": …, "bytes": …}` or `{"base64": …, "bytes": …}`. `bytes` is the full length, and
/// `"is_cut": true` marks truncated data.
fn part(bytes: Option<&[u8]>, bytes_max: usize) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let beginning = &bytes[..bytes.len().min(bytes_max)];
    let is_cut = beginning.len() < bytes.len();
    let text = match std::str::from_utf8(beginning) {
        Ok(text) => Some(text),
        // Truncation may have split a character.
        Err(error) if is_cut && error.error_len().is_none() => {
            std::str::from_utf8(&beginning[..error.valid_up_to()]).ok()
        }
        Err(_) => None,
    };
    let mut part = match text {
        Some(text) => json!({ "text": text, "bytes": bytes.len() }),
        None => json!({ "base64": to_base64(beginning), "bytes": bytes.len() }),
    };
    if is_cut {
        part["is_cut"] = Value::Bool(true);
    }
    part
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_text_if_they_can_be_and_are_cut_between_characters() {
        assert_eq!(part(None, 9), Value::Null);
        assert_eq!(part(Some(b""), 9), json!({ "text": "", "bytes": 0 }));
        assert_eq!(part(Some("aü".as_bytes()), 2), json!({ "text": "a", "bytes": 3, "is_cut": true }));
        assert_eq!(part(Some(&[0xff, 0xfe]), 9), json!({ "base64": "//4=", "bytes": 2 }));
        assert_eq!(part(Some(&[b'a', 0xff, 0]), 1), json!({ "text": "a", "bytes": 3, "is_cut": true }));
    }
}
