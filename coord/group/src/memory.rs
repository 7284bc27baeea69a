//! Limits on the memory that clients can make the group coordinators of a shard use.
//!
//! Sizes are estimates that include the maps and timers around each item. Replay is never limited, so
//! existing data always loads; the limit of a [`Pool`] applies only to requests.

use std::cell::Cell;
use std::rc::Rc;

use coord_base::reserve::{GroupUsage, MemoryRequest, Reserve};
use coord_base::security::Principal;
use storage::clock::MonotonicMs;
use tracing::warn;

const LOGGER: &str = "coord::group::memory";

/// Existing members and offsets may grow until a pool holds this multiple of its limit, so that new ones are
/// rejected first.
const GROWTH_FACTOR: usize = 2;
/// The minimum interval between warnings about one pool.
const WARNING_INTERVAL_MS: i64 = 60_000;

/// The size of a group, excluding members and offsets.
pub(super) fn group_bytes(group_id: &str) -> usize {
    4_096 + 3 * group_id.len()
}

/// The overhead of each topic for which a group has offsets.
pub(super) fn topic_bytes(topic: &str) -> usize {
    1_024 + topic.len()
}

/// The size of a committed offset.
pub(super) fn offset_bytes(metadata: &str) -> usize {
    160 + metadata.len()
}

/// The size of a pending transactional offset or an OffsetCommit record. Both hold the group id and topic
/// name.
pub(super) fn pending_offset_bytes(group_id: &str, topic: &str, metadata: &str) -> usize {
    512 + group_id.len() + topic.len() + metadata.len()
}

/// The size of a member whose ids and client details are `names`, excluding its subscription and assignment.
pub(super) fn member_bytes<'a>(names: impl IntoIterator<Item = &'a str>) -> usize {
    1_024 + 2 * names.into_iter().map(str::len).sum::<usize>()
}

/// The size of a pending member: a client that has been issued a member id but has not joined yet.
pub(super) fn pending_member_bytes(member_id: &str) -> usize {
    256 + member_id.len()
}

/// The size of one protocol of a classic member.
pub(super) fn protocol_bytes(name: &str, metadata: &[u8]) -> usize {
    128 + name.len() + metadata.len()
}

/// The size of a subscription's topic names.
pub(super) fn subscription_bytes(topics: impl IntoIterator<Item = impl AsRef<str>>) -> usize {
    topics.into_iter().map(|topic| 64 + topic.as_ref().len()).sum()
}

/// The size of a consumer group member's target assignment plus its eventual current assignment, or of a
/// share group member's assignment.
pub(super) fn assignment_bytes(partitions: usize) -> usize {
    160 * partitions
}

/// A category of state with its own limit, so that old offsets cannot prevent consumers from joining.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    /// Groups, their topologies, their committed offsets and the state of their share partitions.
    Offsets,
    /// Offsets of open transactions.
    PendingOffsets,
    /// Members, pending members, subscriptions and assignments.
    Members,
}

impl Pool {
    pub const ALL: [Pool; 3] = [Pool::Offsets, Pool::PendingOffsets, Pool::Members];

    /// The pool's name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Pool::Offsets => "offsets",
            Pool::PendingOffsets => "pending_offsets",
            Pool::Members => "members",
        }
    }
}

/// Bytes that a request would add to a pool.
#[derive(Debug, Clone, Copy)]
pub(super) enum Growth {
    /// For a new item.
    New(usize),
    /// For an existing member or offset.
    Existing(usize),
}

/// The principal and group that request memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claimant<'a> {
    /// `None` if ACLs are not enforced.
    pub principal: Option<&'a Principal>,
    pub group_id: &'a str,
    /// Bytes already granted to the same request, which the pool's usage does not include yet.
    pub claimed_bytes: usize,
    /// Whether the memory is long-lived, like that of groups and committed offsets. If so, the reserve does
    /// not track the group, so a later release is not credited to the principal's reserve.
    pub is_permanent: bool,
}

