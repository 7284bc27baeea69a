//! OAUTHBEARER: one message with a token (RFC 7628).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::SaslError;

/// The mechanism's name.
pub const NAME: &str = "OAUTHBEARER";
const SEPARATOR: char = '\u{1}';

/// Parses the client's first message into the token and the authorization id. An empty id means the token's
/// own principal.
pub fn parse(message: &[u8]) -> Result<(&str, &str), SaslError> {
    let malformed = |problem| SaslError { mechanism: NAME, problem };
    let text = std::str::from_utf8(message).map_err(|_| malformed("invalid UTF-8"))?;
    let (header, rest) =
        text.split_once(SEPARATOR).ok_or(malformed("missing separator after the GS2 header"))?;
    let header = header.strip_prefix("n,").and_then(|header| header.strip_suffix(','));
    let authorization_id = match header.ok_or(malformed("invalid GS2 header"))? {
        "" => "",
        id => id.strip_prefix("a=").ok_or(malformed("invalid authorization id"))?,
    };
    let token = rest.split(SEPARATOR).find_map(|field| {
        let (scheme, token) = field.strip_prefix("auth=")?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    });
    let token = token.filter(|token| !token.is_empty()).ok_or(malformed("missing token"))?;
    Ok((token, authorization_id))
}

/// Builds the client's first message.
pub fn message(token: &str) -> Vec<u8> {
    message_with(token, [])
}

/// Builds the client's first message with SASL extensions (KIP-342).
pub fn message_with<'e>(token: &str, extensions: impl IntoIterator<Item = (&'e str, &'e str)>) -> Vec<u8> {
    let extensions: String =
        extensions.into_iter().map(|(name, value)| format!("{name}={value}{SEPARATOR}")).collect();
    format!("n,,{SEPARATOR}auth=Bearer {token}{SEPARATOR}{extensions}{SEPARATOR}").into_bytes()
}

/// Decodes a part of a JWT or JWK. Like Kafka, it also accepts padding and the standard alphabet, which some
/// providers use.
pub fn from_base64url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_with_and_without_extensions() {
        assert_eq!(parse(&message("abc.def.g")), Ok(("abc.def.g", "")));
        let with_extensions = "n,a=alice,\u{1}host=h\u{1}auth=bearer abc\u{1}traceId=1\u{1}\u{1}";
        assert_eq!(parse(with_extensions.as_bytes()), Ok(("abc", "alice")));
        for invalid in [
            "",
            "n,,",
            "n,,\u{1}auth=Bearer \u{1}\u{1}",
            "n,,\u{1}auth=Basic x\u{1}\u{1}",
            "p,,\u{1}auth=Bearer x\u{1}",
        ] {
            assert!(parse(invalid.as_bytes()).is_err(), "{invalid:?}");
        }
    }
}
