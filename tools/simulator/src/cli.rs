//! The `simulate` command: runs seeds in parallel and prints their results.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use clap::Parser;
use coord::planted::PlantedBug;

use super::{Report, Settings, Workload, run};

/// The number of trace lines that are printed for a failing run without a full trace.
const TRACE_TAIL_LINES: usize = 80;

/// Further names that `--plant` accepts, for compatibility with release 0.3.0.
const BUG_ALIASES: &[(&str, PlantedBug)] = &[
    ("CommitWithoutProposed", PlantedBug::HighWatermarkIgnoresPendingIsr),
    ("AlterWithoutCompareAndSet", PlantedBug::StaleIsrChangeAccepted),
    ("JoinAtHighWatermark", PlantedBug::IsrExpandedAtHighWatermark),
    ("IncarnationNotChecked", PlantedBug::BrokerEpochNotChecked),
    ("SyncOfTruncatedCounts", PlantedBug::StaleSyncAfterTruncation),
    ("RefusedProposalForgotten", PlantedBug::RejectedIsrChangeDiscarded),
    ("QuietEpochUnknown", PlantedBug::EmptyEpochNotReported),
    ("AnsweredBeforeCommit", PlantedBug::ProduceAckBeforeCommit),
    ("LeadershipNotLoaded", PlantedBug::CoordinatorNotLoaded),
    ("ShareHoleTakenForGap", PlantedBug::ShareUnackedTreatedAsComplete),
    ("AdmissionNotChecked", PlantedBug::StaleVerificationAccepted),
    ("UnreplicatedMarkerCounts", PlantedBug::LsoPassesUncommittedMarker),
    ("AbortedKeysCount", PlantedBug::AbortedRecordSupersedesKey),
    ("OldCoordinatorObeyed", PlantedBug::FencedCoordinatorAccepted),
    ("RepeatedMarkerRefused", PlantedBug::DuplicateMarkerRejected),
    ("ZnodeAnsweredBeforeCommit", PlantedBug::ZnodeResponseBeforeCommit),
    ("AnswerBeforeEvent", PlantedBug::ResponseBeforeWatchEvent),
    ("WatchesNotCompared", PlantedBug::MissedWatchEventsNotSent),
    ("NameByChildren", PlantedBug::SequenceFromChildCount),
    ("HalfMulti", PlantedBug::MultiNotAtomic),
    ("UnavailableTakenForGap", PlantedBug::UnavailableTreatedAsCompacted),
    ("RestoreUnnoticed", PlantedBug::DiskRollbackNotDetected),
    ("WriterNotChecked", PlantedBug::CatalogWriterNotFenced),
    ("UncleanLeaderSkipsOpen", PlantedBug::UncleanLeaderSkipsCatalog),
    ("LocalCleanerOn", PlantedBug::TieredLogCompactedLocally),
    ("PointReferenceIgnored", PlantedBug::RestorePointReferenceIgnored),
    ("DataCutBeforeOffsets", PlantedBug::DataCapturedBeforeOffsets),
    ("OnlyCommitsPaused", PlantedBug::OnlyMarkersPaused),
];

/// Simulate a cluster in virtual time with seeded faults, and check that no acknowledged record is lost,
/// duplicated or reordered.
#[derive(Debug, Parser)]
#[command(name = "simulate", version, max_term_width = 110)]
pub struct Arguments {
    /// Run a single seed.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run a range of seeds; TO is exclusive.
    #[arg(long, value_name = "FROM..TO", value_parser = parse_range, default_value = "0..100")]
    seeds: Range<u64>,
    /// Number of events after which fault injection stops.
    #[arg(long, default_value_t = Settings::default().steps)]
    steps: u64,
    /// Number of brokers; the first three are also controllers [default: 3 to 5, chosen by the seed].
    #[arg(long, value_parser = clap::value_parser!(i32).range(3..=5))]
    brokers: Option<i32>,
    /// Clients to run in addition to producers and consumers [default: chosen by the seed].
    #[arg(long)]
    workload: Option<Workload>,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Continue with the remaining seeds after a failure.
    #[arg(long)]
    keep_going: bool,
    /// Print the full trace of --seed instead of the last lines about the failing partition.
    #[arg(long)]
    trace: bool,
    /// Print the brokers' log messages that match this filter, such as "warn" or "storage=debug".
    #[arg(long, value_name = "FILTER", requires = "seed")]
    log: Option<String>,
    /// Disable one protocol rule to verify that the checks detect it.
    #[arg(long, value_name = "BUG", value_parser = parse_bug)]
    plant: Option<PlantedBug>,
}

