//! Results of earlier runs, read from files.

use std::path::Path;

use protocol::client::text::decode;
use serde::de::DeserializeOwned;

use crate::error::BenchError;

/// Reads JSON from a UTF-8 or UTF-16 file. `expected` describes the contents for error messages.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path, expected: &str) -> Result<T, BenchError> {
    let input_error = |reason: String| BenchError::Input { path: path.to_owned(), reason };
    let bytes = std::fs::read(path).map_err(|error| input_error(error.to_string()))?;
    let text = decode(&bytes).map_err(|error| input_error(error.to_string()))?;
    serde_json::from_str(&text).map_err(|error| input_error(format!("{error}; expected {expected}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_read_from_utf_8_and_utf_16_files() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let utf_16: Vec<u8> = "\u{feff}[1,2]\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [b"[1,2]".to_vec(), b"\xEF\xBB\xBF[1,2]\r\n".to_vec(), utf_16] {
            std::fs::write(file.path(), &bytes).expect("writable");
            assert_eq!(read_json::<Vec<u8>>(file.path(), "a list").expect("read"), [1, 2], "{bytes:?}");
        }
        std::fs::write(file.path(), "[").expect("writable");
        let error = read_json::<Vec<u8>>(file.path(), "a list").expect_err("truncated").to_string();
        assert!(error.ends_with("expected a list"), "{error}");
    }
}
