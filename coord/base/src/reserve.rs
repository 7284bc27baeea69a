//! Keeps one principal from locking all others out of a memory pool by filling it.
//!
//! Groups and transactional ids have no owner, so the usage of a principal is not known. Instead, a
//! [`Reserve`] counts the bytes that each principal has added since the pool was last less than half full. A
//! principal that filled the pool has a high count; the others may exceed the limit by a small allowance.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::security::Principal;

/// The reserve is the limit divided by this.
const RESERVE_DIVISOR: usize = 4;
/// The allowance of a principal is the limit divided by this.
const ALLOWANCE_DIVISOR: usize = 32;
/// The maximum number of principals tracked per pool. Further ones get no allowance.
const PRINCIPALS_MAX: usize = 1_024;
/// The maximum number of groups per principal whose releases are credited.
const GROUPS_MAX: usize = 64;

/// A request for memory from a pool. All sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub struct MemoryRequest<'a> {
    /// The memory that the request adds.
    pub bytes: usize,
    /// The pool's usage before the request.
    pub used: usize,
    pub limit: usize,
    /// The pool usage up to which this request is admitted without the reserve.
    pub admitted_up_to: usize,
    /// The pool usage beyond which the reserve is not available. It bounds the pool across restarts, each of
    /// which renews the reserve.
    pub size_max: usize,
    /// The group that will hold the memory, if its releases are credited.
    pub group_id: Option<&'a str>,
}

/// A group's usage of a pool, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct GroupUsage {
    pub bytes: usize,
    /// The maximum that open transactions may add.
    pub pending_bytes: usize,
}

/// The reserve of one pool.
#[derive(Debug, Default)]
pub struct Reserve(RefCell<Ledger>);

/// All sizes are in bytes.
#[derive(Debug, Default)]
struct Ledger {
    /// The bytes that each principal has added since the pool was last less than half full.
    accounts: BTreeMap<Principal, Account>,
    /// The part of the reserve that is in use.
    reserve_used: usize,
}

#[derive(Debug, Default)]
struct Account {
    added: usize,
    /// Parts of `added`, by the hash of a group id: ids can be 32 KiB long.
    by_group: BTreeMap<u64, GroupCharge>,
}

#[derive(Debug)]
struct GroupCharge {
    added: usize,
    /// The smallest observed size of the group since the principal first added to it.
    baseline: usize,
}

impl Reserve {
    /// Whether the request fits in the pool or in the principal's allowance. If so, it is charged. Anonymous
    /// clients have no allowance.
    ///
    /// `usage` returns the size of the request's group, which is used to credit the principal for memory that
    /// the group has released. It may return `None` if it was already called for the same client request, and
    /// is not called unless the pool would be at least half full.
    pub fn admits(
        &self,
        principal: Option<&Principal>,
        request: MemoryRequest<'_>,
        usage: impl FnOnce() -> Option<GroupUsage>,
    ) -> bool {
        let MemoryRequest { bytes, used, limit, admitted_up_to, size_max, group_id } = request;
        let Ledger { accounts, reserve_used } = &mut *self.0.borrow_mut();
        if used < limit / 2 {
            accounts.clear();
        }
        let needed = used + bytes;
        let fits = bytes == 0 || needed <= admitted_up_to;
        let is_tracked = |user: &Principal| {
            *user != Principal::anonymous()
                && (accounts.len() < PRINCIPALS_MAX || accounts.contains_key(user))
        };
        let user = principal.filter(|_| bytes > 0 && needed >= limit / 2).map(Principal::without_groups);
        let Some(user) = user.filter(is_tracked) else { return fits };
        let account = accounts.entry(user).or_default();
        let group = group_id.map(|id| BuildHasherDefault::<DefaultHasher>::default().hash_one(id));
        let released = group.and_then(|group| Some(account.credit(group, usage()?))).unwrap_or(0);
        *reserve_used = reserve_used.saturating_sub(released).min(used.saturating_sub(limit));
        let added = account.added.saturating_add(bytes);
        if !fits {
            if added > limit / ALLOWANCE_DIVISOR
                || *reserve_used + bytes > limit / RESERVE_DIVISOR
                || needed > size_max
            {
                return false;
            }
            *reserve_used += bytes;
        }
        account.added = added;
        if let Some(charge) = group.and_then(|group| account.by_group.get_mut(&group)) {
            charge.added += bytes;
        }
        true
    }
}

