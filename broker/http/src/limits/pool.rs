//! Divides a resource among tenants.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::oneshot;

use super::{LOGGER, Tenant};

/// A tenant may hold this multiple of the free capacity, so at most three quarters of the pool.
const HELD_PER_FREE: usize = 3;
/// The lower factor for new requests leaves capacity for those in progress, which would otherwise deadlock.
const HELD_PER_FREE_AT_START: usize = 1;
/// Likewise, partly received bodies leave capacity for handling the complete ones.
const HELD_PER_FREE_FOR_BODIES: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a share is not granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// A retry may succeed.
    #[error("the HTTP limit on {0} is reached; retry later")]
    Exhausted(&'static str),
    /// No retry can succeed.
    #[error("it needs more than the HTTP memory limit of {} MiB, which grows with the setting memory", limit >> 20)]
    TooLarge {
        /// In bytes.
        limit: usize,
    },
}

impl LimitError {
    pub fn status(self) -> u16 {
        if matches!(self, LimitError::Exhausted(_)) { 429 } else { 413 }
    }
}

/// A pool's metrics.
pub struct Usage {
    /// The sum of all shares.
    pub used: usize,
    pub capacity: usize,
    /// The number of rejected requests.
    pub rejections: u64,
}

struct Waiter {
    tenant: Tenant,
    /// The amount that the request already holds.
    held: usize,
    amount: usize,
    held_per_free: usize,
    /// The queue position at each tenant level, from when that level joined the queue or was last served. The
    /// lowest goes first.
    positions: [i64; 3],
    grant: oneshot::Sender<Share>,
}

impl Waiter {
    /// The number of leading tenant levels shared with `tenant`.
    fn common_levels(&self, tenant: Tenant) -> usize {
        self.tenant.0.iter().zip(tenant.0).take_while(|(own, other)| *own == other).count()
    }
}

struct State {
    used: usize,
    held: BTreeMap<u64, usize>,
    waiters: Vec<Waiter>,
    sequence: i64,
}

/// The part of a pool that one tenant may hold.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TenantLimit {
    All,
    AllButOne,
    MultipleOfFree,
}

/// A limited resource that serves waiting tenants round-robin.
pub struct FairPool {
    /// The name in messages and metrics.
    pub name: &'static str,
    tenant_limit: TenantLimit,
    capacity: AtomicUsize,
    rejections: AtomicU64,
    state: Mutex<State>,
}

impl FairPool {
    /// A pool for briefly held resources. One tenant may use all of it.
    pub const fn permits(name: &'static str, capacity: usize) -> FairPool {
        FairPool::new(name, capacity, TenantLimit::All)
    }

    /// A pool for permits that can be held for longer than others wait. A tenant may use all but one.
    pub const fn leaving_one(name: &'static str, capacity: usize) -> FairPool {
        FairPool::new(name, capacity, TenantLimit::AllButOne)
    }

    /// A pool for resources that a client can hold indefinitely. A tenant may use at most three quarters of
    /// the capacity that the others leave.
    pub const fn with_reserve(name: &'static str, capacity: usize) -> FairPool {
        FairPool::new(name, capacity, TenantLimit::MultipleOfFree)
    }

    const fn new(name: &'static str, capacity: usize, tenant_limit: TenantLimit) -> FairPool {
        let state = Mutex::new(State { used: 0, held: BTreeMap::new(), waiters: Vec::new(), sequence: 0 });
        FairPool {
            name,
            tenant_limit,
            capacity: AtomicUsize::new(capacity),
            rejections: AtomicU64::new(0),
            state,
        }
    }

    pub(super) fn capacity(&self) -> usize {
        self.capacity.load(Relaxed)
    }

    pub(super) fn set_capacity(&self, capacity: usize) {
        self.capacity.store(capacity, Relaxed);
    }

