//! Share sessions: the partitions that a member fetches from this broker, and the epoch of its next request.
//!
//! All shards share the table, because a client may fetch on one connection and acknowledge on another.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use ahash::AHashMap;
use coord::share::HolderId;
use protocol::ErrorCode;
use storage::TopicIdPartition;
use tokio::sync::oneshot;

/// The epoch that opens a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch that closes a session.
pub const FINAL_EPOCH: i32 = -1;

const SESSION_BYTES: usize = 512;
const PARTITION_BYTES: usize = 40;

/// A share group member as the holder of acquisition locks.
#[derive(Debug)]
pub struct LockHolder {
    pub(crate) id: HolderId,
    pub(crate) group: Arc<str>,
    is_closed: AtomicBool,
    rotation: AtomicUsize,
    assignment_version: AtomicUsize,
}

impl LockHolder {
    /// Increments with each call, so that the first partition of a fetch rotates.
    pub fn next_rotation(&self) -> usize {
        self.rotation.fetch_add(1, Ordering::Relaxed)
    }

    /// A counter that changes whenever the session gains a partition. Since the last change, the member may
    /// have left and rejoined the group, so the group's offsets may have been reset.
    pub(crate) fn assignment_version(&self) -> usize {
        self.assignment_version.load(Ordering::Relaxed)
    }

    /// Whether its session has ended. A fetch that is still in progress then acquires nothing.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}

/// Group id and member id.
pub type SessionKey = (String, String);

/// A session as one request sees it.
#[derive(Debug, Clone)]
pub struct Session {
    /// Stays the same if the member opens its session again.
    pub holder: Arc<LockHolder>,
    /// The partitions that the member fetches.
    pub partitions: Arc<BTreeSet<TopicIdPartition>>,
    serial: u64,
}

#[derive(Debug)]
struct Entry {
    session: Session,
    next_epoch: i32,
    _ended: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
struct Table {
    entries: AHashMap<SessionKey, Entry>,
    bytes: usize,
    last_serial: u64,
}

impl Table {
    fn close(&mut self, key: &SessionKey) -> Option<Session> {
        let session = self.entries.remove(key)?.session;
        self.bytes -= session_bytes(key, session.partitions.len());
        session.holder.is_closed.store(true, Ordering::Release);
        Some(session)
    }
}

fn session_bytes((group, member): &SessionKey, partitions: usize) -> usize {
    SESSION_BYTES + 3 * (group.len() + member.len()) + PARTITION_BYTES * partitions
}

/// The share sessions of a broker. Its methods return errors as the response's top-level error code.
#[derive(Debug)]
pub struct ShareSessions {
    table: Mutex<Table>,
    sessions_max: usize,
    bytes_max: usize,
}

impl ShareSessions {
    /// An empty table with these limits.
    pub fn new(sessions_max: usize, bytes_max: usize) -> Self {
        ShareSessions { table: Mutex::default(), sessions_max, bytes_max }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("a panic ends the process")
    }

    /// The number of sessions.
    pub fn count(&self) -> usize {
        self.table().entries.len()
    }

