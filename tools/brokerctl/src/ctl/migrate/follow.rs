//! `brokerctl migrate`: copies the existing records, verifies them, and then follows new records until the
//! topics are switched.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write, stderr};
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::client::text::printable;
use protocol::status::{self, StatusLine};
use serde_json::{Value, json};

use super::configs::ConfigToCopy;
use super::eta::EtaEstimator;
use super::groups::GroupState;
use super::migration::Migration;
use super::plan::{self, PlannedTopic, TopicState};
use super::tracker::{Coverage, PartitionProgress, ProgressTracker, StopReason};
use super::{PrepareArgs, RunArgs, access, fail_on_problems, skipped};
use crate::client::TopicPartition;
use crate::ctl::CtlError;
use crate::ctl::schema;
use crate::ctl::table::{bytes_text, cell, count_text, write_table};
use crate::ctl::time::duration_text;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval between progress lines if standard error is not a terminal.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The interval between copies of committed offsets.
const GROUP_SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between scans for new topics and partitions.
const TOPIC_SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// The copies count as caught up once they reach the source's end offsets within this time of sampling them.
const CAUGHT_UP_THRESHOLD: Duration = Duration::from_secs(5);

/// Writes events to standard output, as text or JSON, and the progress line to standard error.
pub(crate) struct Reporter<'o> {
    out: &'o mut dyn Write,
    is_json: bool,
    status: StatusLine,
    logged_at: Instant,
}

