//! The HTML report: one file with inline SVG and CSS, without scripts or external resources.

use std::fmt::Write;

use hdrhistogram::Histogram;

use super::plot::{Chart, Scale, Series, escape};
use super::{Report, table};
use crate::stats::Point;
use crate::units;

const STYLE: &str = include_str!("report.css");

/// Renders the complete HTML document.
pub(crate) fn page(report: &Report) -> String {
    let mut out = String::new();
    let title = format!("bench {}", report.command);
    let _ = write!(
        out,
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{title}</title><style>{STYLE}</style></head>\n<body><h1>{title}</h1>\n<pre>{}</pre>\n",
        escape(&table::render(report))
    );
    for chart in charts(report) {
        out.push_str(&chart.svg());
    }
    out.push_str("<h2>Settings</h2>\n<table>");
    for (name, value) in &report.settings {
        let _ = writeln!(out, "<tr><th>{}</th><td>{}</td></tr>", escape(name), escape(value));
    }
    out.push_str("</table>\n");
    if let Some(limits) = &report.limits {
        let _ = write!(out, "<h2>Hardware limits</h2>\n<pre>{}</pre>\n", escape(&limits.render()));
    }
    out.push_str("</body></html>\n");
    out
}

fn charts(report: &Report) -> Vec<Chart<'static>> {
    let consumer_report = report.end_to_end.as_deref();
    // With consumers, each throughput chart has one series for producers and one for consumers.
    let rate_series = |value: fn(&Point) -> f64| match consumer_report {
        None => vec![rate("completed", report, value)],
        Some(consumer_report) => {
            vec![rate("produced", report, value), rate("consumed", consumer_report, value)]
        }
    };
    let has_records = report.unit == "records";
    let title = if has_records { "Records per second" } else { "Commits per second" };
    let mut charts = vec![over_time(title, rate_series(|p| p.records as f64), Scale::Linear, units::count)];
    if has_records {
        charts.push(over_time(
            "Payload throughput (keys and values)",
            rate_series(|p| p.payload_bytes as f64),
            Scale::Linear,
            units::bytes_per_second,
        ));
    }
    let title = if report.target_rate.is_some() {
        "Produce latency over time (scheduled send to acknowledgment)"
    } else {
        "Latency over time"
    };
    charts.extend(report.histogram.as_ref().map(|_| latency_over_time(title, report)));
    charts.extend(consumer_report.map(|consumer_report| {
        latency_over_time("End-to-end latency over time (scheduled send to consumer)", consumer_report)
    }));
    if let Some(histogram) = &report.histogram {
        let mut series =
            vec![percentiles(if consumer_report.is_some() { "produce" } else { "latency" }, histogram)];
        let end_to_end = consumer_report.and_then(|consumer_report| consumer_report.histogram.as_ref());
        series.extend(end_to_end.map(|histogram| percentiles("end-to-end", histogram)));
        charts.push(Chart {
            title: "Latency by percentile",
            x_label: "percentile",
            series,
            y_scale: Scale::Log,
            x_scale: Scale::Log,
            x_text: |v| format!("{} %", (100.0 - 100.0 / v).max(0.0)),
            y_text: nanos,
        });
    }
    if report.target_rate.is_some() {
        let backlog = vec![line("backlog", report, |p| p.backlog as f64)];
        charts.push(over_time(
            "Backlog (records due but not yet acknowledged)",
            backlog,
            Scale::Linear,
            units::count,
        ));
    }
    charts
}

fn nanos(value: f64) -> String {
    units::nanos(value as u64)
}

fn line(name: &str, report: &Report, value: fn(&Point) -> f64) -> Series {
    let points = report.points.iter().chain(&report.drain_points);
    Series {
        name: name.to_owned(),
        points: points.map(|point| (point.end_seconds(), value(point))).collect(),
    }
}

/// A series of counts per second. Omits short intervals at the end, in which one batch would give an enormous
/// rate.
fn rate(name: &str, report: &Report, count: fn(&Point) -> f64) -> Series {
    let is_long_enough = |point: &&Point| point.seconds >= 0.5 || (point.second == 0 && point.seconds > 0.0);
    let points = report.points.iter().chain(&report.drain_points).filter(is_long_enough);
    let points = points.map(|point| (point.end_seconds(), count(point) / point.seconds)).collect();
    Series { name: name.to_owned(), points }
}

fn over_time(
    title: &'static str,
    series: Vec<Series>,
    y_scale: Scale,
    y_text: fn(f64) -> String,
) -> Chart<'static> {
    let x_text = |v| format!("{v}");
    Chart { title, x_label: "seconds", series, y_scale, x_scale: Scale::Linear, x_text, y_text }
}

fn latency_over_time(title: &'static str, report: &Report) -> Chart<'static> {
    let mut series = vec![
        line("p50", report, |p| p.p50_ns as f64),
        line("p99", report, |p| p.p99_ns as f64),
        line("p99.9", report, |p| p.p999_ns as f64),
        line("max", report, |p| p.max_ns as f64),
    ];
    // Omit intervals without latency samples.
    series.iter_mut().for_each(|series| series.points.retain(|(_, nanos)| *nanos > 0.0));
    over_time(title, series, Scale::Log, nanos)
}

/// Plots latency against 1/(1 - quantile), which stretches the tail of the distribution.
fn percentiles(name: &str, histogram: &Histogram<u64>) -> Series {
    let points = histogram
        .iter_quantiles(10)
        .filter(|value| value.quantile_iterated_to() < 1.0)
        .map(|value| (1.0 / (1.0 - value.quantile_iterated_to()), value.value_iterated_to() as f64))
        .collect();
    Series { name: name.to_owned(), points }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_self_contained() {
        let page = page(&super::super::tests::sample());
        for forbidden in ["http:", "https:", "src=", "href=", "@import", "url(", "<script"] {
            assert!(!page.contains(forbidden), "the page refers to something outside: {forbidden}");
        }
        assert_eq!(page.matches("<svg").count(), 5);
        assert_eq!(page.matches("<svg").count(), page.matches("</svg>").count());
    }

    #[test]
    fn consumers_add_their_series_and_an_end_to_end_chart() {
        let mut report = super::super::tests::sample();
        report.end_to_end = Some(Box::new(super::super::tests::sample()));
        let page = page(&report);
        assert_eq!(page.matches("<svg").count(), 6);
        for part in [">produced<", ">consumed<", ">produce<", ">end-to-end<", "End-to-end latency over time"]
        {
            assert!(page.contains(part), "{part} is missing");
        }
    }

    #[test]
    fn a_constant_rate_is_a_flat_line_through_the_drain() {
        let charts = charts(&super::super::tests::drained());
        assert_eq!(charts[0].series[0].points, [(1.0, 300.0), (1.5, 300.0), (2.5, 300.0)]);
    }

    #[test]
    fn commit_charts_are_labeled_as_commits() {
        let page = page(&Report { unit: "commits", ..super::super::tests::drained() });
        assert!(page.contains("Commits per second") && !page.contains("Payload throughput"));
    }

    #[test]
    fn settings_are_html_escaped() {
        let page = page(&super::super::tests::sample());
        assert!(page.contains("a &lt;topic&gt; &amp; more"));
    }
}
