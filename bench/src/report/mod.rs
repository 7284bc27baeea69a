//! The outputs of a run: progress lines, a table, JSON, HdrHistogram's text format and an HTML page with
//! charts.

mod hgrm;
mod html;
mod plot;
mod table;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::consume::Verification;
use crate::cpu::CpuCosts;
use crate::error::BenchError;
use crate::limits::Limits;
use crate::stats::{Collector, INTERVAL_NS, Point};
use crate::{terminal, units};

pub(crate) use hgrm::write_hgrm;

/// The start of the remark on an interrupted run. `bench compare` repeats it.
pub(crate) const INTERRUPTED: &str = "interrupted";
/// The start of the remark on consumers that fell behind. `bench compare` repeats it.
pub(crate) const CONSUMER_LAG: &str = "consumer lag";

/// Options that select the output formats.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Output")]
pub(crate) struct OutputArgs {
    /// Print the result as JSON instead of a table
    #[arg(long)]
    pub json: bool,
    /// Write the latency distribution in HdrHistogram text format, in milliseconds. For a.hgrm, the
    /// end-to-end latency measured by 'produce --consumers' is written to a.end-to-end.hgrm
    #[arg(long, value_name = "FILE")]
    pub hgrm: Option<PathBuf>,
    /// Write a self-contained HTML report with charts
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Do not print per-second progress
    #[arg(long)]
    pub quiet: bool,
}

impl OutputArgs {
    /// The files that a run writes. `has_consumers` is true for `produce --consumers`.
    pub(crate) fn files(&self, has_consumers: bool) -> Vec<PathBuf> {
        let end_to_end = self.hgrm.as_deref().filter(|_| has_consumers).map(end_to_end_path);
        self.hgrm.iter().chain(&self.html).cloned().chain(end_to_end).collect()
    }
}

/// Summary statistics of a latency distribution.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Latency {
    /// The number of samples.
    pub count: u64,
    pub min_ns: u64,
    pub mean_ns: f64,
    pub stddev_ns: f64,
    pub p50_ns: u64,
    pub p90_ns: u64,
    pub p99_ns: u64,
    /// 99.9th percentile.
    pub p999_ns: u64,
    /// 99.99th percentile.
    pub p9999_ns: u64,
    pub max_ns: u64,
}

impl From<&Histogram<u64>> for Latency {
    fn from(histogram: &Histogram<u64>) -> Latency {
        let at = |quantile| histogram.value_at_quantile(quantile);
        Latency {
            count: histogram.len(),
            min_ns: histogram.min(),
            mean_ns: histogram.mean(),
            stddev_ns: histogram.stdev(),
            p50_ns: at(0.5),
            p90_ns: at(0.9),
            p99_ns: at(0.99),
            p999_ns: at(0.999),
            p9999_ns: at(0.9999),
            max_ns: histogram.max(),
        }
    }
}

/// The transaction statistics of a run.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct TransactionReport {
    pub committed: u64,
    /// Deliberately aborted transactions.
    pub aborted: u64,
    /// Committed and aborted transactions per second.
    pub per_second: f64,
    /// Time from the start of a transaction until all its records are acknowledged.
    pub writing: Latency,
    /// Latency of the EndTxn request.
    pub ending: Latency,
}

/// The unit of a hardware limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LimitUnit {
    /// Throughput: higher is better, and the ideal ratio is 1.
    BytesPerSecond,
    /// Latency: lower is better, and the ideal ratio is 1.
    Nanoseconds,
}

/// A result relative to a hardware limit.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct LimitRatio {
    /// The name of the metric.
    pub what: &'static str,
    pub kind: LimitUnit,
    pub measured: f64,
    /// Identifies the limit in JSON output.
    pub limit_name: &'static str,
    /// The limit's name in tables.
    #[serde(skip)]
    pub limit_label: &'static str,
    pub limit: f64,
    /// `measured / limit`.
    pub share: f64,
}

/// The time that a report covers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MeasuredTime {
    /// From the end of the warm-up to the end of the run. Never 0.
    after_warmup_ns: u64,
    /// The time that the counted requests spent in the warm-up.
    warmup_overlap_ns: u64,
}

