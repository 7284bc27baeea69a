//! `bench compare`: prints two results side by side, with ratios and warnings about their comparability.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};

use protocol::table::{self, Column};
use serde::{Deserialize, Serialize};

use crate::error::BenchError;
use crate::input::read_json;
use crate::report::{CONSUMER_LAG, INTERRUPTED};
use crate::{terminal, units};

/// Options of `bench compare`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CompareArgs {
    /// Baseline result: a file with the --json output of a run
    a: PathBuf,
    /// Result to compare with the baseline
    b: PathBuf,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

/// The fields of a saved JSON report that a comparison uses.
#[derive(Debug, Clone, Deserialize)]
struct Past {
    command: String,
    version: String,
    settings: BTreeMap<String, String>,
    target_rate: Option<f64>,
    sustained: Option<bool>,
    records_per_second: f64,
    payload_bytes_per_second: f64,
    final_backlog: u64,
    unfinished: u64,
    errors: BTreeMap<String, u64>,
    #[serde(default)]
    latency_lower_bounds: u64,
    #[serde(default)]
    remarks: Vec<String>,
    latency: Option<PastLatency>,
    cpu: Option<PastCosts>,
    verification: Option<PastVerification>,
    end_to_end: Option<Box<Past>>,
    limits: Option<PastLimits>,
}

#[derive(Debug, Clone, Deserialize)]
struct PastLatency {
    p50_ns: f64,
    p99_ns: f64,
    p999_ns: f64,
    max_ns: f64,
}

#[derive(Debug, Clone, Deserialize)]
struct PastCosts {
    generator: PastCost,
    broker: Option<PastCost>,
}

#[derive(Debug, Clone, Deserialize)]
struct PastCost {
    ns_per_record: f64,
}

#[derive(Debug, Clone, Deserialize)]
struct PastVerification {
    lost: u64,
    duplicated: u64,
    reordered: u64,
    #[serde(default)]
    aborted: u64,
    damaged: u64,
    wrong_batches: u64,
}

#[derive(Debug, Clone, Deserialize)]
struct PastLimits {
    tcp_bytes_per_second: f64,
    ping_pong_p50_ns: f64,
}

/// The direction in which a metric improves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Better {
    Higher,
    Lower,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Unit {
    RecordsPerSecond,
    BytesPerSecond,
    Nanoseconds,
}

/// One metric, with its value in both results.
#[derive(Debug, Clone, Serialize)]
struct Metric {
    /// Identifies the metric in JSON output.
    name: String,
    /// The metric's name in the table.
    #[serde(skip)]
    label: String,
    unit: Unit,
    better: Better,
    a: f64,
    b: f64,
    /// `b / a`; `None` if either is 0.
    ratio: Option<f64>,
}

/// A setting that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Difference {
    setting: String,
    a: Option<String>,
    b: Option<String>,
}

/// Both results side by side.
#[derive(Debug, Serialize)]
struct Comparison {
    a: String,
    b: String,
    figures: Vec<Metric>,
    /// The workload settings that differ between the runs.
    differences: Vec<Difference>,
    /// Other reasons why the ratios may be misleading.
    warnings: Vec<String>,
}

/// Settings that cause no warning, because comparing brokers or topics is often the purpose.
const IGNORED_SETTINGS: [&str; 2] = ["bootstrap", "topic"];
/// A ratio of hardware limits outside this range indicates a different machine, or one in a different state.
const SAME_MACHINE_RATIO: std::ops::RangeInclusive<f64> = 0.8..=1.25;

pub(crate) fn run(args: &CompareArgs) -> Result<(), BenchError> {
    let comparison = Comparison::new(&args.a, &read(&args.a)?, &args.b, &read(&args.b)?);
    if args.json {
        let text = serde_json::to_string_pretty(&comparison).expect("a comparison holds only plain values");
        terminal::print(&(text + "\n"))
    } else {
        terminal::print(&comparison.render())
    }
}

