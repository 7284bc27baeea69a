//! The incremental fetch session of one connection (KIP-227). The first request lists all partitions, and
//! later ones only those whose position has changed.
//!
//! This keeps requests and responses small when only a few of thousands of partitions have data. The module
//! performs no I/O.

use std::collections::BTreeMap;

/// Session id and epoch of a request that opens a session.
const INITIAL: (i32, i32) = (0, 0);

/// The client's side of a fetch session.
#[derive(Debug)]
pub(crate) struct FetchSession {
    id: i32,
    epoch: i32,
    /// The next offset of each partition, and whether it has been sent to the broker.
    positions: BTreeMap<i32, (i64, bool)>,
}

impl FetchSession {
    /// Starts at these positions. The first request opens the session.
    pub(crate) fn new(positions: impl IntoIterator<Item = (i32, i64)>) -> FetchSession {
        let positions =
            positions.into_iter().map(|(partition, offset)| (partition, (offset, false))).collect();
        FetchSession { id: INITIAL.0, epoch: INITIAL.1, positions }
    }

    /// Session id and epoch of the next request.
    pub(crate) fn id_and_epoch(&self) -> (i32, i32) {
        (self.id, self.epoch)
    }

    /// Returns the partitions and positions for the next request, and marks them as sent.
    pub(crate) fn take_changed_partitions(&mut self) -> Vec<(i32, i64)> {
        let is_full_fetch = (self.id, self.epoch) == INITIAL;
        let mut partitions = Vec::new();
        for (partition, (offset, is_sent)) in &mut self.positions {
            if is_full_fetch || !*is_sent {
                partitions.push((*partition, *offset));
                *is_sent = true;
            }
        }
        partitions
    }

    /// Applies the session id of a successful response.
    pub(crate) fn on_response(&mut self, session_id: i32) {
        if session_id == 0 {
            // The broker has not created a session, so every request is a full fetch.
            (self.id, self.epoch) = INITIAL;
        } else if self.id == session_id {
            // The epoch wraps from `i32::MAX` to 1 (`FetchMetadata.nextEpoch`).
            self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        } else {
            (self.id, self.epoch) = (session_id, 1);
        }
    }

    /// Makes the next request open a new session, after the broker has lost this one.
    pub(crate) fn reopen(&mut self) {
        (self.id, self.epoch) = INITIAL;
    }

    /// The next offset of a partition, if the session reads it.
    pub(crate) fn position(&self, partition: i32) -> Option<i64> {
        self.positions.get(&partition).map(|(offset, _)| *offset)
    }

    /// Sets the next offset to fetch.
    pub(crate) fn advance(&mut self, partition: i32, offset: i64) {
        self.positions.insert(partition, (offset, false));
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = (i32, i64)> + '_ {
        self.positions.iter().map(|(partition, (offset, _))| (*partition, *offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incremental_fetches_list_only_changed_partitions() {
        let mut session = FetchSession::new([(0, 10), (1, 20), (2, 30)]);
        assert_eq!(session.id_and_epoch(), (0, 0));
        assert_eq!(session.take_changed_partitions().len(), 3);
        session.on_response(77);
        session.advance(1, 25);
        assert_eq!(session.id_and_epoch(), (77, 1));
        assert_eq!(session.take_changed_partitions(), [(1, 25)]);
        session.on_response(77);
        assert_eq!(session.id_and_epoch(), (77, 2));
        assert_eq!(session.take_changed_partitions(), []);
        assert_eq!(session.position(1), Some(25));
    }

    #[test]
    fn a_broker_without_sessions_gets_only_full_fetches() {
        let mut session = FetchSession::new([(0, 10), (1, 20)]);
        session.take_changed_partitions();
        session.on_response(0);
        assert_eq!(session.id_and_epoch(), (0, 0));
        assert_eq!(session.take_changed_partitions().len(), 2);
    }

    #[test]
    fn a_lost_session_is_reopened_with_all_partitions() {
        let mut session = FetchSession::new([(0, 10), (1, 20)]);
        session.take_changed_partitions();
        session.on_response(5);
        session.reopen();
        assert_eq!(session.id_and_epoch(), (0, 0));
        assert_eq!(session.take_changed_partitions(), [(0, 10), (1, 20)]);
    }
}
