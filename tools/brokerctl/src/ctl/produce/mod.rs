//! `brokerctl produce`: produces lines or JSON objects as records.
//!
//! Buffered input is accumulated into batches, which are flushed whenever the input buffer is drained. This
//! serves interactive use as well as large files.
//!
//! | file | owns |
//! |---|---|
//! | this | options, topic lookup, and the input loop |
//! | `lines` | splits the input at the delimiter |
//! | `input`, `json` | parses a text line or a JSON object into a record |
//! | `writer` | batches, sequences, retries |

mod input;
mod json;
mod lines;
mod writer;

use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::path::PathBuf;

use protocol::client::parse_acks;
use protocol::client::text::printable;
use protocol::compression::Compression;
use protocol::error::ErrorCode;
use protocol::records::Part;
use serde_json::json;

use self::lines::{Line, LineReader};
use self::writer::Writer;
use super::encoding::Encoding;
use super::format::{parse_byte, unescape};
use super::progress::Progress;
use super::schema::{Encoder, EncoderArgs};
use super::table::count_text;
use super::topic::parse_entry;
use super::{CtlError, GlobalArgs};
use crate::client::{Client, ClientError, Topic};

/// The size of the input buffer.
const INPUT_BUFFER_BYTES: usize = 256 << 10;

const EXAMPLES: &str = "\
Input is treated as text: carriage returns at line ends and a leading byte-order mark are removed, unless --binary is given. \
At an invalid line, the records before it are produced and the error reports their number.

Examples:
  echo hello | brokerctl produce greetings
  brokerctl produce orders -K : --idempotent < orders.txt         # each line is key:value
  brokerctl produce users -K : --null NULL                        # 'bob:NULL' is a tombstone
  brokerctl consume a --json | brokerctl produce b --json-input   # copy records with metadata
  kcat -b other:9092 -t a -C -e -J | brokerctl produce a --json-input";

/// Options of `produce`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ProduceArgs {
    /// Topic name
    topic: String,
    /// Input file [default: standard input]
    #[arg(long, short = 'i', value_name = "FILE")]
    file: Option<PathBuf>,
    /// Single-byte record delimiter, such as \0 for the output of 'find -print0'
    #[arg(long, short = 'D', value_name = "BYTE", value_parser = parse_byte, default_value = "\\n")]
    delimiter: u8,
    /// Keep every byte between delimiters, including trailing carriage returns and a byte-order mark
    #[arg(long)]
    binary: bool,
    /// Split each line into key and value at this separator (\t for a tab); a line without it is an error
    #[arg(long, short = 'K', value_name = "SEPARATOR", value_parser = separator)]
    key_separator: Option<std::vec::Vec<u8>>,
    /// Key for all records
    #[arg(long, short, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Header to add to all records (repeatable)
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = parse_entry)]
    header: Vec<(String, String)>,
    /// Parse the text before this separator in each line as headers (name=value,name=value)
    #[arg(long, value_name = "SEPARATOR", value_parser = separator)]
    header_separator: Option<std::vec::Vec<u8>>,
    /// With --header-separator, the text between a header's name and value
    #[arg(long, value_name = "SEPARATOR", value_parser = separator, default_value = "=", requires = "header_separator")]
    header_key_separator: std::vec::Vec<u8>,
    /// Parse each line as a JSON object with value, key, headers, partition and timestamp, as printed by
    /// 'consume --json' or 'kcat -J'
    #[arg(long, conflicts_with_all = ["key_separator", "key", "header_separator", "null", "null_empty"])]
    json_input: bool,
    /// Encoding of keys
    #[arg(long, value_enum, default_value_t, value_name = "TYPE")]
    key_type: Encoding,
    /// Encoding of values
    #[arg(long, value_enum, default_value_t, value_name = "TYPE")]
    value_type: Encoding,
    #[command(flatten)]
    schemas: EncoderArgs,
    /// Target partition [default: by key hash, as in Kafka's producer; round-robin for batches without keys]
    #[arg(long, short)]
    partition: Option<i32>,
    /// Treat a key or value equal to this text as null; a null value is a tombstone in a compacted topic
    #[arg(long, value_name = "TEXT", value_parser = unescape)]
    null: Option<std::vec::Vec<u8>>,
    /// Treat empty values as null
    #[arg(long)]
    null_empty: bool,
    /// Fail if the topic does not exist, instead of letting the broker create it
    #[arg(long)]
    no_create: bool,
    /// Required acknowledgments: 0, 1 or all
    #[arg(long, default_value = "all", value_parser = parse_acks)]
    acks: i16,
    /// Compression codec: none, gzip, snappy, lz4 or zstd
    #[arg(long, short = 'z', default_value_t = Compression::None)]
    compression: Compression,
    /// Require idempotence, so that retries cannot duplicate records [default: enabled with --acks all if the
    /// broker allows it]
    #[arg(long)]
    idempotent: bool,
    /// Client id, which quotas and the connection list use
    #[arg(long, value_name = "ID", default_value = "brokerctl")]
    client_id: String,
}

fn separator(text: &str) -> Result<Vec<u8>, String> {
    let separator = unescape(text)?;
    if separator.is_empty() { Err("the separator must not be empty".to_owned()) } else { Ok(separator) }
}

