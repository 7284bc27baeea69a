//! The open connections of a port. At the limit, a new connection evicts an idle one.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use tokio::task::AbortHandle;

use super::account::Account;
use super::{FairPool, LimitError, Share, Tenant};

struct Connection {
    /// The tenant of this share is the client's address.
    share: Share,
    account: Arc<Account>,
    task: AbortHandle,
}

pub(crate) struct Connections {
    pool: &'static FairPool,
    open: RefCell<BTreeMap<u64, Connection>>,
    next_id: Cell<u64>,
}

impl Connections {
    pub(crate) fn new(pool: &'static FairPool) -> Rc<Connections> {
        Rc::new(Connections { pool, open: RefCell::default(), next_id: Cell::new(0) })
    }

    pub(crate) fn count(&self) -> usize {
        self.open.borrow().len()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.count() >= self.pool.capacity()
    }

    /// Counts a connection that is closed at a limit.
    pub(crate) fn count_rejection(&self) {
        self.pool.reject(LimitError::Exhausted(self.pool.name));
    }

    /// Closes the longest idle connection of the address that has the most idle ones. Returns false if none
    /// is idle.
    pub(crate) fn evict(&self) -> bool {
        self.count_rejection();
        let (mut open, mut by_address) = (self.open.borrow_mut(), BTreeMap::new());
        for (id, connection) in open.iter() {
            let Some(since) = connection.account.idle_since() else { continue };
            let (count, oldest) =
                by_address.entry(connection.share.tenant().key()).or_insert((0, (since, *id)));
            (*count, *oldest) = (*count + 1, (since, *id).min(*oldest));
        }
        let victim = by_address.into_values().max_by_key(|(count, oldest)| (*count, Reverse(*oldest)));
        victim.and_then(|(_, (_, id))| open.remove(&id)).inspect(|victim| victim.task.abort()).is_some()
    }

    /// Closes the connections that stay idle for `timeout`. One sweep costs less than a timer for each
    /// request.
    pub(crate) async fn close_idle(self: Rc<Self>, timeout: Duration) {
        loop {
            tokio::time::sleep(timeout / 3).await;
            let (mut open, now) = (self.open.borrow_mut(), Instant::now());
            open.extract_if(.., |_, connection| connection.account.idle_time(now) >= timeout)
                .for_each(|(_, connection)| connection.task.abort());
        }
    }

    /// Spawns `serve` with an account of its own. It runs until it ends or is evicted.
    pub(crate) fn spawn(self: &Rc<Self>, address: Tenant, serve: impl Future<Output = ()> + 'static) {
        let (id, account) = (self.next_id.replace(self.next_id.get() + 1), Account::new(address));
        let (connections, serve) = (Rc::clone(self), Arc::clone(&account).run(serve));
        let task = tokio::task::spawn_local(
            serve.map(move |()| drop(connections.open.borrow_mut().remove(&id))).boxed_local(),
        );
        let share = self.pool.try_take(address, 1).expect("the listener has ensured capacity");
        self.open.borrow_mut().insert(id, Connection { share, account, task: task.abort_handle() });
    }
}
