//! `brokerctl migrate finish`: waits until the source topics are idle, copies the remaining records, and
//! opens the copies to producers.

use std::collections::BTreeSet;
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use super::cutover::Cutover;
use super::follow::Reporter;
use super::groups::GroupState;
use super::migration::Migration;
use super::mismatch::Mark;
use super::plan::{self, MIGRATION_SOURCE, PlannedTopic, TopicState};
use super::tracker::{Coverage, PartitionProgress, StopReason};
use super::{PrepareArgs, access, names_text, skipped, source_changes};
use crate::ctl::CtlError;
use crate::ctl::schema;
use crate::ctl::table::count_text;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time without progress after which copying and verification count as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `migrate finish`.
#[derive(Debug, Clone, Args)]
pub(crate) struct FinishArgs {
    /// Seconds to wait for producers and consumers to stop using the source topics
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    wait: u64,
    /// Seconds without new records after which producers are considered stopped
    #[arg(long, default_value_t = 3, value_name = "SECONDS")]
    quiet: u64,
    /// Do not wait for consumers; offsets that they later commit in the source cluster are not copied
    #[arg(long)]
    ignore_consumers: bool,
    /// Do not import the source's schemas into the schema registry; the topic _schemas is still copied
    #[arg(long)]
    no_schemas: bool,
    /// Of the records that earlier runs copied but did not verify, compare only the last ones
    #[arg(long)]
    no_check: bool,
}

/// Switches the selected topics, and records in `cutover` how far it got.
pub(crate) fn run(
    migration: &mut Migration<'_>,
    args: &FinishArgs,
    cutover: &mut Cutover,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let planned = migration.plan()?;
    plan::require_no_problem(&planned)?;
    let uncopied: Vec<&str> = planned
        .iter()
        .filter(|topic| topic.state == TopicState::Missing)
        .map(|topic| topic.source_topic.name.as_str())
        .collect();
    if !uncopied.is_empty() {
        return Err(CtlError::Rejected(format!(
            "{}; run 'brokerctl migrate' first, or exclude them with --exclude-topic",
            names_text(&uncopied, "topic has not been copied", "topics have not been copied")
        )));
    }
    let is_switched =
        |topic: &PlannedTopic| matches!(topic.state, TopicState::Independent | TopicState::Empty);
    let names: Vec<&str> = planned
        .iter()
        .filter(|topic| is_switched(topic))
        .map(|topic| topic.source_topic.name.as_str())
        .collect();
    skipped::check(&mut migration.source, &mut migration.target, &names)?;
    let copies: Vec<PlannedTopic> = planned.iter().filter(|topic| !is_switched(topic)).cloned().collect();
    if copies.is_empty() {
        *cutover = Cutover::DoneElsewhere;
        return Err(CtlError::NotFound(
            "no migration is in progress: all selected topics have been switched".to_owned(),
        ));
    }
    let mut notes = migration.prepare(&copies, &PrepareArgs::default())?;
    let names: Vec<&str> = copies.iter().map(|topic| topic.source_topic.name.as_str()).collect();
    let mut access = access::copy(migration, &names, false);
    notes.append(&mut access.notes);
    migration.tracker.set_coverage(if args.no_check { Coverage::TailAndNew } else { Coverage::Unverified });
    migration.tracker.start_verifying();
    let mut reporter = Reporter::new(out, is_json);
    for note in notes {
        reporter.event(&note, "remark", json!({ "text": note }))?;
    }
    access.require_complete()?;
    migration.copy_while(|migration| {
        let quiet_since = wait_until_quiescent(migration, &planned, args, cutover, &mut reporter)?;
        let with_schemas = (!args.no_schemas).then_some(&names[..]);
        import_schemas(migration, with_schemas, schema::Stage::BeforeSwitch, &mut reporter)?;
        switch(migration, &planned, &copies, quiet_since, cutover, &mut reporter)?;
        import_schemas(migration, with_schemas, schema::Stage::AfterSwitch, &mut reporter)
    })
}

fn import_schemas(
    migration: &mut Migration<'_>,
    copied: Option<&[&str]>,
    stage: schema::Stage,
    reporter: &mut Reporter<'_>,
) -> Result<(), CtlError> {
    let Some(copied) = copied else { return Ok(()) };
    let notes = schema::migrate(&mut migration.source, &mut migration.target, copied, stage)?;
    notes.iter().try_for_each(|note| reporter.event(note, "remark", json!({ "text": note })))
}