pub(crate) fn run(
    args: &ProduceArgs,
    global: &GlobalArgs,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    if args.idempotent && args.acks != -1 {
        return Err(CtlError::Usage("--idempotent requires --acks all".to_owned()));
    }
    let mut file;
    let mut size = None;
    let input: &mut dyn BufRead = match &args.file {
        None => &mut BufReader::with_capacity(INPUT_BUFFER_BYTES, input),
        Some(path) => {
            let io_error =
                |source| CtlError::Io { context: format!("cannot open {}", path.display()), source };
            let opened = File::open(path).map_err(io_error)?;
            size =
                opened.metadata().ok().filter(|metadata| metadata.is_file()).map(|metadata| metadata.len());
            file = BufReader::with_capacity(INPUT_BUFFER_BYTES, opened);
            &mut file
        }
    };
    let mut client = global.client()?.with_client_id(&args.client_id);
    let has_schema = [args.key_type, args.value_type].map(|encoding| encoding == Encoding::Schema);
    let encoder = Encoder::new(&mut client, &args.topic, &args.schemas, has_schema)?;
    let (topic, is_new) = resolve_topic(&mut client, args)?;
    let mut writer = Writer::new(args, client, topic)?;
    // A progress line would interfere with interactive input.
    let progress = Progress::new(args.file.is_some() || !std::io::stdin().is_terminal());
    let mut lines = LineReader::new(args, input);
    let is_interactive = global.is_interactive && args.file.is_none() && !global.json;
    let outcome = produce_lines(args, &encoder, &mut writer, &mut lines, size, progress, is_interactive);
    // Records that precede an invalid line are still produced.
    let outcome = writer.flush().and(outcome);
    if is_interactive {
        // End the line of the last prompt.
        eprintln!();
    }
    if let Some(message) = lines.stripped_notice().filter(|_| !args.json_input) {
        notice!("brokerctl: {message}");
    }
    let (records, bytes) = writer.written();
    outcome.map_err(|cause| CtlError::PartiallyProduced { cause: Box::new(cause), written: records })?;
    match global.json {
        true => {
            let value = json!({ "topic": args.topic, "records": records, "bytes": bytes, "created": is_new });
            writeln!(out, "{value}")
        }
        false => Ok(()),
    }
    .map_err(CtlError::stdout)
}

/// Looks up the topic, auto-creating it unless `--no-create` is set. Also returns whether it was created.
fn resolve_topic(client: &mut Client, args: &ProduceArgs) -> Result<(Topic, bool), ClientError> {
    let nearest = match client.topic(&args.topic, false) {
        Err(ClientError::NoSuchTopic { nearest, .. }) if !args.no_create => Some(nearest),
        // Another client is creating the topic.
        Err(error) if error.code() == Some(ErrorCode::LEADER_NOT_AVAILABLE) => None,
        outcome => return Ok((outcome?, false)),
    };
    let topic = client.auto_created_topic(&args.topic, nearest.is_some())?;
    if let Some(nearest) = &nearest {
        notice!("brokerctl: {}", creation_text(&topic, nearest.as_deref()));
    }
    Ok((topic, nearest.is_some()))
}

fn creation_text(topic: &Topic, nearest: Option<&str>) -> String {
    let partitions = count_text(topic.partitions.len(), "partition");
    let hint = nearest.map(|nearest| format!("; did you mean '{}'?", printable(nearest))).unwrap_or_default();
    format!("topic '{}' did not exist and was created with {partitions}{hint}", printable(&topic.name))
}

fn produce_lines(
    args: &ProduceArgs,
    encoder: &Encoder<'_>,
    writer: &mut Writer<'_>,
    lines: &mut LineReader<'_>,
    size: Option<u64>,
    mut progress: Progress,
    is_interactive: bool,
) -> Result<(), CtlError> {
    let (mut records, mut consumed) = (0u64, 0u64);
    let prompt = || {
        if is_interactive {
            eprint!("> ");
        }
    };
    prompt();
    while let Some(Line { text, number, size: read, drains_buffer }) = lines.read_next()? {
        if !input::is_skipped_blank(args, text) {
            records += 1;
            let line = if number == records { String::new() } else { format!(" (line {number})") };
            let invalid = |reason| CtlError::Data(format!("record {records} of the input{line}: {reason}"));
            let mut record = input::parse(args, text).map_err(invalid)?;
            encoder.encode(Part::Key, &mut record.key, &mut record.headers).map_err(invalid)?;
            encoder.encode(Part::Value, &mut record.value, &mut record.headers).map_err(invalid)?;
            writer.add(record)?;
            progress.add(1, read);
        }
        consumed += read;
        if let Some(size) = size {
            progress.set_fraction(consumed, size);
        }
        progress.draw();
        if drains_buffer {
            writer.flush()?;
            for batch in writer.take_flushed().into_iter().filter(|_| is_interactive) {
                notice!("  {}", offsets_text(batch));
            }
            prompt();
        }
    }
    Ok(())
}

/// Formats the partition and offsets of a produced batch, for interactive use.
fn offsets_text((partition, offset, count): (i32, Option<i64>, i32)) -> String {
    match (offset, count) {
        (Some(offset), 1) => format!("partition {partition}, offset {offset}"),
        (Some(offset), count) => {
            format!("partition {partition}, offsets {offset} to {}", offset + i64::from(count) - 1)
        }
        (None, _) => format!("partition {partition}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interactive_output_shows_the_partition_and_offsets() {
        assert_eq!(offsets_text((2, Some(7), 1)), "partition 2, offset 7");
        assert_eq!(offsets_text((2, Some(7), 3)), "partition 2, offsets 7 to 9");
        assert_eq!(offsets_text((0, None, 1)), "partition 0");
    }

    #[test]
    fn the_auto_creation_notice_suggests_a_similar_topic() {
        let topic = Topic { name: "ordres".to_owned(), ..Topic::default() };
        let text = creation_text(&topic, Some("orders"));
        assert!(
            text.starts_with("topic 'ordres' did not exist") && text.ends_with("did you mean 'orders'?"),
            "{text}"
        );
        assert!(!creation_text(&topic, None).contains("mean"));
    }
}
