//! Turns untrusted points into series in Prometheus' text format.
//!
//! Every name gets a prefix that no metric of the broker has, and no attribute can replace a label that the
//! broker adds.

use std::collections::BTreeMap;

use protocol::escape::is_unprintable;
use protocol::otlp::Point;

const NAME_PREFIX: &str = "kafka_client_";
const KAFKA_NAMESPACE: &str = "org.apache.kafka.";
pub(super) const INSTANCE_LABELS: [&str; 2] = ["client_id", "client_instance_id"];
/// The maximum combined size of a point's name and attributes.
const TEXT_BYTES_MAX: usize = 1024;

/// Identifies a series within its client instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SeriesKey {
    pub name: Box<str>,
    /// In the format of [`format_labels`].
    pub labels: Box<str>,
}

impl SeriesKey {
    /// Returns `None` if the point exceeds `TEXT_BYTES_MAX`.
    pub(crate) fn from_point(point: &Point<'_>) -> Option<SeriesKey> {
        let attributes = point.resource.iter().chain(point.attributes);
        if point.name.len() + attributes.clone().map(|(key, value)| key.len() + value.len()).sum::<usize>()
            > TEXT_BYTES_MAX
        {
            return None;
        }
        // To Prometheus, an empty label is an absent one.
        let labels: BTreeMap<String, &str> = attributes
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| (label_name(key), &**value))
            .collect();
        let name = sanitize(point.name.strip_prefix(KAFKA_NAMESPACE).unwrap_or(point.name));
        let labels = format_labels(labels.iter().map(|(name, value)| (name.as_str(), *value)));
        Some(SeriesKey { name: format!("{NAME_PREFIX}{name}").into(), labels: labels.into() })
    }
}

/// Formats labels as `a="1",b="2"`.
pub(super) fn format_labels<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let label = |(name, value): (&str, &str)| {
        let escaped = value.replace('\\', r"\\").replace('"', "\\\"").replace(is_unprintable, "\u{fffd}");
        format!("{name}=\"{escaped}\"")
    };
    labels.map(label).collect::<Vec<_>>().join(",")
}

fn sanitize(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

fn label_name(key: &str) -> String {
    let name = sanitize(key);
    match name.starts_with(|c: char| c.is_ascii_alphabetic()) && !INSTANCE_LABELS.contains(&name.as_str()) {
        true => name,
        false => format!("exported_{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_labels_cannot_break_out_of_their_series() {
        let attributes = [
            ("a.b", "1"),
            ("a-b", "\\\"} 1\nup\u{202e}"),
            ("client-id", "x"),
            ("__name__", "up"),
            ("empty", ""),
        ]
        .map(|(key, value)| (key, value.into()));
        let point = Point {
            name: "org.apache.kafka.a{\n",
            is_counter: false,
            resource: &[],
            attributes: &attributes,
            value: 0.0,
        };
        let key = SeriesKey::from_point(&point).unwrap();
        assert_eq!(&*key.name, "kafka_client_a__");
        assert_eq!(
            key.labels.replace('\u{fffd}', "?"),
            r#"a_b="\\\"} 1?up?",exported___name__="up",exported_client_id="x""#
        );
        assert_eq!(SeriesKey::from_point(&Point { name: &"n".repeat(TEXT_BYTES_MAX), ..point }), None);
    }
}