#[derive(Debug, Default)]
struct Usage {
    bytes: Cell<usize>,
    reserve: Reserve,
    rejections: Cell<u64>,
    next_warning: Cell<Option<MonotonicMs>>,
}

/// The limits and the usage that the group coordinators of one shard share.
#[derive(Debug)]
pub struct GroupMemory {
    shard_bytes: usize,
    pools: [Usage; 3],
}

impl Default for GroupMemory {
    /// No limits.
    fn default() -> Self {
        GroupMemory::new(usize::MAX)
    }
}

impl GroupMemory {
    /// The limits for a shard whose share of the `memory` setting is `shard_bytes`.
    pub fn new(shard_bytes: usize) -> Self {
        GroupMemory { shard_bytes, pools: Default::default() }
    }

    /// The size above which a pool rejects new items, unless they fit in the principal's reserve.
    pub fn limit_bytes(&self, pool: Pool) -> usize {
        match pool {
            Pool::Offsets => self.shard_bytes / 8,
            Pool::Members => self.shard_bytes / 16,
            Pool::PendingOffsets => self.shard_bytes / 32,
        }
    }

    pub fn used_bytes(&self, pool: Pool) -> usize {
        self.pools[pool as usize].bytes.get()
    }

    /// The number of joins, assignments and offsets that were rejected because the pool was full.
    pub fn rejections(&self, pool: Pool) -> u64 {
        self.pools[pool as usize].rejections.get()
    }

    /// Whether the pool or the claimant's reserve has enough capacity. Rejections are counted and logged.
    pub(super) fn admits(
        &self,
        pool: Pool,
        growth: Growth,
        claimant: Claimant<'_>,
        group_usage: impl FnOnce() -> Option<GroupUsage>,
        now: MonotonicMs,
    ) -> bool {
        let Claimant { principal, group_id, claimed_bytes, is_permanent } = claimant;
        let usage = &self.pools[pool as usize];
        let (used, limit) = (usage.bytes.get() + claimed_bytes, self.limit_bytes(pool));
        let (bytes, admitted_up_to) = match growth {
            Growth::New(bytes) => (bytes, limit),
            Growth::Existing(bytes) => (bytes, limit * GROWTH_FACTOR),
        };
        let size_max = limit * (GROWTH_FACTOR + 1);
        let credited_group = (!is_permanent).then_some(group_id);
        if usage.reserve.admits(
            principal,
            MemoryRequest { bytes, used, limit, admitted_up_to, size_max, group_id: credited_group },
            group_usage,
        ) {
            return true;
        }
        usage.rejections.set(usage.rejections.get() + 1);
        if usage.next_warning.get().is_none_or(|next| now >= next) {
            usage.next_warning.set(Some(now + WARNING_INTERVAL_MS));
            warn!(target: LOGGER,
                pool = pool.name(),
                used_bytes = usage.bytes.get(),
                limit_bytes = self.limit_bytes(pool),
                principal = principal.map(tracing::field::display),
                group = &group_id[..group_id.floor_char_boundary(255)],
                "group coordinator memory limit reached: delete unused groups or raise the memory setting"
            );
        }
        false
    }
}

/// One coordinator's part of a [`GroupMemory`], released when the coordinator is dropped.
#[derive(Debug, Default)]
pub(super) struct CoordinatorMemory {
    pub shard: Rc<GroupMemory>,
    bytes: [usize; 3],
}

impl CoordinatorMemory {
    pub(crate) fn new(shard: Rc<GroupMemory>) -> Self {
        CoordinatorMemory { shard, bytes: [0; 3] }
    }

    /// Sets how much of a pool this coordinator uses.
    pub(crate) fn set(&mut self, pool: Pool, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes[pool as usize], bytes);
        let total = &self.shard.pools[pool as usize].bytes;
        total.set(total.get() - before + bytes);
    }
}

impl Drop for CoordinatorMemory {
    fn drop(&mut self) {
        Pool::ALL.into_iter().for_each(|pool| self.set(pool, 0));
    }
}