impl Account {
    /// Refunds the part of the charge that exceeds the group's actual growth, and returns that amount.
    fn credit(&mut self, group: u64, usage: GroupUsage) -> usize {
        if self.by_group.len() >= GROUPS_MAX && !self.by_group.contains_key(&group) {
            return 0;
        }
        let charge = self.by_group.entry(group).or_insert(GroupCharge { added: 0, baseline: usage.bytes });
        charge.baseline = charge.baseline.min(usage.bytes);
        let released = charge.added.saturating_sub(usage.bytes - charge.baseline + usage.pending_bytes);
        charge.added -= released;
        self.added -= released;
        released
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 3_200;
    const ALLOWANCE: usize = 100;

    #[derive(Default)]
    struct Pool {
        reserve: Reserve,
        used: usize,
        /// By user, each of whom has one group.
        held: BTreeMap<String, usize>,
    }

    impl Pool {
        /// Adds 10 bytes, if they are admitted.
        fn add(&mut self, user: &str) -> bool {
            let request = MemoryRequest {
                bytes: 10,
                used: self.used,
                limit: LIMIT,
                admitted_up_to: LIMIT,
                size_max: 2 * LIMIT,
                group_id: Some(user),
            };
            let held = self.held.entry(user.to_owned()).or_default();
            let usage = || Some(GroupUsage { bytes: *held, pending_bytes: 0 });
            let is_admitted = self.reserve.admits(Some(&Principal::user(user)), request, usage);
            *held += 10 * usize::from(is_admitted);
            self.used += 10 * usize::from(is_admitted);
            is_admitted
        }

        /// Adds until it is rejected; returns how much was added.
        fn fill(&mut self, user: &str) -> usize {
            let before = self.used;
            while self.add(user) {}
            self.used - before
        }
    }

    #[test]
    fn principals_that_did_not_fill_the_pool_share_a_bounded_reserve() {
        let mut pool = Pool::default();
        assert_eq!((pool.fill("greedy"), pool.fill("ANONYMOUS")), (LIMIT, 0));
        // Existing entries may grow beyond the limit without using the reserve.
        pool.used += LIMIT / 2;
        let added: Vec<usize> = (0..9).map(|number| pool.fill(&number.to_string())).collect();
        assert_eq!((&added[..8], added[8]), (&[ALLOWANCE; 8][..], 0));
    }

    #[test]
    fn allowances_start_over_only_when_the_pool_is_less_than_half_full() {
        let mut pool = Pool::default();
        pool.fill("first");
        pool.used = LIMIT / 2;
        assert_eq!((pool.fill("second"), pool.fill("first")), (LIMIT / 2, 0));
        pool.used = LIMIT / 4;
        pool.fill("second");
        assert_eq!(pool.fill("first"), ALLOWANCE);
    }

    #[test]
    fn a_principal_that_releases_what_it_adds_is_never_locked_out() {
        for established in [0, 3 * ALLOWANCE] {
            let mut pool = Pool { used: established, ..Pool::default() };
            for _ in 0..1_000 {
                pool.held.insert("steady".to_owned(), established);
                assert!(pool.add("steady") && pool.add("steady"));
                pool.used -= 20;
                pool.add("greedy");
            }
            assert_eq!(pool.used, LIMIT);
        }
    }

    #[test]
    fn restarts_renew_the_reserve_until_the_pool_reaches_its_maximum_size() {
        let mut pool = Pool::default();
        pool.fill("greedy");
        for restart in 1..=40 {
            pool.reserve = Reserve::default();
            pool.fill("greedy");
            assert_eq!(pool.add("other"), restart < 30, "{restart}");
        }
        assert_eq!(pool.used, 2 * LIMIT);
    }
}