impl MeasuredTime {
    /// The time between the end of the warm-up and the end of the run.
    pub(crate) fn between(warmup_ns: u64, end_ns: u64) -> MeasuredTime {
        MeasuredTime { after_warmup_ns: end_ns.saturating_sub(warmup_ns).max(1), warmup_overlap_ns: 0 }
    }

    pub(crate) fn with_warmup_overlap(self, warmup_overlap_ns: u64) -> MeasuredTime {
        MeasuredTime { warmup_overlap_ns, ..self }
    }
}

/// The result of one run.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// The command, `produce`, `consume` or `commits`.
    pub command: &'static str,
    /// The unit of the record counts: `records` or `commits`.
    pub unit: &'static str,
    /// This program's version.
    pub version: &'static str,
    /// The start of the run, in milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// The settings of the run by option name.
    pub settings: BTreeMap<&'static str, String>,
    /// Seconds counted, from the end of the warm-up to the end of the schedule or the last completion,
    /// whichever is later. A produce request that spans the end of the warm-up counts with all its time.
    pub seconds: f64,
    /// The part of `seconds` after the end of the schedule.
    pub drain_seconds: f64,
    /// The requested records per second of an open-loop run.
    pub target_rate: Option<f64>,
    /// Whether the target rate was sustained. `None` without a target rate, or if the run is inconclusive.
    pub sustained: Option<bool>,
    /// Records completed.
    pub records: u64,
    /// Records completed per second.
    pub records_per_second: f64,
    /// Bytes of keys and values.
    pub payload_bytes: u64,
    /// Bytes of keys and values per second.
    pub payload_bytes_per_second: f64,
    /// Bytes of record batches per second.
    pub wire_bytes_per_second: f64,
    /// Completed requests per second.
    pub requests_per_second: f64,
    /// Mean records in a batch.
    pub records_per_batch: f64,
    /// Latency, if it was measured; with transactions, from the beginning of each until it was committed.
    pub latency: Option<Latency>,
    /// The latency of ShareAcknowledge requests, in a share group.
    pub acknowledgement: Option<Latency>,
    /// Present with `--transactional`.
    pub transactions: Option<TransactionReport>,
    /// The number of latencies that are lower bounds, because their records got no response or failed
    /// permanently.
    pub latency_lower_bounds: u64,
    /// The largest backlog (records due and not acknowledged) at the end of a second.
    pub largest_backlog: u64,
    /// The backlog when the schedule ended; for consumers, the records that they had yet to read.
    pub final_backlog: u64,
    /// Records that never completed.
    pub unfinished: u64,
    /// Errors by name, in records.
    pub errors: BTreeMap<String, u64>,
    /// Retried records.
    pub retried: u64,
    pub reconnects: u64,
    /// Caveats for interpreting the results.
    pub remarks: Vec<String>,
    /// CPU time from the end of the warm-up to the end of the run.
    pub cpu: Option<CpuCosts>,
    /// Present if consumed records were verified.
    pub verification: Option<Verification>,
    /// The report of the run's own consumers. Its latency is from the intended send time to the arrival at a
    /// consumer.
    pub end_to_end: Option<Box<Report>>,
    /// The machine's limits, if they are known.
    pub limits: Option<Limits>,
    /// The results relative to `limits`.
    pub shares: Vec<LimitRatio>,
    /// Per-second statistics until the end of the schedule.
    pub points: Vec<Point>,
    /// Per-second statistics after the end of the schedule.
    pub drain_points: Vec<Point>,
    /// The full latency distribution.
    #[serde(skip)]
    pub histogram: Option<Histogram<u64>>,
}