impl<'o> Reporter<'o> {
    pub(crate) fn new(out: &'o mut dyn Write, is_json: bool) -> Reporter<'o> {
        Reporter { out, is_json, status: StatusLine::default(), logged_at: Instant::now() }
    }

    /// Reports an event: `line` in text mode, or `fields` with the name `event` in JSON mode.
    pub(crate) fn event(&mut self, line: &str, event: &str, mut fields: Value) -> Result<(), CtlError> {
        self.status.clear();
        fields["event"] = event.into();
        let line = if self.is_json { fields.to_string() } else { printable(line).into_owned() };
        writeln!(self.out, "{line}").and_then(|()| self.out.flush()).map_err(CtlError::stdout)
    }

    /// Warns of the records that the source has deleted before they were copied, since the last call.
    pub(crate) fn warn_of_deleted(&mut self, tracker: &ProgressTracker) -> Result<(), CtlError> {
        for (partition, offsets) in tracker.take_deleted() {
            let (first, last) = (offsets.start, offsets.end - 1);
            let line = format!(
                "warning: {partition}: offsets {first} to {last} were deleted in the source cluster before they were copied"
            );
            let fields = json!({
                "topic": partition.topic, "partition": partition.partition,
                "first_offset": first, "last_offset": last, "text": line,
            });
            self.event(&line, "records_deleted", fields)?;
        }
        Ok(())
    }

    /// Redraws the progress line on a terminal, and otherwise prints it periodically.
    pub(crate) fn progress(&mut self, line: &str) {
        if stderr().is_terminal() {
            self.status.draw(line);
        } else if self.logged_at.elapsed() >= PROGRESS_LOG_INTERVAL {
            status::print(&format!("{}\n", printable(line)));
            self.logged_at = Instant::now();
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Copying,
    Verifying,
    Following,
}

/// Prints the plan without changing anything.
pub(crate) fn dry_run(
    migration: &mut Migration<'_>,
    args: &RunArgs,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let planned = migration.plan()?;
    show_plan(migration, &planned, args, is_json, out)?;
    plan::require_no_problem(&planned)
}

fn show_plan(
    migration: &mut Migration<'_>,
    planned: &[PlannedTopic],
    args: &RunArgs,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let sizes = migration.sizes(&planned.iter().collect::<Vec<_>>());
    let mut rows = Vec::new();
    for (topic, replicas) in planned.iter().zip(migration.replication_factors(planned, &args.prepare)) {
        let bytes: u64 =
            topic.source_topic.topic_partitions().filter_map(|partition| sizes.get(&partition)).sum();
        let configs = match is_copied(topic, &args.prepare) {
            true => plan::configs_to_copy(&mut migration.source, &mut migration.target, topic, replicas)?,
            false => Vec::new(),
        };
        rows.push((topic, bytes, replicas, configs));
    }
    let mut access = access::copy(migration, &copied_names(planned, &args.prepare), true);
    let access_warning = match access.require_protected() {
        Err(error) => Some(format!("warning: 'migrate' would fail: {error}")),
        Ok(()) => {
            access.require_complete().err().map(|error| format!("warning: 'finish' would fail: {error}"))
        }
    };
    access.notes.extend(access_warning);
    access.notes.extend(check_schemas(migration, &copied_names(planned, &args.prepare)));
    if is_json {
        for warning in access.notes.iter().filter(|note| note.starts_with("warning: ")) {
            notice!("brokerctl: {}", printable(warning));
        }
        let config_json = |config: &ConfigToCopy| {
            json!({
                "name": config.name, "value": config.value, "source": config.source,
                "replaces": config.replaces, "todo": config.json_action(),
            })
        };
        let rows = rows.iter().map(|(topic, bytes, replicas, configs)| {
            json!({
                "topic": topic.source_topic.name, "partitions": topic.source_topic.partitions.len(), "bytes": bytes,
                "replication_factor": replicas, "todo": action(topic, &args.prepare).0,
                "configs": configs.iter().map(config_json).collect::<Value>(),
            })
        });
        return writeln!(out, "{}", Value::from_iter(rows)).map_err(CtlError::stdout);
    }
    let cells = rows.iter().map(|(topic, bytes, replicas, _)| {
        let partitions = topic.source_topic.partitions.len().to_string();
        vec![
            topic.source_topic.name.clone(),
            partitions,
            replicas.to_string(),
            bytes_text(*bytes),
            action(topic, &args.prepare).1.to_owned(),
        ]
    });
    let header = ["TOPIC", "PARTITIONS", "REPLICATION FACTOR", "SIZE", "ACTION"];
    write_table(out, &header, &cells.collect::<Vec<_>>()).map_err(CtlError::stdout)?;
    let configs = rows.iter().flat_map(|(topic, _, _, configs)| {
        configs.iter().map(|config| {
            let (name, value) = (config.name.clone(), config.value.clone());
            vec![
                topic.source_topic.name.clone(),
                name,
                value,
                cell(config.replaces.as_ref()),
                config.action(),
            ]
        })
    });
    let configs: Vec<Vec<String>> = configs.collect();
    if !configs.is_empty() {
        let header = ["TOPIC", "CONFIG", "SOURCE VALUE", "TARGET VALUE", "ACTION"];
        writeln!(out).and_then(|()| write_table(out, &header, &configs)).map_err(CtlError::stdout)?;
    }
    for note in access.notes {
        writeln!(out, "{}", printable(&note)).map_err(CtlError::stdout)?;
    }
    writeln!(out, "No changes were made.").map_err(CtlError::stdout)
}

/// Returns notes on how `finish` will handle the source's schemas.
fn check_schemas(migration: &mut Migration<'_>, copied: &[&str]) -> Vec<String> {
    let checked = schema::migrate(&mut migration.source, &mut migration.target, copied, schema::Stage::Start);
    checked.unwrap_or_else(|error| vec![format!("warning: 'migrate finish' {error}")])
}

fn is_copied(topic: &PlannedTopic, args: &PrepareArgs) -> bool {
    match topic.state {
        TopicState::Missing | TopicState::Copy => true,
        TopicState::Empty => args.into_empty,
        TopicState::Independent | TopicState::Diverged(_) | TopicState::Other(_) => false,
    }
}

fn copied_names<'p>(planned: &'p [PlannedTopic], args: &PrepareArgs) -> Vec<&'p str> {
    planned
        .iter()
        .filter(|topic| is_copied(topic, args))
        .map(|topic| topic.source_topic.name.as_str())
        .collect()
}

/// The migration's action for a topic: the stable value of the JSON field `todo`, and the table cell.
fn action(topic: &PlannedTopic, args: &PrepareArgs) -> (&'static str, &'static str) {
    match topic.state {
        TopicState::Missing => ("create and copy", "create and copy"),
        TopicState::Empty if args.into_empty => ("copy into the empty topic", "copy into the empty topic"),
        TopicState::Empty => (
            "leave alone: it exists; --into-empty copies into it",
            "skip: the target topic exists; use --into-empty",
        ),
        TopicState::Copy => ("go on", "resume"),
        TopicState::Independent => {
            ("leave alone: it has records of its own", "skip: the target topic has its own records")
        }
        TopicState::Diverged(_) => {
            ("refuse: it differs from its source", "fail: the copy differs from its source")
        }
        TopicState::Other(_) => {
            ("refuse: it is a copy of another topic", "fail: the target is a copy of another topic")
        }
    }
}

/// Runs the copy, verification and follow phases.
pub(crate) fn run(
    migration: &mut Migration<'_>,
    args: &RunArgs,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let planned = migration.plan()?;
    let mut notes = migration.prepare(&planned, &args.prepare)?;
    let mut access = access::copy(migration, &copied_names(&planned, &args.prepare), false);
    notes.append(&mut access.notes);
    let mut reporter = Reporter::new(out, is_json);
    for note in notes {
        reporter.event(&note, "remark", json!({ "text": note }))?;
    }
    access.require_protected()?;
    for note in check_schemas(migration, &copied_names(&planned, &args.prepare)) {
        reporter.event(&note, "remark", json!({ "text": note }))?;
    }
    let partitions = migration.tracker.partitions().len();
    if partitions == 0 {
        return Err(CtlError::NotFound(
            "no topics to copy; 'brokerctl migrate status' shows the state of each topic".to_owned(),
        ));
    }
    let topics: BTreeSet<String> =
        migration.tracker.partitions().keys().map(|partition| partition.topic.clone()).collect();
    let bytes: f64 = migration
        .tracker
        .partitions()
        .values()
        .map(|progress| estimated_bytes(progress, progress.end - progress.start))
        .sum();
    let line = format!(
        "copying {} with {} ({}) from {} to {}",
        count_text(topics.len(), "topic"),
        count_text(partitions, "partition"),
        bytes_text(bytes as u64),
        migration.source_endpoint.address(),
        migration.target_endpoint.address()
    );
    reporter.event(
        &line,
        "begun",
        json!({ "topics": topics.len(), "partitions": partitions, "bytes": bytes as u64 }),
    )?;
    if args.no_check {
        migration.tracker.set_coverage(Coverage::Tail);
        migration.tracker.start_verifying();
    }
    migration.copy_while(|migration| Monitor::new(args, reporter).run(migration))?;
    let names = planned.iter().filter(|topic| args.once && !is_copied(topic, &args.prepare));
    let names: Vec<&str> = names.map(|topic| topic.source_topic.name.as_str()).collect();
    skipped::check(&mut migration.source, &mut migration.target, &names).map_err(|cause| {
        CtlError::WithOutcome { cause: Box::new(cause), outcome: "only the other topics were copied" }
    })
}

fn estimated_bytes(progress: &PartitionProgress, offsets: i64) -> f64 {
    offsets.max(0) as f64 * progress.bytes_per_offset
}

/// The partition's verified end offset, or `None` while its checkpoint is unconfirmed.
fn confirmed_offset(progress: &PartitionProgress) -> Option<i64> {
    progress.unconfirmed_since.is_none().then(|| progress.verified_end())
}

/// Runs on the main thread while the workers copy: advances the phases, syncs groups, adds new topics and
/// reports progress.
struct Monitor<'w> {
    args: &'w RunArgs,
    reporter: Reporter<'w>,
    phase: Phase,
    started_at: Instant,
    /// The offsets that end the current phase: the source's last stable offsets at `goal_set_at`.
    goal: BTreeMap<TopicPartition, i64>,
    goal_set_at: Instant,
    eta: EtaEstimator,
    groups: Vec<GroupState>,
    last_group_sync: Option<Instant>,
    last_topic_scan: Instant,
    reported: BTreeSet<String>,
    /// The notes on the ACLs and quotas of the most recently discovered topics.
    access_notes: Vec<String>,
}

