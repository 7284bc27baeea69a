//! Tests of the generated codecs, written once for all messages.

mod golden;
mod hostile;
mod roundtrip;
