//! Waits for a switch or resync, which the brokers complete on their own, and reports its outcome.

use std::io::{self, Write};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use coord::mirror::DIVERGED_SUFFIX;
use protocol::client::text::printable;
use protocol::messages::alter_mirror::AlterMirrorRequest;
use protocol::messages::describe_mirrors::DescribedMirror;

use super::show::{advice, cut_text, problem_text, write_problems, write_topics};
use crate::client::{Client, mirror_lag};
use crate::ctl::CtlError;
use crate::ctl::cluster::parse_wait;
use crate::ctl::table::count_text;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Options of the commands that the brokers complete in the background.
#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// Return once the operation has started
    #[arg(long)]
    pub no_wait: bool,
    /// Fail if the operation takes longer, without canceling it; seconds, or a duration such as 5m [default:
    /// no limit]
    #[arg(long, value_name = "SECONDS", value_parser = parse_wait, conflicts_with = "no_wait")]
    wait: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Promote,
    Failover,
    Failback,
    Resync,
}

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Complete,
    /// What remains to be done.
    Pending(String),
    /// Why it will not complete.
    Failed(String),
}

/// The outcome of a complete operation.
pub(super) struct Report {
    operation: Operation,
    keeps_source: bool,
    pub mirror: DescribedMirror<'static>,
    /// The topics that hold the records which this or an earlier operation has removed from the mirror's logs.
    pub diverged_topics: Vec<String>,
}

/// Reports the progress on standard error until the operation is complete. Tolerates controller changes.
pub(super) fn await_completion(
    client: &mut Client,
    request: &AlterMirrorRequest<'_>,
    operation: Operation,
    args: &WaitArgs,
) -> Result<Report, CtlError> {
    let (name, action) = (&*request.name, &*request.action);
    let topics: Vec<&str> = request.topics.iter().map(|topic| &*topic.name).collect();
    let started = Instant::now();
    let (mut last_report, mut last_line) = (started, String::new());
    loop {
        let described = client.retry(async |client| client.describe_mirrors(Some(name)).await);
        let mut mirrors = described.map_err(|error| CtlError::WithOutcome {
            cause: Box::new(error.into()),
            outcome: "the operation has started and continues; 'brokerctl mirror list' shows its progress",
        })?;
        let mirror =
            mirrors.pop().ok_or_else(|| CtlError::NotFound(format!("mirror '{name}' was deleted")))?;
        let pending = match progress(operation, &mirror, &topics) {
            Progress::Complete => {
                let diverged_topics = diverged_topics(client, &mirror);
                return Ok(Report { operation, keeps_source: request.keeps_source, mirror, diverged_topics });
            }
            Progress::Failed(reason) => {
                return Err(CtlError::Rejected(format!(
                    "the {action} did not complete: {reason}; see 'brokerctl mirror describe {name}'"
                )));
            }
            Progress::Pending(pending) => pending,
        };
        let problems = mirror.problems.iter().take(3).map(|problem| format!("; {}", problem_text(problem)));
        let line = format!("waiting for {pending}{}", problems.collect::<String>());
        if args.wait.is_some_and(|seconds| started.elapsed().as_secs() >= seconds) {
            return Err(CtlError::Rejected(format!(
                "the {action} continues, and is still {line}; see 'brokerctl mirror describe {name}'"
            )));
        }
        if line != last_line && last_report.elapsed() >= REPORT_INTERVAL {
            if last_line.is_empty() {
                notice!("the {action} continues if you interrupt this command");
            }
            notice!("{line}");
            (last_report, last_line) = (Instant::now(), line);
        }
        // Each description queries all shards, so a long operation is polled less often.
        sleep((started.elapsed() / 10).clamp(POLL_INTERVAL, REPORT_INTERVAL));
    }
}

/// `topics` limits a resync.
fn progress(operation: Operation, mirror: &DescribedMirror<'_>, topics: &[&str]) -> Progress {
    let is_selected = |topic: &str| topics.is_empty() || topics.contains(&topic);
    let is_trimmed = mirror.problems.iter().any(|it| it.kind == "trimmed" && is_selected(&it.topic));
    let count = |states: &[&str]| {
        let selected = mirror.topics.iter().filter(|topic| is_selected(&topic.name));
        selected
            .flat_map(|topic| &topic.partitions)
            .filter(|partition| states.contains(&&*partition.state))
            .count()
    };
    let partitions = |count| count_text(count, "partition");
    let (resyncing, diverged) = (count(&["resyncing", "truncating"]), count(&["diverged"]));
    match (operation, &*mirror.state) {
        (Operation::Promote, "stopping" | "stopped") if mirror.switch != "promote" => {
            Progress::Failed(format!("a {} has replaced it", mirror.switch))
        }
        (Operation::Promote | Operation::Failover, "stopped") => Progress::Complete,
        (Operation::Promote | Operation::Failover, "stopping") => {
            Progress::Pending(match resyncing + diverged + count(&["copying"]) {
                0 => "the group offsets to be installed".to_owned(),
                running => format!("{} to stop", partitions(running)),
            })
        }
        (Operation::Promote, "promoting") => Progress::Pending(match mirror_lag(&mirror.topics) {
            Some(lag @ 1..) => format!("{} to be copied", count_text(lag as usize, "offset")),
            _ => "both clusters to be ready".to_owned(),
        }),
        (Operation::Promote, "resuming" | "mirroring") => Progress::Failed("it was canceled".to_owned()),
        (Operation::Failback | Operation::Resync, "mirroring" | "promoting" | "resuming" | "paused") => {
            match (resyncing, diverged) {
                (0, 0) if is_trimmed && operation == Operation::Resync => {
                    Progress::Pending("the trimmed partitions to be checked".to_owned())
                }
                (0, 0) => Progress::Complete,
                (0, _) => Progress::Failed(format!("the source differs from {}", partitions(diverged))),
                _ => Progress::Pending(format!("{} to resync", partitions(resyncing))),
            }
        }
        (_, state) => Progress::Failed(format!("the mirror is now {state}")),
    }
}

