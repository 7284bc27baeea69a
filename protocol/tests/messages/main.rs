//! Tests of the generated codecs, written once for all messages.

mod gen_values;
mod golden;
mod hostile;
mod oracle;
mod roundtrip;

/// Gives one message's checks a function of their own. The time to compile a function grows faster than its size.
fn apart(check: impl FnOnce()) {
    check();
}
