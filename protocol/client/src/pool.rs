//! Idle connections. An operation takes a connection out of the pool while it uses it, so concurrent
//! operations never share one.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::{Connection, Stream};

/// At most one idle connection per address.
type Idle<S> = Mutex<BTreeMap<String, Connection<S>>>;

pub(crate) struct Pool<S>(Arc<Idle<S>>);

impl<S: Stream> Pool<S> {
    pub(crate) fn new() -> Pool<S> {
        Pool(Arc::default())
    }

    pub(crate) fn take(&self, address: &str) -> Option<PooledConnection<S>> {
        let connection = lock(&self.0).remove(address)?;
        Some(self.adopt(connection))
    }

    pub(crate) fn take_any(&self) -> Option<PooledConnection<S>> {
        let (_, connection) = lock(&self.0).pop_first()?;
        Some(self.adopt(connection))
    }

    pub(crate) fn adopt(&self, connection: Connection<S>) -> PooledConnection<S> {
        PooledConnection { connection: Some(connection), pool: Arc::downgrade(&self.0) }
    }

    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }
}

/// A connection that returns to its client's pool when dropped, unless its last request failed or was
/// canceled.
pub struct PooledConnection<S: Stream> {
    connection: Option<Connection<S>>,
    pool: Weak<Idle<S>>,
}

impl<S: Stream> PooledConnection<S> {
    pub(crate) fn unpooled(connection: Connection<S>) -> PooledConnection<S> {
        PooledConnection { connection: Some(connection), pool: Weak::new() }
    }

    /// Takes the connection out of the pool permanently.
    pub fn detach(mut self) -> Connection<S> {
        self.connection.take().expect("present until dropped")
    }
}

impl<S: Stream> Deref for PooledConnection<S> {
    type Target = Connection<S>;

    fn deref(&self) -> &Connection<S> {
        self.connection.as_ref().expect("present until dropped")
    }
}

impl<S: Stream> DerefMut for PooledConnection<S> {
    fn deref_mut(&mut self) -> &mut Connection<S> {
        self.connection.as_mut().expect("present until dropped")
    }
}

impl<S: Stream> Drop for PooledConnection<S> {
    fn drop(&mut self) {
        if let Some(mut connection) = self.connection.take().filter(Connection::is_usable)
            && let Some(pool) = self.pool.upgrade()
        {
            connection.release_response();
            lock(&pool).insert(connection.address().to_owned(), connection);
        }
    }
}

/// The client's locks guard plain maps that a panic cannot leave inconsistent. They are never held across an
/// await.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
