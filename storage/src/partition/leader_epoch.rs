//! The leader epoch cache: the start offset of each leader epoch of a partition (KIP-101, KIP-279;
//! `LeaderEpochFileCache.java`).

use std::borrow::Cow;

use crate::types::{LeaderEpoch, Offset};

/// The start of one leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEntry {
    pub epoch: LeaderEpoch,
    /// The offset of the first batch appended in this epoch.
    pub start_offset: Offset,
}

/// Epochs and start offsets, both strictly increasing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderEpochCache {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochCache {
    /// Restores a cache from entries that were stored; entries out of order are dropped.
    pub fn from_entries(entries: impl IntoIterator<Item = EpochEntry>) -> Self {
        let mut cache = Self::default();
        for e in entries {
            cache.assign(e.epoch, e.start_offset);
        }
        cache
    }

    /// All entries, oldest first.
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// The newest epoch that has a batch.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|e| e.epoch)
    }

    /// Records that a batch of `epoch` was appended at `start_offset`. Returns whether the cache changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        match self.entries.last() {
            Some(last) if epoch <= last.epoch => return false,
            // Start offsets never decrease, and an epoch without batches is replaced by its successor.
            Some(last) if start_offset < last.start_offset => return false,
            Some(last) if start_offset == last.start_offset => {
                self.entries.pop();
            }
            _ => {}
        }
        self.entries.push(EpochEntry { epoch, start_offset });
        true
    }

    /// Takes three consecutive batches that were already assigned. If the first began the latest epoch and
    /// both others have a lower one, its epoch is corrupt, and theirs replace it. A single lower epoch proves
    /// nothing, because it may be the corrupt one.
    pub(crate) fn remove_outlier(&mut self, [first, second, third]: [EpochEntry; 3]) {
        if self.entries.last() == Some(&first) && second.epoch.max(third.epoch) < first.epoch {
            self.entries.pop();
            self.assign(second.epoch, first.start_offset);
            self.assign(third.epoch, third.start_offset);
        }
    }

    /// Returns the cache as presented to clients. `leadership_epoch` is set if this broker leads the
    /// partition. Until it has a batch, that epoch starts and ends at the log end offset (KIP-320).
    ///
    /// Kafka stores such an entry when a broker becomes leader. Here it is derived instead: the metadata has
    /// the epoch and no other epoch can append, so the result is the same after a restart or a truncation.
    /// Replicas compare their logs only by epochs that have batches.
    pub fn client_view(
        &self,
        leadership_epoch: Option<LeaderEpoch>,
        log_end_offset: Offset,
    ) -> Cow<'_, Self> {
        match leadership_epoch {
            Some(epoch) if self.latest().is_none_or(|latest| latest < epoch) => {
                let mut view = self.clone();
                view.assign(epoch, log_end_offset);
                Cow::Owned(view)
            }
            _ => Cow::Borrowed(self),
        }
    }

    /// Returns the largest epoch not above `requested`, and its end offset: the start of the next epoch, or
    /// the log end. For an epoch that is no longer readable, or is older than all known ones, returns
    /// `requested` and an upper bound: the later of the log start offset and the next known epoch's start.
    ///
    /// Returns `None` if `requested` is newer than all known epochs, in which case Kafka responds with an
    /// undefined epoch and offset.
    pub fn end_offset_for(
        &self,
        requested: LeaderEpoch,
        log_start_offset: Offset,
        log_end_offset: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        let latest = self.latest()?;
        if requested > latest {
            return None;
        }
        let next = self.entries.partition_point(|e| e.epoch <= requested);
        let end = self.entries.get(next).map_or(log_end_offset, |e| e.start_offset);
        match self.entries[..next].last() {
            Some(floor) if end > log_start_offset || floor.epoch == latest => Some((floor.epoch, end)),
            _ => Some((requested, end.max(log_start_offset))),
        }
    }

    /// The epoch under which the batch at `offset` was appended.
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        let next = self.entries.partition_point(|e| e.start_offset <= offset);
        self.entries[..next].last().map(|e| e.epoch)
    }

    /// Removes the epochs entirely below `log_start_offset`. The epoch that spans it then starts there.
    pub fn truncate_from_start(&mut self, log_start_offset: Offset) {
        let next = self.entries.partition_point(|e| e.start_offset <= log_start_offset);
        if next > 0 {
            self.entries.drain(..next - 1);
            self.entries[0].start_offset = self.entries[0].start_offset.max(log_start_offset);
        }
    }

    /// Removes the epochs that start at or after `end`.
    pub fn truncate_from_end(&mut self, end: Offset) {
        self.entries.retain(|e| e.start_offset < end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(pairs: &[(i32, i64)]) -> LeaderEpochCache {
        LeaderEpochCache::from_entries(
            pairs.iter().map(|&(e, o)| EpochEntry { epoch: LeaderEpoch(e), start_offset: Offset(o) }),
        )
    }

    #[test]
    fn the_end_of_an_epoch_is_the_start_of_the_next() {
        let c = cache(&[(0, 0), (2, 10), (5, 30)]);
        let end_of = |epoch, start| {
            let found = c.end_offset_for(LeaderEpoch(epoch), Offset(start), Offset(50));
            found.map(|(epoch, end)| (epoch.0, end.0))
        };
        assert_eq!(
            [0, 1, 2, 5].map(|epoch| end_of(epoch, 0)),
            [(0, 10), (0, 10), (2, 30), (5, 50)].map(Some)
        );
        assert_eq!(end_of(6, 0), None);
        assert_eq!(LeaderEpochCache::default().end_offset_for(LeaderEpoch(0), Offset(0), Offset(0)), None);
        // The log start offset passes all of epoch 0, and then all of epoch 2.
        assert_eq!([0, 1, 2].map(|epoch| end_of(epoch, 10)), [(0, 10), (1, 10), (2, 30)].map(Some));
        assert_eq!(
            [0, 2, 4, 5].map(|epoch| end_of(epoch, 40)),
            [(0, 40), (2, 40), (4, 40), (5, 50)].map(Some)
        );
        assert_eq!(end_of(5, 50), Some((5, 50)));
    }

    #[test]
    fn an_epoch_older_than_all_known_epochs_ends_at_the_first_readable_offset_of_a_known_epoch() {
        let c = cache(&[(3, 70), (4, 80)]);
        for (start, end) in [(70, 70), (75, 75)] {
            let found = c.end_offset_for(LeaderEpoch(2), Offset(start), Offset(90));
            assert_eq!(found, Some((LeaderEpoch(2), Offset(end))));
        }
    }

    /// Returns the epoch end offset lookup that clients see for a log that ends at 50.
    fn client_lookup(
        stored: &LeaderEpochCache,
        leadership_epoch: i32,
        log_start: i64,
    ) -> impl Fn(i32) -> Option<(i32, i64)> + use<> {
        let view = stored.client_view(Some(LeaderEpoch(leadership_epoch)), Offset(50)).into_owned();
        move |epoch| {
            let found = view.end_offset_for(LeaderEpoch(epoch), Offset(log_start), Offset(50));
            found.map(|(epoch, end)| (epoch.0, end.0))
        }
    }

    #[test]
    fn a_current_epoch_without_batches_starts_and_ends_at_the_log_end_offset() {
        let stored = cache(&[(0, 0), (2, 10)]);
        let end_of = client_lookup(&stored, 5, 0);
        // The leaders of epochs 3 and 4 appended nothing either.
        assert_eq!([0, 2, 3, 4, 5].map(end_of), [(0, 10), (2, 50), (2, 50), (2, 50), (5, 50)].map(Some));
        assert_eq!(client_lookup(&stored, 5, 0)(6), None);
        assert_eq!(stored, cache(&[(0, 0), (2, 10)]), "the stored cache is unchanged");

        // Everything was deleted.
        let mut stored = stored;
        stored.truncate_from_start(Offset(50));
        assert_eq!(
            [0, 2, 4, 5].map(client_lookup(&stored, 5, 50)),
            [(0, 50), (2, 50), (4, 50), (5, 50)].map(Some)
        );
        let start_epoch = stored.client_view(Some(LeaderEpoch(5)), Offset(50)).epoch_for_offset(Offset(50));
        assert_eq!(start_epoch, Some(LeaderEpoch(5)));
    }

    #[test]
    fn an_empty_log_reports_the_current_epoch_only_on_the_leader() {
        let empty = LeaderEpochCache::default();
        let leader_view = empty.client_view(Some(LeaderEpoch(0)), Offset(0));
        let end = leader_view.end_offset_for(LeaderEpoch(0), Offset(0), Offset(0));
        assert_eq!(end, Some((LeaderEpoch(0), Offset(0))));
        assert_eq!(leader_view.epoch_for_offset(Offset(0)), Some(LeaderEpoch(0)));
        assert_eq!(*empty.client_view(None, Offset(0)), empty);
    }

    #[test]
    fn the_epoch_of_a_leader_that_has_appended_begins_with_its_first_batch() {
        let stored = cache(&[(0, 0), (2, 10)]);
        assert_eq!(*stored.client_view(Some(LeaderEpoch(2)), Offset(50)), stored);
        // The caller's metadata may be stale, while the log already has batches of the next epoch.
        assert_eq!(*stored.client_view(Some(LeaderEpoch(1)), Offset(50)), stored);
    }

    #[test]
    fn an_epoch_is_an_outlier_only_if_the_next_two_batches_contradict_it() {
        for (epochs, expected) in [
            ([9, 5, 6], cache(&[(5, 0), (6, 2)])),
            ([5, 1, 5], cache(&[(5, 0)])),
            ([5, 5, 1], cache(&[(5, 0)])),
        ] {
            let batches: [_; 3] = std::array::from_fn(|i| EpochEntry {
                epoch: LeaderEpoch(epochs[i]),
                start_offset: Offset(i as i64),
            });
            let mut recovered = LeaderEpochCache::from_entries(batches);
            recovered.remove_outlier(batches);
            assert_eq!(recovered, expected);
        }
    }

    #[test]
    fn an_epoch_without_batches_is_replaced() {
        let mut c = cache(&[(0, 0), (1, 10)]);
        assert!(c.assign(LeaderEpoch(2), Offset(10)));
        assert_eq!(c, cache(&[(0, 0), (2, 10)]));
        assert!(!c.assign(LeaderEpoch(2), Offset(20)));
        assert!(!c.assign(LeaderEpoch(1), Offset(20)));
    }

    #[test]
    fn truncation_keeps_the_epoch_that_spans_the_boundary() {
        let mut c = cache(&[(0, 0), (1, 10), (2, 20)]);
        c.truncate_from_start(Offset(15));
        assert_eq!(c, cache(&[(1, 15), (2, 20)]));
        assert_eq!(c.epoch_for_offset(Offset(17)), Some(LeaderEpoch(1)));
        c.truncate_from_end(Offset(20));
        assert_eq!(c, cache(&[(1, 15)]));
        assert_eq!(c.epoch_for_offset(Offset(3)), None);
    }
}
