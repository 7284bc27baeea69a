//! Divides the process's file descriptor limit between clients and the broker's own use.
//!
//! If clients took all descriptors, segments could not be opened and nothing could be made durable. A range
//! of high descriptor numbers is therefore reserved for the journal, segments, links and the admin port. The
//! kernel always assigns the lowest free number, so it is enough to reject clients whose descriptor falls in
//! that range. No counting is needed.

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};

/// The number of descriptors that are open before any client connects, such as rings, sockets and eventfds.
const FIXED_PER_SHARD: u64 = 16;
const FIXED_PER_PROCESS: u64 = 16;
/// Short-lived descriptors: compaction, directory scans, connections that are closed right after being
/// accepted, and so on.
const TRANSIENT_PER_SHARD: u64 = 16;
/// Connections to the admin port that may use the reserve.
pub const ADMIN_RESERVED: usize = 16;
/// Links per shard, including connection attempts, that may use the reserve.
pub const LINKS_RESERVED: usize = 48;
/// The minimum number of descriptors for a store: enough for a few segments and a small journal.
const STORE_MIN_PER_SHARD: u64 = 36;
/// The minimum number of client connections for a usable broker.
const CLIENTS_MIN: u64 = 16;

/// Bounds of the number of segment files that a store keeps open.
const SEGMENTS_MIN: u64 = 16;
const SEGMENTS_MAX: u64 = 512;
/// The stores together use this fraction (1/n) of the spare descriptors for open segments.
const SEGMENTS_DIVISOR: u64 = 8;

/// The settings that determine how many descriptors the broker needs.
#[derive(Debug, Clone, Copy)]
pub struct DescriptorRequirements {
    pub shards: u64,
    /// The maximum number of files in each shard's journal.
    pub journal_files: u64,
    pub is_in_cluster: bool,
}

/// The division of the descriptor limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescriptorBudget {
    /// The lowest descriptor number that is unavailable to clients.
    reserved_from: u64,
    /// Segment files that each shard's store keeps open.
    pub segments_per_shard: usize,
    /// The approximate maximum number of client connections.
    pub clients: u64,
}

/// `RLIMIT_NOFILE` is too low.
#[derive(Debug, thiserror::Error)]
#[error(
    "the open file limit is {limit}, but with {shards} shards the broker needs {minimum}, plus one \
         per additional client; raise it with LimitNOFILE=1048576 in the systemd unit, --ulimit \
         nofile=1048576 for a container or `ulimit -n` in the shell, or use fewer cores"
)]
pub struct TooFewDescriptors {
    pub limit: u64,
    pub shards: u64,
    pub minimum: u64,
}

impl DescriptorBudget {
    /// Divides `limit` descriptors.
    pub fn allocate(
        limit: u64,
        requirements: DescriptorRequirements,
    ) -> Result<DescriptorBudget, TooFewDescriptors> {
        let links = if requirements.is_in_cluster { LINKS_RESERVED as u64 } else { 0 };
        // Each journal file is open twice. Segment writers may briefly open as many files again as the store
        // keeps open; see `StoreConfig::log_concurrency`.
        let reserved = |segments: u64| {
            let per_shard = 2 * requirements.journal_files + 2 * segments + TRANSIENT_PER_SHARD + links;
            requirements.shards * per_shard + ADMIN_RESERVED as u64
        };
        let fixed = requirements.shards * FIXED_PER_SHARD + FIXED_PER_PROCESS;
        let minimum = fixed + requirements.shards * STORE_MIN_PER_SHARD + ADMIN_RESERVED as u64 + CLIENTS_MIN;
        if limit < minimum {
            return Err(TooFewDescriptors { limit, shards: requirements.shards, minimum });
        }
        let spare = (limit - fixed).saturating_sub(reserved(SEGMENTS_MIN) + CLIENTS_MIN);
        let segments = (SEGMENTS_MIN + spare / SEGMENTS_DIVISOR / requirements.shards).min(SEGMENTS_MAX);
        // Clients get their minimum even if that shrinks the reserve.
        let clients = (limit - fixed).saturating_sub(reserved(segments)).max(CLIENTS_MIN);
        Ok(DescriptorBudget {
            reserved_from: fixed + clients,
            segments_per_shard: segments as usize,
            clients,
        })
    }

    /// Makes [`is_reserved`] and [`for_clients`] use this budget.
    pub fn enforce(&self) {
        let from = RawFd::try_from(self.reserved_from).unwrap_or(RawFd::MAX);
        RESERVED_FROM.store(from, Ordering::Relaxed);
        CLIENTS.store(self.clients, Ordering::Relaxed);
    }
}

/// The lowest reserved descriptor number. Global, because the descriptor limit is per process.
static RESERVED_FROM: AtomicI32 = AtomicI32::new(RawFd::MAX);
static CLIENTS: AtomicU64 = AtomicU64::new(u64::MAX);

/// The number of descriptors that client connections can use.
pub fn for_clients() -> usize {
    CLIENTS.load(Ordering::Relaxed) as usize
}

/// Whether the descriptor is in the range that is unavailable to clients.
pub fn is_reserved(descriptor: &impl AsRawFd) -> bool {
    descriptor.as_raw_fd() >= RESERVED_FROM.load(Ordering::Relaxed)
}

/// Moves a descriptor into the reserved range, so that its number is free for a client. Keeps it if that
/// range is full.
pub fn move_to_reserved(descriptor: OwnedFd) -> OwnedFd {
    let from = RESERVED_FROM.load(Ordering::Relaxed);
    // SAFETY: the descriptor is open, and the call touches no memory.
    match unsafe { libc::fcntl(descriptor.as_raw_fd(), libc::F_DUPFD_CLOEXEC, from) } {
        -1 => descriptor,
        // SAFETY: the duplicate is new, so nothing else owns it.
        duplicate => unsafe { OwnedFd::from_raw_fd(duplicate) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_SHARDS: DescriptorRequirements =
        DescriptorRequirements { shards: 2, journal_files: 16, is_in_cluster: false };

    #[test]
    fn client_and_segment_counts_scale_with_the_limit() {
        let few = DescriptorBudget::allocate(512, TWO_SHARDS).expect("enough");
        assert!((16..64).contains(&few.segments_per_shard), "{few:?}");
        assert!((200..400).contains(&few.clients), "{few:?}");
        let many = DescriptorBudget::allocate(1 << 20, TWO_SHARDS).expect("enough");
        assert_eq!(many.segments_per_shard, 512);
        assert!(many.clients > 1_000_000, "{many:?}");
    }

    #[test]
    fn a_limit_that_is_too_low_is_rejected_with_the_required_minimum() {
        for requirements in
            [TWO_SHARDS, DescriptorRequirements { shards: 64, is_in_cluster: true, ..TWO_SHARDS }]
        {
            let needed =
                DescriptorBudget::allocate(100, requirements).expect_err("the limit is too low").minimum;
            assert!(
                DescriptorBudget::allocate(needed, requirements)
                    .is_ok_and(|budget| budget.clients >= CLIENTS_MIN)
            );
            assert!(DescriptorBudget::allocate(needed - 1, requirements).is_err());
        }
    }
}
