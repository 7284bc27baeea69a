//! The message and the fields of a line in the text format. Control characters are escaped here, so callers
//! can log any text.

use std::fmt::{self, Debug};

use protocol_text::escape::{is_unprintable, printable};
use tracing::field::{Field, Visit};
use tracing_subscriber::field::{RecordFields, VisitOutput};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};

/// The default format, with unprintable characters escaped.
pub(crate) struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut visitor = EscapingVisitor(DefaultVisitor::new(writer, true));
        fields.record(&mut visitor);
        visitor.0.finish()
    }
}

struct EscapingVisitor<'w>(DefaultVisitor<'w>);

impl Visit for EscapingVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.0.record_str(field, &printable(value)),
            // The default visitor quotes and escapes other strings.
            _ => self.0.record_str(field, value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = format!("{value:?}");
        // Without quotes, a user name with spaces could imitate the other fields of an audit line.
        let needs_quotes = |char: char| char.is_whitespace() || char == '"' || is_unprintable(char);
        if field.name() == "principal" && text.contains(needs_quotes) {
            self.0.record_str(field, &text);
        } else {
            self.0.record_debug(field, &format_args!("{}", printable(&text)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    struct Lines(Sender<Vec<u8>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).map(|()| bytes.len()).map_err(io::Error::other)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn no_value_can_forge_a_line_or_a_field_of_the_audit_log() {
        let (sender, lines) = channel();
        let builder = tracing_subscriber::fmt().fmt_fields(EscapedFields).with_ansi(false).without_time();
        let subscriber = builder.with_writer(move || Lines(sender.clone())).finish();
        tracing::subscriber::with_default(subscriber, || {
            let text = "a\n\u{9b}\u{202e}";
            crate::audit_change!(shown = %text, quoted = text, count = 1, "said {text}");
            for principal in ["User:CN=ann,O=b", "User:ann status=200"] {
                crate::audit_change!(%principal, "denied");
            }
        });
        let expected = r#" INFO audit: said a\n\u{9b}\u{202e} shown=a\n\u{9b}\u{202e} quoted="a\n\u{9b}\u{202e}" count=1
 INFO audit: denied principal=User:CN=ann,O=b
 INFO audit: denied principal="User:ann status=200"
"#;
        assert_eq!(String::from_utf8(lines.try_iter().flatten().collect()).unwrap(), expected);
    }
}