    pub fn usage(&self) -> Usage {
        Usage { used: self.lock().used, capacity: self.capacity(), rejections: self.rejections.load(Relaxed) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the process")
    }

    /// Counts and logs a rejection.
    pub(crate) fn reject(&self, error: LimitError) -> LimitError {
        self.rejections.fetch_add(1, Relaxed);
        broker_log::warn!(pool = self.name, "an HTTP limit is reached; see docs/http-limits.md");
        error
    }

    fn fits(&self, state: &State, tenant: Tenant, amount: usize, held_per_free: usize) -> bool {
        let held = state.held.get(&tenant.key()).unwrap_or(&0);
        self.allows(state.used + amount, held + amount, held_per_free)
    }

    /// Whether a tenant may hold `held` while `used` is in use.
    fn allows(&self, used: usize, held: usize, held_per_free: usize) -> bool {
        self.capacity().checked_sub(used).is_some_and(|free| match self.tenant_limit {
            TenantLimit::All => true,
            TenantLimit::AllButOne => held < self.capacity(),
            TenantLimit::MultipleOfFree => held <= held_per_free * free,
        })
    }

    /// Whether a request can reach `total` only if a waiting one gives up. Rejecting those ensures that the
    /// latest waiter can proceed once the running requests have finished.
    fn would_deadlock(&self, state: &State, tenant: Tenant, total: usize, held_per_free: usize) -> bool {
        let (mut used, mut held) = (total, total);
        for waiter in &state.waiters {
            used += waiter.held;
            held += if waiter.tenant.key() == tenant.key() { waiter.held } else { 0 };
        }
        !self.allows(used, held, held_per_free)
    }

    /// Fails if `amount` would not fit into the empty pool.
    fn check_size(&self, amount: usize, held_per_free: usize) -> Result<(), LimitError> {
        let limit = self.capacity() - self.capacity().div_ceil(held_per_free + 1);
        if self.tenant_limit == TenantLimit::MultipleOfFree && amount > limit {
            Err(self.reject(LimitError::TooLarge { limit }))
        } else {
            Ok(())
        }
    }

    /// Fails if one tenant could never hold `amount`.
    fn check_total(&self, amount: usize) -> Result<(), LimitError> {
        self.check_size(amount, HELD_PER_FREE)
    }

    fn allocate(&'static self, state: &mut State, tenant: Tenant, amount: usize) -> Share {
        if amount > 0 {
            state.used += amount;
            *state.held.entry(tenant.key()).or_default() += amount;
        }
        Share { pool: self, tenant, amount }
    }

    /// An empty share, which can grow.
    pub fn empty(&'static self, tenant: Tenant) -> Share {
        Share { pool: self, tenant, amount: 0 }
    }

    /// Like [`FairPool::take`], but a failure does not count as a rejection.
    pub fn try_take(&'static self, tenant: Tenant, amount: usize) -> Option<Share> {
        let mut state = self.lock();
        self.fits(&state, tenant, amount, HELD_PER_FREE).then(|| self.allocate(&mut state, tenant, amount))
    }

    /// Takes a share without waiting.
    pub fn take(&'static self, tenant: Tenant, amount: usize) -> Result<Share, LimitError> {
        let mut share = self.empty(tenant);
        share.grow(amount).map(|()| share)
    }

    /// Waits up to 10 s for a share.
    pub async fn wait(&'static self, tenant: Tenant, amount: usize) -> Result<Share, LimitError> {
        self.wait_within(tenant, 0, amount, HELD_PER_FREE_AT_START).await
    }

    /// Like [`FairPool::wait`], for a request that already holds `held`. Fails immediately instead of causing
    /// a deadlock.
    pub(super) async fn wait_for_more(
        &'static self,
        tenant: Tenant,
        held: usize,
        additional: usize,
    ) -> Result<Share, LimitError> {
        self.wait_within(tenant, held, additional, HELD_PER_FREE).await
    }

    async fn wait_within(
        &'static self,
        tenant: Tenant,
        held: usize,
        amount: usize,
        held_per_free: usize,
    ) -> Result<Share, LimitError> {
        self.check_size(held + amount, held_per_free)?;
        let granted = match self.take_or_enqueue(tenant, held, amount, held_per_free) {
            Ok(share) => return Ok(share),
            Err(granted) => tokio::time::timeout(QUEUE_TIMEOUT, granted).await,
        };
        granted.ok().and_then(Result::ok).ok_or_else(|| self.reject(LimitError::Exhausted(self.name)))
    }

    fn take_or_enqueue(
        &'static self,
        tenant: Tenant,
        held: usize,
        amount: usize,
        held_per_free: usize,
    ) -> Result<Share, oneshot::Receiver<Share>> {
        let mut state = self.lock();
        if self.fits(&state, tenant, amount, held_per_free) {
            return Ok(self.allocate(&mut state, tenant, amount));
        }
        state.waiters.retain(|waiter| !waiter.grant.is_closed());
        state.sequence += 1;
        // A client can create subdivisions for free, so the newest goes first. Otherwise a burst of them
        // would delay all later ones.
        let ((grant, granted), mut positions) =
            (oneshot::channel(), [state.sequence, -state.sequence, -state.sequence]);
        for waiter in &state.waiters {
            let levels = waiter.common_levels(tenant);
            positions[..levels].copy_from_slice(&waiter.positions[..levels]);
        }
        // Dropping `grant` rejects the request.
        if held == 0 || !self.would_deadlock(&state, tenant, held + amount, held_per_free) {
            state.waiters.push(Waiter { tenant, held, amount, held_per_free, positions, grant });
        }
        Err(granted)
    }

    fn release(&'static self, tenant: Tenant, amount: usize) {
        let mut state = self.lock();
        state.used -= amount;
        let held = state.held.get_mut(&tenant.key()).expect("each share has an entry");
        *held -= amount;
        if *held == 0 {
            state.held.remove(&tenant.key());
        }
        state.waiters.retain(|waiter| !waiter.grant.is_closed());
        let grants: Vec<_> = std::iter::from_fn(|| self.next_grant(&mut state)).collect();
        // An undelivered share is released, which needs the lock.
        drop(state);
        grants.into_iter().for_each(|(grant, share)| drop(grant.send(share)));
    }

    fn next_grant(&'static self, state: &mut State) -> Option<(oneshot::Sender<Share>, Share)> {
        let eligible = state.waiters.iter().enumerate();
        let eligible = eligible.filter(|(_, candidate)| {
            self.fits(state, candidate.tenant, candidate.amount, candidate.held_per_free)
        });
        let (index, _) = eligible.min_by_key(|(_, waiter)| waiter.positions)?;
        let Waiter { tenant, amount, grant, .. } = state.waiters.remove(index);
        state.sequence += 1;
        for waiter in &mut state.waiters {
            let levels = waiter.common_levels(tenant);
            waiter.positions[..levels].fill(state.sequence);
        }
        Some((grant, self.allocate(state, tenant, amount)))
    }
}

/// A reservation in a pool, released on drop.
pub struct Share {
    pool: &'static FairPool,
    tenant: Tenant,
    amount: usize,
}

impl Share {
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Grows the share without waiting.
    pub fn grow(&mut self, additional: usize) -> Result<(), LimitError> {
        if additional == 0 {
            return Ok(());
        }
        self.pool.check_total(self.amount + additional)?;
        let added = self.pool.try_take(self.tenant, additional);
        self.merge(added.ok_or_else(|| self.pool.reject(LimitError::Exhausted(self.pool.name)))?);
        Ok(())
    }

