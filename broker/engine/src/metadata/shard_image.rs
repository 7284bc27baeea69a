//! The image of the metadata that one shard has.

use std::cell::RefCell;
use std::rc::Rc;

use coord::metadata::{MetadataImage, MetadataRecord, ReplayError};

use super::backlog::Committed;

/// The image of the metadata that one shard has; an empty one to begin with.
#[derive(Default)]
pub struct ShardImage(RefCell<Rc<MetadataImage>>);

impl ShardImage {
    /// As it is. Do not hold it across a wait: a change would have to copy the image.
    pub fn current(&self) -> Rc<MetadataImage> {
        Rc::clone(&self.0.borrow())
    }

    /// Changes the image.
    pub fn replay(&self, record: &MetadataRecord) -> Result<(), ReplayError> {
        Rc::make_mut(&mut self.0.borrow_mut()).replay(record)
    }

    /// See [`MetadataImage::forget_topic`].
    pub(super) fn forget_topic(&self, topic_id: uuid::Uuid) {
        Rc::make_mut(&mut self.0.borrow_mut()).forget_topic(topic_id);
    }

    /// Puts another image in the place of this one.
    pub fn replace(&self, image: Rc<MetadataImage>) {
        self.0.replace(image);
    }

    /// Takes what is committed while nothing else follows from it: the shard has no logs yet.
    pub fn take(&self, committed: Committed) -> Result<(), ReplayError> {
        match committed {
            Committed::Entry(_, records) => records.iter().try_for_each(|record| self.replay(record)),
            Committed::Snapshot(_, mut image) => {
                image.inherit_deletions(&self.current());
                self.replace(Rc::from(image));
                Ok(())
            }
        }
    }
}
