//! Parsing and formatting of broker addresses.

use std::net::Ipv6Addr;

use crate::redact;

/// Kafka's default client port.
const DEFAULT_PORT: u16 = 9092;
/// Schemes that require more than a plaintext connection. Any other scheme is treated as a listener name.
const NON_PLAINTEXT_SCHEMES: [&str; 5] = ["SSL", "SASL_SSL", "SASL_PLAINTEXT", "HTTP", "HTTPS"];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("a broker address cannot have a user or password: set them in the --command-config file")]
    Credentials,
    /// The text is redacted.
    #[error("invalid broker address '{0}': expected host:port, [IPv6 address]:port or host (default port {port})", port = DEFAULT_PORT)]
    Malformed(String),
    #[error("unsupported scheme {0}: use the address of a Kafka client listener")]
    UnsupportedScheme(String),
    #[error(
        "'{address}' needs security settings: use host:port, and set security.protocol={protocol} in the --command-config file"
    )]
    NeedsSecurity { address: String, protocol: String },
}

/// Normalizes one address of a list to `host:port`. Accepts `localhost`, `broker-1:9092`, `[::1]:9092` and
/// `PLAINTEXT://broker-1:9092`. Empty input yields an empty string, so that a list may end with a comma.
pub fn parse_address(text: &str) -> Result<String, AddressError> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(String::new());
    }
    if text.contains('@') {
        return Err(AddressError::Credentials);
    }
    let invalid = || AddressError::Malformed(redact::rejected(text));
    let address = match text.split_once("://") {
        Some((scheme, _)) if NON_PLAINTEXT_SCHEMES.iter().any(|known| known.eq_ignore_ascii_case(scheme)) => {
            return Err(match scheme.to_ascii_uppercase().as_str() {
                "HTTP" | "HTTPS" => AddressError::UnsupportedScheme(scheme.to_owned()),
                protocol => {
                    AddressError::NeedsSecurity { address: text.to_owned(), protocol: protocol.to_owned() }
                }
            });
        }
        Some((_, address)) => address,
        None => text,
    };
    let (host, port) = split(address).ok_or_else(invalid)?;
    let port = port.map_or(Ok(DEFAULT_PORT), str::parse).map_err(|_| invalid())?;
    if host.is_empty() || host.contains(|char: char| char.is_whitespace() || "[]/;,'\"".contains(char)) {
        return Err(invalid());
    }
    Ok(address_text(host, port))
}

/// The host without brackets, and the port if there is one.
fn split(address: &str) -> Option<(&str, Option<&str>)> {
    if let Some(rest) = address.strip_prefix('[') {
        let (host, rest) = rest.split_once(']')?;
        return if rest.is_empty() {
            Some((host, None))
        } else {
            Some((host, Some(rest.strip_prefix(':')?)))
        };
    }
    match address.rsplit_once(':') {
        None => Some((address, None)),
        // Without brackets, the last component is the port if the rest is a complete address.
        Some((host, port))
            if !host.contains(':') || host.parse::<Ipv6Addr>().is_ok() || host.contains('%') =>
        {
            Some((host, Some(port)))
        }
        Some(_) => address.parse::<Ipv6Addr>().ok().map(|_| (address, None)),
    }
}

/// `host:port`, with brackets where the host is an IPv6 address.
pub fn address_text(host: &str, port: impl std::fmt::Display) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_address_forms_are_normalized() {
        for (text, address) in [
            ("localhost", "localhost:9092"),
            (" broker-1.example.com:19092 ", "broker-1.example.com:19092"),
            ("127.0.0.1", "127.0.0.1:9092"),
            ("PLAINTEXT://localhost:9093", "localhost:9093"),
            ("plaintext://localhost", "localhost:9092"),
            ("INTERNAL://broker-1:29092", "broker-1:29092"),
            ("[::1]:9094", "[::1]:9094"),
            ("[2001:db8::1]", "[2001:db8::1]:9092"),
            ("::1", "[::1]:9092"),
            ("::1:9094", "[::1]:9094"),
            ("fe80::1%eth0:9094", "fe80::1%eth0:9094"),
            ("", ""),
        ] {
            assert_eq!(parse_address(text).as_deref(), Ok(address), "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_rejected_with_the_expected_format() {
        for text in
            ["a:b", "a:", ":9092", "a:99999", "a:1 b:2", "a:1;b:2", "[::1", "[::1]9092", "a/b", "a:1:2"]
        {
            assert!(
                parse_address(text).is_err_and(|reason| reason.to_string().contains("host:port")),
                "{text}"
            );
        }
        assert!(
            parse_address("ssl://a:9093")
                .is_err_and(|reason| reason.to_string().contains("security.protocol=SSL "))
        );
        assert!(
            parse_address("ssl://ann:hunter2@a:9093")
                .is_err_and(|reason| !reason.to_string().contains("hunter2"))
        );
        assert!(
            parse_address("https://a")
                .is_err_and(|reason| reason.to_string().contains("unsupported scheme https"))
        );
    }
}
