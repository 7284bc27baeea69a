//! The coordinator's store of share partition states.
//!
//! Each state has two keys: a snapshot, and a cumulative update with all later changes. Compaction therefore
//! keeps everything needed, and a state with many runs is not rewritten for each acknowledgement. A new
//! snapshot is written once the total size of the updates reaches that of a snapshot.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::ErrorCode;
use protocol::messages::share_log::{ShareStateKey, ShareStateValue};
use storage::planted::PlantedBug;
use storage::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::group::group_record;
use crate::memory::{Growth, Pool};
use crate::share::ranges::Ranges;
use crate::share::state::{Progress, ShareState, StateRequest};
use crate::{GroupCoordinator, GroupRecord, GroupReply, Now, Output, ReplyToken};

/// The estimated size of a state, including [`INCLUDED_RUNS`] runs.
pub(super) const STATE_BYTES: usize = 512;
const INCLUDED_RUNS: usize = 4;
const RUN_BYTES: usize = 48;

#[derive(Debug)]
struct StoredState {
    state: ShareState,
    /// The changes since the snapshot.
    update: Ranges<Progress>,
    /// The total number of runs written in updates since the snapshot.
    written_runs: usize,
    /// The index of the first partition added after the group began to consume the topic. Added partitions
    /// start at offset 0, so that no record is skipped.
    first_added: i32,
}

impl StoredState {
    fn bytes(&self) -> usize {
        STATE_BYTES + RUN_BYTES * self.state.records.run_count().saturating_sub(INCLUDED_RUNS)
    }
}

/// The share partitions of one coordinator's groups.
#[derive(Debug, Default)]
pub struct ShareStates {
    groups: BTreeMap<Rc<str>, BTreeMap<TopicIdPartition, StoredState>>,
    pub(crate) bytes: usize,
}

impl ShareStates {
    /// The groups that have share partition state.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(|id| &**id)
    }

    /// The states of one group's share partitions.
    pub fn for_group(
        &self,
        group_id: &str,
    ) -> impl Iterator<Item = (TopicIdPartition, &ShareState)> + use<'_> {
        self.groups.get(group_id).into_iter().flatten().map(|(id, stored)| (*id, &stored.state))
    }

    fn get(&self, group_id: &str, id: TopicIdPartition) -> Option<&StoredState> {
        self.groups.get(group_id)?.get(&id)
    }

    /// The index of the first partition added after the group began to consume the topic. All states of a
    /// group and topic store the same value.
    pub fn first_added(&self, group_id: &str, topic_id: Uuid) -> Option<i32> {
        let id = |index| TopicIdPartition::new(topic_id, PartitionId(index));
        Some(self.groups.get(group_id)?.range(id(0)..=id(i32::MAX)).next()?.1.first_added)
    }

    pub(crate) fn start_offset(&self, group_id: &str, id: TopicIdPartition) -> Option<i64> {
        Some(self.get(group_id, id)?.state.records.start())
    }

    pub(super) fn contains(&self, group_id: &str, id: TopicIdPartition) -> bool {
        self.get(group_id, id).is_some()
    }

    pub(crate) fn replay_snapshot(&mut self, key: &ShareStateKey<'_>, value: Option<&ShareStateValue<'_>>) {
        let partitions = self.groups.entry((*key.group_id).into()).or_default();
        let stored = value.map(|value| StoredState {
            state: ShareState::from_value(value),
            update: Ranges::new(0),
            written_runs: 0,
            first_added: value.first_added,
        });
        self.bytes += stored.as_ref().map_or(0, StoredState::bytes);
        let replaced = match stored {
            Some(stored) => partitions.insert(partition_of(key), stored),
            None => partitions.remove(&partition_of(key)),
        };
        self.bytes -= replaced.as_ref().map_or(0, StoredState::bytes);
        if partitions.is_empty() {
            self.groups.remove(&*key.group_id);
        }
    }

    pub(crate) fn replay_update(&mut self, key: &ShareStateKey<'_>, value: Option<&ShareStateValue<'_>>) {
        let stored =
            self.groups.get_mut(&*key.group_id).and_then(|partitions| partitions.get_mut(&partition_of(key)));
        // Skip the update if it is obsolete: compaction has removed its snapshot.
        let Some((stored, value)) =
            stored.zip(value).filter(|(stored, value)| stored.state.token == value.token)
        else {
            return;
        };
        self.bytes -= stored.bytes();
        stored.update = ShareState::from_value(value).records;
        stored.written_runs += stored.update.run_count();
        stored.state.records.merge(&stored.update);
        self.bytes += stored.bytes();
    }

    pub(crate) fn tombstones(
        &self,
        group_id: &str,
        is_removed: impl Fn(TopicIdPartition) -> bool,
    ) -> Vec<GroupRecord<'static>> {
        let keys =
            self.for_group(group_id).filter(|(id, _)| is_removed(*id)).map(|(id, _)| key(group_id, id));
        keys.flat_map(|key| {
            [GroupRecord::ShareSnapshot(key.clone(), None), GroupRecord::ShareUpdate(key, None)]
        })
        .collect()
    }
}

fn key(group_id: &str, id: TopicIdPartition) -> ShareStateKey<'static> {
    ShareStateKey { group_id: group_id.to_owned().into(), topic_id: id.topic_id, partition: id.partition.0 }
}

