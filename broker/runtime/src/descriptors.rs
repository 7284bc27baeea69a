//! How the file descriptors that the process may have are shared out.
//!
//! Clients can take all there are; then a segment could not be opened, and nothing be made durable any more. So the journal, the segments, links between nodes
//! and the admin port have their share first. The kernel gives the lowest number that is free; if no client keeps one from the reserve's first number on, all
//! of these are there for the others, whatever numbers these have already. Nothing has to be counted.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicI32, Ordering};

/// Rings, sockets and wakers of each shard, and what the process has besides. They are there before clients come.
const FIXED_OF_SHARD: u64 = 16;
const FIXED_OF_PROCESS: u64 = 16;
/// What compaction has open, threads that look into directories, connections that are closed as soon as they are accepted, and the like.
const PASSING_OF_SHARD: u64 = 16;
/// Connections to the admin port that may use the reserve.
pub const ADMIN_RESERVED: usize = 16;
/// Links to other nodes, and attempts to open one, that may use the reserve, for each shard.
pub const LINKS_RESERVED: usize = 48;
/// A store with few segments whose journal stays small gets by with so many.
const LEAST_OF_SHARD: u64 = 36;
/// Without so many clients a broker is of no use.
const CLIENTS_MIN: u64 = 16;

/// Segment files that a store keeps open, with few descriptors and with many.
const SEGMENTS_MIN: u64 = 16;
const SEGMENTS_MAX: u64 = 512;
/// Of what is left beyond the least, each shard's store keeps one of so many open.
const SEGMENTS_SHARE: u64 = 8;

/// What is known of the broker before it starts.
#[derive(Debug, Clone, Copy)]
pub struct Needs {
    /// How many shards there are.
    pub shards: u64,
    /// Most files in the ring of each shard's journal.
    pub journal_files: u64,
    /// Whether there are other nodes.
    pub is_in_cluster: bool,
}

/// Who gets what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Descriptors {
    /// The first one that no client may keep.
    reserved_from: u64,
    /// Segment files that each shard's store keeps open.
    pub shard_segments: usize,
    /// About how many clients there can be.
    pub clients: u64,
}

impl Descriptors {
    /// Shares out `limit` descriptors; the error is a paragraph for the operator.
    pub fn share_out(limit: u64, needs: Needs) -> Result<Descriptors, String> {
        let links = if needs.is_in_cluster { LINKS_RESERVED as u64 } else { 0 };
        // A journal's file is open twice. Whoever writes to segments may have as many files open for a moment as are kept open: see `StoreConfig::logs_at_once`.
        let reserved = |segments: u64| {
            let of_shard = 2 * needs.journal_files + 2 * segments + PASSING_OF_SHARD + links;
            needs.shards * of_shard + ADMIN_RESERVED as u64
        };
        let fixed = needs.shards * FIXED_OF_SHARD + FIXED_OF_PROCESS;
        let least = fixed + needs.shards * LEAST_OF_SHARD + ADMIN_RESERVED as u64 + CLIENTS_MIN;
        if limit < least {
            return Err(format!(
                "the open file limit is {limit}, but with {} shards the broker needs {least}, plus one per additional client; raise it \
                 with LimitNOFILE=1048576 in the systemd unit, --ulimit nofile=1048576 for a container or `ulimit -n` in the shell, or use fewer cores",
                needs.shards
            ));
        }
        let left = (limit - fixed).saturating_sub(reserved(SEGMENTS_MIN) + CLIENTS_MIN);
        let segments = (SEGMENTS_MIN + left / SEGMENTS_SHARE / needs.shards).min(SEGMENTS_MAX);
        // Where there are not enough for everybody, clients get a few.
        let clients = (limit - fixed).saturating_sub(reserved(segments)).max(CLIENTS_MIN);
        Ok(Descriptors { reserved_from: fixed + clients, shard_segments: segments as usize, clients })
    }

    /// From now on this is what [`is_reserved`] goes by.
    pub fn enforce(&self) {
        let from = RawFd::try_from(self.reserved_from).unwrap_or(RawFd::MAX);
        RESERVED_FROM.store(from, Ordering::Relaxed);
    }
}

/// The limit is one of the process, so this is, too.
static RESERVED_FROM: AtomicI32 = AtomicI32::new(RawFd::MAX);

/// Whether the descriptor is one of those that clients must not keep.
pub fn is_reserved(descriptor: &impl AsRawFd) -> bool {
    descriptor.as_raw_fd() >= RESERVED_FROM.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_SHARDS: Needs = Needs { shards: 2, journal_files: 16, is_in_cluster: false };

    #[test]
    fn few_descriptors_are_enough_for_few_clients_and_a_small_store() {
        let few = Descriptors::share_out(512, TWO_SHARDS).expect("enough");
        assert!((16..64).contains(&few.shard_segments), "{few:?}");
        assert!((200..400).contains(&few.clients), "{few:?}");
        let many = Descriptors::share_out(1 << 20, TWO_SHARDS).expect("enough");
        assert_eq!(many.shard_segments, 512);
        assert!(many.clients > 1_000_000, "{many:?}");
    }

    #[test]
    fn a_limit_that_does_not_do_for_the_shards_is_refused_with_the_one_that_does() {
        for needs in [TWO_SHARDS, Needs { shards: 64, is_in_cluster: true, ..TWO_SHARDS }] {
            let error = Descriptors::share_out(100, needs).expect_err("refused");
            let needed = error.split("needs ").nth(1).and_then(|rest| rest.split(',').next()?.parse().ok());
            let needed: u64 = needed.expect("a number");
            assert!(Descriptors::share_out(needed, needs).is_ok_and(|shared| shared.clients >= CLIENTS_MIN));
            assert!(Descriptors::share_out(needed - 1, needs).is_err());
        }
    }
}