fn read(path: &Path) -> Result<Past, BenchError> {
    read_json(path, "the --json output of a run of this bench version")
}

impl Comparison {
    fn new(a_path: &Path, a: &Past, b_path: &Path, b: &Past) -> Comparison {
        let mut metrics = metrics(("", ""), a, b);
        if let (Some(a), Some(b)) = (&a.end_to_end, &b.end_to_end) {
            metrics.extend(self::metrics(("end to end ", "end-to-end "), a, b));
        }
        Comparison {
            a: a_path.display().to_string(),
            b: b_path.display().to_string(),
            figures: metrics,
            differences: differences(a, b),
            warnings: warnings(a, b),
        }
    }

    fn render(&self) -> String {
        let mut out = format!("A  {}\nB  {}\n\n", self.a, self.b);
        let value = Column::right(1, 12);
        let columns = [Column::left(2, 32), value, value, Column::right(1, 8), Column::left(2, 0)];
        out += &table::row(&columns, &["", "A", "B", "B / A"]);
        for metric in &self.figures {
            let [a, b] = [metric.a, metric.b].map(|value| metric.unit.format(value));
            let ratio = metric.ratio.map_or("-".to_owned(), |ratio| format!("{ratio:.2}"));
            out += &table::row(&columns, &[&metric.label, &a, &b, &ratio, metric.verdict()]);
        }
        for Difference { setting, a, b } in &self.differences {
            let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "unset".to_owned());
            let _ = writeln!(out, "  WARNING: the runs differ in {setting}: {} vs. {}", value(a), value(b));
        }
        for warning in &self.warnings {
            let _ = writeln!(out, "  WARNING: {warning}");
        }
        out
    }
}

impl Unit {
    fn format(self, value: f64) -> String {
        match self {
            Unit::RecordsPerSecond => format!("{} /s", units::count(value)),
            Unit::BytesPerSecond => units::bytes_per_second(value),
            Unit::Nanoseconds => units::nanos(value as u64),
        }
    }
}

impl Metric {
    /// Names the better result. Empty for differences of up to 3%, which are noise.
    fn verdict(&self) -> &'static str {
        let Some(ratio) = self.ratio else { return "" };
        match (ratio, self.better) {
            (ratio, _) if (0.97..=1.03).contains(&ratio) => "",
            (ratio, Better::Higher) if ratio > 1.0 => "B better",
            (ratio, Better::Lower) if ratio < 1.0 => "B better",
            _ => "A better",
        }
    }
}

/// The metrics of both results. `prefix` and `label_prefix` precede their names in JSON and in the table.
fn metrics((prefix, label_prefix): (&str, &str), a: &Past, b: &Past) -> Vec<Metric> {
    use Better::{Higher, Lower};
    use Unit::{BytesPerSecond, Nanoseconds, RecordsPerSecond};
    const CLIENT_CPU: &str = "generator's time per record";
    const BROKER_CPU: &str = "broker's time per record";
    let latency =
        |field: fn(&PastLatency) -> f64| (a.latency.as_ref().map(field), b.latency.as_ref().map(field));
    let generator = |saved: &Past| saved.cpu.as_ref().map(|cpu| cpu.generator.ns_per_record);
    let broker = |saved: &Past| saved.cpu.as_ref()?.broker.as_ref().map(|cost| cost.ns_per_record);
    let rows = [
        ("rate", RecordsPerSecond, Higher, (Some(a.records_per_second), Some(b.records_per_second))),
        (
            "throughput",
            BytesPerSecond,
            Higher,
            (Some(a.payload_bytes_per_second), Some(b.payload_bytes_per_second)),
        ),
        ("latency p50", Nanoseconds, Lower, latency(|latency| latency.p50_ns)),
        ("latency p99", Nanoseconds, Lower, latency(|latency| latency.p99_ns)),
        ("latency p99.9", Nanoseconds, Lower, latency(|latency| latency.p999_ns)),
        ("latency max", Nanoseconds, Lower, latency(|latency| latency.max_ns)),
        (CLIENT_CPU, Nanoseconds, Lower, (generator(a), generator(b))),
        (BROKER_CPU, Nanoseconds, Lower, (broker(a), broker(b))),
    ];
    let metric = |(name, unit, better, pair): (&str, Unit, Better, (Option<f64>, Option<f64>))| match pair {
        // Show a zero if the other result has a value, so that it is not mistaken for a missing measurement.
        (Some(a), Some(b)) if a > 0.0 || b > 0.0 => {
            let ratio = (a > 0.0 && b > 0.0).then(|| b / a);
            let label = match name {
                CLIENT_CPU => "client CPU time per record",
                BROKER_CPU => "broker CPU time per record",
                name => name,
            };
            let (name, label) = (format!("{prefix}{name}"), format!("{label_prefix}{label}"));
            Some(Metric { name, label, unit, better, a, b, ratio })
        }
        _ => None,
    };
    rows.into_iter().filter_map(metric).collect()
}

