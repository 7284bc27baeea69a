//! Resource accounting for the current connection. One task runs a connection's handlers and streams, so the
//! account is task-local.
//!
//! Memory is charged in steps. A step ends with a response or with a chunk of a stream, whose bytes keep
//! their part of the charge until they are sent. The node's own tasks have no account, and are not charged.

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::{FairPool, LimitError, MEMORY, Share, Tenant, heap};

/// A step may use this much without a charge, so small requests succeed while the budget is exhausted.
pub(crate) const FREE_BYTES: usize = 16 << 10;

tokio::task_local! {
    static CURRENT: Arc<Account>;
}

/// A request's slot in its port's pool of in-flight requests. The connection is not evicted while the ticket
/// exists.
pub(crate) type Ticket = Arc<Share>;

struct State {
    /// Also identifies the tenant.
    memory: Share,
    /// The bytes of this step. `memory` covers them once they exceed [`FREE_BYTES`].
    step_bytes: usize,
    ticket: Option<Share>,
    /// The ticket, after a stream or a large response has taken it.
    shared_ticket: Weak<Share>,
    /// Whether a handler is running, with or without a ticket.
    is_handling: bool,
    last_used: Instant,
}

impl State {
    fn has_ticket(&self) -> bool {
        self.ticket.is_some() || self.shared_ticket.strong_count() > 0
    }

    fn share_ticket(&mut self) -> Option<Ticket> {
        let taken =
            self.ticket.take().map(Arc::new).inspect(|ticket| self.shared_ticket = Arc::downgrade(ticket));
        taken.or_else(|| self.shared_ticket.upgrade())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), LimitError> {
        let step_bytes = self.step_bytes + bytes;
        if step_bytes > FREE_BYTES {
            self.memory.resize(step_bytes)?;
        }
        self.step_bytes = step_bytes;
        Ok(())
    }
}

pub(crate) struct Account(Mutex<State>);

impl Account {
    pub(crate) fn new(tenant: Tenant) -> Arc<Account> {
        let (memory, last_used) = (MEMORY.empty(tenant), Instant::now());
        Arc::new(Account(Mutex::new(State {
            memory,
            step_bytes: 0,
            ticket: None,
            shared_ticket: Weak::new(),
            is_handling: false,
            last_used,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a panic ends the process")
    }

    /// Runs `task` with this as its current account.
    pub(crate) fn run<F: Future>(self: Arc<Account>, task: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, task)
    }

    /// The time of last use; `None` while the connection has an admitted request or an unsent large response.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let state = self.lock();
        (!state.has_ticket()).then_some(state.last_used)
    }

    /// How long the connection has been unused. A request in progress counts as use.
    pub(crate) fn idle_time(&self, now: Instant) -> Duration {
        let mut state = self.lock();
        if state.is_handling || state.has_ticket() {
            state.last_used = now;
        }
        now.saturating_duration_since(state.last_used)
    }
}

pub(crate) fn current() -> Arc<Account> {
    CURRENT.get()
}

fn with_state<R>(change: impl FnOnce(&mut State) -> R) -> Option<R> {
    CURRENT.try_with(|account| change(&mut account.lock())).ok()
}

/// The tenant on whose behalf the current task runs.
pub fn tenant() -> Tenant {
    with_state(|state| state.memory.tenant()).unwrap_or_default()
}

/// Assigns the current request to a tenant and takes a ticket from `pool`. May be called again for the same
/// request.
pub(crate) fn admit(pool: &'static FairPool, tenant: Tenant) -> Result<(), LimitError> {
    let admitted = with_state(|state| {
        if state.memory.tenant() != tenant {
            let mut memory = MEMORY.empty(tenant);
            memory.resize(state.memory.amount())?;
            state.memory = memory;
        }
        if !state.has_ticket() {
            state.ticket = Some(pool.take(tenant, 1)?);
        }
        Ok(())
    });
    admitted.unwrap_or(Ok(()))
}

/// Protects a health check's connection from eviction, if `pool` has a free permit.
pub(crate) fn protect(pool: &'static FairPool) {
    with_state(|state| state.ticket = pool.try_take(state.memory.tenant(), 1));
}

/// Begins a request, and charges its URL and headers.
pub(crate) fn begin(head_bytes: usize) -> Result<(), LimitError> {
    let charged = with_state(|state| {
        state.is_handling = true;
        state.charge(head_bytes)
    });
    charged.unwrap_or(Ok(()))
}

/// Charges memory until the end of the step.
pub fn charge(bytes: usize) -> Result<(), LimitError> {
    with_state(|state| state.charge(bytes)).unwrap_or(Ok(())).inspect(|()| prepare(bytes))
}

/// Like [`charge`], but waits for memory.
pub async fn reserve(bytes: usize) -> Result<(), LimitError> {
    if bytes <= FREE_BYTES {
        return charge(bytes);
    }
    wait_for(bytes).await.map(adopt)
}

/// Like [`take`], but waits for memory.
pub(crate) async fn wait_for(bytes: usize) -> Result<Share, LimitError> {
    let share = match with_state(|state| state.memory.amount()).filter(|held| *held > FREE_BYTES) {
        Some(held) => Box::pin(MEMORY.wait_for_more(tenant(), held, bytes)).await,
        None => Box::pin(MEMORY.wait(tenant(), bytes)).await,
    };
    share.inspect(|_| prepare(bytes))
}

/// Keeps a share of the current tenant until the end of the step.
pub(crate) fn adopt(share: Share) {
    let bytes = share.amount();
    with_state(|state| {
        state.step_bytes += bytes;
        state.memory.merge(share);
    });
    prepare(bytes);
}

/// A share for memory that may outlive the step. It comes out of the step's charge as far as possible.
pub(crate) fn transfer(bytes: usize) -> Result<Share, LimitError> {
    let share = with_state(|state| {
        state.step_bytes = state.step_bytes.saturating_sub(bytes);
        state.memory.split(bytes)
    });
    let mut share = share.unwrap_or_else(|| MEMORY.empty(Tenant::default()));
    share.resize(bytes).map(|()| share)
}

/// A share for memory that is released before the step ends, or in a loop.
pub fn take(bytes: usize) -> Result<Share, LimitError> {
    MEMORY.take(tenant(), bytes).inspect(|_| prepare(bytes))
}

fn prepare(bytes: usize) {
    if bytes > FREE_BYTES {
        heap::prepare(bytes);
    }
}

/// The ticket of the current request, for a stream to keep.
pub(crate) fn ticket() -> Option<Ticket> {
    with_state(State::share_ticket).flatten()
}

struct ChargedBytes {
    bytes: Bytes,
    _memory: Share,
    _ticket: Option<Ticket>,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Ends the step. A large output keeps its charge until the returned bytes are dropped.
pub(crate) fn finish_step(bytes: Bytes) -> Result<Bytes, LimitError> {
    let finished = with_state(|state| {
        (state.step_bytes, state.is_handling, state.last_used) = (0, false, Instant::now());
        let memory = state.memory.split(usize::MAX);
        let retained = (bytes.len() > FREE_BYTES).then(|| (memory, state.share_ticket()));
        state.ticket = None;
        retained
    });
    let Some((mut memory, ticket)) = finished.flatten() else { return Ok(bytes) };
    memory.resize(bytes.len())?;
    Ok(Bytes::from_owner(ChargedBytes { bytes, _memory: memory, _ticket: ticket }))
}