impl Report {
    /// Builds a report from the totals that `collector` gathered in the measured `time`. The caller adds
    /// remarks and limits.
    pub(crate) fn new(
        command: &'static str,
        started_unix_ms: u64,
        collector: &Collector,
        time: MeasuredTime,
        with_latency: bool,
    ) -> Report {
        let total = collector.total();
        let to_seconds = |ns: u64| ns as f64 / INTERVAL_NS as f64;
        let seconds = to_seconds(time.warmup_overlap_ns + time.after_warmup_ns);
        let per_second = |value: u64| value as f64 / seconds;
        let (drain_points, points): (Vec<Point>, _) =
            collector.points().iter().partition(|point| point.is_drain);
        let scheduled_seconds: f64 = collector.measured().map(|point| point.seconds).sum();
        let unscheduled_seconds = (to_seconds(time.after_warmup_ns) - scheduled_seconds).max(0.0);
        Report {
            command,
            unit: "records",
            version: env!("CARGO_PKG_VERSION"),
            started_unix_ms,
            settings: BTreeMap::new(),
            seconds,
            drain_seconds: if drain_points.is_empty() { 0.0 } else { unscheduled_seconds },
            target_rate: None,
            sustained: None,
            records: total.records,
            records_per_second: per_second(total.records),
            payload_bytes: total.payload_bytes,
            payload_bytes_per_second: per_second(total.payload_bytes),
            wire_bytes_per_second: per_second(total.wire_bytes),
            requests_per_second: per_second(total.requests),
            records_per_batch: total.records as f64 / total.batches.max(1) as f64,
            latency: with_latency.then(|| Latency::from(&total.latency)),
            acknowledgement: None,
            transactions: None,
            latency_lower_bounds: total.lower_bounds,
            largest_backlog: collector.largest_backlog(),
            final_backlog: collector.final_backlog(),
            unfinished: 0,
            errors: total.errors.clone(),
            retried: total.retried,
            reconnects: total.reconnects,
            remarks: Vec::new(),
            cpu: None,
            verification: None,
            end_to_end: None,
            limits: None,
            shares: Vec::new(),
            points,
            drain_points,
            histogram: with_latency.then(|| total.latency.clone()),
        }
    }

    /// Sets the backlog of consumers, which is known only at the end.
    pub(crate) fn set_final_backlog(&mut self, records: u64) {
        self.final_backlog = records;
        self.largest_backlog = self.largest_backlog.max(records);
    }

    /// Adds the hardware limits and the ratios of the results to them.
    pub(crate) fn compare_with(&mut self, limits: Limits) {
        use LimitUnit::{BytesPerSecond, Nanoseconds};
        let mut add_ratio = |metric, kind, measured, (limit_name, limit_label), limit: f64| {
            if limit > 0.0 && measured > 0.0 {
                self.shares.push(LimitRatio {
                    what: metric,
                    kind,
                    measured,
                    limit_name,
                    limit_label,
                    limit,
                    share: measured / limit,
                });
            }
        };
        // Use the wire size, because sockets and disks see only compressed batches.
        let throughput = self.wire_bytes_per_second;
        add_ratio(
            "throughput",
            BytesPerSecond,
            throughput,
            ("loopback TCP, one stream", "loopback TCP throughput"),
            limits.tcp_bytes_per_second,
        );
        if self.command == "produce" {
            let journal = limits.journal_bytes_per_second();
            add_ratio(
                "throughput",
                BytesPerSecond,
                throughput,
                ("journal write + sync", "journal write throughput"),
                journal,
            );
            let segments = limits.segments_bytes_per_second;
            add_ratio(
                "throughput",
                BytesPerSecond,
                throughput,
                ("new files, write + sync", "new-file write throughput"),
                segments,
            );
        }
        if self.settings.get("from").is_some_and(|from| from == "beginning") {
            let disk = limits.disk_read_bytes_per_second;
            add_ratio(
                "throughput",
                BytesPerSecond,
                throughput,
                ("direct reads from the disk", "disk read throughput"),
                disk,
            );
        }
        // The broker decrypts produced data and encrypts fetched data.
        if let Some(limit) = self.settings.get("cipher").and_then(|cipher| limits.tls_limit(cipher)) {
            let names_and_limits = match self.command {
                "produce" => [
                    ("TLS decryption, one core", limit.decrypt_bytes_per_second),
                    ("TCP and TLS decryption, one core", limit.receive_and_decrypt_bytes_per_second),
                ],
                _ => [
                    ("TLS encryption, one core", limit.encrypt_bytes_per_second),
                    ("TLS encryption and TCP, one core", limit.encrypt_and_send_bytes_per_second),
                ],
            };
            for (name, limit) in names_and_limits {
                add_ratio("throughput", BytesPerSecond, throughput, (name, name), limit);
            }
        }
        // The latency of a saturating closed loop is not comparable with that of a single record.
        let is_paced = self.target_rate.is_some() || self.command == "commits";
        if let (Some(latency), Some(write_ns), true) = (&self.latency, limits.journal_p50_ns(), is_paced) {
            let name = ("round trip + small write + sync", "round trip + small write + fsync");
            let limit = (limits.ping_pong_p50_ns + write_ns) as f64;
            add_ratio("p50", Nanoseconds, latency.p50_ns as f64, name, limit);
            add_ratio("p99", Nanoseconds, latency.p99_ns as f64, name, limit);
        }
        if let (Some(latency), true) = (&self.latency, is_paced) {
            let [p50, p99] = [limits.synced_record_p50_ns, limits.synced_record_p99_ns].map(|ns| ns as f64);
            add_ratio(
                "p50",
                Nanoseconds,
                latency.p50_ns as f64,
                ("the barest program's p50", "baseline p50"),
                p50,
            );
            add_ratio(
                "p99",
                Nanoseconds,
                latency.p99_ns as f64,
                ("the barest program's p99", "baseline p99"),
                p99,
            );
        }
        self.limits = Some(limits);
    }

