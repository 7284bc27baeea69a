//! The results of verifying consumed records.

use serde::Serialize;

use super::sequence::ArrivalOrder;

/// Counts of verified records and of each kind of violation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Verification {
    /// Records whose checksum and sequence number were checked.
    pub checked: u64,
    /// Records that never arrived: gaps in the sequence numbers of a source.
    pub lost: u64,
    /// Records that arrived more than once.
    pub duplicated: u64,
    /// Records that arrived after their successors.
    pub reordered: u64,
    /// Records of aborted transactions that a `read_committed` consumer received.
    pub aborted: u64,
    /// Records with a checksum mismatch.
    pub damaged: u64,
    /// Batches with a CRC mismatch or non-consecutive offsets.
    pub wrong_batches: u64,
    /// Records of other programs, which cannot be checked.
    pub foreign: u64,
    /// A description of the first violation.
    pub first: Option<String>,
    /// Whether any order is allowed, as in a share group.
    #[serde(skip)]
    pub is_unordered: bool,
}

impl Verification {
    /// Counts an intact record. `describe` returns its location if it is a violation.
    #[inline]
    pub(crate) fn record_order(&mut self, order: ArrivalOrder, describe: impl Fn() -> String) {
        self.checked += 1;
        match order {
            ArrivalOrder::InOrder => return,
            ArrivalOrder::Gap(missing) => self.lost += missing,
            ArrivalOrder::Duplicate => self.duplicated += 1,
            ArrivalOrder::Late => {
                self.lost = self.lost.saturating_sub(1);
                self.reordered += 1;
            }
        }
        self.record_first_error(|| {
            let message = match order {
                ArrivalOrder::Gap(missing) => {
                    format!("{missing} preceding records from the same producer are missing")
                }
                ArrivalOrder::Duplicate => "duplicate record".to_owned(),
                ArrivalOrder::Late | ArrivalOrder::InOrder => "record out of order".to_owned(),
            };
            format!("{}: {message}", describe())
        });
    }

    /// Counts a record of an aborted transaction that a `read_committed` consumer received.
    pub(crate) fn count_aborted(&mut self, describe: impl Fn() -> String) {
        self.aborted += 1;
        self.record_first_error(|| format!("{}: record of an aborted transaction", describe()));
    }

    pub(crate) fn count_corrupt(&mut self, describe: impl Fn() -> String) {
        self.checked += 1;
        self.damaged += 1;
        self.record_first_error(|| format!("{}: record checksum mismatch", describe()));
    }

    /// Replaces the number of lost records with an exact one. Gaps alone are inexact: they may be
    /// unacknowledged records, and do not reveal losses after the last record.
    pub(crate) fn set_lost(&mut self, lost: u64) {
        self.lost = lost;
        if lost > 0 {
            self.record_first_error(|| format!("{lost} acknowledged records were never consumed"));
        }
    }

    pub(crate) fn count_invalid_batch(&mut self, message: String) {
        self.wrong_batches += 1;
        self.record_first_error(|| message);
    }

    fn record_first_error(&mut self, message: impl FnOnce() -> String) {
        self.first.get_or_insert_with(message);
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.violations() == 0
    }

    /// The total number of violations.
    pub(crate) fn violations(&self) -> u64 {
        self.lost + self.duplicated + self.reordered + self.aborted + self.damaged + self.wrong_batches
    }

    pub(crate) fn merge(&mut self, other: Verification) {
        self.checked += other.checked;
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
        self.aborted += other.aborted;
        self.damaged += other.damaged;
        self.wrong_batches += other.wrong_batches;
        self.foreign += other.foreign;
        self.first = self.first.take().or(other.first);
    }

    /// A one-line summary.
    pub(crate) fn summary(&self) -> String {
        if self.checked == 0 && self.is_ok() {
            return "nothing to verify".to_owned();
        }
        if self.is_ok() {
            let order = if self.is_unordered { "" } else { ", out of order" };
            return format!("{} records: none lost, duplicated{order} or corrupt", self.checked);
        }
        format!(
            "{} records: {} LOST, {} DUPLICATED, {} OUT OF ORDER, {} FROM ABORTED TRANSACTIONS, {} CORRUPT, {} INVALID BATCHES; first error: {}",
            self.checked,
            self.lost,
            self.duplicated,
            self.reordered,
            self.aborted,
            self.damaged,
            self.wrong_batches,
            self.first.as_deref().unwrap_or("unknown")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_record_is_no_longer_lost() {
        let mut verification = Verification::default();
        for order in
            [ArrivalOrder::InOrder, ArrivalOrder::Gap(2), ArrivalOrder::Late, ArrivalOrder::Duplicate]
        {
            verification.record_order(order, || "t-0 at offset 5".to_owned());
        }
        assert_eq!((verification.lost, verification.reordered, verification.duplicated), (1, 1, 1));
        assert!(!verification.is_ok());
        let text = verification.summary();
        assert!(text.contains("1 LOST") && text.contains("t-0 at offset 5: 2 preceding records"), "{text}");
    }

    #[test]
    fn foreign_records_are_not_violations() {
        let verification = Verification { foreign: 7, ..Verification::default() };
        assert!(verification.is_ok());
    }
}
