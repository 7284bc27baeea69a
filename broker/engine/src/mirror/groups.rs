//! Copies group offsets from the source, and settles them in a switch. The controller sends them to all shards,
//! and each coordinator writes those of its groups that differ from the stored ones.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use broker_runtime::budget::Charge;
use broker_runtime::join_all;
use coord::config::ROLE_COPY;
use coord::group::offsets::ImportProgress;
use coord::group::{GroupCoordinator, GroupRecord, GroupReply, Output};
use coord::metadata::MetadataImage;
use coord::metadata::decide::mirrors::Progress;
use coord::metadata::mirror::{
    CopiedEntry, Cut, CutEnd, GroupOffsets, Mirror, PartitionState, Phase, Problem, ProblemKind,
};
use coord::mirror::groups::to_local;
use coord::mirror::{OffsetWrite, PartitionStatus, Selection, Step, StepReport, SwitchOffsets};
use coord::names::GROUP_METADATA_TOPIC;
use coord::planted::PlantedBug;
use protocol::ErrorCode;
use protocol::messages::group_log::OffsetCommitKey;
use protocol::partitioner::partition_of_group;
use storage::{Offset, PartitionId, TopicIdPartition};

use super::MirrorHost;
use super::cuts::capture::coordinator_position;
use super::cuts::partition_ids;
use super::leader::followers_may_have_tail;
use super::source::{Source, SourceError, SourceGroups};
use super::steps;
use crate::coordinators::operations;
use crate::remote::backup::steps::{active_brokers, reaches_metadata};

const LOGGER: &str = "broker::mirror";
/// The number of passes after which all offsets are sent again, in case they were changed here.
const FULL_PASS_INTERVAL: u32 = 60;

/// The source's offsets may take this fraction (1/n) of the budget.
const BUDGET_DIVISOR: u64 = 16;
/// How many copies of them are in memory at a time.
const COPIES: usize = 4;

/// The limit of the source's group offsets.
pub(super) fn bytes_max(host: &impl MirrorHost) -> usize {
    (host.fetch_budget().total_bytes() / BUDGET_DIVISOR) as usize
}

pub(super) fn charge(host: &impl MirrorHost, groups: &[GroupOffsets]) -> Charge {
    let mut charge = host.fetch_budget().charge();
    charge.set(COPIES * GroupOffsets::total_bytes(groups));
    charge
}

/// Copies the offsets of one mirror.
#[derive(Default)]
pub(super) struct Copier {
    /// The offsets that the coordinators have confirmed, by group.
    written: BTreeMap<String, GroupOffsets>,
    passes: u32,
    charge: Option<Charge>,
}

impl Copier {
    /// Writes the offsets that have changed, limited to the high watermarks in `status`, which is ordered by id.
    /// `advance` commits a step of the mirror.
    pub(super) async fn copy<H: MirrorHost>(
        &mut self,
        host: &Rc<H>,
        name: &str,
        source: &dyn Source,
        status: &[PartitionStatus],
        advance: impl AsyncFn(Progress) -> bool,
    ) -> Result<Vec<Problem>, SourceError> {
        let mut problems = BTreeSet::new();
        let ends =
            host.image().mirrors().get(name).map(|mirror| mirror.replaced_offsets()).unwrap_or_default();
        if !ends.is_empty() {
            self.written.clear();
            match rewind(host, name, ends.clone()).await {
                true => _ = advance(Progress::OffsetsRewound(ends)).await,
                false => _ = problems.insert(write_problem("a group coordinator is unavailable")),
            }
        }
        let SourceGroups { offsets: source_groups, denied } = source.groups(bytes_max(&**host)).await?;
        self.charge = Some(charge(&**host, &source_groups));
        problems.extend(
            denied.iter().map(|group| rejection_problem(group, ErrorCode::GROUP_AUTHORIZATION_FAILED)),
        );
        let Some(mirror) = host.image().mirrors().get(name).cloned() else { return Ok(Vec::new()) };
        let selection = Selection::new(&mirror.status.definition).map_err(SourceError::Misconfigured)?;
        // In any other state, the source's offsets may refer to other records.
        let is_copying = |id| {
            mirror
                .partition(id)
                .is_some_and(|it| it.state == PartitionState::Copying && it.replaced_from.is_none())
        };
        let copied = |id| Some(PartitionStatus::find(status, id).filter(|_| is_copying(id))?.high_watermark);
        let is_unclamped = host.controller_config().planted.has(PlantedBug::CopiedOffsetsNotClamped);
        let end = |id| if is_unclamped { Some(Offset(i64::MAX)) } else { copied(id) };
        let mut groups = to_local(&mirror, &selection, &source_groups, &end);
        self.passes = (self.passes + 1) % FULL_PASS_INTERVAL;
        if self.passes == 0 {
            self.written.clear();
        }
        drop(source_groups);
        groups.retain(|group| self.written.get(&group.group) != Some(group));
        let new = new_groups(&mirror, &groups);
        if groups.is_empty()
            || !mirror.status.phase.is_copying()
            || !new.is_empty() && !advance(Progress::NewGroups(new)).await
        {
            return Ok(problems.into_iter().collect());
        }
        for group in &groups {
            self.written.remove(&group.group);
        }
        let report = write(host, name, groups.clone(), None).await;
        let image = host.image();
        for group in groups {
            if let Some(code) = report.rejected_groups.get(&group.group) {
                problems.insert(rejection_problem(&group.group, ErrorCode(*code)));
            } else if coordinator_log(&image, &group.group)
                .is_some_and(|id| report.current(&image, id).is_some())
            {
                self.written.insert(group.group.clone(), group);
            } else {
                let cause = report.error.as_deref().unwrap_or("a group coordinator is unavailable");
                problems.insert(write_problem(cause));
            }
        }
        Ok(problems.into_iter().collect())
    }
}

