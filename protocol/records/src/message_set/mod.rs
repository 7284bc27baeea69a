//! Message sets: the record formats of clients before Kafka 0.11, v0 (magic 0) and v1 (magic 1, Kafka 0.10).
//!
//! ```text
//! entry   = offset i64, size i32 of the message
//! message = CRC-32 u32 of what follows, magic i8, attributes i8, [timestamp i64 with magic 1],
//!           key length i32 (-1: null), key, value length i32 (-1: null), value
//! ```
//! All integers are big-endian. Attributes: bits 0-2 codec (gzip, snappy, LZ4), 3 timestamp type (magic 1). A
//! message with a codec is a *wrapper*: its value is a compressed message set. A wrapper has the offset of
//! its last inner message. Inner offsets are absolute with magic 0, and relative to the first inner message
//! with magic 1.
//!
//! Logs store only record batches. Message sets from old producers are converted to batches ([`up_convert`]),
//! and batches are converted to message sets for old consumers ([`down_convert`]). Kafka did this up to 3.9:
//! `RecordsUtil`, `LogValidator`, `LegacyRecord`.
//!
//! | file | owns |
//! |---|---|
//! | `message` | [`Messages`], which parses and validates a set; message encoding |
//! | `up` | [`up_convert`] |
//! | `down` | [`down_convert`] |

mod down;
mod message;
mod up;

pub use down::{ConvertedRecords, DownConversion, down_convert};
pub use message::{Magic, Message, Messages, is_wrapper, messages, update_message_crc};
pub use up::{UpConversion, up_convert};
