//! Pins a log's records at a restore point until they are uploaded.

use std::cell::Cell;
use std::rc::Rc;

use super::log::PartitionLog;
use super::state::LogFields;
use crate::Offset;
use crate::disk::Disk;

/// A log's end offset in a restore point. While a `Cut` exists, no local compaction of the log starts, and
/// no uploaded chunk includes a later record or transaction outcome.
#[derive(Debug)]
pub struct Cut {
    /// The high watermark when the cut was taken.
    pub end: Offset,
    upload_limit: Rc<Cell<Offset>>,
}

impl Cut {
    /// Stops chunk uploads, so that the records missing from the manifest stay on local disk.
    pub fn stop_uploads(&self) {
        self.upload_limit.set(Offset::ZERO);
    }
}

impl LogFields {
    /// The offset below which records may be uploaded in chunks. `None` unless the log has a [`Cut`].
    pub(crate) fn upload_limit(&self) -> Option<Offset> {
        Some(self.tier.as_ref()?.upload_limit.upgrade()?.get())
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Takes a cut at the high watermark.
    pub fn cut(&self) -> Cut {
        let mut state = self.inner.state.borrow_mut();
        let upload_limit = Rc::new(Cell::new(state.last_stable_offset()));
        state.tier_mut().upload_limit = Rc::downgrade(&upload_limit);
        Cut { end: state.high_watermark, upload_limit }
    }

    /// Whether the log has a [`Cut`].
    pub fn has_cut(&self) -> bool {
        self.inner.state.borrow().upload_limit().is_some()
    }

    /// The end of the offset range that local compaction or repair has used or changed since the last change
    /// of leadership. Activity before this leader's first cut may be omitted.
    pub fn rewritten_below(&self) -> Offset {
        self.inner.state.borrow().tier.as_ref().map_or(Offset::ZERO, |tier| tier.rewritten_below)
    }
}
