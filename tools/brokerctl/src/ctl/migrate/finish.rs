//! `brokerctl migrate finish`: waits until the source topics are idle, copies the remaining records, and
//! opens the copies to producers.

use std::collections::BTreeSet;
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use super::board::{Copying, Coverage, Ended};
use super::cutover::Cutover;
use super::follow::Telling;
use super::groups::GroupState;
use super::migration::Migration;
use super::mismatch::Mark;
use super::plan::{self, MIGRATION_SOURCE, Planned, TopicState};
use super::{PrepareArgs, access, names_text, skipped, source_changes};
use crate::ctl::CtlError;
use crate::ctl::schema;
use crate::ctl::table::count_text;

const LOOK: Duration = Duration::from_millis(100);
const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time without progress after which copying and verification count as stalled.
const STALLED: Duration = Duration::from_secs(60);

/// Options of `migrate finish`.
#[derive(Debug, Clone, Args)]
pub struct FinishArgs {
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
pub fn run(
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
        .map(|topic| topic.old.name.as_str())
        .collect();
    if !uncopied.is_empty() {
        return Err(CtlError::Refused(format!(
            "{}; run 'brokerctl migrate' first, or exclude them with --exclude-topic",
            names_text(&uncopied, "topic has not been copied", "topics have not been copied")
        )));
    }
    let is_switched = |topic: &Planned| matches!(topic.state, TopicState::Own | TopicState::Empty);
    let names: Vec<&str> =
        planned.iter().filter(|topic| is_switched(topic)).map(|topic| topic.old.name.as_str()).collect();
    skipped::check(&mut migration.old, &mut migration.new, &names)?;
    let copies: Vec<Planned> = planned.iter().filter(|topic| !is_switched(topic)).cloned().collect();
    if copies.is_empty() {
        *cutover = Cutover::DoneElsewhere;
        return Err(CtlError::NotFound(
            "no migration is in progress: all selected topics have been switched".to_owned(),
        ));
    }
    let mut remarks = migration.prepare(&copies, &PrepareArgs::default())?;
    let names: Vec<&str> = copies.iter().map(|topic| topic.old.name.as_str()).collect();
    let mut access = access::copy(migration, &names, false);
    remarks.append(&mut access.remarks);
    migration.board.set_coverage(if args.no_check { Coverage::TailAndNew } else { Coverage::Unverified });
    migration.board.begin_checks();
    let mut telling = Telling::new(out, is_json);
    for remark in remarks {
        telling.event(&remark, "remark", json!({ "text": remark }))?;
    }
    access.require_complete()?;
    migration.copy_while(|migration| {
        let quiet_since = wait_until_still(migration, &planned, args, cutover, &mut telling)?;
        let with_schemas = (!args.no_schemas).then_some(&names[..]);
        import_schemas(migration, with_schemas, schema::Stage::BeforeSwitch, &mut telling)?;
        switch(migration, &planned, &copies, quiet_since, cutover, &mut telling)?;
        import_schemas(migration, with_schemas, schema::Stage::AfterSwitch, &mut telling)
    })
}

fn import_schemas(
    migration: &mut Migration<'_>,
    copied: Option<&[&str]>,
    stage: schema::Stage,
    telling: &mut Telling<'_>,
) -> Result<(), CtlError> {
    let Some(copied) = copied else { return Ok(()) };
    let remarks = schema::migrate(&mut migration.old, &mut migration.new, copied, stage)?;
    remarks.iter().try_for_each(|remark| telling.event(remark, "remark", json!({ "text": remark })))
}

/// Waits until the source topics are idle, fully copied and verified, and have no active consumers. Returns
/// when they last received records.
fn wait_until_still(
    migration: &mut Migration<'_>,
    planned: &[Planned],
    args: &FinishArgs,
    cutover: &mut Cutover,
    telling: &mut Telling<'_>,
) -> Result<Instant, CtlError> {
    let begun = Instant::now();
    let (quiet, wait) = (Duration::from_secs(args.quiet), Duration::from_secs(args.wait));
    // While the source topics are idle, any progress in copying or verifying restarts the timeout.
    let (mut waits_since, mut copied) = (begun, 0);
    let (mut is_confirming, mut topics_checked) = (false, begun);
    loop {
        telling.warn_of_deleted(&migration.board)?;
        if migration.is_interrupted() {
            return Err(CtlError::Refused("interrupted".to_owned()));
        }
        migration.require_no_failure()?;
        if !migration.board.partitions().values().any(Copying::is_going_on) {
            *cutover = Cutover::DoneElsewhere;
            return Err(CtlError::Refused("another process has already switched the topics".to_owned()));
        }
        let moving = topics_where(migration, |one| one.moved.elapsed() < quiet);
        let open = topics_where(migration, |one| one.stable < one.end);
        let behind = topics_where(migration, |one| one.copied != Some(one.end));
        let unverified = topics_where(migration, |one| one.copied == Some(one.end) && !one.is_verified());
        // A deleted source topic would stay unverified until the timeout.
        if !unverified.is_empty() && topics_checked.elapsed() >= TOPIC_CHECK_INTERVAL {
            match source_changes::check_topics(migration, planned, *cutover) {
                Err(CtlError::Client(error)) if error.is_retriable() => migration.old.reset(),
                result => drop(result?),
            }
            topics_checked = Instant::now();
        }
        let mut reasons = Vec::new();
        let mut add = |topics: &BTreeSet<String>, one: &str, many: &str| {
            if !topics.is_empty() {
                let names: Vec<&str> = topics.iter().map(String::as_str).collect();
                reasons.push(names_text(&names, one, many));
            }
        };
        add(&moving, "topic is still receiving records", "topics are still receiving records");
        add(&open, "topic has an open transaction", "topics have open transactions");
        add(&behind, "topic is not fully copied", "topics are not fully copied");
        add(&unverified, "topic is not fully verified", "topics are not fully verified");
        is_confirming &= moving.is_empty();
        let limit = match moving.is_empty() && open.is_empty() && !reasons.is_empty() {
            true => {
                let now: i64 =
                    migration.board.partitions().values().map(|one| one.position() + one.checked()).sum();
                if now != copied {
                    (waits_since, copied) = (Instant::now(), now);
                }
                wait.max(STALLED)
            }
            false => wait,
        };
        if reasons.is_empty() {
            let groups = migration.sync_groups()?;
            let used = |group: &&GroupState| group.is_used_in_old && !args.ignore_consumers;
            let used: BTreeSet<String> = groups.iter().filter(used).map(|group| group.id.clone()).collect();
            if used.is_empty() {
                let mut partitions = migration.board.partitions();
                if is_confirming {
                    return Ok(partitions.values().map(|one| one.moved).max().unwrap_or(begun));
                }
                // The source may have replaced records during the wait without a change of its end offsets.
                partitions.values_mut().for_each(|one| one.unconfirmed_since = Some(Instant::now()));
                (is_confirming, waits_since) = (true, Instant::now());
                continue;
            }
            is_confirming = false;
            let names: Vec<&str> = used.iter().map(String::as_str).collect();
            reasons.push(names_text(
                &names,
                "group still has active members",
                "groups still have active members",
            ));
        }
        let reasons = reasons.join("; ");
        if waits_since.elapsed() >= limit {
            return Err(CtlError::Refused(format!(
                "the source cluster is still in use after {} s: {reasons}; use --wait to wait longer",
                args.wait
            )));
        }
        telling.progress(&format!("waiting: {reasons}"));
        sleep(LOOK);
    }
}

fn topics_where(migration: &Migration<'_>, holds: impl Fn(&Copying) -> bool) -> BTreeSet<String> {
    let partitions = migration.board.partitions();
    let found = partitions.iter().filter(|(_, one)| one.is_going_on() && holds(one));
    found.map(|(partition, _)| partition.topic.clone()).collect()
}

/// Fails if another process has recorded a mismatch, which the switch would erase.
fn require_no_mismatch(
    migration: &mut Migration<'_>,
    copies: &[Planned],
    names: &[&str],
) -> Result<(), CtlError> {
    let mut marks = migration.new.config_in_topics(names, MIGRATION_SOURCE)?;
    for topic in copies {
        let mark = marks.remove(&topic.old.name).expect("a result for each requested topic")?;
        if let Mark::Diverged(mismatch) = Mark::of(mark.as_deref(), &topic.source) {
            return Err(CtlError::Data(mismatch.message(&topic.old.name)));
        }
    }
    Ok(())
}

fn switch(
    migration: &mut Migration<'_>,
    planned: &[Planned],
    copies: &[Planned],
    quiet_since: Instant,
    cutover: &mut Cutover,
    telling: &mut Telling<'_>,
) -> Result<(), CtlError> {
    telling.warn_of_deleted(&migration.board)?;
    let begun = Instant::now();
    source_changes::check(migration, planned, *cutover)?;
    let names: Vec<&str> = copies.iter().map(|topic| topic.old.name.as_str()).collect();
    migration.require_no_failure()?;
    require_no_mismatch(migration, copies, &names)?;
    *cutover = Cutover::Requested;
    migration.new.unset_in_topics(&names, MIGRATION_SOURCE)?;
    *cutover = Cutover::Done;
    for one in migration.board.partitions().values_mut() {
        one.ended.get_or_insert(Ended::Switched);
    }
    let (took, still) = (begun.elapsed(), quiet_since.elapsed());
    // Nothing locks the source cluster, so it may have changed since the first check.
    source_changes::check(migration, planned, *cutover)?;
    let line = format!(
        "switched {} in {:.1} s; writes were paused for {:.1} s. Restart producers and consumers with bootstrap servers {}",
        count_text(copies.len(), "topic"),
        took.as_secs_f64(),
        still.as_secs_f64(),
        migration.new_side.address()
    );
    let fields = json!({
        "topics": names, "seconds": took.as_secs_f64(), "still_seconds": still.as_secs_f64(),
    });
    telling.event(&line, "finished", fields)
}