    /// Grows the share to at least `amount`, waiting if necessary, for a request body that is being received.
    pub(crate) async fn reserve_for_body(&mut self, amount: usize) -> Result<(), LimitError> {
        if amount > self.amount {
            let additional = self.pool.wait_within(
                self.tenant,
                self.amount,
                amount - self.amount,
                HELD_PER_FREE_FOR_BODIES,
            );
            self.merge(Box::pin(additional).await?);
        }
        Ok(())
    }

    /// Shrinking always succeeds.
    pub fn resize(&mut self, amount: usize) -> Result<(), LimitError> {
        if amount > self.amount {
            return self.grow(amount - self.amount);
        }
        drop(self.split(self.amount - amount));
        Ok(())
    }

    /// Moves at most `amount` to a new share.
    pub fn split(&mut self, amount: usize) -> Share {
        let amount = amount.min(self.amount);
        self.amount -= amount;
        Share { pool: self.pool, tenant: self.tenant, amount }
    }

    pub(super) fn merge(&mut self, mut other: Share) {
        assert!(std::ptr::eq(self.pool, other.pool) && self.tenant == other.tenant);
        self.amount += std::mem::take(&mut other.amount);
    }

    pub(super) fn tenant(&self) -> Tenant {
        self.tenant
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if self.amount > 0 {
            self.pool.release(self.tenant, self.amount);
        }
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.amount, self.pool.name)
    }
}

