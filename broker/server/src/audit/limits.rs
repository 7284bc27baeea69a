//! Rate limits for the records that a client can cause without administrative permissions. Each principal has
//! its own budgets, so that it cannot suppress the records of others. Suppressed records are counted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::record::Actor;

const WINDOW: Duration = Duration::from_secs(60);
/// The size of a budget, per window.
const BUDGET_BYTES: usize = 128 << 10;
/// Once all budgets together have used this much, each shrinks to [`REDUCED_BUDGET_BYTES`].
const NODE_BYTES: usize = 4 << 20;
const REDUCED_BUDGET_BYTES: usize = 4 << 10;
/// Further principals share one budget.
const BUDGETS_MAX: usize = 1_000;

/// A class of records with its own budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    /// Denied and failed changes.
    Rejection,
    /// Changes that the permissions of an application allow.
    Application,
    /// Those of them that rewind offsets, remove another member or fence another producer.
    Disruption,
}

impl Limit {
    pub(super) fn name(self) -> &'static str {
        match self {
            Limit::Rejection => "rejection",
            Limit::Application => "application",
            Limit::Disruption => "disruption",
        }
    }
}

/// The number of suppressed records by operation.
pub(super) type Counts = BTreeMap<&'static str, u64>;

#[derive(Default)]
struct Budget {
    used_bytes: usize,
    /// The first actor since the last summary, and the counts.
    suppressed: Option<(Actor, Counts)>,
}

#[derive(Default)]
pub(super) struct Limits {
    window_start: Option<Instant>,
    used_bytes: usize,
    /// The shared budget has no owner.
    budgets: BTreeMap<(Limit, Option<String>), Budget>,
}

impl Limits {
    fn budget(&mut self, limit: Limit, actor: &Actor) -> &mut Budget {
        let mut key = (limit, Some(actor.budget_owner()));
        if self.budgets.len() >= BUDGETS_MAX && !self.budgets.contains_key(&key) {
            key.1 = None;
        }
        self.budgets.entry(key).or_default()
    }

    pub(super) fn admits(&mut self, limit: Limit, actor: &Actor) -> bool {
        let size = if self.used_bytes < NODE_BYTES { BUDGET_BYTES } else { REDUCED_BUDGET_BYTES };
        self.budget(limit, actor).used_bytes < size
    }

    pub(super) fn charge(&mut self, limit: Limit, actor: &Actor, bytes: usize) {
        self.used_bytes += bytes;
        self.budget(limit, actor).used_bytes += bytes;
    }

    pub(super) fn suppress(&mut self, limit: Limit, actor: &Actor, operation: &'static str) {
        let suppressed = &mut self.budget(limit, actor).suppressed;
        let (_, counts) = suppressed.get_or_insert_with(|| (actor.clone(), Counts::new()));
        *counts.entry(operation).or_default() += 1;
    }

    /// Takes the counts of suppressed records, and renews the budgets if their window has ended.
    pub(super) fn take_summaries(&mut self, now: Instant) -> Vec<(Limit, Actor, Counts)> {
        let summaries = self.budgets.iter_mut().filter_map(|((limit, owner), budget)| {
            let (mut actor, counts) = budget.suppressed.take()?;
            if owner.is_none() {
                actor.principal = "*".to_owned();
            }
            Some((*limit, actor, counts))
        });
        let summaries = summaries.collect();
        if now.saturating_duration_since(*self.window_start.get_or_insert(now)) >= WINDOW {
            *self = Limits { window_start: Some(now), ..Limits::default() };
        }
        summaries
    }
}

#[cfg(test)]
mod tests {
    use coord::security::Principal;

    use super::*;
    use crate::security::Session;

    fn user(name: &str) -> Actor {
        Actor::new(
            &Session { principal: Principal::user(name), is_privileged: false, ..Session::for_node() },
            "",
        )
    }

    #[test]
    fn an_exhausted_budget_affects_one_principal_and_class_until_the_window_ends() {
        let (mut limits, start, alice) = (Limits::default(), Instant::now(), user("alice"));
        limits.charge(Limit::Application, &alice, BUDGET_BYTES);
        assert!(limits.admits(Limit::Disruption, &alice) && limits.admits(Limit::Application, &user("bob")));
        for now in [start, start + WINDOW] {
            assert!(!limits.admits(Limit::Application, &alice));
            limits.suppress(Limit::Application, &alice, "OffsetCommit");
            assert_eq!(limits.take_summaries(now)[0].2, [("OffsetCommit", 1)].into());
        }
        assert!(limits.admits(Limit::Application, &alice));
    }

    #[test]
    fn many_principals_are_bounded_together() {
        let mut limits = Limits::default();
        for actor in (0..2 * BUDGETS_MAX).map(|number| user(&number.to_string())) {
            while limits.admits(Limit::Rejection, &actor) {
                limits.charge(Limit::Rejection, &actor, 1024);
            }
            limits.suppress(Limit::Rejection, &actor, "CreateTopics");
        }
        assert!(limits.used_bytes <= NODE_BYTES + (BUDGETS_MAX + 1) * REDUCED_BUDGET_BYTES);
        let summaries = limits.take_summaries(Instant::now());
        let count: u64 = summaries.iter().map(|(_, _, counts)| counts["CreateTopics"]).sum();
        assert_eq!((summaries.len(), count), (BUDGETS_MAX + 1, 2 * BUDGETS_MAX as u64));
    }
}