    /// Opens a session, replacing any existing session of the member. The receiver completes when the new
    /// session is closed or replaced.
    pub fn open(
        &self,
        key: &SessionKey,
        partitions: &[TopicIdPartition],
    ) -> Result<(Session, oneshot::Receiver<()>), ErrorCode> {
        let partitions = Arc::new(BTreeSet::from_iter(partitions.iter().copied()));
        let table = &mut *self.table();
        let replaced = table.entries.get(key).map(|entry| &entry.session);
        let bytes = table.bytes + session_bytes(key, partitions.len())
            - replaced.map_or(0, |old| session_bytes(key, old.partitions.len()));
        if bytes > self.bytes_max || replaced.is_none() && table.entries.len() >= self.sessions_max {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        let serial = table.last_serial + 1;
        let new_holder = || {
            Arc::new(LockHolder {
                id: HolderId(serial),
                group: key.0.as_str().into(),
                is_closed: AtomicBool::new(false),
                rotation: AtomicUsize::new(serial as usize),
                assignment_version: AtomicUsize::new(0),
            })
        };
        let session = Session {
            holder: replaced.map_or_else(new_holder, |old| Arc::clone(&old.holder)),
            partitions,
            serial,
        };
        session.holder.assignment_version.fetch_add(session.partitions.len(), Ordering::Relaxed);
        let (sender, ended) = oneshot::channel();
        table.entries.insert(key.clone(), Entry { session: session.clone(), next_epoch: 1, _ended: sender });
        (table.bytes, table.last_serial) = (bytes, serial);
        Ok((session, ended))
    }

    /// Checks a request's epoch and updates the partitions. After [`FINAL_EPOCH`], the caller releases the
    /// session's records.
    pub fn advance(
        &self,
        key: &SessionKey,
        epoch: i32,
        added: &[TopicIdPartition],
        forgotten: &[TopicIdPartition],
    ) -> Result<Session, ErrorCode> {
        let table = &mut *self.table();
        let entry = match (epoch, table.entries.get_mut(key)) {
            (INITIAL_EPOCH, _) => return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
            (FINAL_EPOCH, _) | (_, None) => {
                return table.close(key).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND);
            }
            (_, Some(entry)) if entry.next_epoch == epoch => entry,
            _ => return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
        };
        let partitions = &mut entry.session.partitions;
        let new = added.iter().filter(|id| !partitions.contains(id)).count();
        if table.bytes + PARTITION_BYTES * new > self.bytes_max {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        if new + forgotten.len() > 0 {
            entry.session.holder.assignment_version.fetch_add(new, Ordering::Relaxed);
            let partitions = Arc::make_mut(partitions);
            table.bytes -= PARTITION_BYTES * partitions.len();
            partitions.extend(added);
            for id in forgotten {
                partitions.remove(id);
            }
            table.bytes += PARTITION_BYTES * partitions.len();
        }
        entry.next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(entry.session.clone())
    }

    /// Handles the close of the connection that opened `session`. Returns whether that closed the session.
    pub fn on_disconnected(&self, key: &SessionKey, session: &Session) -> bool {
        let mut table = self.table();
        table.entries.get(key).is_some_and(|entry| entry.session.serial == session.serial)
            && table.close(key).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(member: &str) -> SessionKey {
        ("g".into(), member.into())
    }

    #[test]
    fn a_reopened_session_keeps_its_locks_and_outlives_its_first_connection() {
        let sessions = ShareSessions::new(1, 4096);
        let [first, second] = [(); 2].map(|()| sessions.open(&key("a"), &[]).unwrap().0);
        assert_eq!(sessions.open(&key("b"), &[]).unwrap_err(), ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        assert!(!sessions.on_disconnected(&key("a"), &first) && !first.holder.is_closed());
        assert!(sessions.on_disconnected(&key("a"), &second) && first.holder.is_closed());
    }

    #[test]
    fn epochs_wrap_and_partitions_are_bounded() {
        let (sessions, key) = (ShareSessions::new(1, 4096), key("a"));
        let ids: Vec<_> = (0..100)
            .map(|index| TopicIdPartition::new(uuid::Uuid::nil(), storage::PartitionId(index)))
            .collect();
        sessions.open(&key, &ids[..2]).unwrap();
        sessions.table().entries.get_mut(&key).unwrap().next_epoch = i32::MAX;
        let advance = |epoch, added| {
            sessions.advance(&key, epoch, added, &ids[..1]).map(|session| session.partitions.len())
        };
        assert_eq!(advance(i32::MAX, &ids[..5]), Ok(4));
        assert_eq!(advance(2, &[]), Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH));
        assert_eq!(advance(1, &ids), Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED));
        assert_eq!(
            [advance(FINAL_EPOCH, &[]), advance(1, &[])],
            [Ok(4), Err(ErrorCode::SHARE_SESSION_NOT_FOUND)]
        );
        assert_eq!(sessions.table().bytes, 0);
    }
}