#[cfg(test)]
mod tests {
    use oneshot::error::TryRecvError::{Closed, Empty};

    use super::*;

    #[test]
    fn a_request_that_would_deadlock_is_rejected_immediately() {
        static POOL: FairPool = FairPool::with_reserve("test", 100);
        let tenant = Tenant::default();
        let [_waiting, rejected] = [35, 35].map(|amount| POOL.take(tenant, amount).unwrap());
        let [mut granted, mut denied] =
            [(); 2].map(|()| POOL.take_or_enqueue(tenant, 35, 10, HELD_PER_FREE).unwrap_err());
        assert_eq!([granted.try_recv().unwrap_err(), denied.try_recv().unwrap_err()], [Empty, Closed]);
        drop(rejected);
        assert_eq!(granted.try_recv().unwrap().amount(), 10);
    }

    #[test]
    fn each_tenant_leaves_capacity_for_the_next() {
        static POOL: FairPool = FairPool::with_reserve("test", 256);
        let take_all =
            |name| std::iter::from_fn(|| POOL.take(Tenant::named(name), 1).ok()).collect::<Vec<_>>();
        let shares = ["a", "b", "c"].map(take_all);
        assert_eq!(shares.each_ref().map(Vec::len), [192, 48, 12]);
        assert_eq!((POOL.usage().used, POOL.usage().rejections), (252, 3));
        drop(shares);
        assert_eq!(POOL.take(Tenant::default(), 193).unwrap_err(), LimitError::TooLarge { limit: 192 });
        assert!(POOL.usage().used == 0 && POOL.lock().held.is_empty());
    }

    #[test]
    fn one_tenant_cannot_take_every_worker() {
        static POOL: FairPool = FairPool::leaving_one("test", 2);
        let [ann, bob] = ["ann", "bob"].map(Tenant::named);
        let running = POOL.take(ann, 1).unwrap();
        let mut queued = POOL.take_or_enqueue(ann, 0, 1, 1).unwrap_err();
        drop(POOL.take(bob, 1).unwrap());
        assert_eq!(queued.try_recv().unwrap_err(), Empty);
        drop(running);
        assert_eq!(queued.try_recv().unwrap().amount(), 1);
    }

    #[test]
    fn waiters_are_served_round_robin_by_address_then_user_then_credential() {
        static POOL: FairPool = FairPool::permits("test", 1);
        let mut held = POOL.take(Tenant::default(), 1).unwrap();
        let logins =
            [(1, "a", "x"), (1, "a", "x"), (1, "a", "x"), (1, "a", "y"), (1, "b", "x"), (2, "a", "x")];
        let mut queue = logins.map(|(host, user, password)| {
            let tenant = Tenant::for_login([10, 0, 0, host].into(), user, password.as_bytes());
            POOL.take_or_enqueue(tenant, 0, 1, 1).unwrap_err()
        });
        drop(POOL.take_or_enqueue(Tenant::named("disconnected"), 0, 1, 1));
        let mut order = Vec::new();
        for _ in logins {
            drop(held);
            let granted = queue
                .iter_mut()
                .enumerate()
                .find_map(|(position, receiver)| Some((position, receiver.try_recv().ok()?)));
            let (index, share) = granted.unwrap();
            order.push(index);
            held = share;
        }
        assert_eq!(order, [4, 5, 3, 0, 1, 2]);
    }
}
