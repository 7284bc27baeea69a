//! Keeps a log's records as they are at a restore point, until they are saved.

use std::cell::Cell;
use std::rc::Rc;

use super::log::PartitionLog;
use super::state::LogFields;
use crate::Offset;
use crate::disk::Disk;

/// While it lives, no compaction of the log begins, and no chunk gets a record or an outcome from beyond it.
#[derive(Debug)]
pub struct Cut {
    /// The high watermark at the time.
    pub end: Offset,
    upload_limit: Rc<Cell<Offset>>,
}

impl Cut {
    /// No further chunks, so that what the manifest lacks stays on the disk.
    pub fn stop_uploads(&self) {
        self.upload_limit.set(Offset::ZERO);
    }
}

impl LogFields {
    /// Set while the log has a [`Cut`].
    pub fn upload_limit(&self) -> Option<Offset> {
        Some(self.tier.as_ref()?.upload_limit.upgrade()?.get())
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Cuts the log at its high watermark.
    pub fn cut(&self) -> Cut {
        let mut state = self.inner.state.borrow_mut();
        let upload_limit = Rc::new(Cell::new(state.last_stable_offset()));
        state.tier().upload_limit = Rc::downgrade(&upload_limit);
        Cut { end: state.high_watermark, upload_limit }
    }

    /// Whether it has a [`Cut`].
    pub fn is_cut(&self) -> bool {
        self.inner.state.borrow().upload_limit().is_some()
    }

    /// Since the first cut of this leadership, compaction and repairs have used or changed no record from this offset on.
    pub fn rewritten_below(&self) -> Offset {
        self.inner.state.borrow().tier.as_ref().map_or(Offset::ZERO, |tier| tier.rewritten_below)
    }
}
