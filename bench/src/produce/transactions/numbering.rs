//! The sequence numbers in the stamps of a partition. Aborted records are numbered separately, so that
//! `read_committed` consumers see no gaps.

/// The number of committed and aborted records of one producer in a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Numbering {
    /// Whether the open transaction will be aborted.
    pub is_aborted: bool,
    committed: u64,
    aborted: u64,
}

impl Numbering {
    /// The sequence number of the partition's `nth` record, which must belong to the open transaction.
    #[inline]
    pub(crate) fn number(&self, nth: u64) -> u64 {
        nth - if self.is_aborted { self.committed } else { self.aborted }
    }

    /// Completes the open transaction, which wrote `records` records to this partition.
    pub(crate) fn complete(&mut self, records: u64) {
        *if self.is_aborted { &mut self.aborted } else { &mut self.committed } += records;
    }

    /// The number of records that a `read_committed` consumer must receive.
    pub(crate) fn committed(&self) -> u64 {
        self.committed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_and_aborted_records_are_numbered_separately() {
        let mut numbering = Numbering::default();
        let mut next = 0;
        let mut write = |is_aborted, records: u64| {
            numbering.is_aborted = is_aborted;
            let numbers: Vec<u64> = (next..next + records).map(|nth| numbering.number(nth)).collect();
            numbering.complete(records);
            next += records;
            numbers
        };
        assert_eq!(write(false, 2), [0, 1]);
        assert_eq!(write(true, 3), [0, 1, 2]);
        assert_eq!(write(false, 1), [2]);
        assert_eq!(write(true, 1), [3]);
        assert_eq!(numbering.committed(), 3);
    }
}