/// The groups that are neither in the mirror's cut, if it has one, nor recorded as copied.
fn new_groups(mirror: &Mirror, groups: &[GroupOffsets]) -> Vec<String> {
    let Some(cut) = &mirror.cut else { return Vec::new() };
    let names = groups.iter().map(|group| group.group.clone());
    names
        .filter(|name| cut.groups.binary_search_by(|known| known.group.cmp(name)).is_err())
        .filter(|name| !mirror.copied.contains(&CopiedEntry::Group(name.clone())))
        .collect()
}

/// Lowers the offsets of all groups to `ends`, so that none skips the records that a resync has replaced. Returns
/// false if it must be repeated.
async fn rewind<H: MirrorHost>(host: &Rc<H>, name: &str, ends: BTreeMap<TopicIdPartition, Offset>) -> bool {
    if host.image().topic(GROUP_METADATA_TOPIC).is_none() {
        return true;
    }
    let report = write(host, name, Vec::new(), Some(SwitchOffsets { ends, cut_topics: Vec::new() })).await;
    has_all_coordinators(&host.image(), &report, |_| false)
}

/// Whether the report is from the current leader of each coordinator that is not `is_optional`.
fn has_all_coordinators(
    image: &MetadataImage,
    report: &StepReport,
    is_optional: impl Fn(TopicIdPartition) -> bool,
) -> bool {
    let is_settled = |id| report.current(image, id).is_some() || is_optional(id);
    image.topic(GROUP_METADATA_TOPIC).is_some_and(|topic| partition_ids(topic).all(is_settled))
}

fn write_problem(cause: &str) -> Problem {
    Problem::new(ProblemKind::Sync, "", format!("Cannot write group offsets: {cause}."))
}

fn rejection_problem(group: &str, code: ErrorCode) -> Problem {
    let (kind, cause) = match code {
        ErrorCode::NON_EMPTY_GROUP => (ProblemKind::Notice, "it has members in this cluster"),
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL => (
            ProblemKind::Sync,
            "it is a share group in only one of the clusters. Delete it here, or exclude it",
        ),
        ErrorCode::GROUP_AUTHORIZATION_FAILED => {
            (ProblemKind::Sync, "the source denies describing it. Grant DESCRIBE on it, or exclude it")
        }
        ErrorCode::INVALID_GROUP_ID => (ProblemKind::Sync, "its id is too long. Exclude it"),
        _ => (
            ProblemKind::Sync,
            "offsets have reached their memory limit. Raise the setting memory, or exclude it",
        ),
    };
    Problem::new(kind, "", format!("The offsets of group {group} are not copied: {cause}."))
}

/// The log of a group's coordinator.
fn coordinator_log(image: &MetadataImage, group: &str) -> Option<TopicIdPartition> {
    let topic = image.topic(GROUP_METADATA_TOPIC)?;
    Some(TopicIdPartition::new(
        topic.id,
        PartitionId(partition_of_group(group, topic.partitions.len() as i32)),
    ))
}