fn differences(a: &Past, b: &Past) -> Vec<Difference> {
    let mut differences = Vec::new();
    let mut compare = |setting: &str, a: Option<String>, b: Option<String>| {
        if a != b {
            differences.push(Difference { setting: setting.to_owned(), a, b });
        }
    };
    compare("command", Some(a.command.clone()), Some(b.command.clone()));
    let names: BTreeSet<&String> = a.settings.keys().chain(b.settings.keys()).collect();
    for name in names.into_iter().filter(|name| !IGNORED_SETTINGS.contains(&name.as_str())) {
        compare(name, a.settings.get(name).cloned(), b.settings.get(name).cloned());
    }
    differences
}

fn warnings(a: &Past, b: &Past) -> Vec<String> {
    let mut warnings = Vec::new();
    if a.version != b.version {
        warnings
            .push(format!("the results are from different bench versions: {} and {}", a.version, b.version));
    }
    for (name, saved) in [("A", a), ("B", b)] {
        if saved.is_overloaded() {
            warnings.push(format!(
                "{name} did not sustain its target rate: its latency depends on the run's duration"
            ));
        }
        if saved.unfinished > 0 {
            warnings.push(format!("{name} has {} unacknowledged records", saved.unfinished));
        }
        if saved.latency_lower_bounds > 0 {
            warnings.push(format!("{} of {name}'s latencies are lower bounds", saved.latency_lower_bounds));
        }
        let reports = || std::iter::once(saved).chain(saved.end_to_end.as_deref());
        let errors: BTreeSet<&str> =
            reports().flat_map(|report| report.errors.keys()).map(String::as_str).collect();
        if !errors.is_empty() {
            warnings.push(format!("{name} had errors: {}", Vec::from_iter(errors).join(", ")));
        }
        for remark in reports().flat_map(|report| &report.remarks) {
            if remark.starts_with(INTERRUPTED) || remark.starts_with(CONSUMER_LAG) {
                warnings.push(format!("{name}: {remark}"));
            }
        }
        if reports().filter_map(|report| report.verification.as_ref()).any(PastVerification::has_violations) {
            warnings.push(format!("{name} failed verification"));
        }
    }
    if let (Some(a), Some(b)) = (&a.limits, &b.limits) {
        for (limit_name, a, b) in [
            ("loopback throughput", a.tcp_bytes_per_second, b.tcp_bytes_per_second),
            ("loopback round trip", a.ping_pong_p50_ns, b.ping_pong_p50_ns),
        ] {
            if !SAME_MACHINE_RATIO.contains(&(b / a)) {
                warnings
                    .push(format!("the hardware limits differ: {limit_name} by a factor of {:.2}", b / a));
            }
        }
    }
    warnings
}

