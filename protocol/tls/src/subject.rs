//! The subject of a certificate as the JDK's `X500Principal.getName()` formats it (RFC 2253), which is how
//! Kafka's ACLs name such users: `CN=alice,OU=ops,O=example`.

use std::fmt::Write;

use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

/// The attribute types that have a keyword; others are written as OIDs.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The subject of a certificate in each spelling that ACLs may use. For most subjects they are equal.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Subject {
    /// As JDK 25 formats it.
    pub name: String,
    /// As JDK 17.0.15 formats it, which decodes every string type as UTF-8, unless that could impersonate
    /// another subject.
    pub older_jdk_name: String,
    /// As earlier releases of this broker formatted it.
    pub former_name: String,
}

impl Subject {
    /// The subject of a DER certificate. An unparsable certificate has empty names, which match no user.
    pub fn from_der(certificate: &[u8]) -> Subject {
        let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return Subject::default() };
        let subject = parsed.subject();
        Subject {
            name: format(subject, Spelling::Jdk),
            older_jdk_name: format(subject, Spelling::OlderJdk),
            former_name: format(subject, Spelling::Former),
        }
    }

    /// All spellings, the preferred one first and that of earlier releases last.
    pub fn spellings(&self) -> [&str; 3] {
        [&self.name, &self.older_jdk_name, &self.former_name]
    }
}

/// When the certificate expires, in seconds since the epoch.
pub fn expires_at_s(certificate: &[u8]) -> Option<i64> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Spelling {
    Jdk,
    OlderJdk,
    Former,
}

/// Formats the RDNs in reverse order. Values that are not strings or have no keyword are written as DER in
/// hex.
fn format(name: &X509Name<'_>, spelling: Spelling) -> String {
    let text = |attribute: &AttributeTypeAndValue<'_>| match spelling {
        Spelling::Jdk => decoded(attribute).map(|value| jdk_escaped(&value)),
        Spelling::OlderJdk if is_ambiguous(attribute) => decoded(attribute).map(|value| jdk_escaped(&value)),
        Spelling::OlderJdk => {
            decoded(attribute).map(|_| jdk_escaped(&String::from_utf8_lossy(attribute.as_slice())))
        }
        Spelling::Former => attribute.as_str().ok().map(formerly_escaped),
    };
    let format_attribute = |attribute: &AttributeTypeAndValue<'_>| {
        let oid = attribute.attr_type().to_id_string();
        let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
        let value = keyword.and_then(|_| text(attribute)).unwrap_or_else(|| hex(attribute, spelling));
        format!("{}={value}", keyword.unwrap_or(&oid))
    };
    let mut rdns: Vec<String> =
        name.iter_rdn().map(|rdn| rdn.iter().map(format_attribute).collect::<Vec<_>>().join("+")).collect();
    rdns.reverse();
    rdns.join(",")
}

/// Whether a BMPString read as UTF-8 is another ordinary name: the bytes of U+726F U+6F74 are `root`.
fn is_ambiguous(attribute: &AttributeTypeAndValue<'_>) -> bool {
    let bytes = attribute.as_slice();
    attribute.attr_value().tag() == Tag::BmpString
        && !bytes.contains(&0)
        && std::str::from_utf8(bytes).is_ok()
}

fn hex(attribute: &AttributeTypeAndValue<'_>, spelling: Spelling) -> String {
    let value = attribute.attr_value();
    let header = &value.header;
    let class_and_form = (header.class() as u32) << 6 | u32::from(header.is_constructed()) << 5;
    let identifier = (header.tag().0 & 0xff) | if spelling == Spelling::Former { 0 } else { class_and_form };
    let length = value.data.len();
    let mut text = match length {
        0..=127 => format!("#{identifier:02x}{length:02x}"),
        128..=255 => format!("#{identifier:02x}81{length:02x}"),
        _ => format!("#{identifier:02x}82{length:04x}"),
    };
    for byte in value.data {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// The value, if the JDK treats its type as a string.
fn decoded(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    // Compare the whole identifier: a context-specific or constructed value can have the tag number of a
    // string type.
    let header = &attribute.attr_value().header;
    if !header.is_universal() || header.is_constructed() {
        return None;
    }
    match header.tag() {
        Tag::Utf8String => Some(String::from_utf8_lossy(bytes).into_owned()),
        Tag::PrintableString | Tag::T61String | Tag::Ia5String | Tag::GeneralString => {
            Some(bytes.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (units, rest) = bytes.as_chunks::<2>();
            let units: Vec<u16> = units.iter().copied().map(u16::from_be_bytes).collect();
            String::from_utf16(&units).ok().filter(|_| rest.is_empty())
        }
        _ => None,
    }
}

fn jdk_escaped(value: &str) -> String {
    let padding = [' ', '\r'];
    let start = value.len() - value.trim_start_matches(padding).len();
    let inner = start..value.trim_end_matches(padding).len();
    let mut result = String::with_capacity(value.len());
    for (index, character) in value.char_indices() {
        if character == '\0' {
            result.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&index) {
            result.push('\\');
        }
        result.push(character);
    }
    result
}

fn formerly_escaped(value: &str) -> String {
    let mut result = String::with_capacity(value.len());
    let last = value.chars().count().saturating_sub(1);
    for (index, character) in value.chars().enumerate() {
        if ",+<>;\"\\".contains(character)
            || (character == ' ' && (index == 0 || index == last))
            || (character == '#' && index == 0)
        {
            result.push('\\');
        }
        result.push(character);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_certificate_has_an_empty_subject() {
        assert_eq!(Subject::from_der(b"nonsense").spellings(), [""; 3]);
    }
}