fn parse_range(text: &str) -> Result<Range<u64>, String> {
    let invalid = || format!("expected a non-empty range such as 0..500, got '{text}'");
    let (from, to) = text.split_once("..").ok_or_else(invalid)?;
    let (from, to) = (from.parse().map_err(|_| invalid())?, to.parse().map_err(|_| invalid())?);
    if from < to { Ok(from..to) } else { Err(invalid()) }
}

fn parse_bug(text: &str) -> Result<PlantedBug, String> {
    let names = PlantedBug::ALL.map(|bug| format!("{bug:?}"));
    let mut known = names.iter().map(String::as_str).zip(PlantedBug::ALL).chain(BUG_ALIASES.iter().copied());
    let found = known.find(|(name, _)| name.eq_ignore_ascii_case(text));
    found.map(|(_, bug)| bug).ok_or_else(|| format!("expected one of: {}", names.join(", ")))
}

impl Arguments {
    fn prints_full_trace(&self) -> bool {
        self.trace && self.seed.is_some()
    }

    fn settings(&self, seed: u64, is_tracing: bool) -> Settings {
        let brokers = self.brokers.unwrap_or([3, 3, 4, 5][(seed % 4) as usize]);
        let settings = Settings {
            brokers,
            steps: self.steps,
            workload: self.workload,
            is_tracing,
            ..Settings::default()
        };
        self.plant.map_or(settings, |bug| settings.with_planted(bug))
    }
}

/// Statistics summed over all runs.
#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    simulated_us: u64,
    events: u64,
    counts: BTreeMap<&'static str, u64>,
}

impl Totals {
    fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.simulated_us += report.simulated_us;
        self.events += report.events;
        for (name, count) in &report.counts {
            *self.counts.entry(name).or_default() += count;
        }
    }
}

/// Runs the selected seeds. Fails if any of them violates an invariant.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(Err(error)) =
        arguments.log.as_ref().map(|filter| broker_log::subscriber::start(filter, false))
    {
        eprintln!("simulate: --log: {error}");
        return ExitCode::FAILURE;
    }
    let seeds = arguments.seed.map_or(arguments.seeds.clone(), |seed| seed..seed + 1);
    let started_at = Instant::now();
    let next = AtomicU64::new(seeds.start);
    let has_failed = AtomicBool::new(false);
    let results = Mutex::new((Totals::default(), Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || has_failed.load(Ordering::Relaxed) && !arguments.keep_going {
                        return;
                    }
                    let report = run(seed, arguments.settings(seed, arguments.prints_full_trace()));
                    if report.violation.is_some() && arguments.keep_going {
                        eprintln!("simulate: seed {seed} has failed; continuing");
                    }
                    let mut results = results.lock().expect("the lock is not poisoned");
                    results.0.add(&report);
                    if report.violation.is_some() || arguments.seed.is_some() {
                        has_failed.fetch_or(report.violation.is_some(), Ordering::Relaxed);
                        results.1.push(report);
                    }
                }
            });
        }
    });
    let (totals, reports) = results.into_inner().expect("the lock is not poisoned");
    let seconds = started_at.elapsed().as_secs_f64();
    let hours = totals.simulated_us as f64 / 3_600e6;
    println!(
        "{} seeds, {} events, {hours:.2} simulated hours in {seconds:.1} s: {:.2} simulated hours per minute",
        totals.seeds,
        totals.events,
        hours / seconds * 60.0
    );
    let counts: Vec<String> = totals.counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
    println!("{}", counts.join(", "));
    for report in &reports {
        // The reader may have closed the pipe, as `head` does.
        if print_report(&arguments, report, &mut io::stdout().lock()).is_err() {
            break;
        }
    }
    if reports.iter().any(|report| report.violation.is_some()) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