    /// Returns an error if verification failed, part of the workload failed permanently, or nothing was
    /// measured.
    ///
    /// A rate that was not sustained is a result, not a failure, as long as every record was written in the
    /// end.
    pub(crate) fn verdict(&self) -> Result<(), BenchError> {
        let reports = [Some(self), self.end_to_end.as_deref()];
        let mut verifications =
            reports.into_iter().flatten().filter_map(|report| report.verification.as_ref());
        match verifications.find(|verification| !verification.is_ok()) {
            Some(verification) => Err(BenchError::Verification(verification.summary())),
            None => self.failure().map_or(Ok(()), |reason| Err(BenchError::Failed(reason))),
        }
    }

    /// Describes why the workload failed, if it did.
    fn failure(&self) -> Option<String> {
        let names = || match self.errors.keys().map(String::as_str).collect::<Vec<_>>().join(", ") {
            names if names.is_empty() => String::new(),
            names => format!(" ({names})"),
        };
        // Rejected commits are not retried. Records are, and count as unfinished if they fail permanently.
        let rejected: u64 = if self.command == "commits" { self.errors.values().sum() } else { 0 };
        let consumer_report = self.end_to_end.as_deref();
        if self.unfinished > 0 {
            Some(format!("{} records were rejected or never acknowledged{}", self.unfinished, names()))
        } else if rejected > 0 {
            Some(format!("{rejected} commits were rejected or got no response{}", names()))
        } else if self.records == 0 && self.settings.get("from").is_some_and(|from| from == "tail") {
            Some(format!(
                "no records were measured{}; to read existing records, use --from beginning",
                names()
            ))
        } else if self.records == 0 {
            Some(format!("no {} were measured{}", self.unit, names()))
        } else if consumer_report.is_some_and(|consumer_report| consumer_report.records == 0) {
            Some("the consumers received no records".to_owned())
        } else {
            let unread = consumer_report
                .map(|consumer_report| consumer_report.unfinished)
                .filter(|unread| *unread > 0)?;
            Some(format!("{unread} records had not reached the consumers when they stopped"))
        }
    }

