//! `mirror list` and `mirror describe`.

use std::io::{self, Write};
use std::slice;
use std::time::Duration;

use protocol::client::text::printable;
use protocol::messages::describe_mirrors::{DescribedMirror, DescribedMirrorProblem, DescribedMirrorTopic};
use serde_json::Value;

use super::explain_unsupported;
use crate::client::{mirror_json, mirror_lag, mirror_partition_lag, nearest};
use crate::ctl::table::{cell, write_table};
use crate::ctl::time::{duration_text, now_ms, utc_text};
use crate::ctl::{CtlError, GlobalArgs};

fn fetch(name: Option<&str>, global: &GlobalArgs) -> Result<Vec<DescribedMirror<'static>>, CtlError> {
    global.client()?.retry(async |client| client.describe_mirrors(name).await).map_err(explain_unsupported)
}

pub(super) fn list(global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mirrors = fetch(None, global)?;
    match mirrors.is_empty() {
        _ if global.json => writeln!(out, "{}", Value::from_iter(mirrors.iter().map(mirror_json))),
        true => writeln!(out, "This cluster has no mirrors."),
        false => write_summary(&mirrors, out)
            .and_then(|()| mirrors.iter().try_for_each(|mirror| write_problems(mirror, out))),
    }
    .map_err(CtlError::stdout)
}

/// Writes a table with one row per mirror.
pub(crate) fn write_summary(mirrors: &[DescribedMirror<'_>], out: &mut dyn Write) -> io::Result<()> {
    let row = |mirror: &DescribedMirror<'_>| {
        vec![
            mirror.name.to_string(),
            state_text(mirror),
            source_text(mirror),
            mirror.topics.len().to_string(),
            cell(mirror_lag(&mirror.topics)),
            mirror.problems.iter().filter(|problem| problem.is_failure).count().to_string(),
        ]
    };
    let rows: Vec<Vec<String>> = mirrors.iter().map(row).collect();
    write_table(out, &["MIRROR", "STATE", "SOURCE", "TOPICS", "LAG", "PROBLEMS"], &rows)
}

pub(super) fn describe(
    name: &str,
    verbose: bool,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let Some(mirror) = fetch(Some(name), global)?.pop() else {
        let mirrors = fetch(None, global)?;
        let advice = match nearest(name, mirrors.iter().map(|mirror| &*mirror.name)) {
            Some(nearest) => format!("did you mean '{nearest}'?"),
            None => "'brokerctl mirror list' shows this cluster's mirrors".to_owned(),
        };
        return Err(CtlError::NotFound(format!("mirror '{name}' does not exist; {advice}")));
    };
    match global.json {
        true => writeln!(out, "{}", mirror_json(&mirror)),
        false => write_mirror(&mirror, verbose, out),
    }
    .map_err(CtlError::stdout)
}

fn write_mirror(mirror: &DescribedMirror<'_>, verbose: bool, out: &mut dyn Write) -> io::Result<()> {
    let (name, cluster) = (printable(&mirror.name), printable(&mirror.source_cluster_id));
    writeln!(out, "mirror {name}   state {}   source cluster {cluster}", printable(&state_text(mirror)))?;
    let settings = mirror.settings.iter().filter(|setting| !setting.value.is_empty());
    let settings: Vec<String> =
        settings.map(|setting| format!("{}={}", setting.name, setting.value)).collect();
    writeln!(out, "settings: {}", printable(&settings.join(" ")))?;
    if !matches!(&*mirror.state, "stopped" | "fenced") {
        writeln!(out, "newest cut: {}", cut_text(mirror))?;
    }
    write_topics(mirror, out)?;
    write_partitions(mirror, verbose, out)?;
    write_problems(mirror, out)?;
    writeln!(out, "\n{}", advice(mirror))
}

/// `stopped (failover)`
fn state_text(mirror: &DescribedMirror<'_>) -> String {
    match mirror.switch.is_empty() {
        true => mirror.state.to_string(),
        false => format!("{} ({})", mirror.state, mirror.switch),
    }
}

/// The source's addresses, or the file that has them, or its cluster id.
fn source_text(mirror: &DescribedMirror<'_>) -> String {
    let values = |name: &str| {
        let named =
            mirror.settings.iter().filter(|setting| setting.name == name && !setting.value.is_empty());
        named.map(|setting| &*setting.value).collect::<Vec<_>>().join(",")
    };
    let mut candidates = ["bootstrap.servers", "client.config", "bucket.config"].into_iter().map(values);
    candidates
        .find(|text| !text.is_empty())
        .unwrap_or_else(|| format!("cluster {}", mirror.source_cluster_id))
}

pub(super) fn cut_text(mirror: &DescribedMirror<'_>) -> String {
    if mirror.cut_time_ms < 0 {
        return "none, so 'failover --consistent' is not available".to_owned();
    }
    let age = Duration::from_millis(now_ms().saturating_sub(mirror.cut_time_ms).max(0) as u64);
    format!("{} ({} ago)", utc_text(mirror.cut_time_ms), duration_text(age))
}

