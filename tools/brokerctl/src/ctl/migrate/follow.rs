//! `brokerctl migrate`: copies the existing records, verifies them, and then follows new records until the
//! topics are switched.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write, stderr};
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::client::text::printable;
use serde_json::{Value, json};

use super::board::{Board, Copying, Coverage, Ended};
use super::configs::CarriedConfig;
use super::groups::GroupState;
use super::migration::Migration;
use super::pace::{Pace, time_text};
use super::plan::{self, Planned, TopicState};
use super::{PrepareArgs, RunArgs, access, failed, skipped};
use crate::client::TopicPartition;
use crate::ctl::CtlError;
use crate::ctl::schema;
use crate::ctl::table::{bytes_text, cell, count_text, write_table};

const LOOK: Duration = Duration::from_millis(200);
/// The interval between progress lines if standard error is not a terminal.
const LINE: Duration = Duration::from_secs(30);
/// The interval between copies of committed offsets.
const GROUPS: Duration = Duration::from_secs(5);
/// The interval between scans for new topics and partitions.
const TOPICS: Duration = Duration::from_secs(30);
/// The copies count as caught up once they reach the source's end offsets within this time of sampling them.
const CLOSE: Duration = Duration::from_secs(5);

/// Writes events to standard output, as text or JSON, and the progress line to standard error.
pub struct Telling<'o> {
    out: &'o mut dyn Write,
    is_json: bool,
    is_drawn: bool,
    drawn: Instant,
}