    /// Writes all requested outputs.
    pub(crate) fn emit(&self, output: &OutputArgs, stdout: &mut impl Write) -> Result<(), BenchError> {
        if let (Some(path), Some(histogram)) = (&output.hgrm, &self.histogram) {
            write_file(path, |file| write_hgrm(histogram, file))?;
        }
        let end_to_end = self.end_to_end.as_ref().and_then(|report| report.histogram.as_ref());
        if let (Some(path), Some(histogram)) = (&output.hgrm, end_to_end) {
            write_file(&end_to_end_path(path), |file| write_hgrm(histogram, file))?;
        }
        if let Some(path) = &output.html {
            write_file(path, |file| file.write_all(html::page(self).as_bytes()))?;
        }
        if output.json {
            let text = serde_json::to_string_pretty(self).expect("a report holds only plain values");
            terminal::print_to(stdout, &(text + "\n"))
        } else {
            terminal::print_to(stdout, &table::render(self))
        }
    }
}

/// Maps `a.hgrm` to `a.end-to-end.hgrm`.
fn end_to_end_path(path: &Path) -> PathBuf {
    match path.extension() {
        Some(extension) => path.with_extension(format!("end-to-end.{}", extension.to_string_lossy())),
        None => path.with_extension("end-to-end"),
    }
}

fn write_file(
    path: &Path,
    write: impl FnOnce(&mut std::io::BufWriter<std::fs::File>) -> std::io::Result<()>,
) -> Result<(), BenchError> {
    let attempt = || {
        let mut file = std::io::BufWriter::new(std::fs::File::create(path)?);
        write(&mut file)?;
        file.flush()
    };
    attempt().map_err(|source| BenchError::Output { path: path.to_owned(), source })
}

/// The format of the line that is printed every second during a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProgressLine {
    /// A label that distinguishes producers from consumers, or empty.
    pub name: &'static str,
    /// The unit of the counts, such as `rec`.
    pub unit: &'static str,
    /// Whether there are latencies to show.
    pub latency: bool,
}