/// Settles the offsets in the topics of a stopping mirror that are still read-only: installs those of `cut`,
/// and [corrects](SwitchOffsets::corrections) the others. Returns false if it must be repeated. Without a cut,
/// it does not wait for coordinators that have no leader.
pub(super) async fn finish<H: MirrorHost>(host: &Rc<H>, name: &str, cut: Option<&Cut>) -> bool {
    let Some(mirror) = host.image().mirrors().get(name).cloned() else { return true };
    let (mut switch, mut groups) = (SwitchOffsets::default(), Vec::new());
    if cut.is_none_or(|cut| !cut.absent_topics.is_empty()) {
        switch
            .ends
            .extend(steps::status(host, name).await.iter().map(|status| (status.id, status.high_watermark)));
    }
    for (id, partition) in mirror.partitions() {
        if let PartitionState::Stopped(fork) = partition.state
            && fork.offset >= Offset::ZERO
        {
            // A new leader's high watermark may be behind.
            switch.ends.entry(id).and_modify(|end| *end = fork.offset.max(*end)).or_insert(fork.offset);
        }
    }
    if let Some(cut) = cut {
        let Ok(selection) = Selection::new(&mirror.status.definition) else { return false };
        let in_cut =
            mirror.topics.iter().filter(|(_, topic)| !cut.absent_topics.contains(&topic.source_topic_id));
        switch.cut_topics = in_cut.map(|(id, _)| *id).collect();
        let end = |id| {
            let end = cut.end(mirror.source_id(id)?).filter(|end| *end != CutEnd::UNKNOWN)?.offset;
            // An unclean election may have shortened the log since.
            Some(mirror.partition(id)?.fork_offset().map_or(end, |fork| fork.min(end)))
        };
        groups = to_local(&mirror, &selection, &cut.groups, &end);
        switch.ends.extend(mirror.partitions().filter_map(|(id, _)| Some((id, end(id)?))));
    }
    for (id, replaced_from) in mirror.replaced_offsets() {
        switch.ends.entry(id).and_modify(|end| *end = replaced_from.min(*end)).or_insert(replaced_from);
    }
    if groups.is_empty() && host.image().topic(GROUP_METADATA_TOPIC).is_none() {
        return true;
    }
    let report = write(host, name, groups, Some(switch)).await;
    let image = host.image();
    let is_leaderless = |id| image.partition(id).is_some_and(|state| !state.leader.is_some());
    let mut is_complete = has_all_coordinators(&image, &report, |id| cut.is_none() && is_leaderless(id));
    for (group, code) in &report.rejected_groups {
        let code = ErrorCode(*code);
        broker_log::warn!(
            mirror = name,
            problem = rejection_problem(group, code).message,
            "a switch skips a group"
        );
        // Memory can be freed, and the group would otherwise resume at the wrong offsets.
        is_complete &= code != ErrorCode::INVALID_COMMIT_OFFSET_SIZE;
    }
    is_complete
}

async fn write<H: MirrorHost>(
    host: &Rc<H>,
    mirror: &str,
    groups: Vec<GroupOffsets>,
    switch: Option<SwitchOffsets>,
) -> StepReport {
    if let Err(code) = host.create_offsets_topic().await {
        return StepReport::failed(format!("cannot create {GROUP_METADATA_TOPIC}: {code}"));
    }
    let write = OffsetWrite {
        mirror: mirror.to_owned(),
        metadata_offset: host.image().next_offset(),
        groups,
        switch,
    };
    steps::broadcast(host, &active_brokers(&**host), 0, Step::WriteOffsets(Arc::new(write))).await
}