impl<'w> Monitor<'w> {
    fn new(args: &'w RunArgs, reporter: Reporter<'w>) -> Monitor<'w> {
        let now = Instant::now();
        Monitor {
            args,
            reporter,
            phase: Phase::Copying,
            started_at: now,
            goal: BTreeMap::new(),
            goal_set_at: now,
            eta: EtaEstimator::default(),
            groups: Vec::new(),
            last_group_sync: None,
            last_topic_scan: now,
            reported: BTreeSet::new(),
            access_notes: Vec::new(),
        }
    }

    fn run(mut self, migration: &mut Migration<'_>) -> Result<(), CtlError> {
        self.set_goal(migration);
        loop {
            sleep(POLL_INTERVAL);
            self.reporter.warn_of_deleted(&migration.tracker)?;
            if migration.is_interrupted() {
                let line = "stopped: run the same command to resume";
                self.reporter.event(line, "stopped", json!({}))?;
                return match self.args.once {
                    true => Err(CtlError::Rejected("interrupted: the copy is incomplete".to_owned())),
                    false => Ok(()),
                };
            }
            self.report_errors(migration)?;
            if !migration.tracker.partitions().values().any(PartitionProgress::is_active) {
                return self.finish(migration);
            }
            if self.last_group_sync.is_none_or(|last| last.elapsed() >= GROUP_SYNC_INTERVAL) {
                self.sync_groups(migration)?;
                migration.checkpoints.store(&mut migration.target, &migration.tracker);
            }
            if self.last_topic_scan.elapsed() >= TOPIC_SCAN_INTERVAL {
                self.scan_topics(migration)?;
            }
            if self.advance(migration)? {
                // There is no later attempt, so a failure here is the command's.
                self.groups = migration.sync_groups()?;
                return self.finish(migration);
            }
            let line = self.progress_line(migration);
            self.reporter.progress(&line);
        }
    }

    fn set_goal(&mut self, migration: &Migration<'_>) {
        let partitions = migration.tracker.partitions();
        self.goal = partitions
            .iter()
            .map(|(partition, progress)| (partition.clone(), progress.last_stable))
            .collect();
        self.goal_set_at = Instant::now();
    }

    fn has_reached_goal(
        &self,
        migration: &Migration<'_>,
        offset_of: impl Fn(&PartitionProgress) -> Option<i64>,
    ) -> bool {
        let partitions = migration.tracker.partitions();
        partitions.iter().filter(|(_, progress)| progress.is_active()).all(|(partition, progress)| {
            self.goal
                .get(partition)
                .is_none_or(|goal| offset_of(progress).is_some_and(|offset| offset >= *goal))
        })
    }

    /// The offset up to which a partition counts as copied. A copy that is longer than its source has to be
    /// examined first.
    fn copied_offset(&self, progress: &PartitionProgress) -> Option<i64> {
        progress
            .target_end
            .filter(|copied| *copied <= progress.end && (!self.args.no_check || progress.is_verified()))
    }

    /// Enters the next phase if the current one is complete. Returns whether the command is done.
    fn advance(&mut self, migration: &mut Migration<'_>) -> Result<bool, CtlError> {
        match self.phase {
            Phase::Copying if self.has_reached_goal(migration, |progress| self.copied_offset(progress)) => {
                if !self.args.once && self.goal_set_at.elapsed() > CAUGHT_UP_THRESHOLD {
                    // The source may have grown since the goal was set.
                    self.set_goal(migration);
                    return Ok(false);
                }
                let bytes = migration.tracker.counts().bytes;
                let elapsed = self.started_at.elapsed();
                let line =
                    format!("caught up after {}: {} copied", duration_text(elapsed), bytes_text(bytes));
                let fields = json!({ "bytes": bytes, "seconds": elapsed.as_secs_f64() });
                self.reporter.event(&line, "caught_up", fields)?;
                if self.args.no_check {
                    return self.follow(migration);
                }
                self.phase = Phase::Verifying;
                self.set_goal(migration);
                migration.tracker.start_verifying();
                Ok(false)
            }
            Phase::Verifying if self.has_reached_goal(migration, confirmed_offset) => {
                self.report_verification(migration)?;
                self.follow(migration)
            }
            _ => Ok(false),
        }
    }

    fn follow(&mut self, migration: &Migration<'_>) -> Result<bool, CtlError> {
        if self.args.once {
            return Ok(true);
        }
        self.phase = Phase::Following;
        let line = format!(
            "following: to switch the topics, stop the producers on {} and run 'brokerctl migrate finish' with the same options",
            migration.source_endpoint.address()
        );
        self.reporter.event(&line, "following", json!({}))?;
        Ok(false)
    }

    fn report_verification(&mut self, migration: &Migration<'_>) -> Result<(), CtlError> {
        let counts = migration.tracker.counts().clone();
        let line = match counts.different {
            0 => {
                format!(
                    "checked: {} identical in both clusters",
                    count_text(counts.identical as usize, "record")
                )
            }
            different => format!("check FAILED: {} different", count_text(different as usize, "record")),
        };
        let fields = json!({ "same": counts.identical, "different": counts.different, "differences": counts.differences });
        self.reporter.event(&line, "checked", fields)?;
        match counts.different {
            0 => Ok(()),
            different => {
                migration.require_no_failure().and_then(|()| fail_on_problems(&counts.differences, different))
            }
        }
    }

    fn report_errors(&mut self, migration: &Migration<'_>) -> Result<(), CtlError> {
        let messages: BTreeSet<String> = {
            let partitions = migration.tracker.partitions();
            let messages = partitions.iter().filter_map(|(partition, progress)| {
                match (&progress.stop_reason, &progress.last_error) {
                    (Some(StopReason::Failed(reason)), _) => {
                        Some(format!("stopped copying {partition}: {reason}"))
                    }
                    (Some(StopReason::Diverged(message)), _) => {
                        Some(format!("stopped copying {}: {message}", partition.topic))
                    }
                    (None, Some(reason)) => Some(format!("{}: {reason}", partition.topic)),
                    _ => None,
                }
            });
            messages.collect()
        };
        // An error that clears and recurs is reported again.
        self.reported.retain(|reported| messages.contains(reported));
        for message in messages {
            if self.reported.insert(message.clone()) {
                self.reporter.event(&message, "trouble", json!({ "text": message }))?;
            }
        }
        Ok(())
    }

    /// A failure is not fatal: it is reported, and the next sync retries.
    fn sync_groups(&mut self, migration: &mut Migration<'_>) -> Result<(), CtlError> {
        match migration.sync_groups() {
            Ok(groups) => self.groups = groups,
            Err(error) => {
                let message = format!("cannot copy committed offsets: {error}");
                if self.reported.insert(message.clone()) {
                    self.reporter.event(&message, "trouble", json!({ "text": message }))?;
                }
            }
        }
        self.last_group_sync = Some(Instant::now());
        Ok(())
    }

    /// Copies the ACLs of new topics, which the workers start on as soon as they are prepared. Removes the
    /// topics that would be exposed, and returns notes.
    fn copy_new_topic_acls(
        &mut self,
        migration: &mut Migration<'_>,
        new_topics: &mut Vec<PlannedTopic>,
    ) -> Vec<String> {
        let names = copied_names(new_topics, &self.args.prepare);
        if names.is_empty() {
            return Vec::new();
        }
        let mut access = access::copy(migration, &names, false);
        new_topics.retain(|topic| !access.exposed.contains(&topic.source_topic.name));
        let rejection = access.require_protected().err();
        access.notes.extend(rejection.map(|error| format!("warning: cannot add new topics: {error}")));
        let known = std::mem::replace(&mut self.access_notes, access.notes.clone());
        access.notes.retain(|note| !known.contains(note));
        access.notes
    }

    fn scan_topics(&mut self, migration: &mut Migration<'_>) -> Result<(), CtlError> {
        self.last_topic_scan = Instant::now();
        let known: BTreeMap<String, usize> = {
            let partitions = migration.tracker.partitions();
            partitions.keys().fold(BTreeMap::new(), |mut known, partition| {
                *known.entry(partition.topic.clone()).or_default() += 1;
                known
            })
        };
        let is_new = |topic: &PlannedTopic| {
            known
                .get(&topic.source_topic.name)
                .is_none_or(|partitions| *partitions < topic.source_topic.partitions.len())
                && !matches!(topic.state, TopicState::Independent | TopicState::Empty)
        };
        let result = migration.plan().and_then(|planned| {
            let mut new_topics: Vec<PlannedTopic> = planned.into_iter().filter(is_new).collect();
            for note in self.copy_new_topic_acls(migration, &mut new_topics) {
                self.reporter.event(&note, "remark", json!({ "text": note }))?;
            }
            let names = new_topics.iter().map(|topic| topic.source_topic.name.clone()).collect::<Vec<_>>();
            migration.prepare(&new_topics, &self.args.prepare).map(|notes| (names, notes))
        });
        match result {
            Ok((names, notes)) => {
                for name in names {
                    self.reporter.event(
                        &format!("{name}: added to the migration"),
                        "topic",
                        json!({ "topic": name }),
                    )?;
                }
                notes
                    .into_iter()
                    .try_for_each(|note| self.reporter.event(&note, "remark", json!({ "text": note })))
            }
            // The next scan retries.
            Err(CtlError::Client(error)) if error.is_retriable() => {
                migration.source.reset();
                migration.target.reset();
                Ok(())
            }
            Err(error) => {
                let message = format!("cannot add new topics: {error}");
                match self.reported.insert(message.clone()) {
                    true => self.reporter.event(&message, "trouble", json!({ "text": message })),
                    false => Ok(()),
                }
            }
        }
    }

    fn progress_line(&mut self, migration: &Migration<'_>) -> String {
        let (mut remaining, mut total, mut lag) = (0.0, 0.0, 0);
        for progress in migration.tracker.partitions().values().filter(|progress| progress.is_active()) {
            let offset =
                if self.phase == Phase::Verifying { progress.verified_end() } else { progress.position() };
            remaining += estimated_bytes(progress, progress.last_stable - offset);
            total += estimated_bytes(progress, progress.last_stable - progress.start);
            lag += progress.lag();
        }
        if self.phase == Phase::Following {
            let in_use = self.groups.iter().filter(|group| group.is_active_in_target).count();
            return format!(
                "following: {lag} records behind; {}, {in_use} active in the target cluster",
                count_text(self.groups.len(), "group")
            );
        }
        self.eta.record(Instant::now(), remaining);
        let percent =
            if total > 0.0 { ((total - remaining) / total * 100.0).clamp(0.0, 100.0) } else { 100.0 };
        let label = if self.phase == Phase::Verifying { "checking" } else { "copying" };
        let time =
            self.eta.time_left().map(|time| format!("  {} left", duration_text(time))).unwrap_or_default();
        format!(
            "{label}  {percent:.0} %  {} of {}{time}",
            bytes_text((total - remaining) as u64),
            bytes_text(total as u64)
        )
    }

    fn finish(mut self, migration: &Migration<'_>) -> Result<(), CtlError> {
        self.reporter.warn_of_deleted(&migration.tracker)?;
        if self.phase == Phase::Verifying && migration.tracker.counts().different > 0 {
            self.report_verification(migration)?;
        }
        migration.require_no_failure()?;
        match self.args.once {
            true => {
                let groups = self.groups.len();
                let line = format!(
                    "done, including the offsets of {}; later records are not copied",
                    count_text(groups, "group")
                );
                self.reporter.event(&line, "done", json!({ "groups": groups }))
            }
            false => self.reporter.event("all topics have been switched", "switched", json!({})),
        }
    }
}