impl Past {
    fn is_overloaded(&self) -> bool {
        match (self.sustained, self.target_rate) {
            (Some(is_sustained), _) => !is_sustained,
            // Results without `sustained` may have a backlog that omits the records in flight.
            (None, Some(rate)) => {
                self.final_backlog as f64 > 0.1 * rate || self.records_per_second < 0.9 * rate
            }
            (None, None) => false,
        }
    }
}

impl PastVerification {
    fn has_violations(&self) -> bool {
        self.lost + self.duplicated + self.reordered + self.aborted + self.damaged + self.wrong_batches > 0
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::limits::Limits;
    use crate::report::Report;
    use crate::report::tests::sample;

    /// Round-trips a report through JSON.
    fn saved(report: &Report) -> Past {
        serde_json::from_str(&serde_json::to_string(report).expect("plain values")).expect("a valid report")
    }

    fn compare(a: &Report, b: &Report) -> Comparison {
        Comparison::new(Path::new("a.json"), &saved(a), Path::new("b.json"), &saved(b))
    }

    fn metric<'c>(comparison: &'c Comparison, name: &str) -> &'c Metric {
        comparison.figures.iter().find(|metric| metric.name == name).expect(name)
    }

    /// Checks the comparison of two real runs of one workload, of which `slow` was limited to
    /// `bytes_per_second`.
    pub(crate) fn assert_comparison_shows_slow_link(baseline: &Report, slow: &Report, bytes_per_second: f64) {
        let comparison = compare(baseline, slow);
        let text = comparison.render();
        assert!(comparison.differences.is_empty() && text.contains("B did not sustain"), "{text}");
        let throughput = metric(&comparison, "throughput");
        assert!(throughput.b > 0.0 && throughput.b <= bytes_per_second, "{text}");
        let p99 = metric(&comparison, "latency p99");
        let measured = [baseline, slow].map(|report| report.latency.as_ref().expect("latencies").p99_ns);
        assert_eq!([p99.a as u64, p99.b as u64], measured);
        // A busy machine can make the baseline slow too.
        assert_eq!(text.contains("A did not sustain"), baseline.sustained == Some(false), "{text}");
        if baseline.payload_bytes_per_second > 1.1 * bytes_per_second {
            assert_eq!(
                [metric(&comparison, "rate").verdict(), throughput.verdict()],
                ["A better"; 2],
                "{text}"
            );
        }
    }

    #[test]
    fn a_result_compared_with_itself_has_ratios_of_one_and_no_difference() {
        let mut report = sample();
        report.errors.clear();
        let comparison = compare(&report, &report);
        assert!(comparison.figures.len() >= 6);
        assert!(
            comparison.figures.iter().all(|metric| metric.ratio == Some(1.0) && metric.verdict().is_empty())
        );
        assert!(
            comparison.differences.is_empty() && comparison.warnings.is_empty(),
            "{:?}",
            comparison.warnings
        );
    }

    #[test]
    fn ratios_show_which_result_is_better() {
        let (a, mut b) = (sample(), sample());
        b.records_per_second *= 2.0;
        b.latency.as_mut().expect("latencies").p99_ns *= 3;
        b.end_to_end = Some(Box::new(sample()));
        let comparison = compare(&a, &b);
        let rate = metric(&comparison, "rate");
        assert_eq!((rate.ratio, rate.verdict()), (Some(2.0), "B better"));
        let p99 = metric(&comparison, "latency p99");
        assert_eq!((p99.ratio, p99.verdict()), (Some(3.0), "A better"));
        let text = comparison.render();
        assert!(text.contains("latency p99.9") && text.contains("3.00  A better"), "{text}");
        assert!(!text.contains("end-to-end"), "only one of them has it");
        let both = compare(&b, &b);
        assert_eq!(metric(&both, "end to end latency p99").ratio, Some(1.0));
    }

    #[test]
    fn a_metric_that_is_zero_in_one_result_has_no_ratio() {
        let (a, mut b) = (sample(), sample());
        b.records_per_second = 0.0;
        for (comparison, zero_first) in [(compare(&a, &b), false), (compare(&b, &a), true)] {
            let rate = metric(&comparison, "rate");
            assert_eq!((rate.a == 0.0, rate.b == 0.0), (zero_first, !zero_first));
            assert_eq!((rate.ratio, rate.verdict()), (None, ""));
            let text = comparison.render();
            let line = text.lines().find(|line| line.starts_with("  rate ")).expect("the rate");
            assert!(line.trim_end().ends_with(" -"), "{line}");
        }
        assert!(!compare(&b, &b).render().contains("  rate "), "neither has it");
    }

    #[test]
    fn different_workload_settings_are_reported() {
        let (mut a, mut b) = (sample(), sample());
        a.settings.insert("acks", "all".to_owned());
        b.settings.insert("acks", "1".to_owned());
        b.settings.insert("spin", "true".to_owned());
        b.settings.insert("bootstrap", "elsewhere:9092".to_owned());
        let comparison = compare(&a, &b);
        let names: Vec<&str> =
            comparison.differences.iter().map(|difference| difference.setting.as_str()).collect();
        assert_eq!(names, ["acks", "spin"]);
        let text = comparison.render();
        assert!(text.contains("WARNING: the runs differ in acks: all vs. 1"), "{text}");
        assert!(text.contains("spin: unset vs. true"), "{text}");
    }

    #[test]
    fn unreliable_results_cause_warnings() {
        let (mut a, mut b) = (sample(), sample());
        a.unfinished = 5;
        b.final_backlog = 1_000_000;
        a.limits = Some(Limits { tcp_bytes_per_second: 2e9, ping_pong_p50_ns: 100, ..Limits::default() });
        b.limits = Some(Limits { tcp_bytes_per_second: 1e9, ping_pong_p50_ns: 100, ..Limits::default() });
        let text = compare(&a, &b).render();
        for part in [
            "A has 5 unacknowledged records",
            "B did not sustain",
            "loopback throughput by a factor of 0.50",
            "A had errors",
        ] {
            assert!(text.contains(part), "{part} is missing in:\n{text}");
        }
    }

    #[test]
    fn the_sustained_field_takes_precedence_over_the_backlog() {
        let distant = Report { sustained: Some(true), final_backlog: 300, ..sample() };
        let slow = Report { sustained: Some(false), ..sample() };
        let text = compare(&distant, &slow).render();
        assert!(!text.contains("A did not sustain") && text.contains("B did not sustain"), "{text}");
    }

    #[test]
    fn a_result_of_an_earlier_release_is_judged_by_its_rate() {
        let slow = Report { records_per_second: 300.0, final_backlog: 0, ..sample() };
        let mut json = serde_json::to_value(slow).expect("plain values");
        json.as_object_mut().expect("an object").remove("sustained");
        assert!(serde_json::from_value::<Past>(json).expect("a result").is_overloaded());
    }

    #[test]
    fn incomplete_latencies_cause_warnings() {
        let a = Report { latency_lower_bounds: 5, remarks: vec![format!("{INTERRUPTED} early")], ..sample() };
        let mut consumer_report = Report { remarks: vec![format!("{CONSUMER_LAG}: 7 records")], ..sample() };
        consumer_report.errors.insert("CONNECTION_LOST".to_owned(), 1);
        let text = compare(&a, &Report { end_to_end: Some(Box::new(consumer_report)), ..sample() }).render();
        for part in
            ["5 of A's latencies", "A: interrupted", "B: consumer lag", "B had errors: CONNECTION_LOST"]
        {
            assert!(text.contains(part), "{part} is missing in:\n{text}");
        }
    }

    #[test]
    fn the_error_for_an_invalid_result_names_the_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("x.json");
        std::fs::write(&path, "{}").expect("writable");
        let error = read(&path).expect_err("not a result").to_string();
        assert!(error.contains("x.json") && error.contains("--json"), "{error}");
    }
}
