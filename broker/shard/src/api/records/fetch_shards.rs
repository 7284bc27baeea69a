//! Reads the partitions of a fetch on their owning shards, and divides the request's size limit among those
//! shards.
//!
//! Each shard first gets an equal share, which is enough for a consumer that keeps up. A shard with more data
//! reads nothing and reports how much it has. The rest of the limit is then allocated to those shards'
//! partitions in request order, so that no shard reads data that does not fit in the response.

use std::rc::Rc;

use broker_engine::data::partitions::ByOwner;
use broker_engine::data::read::{self, MinOneBatch, PartitionRead, ReadLimits, ReadResult, ShardReads};
use broker_runtime::budget::Permit;
use broker_runtime::placement::ShardId;
use futures::future::join_all;
use protocol::wire::Few;

use crate::shard::Shard;

/// The reads of one request grouped by shard, each with its index in the request.
pub(crate) type ReadsByShard = ByOwner<(usize, PartitionRead)>;

/// The reads of one shard, without their indexes.
pub(crate) fn reads_of(group: &[(usize, PartitionRead)]) -> Few<PartitionRead> {
    group.iter().map(|(_, read)| *read).collect()
}

/// Stores each partition's result at its index in `results`. Returns the permits for the memory used.
pub(crate) async fn read_shards(
    shard: &Rc<Shard>,
    groups: &ReadsByShard,
    limits: &ReadLimits,
    results: &mut [ReadResult],
) -> Few<Permit> {
    let reads = match &groups[..] {
        [] => Few::new(),
        [(owner, group)] if *owner == shard.id => {
            shard.mesh.record_local_call();
            Few::one(read::read_all(shard.clone(), reads_of(group), limits.clone()).await)
        }
        [(owner, group)] => Few::one(read_on(shard, *owner, group, limits.clone()).await),
        _ => read_multiple_shards(shard, groups, limits).await,
    };
    let mut permits = Few::new();
    for ((_, group), read) in groups.iter().zip(reads) {
        for ((index, _), result) in group.iter().zip(read.results) {
            results[*index] = result;
        }
        permits.extend(read.permit);
    }
    permits
}

async fn read_multiple_shards(
    shard: &Rc<Shard>,
    groups: &ReadsByShard,
    limits: &ReadLimits,
) -> Few<ShardReads> {
    let share = limits.max_bytes / groups.len();
    let attempts = groups.iter().map(|(owner, group)| {
        let (reads, limits) = (reads_of(group), limits.clone());
        shard.mesh.call(*owner, move |shard| read::read_within(shard.clone(), reads, limits, share))
    });
    let attempts = join_all(attempts.collect::<Vec<_>>()).await;
    if attempts.iter().all(Result::is_ok) {
        return attempts.into_iter().flatten().collect();
    }

    let mut demands = Vec::new();
    for (group, ((_, reads), attempt)) in groups.iter().zip(&attempts).enumerate() {
        let available = reads.iter().zip(attempt.as_ref().err().into_iter().flatten());
        demands.extend(available.map(|((index, _), bytes)| Demand { index: *index, group, bytes: *bytes }));
    }
    demands.sort_unstable_by_key(|demand| demand.index);
    let mut reads: Vec<Option<ShardReads>> = attempts.into_iter().map(Result::ok).collect();
    loop {
        let remaining = limits.max_bytes.saturating_sub(reads.iter().flatten().map(bytes_of).sum());
        let allocations = divide(remaining, &demands, groups.len());
        // A shard without an allocation still reports offsets and errors.
        let pending = reads.iter_mut().zip(&allocations).zip(groups.iter());
        let pending = pending.filter(|((read, allocation), _)| read.is_none() || **allocation > 0);
        let calls = pending.map(|((read, &max_bytes), (owner, group))| async move {
            let minimum = if max_bytes == 0 { MinOneBatch::Never } else { limits.min_one_batch };
            *read = Some(
                read_on(
                    shard,
                    *owner,
                    group,
                    ReadLimits { max_bytes, min_one_batch: minimum, ..limits.clone() },
                )
                .await,
            );
        });
        join_all(calls.collect::<Vec<_>>()).await;
        // An allocation that yielded nothing, as for a damaged partition, must not starve the other shards. A
        // read that timed out waiting for memory has no permit. Its allocation is not redistributed, because
        // the waits would add up.
        let is_unused = |(read, allocation): (&ShardReads, &usize)| {
            *allocation > 0 && read.permit.is_some() && bytes_of(read) == 0
        };
        let is_unused = reads.iter().flatten().zip(&allocations).any(is_unused);
        demands.retain(|demand| allocations[demand.group] == 0);
        if !is_unused || demands.is_empty() {
            return reads.into_iter().flatten().collect();
        }
    }
}

async fn read_on(
    shard: &Shard,
    owner: ShardId,
    group: &[(usize, PartitionRead)],
    limits: ReadLimits,
) -> ShardReads {
    let reads = reads_of(group);
    shard.mesh.call(owner, move |shard| read::read_all(shard.clone(), reads, limits)).await
}

fn bytes_of(read: &ShardReads) -> usize {
    read.results.iter().map(|result| result.bytes).sum()
}

/// The estimated number of bytes available in a partition.
#[derive(Debug, Clone, Copy)]
struct Demand {
    index: usize,
    group: usize,
    bytes: usize,
}

/// Allocates `max_bytes` to the shards, serving `demands` in request order. The first partition with data
/// always gets an allocation, because a fetch must make progress.
fn divide(max_bytes: usize, demands: &[Demand], groups: usize) -> Vec<usize> {
    let (mut allocations, mut remaining) = (vec![0; groups], max_bytes.max(1));
    for demand in demands {
        let bytes = demand.bytes.min(remaining);
        allocations[demand.group] += bytes;
        remaining -= bytes;
    }
    // The demands are estimates, which may be too low.
    let surplus = remaining / allocations.iter().filter(|allocation| **allocation > 0).count().max(1);
    allocations
        .iter_mut()
        .filter(|allocation| **allocation > 0)
        .for_each(|allocation| *allocation += surplus);
    allocations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allocations(max_bytes: usize) -> Vec<usize> {
        let demands = [(0, 0, 0), (1, 1, 40), (2, 2, 10), (3, 0, 40), (4, 1, 40)];
        divide(max_bytes, &demands.map(|(index, group, bytes)| Demand { index, group, bytes }), 3)
    }

    #[test]
    fn the_limit_goes_to_partitions_in_the_order_of_the_request() {
        assert_eq!(allocations(160), [50, 90, 20]);
        assert_eq!(allocations(60), [10, 40, 10]);
        assert_eq!(allocations(30), [0, 30, 0]);
    }

    #[test]
    fn the_first_partition_with_data_is_read_whatever_the_limit() {
        assert_eq!(allocations(0), [0, 1, 0]);
    }
}