impl<'o> Telling<'o> {
    pub fn new(out: &'o mut dyn Write, is_json: bool) -> Telling<'o> {
        Telling { out, is_json, is_drawn: false, drawn: Instant::now() }
    }

    /// Reports an event: `line` in text mode, or `fields` with the name `event` in JSON mode.
    pub fn event(&mut self, line: &str, event: &str, mut fields: Value) -> Result<(), CtlError> {
        self.wipe();
        fields["event"] = event.into();
        let line = if self.is_json { fields.to_string() } else { printable(line).into_owned() };
        writeln!(self.out, "{line}").and_then(|()| self.out.flush()).map_err(CtlError::stdout)
    }

    /// Warns of the records that the source has deleted before they were copied, since the last call.
    pub fn warn_of_deleted(&mut self, board: &Board) -> Result<(), CtlError> {
        for (partition, offsets) in board.take_deleted() {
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
    pub fn progress(&mut self, line: &str) {
        let is_terminal = stderr().is_terminal();
        if !is_terminal && self.drawn.elapsed() < LINE {
            return;
        }
        let line = printable(line);
        // Progress output is best effort.
        let _ = match is_terminal {
            true => write!(stderr(), "\r\x1b[K{line}"),
            false => writeln!(stderr(), "{line}"),
        };
        (self.is_drawn, self.drawn) = (is_terminal, Instant::now());
    }

    fn wipe(&mut self) {
        if std::mem::take(&mut self.is_drawn) {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}

impl Drop for Telling<'_> {
    fn drop(&mut self) {
        self.wipe();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Copying,
    Checking,
    Following,
}

/// Prints the plan without changing anything.
pub fn dry_run(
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
    planned: &[Planned],
    args: &RunArgs,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let sizes = migration.sizes(&planned.iter().collect::<Vec<_>>());
    let mut rows = Vec::new();
    for topic in planned {
        let bytes: u64 = topic.old.topic_partitions().filter_map(|partition| sizes.get(&partition)).sum();
        let replicas = args.prepare.replication_factor.unwrap_or_else(|| migration.replicas_of(&topic.old));
        let configs = match is_copied(topic, &args.prepare) {
            true => plan::configs_to_carry(&mut migration.old, &mut migration.new, topic, replicas)?,
            false => Vec::new(),
        };
        rows.push((topic, bytes, replicas, configs));
    }
    let mut access = access::copy(migration, &copied_names(planned, &args.prepare), true);
    let verdict = match access.require_protected() {
        Err(error) => Some(format!("warning: 'migrate' would fail: {error}")),
        Ok(()) => {
            access.require_complete().err().map(|error| format!("warning: 'finish' would fail: {error}"))
        }
    };
    access.remarks.extend(verdict);
    access.remarks.extend(check_schemas(migration, &copied_names(planned, &args.prepare)));
    if is_json {
        for warning in access.remarks.iter().filter(|remark| remark.starts_with("warning: ")) {
            notice!("brokerctl: {}", printable(warning));
        }
        let config_json = |config: &CarriedConfig| {
            json!({
                "name": config.name, "value": config.value, "source": config.source,
                "replaces": config.replaces, "todo": config.json_action(),
            })
        };
        let rows = rows.iter().map(|(topic, bytes, replicas, configs)| {
            json!({
                "topic": topic.old.name, "partitions": topic.old.partitions.len(), "bytes": bytes,
                "replication_factor": replicas, "todo": action(topic, &args.prepare).0,
                "configs": configs.iter().map(config_json).collect::<Value>(),
            })
        });
        return writeln!(out, "{}", Value::from_iter(rows)).map_err(CtlError::stdout);
    }
    let cells = rows.iter().map(|(topic, bytes, replicas, _)| {
        let partitions = topic.old.partitions.len().to_string();
        vec![
            topic.old.name.clone(),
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
            vec![topic.old.name.clone(), name, value, cell(config.replaces.as_ref()), config.action()]
        })
    });
    let configs: Vec<Vec<String>> = configs.collect();
    if !configs.is_empty() {
        let header = ["TOPIC", "CONFIG", "SOURCE VALUE", "TARGET VALUE", "ACTION"];
        writeln!(out).and_then(|()| write_table(out, &header, &configs)).map_err(CtlError::stdout)?;
    }
    for remark in access.remarks {
        writeln!(out, "{}", printable(&remark)).map_err(CtlError::stdout)?;
    }
    writeln!(out, "No changes were made.").map_err(CtlError::stdout)
}

/// Returns notes on how `finish` will handle the source's schemas.
fn check_schemas(migration: &mut Migration<'_>, copied: &[&str]) -> Vec<String> {
    let checked = schema::migrate(&mut migration.old, &mut migration.new, copied, schema::Stage::Start);
    checked.unwrap_or_else(|error| vec![format!("warning: 'migrate finish' {error}")])
}

fn is_copied(topic: &Planned, args: &PrepareArgs) -> bool {
    match topic.state {
        TopicState::Missing | TopicState::Copy => true,
        TopicState::Empty => args.into_empty,
        TopicState::Own | TopicState::Diverged(_) | TopicState::Other(_) => false,
    }
}

fn copied_names<'p>(planned: &'p [Planned], args: &PrepareArgs) -> Vec<&'p str> {
    planned.iter().filter(|topic| is_copied(topic, args)).map(|topic| topic.old.name.as_str()).collect()
}

/// The migration's action for a topic: the stable value of the JSON field `todo`, and the table cell.
fn action(topic: &Planned, args: &PrepareArgs) -> (&'static str, &'static str) {
    match topic.state {
        TopicState::Missing => ("create and copy", "create and copy"),
        TopicState::Empty if args.into_empty => ("copy into the empty topic", "copy into the empty topic"),
        TopicState::Empty => (
            "leave alone: it exists; --into-empty copies into it",
            "skip: the target topic exists; use --into-empty",
        ),
        TopicState::Copy => ("go on", "resume"),
        TopicState::Own => {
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
pub fn run(
    migration: &mut Migration<'_>,
    args: &RunArgs,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let planned = migration.plan()?;
    let mut remarks = migration.prepare(&planned, &args.prepare)?;
    let mut access = access::copy(migration, &copied_names(&planned, &args.prepare), false);
    remarks.append(&mut access.remarks);
    let mut telling = Telling::new(out, is_json);
    for remark in remarks {
        telling.event(&remark, "remark", json!({ "text": remark }))?;
    }
    access.require_protected()?;
    for remark in check_schemas(migration, &copied_names(&planned, &args.prepare)) {
        telling.event(&remark, "remark", json!({ "text": remark }))?;
    }
    let partitions = migration.board.partitions().len();
    if partitions == 0 {
        return Err(CtlError::NotFound(
            "no topics to copy; 'brokerctl migrate status' shows the state of each topic".to_owned(),
        ));
    }
    let topics: BTreeSet<String> =
        migration.board.partitions().keys().map(|partition| partition.topic.clone()).collect();
    let bytes: f64 = migration.board.partitions().values().map(|one| weight(one, one.end - one.start)).sum();
    let line = format!(
        "copying {} with {} ({}) from {} to {}",
        count_text(topics.len(), "topic"),
        count_text(partitions, "partition"),
        bytes_text(bytes as u64),
        migration.old_side.address(),
        migration.new_side.address()
    );
    telling.event(
        &line,
        "begun",
        json!({ "topics": topics.len(), "partitions": partitions, "bytes": bytes as u64 }),
    )?;
    if args.no_check {
        migration.board.set_coverage(Coverage::Tail);
        migration.board.begin_checks();
    }
    migration.copy_while(|migration| Watch::new(args, telling).run(migration))?;
    let names = planned.iter().filter(|topic| args.once && !is_copied(topic, &args.prepare));
    let names: Vec<&str> = names.map(|topic| topic.old.name.as_str()).collect();
    skipped::check(&mut migration.old, &mut migration.new, &names).map_err(|cause| CtlError::WithOutcome {
        cause: Box::new(cause),
        outcome: "only the other topics were copied",
    })
}

fn weight(copying: &Copying, offsets: i64) -> f64 {
    offsets.max(0) as f64 * copying.bytes_per_offset
}

/// The partition's verified end offset, or `None` while its checkpoint is unconfirmed.
fn confirmed(one: &Copying) -> Option<i64> {
    one.unconfirmed_since.is_none().then(|| one.checked())
}

/// Runs on the main thread while the workers copy: advances the phases, syncs groups, adds new topics and
/// reports progress.
struct Watch<'w> {
    args: &'w RunArgs,
    telling: Telling<'w>,
    phase: Phase,
    begun: Instant,
    /// The offsets that end the current phase: the source's last stable offsets at `goal_set_at`.
    goal: BTreeMap<TopicPartition, i64>,
    goal_set: Instant,
    pace: Pace,
    groups: Vec<GroupState>,
    groups_seen: Option<Instant>,
    topics_seen: Instant,
    told: BTreeSet<String>,
    /// The notes on the ACLs and quotas of the most recently discovered topics.
    access_remarks: Vec<String>,
}

impl<'w> Watch<'w> {
    fn new(args: &'w RunArgs, telling: Telling<'w>) -> Watch<'w> {
        let now = Instant::now();
        Watch {
            args,
            telling,
            phase: Phase::Copying,
            begun: now,
            goal: BTreeMap::new(),
            goal_set: now,
            pace: Pace::default(),
            groups: Vec::new(),
            groups_seen: None,
            topics_seen: now,
            told: BTreeSet::new(),
            access_remarks: Vec::new(),
        }
    }

    fn run(mut self, migration: &mut Migration<'_>) -> Result<(), CtlError> {
        self.set_goal(migration);
        loop {
            sleep(LOOK);
            self.telling.warn_of_deleted(&migration.board)?;
            if migration.is_interrupted() {
                let line = "stopped: run the same command to resume";
                self.telling.event(line, "stopped", json!({}))?;
                return match self.args.once {
                    true => Err(CtlError::Refused("interrupted: the copy is incomplete".to_owned())),
                    false => Ok(()),
                };
            }
            self.tell_trouble(migration)?;
            if !migration.board.partitions().values().any(Copying::is_going_on) {
                return self.end(migration);
            }
            if self.groups_seen.is_none_or(|seen| seen.elapsed() >= GROUPS) {
                self.look_at_groups(migration)?;
                migration.checkpoints.store(&mut migration.new, &migration.board);
            }
            if self.topics_seen.elapsed() >= TOPICS {
                self.look_for_topics(migration)?;
            }
            if self.advance(migration)? {
                // There is no later attempt, so a failure here is the command's.
                self.groups = migration.sync_groups()?;
                return self.end(migration);
            }
            let line = self.line(migration);
            self.telling.progress(&line);
        }
    }

    fn set_goal(&mut self, migration: &Migration<'_>) {
        let partitions = migration.board.partitions();
        self.goal = partitions.iter().map(|(partition, one)| (partition.clone(), one.stable)).collect();
        self.goal_set = Instant::now();
    }

    fn has_reached_goal(&self, migration: &Migration<'_>, at: impl Fn(&Copying) -> Option<i64>) -> bool {
        let partitions = migration.board.partitions();
        partitions.iter().filter(|(_, one)| one.is_going_on()).all(|(partition, one)| {
            self.goal.get(partition).is_none_or(|goal| at(one).is_some_and(|at| at >= *goal))
        })
    }

    /// The offset up to which a partition counts as copied. A copy that is longer than its source has to be
    /// examined first.
    fn copied(&self, one: &Copying) -> Option<i64> {
        one.copied.filter(|copied| *copied <= one.end && (!self.args.no_check || one.is_verified()))
    }

    /// Enters the next phase if the current one is complete. Returns whether the command is done.
    fn advance(&mut self, migration: &mut Migration<'_>) -> Result<bool, CtlError> {
        match self.phase {
            Phase::Copying if self.has_reached_goal(migration, |one| self.copied(one)) => {
                if !self.args.once && self.goal_set.elapsed() > CLOSE {
                    // The source may have grown since the goal was set.
                    self.set_goal(migration);
                    return Ok(false);
                }
                let bytes = migration.board.counts().bytes;
                let took = self.begun.elapsed();
                let line = format!("caught up after {}: {} copied", time_text(took), bytes_text(bytes));
                let fields = json!({ "bytes": bytes, "seconds": took.as_secs_f64() });
                self.telling.event(&line, "caught_up", fields)?;
                if self.args.no_check {
                    return self.follow(migration);
                }
                self.phase = Phase::Checking;
                self.set_goal(migration);
                migration.board.begin_checks();
                Ok(false)
            }
            Phase::Checking if self.has_reached_goal(migration, confirmed) => {
                self.tell_checks(migration)?;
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
            migration.old_side.address()
        );
        self.telling.event(&line, "following", json!({}))?;
        Ok(false)
    }

    fn tell_checks(&mut self, migration: &Migration<'_>) -> Result<(), CtlError> {
        let counts = migration.board.counts().clone();
        let line = match counts.different {
            0 => {
                format!("checked: {} identical in both clusters", count_text(counts.same as usize, "record"))
            }
            different => format!("check FAILED: {} different", count_text(different as usize, "record")),
        };
        let fields =
            json!({ "same": counts.same, "different": counts.different, "differences": counts.differences });
        self.telling.event(&line, "checked", fields)?;
        match counts.different {
            0 => Ok(()),
            different => migration.require_no_failure().and_then(|()| failed(&counts.differences, different)),
        }
    }

    fn tell_trouble(&mut self, migration: &Migration<'_>) -> Result<(), CtlError> {
        let troubles: BTreeSet<String> = {
            let partitions = migration.board.partitions();
            let troubles =
                partitions.iter().filter_map(|(partition, one)| match (&one.ended, &one.trouble) {
                    (Some(Ended::Failed(why)), _) => Some(format!("stopped copying {partition}: {why}")),
                    (Some(Ended::Diverged(message)), _) => {
                        Some(format!("stopped copying {}: {message}", partition.topic))
                    }
                    (None, Some(why)) => Some(format!("{}: {why}", partition.topic)),
                    _ => None,
                });
            troubles.collect()
        };
        // An error that clears and recurs is reported again.
        self.told.retain(|told| troubles.contains(told));
        for trouble in troubles {
            if self.told.insert(trouble.clone()) {
                self.telling.event(&trouble, "trouble", json!({ "text": trouble }))?;
            }
        }
        Ok(())
    }

    /// A failure is not fatal: it is reported, and the next sync retries.
    fn look_at_groups(&mut self, migration: &mut Migration<'_>) -> Result<(), CtlError> {
        match migration.sync_groups() {
            Ok(groups) => self.groups = groups,
            Err(error) => {
                let trouble = format!("cannot copy committed offsets: {error}");
                if self.told.insert(trouble.clone()) {
                    self.telling.event(&trouble, "trouble", json!({ "text": trouble }))?;
                }
            }
        }
        self.groups_seen = Some(Instant::now());
        Ok(())
    }

    /// Copies the ACLs of new topics, which the workers start on as soon as they are prepared. Removes the
    /// topics that would be exposed, and returns notes.
    fn protect(&mut self, migration: &mut Migration<'_>, new: &mut Vec<Planned>) -> Vec<String> {
        let names = copied_names(new, &self.args.prepare);
        if names.is_empty() {
            return Vec::new();
        }
        let mut access = access::copy(migration, &names, false);
        new.retain(|topic| !access.exposed.contains(&topic.old.name));
        let refusal = access.require_protected().err();
        access.remarks.extend(refusal.map(|error| format!("warning: cannot add new topics: {error}")));
        let known = std::mem::replace(&mut self.access_remarks, access.remarks.clone());
        access.remarks.retain(|remark| !known.contains(remark));
        access.remarks
    }

    fn look_for_topics(&mut self, migration: &mut Migration<'_>) -> Result<(), CtlError> {
        self.topics_seen = Instant::now();
        let known: BTreeMap<String, usize> = {
            let partitions = migration.board.partitions();
            partitions.keys().fold(BTreeMap::new(), |mut known, partition| {
                *known.entry(partition.topic.clone()).or_default() += 1;
                known
            })
        };
        let is_new = |topic: &Planned| {
            known.get(&topic.old.name).is_none_or(|partitions| *partitions < topic.old.partitions.len())
                && !matches!(topic.state, TopicState::Own | TopicState::Empty)
        };
        let found = migration.plan().and_then(|planned| {
            let mut new: Vec<Planned> = planned.into_iter().filter(is_new).collect();
            for remark in self.protect(migration, &mut new) {
                self.telling.event(&remark, "remark", json!({ "text": remark }))?;
            }
            let names = new.iter().map(|topic| topic.old.name.clone()).collect::<Vec<_>>();
            migration.prepare(&new, &self.args.prepare).map(|remarks| (names, remarks))
        });
        match found {
            Ok((names, remarks)) => {
                for name in names {
                    self.telling.event(
                        &format!("{name}: added to the migration"),
                        "topic",
                        json!({ "topic": name }),
                    )?;
                }
                remarks
                    .into_iter()
                    .try_for_each(|remark| self.telling.event(&remark, "remark", json!({ "text": remark })))
            }
            // The next scan retries.
            Err(CtlError::Client(error)) if error.is_retriable() => {
                migration.old.reset();
                migration.new.reset();
                Ok(())
            }
            Err(error) => {
                let trouble = format!("cannot add new topics: {error}");
                match self.told.insert(trouble.clone()) {
                    true => self.telling.event(&trouble, "trouble", json!({ "text": trouble })),
                    false => Ok(()),
                }
            }
        }
    }

    fn line(&mut self, migration: &Migration<'_>) -> String {
        let (mut left, mut all, mut behind) = (0.0, 0.0, 0);
        for one in migration.board.partitions().values().filter(|one| one.is_going_on()) {
            let at = if self.phase == Phase::Checking { one.checked() } else { one.position() };
            left += weight(one, one.stable - at);
            all += weight(one, one.stable - one.start);
            behind += one.behind();
        }
        if self.phase == Phase::Following {
            let in_use = self.groups.iter().filter(|group| group.is_used_in_new).count();
            return format!(
                "following: {behind} records behind; {}, {in_use} active in the target cluster",
                count_text(self.groups.len(), "group")
            );
        }
        self.pace.note(Instant::now(), left);
        let done = if all > 0.0 { ((all - left) / all * 100.0).clamp(0.0, 100.0) } else { 100.0 };
        let what = if self.phase == Phase::Checking { "checking" } else { "copying" };
        let time =
            self.pace.time_left().map(|time| format!("  {} left", time_text(time))).unwrap_or_default();
        format!(
            "{what}  {done:.0} %  {} of {}{time}",
            bytes_text((all - left) as u64),
            bytes_text(all as u64)
        )
    }

    fn end(mut self, migration: &Migration<'_>) -> Result<(), CtlError> {
        self.telling.warn_of_deleted(&migration.board)?;
        if self.phase == Phase::Checking && migration.board.counts().different > 0 {
            self.tell_checks(migration)?;
        }
        migration.require_no_failure()?;
        match self.args.once {
            true => {
                let groups = self.groups.len();
                let line = format!(
                    "done, including the offsets of {}; later records are not copied",
                    count_text(groups, "group")
                );
                self.telling.event(&line, "done", json!({ "groups": groups }))
            }
            false => self.telling.event("all topics have been switched", "switched", json!({})),
        }
    }
}
