//! The metrics of mirrors. Partition leaders report their progress, and the active controller the states and
//! problems. A cluster without mirrors has none.

use std::collections::BTreeMap;

use broker_runtime::metrics::Samples;
use coord::metadata::mirror::ProblemKind;

use super::{MirrorHost, leader};

/// Adds this shard's metrics. The label `topic` is empty if more than `topics_max` topics are mirrored.
pub fn collect<H: MirrorHost>(host: &H, shard: &str, topics_max: usize, samples: &mut Samples) {
    let image = host.image();
    if image.mirrors().is_empty() {
        return;
    }
    let names_topics = image.mirrors().iter().map(|mirror| mirror.topics.len()).sum::<usize>() <= topics_max;
    let progress = leader::metrics(host);
    let mut silences: BTreeMap<&str, f64> = BTreeMap::new();
    for row in &progress {
        let labels = [("mirror", &*row.mirror), ("topic", if names_topics { &*row.topic } else { "" })];
        let help = "Offsets up to the source's last known high watermark that are not copied yet.";
        samples.gauge("broker_mirror_lag_records", help, &labels, row.lag_records as f64);
        let help = "Bytes copied from the source.";
        samples.counter("broker_mirror_copied_bytes_total", help, &labels, row.copied_bytes);
        let help = "Records copied from the source.";
        samples.counter("broker_mirror_copied_records_total", help, &labels, row.copied_records);
        let silence = silences.entry(&row.mirror).or_default();
        *silence = silence.max(row.seconds_since_contact);
    }
    for (mirror, seconds) in silences {
        let help = "Longest time since the source responded for a partition of this shard, in seconds.";
        samples.gauge(
            "broker_mirror_seconds_since_contact",
            help,
            &[("mirror", mirror), ("shard", shard)],
            seconds,
        );
    }
    if !host.metadata().is_active() {
        return;
    }
    for mirror in image.mirrors().iter() {
        let name = ("mirror", mirror.name.as_str());
        let help = "Always 1, with the mirror's state as a label. Only on the active controller.";
        samples.gauge("broker_mirror_state", help, &[name, ("state", mirror.status.phase.name())], 1.0);
        let problems = mirror.all_problems(&image);
        for kind in ProblemKind::ALL {
            let help =
                "Problems that `brokerctl mirror describe` reports, by kind. Only on the active controller.";
            let count = problems.iter().filter(|problem| problem.kind == kind).count();
            samples.gauge("broker_mirror_problems", help, &[name, ("kind", kind.name())], count as f64);
        }
        let help =
            "The source's time of the newest cut that is fully copied, or 0. Only on the active controller.";
        let time_ms = mirror.usable_cut().map_or(0, |cut| cut.time_ms);
        samples.gauge("broker_mirror_cut_timestamp_seconds", help, &[name], time_ms as f64 / 1000.0);
    }
}
