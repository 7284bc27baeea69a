//! Decides whether a client instance may push now, and bounds the instances that a broker tracks.

use std::collections::BTreeMap;

use storage::MonotonicMs;
use uuid::Uuid;

use super::subscriptions::RequestedMetrics;
use crate::security::Principal;

/// At `instances_max`, expired instances are purged at most this often.
const PURGE_INTERVAL_MS: i64 = 1_000;

/// Why a push is not admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// The previous push was too recent.
    TooEarly,
    /// The instance has sent its terminating push.
    Terminated,
    /// Another principal uses this instance id.
    OtherPrincipal,
    /// The instance is new, and `instances_max` instances are already tracked.
    TooManyInstances,
}

#[derive(Debug)]
struct LastPush {
    principal: Principal,
    subscription_id: i32,
    is_terminating: bool,
    next_allowed: MonotonicMs,
    expires: MonotonicMs,
}

/// The last admitted push of each instance.
#[derive(Debug)]
pub struct Admission {
    instances: BTreeMap<Uuid, LastPush>,
    instances_max: usize,
    next_purge: MonotonicMs,
}

impl Admission {
    pub fn new(instances_max: usize) -> Self {
        Admission { instances: BTreeMap::new(), instances_max, next_purge: MonotonicMs::default() }
    }

    /// Records the push, unless it is rejected.
    pub fn admit(
        &mut self,
        id: Uuid,
        principal: &Principal,
        requested: &RequestedMetrics,
        is_terminating: bool,
        now: MonotonicMs,
    ) -> Result<(), Rejection> {
        let (subscription_id, principal) = (requested.subscription_id, principal.without_groups());
        match self.instances.get(&id) {
            None => self.ensure_capacity(now)?,
            Some(last) if last.expires <= now => {}
            Some(last) if last.principal != principal => return Err(Rejection::OtherPrincipal),
            Some(last) if last.is_terminating => return Err(Rejection::Terminated),
            Some(last)
                if last.subscription_id == subscription_id && now < last.next_allowed && !is_terminating =>
            {
                return Err(Rejection::TooEarly);
            }
            Some(_) => {}
        }
        // After fetching its subscription again, a client waits between 0.5 and 1.5 intervals.
        let next_allowed = now + i64::from(requested.interval_ms / 2);
        let expires = now + requested.retention_ms();
        self.instances
            .insert(id, LastPush { principal, subscription_id, is_terminating, next_allowed, expires });
        Ok(())
    }

    fn ensure_capacity(&mut self, now: MonotonicMs) -> Result<(), Rejection> {
        if self.instances.len() >= self.instances_max && now >= self.next_purge {
            self.instances.retain(|_, last| last.expires > now);
            self.next_purge = now + PURGE_INTERVAL_MS;
        }
        (self.instances.len() < self.instances_max).then_some(()).ok_or(Rejection::TooManyInstances)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_is_rate_limited_and_tracked_for_three_intervals() {
        let mut admission = Admission::new(1);
        for (now_ms, id, user, subscription_id, is_terminating, expected) in [
            (0, 1, "ann", 1, false, Ok(())),
            (499, 1, "ann", 1, false, Err(Rejection::TooEarly)),
            (500, 1, "ann", 1, false, Ok(())),
            (501, 1, "ann", 2, false, Ok(())),
            (502, 1, "bob", 2, true, Err(Rejection::OtherPrincipal)),
            (503, 1, "ann", 2, true, Ok(())),
            (2_000, 2, "ann", 2, false, Err(Rejection::TooManyInstances)),
            (3_502, 1, "ann", 2, true, Err(Rejection::Terminated)),
            (3_503, 2, "ann", 2, false, Ok(())),
        ] {
            let requested = RequestedMetrics { subscription_id, prefixes: Vec::new(), interval_ms: 1_000 };
            let outcome = admission.admit(
                Uuid::from_u128(id),
                &Principal::user(user),
                &requested,
                is_terminating,
                MonotonicMs(now_ms),
            );
            assert_eq!(outcome, expected, "at {now_ms}");
        }
    }
}
