//! Converts client errors. Their text is partly the source's, and ends up in the metadata and in logs.

use broker_engine::mirror::source::{RESTORED_SOURCE, SourceError};
use kafka_client::ClientError;
use protocol::ErrorCode;
use protocol::client::text::printable;

const MESSAGE_BYTES_MAX: usize = 1 << 10;

pub(crate) fn convert(error: ClientError) -> SourceError {
    let text = error.to_string();
    let text = printable(&text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)]).to_string();
    match error {
        ClientError::Unsupported { api: "TakeCut", .. } => SourceError::Unsupported("cuts"),
        ClientError::Unsupported { api: "AlterMirror" | "DescribeMirrors", .. } => {
            SourceError::Unsupported("mirrors")
        }
        ClientError::Rejected { code: ErrorCode::INCONSISTENT_CLUSTER_ID, .. } => {
            SourceError::Misconfigured(format!("{text}; {RESTORED_SOURCE}"))
        }
        ClientError::Unsupported { .. } | ClientError::Unencodable { .. } | ClientError::Tls { .. } => {
            SourceError::Misconfigured(text)
        }
        ClientError::Rejected { code, .. } => SourceError::Rejected(code, text),
        _ => SourceError::Unreachable(text),
    }
}

/// A code of the source as a result.
pub(crate) fn checked(code: i16) -> Result<(), ErrorCode> {
    if code == 0 { Ok(()) } else { Err(ErrorCode(code)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_of_the_source_is_bounded_and_printable() {
        let (code, message) = (ErrorCode::UNKNOWN_SERVER_ERROR, Some("\x1b[2Jé".repeat(10_000)));
        let text = convert(ClientError::Rejected { action: "listing".to_owned(), code, message }).to_string();
        assert!(text.len() < 4 * MESSAGE_BYTES_MAX && !text.contains('\x1b'), "{text}");
    }
}
