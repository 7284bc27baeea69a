//! The summary table that is printed at the end of a run.

use protocol::table::{self, Column};

use super::{LimitUnit, Report, TransactionReport};
use crate::cpu::CpuCost;
use crate::units;

/// Formats the report as text for a terminal.
pub(crate) fn render(report: &Report) -> String {
    let mut out = String::new();
    rows(report, &mut out);
    if let Some(consumer_report) = &report.end_to_end {
        out.push_str("end-to-end (consumers)\n");
        rows(consumer_report, &mut out);
    }
    out
}

fn rows(report: &Report, out: &mut String) {
    let columns = [Column::left(2, 22), Column::left(1, 0)];
    let mut row = |name: &str, value: String| out.push_str(&table::row(&columns, &[name, &value]));
    let target = match report.target_rate {
        Some(rate) => {
            format!(", target {} ({})", units::count(rate), units::percent(report.records_per_second / rate))
        }
        None => String::new(),
    };
    let unit = report.unit;
    let drain = match report.drain_seconds {
        seconds if seconds >= 0.1 => format!(", including a drain of {seconds:.1} s"),
        _ => String::new(),
    };
    row(unit, format!("{} in {:.1} s{drain}", report.records, report.seconds));
    let short_unit = if unit == "records" { "rec" } else { unit };
    row("rate", format!("{} {short_unit}/s{target}", units::count(report.records_per_second)));
    if unit == "records" {
        row(
            "throughput",
            format!(
                "{} payload (keys and values), {} on the wire",
                units::bytes_per_second(report.payload_bytes_per_second),
                units::bytes_per_second(report.wire_bytes_per_second)
            ),
        );
        row(
            "requests",
            format!(
                "{} /s, {} records per batch",
                units::count(report.requests_per_second),
                units::count(report.records_per_batch)
            ),
        );
    }
    if let Some(TransactionReport { committed, aborted, per_second, writing, ending }) = &report.transactions
    {
        let rate = units::count(*per_second);
        row("transactions", format!("{rate} /s, {committed} committed, {aborted} aborted"));
        let phases = [("produce phase", writing), ("commit or abort phase", ending)];
        for (name, phase) in phases.into_iter().filter(|(_, phase)| phase.count > 0) {
            let [p50, p99] = [phase.p50_ns, phase.p99_ns].map(units::nanos);
            row(name, format!("p50 {p50}   p99 {p99}"));
        }
    }
    if let Some(latency) = report.latency.as_ref().filter(|latency| latency.count > 0) {
        row(
            "latency",
            format!(
                "p50 {}   p90 {}   p99 {}   p99.9 {}   p99.99 {}   max {}",
                units::nanos(latency.p50_ns),
                units::nanos(latency.p90_ns),
                units::nanos(latency.p99_ns),
                units::nanos(latency.p999_ns),
                units::nanos(latency.p9999_ns),
                units::nanos(latency.max_ns)
            ),
        );
        row(
            "",
            format!(
                "mean {}   stddev {}",
                units::nanos(latency.mean_ns as u64),
                units::nanos(latency.stddev_ns as u64)
            ),
        );
    }
    if let Some(latency) = report.acknowledgement.as_ref().filter(|latency| latency.count > 0) {
        let [p50, p99, max] = [latency.p50_ns, latency.p99_ns, latency.max_ns].map(units::nanos);
        row("acknowledgement", format!("p50 {p50}   p99 {p99}   max {max}"));
    }
    if report.target_rate.is_some() {
        row(
            "backlog",
            format!(
                "final {}, max {}",
                units::count(report.final_backlog as f64),
                units::count(report.largest_backlog as f64)
            ),
        );
    }
    if report.unfinished > 0 {
        let name = if report.command == "consume" { "unread" } else { "unacknowledged" };
        row(name, format!("{} {unit}", report.unfinished));
    }
    if report.retried > 0 {
        row("retried", format!("{} {unit}", report.retried));
    }
    if report.reconnects > 0 {
        row("reconnects", report.reconnects.to_string());
    }
    if report.errors.is_empty() {
        row("errors", "none".to_owned());
    }
    for (name, count) in &report.errors {
        row("errors", format!("{name}: {count} {unit}"));
    }
    if let Some(verification) = &report.verification {
        row("verification", verification.summary());
    }
    if let Some(cpu) = &report.cpu {
        row("client CPU", cpu_text(&cpu.generator, report.records, unit));
        if let Some(broker) = &cpu.broker {
            row("broker CPU", cpu_text(broker, report.records, unit));
        }
    }
    for ratio in &report.shares {
        let text = match ratio.kind {
            LimitUnit::BytesPerSecond => format!(
                "{}: {} of {} ({})",
                ratio.what,
                units::percent(ratio.share),
                ratio.limit_label,
                units::bytes_per_second(ratio.limit)
            ),
            LimitUnit::Nanoseconds => format!(
                "{}: {:.2} times {} ({})",
                ratio.what,
                ratio.share,
                ratio.limit_label,
                units::nanos(ratio.limit as u64)
            ),
        };
        row("vs. hardware limit", text);
    }
    for remark in &report.remarks {
        row("note", remark.clone());
    }
}

fn cpu_text(cost: &CpuCost, records: u64, unit: &str) -> String {
    if records == 0 {
        return format!("{} of a core", units::percent(cost.cores));
    }
    let mut text = format!(
        "{} of a core, {} per {}",
        units::percent(cost.cores),
        units::nanos(cost.ns_per_record as u64),
        unit.trim_end_matches('s')
    );
    if unit == "records" {
        text += &format!(", {:.2} s per GB", cost.seconds_per_gb);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::MeasuredTime;
    use crate::stats::{Collector, INTERVAL_NS};

    #[test]
    fn the_table_shows_rate_latency_backlog_and_errors() {
        let text = render(&super::super::tests::sample());
        for part in ["records", "1.00k rec/s, target 1.00k", "p99.99", "max 28", "NOT_LEADER_OR_FOLLOWER: 10"]
        {
            assert!(text.contains(part), "{part} is missing in:\n{text}");
        }
    }

    #[test]
    fn a_run_without_records_shows_no_latency_and_no_cost_per_record() {
        let time = MeasuredTime::between(INTERVAL_NS, 5 * INTERVAL_NS);
        let report = Report::new("produce", 0, &Collector::new(1, 1), time, true);
        let text = render(&report);
        assert!(text.contains("0 in 4.0 s") && !text.contains("p50"), "{text}");
        let cost = CpuCost {
            user_seconds: 1.0,
            system_seconds: 1.0,
            cores: 0.5,
            ns_per_record: 0.0,
            seconds_per_gb: 0.0,
        };
        assert_eq!(cpu_text(&cost, 0, "records"), format!("{} of a core", units::percent(0.5)));
    }
}
