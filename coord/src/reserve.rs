//! Keeps one principal from locking all others out of a memory pool by filling it.
//!
//! Groups and transactional ids have no owner, so the usage of a principal is not known. Instead, a [`Reserve`] counts what each principal has added since
//! the pool was last less than half full. Whoever filled the pool has added much; the others may exceed the limit by a small allowance.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::security::Principal;

/// The reserve is the limit divided by this.
const RESERVE_DIVISOR: usize = 4;
/// The allowance of a principal is the limit divided by this.
const ALLOWANCE_DIVISOR: usize = 32;
/// The most principals that are tracked per pool. Further ones get no allowance.
const PRINCIPALS_MAX: usize = 4_096;

/// A request for memory from a pool. All sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    /// What the request adds.
    pub bytes: usize,
    /// The pool's size without that.
    pub used: usize,
    /// The pool's limit.
    pub limit: usize,
    /// The size up to which this request needs no reserve.
    pub admitted_up_to: usize,
    /// The largest size that any request can reach without the reserve.
    pub size_max: usize,
}

/// The bytes that each principal has added to a pool since it was last less than half full.
#[derive(Debug, Default)]
pub(crate) struct Reserve(RefCell<BTreeMap<Principal, usize>>);

impl Reserve {
    /// Whether the demand fits in the pool or in the principal's allowance. If so, it is counted. Anonymous clients have no allowance.
    pub fn admits(&self, principal: Option<&Principal>, demand: Demand) -> bool {
        let Demand { bytes, used, limit, admitted_up_to, size_max } = demand;
        let needed = used + bytes;
        let fits = bytes == 0 || needed <= admitted_up_to;
        let mut added = self.0.borrow_mut();
        if used < limit / 2 {
            added.clear();
        }
        let is_tracked =
            |principal: &&Principal| added.len() < PRINCIPALS_MAX || added.contains_key(principal);
        let principal =
            principal.filter(|one| bytes > 0 && needed >= limit / 2 && **one != Principal::anonymous());
        let Some(principal) = principal.filter(is_tracked) else { return fits };
        let total = added.get(principal).map_or(bytes, |before| before.saturating_add(bytes));
        let is_admitted = fits
            || (total <= limit / ALLOWANCE_DIVISOR
                && needed <= size_max.saturating_add(limit / RESERVE_DIVISOR));
        if is_admitted {
            added.insert(principal.clone(), total);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 3_200;

    /// Adds 10 bytes at a time until the pool rejects them; returns how much was added.
    fn fill(reserve: &Reserve, used: &mut usize, user: &str) -> usize {
        let (principal, before) = (Principal::user(user), *used);
        let demand = |used| Demand { bytes: 10, used, limit: LIMIT, admitted_up_to: LIMIT, size_max: LIMIT };
        while reserve.admits(Some(&principal), demand(*used)) {
            *used += 10;
        }
        *used - before
    }

    #[test]
    fn those_who_did_not_fill_the_pool_share_a_bounded_reserve() {
        let (reserve, used) = (Reserve::default(), &mut 0);
        assert_eq!(fill(&reserve, used, "greedy"), LIMIT);
        assert_eq!(fill(&reserve, used, "ANONYMOUS"), 0);
        let added: Vec<usize> = (0..9).map(|number| fill(&reserve, used, &number.to_string())).collect();
        assert_eq!(added, [100, 100, 100, 100, 100, 100, 100, 100, 0]);
    }

    #[test]
    fn allowances_start_over_only_when_the_pool_is_less_than_half_full() {
        let (reserve, used) = (Reserve::default(), &mut 0);
        fill(&reserve, used, "first");
        *used = LIMIT / 2;
        assert_eq!((fill(&reserve, used, "second"), fill(&reserve, used, "first")), (LIMIT / 2, 0));
        *used = LIMIT / 4;
        fill(&reserve, used, "second");
        assert_eq!(fill(&reserve, used, "first"), 100);
    }
}