/// Waits until the source topics are idle, fully copied and verified, and have no active consumers. Returns
/// when they last received records.
fn wait_until_quiescent(
    migration: &mut Migration<'_>,
    planned: &[PlannedTopic],
    args: &FinishArgs,
    cutover: &mut Cutover,
    reporter: &mut Reporter<'_>,
) -> Result<Instant, CtlError> {
    let started_at = Instant::now();
    let (quiet, wait) = (Duration::from_secs(args.quiet), Duration::from_secs(args.wait));
    // While the source topics are idle, any progress in copying or verifying restarts the timeout.
    let (mut waiting_since, mut last_total) = (started_at, 0);
    let (mut is_confirming, mut last_topic_check) = (false, started_at);
    loop {
        reporter.warn_of_deleted(&migration.tracker)?;
        if migration.is_interrupted() {
            return Err(CtlError::Rejected("interrupted".to_owned()));
        }
        migration.require_no_failure()?;
        if !migration.tracker.partitions().values().any(PartitionProgress::is_active) {
            *cutover = Cutover::DoneElsewhere;
            return Err(CtlError::Rejected("another process has already switched the topics".to_owned()));
        }
        let receiving = topics_where(migration, |progress| progress.end_changed_at.elapsed() < quiet);
        let open = topics_where(migration, |progress| progress.last_stable < progress.end);
        let lagging = topics_where(migration, |progress| progress.target_end != Some(progress.end));
        let unverified = topics_where(migration, |progress| {
            progress.target_end == Some(progress.end) && !progress.is_verified()
        });
        // A deleted source topic would stay unverified until the timeout.
        if !unverified.is_empty() && last_topic_check.elapsed() >= TOPIC_CHECK_INTERVAL {
            match source_changes::check_topics(migration, planned, *cutover) {
                Err(CtlError::Client(error)) if error.is_retriable() => migration.source.reset(),
                result => drop(result?),
            }
            last_topic_check = Instant::now();
        }
        let mut reasons = Vec::new();
        let mut add = |topics: &BTreeSet<String>, singular: &str, plural: &str| {
            if !topics.is_empty() {
                let names: Vec<&str> = topics.iter().map(String::as_str).collect();
                reasons.push(names_text(&names, singular, plural));
            }
        };
        add(&receiving, "topic is still receiving records", "topics are still receiving records");
        add(&open, "topic has an open transaction", "topics have open transactions");
        add(&lagging, "topic is not fully copied", "topics are not fully copied");
        add(&unverified, "topic is not fully verified", "topics are not fully verified");
        is_confirming &= receiving.is_empty();
        let limit = match receiving.is_empty() && open.is_empty() && !reasons.is_empty() {
            true => {
                let total: i64 = migration
                    .tracker
                    .partitions()
                    .values()
                    .map(|progress| progress.position() + progress.verified_end())
                    .sum();
                if total != last_total {
                    (waiting_since, last_total) = (Instant::now(), total);
                }
                wait.max(STALL_TIMEOUT)
            }
            false => wait,
        };
        if reasons.is_empty() {
            let groups = migration.sync_groups()?;
            let is_active = |group: &&GroupState| group.is_active_in_source && !args.ignore_consumers;
            let active: BTreeSet<String> =
                groups.iter().filter(is_active).map(|group| group.id.clone()).collect();
            if active.is_empty() {
                let mut partitions = migration.tracker.partitions();
                if is_confirming {
                    return Ok(partitions
                        .values()
                        .map(|progress| progress.end_changed_at)
                        .max()
                        .unwrap_or(started_at));
                }
                // The source may have replaced records during the wait without a change of its end offsets.
                partitions
                    .values_mut()
                    .for_each(|progress| progress.unconfirmed_since = Some(Instant::now()));
                (is_confirming, waiting_since) = (true, Instant::now());
                continue;
            }
            is_confirming = false;
            let names: Vec<&str> = active.iter().map(String::as_str).collect();
            reasons.push(names_text(
                &names,
                "group still has active members",
                "groups still have active members",
            ));
        }
        let reasons = reasons.join("; ");
        if waiting_since.elapsed() >= limit {
            return Err(CtlError::Rejected(format!(
                "the source cluster is still in use after {} s: {reasons}; use --wait to wait longer",
                args.wait
            )));
        }
        reporter.progress(&format!("waiting: {reasons}"));
        sleep(POLL_INTERVAL);
    }
}

fn topics_where(
    migration: &Migration<'_>,
    predicate: impl Fn(&PartitionProgress) -> bool,
) -> BTreeSet<String> {
    let partitions = migration.tracker.partitions();
    let found = partitions.iter().filter(|(_, progress)| progress.is_active() && predicate(progress));
    found.map(|(partition, _)| partition.topic.clone()).collect()
}

/// Fails if another process has recorded a mismatch, which the switch would erase.
fn require_no_mismatch(
    migration: &mut Migration<'_>,
    copies: &[PlannedTopic],
    names: &[&str],
) -> Result<(), CtlError> {
    let mut marks = migration.target.config_in_topics(names, MIGRATION_SOURCE)?;
    for topic in copies {
        let mark = marks.remove(&topic.source_topic.name).expect("a result for each requested topic")?;
        if let Mark::Diverged(mismatch) = Mark::from_config(mark.as_deref(), &topic.source_id) {
            return Err(CtlError::Data(mismatch.message(&topic.source_topic.name)));
        }
    }
    Ok(())
}

fn switch(
    migration: &mut Migration<'_>,
    planned: &[PlannedTopic],
    copies: &[PlannedTopic],
    quiet_since: Instant,
    cutover: &mut Cutover,
    reporter: &mut Reporter<'_>,
) -> Result<(), CtlError> {
    reporter.warn_of_deleted(&migration.tracker)?;
    let started_at = Instant::now();
    source_changes::check(migration, planned, *cutover)?;
    let names: Vec<&str> = copies.iter().map(|topic| topic.source_topic.name.as_str()).collect();
    migration.require_no_failure()?;
    require_no_mismatch(migration, copies, &names)?;
    *cutover = Cutover::Requested;
    migration.target.unset_in_topics(&names, MIGRATION_SOURCE)?;
    *cutover = Cutover::Done;
    for progress in migration.tracker.partitions().values_mut() {
        progress.stop_reason.get_or_insert(StopReason::Switched);
    }
    let (elapsed, paused) = (started_at.elapsed(), quiet_since.elapsed());
    // Nothing locks the source cluster, so it may have changed since the first check.
    source_changes::check(migration, planned, *cutover)?;
    let line = format!(
        "switched {} in {:.1} s; writes were paused for {:.1} s. Restart producers and consumers with bootstrap servers {}",
        count_text(copies.len(), "topic"),
        elapsed.as_secs_f64(),
        paused.as_secs_f64(),
        migration.target_endpoint.address()
    );
    let fields = json!({
        "topics": names, "seconds": elapsed.as_secs_f64(), "still_seconds": paused.as_secs_f64(),
    });
    reporter.event(&line, "finished", fields)
}