/// The operation is complete, so a failure to list the topics only shortens the report.
fn diverged_topics(client: &mut Client, mirror: &DescribedMirror<'_>) -> Vec<String> {
    let mirrored: std::collections::BTreeSet<&str> = mirror.topics.iter().map(|topic| &*topic.name).collect();
    let topics = client.topics().unwrap_or_else(|error| {
        notice!("warning: cannot list the *{DIVERGED_SUFFIX} topics: {error}");
        Vec::new()
    });
    let names = topics.into_iter().map(|topic| topic.name);
    names
        .filter(|name| name.strip_suffix(DIVERGED_SUFFIX).is_some_and(|name| mirrored.contains(name)))
        .collect()
}

impl Report {
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let (mirror, name) = (&self.mirror, printable(&self.mirror.name));
        write_topics(mirror, out)?;
        write_problems(mirror, out)?;
        writeln!(out)?;
        match self.operation {
            Operation::Promote => {
                writeln!(out, "{name}: promoted. Restart the clients with this cluster's address.")?
            }
            Operation::Failover => self.write_failover(out)?,
            Operation::Failback => {
                writeln!(out, "{name}: failed back. This cluster now mirrors the other one.")?
            }
            Operation::Resync => writeln!(out, "{name}: resynced.")?,
        }
        if !self.diverged_topics.is_empty() && self.operation != Operation::Promote {
            let topics = self.diverged_topics.join(", ");
            writeln!(out, "Records that were removed from the logs, now or earlier, are kept in {topics}.")?;
            writeln!(
                out,
                "Review them with 'brokerctl consume TOPIC --json', and produce again what is still needed. \
                 The header __mirror.transaction marks those of aborted and open transactions."
            )?;
        }
        if self.keeps_source {
            writeln!(out, "Both clusters accept writes, so the health check fails.")?;
            writeln!(
                out,
                "To end a drill, run 'brokerctl mirror failback {name}' here, which moves this cluster's writes to TOPIC.diverged."
            )?;
            return writeln!(out, "To keep the clusters apart, run 'brokerctl mirror delete {name}' here.");
        }
        writeln!(out, "{}", advice(mirror))
    }

    fn write_failover(&self, out: &mut dyn Write) -> io::Result<()> {
        let mirror = &self.mirror;
        let next = if self.keeps_source { "" } else { " Restart the clients with this cluster's address." };
        writeln!(out, "{}: failed over.{next}", printable(&mirror.name))?;
        if mirror.switch != "consistent-failover" {
            writeln!(
                out,
                "A recent transaction may be committed in some partitions, and aborted or missing in others."
            )?;
        } else if mirror.cut_time_ms >= 0 {
            writeln!(out, "Records and group offsets are as of {}.", cut_text(mirror))?;
        }
        let known = match mirror_lag(&mirror.topics) {
            Some(0) => "The logs have all offsets that the source was known to have".to_owned(),
            Some(lag) => format!(
                "The logs lack {} that the source was known to have",
                count_text(lag as usize, "offset")
            ),
            None => "It is unknown how many offsets the logs lack".to_owned(),
        };
        writeln!(out, "{known}. Whatever the source accepted after the last contact is only there.")
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_mirrors::{DescribedMirrorPartition, DescribedMirrorTopic};

    use super::*;

    /// A mirror whose topics `a` and `b` have one partition each.
    fn mirror(
        state: &'static str,
        switch: &'static str,
        partitions: [&'static str; 2],
    ) -> DescribedMirror<'static> {
        let topic = |(name, state): (&'static str, &'static str)| DescribedMirrorTopic {
            name: name.into(),
            partitions: vec![DescribedMirrorPartition { state: state.into(), ..Default::default() }],
            ..Default::default()
        };
        let topics = ["a", "b"].into_iter().zip(partitions).map(topic).collect();
        DescribedMirror { state: state.into(), switch: switch.into(), topics, ..Default::default() }
    }

    #[test]
    fn a_promotion_that_was_canceled_or_replaced_is_not_reported_as_complete() {
        let outcome =
            |state, switch| progress(Operation::Promote, &mirror(state, switch, ["stopped"; 2]), &[]);
        assert_eq!(outcome("stopped", "promote"), Progress::Complete);
        assert!(matches!(outcome("stopping", "promote"), Progress::Pending(_)));
        for (state, switch) in [("stopped", "failover"), ("resuming", ""), ("mirroring", ""), ("fenced", "")]
        {
            assert!(matches!(outcome(state, switch), Progress::Failed(_)), "{state}");
        }
    }

    #[test]
    fn a_resync_depends_only_on_its_topics() {
        let outcome = |states, topics| progress(Operation::Resync, &mirror("mirroring", "", states), topics);
        assert_eq!(outcome(["copying", "diverged"], &["a"]), Progress::Complete);
        assert!(matches!(outcome(["copying", "diverged"], &[]), Progress::Failed(_)));
        assert!(matches!(outcome(["truncating", "diverged"], &[]), Progress::Pending(_)));
    }
}