/// See [`Step::WriteOffsets`].
pub(super) async fn write_on_shard<H: MirrorHost>(host: &Rc<H>, write: Arc<OffsetWrite>) -> StepReport {
    if !reaches_metadata(&**host, write.metadata_offset, host.mirrors().tick / 2).await {
        return StepReport::failed("its metadata is behind");
    }
    let (image, mut by_log) = (host.image(), BTreeMap::<_, Vec<_>>::new());
    for group in &write.groups {
        by_log.entry(coordinator_log(&image, &group.group)).or_default().push(group.clone());
    }
    drop(image);
    let writes = host.groups().coordinators.partitions().into_iter().filter_map(|partition| {
        let (id, write) = (partition.log.log().id(), &write);
        let groups = by_log.remove(&Some(id)).or_else(|| write.switch.is_some().then(Vec::new))?;
        // A deposed coordinator may hold a copied offset, and would commit it if it were elected again.
        let seals = write.switch.as_ref().is_some_and(|switch| !switch.cut_topics.is_empty())
            && followers_may_have_tail(&host.image(), partition.log.log(), partition.leader_epoch);
        Some(async move {
            match import(host, partition.index, write, groups, seals).await {
                Ok(rejected) => StepReport {
                    logs: [(id, coordinator_position(partition.leader_epoch))].into(),
                    rejected_groups: rejected.into_iter().map(|(group, code)| (group, code.0)).collect(),
                    ..StepReport::default()
                },
                Err(code) => StepReport::failed(code),
            }
        })
    });
    join_all(writes.collect::<Vec<_>>()).await.into_iter().fold(StepReport::default(), StepReport::merge)
}

/// Writes the offsets of one coordinator's groups, in as many batches as needed. Returns the rejected groups.
/// With `seals`, it writes a record even if no offset changes.
async fn import<H: MirrorHost>(
    host: &Rc<H>,
    partition: i32,
    write: &Arc<OffsetWrite>,
    mut groups: Vec<GroupOffsets>,
    seals: bool,
) -> Result<Vec<(String, ErrorCode)>, ErrorCode> {
    let mut all_rejected: Vec<(String, ErrorCode)> = Vec::new();
    loop {
        let (shard, write, wanted) = (Rc::clone(host), Arc::clone(write), groups.clone());
        let decision = move |coordinator: &mut GroupCoordinator, now, token| {
            let Some(changes) = changes(&shard.image(), coordinator, &write, wanted) else {
                return Output::reply(token, GroupReply::Import(Err(ErrorCode::FENCED_STATE_EPOCH)));
            };
            let mut output = coordinator.import_offsets(&changes, write.switch.is_some(), now, token);
            if seals && output.records.is_empty() {
                // No topic has an empty name, so this tombstone removes nothing.
                output.records.push(GroupRecord::OffsetCommit(OffsetCommitKey::default(), None));
            }
            output
        };
        let GroupReply::Import(progress) = operations::submit(host, partition, None, decision).await? else {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        };
        let ImportProgress { is_complete, rejected } = progress?;
        // A rejected group must not fill the next batch.
        groups.retain(|group| rejected.iter().all(|(id, _)| *id != group.group));
        all_rejected.extend(rejected);
        if is_complete {
            return Ok(all_rejected);
        }
    }
}

/// The offsets to import, limited to the topics that are still copies. `None` if the mirror has left the phase
/// of the write.
fn changes(
    image: &MetadataImage,
    coordinator: &GroupCoordinator,
    write: &OffsetWrite,
    mut groups: Vec<GroupOffsets>,
) -> Option<Vec<GroupOffsets>> {
    let mirror = image.mirrors().get(&write.mirror)?;
    match &write.switch {
        None if mirror.status.phase.is_copying() => {}
        Some(switch)
            if matches!(mirror.status.phase, Phase::Stopping(_)) || is_due_rewind(mirror, switch) =>
        {
            let is_copied = |id: &str| mirror.copied.contains(&CopiedEntry::Group(id.to_owned()));
            let stored = coordinator.export_offsets(image, &BTreeSet::new());
            groups.extend(switch.corrections(stored, &groups, &is_copied));
        }
        _ => return None,
    }
    let is_copy = |id| {
        mirror.topics.contains_key(&id)
            && image.topic_by_id(id).is_some_and(|topic| topic.mirror_role() == Some(ROLE_COPY))
    };
    groups.retain_mut(|group| {
        group.offsets.retain(|offset| is_copy(offset.id.topic_id));
        !group.offsets.is_empty()
    });
    Some(groups)
}

/// Whether `switch` comes from [`rewind`], and is not a delayed one.
fn is_due_rewind(mirror: &Mirror, switch: &SwitchOffsets) -> bool {
    let is_due =
        |(id, end): (&_, &Offset)| mirror.partition(*id).is_some_and(|it| it.replaced_from == Some(*end));
    mirror.status.phase.is_copying() && switch.cut_topics.is_empty() && switch.ends.iter().all(is_due)
}