pub(super) fn write_topics(mirror: &DescribedMirror<'_>, out: &mut dyn Write) -> io::Result<()> {
    if mirror.topics.is_empty() {
        return writeln!(out, "\nThe mirror has no topics.");
    }
    // In a promotion the source aborts the transactions, so this cluster has no count of them.
    let has_failed_over = !matches!(&*mirror.switch, "" | "promote");
    let header = ["TOPIC", "PARTITIONS", "ACCESS", "LAG", "ABORTED TRANSACTIONS"];
    let columns = header.len() - usize::from(!has_failed_over);
    let row = |topic: &DescribedMirrorTopic<'_>| {
        let aborted: i64 =
            topic.partitions.iter().map(|partition| i64::from(partition.aborted_transactions)).sum();
        let cells = [
            topic.name.to_string(),
            topic.partitions.len().to_string(),
            if topic.is_writable { "writable" } else { "read-only" }.to_owned(),
            cell(mirror_lag(slice::from_ref(topic))),
            aborted.to_string(),
        ];
        cells[..columns].to_vec()
    };
    writeln!(out)?;
    write_table(out, &header[..columns], &mirror.topics.iter().map(row).collect::<Vec<_>>())
}

/// Lists the partitions whose state differs from the mirror's, or whose leader does not respond.
fn write_partitions(mirror: &DescribedMirror<'_>, verbose: bool, out: &mut dyn Write) -> io::Result<()> {
    let is_idle = matches!(&*mirror.state, "stopping" | "stopped" | "fenced");
    let offset = |offset: i64| cell((offset >= 0).then_some(offset));
    let mut rows = Vec::new();
    for topic in &mirror.topics {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let is_normal = match is_idle {
                true => partition.state == "stopped" || mirror.state == "fenced",
                false => {
                    partition.state == "copying" && (partition.end_offset >= 0 || mirror.state == "paused")
                }
            };
            if verbose || !is_normal {
                rows.push(vec![
                    topic.name.to_string(),
                    index.to_string(),
                    partition.state.to_string(),
                    offset(partition.end_offset),
                    offset(partition.source_end_offset),
                    cell(mirror_partition_lag(partition)),
                    offset(partition.fork_offset),
                ]);
            }
        }
    }
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(out)?;
    write_table(
        out,
        &["TOPIC", "PARTITION", "STATE", "END OFFSET", "SOURCE END", "LAG", "FORK OFFSET"],
        &rows,
    )
}

pub(super) fn write_problems(mirror: &DescribedMirror<'_>, out: &mut dyn Write) -> io::Result<()> {
    if !mirror.problems.is_empty() {
        writeln!(out)?;
    }
    mirror.problems.iter().try_for_each(|problem| {
        let label = if problem.is_failure { "problem" } else { "note" };
        writeln!(out, "{label} of {}: {}", printable(&mirror.name), printable(&problem_text(problem)))
    })
}

pub(super) fn problem_text(problem: &DescribedMirrorProblem<'_>) -> String {
    match problem.topic.is_empty() {
        true => problem.message.to_string(),
        false => format!("topic '{}': {}", problem.topic, problem.message),
    }
}

/// What the mirror's state means for clients, and the commands that leave it.
pub(super) fn advice(mirror: &DescribedMirror<'_>) -> String {
    let command = |action: &str| format!("'brokerctl mirror {action} {}'", printable(&mirror.name));
    let (promote, failover, resume) = (command("promote"), command("failover"), command("resume"));
    let (failback, delete, describe) = (command("failback"), command("delete"), command("describe"));
    let is_bucket =
        mirror.settings.iter().any(|setting| setting.name == "bucket.config" && !setting.value.is_empty());
    let is_unfenced = mirror.problems.iter().any(|problem| problem.kind == "both_writable");
    match (&*mirror.state, &*mirror.switch) {
        ("mirroring", _) if is_bucket => {
            format!("The topics are read-only copies. {failover} makes them writable.")
        }
        ("mirroring", _) => format!(
            "The topics are read-only copies. To make them writable, run {promote}, or {failover} if the source is lost."
        ),
        ("paused", _) => format!("Nothing is copied, and the topics are read-only. {resume} continues."),
        ("promoting", _) => format!(
            "The topics become writable once the source's writes have stopped and are copied. {resume} cancels the promotion. \
             If the source is lost, run {failover}."
        ),
        ("resuming", _) => {
            "The promotion was canceled. The source becomes writable again once it is reachable.".to_owned()
        }
        ("stopping", _) => {
            "Each topic becomes writable once all its partitions have stopped, for which they need leaders; \
                            see 'brokerctl cluster'."
                .to_owned()
        }
        ("stopped", "canceled") => {
            format!(
                "The other cluster has canceled its promotion, and the topics are writable again. {delete} removes this entry."
            )
        }
        ("stopped", _) if is_bucket => {
            format!("The topics are writable, and nothing is copied. {delete} removes the mirror.")
        }
        ("stopped", _) if is_unfenced && mirror.switch != "promote" && !mirror.keeps_source => format!(
            "The topics are writable, and may be so in the former source too; see the problem above.\n\
             Once that cluster is back and fenced, run {failback} there, with --from and this cluster's address. \
             Apache Kafka cannot fail back."
        ),
        ("stopped", _) if is_unfenced => format!(
            "The topics are writable, and may be so in the former source too; see the problem above.\n\
             Only to keep the clusters apart for good, run {delete} here."
        ),
        ("stopped", _) => format!(
            "The topics are writable, and nothing is copied. Clients must use this cluster.\n\
             In the former source, {describe} shows whether that is already a mirror of this cluster. If not, run {failback} \
             there, with --from and this cluster's address. Apache Kafka cannot fail back.\n\
             If the former source is gone for good, run {delete} here."
        ),
        ("fenced", _) => format!(
            "The other cluster has taken over, or is about to, so the topics reject producers. Clients must use that cluster.\n\
             {failback}, with --from and its address, makes this cluster its mirror and discards no record.\n\
             Only if that cluster is lost, {failover} makes the topics writable again."
        ),
        _ => "This release of brokerctl does not know the state.".to_owned(),
    }
}
