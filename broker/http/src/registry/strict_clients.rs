//! Restricts responses for Java clients to the fields of Confluent Schema Registry 7. Clients up to 6.1.1
//! fail on unknown fields.

use hyper::header;
use schemas::json::Scanner;

use crate::http::{Request, Response};

/// Confluent's clients send it from version 8 on.
const ACCEPTS_UNKNOWN: &str = "confluent-accept-unknown-properties";

const SCHEMA_FIELDS: &[&str] = &["schema", "schemaType", "references", "metadata", "ruleSet", "maxId"];
pub(super) const VERSION_FIELDS: &[&str] =
    &["subject", "version", "id", "schema", "schemaType", "references", "metadata", "ruleSet"];

/// Whether the sender of `request` may fail on unknown fields.
pub(super) fn is_strict(request: &Request) -> bool {
    let is_jdk = |agent: &str| agent.split(' ').any(|product| product.starts_with("Java/"));
    request.header(header::USER_AGENT).is_some_and(is_jdk)
        && !request.header(ACCEPTS_UNKNOWN).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Removes the fields that the sender of `request` may not support. A streamed list has no body here, and
/// applies [`VERSION_FIELDS`] itself.
pub(super) fn adapt(request: &Request, response: Response) -> Response {
    if response.status != 200 || !is_strict(request) {
        return response;
    }
    let path = Request::segments(&request.path);
    let path = if let ["contexts", _, rest @ ..] = &path[..] { rest } else { &path[..] };
    let fields = match (request.method.as_str(), path) {
        ("GET", ["schemas", "ids", _]) => SCHEMA_FIELDS,
        ("GET", ["schemas"] | ["subjects", _, "metadata"] | ["subjects", _, "versions", _])
        | ("POST", ["subjects", _]) => VERSION_FIELDS,
        // Serializers learn from this response which rules the registry has added to their schema.
        ("POST", ["subjects", _, "versions"]) if has_any(&response.body, &["metadata", "ruleSet"]) => {
            &VERSION_FIELDS[1..]
        }
        ("POST", ["subjects", _, "versions"]) => &["id"],
        _ => return response,
    };
    Response { body: retain_fields(&response.body, fields).into(), ..response }
}

fn has_any(object: &[u8], fields: &[&str]) -> bool {
    !retain_fields(object, fields).starts_with(b"{}")
}

/// Filters the members of an object, or of each object in an array. The JSON has no whitespace, and is not
/// parsed because it can be large.
pub(super) fn retain_fields(json: &[u8], fields: &[&str]) -> Vec<u8> {
    let is_kept = |member: &[u8]| {
        let name = member.split(|byte| *byte == b'"').nth(1).unwrap_or_default();
        fields.iter().any(|field| field.as_bytes() == name) && member != br#""schemaType":"AVRO""#
    };
    let members_depth = if json.starts_with(b"[") { 2 } else { 1 };
    let (mut output, mut scanner, mut depth, mut start) =
        (Vec::with_capacity(json.len()), Scanner::default(), 0, 0);
    for (index, &byte) in json.iter().enumerate().filter(|(_, byte)| scanner.is_structural(**byte)) {
        depth += i32::from(matches!(byte, b'{' | b'['));
        if depth == members_depth {
            let segment = &json[start..index];
            if byte == b'{' {
                output.extend(segment);
            } else if is_kept(segment) {
                output.extend((output.last() != Some(&b'{')).then_some(b','));
                output.extend(segment);
            }
            output.extend((byte != b',').then_some(byte));
            start = index + 1;
        }
        depth -= i32::from(matches!(byte, b'}' | b']'));
    }
    output.extend(&json[start..]);
    output
}