impl ProgressLine {
    /// Formats one point. A partial interval shows counts, because one late batch would give an enormous
    /// rate.
    pub(crate) fn format(&self, point: &Point, errors: &BTreeMap<String, u64>) -> String {
        let phase = match point {
            Point { warmup: true, .. } => " warm-up",
            Point { is_drain: true, .. } => " drain",
            _ => "",
        };
        let (end, records) =
            ((point.end_seconds() * 10.0).round() / 10.0, units::count(point.records as f64));
        let mut line = format!("{end:>4} s{phase}  {}{records:>8} {}", self.name, self.unit);
        if !point.is_full_second() {
            line += &format!(" in {}", units::nanos((point.seconds * 1e9) as u64));
        } else if point.payload_bytes > 0 {
            line += &format!("/s  {:>10}", units::bytes_per_second(point.payload_bytes as f64));
        } else {
            line += "/s";
        }
        // The maximum is 0 if no latency was recorded.
        if self.latency && point.max_ns > 0 {
            line += &format!(
                "  p50 {:>8}  p99 {:>8}  p99.9 {:>8}  max {:>8}",
                units::nanos(point.p50_ns),
                units::nanos(point.p99_ns),
                units::nanos(point.p999_ns),
                units::nanos(point.max_ns)
            );
        }
        if point.backlog > 0 {
            line += &format!("  backlog {}", units::count(point.backlog as f64));
        }
        for (name, count) in errors {
            line += &format!("  {name} {}", units::count(*count as f64));
        }
        line
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::limits::{JournalLimit, TlsLimit};
    use crate::stats::Interval;

    pub(crate) fn sample() -> Report {
        let mut collector = Collector::new(1, 1);
        for second in 0..5 {
            let mut interval = Interval::new(second);
            interval.records = 1000 + second;
            interval.payload_bytes = 90_000;
            interval.wire_bytes = 100_000;
            interval.batches = 10;
            interval.backlog = second * 7;
            for step in 0..1000 {
                interval.latency.saturating_record(100_000 + step * 1000 * (second + 1));
            }
            interval.count_error("NOT_LEADER_OR_FOLLOWER", second);
            collector.deliver(interval);
        }
        let time = MeasuredTime::between(INTERVAL_NS, 5 * INTERVAL_NS);
        let mut report = Report::new("produce", 1_700_000_000_000, &collector, time, true);
        report.target_rate = Some(1000.0);
        report.settings.insert("topic", "a <topic> & more".to_owned());
        report
    }

    /// A server that completes 300 records per second, in a schedule of 1.5 s and a drain of 1.01 s.
    pub(crate) fn drained() -> Report {
        drained_with_warmup_overlap(0)
    }

    fn drained_with_warmup_overlap(overlap_ns: u64) -> Report {
        let mut collector = Collector::new(1, 0);
        let intervals = [(0, 1000, 300), (1000, 500, 150), (1500, 1000, 300), (2500, 10, 100)];
        for (second, (start_ms, duration_ms, records)) in (0..).zip(intervals) {
            let (start_ns, duration_ns) = (start_ms * 1_000_000, duration_ms * 1_000_000);
            let is_drain = start_ms >= 1500;
            collector.deliver(Interval { start_ns, duration_ns, is_drain, records, ..Interval::new(second) });
        }
        let time = MeasuredTime::between(0, 2_510_000_000).with_warmup_overlap(overlap_ns);
        Report::new("produce", 0, &collector, time, true)
    }

    #[test]
    fn the_warmup_overlap_is_measured_but_is_not_part_of_the_drain() {
        let report = drained_with_warmup_overlap(490_000_000);
        assert_eq!((report.seconds, report.drain_seconds), (3.0, drained().drain_seconds));
    }

    #[test]
    fn the_drain_and_partial_intervals_are_labeled() {
        let report = drained();
        let progress = ProgressLine { name: "", unit: "rec", latency: true };
        let text =
            |point| progress.format(point, &BTreeMap::new()).split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(text(&report.points[1]), "1.5 s 150 rec in 500 ms");
        assert_eq!(text(&report.drain_points[0]), "2.5 s drain 300 rec/s");
        let table = table::render(&report);
        assert!(table.contains("850 in 2.5 s, including a drain of 1.0 s"), "{table}");
    }

    #[test]
    fn json_holds_the_summary_and_the_timeline() {
        let mut out = Vec::new();
        let output = OutputArgs { json: true, hgrm: None, html: None, quiet: true };
        sample().emit(&output, &mut out).expect("writing to a Vec succeeds");
        let json: serde_json::Value = serde_json::from_slice(&out).expect("valid JSON");
        assert_eq!(json["records"], 1001 + 1002 + 1003 + 1004);
        assert_eq!(json["seconds"], 4.0);
        assert_eq!(json["points"].as_array().map(Vec::len), Some(5));
        assert_eq!(json["points"][0]["warmup"], true);
        assert!(json["latency"]["p99_ns"].as_u64().expect("a number") > 100_000);
        assert_eq!(json["errors"]["NOT_LEADER_OR_FOLLOWER"], 10);
    }

    #[test]
    fn the_progress_line_shows_throughput_percentiles_backlog_and_errors() {
        let report = sample();
        let errors = BTreeMap::from([("CORRUPT_MESSAGE".to_owned(), 12)]);
        let progress = ProgressLine { name: "produce ", unit: "rec", latency: true };
        let line = progress.format(&report.points[4], &errors);
        for part in
            ["5 s", "produce", "1.00k rec/s", "90.0 kB/s", "p50", "p99.9", "backlog 28", "CORRUPT_MESSAGE 12"]
        {
            assert!(line.contains(part), "{part} is missing in: {line}");
        }
        assert!(progress.format(&report.points[0], &BTreeMap::new()).contains("warm-up"));
    }

    #[test]
    fn results_are_compared_with_the_limits_of_the_same_machine() {
        let mut report = sample();
        let journal = JournalLimit {
            write_bytes: 4096,
            sync: "fdatasync".to_owned(),
            bytes_per_second: 2e5,
            p50_ns: 200_000,
            p99_ns: 300_000,
        };
        let limits = Limits {
            tcp_bytes_per_second: 1e6,
            ping_pong_p50_ns: 100_000,
            journal: vec![journal],
            ..Limits::default()
        };
        report.compare_with(limits);
        let ratios: Vec<f64> = report.shares.iter().map(|ratio| ratio.share).collect();
        assert!((ratios[0] - 0.1).abs() < 1e-9 && (ratios[1] - 0.5).abs() < 1e-9, "{ratios:?}");
        let p50 = report.latency.as_ref().expect("latencies").p50_ns as f64;
        assert!((ratios[2] - p50 / 300_000.0).abs() < 1e-9);
        let text = table::render(&report);
        assert!(
            text.contains("10.0 %") && text.contains("times round trip + small write + fsync (300 µs)"),
            "{text}"
        );

        // In a closed loop, the median is that of a saturated pipeline.
        let mut report = sample();
        report.target_rate = None;
        report.compare_with(Limits { ping_pong_p50_ns: 100_000, ..Limits::default() });
        assert!(report.shares.is_empty());
    }

    #[test]
    fn a_run_over_tls_is_compared_with_the_tls_limits() {
        let limit = TlsLimit {
            cipher: "AES_256_GCM".to_owned(),
            encrypt_bytes_per_second: 2e5,
            decrypt_bytes_per_second: 4e5,
            encrypt_and_send_bytes_per_second: 1e5,
            receive_and_decrypt_bytes_per_second: 0.0,
        };
        let ratios = |command, cipher: &str| {
            let mut report = Report { command, ..sample() };
            report.settings.insert("cipher", cipher.to_owned());
            report.compare_with(Limits { tls: vec![limit.clone()], ..Limits::default() });
            report.shares.iter().map(|ratio| (ratio.limit_name, ratio.share)).collect::<Vec<_>>()
        };
        assert_eq!(ratios("produce", "TLS13_AES_256_GCM_SHA384"), [("TLS decryption, one core", 0.25)]);
        assert_eq!(
            ratios("consume", "TLS13_AES_256_GCM_SHA384"),
            [("TLS encryption, one core", 0.5), ("TLS encryption and TCP, one core", 1.0)]
        );
        assert!(ratios("consume", "TLS13_CHACHA20_POLY1305_SHA256").is_empty());
    }

    #[test]
    fn the_verdict_includes_the_consumers_verification() {
        let mut report = sample();
        report.verdict().expect("no verification");
        let mut consumer_report = sample();
        consumer_report.verification = Some(Verification { lost: 3, ..Verification::default() });
        report.end_to_end = Some(Box::new(consumer_report));
        assert!(report.verdict().expect_err("lost").to_string().contains("3 LOST"));
        let text = table::render(&report);
        assert!(text.contains("3 LOST") && text.contains("end-to-end"), "{text}");
    }

    #[test]
    fn a_run_with_permanent_failures_or_no_measurements_fails() {
        let verdict = |report: &Report| report.verdict().map_err(|error| error.to_string());
        let mut report = sample();
        report.final_backlog = 1_000_000;
        assert_eq!(verdict(&report), Ok(()), "not sustained, and transient errors");

        report.unfinished = 3;
        let error = verdict(&report).expect_err("unfinished");
        assert!(error.contains("3 records") && error.contains("NOT_LEADER_OR_FOLLOWER"), "{error}");

        let mut report = sample();
        report.errors.clear();
        report.records = 0;
        assert_eq!(verdict(&report), Err("run failed: no records were measured".to_owned()));

        let mut report = sample();
        report.end_to_end = Some(Box::new(Report { records: 0, ..sample() }));
        assert!(verdict(&report).expect_err("unread").contains("consumers received no records"));

        report.end_to_end = Some(Box::new(Report { unfinished: 7, ..sample() }));
        assert!(verdict(&report).expect_err("behind").contains("7 records had not reached the consumers"));

        let mut report = Report { command: "commits", unit: "commits", ..sample() };
        assert!(
            verdict(&report)
                .expect_err("rejected")
                .contains("10 commits were rejected or got no response (NOT_LEADER")
        );
        report.errors.clear();
        assert_eq!(verdict(&report), Ok(()));
    }

    #[test]
    fn the_end_to_end_histogram_path_is_derived_from_the_hgrm_path() {
        assert_eq!(end_to_end_path(Path::new("/x/a.hgrm")), Path::new("/x/a.end-to-end.hgrm"));
        assert_eq!(end_to_end_path(Path::new("a")), Path::new("a.end-to-end"));
    }
}
