//! Metric samples, which are collected on each shard, merged, and rendered in the Prometheus text format.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use protocol_text::escape::printable;

use super::Histogram;

/// Values by name and labels. Merging sums values with the same name and labels, so per-shard values need the
/// label `shard`.
#[derive(Debug, Default)]
pub struct Samples {
    families: BTreeMap<String, Family>,
}

/// The Prometheus type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Summary,
}

/// The names and unescaped values of a series' labels.
type Labels = Vec<(String, String)>;

/// One value of a counter or gauge.
#[derive(Debug, Clone, Copy)]
pub struct Series<'a> {
    labels: &'a Labels,
    pub value: f64,
}

impl Series<'_> {
    /// The value of a label. As in PromQL, a missing one is empty.
    pub fn label(&self, name: &str) -> &str {
        self.labels.iter().find(|(label, _)| label == name).map_or("", |(_, value)| value)
    }
}

#[derive(Debug)]
struct Family {
    kind: Kind,
    help: String,
    values: BTreeMap<Labels, Value>,
}

#[derive(Debug)]
enum Value {
    Number(f64),
    Summary { histogram: Histogram, unit: f64 },
}

impl Samples {
    /// Adds to a counter. Its name ends in `_total`, unless Kafka's does not.
    pub fn counter(&mut self, name: &str, help: &'static str, labels: &[(&str, &str)], value: u64) {
        self.number(name, Kind::Counter, help, labels, value as f64);
    }

    /// Adds to a gauge.
    pub fn gauge(&mut self, name: &str, help: &'static str, labels: &[(&str, &str)], value: f64) {
        self.number(name, Kind::Gauge, help, labels, value);
    }

    /// Adds to a counter or a gauge.
    pub fn number(&mut self, name: &str, kind: Kind, help: &str, labels: &[(&str, &str)], value: f64) {
        self.add(name, kind, help, labels, Value::Number(value));
    }

    /// Adds a histogram's count, sum and quantiles. `unit` is the factor that converts its values to the
    /// metric's unit.
    pub fn summary(
        &mut self,
        name: &str,
        help: &'static str,
        labels: &[(&str, &str)],
        histogram: &Histogram,
        unit: f64,
    ) {
        self.add(name, Kind::Summary, help, labels, Value::Summary { histogram: histogram.clone(), unit });
    }

    fn add(&mut self, name: &str, kind: Kind, help: &str, labels: &[(&str, &str)], value: Value) {
        let family = self.families.entry(name.to_owned()).or_insert_with(|| Family {
            kind,
            help: help.to_owned(),
            values: BTreeMap::new(),
        });
        family
            .merge(labels.iter().map(|&(label, text)| (label.to_owned(), text.to_owned())).collect(), value);
    }

    /// The type of a metric, if it has been added.
    pub fn kind(&self, name: &str) -> Option<Kind> {
        self.families.get(name).map(|family| family.kind)
    }

    /// The values of a counter or gauge.
    pub fn series<'a>(&'a self, name: &str) -> impl Iterator<Item = Series<'a>> + use<'a> {
        let values = self.families.get(name).into_iter().flat_map(|family| &family.values);
        values.filter_map(|(labels, value)| match value {
            Value::Number(value) => Some(Series { labels, value: *value }),
            Value::Summary { .. } => None,
        })
    }

    /// The sum over all labels of a counter or gauge, if it has been added.
    pub fn sum(&self, name: &str) -> Option<f64> {
        self.series(name).map(|series| series.value).reduce(|sum, value| sum + value)
    }

    /// Adds all values of another shard.
    pub fn merge(&mut self, other: Samples) {
        for (name, family) in other.families {
            let Family { kind, help, values } = family;
            let merged =
                self.families.entry(name).or_insert_with(|| Family { kind, help, values: BTreeMap::new() });
            values.into_iter().for_each(|(labels, value)| merged.merge(labels, value));
        }
    }

    /// Renders the Prometheus text exposition format, version 0.0.4.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for (name, family) in &self.families {
            let kind = match family.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Summary => "summary",
            };
            let _ = writeln!(text, "# HELP {name} {}\n# TYPE {name} {kind}", family.help);
            let mut escaped = BTreeSet::new();
            for (labels, value) in &family.values {
                let labels = &render_labels(labels);
                // A control character and the text of its escape look alike, and series must be unique.
                if labels.contains('\\') && !escaped.insert(labels.clone()) {
                    continue;
                }
                match value {
                    Value::Number(number) if labels.is_empty() => writeln!(text, "{name} {number}"),
                    Value::Number(number) => writeln!(text, "{name}{{{labels}}} {number}"),
                    Value::Summary { histogram, unit } => {
                        write_summary(&mut text, name, labels, histogram, *unit)
                    }
                }
                .expect("writing to a string never fails");
            }
        }
        text
    }
}

fn render_labels(labels: &Labels) -> String {
    let mut text = String::new();
    for (label, value) in labels {
        let separator = if text.is_empty() { "" } else { "," };
        let _ = write!(text, "{separator}{label}=\"{}\"", escape_label(value));
    }
    text
}

/// The line feed is the only control character that the format can escape. The others become text such as
/// `\u{1b}`.
fn escape_label(value: &str) -> String {
    let lines = value.split('\n').map(|line| printable(line).replace('\\', "\\\\").replace('"', "\\\""));
    lines.collect::<Vec<_>>().join("\\n")
}

fn write_summary(
    text: &mut String,
    name: &str,
    labels: &str,
    histogram: &Histogram,
    unit: f64,
) -> std::fmt::Result {
    let separator = if labels.is_empty() { "" } else { "," };
    for quantile in [0.5, 0.95, 0.99, 0.999] {
        let value = histogram.quantile(quantile) as f64 * unit;
        writeln!(text, "{name}{{{labels}{separator}quantile=\"{quantile}\"}} {value}")?;
    }
    writeln!(text, "{name}_sum{{{labels}}} {}", histogram.sum() as f64 * unit)?;
    writeln!(text, "{name}_count{{{labels}}} {}", histogram.count())
}

impl Family {
    fn merge(&mut self, labels: Labels, value: Value) {
        use std::collections::btree_map::Entry;
        match (self.values.entry(labels), value) {
            (Entry::Vacant(slot), value) => {
                slot.insert(value);
            }
            (Entry::Occupied(mut slot), Value::Number(other)) => {
                if let Value::Number(merged) = slot.get_mut() {
                    *merged += other;
                }
            }
            (Entry::Occupied(mut slot), Value::Summary { histogram: other, .. }) => {
                if let Value::Summary { histogram, .. } = slot.get_mut() {
                    histogram.merge(&other);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_sums_values_with_equal_labels_and_keeps_others_separate() {
        let shard = |n: &str| {
            let mut samples = Samples::default();
            let mut histogram = Histogram::default();
            histogram.record(2000);
            samples.counter("requests_total", "Requests.", &[("request", "Produce")], 2);
            samples.gauge("memory_bytes", "Memory.", &[("shard", n)], 1.5);
            samples.summary("time_ms", "Time.", &[], &histogram, 1e-3);
            samples
        };
        let mut all = shard("0");
        all.merge(shard("1"));
        let text = all.to_text();
        assert!(text.contains(
            "# HELP memory_bytes Memory.\n# TYPE memory_bytes gauge\nmemory_bytes{shard=\"0\"} 1.5\n"
        ));
        assert!(text.contains("memory_bytes{shard=\"1\"} 1.5\n"));
        assert!(text.contains("requests_total{request=\"Produce\"} 4\n"));
        assert!(text.contains("time_ms_sum{} 4\ntime_ms_count{} 2\n"));
    }
}
