//! Message sets: records as clients before Kafka 0.11 write and read them, in formats v0 (magic 0) and v1 (magic 1, Kafka 0.10).
//!
//! ```text
//! entry   = offset i64, size i32 of the message
//! message = CRC-32 u32 of what follows, magic i8, attributes i8, [timestamp i64 with magic 1],
//!           key length i32 (-1: null), key, value length i32 (-1: null), value
//! ```
//! All big-endian. Attributes: bits 0-2 codec (gzip, snappy, LZ4), 3 timestamp type (magic 1). With a codec the message is a *wrapper*: its value is
//! another message set, compressed. A wrapper has the offset of its last message; offsets in it are absolute with magic 0, and count from its first message
//! with magic 1.
//!
//! Logs have record batches alone. So what old producers send becomes a batch ([`up_convert`]), and old consumers get message sets
//! ([`down_convert`]). Kafka did this up to 3.9: `RecordsUtil`, `LogValidator`, `LegacyRecord`.
//!
//! | file | owns |
//! |---|---|
//! | `message` | [`Messages`], the messages of a set, checked; and how one is written |
//! | `up` | [`up_convert`] |
//! | `down` | [`down_convert`] |

mod down;
mod message;
mod up;

pub use down::{Converted, DownConversion, down_convert};
pub use message::{Magic, Message, Messages, is_wrapper, messages, seal_message};
pub use up::{UpConversion, up_convert};