/// Prints the result of a run. Without a full trace, a failed run is repeated with tracing, to show the
/// events that led to the violation.
fn print_report(arguments: &Arguments, report: &Report, out: &mut dyn Write) -> io::Result<()> {
    writeln!(
        out,
        "seed {}: hash {:016x}, {:.1} s",
        report.seed,
        report.hash,
        report.simulated_us as f64 / 1e6
    )?;
    if arguments.prints_full_trace() {
        for line in report.trace.lines() {
            writeln!(out, "{}", with_partition_names(&line.to_string(), report))?;
        }
    }
    let Some(violation) = &report.violation else { return Ok(()) };
    if !arguments.prints_full_trace() {
        let rerun = run(report.seed, arguments.settings(report.seed, true));
        for line in rerun.trace.tail(violation.partition, TRACE_TAIL_LINES) {
            writeln!(out, "{}", with_partition_names(&line.to_string(), report))?;
        }
    }
    writeln!(out, "seed {} FAILED: {}", report.seed, with_partition_names(&violation.text, report))?;
    if let Some(name) = violation.partition.and_then(|id| report.names.get(&id)) {
        writeln!(out, "partition: {name}")?;
    }
    Ok(())
}

/// Replaces the partition ids in `text` with `topic-index` names.
fn with_partition_names(text: &str, report: &Report) -> String {
    report.names.iter().fold(text.to_owned(), |text, (id, name)| text.replace(&id.to_string(), name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_planted_bug_is_parsed_by_name_or_alias_in_any_case() {
        for name in ["MultiNotAtomic", "multinotatomic", "HalfMulti", "halfmulti"] {
            assert_eq!(parse_bug(name), Ok(PlantedBug::MultiNotAtomic));
        }
        assert!(parse_bug("Multi").is_err());
    }

    #[test]
    fn every_planted_bug_of_release_0_3_0_is_accepted() {
        let names = "\
            AckBeforeSync CommitWithoutProposed TruncateToHighWatermark StaleLeaderAccepted \
            AlterWithoutCompareAndSet JoinAtHighWatermark IncarnationNotChecked LeaderCountsUnsynced \
            UncleanElection AckBeyondMatch SyncOfTruncatedCounts RefusedProposalForgotten \
            RestartForgetsEpoch QuietEpochUnknown AnsweredBeforeCommit FrameTooLarge LeadershipNotLoaded \
            TaskGrantedBeforeRevoked TaskTwiceInProcess ShareAckBeforeDurable ShareWriterNotFenced \
            ShareHoleTakenForGap ShareUpdateNotCumulative ArchivedBeforeDeadLetter MarkerBeforePrepare \
            CompleteBeforeMarkers AdmissionNotChecked UnreplicatedMarkerCounts \
            TruncationForgetsTransactions CheckpointForgetsTransactions AbortedSearchEndsEarly \
            MarkerCleanedTooEarly AbortedKeysCount OldCoordinatorObeyed TimeoutKeepsEpoch \
            RepeatedMarkerRefused PreparedNotResumed PendingOffsetsVisible OlderOffsetWins LoadSkipsMarkers \
            MarkerNotAwaited ZnodeAnsweredBeforeCommit AnswerBeforeEvent SessionsNotRenewed \
            ExpiredWithoutCommit WatchesNotCompared NameByChildren HalfMulti ChecksumNotVerified \
            UnavailableTakenForGap IncompleteStaysEligible RestoreUnnoticed HealthIgnoresReplicas \
            MoveSwitchesBeforeSync MoveForgetsProducers UnstableRecordsUploaded AddedBeforeUploaded \
            WriterNotChecked EvictedBeforeUpload EvictionMovesLogStart ReplicaNotSeeded \
            SweepTakesCurrentWriter UncleanLeaderSkipsOpen LocalCleanerOn CloneReferenceIgnored \
            PointReferenceIgnored DataCutBeforeOffsets OnlyCommitsPaused OldOwnerDeletes \
            SchemaAppendUnchecked";
        for name in names.split(' ') {
            assert!(parse_bug(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn the_full_trace_replaces_the_tail_only_for_a_single_seed() {
        let is_full = |command: &str| Arguments::parse_from(command.split(' ')).prints_full_trace();
        assert!(is_full("simulate --trace --seed 3"));
        assert!(!is_full("simulate --trace"));
        assert!(!is_full("simulate --seed 3"));
    }
}