fn partition_of(key: &ShareStateKey<'_>) -> TopicIdPartition {
    TopicIdPartition::new(key.topic_id, PartitionId(key.partition))
}

pub(super) fn snapshot(
    group_id: &str,
    id: TopicIdPartition,
    state: &ShareState,
    first_added: i32,
) -> GroupRecord<'static> {
    GroupRecord::ShareSnapshot(key(group_id, id), Some(ShareStateValue { first_added, ..state.to_value() }))
}

impl GroupCoordinator {
    /// The share partitions of all groups.
    pub fn share_states(&self) -> &ShareStates {
        &self.share_states
    }

    /// Handles a load or write request from a partition leader.
    pub fn share_state(
        &mut self,
        (group_id, id): (&str, TopicIdPartition),
        request: StateRequest,
        now: Now,
        token: ReplyToken,
    ) -> Output {
        self.advance_clock(now);
        let mut records = Vec::new();
        let reply = match request {
            StateRequest::Load { initial, checked_epoch, epoch_end } => {
                self.load_share_state(group_id, id, initial, (checked_epoch, epoch_end)).inspect(|state| {
                    records.extend(
                        (state.token != 0)
                            .then(|| snapshot(group_id, id, state, self.first_added(group_id, id))),
                    )
                })
            }
            StateRequest::Write(changes) => {
                self.write_share_state(group_id, id, &changes.records, changes.token).map(|record| {
                    records.extend(record);
                    ShareState::default()
                })
            }
        };
        Output { records, ..Output::reply(token, GroupReply::ShareState(reply)) }
    }

    fn first_added(&self, group_id: &str, id: TopicIdPartition) -> i32 {
        let partition_count =
            || Some(self.topics().topic(self.topics().name(id.topic_id)?)?.partition_count as i32);
        self.share_states.first_added(group_id, id.topic_id).or_else(partition_count).unwrap_or(0)
    }

    pub(super) fn new_fencing_token(&mut self) -> i64 {
        self.ids.uuid().as_u64_pair().1 as i64 | 1
    }

    fn load_share_state(
        &mut self,
        group_id: &str,
        id: TopicIdPartition,
        initial: ShareState,
        (checked_epoch, epoch_end): (i32, i64),
    ) -> Result<ShareState, ErrorCode> {
        let mut records = match self.share_states.get(group_id, id).map(|stored| &stored.state) {
            Some(state) if state.leader_epoch > initial.leader_epoch => {
                return Err(ErrorCode::FENCED_LEADER_EPOCH);
            }
            Some(state) => {
                let leader_epoch =
                    if state.leader_epoch < 0 { initial.leader_epoch } else { state.leader_epoch };
                if leader_epoch != checked_epoch {
                    return Ok(ShareState { leader_epoch, ..ShareState::default() });
                }
                state.records.clone()
            }
            None => {
                let group = self.share_group(group_id).ok().zip(self.topics().name(id.topic_id));
                if !group.is_some_and(|(group, topic)| group.is_subscribed_to(topic)) {
                    return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
                } else if !self.admits(Pool::Offsets, Growth::Existing(STATE_BYTES), group_id) {
                    return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
                }
                if id.partition.0 >= self.first_added(group_id, id) {
                    Ranges::new(0)
                } else {
                    initial.records
                }
            }
        };
        records.truncate(epoch_end);
        Ok(ShareState { token: self.new_fencing_token(), leader_epoch: initial.leader_epoch, records })
    }

    fn write_share_state(
        &self,
        group_id: &str,
        id: TopicIdPartition,
        changes: &Ranges<Progress>,
        token: i64,
    ) -> Result<Option<GroupRecord<'static>>, ErrorCode> {
        let planted = self.config.planted;
        let stored = self
            .share_states
            .get(group_id, id)
            .filter(|stored| stored.state.token == token || planted.has(PlantedBug::ShareWriterNotFenced));
        let StoredState { state, update, written_runs, first_added } =
            stored.ok_or(ErrorCode::FENCED_STATE_EPOCH)?;
        if changes.end() <= state.records.start() {
            return Ok(None);
        }
        let merged = |mut records: Ranges<Progress>| {
            records.merge(changes);
            ShareState { records, ..*state }
        };
        let after = merged(state.records.clone());
        let added_runs =
            after.records.run_count().saturating_sub(state.records.run_count().max(INCLUDED_RUNS));
        if added_runs > 0 && !self.admits(Pool::Offsets, Growth::Existing(added_runs * RUN_BYTES), group_id) {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        let update = merged(if planted.has(PlantedBug::ShareUpdateNotCumulative) {
            Ranges::new(0)
        } else {
            update.clone()
        });
        Ok(Some(match after.records.run_count() <= written_runs + update.records.run_count() {
            true => snapshot(group_id, id, &after, *first_added),
            false => GroupRecord::ShareUpdate(key(group_id, id), Some(update.to_value())),
        }))
    }

    /// The records that delete an empty share group.
    pub(crate) fn share_group_tombstones(&self, group_id: &str, records: &mut Vec<GroupRecord<'static>>) {
        records.extend(self.share_states.tombstones(group_id, |_| true));
        records.push(group_record(group_id, None));
    }

    /// The tombstones of a group's state for deleted topics. No other share group state expires.
    pub(crate) fn deleted_topic_share_tombstones(&self, group_id: &str) -> Vec<GroupRecord<'static>> {
        self.share_states.tombstones(group_id, |id| self.topics().is_deleted(id.topic_id))
    }
}
